//! Each rule catches a bug that is planted in the host or the disk.

use sim::{Drill, Plant, Rule, Scenario};

/// Each bug breaks its rule in one seed of twenty or more, so no change to the engine's timing can hide it.
const SEEDS_MAX: u64 = 500;
const DRILL_SEEDS_MAX: u64 = 40;

/// Some seed breaks the rule with the bug, and passes without it.
fn assert_found(servers: usize, plant: Plant, rule: Rule) {
    let broken_rule =
        |seed, plant| Scenario { seed, servers, plant }.run().violation.map(|violation| violation.rule);
    let Some(seed) = (0..SEEDS_MAX).find(|seed| broken_rule(*seed, Some(plant)) == Some(rule)) else {
        panic!("{plant:?} does not break {rule:?} within {SEEDS_MAX} seeds");
    };
    assert_eq!(broken_rule(seed, None), None, "seed {seed} fails without the bug");
}

/// The same for a drill, in which most seeds meet the bug.
fn assert_found_by_drill(name: &str, plant: Plant, rule: Rule) {
    let drill = Drill::named(name).unwrap_or_else(|| panic!("there is no drill {name}"));
    let is_broken = |seed: &u64| drill.run_with(*seed, Some(plant)).is_some_and(|own| own.rule == rule);
    let Some(seed) = (0..DRILL_SEEDS_MAX).find(is_broken) else {
        panic!("{plant:?} does not break {rule:?} within {DRILL_SEEDS_MAX} seeds of {name}");
    };
    assert_eq!(drill.run(seed), None, "seed {seed} fails without the bug");
}

#[test]
fn skipped_wal_syncs_lose_messages() {
    assert_found(1, Plant::LastSyncsIgnored, Rule::AckedLost);
}

#[test]
fn skipped_wal_syncs_lose_replicated_messages() {
    assert_found(3, Plant::LastSyncsIgnored, Rule::AckedLost);
}

#[test]
fn skipped_wal_syncs_reuse_sequences() {
    assert_found(1, Plant::LastSyncsIgnored, Rule::SequenceReused);
}

#[test]
fn a_wal_that_is_never_synced_is_found_damaged() {
    assert_found(1, Plant::SyncIgnored("/log/"), Rule::UncausedDamage);
}

#[test]
fn skipped_checkpoint_syncs_damage_streams() {
    assert_found(1, Plant::SyncIgnored("/streams/"), Rule::UncausedDamage);
}

#[test]
fn a_retried_sync_damages_the_store() {
    assert_found(1, Plant::SyncRetried, Rule::UncausedDamage);
}

#[test]
fn a_key_that_was_not_rotated_is_missed() {
    assert_found(1, Plant::KeysKept, Rule::UncausedDamage);
}

#[test]
fn unreported_damage_is_noticed() {
    assert_found(1, Plant::DamageUnreported, Rule::SilentDamage);
}

#[test]
fn uncharged_memory_is_noticed() {
    assert_found(1, Plant::BuffersKept, Rule::Uncharged);
}

#[test]
fn leaked_wal_segments_are_noticed() {
    assert_found(1, Plant::SegmentsLeaked, Rule::LogGrows);
}

#[test]
fn a_cluster_without_snapshots_is_stuck() {
    assert_found(3, Plant::BulkLaneDropped, Rule::Stuck);
}

#[test]
fn altered_appends_make_replicas_diverge() {
    assert_found(3, Plant::AppendsAltered, Rule::Diverged);
}

#[test]
fn unconditional_writes_are_not_linearizable() {
    assert_found(3, Plant::HeaderIgnored("Nats-Expected"), Rule::NotLinearizable);
}

#[test]
fn cached_reads_are_not_linearizable() {
    assert_found(3, Plant::ReadsCached, Rule::NotLinearizable);
}

#[test]
fn ignored_message_ids_store_duplicates() {
    assert_found(1, Plant::HeaderIgnored("Nats-Msg-Id"), Rule::Dedupe);
}

#[test]
fn ignored_batch_headers_break_atomicity() {
    assert_found(1, Plant::HeaderIgnored("Nats-Batch"), Rule::Batch);
}

#[test]
fn ignored_schedules_never_fire() {
    assert_found(1, Plant::HeaderIgnored("Nats-Schedule"), Rule::Schedule);
}

#[test]
fn dropped_acks_cause_redeliveries() {
    assert_found(1, Plant::RequestFaked("$JS.ACK."), Rule::AckForgotten);
}

#[test]
fn dropped_acks_hold_the_floor_back() {
    assert_found(1, Plant::RequestFaked("$JS.ACK."), Rule::FloorBack);
}

#[test]
fn dropped_acks_leave_messages_behind() {
    assert_found(1, Plant::RequestFaked("$JS.ACK."), Rule::Lingers);
}

