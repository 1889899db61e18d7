//! Direct gets on replicated streams. The links are slow, so the latency of a get shows whether the client's server
//! answered by itself.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};

use super::testbed::{Answer, KIB, Testbed};
use crate::cluster::{DiskSpeed, LinkSpeed, Outage, server_name};
use crate::message::{ACCOUNT, Message};
use crate::time::{MILLISECOND, SECOND};

const LATENCY: u64 = 30 * MILLISECOND;

fn option() -> Value {
    json!({"myelin.dev/direct-gets": "replicas"})
}

fn slow_down_links(bed: &mut Testbed) {
    bed.world().set_links(LinkSpeed { latency: LATENCY, ..LinkSpeed::UNLIMITED });
    bed.run_for(5 * SECOND);
}

/// The stream `S` on three servers, led by n0, with the value 1.
fn stream(metadata: Value) -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"allow_direct": true, "metadata": metadata}));
    bed.move_leader("S", 0);
    put(&mut bed, "1");
    slow_down_links(&mut bed);
    bed
}

fn put(bed: &mut Testbed, value: &str) {
    let ticket = bed.send(0, ACCOUNT, Message::new("S.key", value));
    assert!(bed.wait(ticket)["seq"].is_u64());
}

/// The value, unless the get is refused or unanswered, and whether the answer came from server `via` itself.
fn get(bed: &mut Testbed, via: usize) -> Option<(u64, bool)> {
    let ticket = bed.send_api(via, ACCOUNT, "DIRECT.GET.S.S.key", "");
    bed.run_for(10 * LATENCY);
    let answers = bed.answers(ticket);
    assert!(answers.len() <= 1, "{answers:?}");
    answers.first().and_then(|answer| Some((answer.json().as_u64()?, answer.latency < LATENCY)))
}

#[test]
fn gets_need_no_round_trip_only_with_the_option() {
    for (metadata, is_local) in [(json!({}), false), (option(), true)] {
        let mut bed = stream(metadata);
        assert_eq!([0, 1, 2].map(|via| get(&mut bed, via)), [Some((1, is_local)); 3]);
    }
}

#[test]
fn a_follower_that_is_behind_passes_gets_to_the_leader() {
    let mut bed = stream(option());
    bed.world().set_link(0, 2, LinkSpeed { latency: LATENCY, ..LinkSpeed::megabits(8) });
    let large = Vec::from_iter((0..64).map(|_| bed.publish(0, "S", 64 * KIB)));
    put(&mut bed, "2");
    assert!(large.iter().all(|ticket| bed.acked(*ticket).is_some()));
    bed.run_for(SECOND / 2);
    let ticket = bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.key", "");
    assert_eq!(bed.wait(ticket), 2);
    assert!(bed.run_until(30 * SECOND, |bed| get(bed, 2) == Some((2, true))));
}

#[test]
fn a_follower_with_a_slow_disk_returns_no_old_value() {
    let mut bed = stream(option());
    bed.world().hardware[2].disk = DiskSpeed::syncing_in(3 * SECOND);
    // The first sync may block the shard, which then has no chance to hear of the value.
    put(&mut bed, "2");
    bed.run_for(8 * SECOND);
    put(&mut bed, "3");
    bed.run_for(SECOND / 2);
    assert_eq!(get(&mut bed, 2).map(|(value, _)| value), Some(3));
}

fn cut_off(bed: &mut Testbed, server: usize, outage: Outage) {
    for other in (0..3).filter(|other| *other != server) {
        bed.world().break_link(server, other, outage);
        bed.world().break_link(other, server, outage);
    }
}

