//! The engine passes the simulation, and the simulation finds planted bugs.

mod costs;
mod drills;
mod planted;

use std::collections::BTreeSet;
use std::ops::Range;

use sim::{Outcome, Scenario};

/// The seeds after which a campaign gives up waiting for an event.
const SEEDS_MAX: u64 = 1000;

/// Runs `seeds`, and then further ones until all `expected` faults and events have occurred.
fn assert_pass(seeds: Range<u64>, expected: &[&str]) {
    assert_pass_with(Scenario::run, "", seeds, expected);
}

fn assert_pass_with(run: fn(Scenario) -> Outcome, flags: &str, seeds: Range<u64>, expected: &[&str]) {
    let mut missing = BTreeSet::from_iter(expected.iter().copied());
    for seed in seeds.start..SEEDS_MAX {
        if seed >= seeds.end && missing.is_empty() {
            return;
        }
        let outcome = run(Scenario::new(seed));
        assert_eq!(outcome.violation, None, "repeat with: cargo run -p sim -- --seed {seed}{flags}");
        missing.retain(|what| outcome.counts.get(what).is_none_or(|count| *count == 0));
    }
    panic!("no {missing:?} within {SEEDS_MAX} seeds");
}

#[test]
fn the_engine_keeps_its_promises() {
    assert_pass(
        0..12,
        &[
            "acknowledged publishes",
            "one-way partitions",
            "corruptions",
            "wipes",
            "snapshots installed",
            "slow links",
            "slow disks",
            "restores",
            "deliveries in key order",
            "rebalancing moves",
            "faults during a move",
        ],
    );
}

#[test]
#[ignore = "long"]
fn long_the_engine_keeps_its_promises() {
    assert_pass(
        12..500,
        &[
            "repairs",
            "rollbacks",
            "outdated catalogues",
            "shed batches",
            "rescues",
            "account limits",
            "leaders kept on slow links",
            "streams served by a majority",
        ],
    );
}

const BACKUP_EVENTS: [&str; 5] = [
    "compared restore points",
    "deleted objects",
    "failed bucket requests",
    "late bucket writes",
    "restores from the bucket",
];

#[test]
fn every_kept_restore_point_restores() {
    assert_pass_with(Scenario::run_with_backups, " --backups on", 0..3, &BACKUP_EVENTS);
}

#[test]
#[ignore = "long"]
fn long_every_kept_restore_point_restores() {
    assert_pass_with(Scenario::run_with_backups, " --backups on", 3..200, &["rescues", "rollbacks"]);
}

fn assert_super_cluster_passes(seeds: Range<u64>) {
    let mut counts = [("cut clusters", 0), ("streams placed by cluster", 0)];
    for seed in seeds {
        let servers = [6, 9][(seed % 2) as usize];
        let outcome = Scenario { servers, ..Scenario::new(seed) }.run();
        assert_eq!(
            outcome.violation, None,
            "repeat with: cargo run -p sim -- --seed {seed} --servers {servers}"
        );
        counts.iter_mut().for_each(|(what, count)| *count += outcome.counts.get(what).unwrap_or(&0));
    }
    assert!(counts.iter().all(|(_, count)| *count > 0), "{counts:?}");
}

#[test]
fn a_super_cluster_keeps_its_promises() {
    assert_super_cluster_passes(0..2);
}

#[test]
#[ignore = "long"]
fn long_a_super_cluster_keeps_its_promises() {
    assert_super_cluster_passes(2..60);
}

/// An update has removed the filter of one consumer, which therefore overlaps with another.
#[test]
fn a_work_queue_with_overlapping_consumers_is_restored() {
    assert_eq!(Scenario { servers: 5, ..Scenario::new(7542) }.run().violation, None);
}

/// The outcome includes a checksum of all traffic. Each run hashes its maps with other keys.
#[test]
fn a_seed_determines_the_run() {
    for scenario in [0, 1, 4].map(Scenario::new) {
        assert_eq!(scenario.run(), scenario.run());
    }
    assert_eq!(Scenario::new(4).run_with_backups(), Scenario::new(4).run_with_backups());
}

