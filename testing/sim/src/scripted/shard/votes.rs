//! A replica that needs or has just installed a snapshot keeps its vote, so that the next fault does not cost the quorum.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::cluster::{DiskSpeed, LinkSpeed, Outage};
use crate::message::ACCOUNT;
use crate::scripted::testbed::{KIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

fn store(bed: &mut Testbed, via: usize, count: usize) {
    for _ in 0..count {
        let ticket = bed.publish(via, "S", 4 * KIB);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
}

fn find(bed: &Testbed, server: usize, name: &str) -> Option<PathBuf> {
    bed.cluster.servers[server].disk.files().into_iter().find(|file| file.ends_with(name))
}

fn damage_checkpoint(bed: &Testbed, server: usize) {
    let checkpoint = find(bed, server, "checkpoint").expect("a checkpoint");
    assert!(bed.cluster.servers[server].disk.alter(&checkpoint, |bytes| bytes.fill(0xee)));
}

fn snapshots(bed: &Testbed, server: usize) -> u64 {
    bed.engine(server).counters().snapshots.load(Relaxed)
}

/// Stops within a millisecond of the event.
#[track_caller]
fn step_until(bed: &mut Testbed, mut holds: impl FnMut(&Testbed) -> bool) {
    let deadline = bed.now() + 10 * SECOND;
    while !holds(bed) {
        assert!(bed.now() < deadline);
        bed.run_for(MILLISECOND);
    }
}

/// Three servers whose WAL entries refer to the messages in the blocks of `S`. `n0` leads.
fn busy() -> Testbed {
    let mut bed = Testbed::with(3, 1, |config, _| {
        // A larger WAL shrinks when it is idle, which checkpoints every stream.
        (config.busy_bytes, config.wal.segment_bytes) = (64, 256 * KIB as u64);
    });
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    store(&mut bed, 0, 4);
    bed
}

/// Kills `n0` and `n2`, and restarts only `n2`. The stream then needs its vote.
#[track_caller]
fn assert_votes_after_a_crash(bed: &mut Testbed) {
    bed.kill(2);
    bed.kill(0);
    bed.start(2);
    assert_eq!(bed.engine(2).health().faults(), []);
    assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S").is_some()), "the stream has lost its quorum");
    store(bed, 1, 1);
}

/// The snapshot's checkpoint deletes the block that the old WAL entries refer to, and the WAL has not yet recorded the
/// snapshot. The follower may not have learnt that the last of those entries was committed.
#[test]
fn a_follower_keeps_its_vote_if_it_crashes_at_the_end_of_a_snapshot() {
    for knows_commit in [true, false] {
        let mut bed = busy();
        if knows_commit {
            bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
            bed.run_for(SECOND);
        }
        bed.kill(2);
        bed.run_for(5 * SECOND);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", "")["purged"], 4);
        // The others release their logs with these checkpoints.
        [0, 1].into_iter().for_each(|server| bed.stop(server));
        bed.cluster.servers[0].start().unwrap();
        bed.start(1);
        bed.run_for(5 * SECOND);
        bed.move_leader("S", 0);

        let block = find(&bed, 2, "1.blk").expect("the block with the purged messages");
        bed.world().hardware[2].disk = DiskSpeed::syncing_in(20 * MILLISECOND);
        bed.start(2);
        let mut before_deletion = None;
        step_until(&mut bed, |bed| {
            let disk = &bed.cluster.servers[2].disk;
            disk.read(&block).inspect(|_| before_deletion = Some(disk.fork(1))).is_none()
        });
        // The crash takes the WAL's last millisecond, in which no sync has ended.
        bed.kill(2);
        let (disk, earlier) = (&bed.cluster.servers[2].disk, before_deletion.unwrap());
        for segment in disk.files().iter().filter(|file| file.starts_with("/store/log")) {
            assert!(disk.alter(segment, |bytes| *bytes = earlier.read(segment).unwrap()));
        }
        assert!(find(&bed, 2, "checkpoint").is_some());
        assert_votes_after_a_crash(&mut bed);
        assert_eq!(snapshots(&bed, 2), 1, "the interrupted snapshot is repeated");
    }
}

/// The snapshot ends before the follower's log, whose last entry had its message in a block that is now replaced.
#[test]
fn a_rebuilt_follower_keeps_its_vote_after_a_crash() {
    let mut bed = busy();
    bed.stop(2);
    bed.start(2);
    bed.run_for(3 * SECOND);
    // The entry cannot commit: `n1` does not sync it in time, and the answer of `n2` is lost.
    bed.world().set_links(LinkSpeed { latency: 5 * MILLISECOND, ..LinkSpeed::UNLIMITED });
    bed.world().hardware[1].disk = DiskSpeed::syncing_in(4 * SECOND);
    bed.world().break_link(2, 0, Outage::Silent);
    let uncommitted = bed.publish(0, "S", 4 * KIB);
    bed.run_for(50 * MILLISECOND);
    let raft = bed.replicas("S")[&2].status.raft.unwrap();
    assert_eq!(raft.last, raft.commit + 1);
    bed.kill(2);
    damage_checkpoint(&bed, 2);
    bed.world().repair_links();
    bed.start(2);
    step_until(&mut bed, |bed| snapshots(bed, 2) == 1);
    assert_eq!(bed.acked(uncommitted), None);

    bed.world().hardware[1].disk = DiskSpeed::syncing_in(MILLISECOND);
    assert_eq!(bed.wait(uncommitted)["seq"], 5);
    bed.run_for(5 * SECOND);
    assert_votes_after_a_crash(&mut bed);
}

/// Two of four voters lose their stores, and a third its checkpoint. Its log shows that the fourth has every entry.
#[test]
fn a_voter_that_awaits_a_snapshot_lets_an_intact_one_continue_without_a_rescue() {
    let mut bed = Testbed::new(5);
    bed.create_stream("S", 4, json!({}));
    let [intact, damaged, leader, other] = Vec::from_iter(bed.replicas("S").into_keys())[..] else {
        panic!()
    };
    bed.move_leader("S", leader);
    store(&mut bed, leader, 4);
    bed.run_for(SECOND);
    bed.stop(damaged);
    damage_checkpoint(&bed, damaged);
    [leader, other].into_iter().for_each(|server| drop(bed.wipe(server)));
    bed.start(damaged);
    bed.run_for(5 * SECOND);
    assert_eq!((bed.leader("S"), snapshots(&bed, damaged)), (None, 0));

    [leader, other].into_iter().for_each(|server| bed.start(server));
    assert!(bed.run_until(30 * SECOND, |bed| bed.leader("S").is_some()), "the stream waits for a rescue");
    bed.run_for(5 * SECOND);
    store(&mut bed, intact, 1);
    bed.run_for(SECOND);
    assert_eq!(Vec::from_iter(bed.replicas("S").values().map(|image| image.messages)), [5; 4]);
}