#[test]
fn a_follower_that_is_cut_off_answers_only_with_the_option() {
    for (metadata, found) in [(json!({}), None), (option(), Some((1, true)))] {
        for outage in [Outage::Silent, Outage::Closed] {
            let mut bed = stream(metadata.clone());
            cut_off(&mut bed, 2, outage);
            put(&mut bed, "2");
            bed.run_for(3 * SECOND);
            assert!((0..20).all(|_| get(&mut bed, 2) == found), "{metadata}");
            bed.world().repair_links();
            assert!(bed.run_until(10 * SECOND, |bed| get(bed, 2).is_some_and(|found| found.0 == 2)));
        }
    }
}

#[test]
fn a_leader_that_was_deposed_during_a_pause_refuses_gets() {
    let mut bed = stream(json!({}));
    let until = bed.now() + 8 * SECOND;
    bed.cluster.servers[0].process.as_mut().unwrap().shards_blocked_until = until;
    cut_off(&mut bed, 0, Outage::Silent);
    let is_stored = |bed: &mut Testbed| {
        let ticket = bed.send(1, ACCOUNT, Message::new("S.key", "2"));
        bed.run_for(10 * LATENCY);
        bed.acked(ticket).is_some()
    };
    assert!(bed.run_until(7 * SECOND, is_stored) && bed.now() < until);
    let gets = [json!({"last_by_subj": "S.key"}), json!({"multi_last": ["S.key"]}), json!({"seq": 2})];
    let tickets = gets.map(|get| bed.send_api(0, ACCOUNT, "DIRECT.GET.S", get));
    bed.run_for(20 * SECOND);
    for answers in tickets.map(|ticket| bed.answers(ticket)) {
        let is_refusal = |answer: &Answer| answer.message.headers.starts_with("NATS/1.0 503");
        assert!(!answers.is_empty() && answers.iter().all(is_refusal), "{answers:?}");
    }
}

#[test]
fn gets_share_their_quorum_checks_and_keep_their_place_among_puts() {
    let mut bed = stream(json!({}));
    let (before, mut tickets) = (bed.world().carried(0, 1), Vec::new());
    for _ in 0..1000 {
        tickets.push(bed.send_api(0, ACCOUNT, "DIRECT.GET.S.S.key", ""));
        bed.run_for(MILLISECOND / 10);
    }
    bed.run_for(10 * LATENCY);
    // A heartbeat takes at least ten bytes.
    assert!(bed.world().carried(0, 1) - before < 5000);
    for answers in tickets.into_iter().map(|ticket| bed.answers(ticket)) {
        assert!(
            answers.len() == 1 && answers[0].json() == 1 && answers[0].latency < 5 * LATENCY,
            "{answers:?}"
        );
    }
    let first = bed.send_api(0, ACCOUNT, "DIRECT.GET.S.S.key", "");
    bed.run_for(MILLISECOND);
    bed.send(0, ACCOUNT, Message::new("S.key", "2"));
    bed.run_for(MILLISECOND);
    let second = bed.send_api(0, ACCOUNT, "DIRECT.GET.S.S.key", "");
    assert_eq!([first, second].map(|ticket| bed.wait(ticket)), [1, 2]);
}

#[test]
fn the_last_replica_returns_a_put_from_just_before_the_crash_only_with_the_option() {
    for (metadata, found) in [(json!({}), None), (option(), Some((2, true)))] {
        let mut bed = stream(metadata);
        put(&mut bed, "2");
        bed.run_for(2 * LATENCY);
        (0..2).for_each(|server| bed.kill(server));
        bed.run_for(5 * SECOND);
        assert_eq!(get(&mut bed, 2), found);
    }
}

#[test]
fn a_wiped_follower_answers_only_after_it_has_caught_up() {
    let mut bed = stream(option());
    let large = Vec::from_iter((0..64).map(|_| bed.publish(0, "S", 64 * KIB)));
    put(&mut bed, "2");
    assert!(large.iter().all(|ticket| bed.acked(*ticket).is_some()));
    bed.wipe(2);
    bed.world().set_links(LinkSpeed { latency: LATENCY, ..LinkSpeed::megabits(8) });
    bed.start(2);
    assert!(bed.run_until(10 * SECOND, |bed| get(bed, 2) == Some((2, false))));
    let is_local = |bed: &mut Testbed| {
        let ticket = bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.key", "");
        assert_eq!(bed.wait(ticket), 2);
        bed.answers(ticket)[0].latency < LATENCY
    };
    assert!(bed.run_until(30 * SECOND, is_local));
}

