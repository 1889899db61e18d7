//! Indexes and message ids count against the server's real memory and disk, but not in what the API reports.

use api::jetstream::stream::Storage;
use budget::Purpose;
use bytes::Bytes;
use jetstream::Request;

use crate::stream::bounds::answers_with;
use crate::stream::harness::{Bench, block};

fn is_refused(bench: &mut Bench, subject: &str, headers: &[&str], reason: &str) -> bool {
    bench.publish(subject, block(headers), Bytes::new(), Some("r"));
    answers_with(&bench.settle(), reason) == 1
}

#[test]
fn a_file_stream_without_memory_refuses_new_subjects_and_ttls_only() {
    let mut bench = Bench::with(r#""allow_msg_ttl":true"#);
    bench.checkpoint();
    bench.world.limits.server.memory_budget = 40_000;
    let refused = (0..1000).find(|number| is_refused(&mut bench, &format!("s.{number}"), &[], "memory"));
    assert!(refused.is_some_and(|subjects| (300..450).contains(&subjects)), "{refused:?}");
    assert!(!is_refused(&mut bench, "s.0", &[], "memory"));
    assert!(is_refused(&mut bench, "s.0", &["Nats-TTL: 1h"], "memory"));
    // The limit is the leader's alone.
    bench.world.limits.server.memory_budget = 0;
    assert_eq!(bench.replayed().state(), bench.stream.state());
    bench.request(Request::Purge(Default::default()));
    bench.settle();
    assert_eq!(bench.world.limits.server_usage.memory.charged.get(Purpose::Indexes), 0);
    bench.world.limits.server.memory_budget = 40_000;
    assert!(!is_refused(&mut bench, "s.new", &[], "memory"));
}

#[test]
fn one_account_leaves_index_memory_for_the_others() {
    let mut bench = Bench::with(r#""max_msgs":-1"#);
    bench.world.limits.server.memory_budget = 20_000;
    assert!((0..1000).any(|number| is_refused(&mut bench, &format!("s.{number}"), &[], "memory")));
    assert_eq!(bench.world.limits.server_usage.memory.charged.get(Purpose::Indexes) / 1000, 10);
}

/// Another stream of the same account.
fn neighbour(bench: &Bench, fields: &str) -> Bench {
    let mut other = Bench::with(fields);
    other.world.limits = bench.world.limits.clone();
    other
}

/// Publishes messages with new subjects and ids until one is refused, and returns how many were stored.
fn fill(bench: &mut Bench) -> u64 {
    let first = bench.stream.state().last_sequence;
    let refused = (first..20_000).find(|number| {
        is_refused(bench, &format!("s.{number}"), &[&format!("Nats-Msg-Id: {number}")], "memory")
    });
    refused.unwrap() - first
}

#[test]
fn the_largest_stream_is_refused_first_and_small_ones_are_bounded_together() {
    const LIMIT: u64 = 400_000;
    for (purpose, fields) in [
        (Purpose::Indexes, r#""duplicate_window":0"#),
        (Purpose::MemoryStreams, r#""storage":"memory","duplicate_window":0"#),
        (Purpose::MessageIds, r#""duplicate_window":5000000000"#),
    ] {
        let mut large = Bench::with(fields);
        let server = &mut large.world.limits.server;
        *if purpose == Purpose::MessageIds { &mut server.id_bytes_max } else { &mut server.memory_budget } =
            LIMIT;
        fill(&mut large);
        let charged = |bench: &Bench| bench.world.limits.server_usage.memory.charged.get(purpose);
        let before = charged(&large);
        let mut small = Vec::from_iter((0..20).map(|_| neighbour(&large, fields)));
        let stored = Vec::from_iter(small.iter_mut().map(fill));
        // A file stream always has room for 128 subjects and ids, of less than 64 bytes each.
        let free = if purpose == Purpose::MemoryStreams { 0 } else { 128 };
        assert!(stored[0] > 128 && stored[19] == free && fill(&mut large) == 0, "{purpose:?}: {stored:?}");
        let grown = charged(&large) - before;
        assert!(grown <= LIMIT / 15 + 20 * free * 64, "{purpose:?}: {grown}");
    }
}

#[test]
fn schedules_are_charged_and_fire_while_new_ones_are_refused() {
    const SCHEDULE: [&str; 2] = ["Nats-Schedule: @at 2026-01-01T00:00:01Z", "Nats-Schedule-Target: s.fired"];
    let mut bench =
        Bench::with(r#""allow_msg_schedules":true,"allow_rollup_hdrs":true,"max_msgs_per_subject":1"#);
    bench.world.limits.server.memory_budget = 200_000;
    assert!(!is_refused(&mut bench, "s.plain", &[], "memory"));
    let refused =
        (0..1000).find(|number| is_refused(&mut bench, &format!("s.{number}"), &SCHEDULE, "memory"));
    // The small blocks of this test take a twentieth of the budget.
    assert!(refused.is_some_and(|schedules| (425..475).contains(&schedules)), "{refused:?}");
    bench.world.limits.server.memory_budget = 190_000;
    assert!(is_refused(&mut bench, "s.plain", &SCHEDULE, "memory"), "a schedule for a known subject");
    assert!(!is_refused(&mut bench, "s.0", &SCHEDULE, "memory"), "it replaces a schedule");
    bench.pass(2_000_000_000);
    assert_eq!(bench.stream.state().messages, 2);
    assert!(bench.world.limits.server_usage.memory.charged.get(Purpose::Indexes) < 20_000);
}

#[test]
fn message_ids_take_disk_space_until_they_expire() {
    let mut bench = Bench::with(r#""duplicate_window":5000000000,"max_msgs":1"#);
    bench.world.limits.server.indexed_storage_bytes_max = 128 * 100;
    let mut publish =
        |id: u32| is_refused(&mut bench, "s.a", &[&format!("Nats-Msg-Id: {id}")], "storage limit");
    assert_eq!((0..200).find(|id| publish(*id)), Some(99));
    assert_eq!(bench.world.limits.server_usage.used.get(Storage::File), bench.stream.state().bytes);
    bench.pass(7_000_000_000);
    assert!(!is_refused(&mut bench, "s.a", &["Nats-Msg-Id: new"], "storage limit"));
}

#[test]
fn a_stream_at_its_own_limit_keeps_replacing_messages_without_room() {
    for limit in [r#""max_msgs":3"#, r#""max_bytes":100"#, r#""max_msgs_per_subject":3"#] {
        let mut bench = Bench::with(limit);
        for _ in 0..3 {
            assert!(!is_refused(&mut bench, "s.a", &[], "storage limit"));
        }
        bench.world.limits.server.indexed_storage_bytes_max = 1;
        assert!(!is_refused(&mut bench, "s.a", &[], "storage limit"), "{limit}");
        assert_eq!(bench.stream.state().last_sequence, 4, "{limit}");
        assert!(is_refused(&mut bench, "s.b", &[], "storage limit"), "{limit}: another subject");
    }
}
