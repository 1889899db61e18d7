//! The meta group and placement avoid full and slow disks.

use serde_json::json;
use store::disk::fault::{Effect, Operation, Rule};

use super::testbed::{KIB, Testbed};
use crate::cluster::{DiskSpeed, server_name};
use crate::message::ACCOUNT;
use crate::time::SECOND;

/// The error number of "Too many open files".
const EMFILE: i32 = 24;

/// Four servers, and the meta leader among them, whose disk has just become full.
fn with_full_meta_leader() -> (Testbed, usize) {
    let mut bed = Testbed::new(4);
    let full = bed.meta_leader(0).unwrap();
    bed.leave_free(full, 1024 * KIB);
    bed.run_for(10 * SECOND);
    (bed, full)
}

#[test]
fn file_streams_are_placed_on_servers_with_room() {
    let (mut bed, full) = with_full_meta_leader();
    // Without the full disk, the one server that has none of these would be the first choice.
    for (name, replicas) in [("A", 3), ("B", 3), ("C", 1), ("D", 1)] {
        bed.create_stream(name, replicas, json!({}));
        assert!(!bed.replicas(name).contains_key(&full), "{name}");
    }
}

#[test]
fn the_meta_leader_leaves_a_full_disk() {
    let (bed, full) = with_full_meta_leader();
    assert!(bed.meta_leader(full).is_some_and(|leader| leader != full));
}

#[test]
fn a_server_without_file_descriptors_counts_as_full() {
    let mut bed = Testbed::with(4, 1, |config, _| config.checkpoint_bytes = KIB as u64);
    let short = bed.meta_leader(0).unwrap();
    bed.create_stream("S", 1, json!({"placement": {"tags": [server_name(short)]}}));
    for operation in [Operation::Open, Operation::Create] {
        bed.cluster.servers[short].disk.inject(Rule::new(operation, Effect::Fail(EMFILE)));
    }
    bed.publish(short, "S", 2 * KIB);
    bed.run_for(10 * SECOND);
    assert!(bed.meta_leader(short).is_some_and(|leader| leader != short));
    for name in ["A", "B", "C", "D"] {
        bed.create_stream(name, 3, json!({}));
        assert!(!bed.replicas(name).contains_key(&short), "{name}");
    }
}

#[test]
fn the_meta_leader_leaves_a_slow_disk() {
    let mut bed = Testbed::new(3);
    let slow = bed.meta_leader(0).unwrap();
    let via = (slow + 1) % 3;
    bed.world().hardware[slow].disk = DiskSpeed::syncing_in(3 * SECOND);
    let mut create = |number| {
        let config = json!({"name": format!("S{number}"), "placement": {"tags": [server_name(via)]}});
        let ticket = bed.send_api(via, ACCOUNT, &format!("STREAM.CREATE.S{number}"), config);
        bed.run_for(SECOND);
        bed.answers(ticket).first().is_some_and(|answer| answer.json()["did_create"] == true)
    };
    let are_prompt = Vec::from_iter((0..30).map(&mut create));
    assert_eq!(are_prompt[25..], [true; 5]);
    assert_ne!(bed.meta_leader(via), Some(slow));
}