#[test]
fn a_damaged_follower_passes_gets_to_the_leader_until_it_is_repaired() {
    let mut bed = stream(option());
    (0..96).for_each(|_| _ = bed.publish(0, "S", 64 * KIB));
    put(&mut bed, "2");
    bed.run_for(2 * SECOND);
    bed.stop(2);
    let disk = &bed.cluster.servers[2].disk;
    let blocks = disk.files().into_iter().filter(|file| file.extension().is_some_and(|own| own == "blk"));
    let blocks = blocks.filter_map(|file| Some((disk.read(&file)?, file)));
    let (bytes, block) = blocks.max_by_key(|(bytes, _)| bytes.len()).unwrap();
    let payload = bytes.windows(KIB).position(|part| part.iter().all(|byte| *byte == b'x')).unwrap();
    assert!(disk.flip_bit(&block, 8 * (payload + KIB) as u64));
    // The repair of one message takes seconds.
    bed.world().set_links(LinkSpeed { latency: LATENCY, bytes_per_second: 20_000 });
    bed.start(2);
    assert!(bed.run_until(20 * SECOND, |bed| !bed.engine(2).health().faults().is_empty()));
    // The follower takes gets only once it has heard from its leader.
    bed.run_for(3 * SECOND / 2);
    assert_eq!(bed.engine(2).counters().repairs.load(Relaxed), 0);
    let ticket = bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.key", "");
    assert_eq!(bed.wait(ticket), 2);
    assert!(bed.answers(ticket)[0].latency >= LATENCY);
    bed.world().set_links(LinkSpeed { latency: LATENCY, ..LinkSpeed::UNLIMITED });
    assert!(bed.run_until(60 * SECOND, |bed| bed.engine(2).counters().repairs.load(Relaxed) == 1));
    assert_eq!(get(&mut bed, 2), Some((2, true)));
}

#[test]
fn a_follower_passes_on_the_gets_that_exceed_its_turn() {
    let mut bed = stream(option());
    put(&mut bed, &"x".repeat(256 * KIB));
    bed.run_for(SECOND);
    let until = bed.now() + LATENCY / 10;
    bed.cluster.servers[2].process.as_mut().unwrap().shards_blocked_until = until;
    let tickets = Vec::from_iter((0..20).map(|_| bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.key", "")));
    bed.run_for(SECOND);
    let answers = Vec::from_iter(tickets.iter().flat_map(|ticket| bed.answers(*ticket)));
    assert!(answers.len() == 20 && answers.iter().all(|answer| answer.message.body.len() == 256 * KIB));
    assert_eq!(answers.iter().filter(|answer| answer.latency < LATENCY).count(), 4);
}

#[test]
fn the_followers_of_a_mirror_answer_for_its_origin() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"allow_direct": true, "placement": {"tags": [server_name(0)]}}));
    put(&mut bed, "1");
    let mirror =
        json!({"subjects": [], "mirror": {"name": "S"}, "mirror_direct": true, "metadata": option()});
    bed.create_stream("M", 3, mirror);
    bed.move_leader("M", 1);
    slow_down_links(&mut bed);
    assert_eq!([1, 2].map(|via| get(&mut bed, via)), [Some((1, false)); 2]);
    bed.kill(0);
    bed.run_for(5 * SECOND);
    assert_eq!([1, 2].map(|via| get(&mut bed, via)), [Some((1, true)); 2]);
    bed.kill(1);
    bed.run_for(5 * SECOND);
    assert_eq!(get(&mut bed, 2), None);
}
