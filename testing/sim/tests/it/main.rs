//! The engine passes the simulation, and the simulation finds planted bugs.

mod costs;
mod drills;
mod planted;

use std::collections::BTreeSet;
use std::ops::Range;

use sim::{Mark, Outcome, Plant, Rule, Scenario, Script};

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
            "direct gets",
            "replayed jobs",
            "keys at their running limit",
            "keys at their rate",
            "backlogs at their limit",
            "publishes beyond a backlog",
            "retries after a backoff",
            "cancelled jobs",
            "cancelled keys",
            "pages of one key",
            "audits after a finalization",
            "missing volumes on most servers",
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
            "downgrades",
            "missing volumes",
            "replaced majorities",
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

/// The outcome includes a checksum of all traffic. Each run hashes its maps with other keys.
#[test]
fn a_seed_determines_the_run() {
    for scenario in [0, 1, 4].map(Scenario::new) {
        assert_eq!(scenario.run(), scenario.run());
    }
    assert_eq!(Scenario::new(4).run_with_backups(), Scenario::new(4).run_with_backups());
}

#[test]
fn a_script_replays_its_seed() {
    let scenario = Scenario::new(1);
    let script: Script = scenario.script(false).to_string().parse().unwrap();
    assert_eq!(script.run(None), scenario.run());
}

#[test]
fn a_failure_shrinks_to_a_few_steps() {
    let plant = Some(Plant::RequestFaked("$JS.API.STREAM.PURGE."));
    let is_broken =
        |script: &Script| script.run(plant).violation.is_some_and(|own| own.rule == Rule::Returned);
    let mut scripts = (0..SEEDS_MAX).map(|seed| Scenario { seed, servers: 1, plant }.script(false));
    let script = scripts.find(is_broken).unwrap().shrink(Rule::Returned, plant);
    let text = script.to_string();
    assert!(is_broken(&script) && text.contains("purge") && text.lines().count() < 20, "{text}");
    assert_eq!(script.run(None).violation, None);
}

/// The list comes from the source files, and the reached marks from the running engine.
#[test]
fn a_run_reaches_some_of_the_listed_marks() {
    let (all, reached) = (Mark::all().unwrap(), Scenario::new(1).run().marks);
    assert!(!reached.is_empty() && reached.len() < all.len(), "{reached:?}");
    assert_eq!(reached.difference(&all).next(), None);
}
