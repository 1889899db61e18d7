//! The scrub of a replica that is not on its shard when the others begin their passes.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use store::disk::fault::{EIO, Effect, Operation, Rule};

use crate::scripted::testbed::{KIB, MIB, Testbed};
use crate::time::SECOND;

/// The damage is so far from both ends of the stream that no digest check reads it in the meantime.
#[test]
fn a_replica_that_opens_late_is_scrubbed() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.create_stream("ON_TIME", 3, json!({}));
    bed.move_leader("S", 0);
    for _ in 0..256 {
        let ticket = bed.publish(0, "S", 64 * KIB);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
    bed.run_for(SECOND);
    bed.stop(2);
    let disk = &bed.cluster.servers[2].disk;
    let block = disk.files().into_iter().find(|file| file.ends_with("3.blk")).unwrap();
    assert!(disk.flip_bit(&block, 8 * 3 * MIB as u64));
    // Opening cuts this byte off. That write fails once, so the replica is reopened after a backoff.
    assert!(disk.alter(&block, |bytes| bytes.push(0)));
    disk.inject(Rule::new(Operation::Write, Effect::Fail(EIO)).at("/3.blk").once());
    bed.start(2);
    bed.run_for(3 * SECOND);
    assert!(bed.replicas("ON_TIME").contains_key(&2) && !bed.replicas("S").contains_key(&2));

    let counts = |bed: &Testbed| {
        let counters = bed.engine(2).counters();
        (counters.snapshots.load(Relaxed), counters.repairs.load(Relaxed))
    };
    assert!(bed.run_until(15 * SECOND, |bed| counts(bed) == (0, 1)), "{:?}", counts(&bed));
}
