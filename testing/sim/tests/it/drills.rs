//! The engine stays within the bounds of each drill.

use std::ops::Range;

use sim::Drill;

/// Each drill, with the number of seeds in the short test.
const DRILLS: &[(&str, u64)] = &[("mirrors", 2), ("lost-minority", 4), ("lost-origin", 2)];
const LONG_SEEDS: u64 = 40;

fn assert_pass(seeds: impl Fn(u64) -> Range<u64>) {
    let mut failures = Vec::new();
    for &(name, short_seeds) in DRILLS {
        let drill = Drill::named(name).unwrap_or_else(|| panic!("there is no drill {name}"));
        let failed = seeds(short_seeds).filter_map(|seed| Some((seed, drill.run(seed)?)));
        failures.extend(failed.map(|(seed, violation)| format!("--drill {name} --seed {seed}: {violation}")));
    }
    assert!(failures.is_empty(), "repeat with `cargo run -p sim --` and:\n{}", failures.join("\n"));
}

#[test]
fn the_engine_passes_the_drills() {
    assert_pass(|short_seeds| 0..short_seeds);
}

#[test]
#[ignore = "long"]
fn long_the_engine_passes_the_drills() {
    assert_pass(|short_seeds| short_seeds..LONG_SEEDS);
}
