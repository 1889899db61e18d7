//! The meta group and placement avoid full and slow disks.

use serde_json::json;

use super::testbed::{KIB, Testbed};
use crate::time::SECOND;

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
