//! The Raft rounds that a publish, its delivery and its ack take.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::cluster::DiskSpeed;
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
    bed.run_for(2 * SYNC);
    assert_eq!(syncs(&bed) - before, 11);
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
