//! Requests that are still in the shard's mailbox when their consumer or stream ends.

use serde_json::json;

use crate::cluster::{CpuCost, DiskSpeed};
use crate::message::{ACCOUNT, Message};
use crate::plant::{Plant, Planted};
use crate::scripted::testbed::{KIB, Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

const CONSUMER_DELETED: &str = "NATS/1.0 409 Consumer Deleted";
const OFFLINE: &str = "NATS/1.0 503 Stream Offline";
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

/// Keeps the shard busy for longer than a command takes to commit, and queues requests behind a turn's worth of input.
fn queue<const N: usize>(bed: &mut Testbed, requests: [Message; N]) -> [Ticket; N] {
    bed.run_for(10 * MILLISECOND);
    bed.world().hardware[0].cpu = CpuCost { kibibyte: 10 * MILLISECOND, ..CpuCost::FREE };
    bed.send_api(0, ACCOUNT, "DIRECT.GET.BUSY", json!({"seq": 1}));
    bed.run_for(10 * MILLISECOND);
    bed.world().hardware[0].cpu = CpuCost::FREE;
    (0..AHEAD).for_each(|_| _ = bed.send_api(0, ACCOUNT, "DIRECT.GET.BUSY", json!({"seq": 2})));
    let tickets = requests.map(|request| bed.send(0, ACCOUNT, request));
    bed.run_for(10 * MILLISECOND);
    assert_eq!(bed.engine(0).backlog()[0].0, AHEAD + N);
    tickets
}

fn pull() -> Message {
    Message::new("$JS.API.CONSUMER.MSG.NEXT.S.C", json!({"batch": 1}))
}

fn queue_pull(bed: &mut Testbed) -> Ticket {
    queue(bed, [pull()])[0]
}

/// A pull, a direct get and a publish.
fn queue_all(bed: &mut Testbed) -> [Ticket; 3] {
    queue(bed, [pull(), Message::new("$JS.API.DIRECT.GET.S", json!({"seq": 1})), Message::new("S.data", "x")])
}

fn statuses(bed: &Testbed, pull: Ticket) -> Vec<&str> {
    bed.answers(pull).iter().map(|answer| answer.message.headers.trim()).collect()
}

#[test]
fn the_deletion_of_the_stream_ends_them() {
    for servers in [1, 3] {
        let mut bed = cluster(servers);
        let [pull, get, publish] = queue_all(&mut bed);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.S", "")["success"], true);
        bed.run_for(SECOND);
        assert_eq!(statuses(&bed, pull), [CONSUMER_DELETED], "{servers} servers");
        assert_eq!(statuses(&bed, get), [OFFLINE], "{servers} servers");
        assert_eq!(bed.wait(publish)["error"]["err_code"], 10_059, "{servers} servers");
    }
}

#[test]
fn a_publish_gets_no_error_if_a_new_stream_has_its_subject() {
    let mut bed = cluster(1);
    let [_, get, publish] = queue_all(&mut bed);
    let deletion = bed.send_api(0, ACCOUNT, "STREAM.DELETE.S", "");
    bed.run_for(10 * MILLISECOND);
    let subjects = json!({"name": "NEW", "subjects": ["S.>"], "storage": "memory"});
    let creation = bed.send_api(0, ACCOUNT, "STREAM.CREATE.NEW", subjects);
    assert_eq!(bed.wait(deletion)["success"], true);
    assert_eq!(bed.wait(creation)["config"]["name"], "NEW");
    bed.run_for(SECOND);
    assert_eq!(statuses(&bed, get), [OFFLINE]);
    assert!(bed.answers(publish).is_empty(), "{:?}", bed.answers(publish));
}

#[test]
fn the_deletion_of_the_consumer_ends_a_pull() {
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
    let [pull, get, publish] = queue_all(&mut bed);
    assert!(bed.run_until(SECOND, |bed| !bed.engine(0).health().faults().is_empty()));
    bed.run_for(SECOND);
    assert_eq!([pull, get].map(|ticket| statuses(&bed, ticket)), [[OFFLINE]; 2]);
    assert!(bed.answers(publish).is_empty(), "{:?}", bed.answers(publish));
}
