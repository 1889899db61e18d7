//! The engine stays within the bounds of each drill.

use std::ops::Range;

use sim::Drill;

const SHORT_SEEDS: u64 = 2;
const LONG_SEEDS: u64 = 12;

fn assert_pass(seeds: Range<u64>) {
    let mut failures = Vec::new();
    for drill in Drill::ALL {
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
