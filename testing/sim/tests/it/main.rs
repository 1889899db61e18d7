//! The engine passes the simulation, and the simulation finds planted bugs.

mod planted;

use std::collections::BTreeSet;
use std::ops::Range;

use sim::Scenario;

/// Returns the kinds of faults and events that occurred.
fn assert_pass(seeds: Range<u64>) -> BTreeSet<&'static str> {
    let mut seen = BTreeSet::new();
    for seed in seeds {
        let outcome = Scenario::new(seed).run();
        assert_eq!(outcome.violation, None, "repeat with: cargo run -p sim -- --seed {seed}");
        seen.extend(outcome.counts.into_iter().filter(|(_, count)| *count > 0).map(|(what, _)| what));
    }
    seen
}

#[test]
fn the_engine_keeps_its_promises() {
    let seen = assert_pass(0..32);
    for expected in
        ["acknowledged publishes", "one-way partitions", "corruptions", "wipes", "snapshots installed"]
    {
        assert!(seen.contains(expected), "no {expected}");
    }
}

#[test]
#[ignore = "long"]
fn long_the_engine_keeps_its_promises() {
    assert!(assert_pass(32..500).contains("repairs"));
}

#[test]
fn a_seed_determines_the_run() {
    for scenario in (0..4).map(Scenario::new) {
        assert_eq!(scenario.run(), scenario.run());
    }
}
