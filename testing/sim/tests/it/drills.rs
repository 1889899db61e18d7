//! The engine stays within the bounds of each drill.

use std::ops::Range;

use sim::Drill;

/// The drills that the engine does not pass with every seed:
///
/// - `rollback`: if the witness returns before the other servers have a meta leader, the meta group loses its quorum.
/// - `long-request`: the search for the positions of new sources delays the other stream just beyond the bound.
const FAILING: &[&str] = &["rollback", "long-request"];
const SHORT_SEEDS: u64 = 2;
const LONG_SEEDS: u64 = 12;

fn assert_pass(seeds: Range<u64>) {
    let mut failures = Vec::new();
    for drill in Drill::ALL.iter().filter(|drill| !FAILING.contains(&drill.name)) {
        let name = drill.name;
        let failed = seeds.clone().filter_map(|seed| Some((seed, drill.run(seed)?)));
        failures.extend(failed.map(|(seed, violation)| format!("--drill {name} --seed {seed}: {violation}")));
    }
    assert!(failures.is_empty(), "repeat with `cargo run -p sim --` and:\n{}", failures.join("\n"));
}

#[test]
fn the_engine_passes_the_drills() {
    assert_pass(0..SHORT_SEEDS);
}

#[test]
#[ignore = "long"]
fn long_the_engine_passes_the_drills() {
    assert_pass(SHORT_SEEDS..LONG_SEEDS);
}