#[test]
fn an_ignored_ordering_key_breaks_the_order() {
    assert_found(1, Plant::BodyAltered("dev/ordering-key", "dev/ordering-off"), Rule::KeyOrder);
}

#[test]
fn dropped_purges_bring_messages_back() {
    assert_found(1, Plant::RequestFaked("$JS.API.STREAM.PURGE."), Rule::Returned);
}

#[test]
fn dropped_deletions_bring_streams_back() {
    assert_found(1, Plant::RequestFaked("$JS.API.STREAM.DELETE."), Rule::Catalogue);
}

#[test]
fn dropped_dead_letters_are_missed() {
    assert_found(1, Plant::RequestFaked("dead."), Rule::LetterLost);
}

#[test]
fn dropped_dead_letters_lose_jobs() {
    assert_found(3, Plant::LettersFaked, Rule::JobLost);
}

#[test]
fn raised_limits_exceed_the_key_rules() {
    assert_found(1, Plant::BodyAltered(" running=", " running=1"), Rule::OverRunning);
    assert_found(1, Plant::BodyAltered(" rate=", " rate=1"), Rule::OverRate);
    assert_found(1, Plant::BodyAltered(" backlog=", " backlog=1"), Rule::OverBacklog);
}

#[test]
fn a_shorter_backoff_retries_early() {
    assert_found(1, Plant::BodyAltered("\"backoff\":[30", "\"backoff\":[3"), Rule::EarlyRetry);
}

#[test]
fn dropped_cancellations_leave_their_jobs() {
    assert_found(1, Plant::SubjectAltered("JOBS.CANCEL", "JOBS.LIST"), Rule::CancelForgotten);
}

#[test]
fn requests_for_the_wrong_key_show_and_cancel_its_jobs() {
    assert_found(1, Plant::SubjectAltered("LIST.T.shared.bolt", "LIST.T.shared.acme"), Rule::OtherKey);
    assert_found(1, Plant::SubjectAltered("CANCEL.T.shared.bolt", "CANCEL.T.shared.acme"), Rule::JobLost);
}

#[test]
fn altered_payloads_are_noticed() {
    assert_found(1, Plant::BodyAltered(":xx", ":xy"), Rule::Content);
}

#[test]
fn a_wrong_pending_count_is_noticed() {
    assert_found(1, Plant::BodyAltered("num_pending\":", "num_pending\":1"), Rule::Pending);
}

#[test]
fn an_incomplete_mirror_is_noticed() {
    assert_found(1, Plant::CopiesEmptied, Rule::Copy);
}

#[test]
fn a_restore_that_does_nothing_is_noticed() {
    assert_found(1, Plant::RequestFaked("$JS.API.STREAM.RESTORE."), Rule::Backup);
}

#[test]
fn ignored_account_limits_are_noticed() {
    assert_found(1, Plant::LimitsIgnored, Rule::OverLimit);
}

#[test]
fn timestamps_in_the_future_are_noticed() {
    assert_found(1, Plant::ClocksAhead, Rule::WrongTime);
}

#[test]
fn a_panic_is_noticed() {
    assert_found(1, Plant::JobsPanic, Rule::Panic);
}

#[test]
fn closing_busy_routes_causes_elections() {
    assert_found_by_drill("burst", Plant::BusyRoutesClosed, Rule::NeedlessElection);
}

#[test]
#[ignore = "long"]
fn long_closing_busy_routes_causes_elections_in_a_seeded_run() {
    assert_found(3, Plant::BusyRoutesClosed, Rule::NeedlessElection);
}

#[test]
fn repeated_frames_waste_a_transfer() {
    assert_found_by_drill("catch-up", Plant::FramesRepeated, Rule::WastedTransfer);
}

#[test]
fn waiting_for_all_servers_stops_a_majority() {
    assert_found_by_drill("lost-minority", Plant::AppendsAwaitAllServers, Rule::NoProgress);
    assert_found(3, Plant::AppendsAwaitAllServers, Rule::NoProgress);
}

#[test]
fn a_shard_that_waits_for_syncs_delays_a_memory_stream() {
    assert_found_by_drill("syncing-neighbour", Plant::ShardsAwaitSyncs, Rule::Interference);
}

#[test]
fn wrong_retention_loses_restore_points() {
    for plant in [Plant::SegmentsExpireWithTheirPoint, Plant::HoldsUnlisted] {
        let broken_rule = |seed, plant| {
            Scenario { seed, servers: 1, plant }.run_with_backups().violation.map(|violation| violation.rule)
        };
        let seed = (0..SEEDS_MAX).find(|seed| broken_rule(*seed, Some(plant)) == Some(Rule::RestorePoint));
        assert_eq!(seed.map(|seed| broken_rule(seed, None)), Some(None), "{plant:?}");
    }
}
