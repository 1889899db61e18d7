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
    assert!(!is_refused(&mut bench, "s.new", &[], "memory"), "every stream has room for some subjects");
}

#[test]
fn one_account_leaves_index_memory_for_the_others() {
    let mut bench = Bench::with(r#""max_msgs":-1"#);
    bench.world.limits.server.memory_budget = 20_000;
    assert!((0..1000).any(|number| is_refused(&mut bench, &format!("s.{number}"), &[], "memory")));
    assert_eq!(bench.world.limits.server_usage.memory.charged.get(Purpose::Indexes) / 1000, 10);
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
