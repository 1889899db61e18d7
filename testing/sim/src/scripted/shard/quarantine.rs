//! A panic in one stream takes down that stream only.

use std::sync::atomic::Ordering::Relaxed;

use engine::Fault;
use serde_json::json;
use store::disk::fault::{Effect, Operation, Rule};

use crate::message::{ACCOUNT, Message};
use crate::plant::{Plant, Planted};
use crate::scripted::testbed::{MIB, Testbed};
use crate::time::SECOND;

const POISON: &str = "poison";

/// A cluster with the streams BAD and GOOD on the same shard, led by n0. Each has one message.
fn cluster(servers: usize, storage: &str) -> Testbed {
    let mut bed = Testbed::new(servers);
    bed.cluster.servers.iter_mut().for_each(|server| server.expects_quarantines = true);
    for name in ["BAD", "GOOD"] {
        bed.create_stream(name, servers, json!({"storage": storage}));
        bed.move_leader(name, 0);
        assert_eq!(publish(&mut bed, name), Some(1));
    }
    bed
}

fn publish(bed: &mut Testbed, stream: &str) -> Option<u64> {
    let ticket = bed.publish(0, stream, 10);
    bed.wait(ticket)["seq"].as_u64().filter(|sequence| *sequence > 0)
}

fn quarantines(bed: &Testbed, server: usize) -> u64 {
    bed.engine(server).counters().quarantines.load(Relaxed)
}

fn is_quarantined(bed: &Testbed, server: usize) -> bool {
    let faults = bed.engine(server).health().faults();
    faults.iter().any(|report| &*report.stream == "BAD" && matches!(report.fault, Fault::Quarantined(_)))
}

fn directory(bed: &Testbed) -> String {
    let stream = bed.engine(0).directory().account(ACCOUNT).unwrap().stream(b"BAD").unwrap();
    format!("streams/{}", stream.group)
}

/// Makes BAD panic on these servers whenever it writes a block, and commits a message that fills one.
fn poison_apply(bed: &mut Testbed, servers: &[usize]) {
    let rule = Rule::new(Operation::Write, Effect::Panic).at(&directory(bed));
    servers.iter().for_each(|server| bed.cluster.servers[*server].disk.inject(rule.clone()));
    bed.publish(0, "BAD", MIB);
    assert!(bed.run_until(4 * SECOND, |bed| servers.iter().all(|server| is_quarantined(bed, *server))));
}

/// Makes the leader of BAD panic once, when it acknowledges a message.
fn poison_leader(bed: &mut Testbed) {
    bed.world().planted = Planted::new(Some(Plant::SendPanics(POISON)));
    bed.world().publish(
        0,
        ACCOUNT,
        Message { reply: Some(POISON.to_owned()), ..Message::new("BAD.data", "x") },
    );
    assert!(bed.run_until(SECOND, |bed| is_quarantined(bed, 0)));
}

fn has_current_replicas(bed: &mut Testbed, messages: usize) -> bool {
    let replicas = bed.replicas("BAD");
    let is_whole =
        |count| replicas.values().all(|image| image.contents.as_ref().map(|own| own.messages.len()) == count);
    replicas.len() == bed.cluster.servers.len()
        && is_whole(Some(messages))
        && replicas.values().all(|image| image.status.problem.is_none())
}

#[test]
fn an_entry_that_panics_on_every_replica_stops_only_its_stream_which_can_be_deleted() {
    for servers in [1, 3] {
        let mut bed = cluster(servers, "file");
        let (all, directory) = (Vec::from_iter(0..servers), directory(&bed));
        poison_apply(&mut bed, &all);
        assert_eq!((publish(&mut bed, "GOOD"), publish(&mut bed, "BAD")), (Some(2), None));
        bed.run_for(60 * SECOND);
        let count = all.iter().map(|server| quarantines(&bed, *server)).max().unwrap();
        assert!((3..=5).contains(&count), "{count} attempts in a minute");
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.BAD", "")["success"], true);
        bed.run_for(SECOND);
        for server in all {
            assert_eq!(bed.engine(server).health().faults(), []);
            let files = bed.cluster.servers[server].disk.files();
            assert!(!files.iter().any(|file| file.to_string_lossy().contains(&directory)), "{files:?}");
        }
        bed.create_stream("BAD", servers, json!({}));
        assert_eq!((publish(&mut bed, "GOOD"), publish(&mut bed, "BAD")), (Some(3), Some(1)));
    }
}

#[test]
fn a_quarantine_is_announced_and_explained_to_clients() {
    let mut bed = cluster(1, "file");
    bed.create_stream("EVENTS", 1, json!({"subjects": ["$JS.EVENT.ADVISORY.STREAM.QUARANTINED.BAD"]}));
    poison_leader(&mut bed);
    let error = bed.api(0, ACCOUNT, "STREAM.INFO.BAD", "")["error"]["description"].to_string();
    assert!(error.contains("quarantined after an internal error"), "{error}");
    bed.run_for(SECOND);
    let events = bed.replicas("EVENTS").remove(&0).unwrap().contents.unwrap().messages;
    let event: serde_json::Value = serde_json::from_slice(&events[&1].payload).unwrap();
    assert_eq!((&event["stream"], &event["reason"]), (&json!("BAD"), &json!("planted panic")));
    assert_eq!(bed.engine(0).health().counts(), (1, 0));
}

#[test]
fn a_server_starts_with_a_log_that_panics_and_loses_nothing() {
    let mut bed = cluster(1, "file");
    let rule = Rule::new(Operation::Write, Effect::Panic).at(&directory(&bed));
    poison_apply(&mut bed, &[0]);
    bed.kill(0);
    bed.cluster.servers[0].disk.inject(rule);
    bed.start(0);
    assert!(is_quarantined(&bed, 0));
    // The WAL is recycled several times around the entries of the quarantined stream.
    for _ in 0..24 {
        let ticket = bed.publish(0, "GOOD", MIB);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
    bed.cluster.servers[0].disk.clear_rules();
    assert!(bed.run_until(60 * SECOND, |bed| !is_quarantined(bed, 0)));
    assert_eq!(publish(&mut bed, "BAD"), Some(3));
}

#[test]
fn a_panic_while_opening_quarantines_the_stream() {
    let mut bed = cluster(1, "file");
    let rule = Rule::new(Operation::List, Effect::Panic).at(&directory(&bed));
    bed.kill(0);
    bed.cluster.servers[0].disk.inject(rule.once());
    bed.start(0);
    assert!(is_quarantined(&bed, 0));
    assert_eq!(publish(&mut bed, "GOOD"), Some(2));
    assert!(bed.run_until(10 * SECOND, |bed| !is_quarantined(bed, 0)));
    assert_eq!(publish(&mut bed, "BAD"), Some(2));
}

#[test]
fn the_peers_of_a_quarantined_leader_take_over_and_it_rejoins_them() {
    for storage in ["file", "memory"] {
        let mut bed = cluster(3, storage);
        poison_leader(&mut bed);
        assert!(bed.run_until(3 * SECOND, |bed| bed.leader("BAD").is_some()));
        assert_eq!((publish(&mut bed, "GOOD"), publish(&mut bed, "BAD")), (Some(2), Some(3)));
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.BAD", "")["state"]["messages"], 3);
        assert!(bed.run_until(15 * SECOND, |bed| has_current_replicas(bed, 3)), "{storage}");
        assert_eq!((quarantines(&bed, 0), bed.engine(0).health().faults()), (1, vec![]));
    }
}
