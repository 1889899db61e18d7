//! A pull request that is still in the shard's mailbox when its consumer ends.

use serde_json::json;

use crate::cluster::{CpuCost, DiskSpeed};
use crate::message::{ACCOUNT, Message};
use crate::plant::{Plant, Planted};
use crate::scripted::testbed::{KIB, Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

const CONSUMER_DELETED: &str = "NATS/1.0 409 Consumer Deleted";
const POISON: &str = "poison";
/// More client input than a shard takes in one turn.
const AHEAD: usize = 3000;

/// Servers with one shard and a slow disk. n0 leads the memory stream BUSY, and S, whose consumer C has no messages.
fn cluster(servers: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.shards = 1);
    for (name, storage) in [("S", "file"), ("BUSY", "memory")] {
        bed.create_stream(name, servers, json!({"storage": storage, "allow_direct": true}));
        bed.move_leader(name, 0);
    }
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "filter_subject": "S.none"});
    let consumer = json!({"stream_name": "S", "config": config});
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", consumer)["name"], "C");
    bed.world().hardware.iter_mut().for_each(|own| own.disk = DiskSpeed::syncing_in(100 * MILLISECOND));
    // After one slow sync, the shard leaves the syncs to the WAL writer.
    for stream in ["S", "BUSY"] {
        let stored = bed.publish(0, stream, 64 * KIB);
        assert_eq!(bed.wait(stored)["seq"], 1);
    }
    bed.run_for(SECOND);
    bed
}

/// Keeps the shard busy for longer than a command takes to commit, and queues a pull behind a turn's worth of input.
fn queue_pull(bed: &mut Testbed) -> Ticket {
    bed.run_for(10 * MILLISECOND);
    bed.world().hardware[0].cpu = CpuCost { kibibyte: 10 * MILLISECOND, ..CpuCost::FREE };
    bed.send_api(0, ACCOUNT, "DIRECT.GET.BUSY", json!({"seq": 1}));
    bed.run_for(10 * MILLISECOND);
    bed.world().hardware[0].cpu = CpuCost::FREE;
    (0..AHEAD).for_each(|_| _ = bed.send_api(0, ACCOUNT, "DIRECT.GET.BUSY", json!({"seq": 2})));
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": 1}));
    bed.run_for(10 * MILLISECOND);
    assert_eq!(bed.engine(0).backlog()[0].0, AHEAD + 1);
    pull
}

fn statuses(bed: &Testbed, pull: Ticket) -> Vec<&str> {
    bed.answers(pull).iter().map(|answer| answer.message.headers.trim()).collect()
}

#[test]
fn the_deletion_of_the_stream_ends_it() {
    for servers in [1, 3] {
        let mut bed = cluster(servers);
        let pull = queue_pull(&mut bed);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.S", "")["success"], true);
        bed.run_for(SECOND);
        assert_eq!(statuses(&bed, pull), [CONSUMER_DELETED], "{servers} servers");
    }
}

#[test]
fn the_deletion_of_the_consumer_ends_it() {
    for servers in [1, 3] {
        let mut bed = cluster(servers);
        let deletion = bed.send_api(0, ACCOUNT, "CONSUMER.DELETE.S.C", "");
        let pull = queue_pull(&mut bed);
        assert_eq!(bed.wait(deletion)["success"], true);
        bed.run_for(SECOND);
        assert_eq!(statuses(&bed, pull), [CONSUMER_DELETED], "{servers} servers");
    }
}

/// Clients stop pulling after `409 Consumer Deleted`, but a quarantined stream reopens.
#[test]
fn a_quarantine_is_not_reported_as_a_deletion() {
    let mut bed = cluster(1);
    bed.cluster.servers[0].expects_quarantines = true;
    bed.world().planted = Planted::new(Some(Plant::SendPanics(POISON)));
    let poison = Message { reply: Some(POISON.to_owned()), ..Message::new("S.data", "x") };
    bed.world().publish(0, ACCOUNT, poison);
    let pull = queue_pull(&mut bed);
    assert!(bed.run_until(SECOND, |bed| !bed.engine(0).health().faults().is_empty()));
    bed.run_for(SECOND);
    assert!(!statuses(&bed, pull).contains(&CONSUMER_DELETED));
}