/// A checkpoint has deleted the block of an unreleased WAL entry, and the replica restarts while it installs a snapshot.
#[test]
fn a_replica_keeps_its_vote_without_the_payloads_that_its_checkpoint_covers() {
    assert_eq!(Scenario::new(169).run_with_backups().violation, None);
}

#[test]
fn a_stream_that_restarts_empty_after_a_rescue_takes_the_catalogues_updates() {
    assert_eq!(Scenario::new(9_203_157).run().violation, None);
}

/// The snapshot ends before the replica's log, whose payloads were in the replaced blocks.
#[test]
fn a_rebuilt_replica_keeps_its_vote_after_a_restart() {
    assert_eq!(Scenario::new(9_207_510).run().violation, None);
}

/// All servers restart, and most of them learn the cluster's time over a slow link.
#[test]
fn a_slow_heartbeat_does_not_shorten_a_ttl() {
    assert_eq!(Scenario::new(9_413_935).run().violation, None);
}

/// One replica is being evacuated and another installs a snapshot when the third loses a part of its WAL.
#[test]
fn a_leaving_replica_with_every_entry_continues_its_stream() {
    assert_eq!(Scenario::new(9_420_289).run().violation, None);
}

/// A single server loses the WAL segment with a stream's deletion, and reports that.
#[test]
fn a_stream_that_damage_brings_back_has_only_its_own_messages() {
    assert_eq!(Scenario::new(9_425_800).run().violation, None);
}

/// The first server's WAL loses the entries that added the others.
#[test]
fn a_founder_that_forgets_its_peers_does_not_lead_alone() {
    assert_eq!(Scenario::new(9_561_930).run().violation, None);
}

/// A server heals from a missing WAL segment and crashes 20 seconds later, while another one is wiped.
#[test]
fn damage_to_the_wal_costs_a_server_its_votes_only_once() {
    assert_eq!(Scenario::new(9_578_085).run_with_backups().violation, None);
}

/// A rename fails during a shutdown, and leaves a spare WAL file with the number of the next segment.
#[test]
fn an_interrupted_roll_does_not_fail_the_wal_later() {
    assert_eq!(Scenario::new(9_602_806).run().violation, None);
}

/// A checkpoint's base is damaged. Its deltas name an open block, and a later block is known only from its file.
#[test]
fn a_block_before_an_adopted_one_takes_no_appends() {
    assert_eq!(Scenario::new(9_622_712).run_with_backups().violation, None);
}

/// A message expires while the one before it is acknowledged. Its own ack-all is confirmed, and then the leader changes.
#[test]
fn the_ack_floor_stays_at_a_confirmed_ack_of_an_expired_message() {
    assert_eq!(Scenario::new(9_641_045).run().violation, None);
}

/// A follower with a flipped bit is not on a shard when that one begins its first scrub.
#[test]
fn a_replica_that_reaches_its_shard_late_is_scrubbed() {
    assert_eq!(Scenario::new(9_603_731).run_with_backups().violation, None);
}

/// A write error keeps a replica from opening. Then its server is killed, or another replica is damaged.
#[test]
fn a_replica_whose_disk_refuses_writes_at_a_start_keeps_its_files_and_its_vote() {
    assert_eq!(Scenario::new(9_642_737).run_with_backups().violation, None);
    assert_eq!(Scenario::new(9_671_599).run().violation, None);
}

/// A follower loses power after the checkpoint of a snapshot, while another one is damaged. Its WAL ends with entries that
/// it did not know to be committed, and whose blocks that checkpoint has deleted.
#[test]
fn a_replica_keeps_its_vote_if_it_crashes_at_the_end_of_a_snapshot() {
    assert_eq!(Scenario::new(9_654_246).run().violation, None);
}

/// A block with sequence gaps is cut inside a deleted message, which is the last of its chunk.
#[test]
fn the_chunks_behind_a_truncation_are_reported_as_lost() {
    assert_eq!(Scenario::new(9_653_220).run().violation, None);
}

/// A single server loses a message, and later the checkpoint with the lineage that recorded this.
#[test]
fn the_backup_keeps_a_lost_message_after_its_stream_has_forgotten_the_loss() {
    assert_eq!(Scenario::new(9_662_404).run_with_backups().violation, None);
}
