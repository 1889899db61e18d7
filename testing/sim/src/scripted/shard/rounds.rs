//! The Raft rounds that a publish, its delivery, its ack and a request take.

use std::sync::atomic::Ordering::Relaxed;

use jetstream::limits::TierLimits;
use serde_json::{Value, json};

use crate::cluster::{Conditions, DiskSpeed, LinkSpeed, Outage};
use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::{Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

const SYNC: u64 = 20 * MILLISECOND;

/// An R3 stream on slow disks, and a waiting pull request.
fn testbed(ack_wait: u64) -> (Testbed, Ticket) {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": ack_wait});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}));
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": 10}));
    bed.run_for(5 * SECOND);
    bed.world().hardware.iter_mut().for_each(|own| own.disk = DiskSpeed::syncing_in(SYNC));
    (bed, pull)
}

#[test]
fn a_publish_its_delivery_and_the_previous_ack_share_one_round() {
    let (mut bed, pull) = testbed(60 * SECOND);
    let syncs = |bed: &Testbed| bed.engine(1).wal_stats().syncs.load(Relaxed);
    let before = syncs(&bed);
    for sent in 1..=10 {
        bed.publish(0, "S", 10);
        bed.run_for(SYNC - MILLISECOND);
        assert_eq!(bed.answers(pull).len(), sent - 1);
        bed.run_for(SYNC / 2);
        let ack = bed.answers(pull)[sent - 1].message.reply.clone().unwrap();
        bed.world().publish(0, ACCOUNT, Message::new(ack, ""));
        bed.run_for(MILLISECOND);
    }
    assert_eq!(syncs(&bed) - before, 10);
    // The last ack has no entry to share.
    bed.run_for(3 * SYNC);
    assert_eq!(syncs(&bed) - before, 11);
}

/// Publishes once, and later ten times within half a round. Returns the entries of the ten, and the time to their acks.
fn entries_and_time(round_trip: u64, sync: u64, bytes: usize) -> (u64, u64) {
    let mut bed = Testbed::new(3);
    bed.world().set_links(LinkSpeed { latency: round_trip / 2, ..LinkSpeed::UNLIMITED });
    let conditions = Conditions { network_delay: 1, wal_delay: 1, thread_delay: 1, ..bed.world().conditions };
    bed.world().conditions = conditions;
    bed.world().hardware.iter_mut().for_each(|own| own.disk = DiskSpeed::syncing_in(sync));
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    bed.run_for(5 * SECOND);
    bed.publish(0, "S", 10);
    bed.run_for(SECOND);
    let last = |bed: &mut Testbed| bed.replicas("S")[&0].status.raft.unwrap().last;
    let (before, began, step, mut tickets) =
        (last(&mut bed), bed.now(), (round_trip + sync) / 20, Vec::new());
    for _ in 0..10 {
        tickets.push(bed.publish(0, "S", bytes));
        bed.run_for(step);
    }
    while tickets.iter().any(|ticket| bed.acked(*ticket).is_none()) {
        assert!(bed.now() - began < SECOND);
        bed.run_for(step);
    }
    let time = bed.now() - began;
    (last(&mut bed) - before, time)
}

#[test]
fn small_publishes_wait_for_a_quick_round_but_not_for_a_slow_disk_or_a_long_path() {
    const QUICK: u64 = MILLISECOND / 2;
    let (entries, time) = entries_and_time(QUICK, 0, 10);
    assert!(entries == 2 && time < 2 * MILLISECOND, "{entries} entries in {time} ns");
    for (round_trip, sync, bytes) in [(2 * MILLISECOND, 0, 10), (QUICK, SYNC, 10), (QUICK, 0, 32 << 10)] {
        let (entries, _) = entries_and_time(round_trip, sync, bytes);
        assert!(entries > 2, "{entries} entries with {round_trip}, {sync} and {bytes}");
    }
}

/// An R3 work queue on fast disks, and a waiting pull request.
fn work_queue(mut stream: Value, mut consumer: Value) -> (Testbed, Ticket) {
    let mut bed = Testbed::new(3);
    stream["retention"] = json!("workqueue");
    bed.create_stream("S", 3, stream);
    bed.move_leader("S", 0);
    (consumer["durable_name"], consumer["ack_policy"]) = (json!("C"), json!("explicit"));
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": consumer}));
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": 10}));
    bed.run_for(5 * SECOND);
    (bed, pull)
}

/// Publishes a job, and answers its delivery without asking for a confirmation. That takes 15 ms.
fn do_job(bed: &mut Testbed, pull: Ticket, answer: &str) {
    let done = bed.answers(pull).len();
    bed.publish(0, "S", 10);
    bed.run_for(5 * MILLISECOND);
    let subject = bed.answers(pull)[done].message.reply.clone().unwrap();
    bed.world().publish(0, ACCOUNT, Message::new(subject, answer));
    bed.run_for(10 * MILLISECOND);
}

/// The messages of each replica, without a request to the leader.
fn messages(bed: &mut Testbed, stream: &str) -> Vec<u64> {
    bed.replicas(stream).values().map(|replica| replica.messages).collect()
}

#[test]
fn the_ack_of_a_job_shares_the_round_of_the_next_job() {
    let (mut bed, pull) = work_queue(json!({}), json!({}));
    let syncs = |bed: &Testbed| bed.engine(1).wal_stats().syncs.load(Relaxed);
    let before = syncs(&bed);
    (0..10).for_each(|_| do_job(&mut bed, pull, "+ACK"));
    assert_eq!(syncs(&bed) - before, 10);
    bed.run_for(130 * MILLISECOND);
    assert_eq!((syncs(&bed) - before, messages(&mut bed, "S")), (11, vec![0; 3]));
}

#[test]
fn a_publish_is_not_refused_because_an_earlier_ack_is_deferred_or_being_synced() {
    let mut expecting = Message::new("S.data", "again");
    expecting.add_header("Nats-Expected-Last-Subject-Sequence", 0);
    let full = json!({"discard": "new", "max_msgs": 1});
    for (limits, message) in [(full, Message::new("S.other", "next")), (json!({}), expecting)] {
        for (answer, pause, is_stored) in [("+ACK", 0, true), ("+ACK", SYNC, true), ("+WPI", 0, false)] {
            let (mut bed, pull) = work_queue(limits.clone(), json!({}));
            do_job(&mut bed, pull, answer);
            bed.world().hardware.iter_mut().for_each(|own| own.disk = DiskSpeed::syncing_in(SYNC));
            bed.run_for(pause);
            let ticket = bed.send(0, ACCOUNT, message.clone());
            bed.run_for(2 * SYNC + 5 * MILLISECOND);
            assert_eq!(bed.answers(ticket).len(), 1, "{limits}, {pause} ns after {answer}");
            assert_eq!(bed.acked(ticket).is_some(), is_stored, "{limits}, {pause} ns after {answer}");
        }
    }
}

#[test]
fn an_account_at_its_limit_gets_the_space_of_a_job_back_at_once_on_every_server() {
    let (mut bed, pull) = work_queue(json!({}), json!({}));
    bed.create_stream("OTHER", 3, json!({}));
    bed.move_leader("OTHER", 1);
    // That is room for three replicas of one message.
    let limits = TierLimits { storage_bytes_max: 200, ..TierLimits::default() };
    bed.cluster.servers.iter_mut().for_each(|server| server.set_account_limits(&limits));
    bed.run_for(SECOND);
    do_job(&mut bed, pull, "+ACK");
    for is_stored in [true, false] {
        let ticket = bed.publish(1, "OTHER", 10);
        bed.wait(ticket);
        assert_eq!(bed.acked(ticket).is_some(), is_stored);
    }
}

#[test]
fn a_dead_letter_does_not_wait_for_the_next_job() {
    let (mut bed, pull) = work_queue(json!({}), json!({"dead_letter_subject": "D.jobs"}));
    bed.create_stream("D", 3, json!({}));
    do_job(&mut bed, pull, "+TERM");
    assert_eq!(messages(&mut bed, "D").into_iter().max(), Some(1));
}

#[test]
fn a_commit_confirms_the_leadership_only_for_the_requests_before_it() {
    const ROUND_TRIP: u64 = 40 * MILLISECOND;
    let (mut bed, _) = work_queue(json!({}), json!({}));
    bed.world().set_links(LinkSpeed { latency: ROUND_TRIP / 2, ..LinkSpeed::UNLIMITED });
    bed.run_for(5 * SECOND);
    bed.publish(0, "S", 10);
    bed.run_for(SECOND);
    let purge = bed.send_api(0, ACCOUNT, "STREAM.PURGE.S", "");
    bed.run_for(2 * ROUND_TRIP - 10 * MILLISECOND);
    assert_eq!(bed.answers(purge)[0].json()["purged"], 1);
    assert_eq!(messages(&mut bed, "S"), [0; 3]);

    // The leader is cut off after the followers have responded, and before the read arrives.
    let purge = bed.send_api(0, ACCOUNT, "STREAM.PURGE.S", "");
    bed.run_for(ROUND_TRIP * 3 / 4);
    (1..3).for_each(|follower| bed.world().break_link(0, follower, Outage::Silent));
    let read = bed.send_api(0, ACCOUNT, "CONSUMER.INFO.S.C", "");
    bed.run_for(ROUND_TRIP);
    let commits = bed.replicas("S")[&0].status.raft.map(|raft| raft.last - raft.commit);
    assert_eq!(commits, Some(0), "{:?}", bed.answers(purge));
    bed.run_for(SECOND / 2);
    assert!(bed.answers(read).is_empty(), "{:?}", bed.answers(read));
}

#[test]
fn a_message_whose_ack_wait_ends_before_its_commit_is_redelivered() {
    let (mut bed, pull) = testbed(SYNC / 2);
    bed.publish(0, "S", 10);
    bed.run_for(SECOND);
    assert_eq!(bed.answers(pull).len(), 10);
}

#[test]
fn a_message_without_a_quorum_is_not_delivered() {
    let (mut bed, pull) = testbed(SYNC);
    bed.publish(0, "S", 10);
    bed.run_for(SYNC / 2);
    (1..3).for_each(|server| bed.kill(server));
    bed.run_for(10 * SECOND);
    let [status] = bed.answers(pull) else { panic!("{} answers", bed.answers(pull).len()) };
    assert!(status.message.headers.contains("409 Leadership Change"));
}

#[test]
fn a_value_that_its_own_atomic_batch_overwrites_is_not_delivered() {
    let (mut bed, pull) = testbed(60 * SECOND);
    let config = json!({"name": "S", "num_replicas": 3, "allow_atomic": true, "max_msgs_per_subject": 1});
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", config);
    for (number, commit) in [("1", ""), ("2", "Nats-Batch-Commit: 1\r\n")] {
        let headers =
            format!("NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: {number}\r\n{commit}\r\n");
        bed.send(0, ACCOUNT, Message { headers, ..Message::new("S", number) });
        bed.run_for(SECOND);
    }
    assert!(bed.answers(pull).iter().map(|own| &own.message.body[..]).eq([b"2"]));
}
