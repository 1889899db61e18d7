//! An operation costs what it changes or returns, not what is stored. Memory that grows is charged or evictable.

use sim::cost::{Case, Comparison};

fn assert_pass(cases: impl Iterator<Item = Case>, compare: fn(Case) -> Vec<Comparison>) {
    let mut lines = Vec::new();
    for case in cases {
        let comparisons = compare(case);
        assert!(!comparisons.is_empty(), "{case} has no rows");
        lines.extend(comparisons.iter().filter(|own| !own.passes()).map(|own| format!("{case}: {own}")));
    }
    assert!(lines.is_empty(), "repeat with `cargo run --bin sim -- --costs CASE`:\n{}", lines.join("\n"));
}

fn named(name: &str) -> impl Iterator<Item = Case> {
    std::iter::once(Case::named(name).unwrap_or_else(|| panic!("there is no case {name}")))
}

#[test]
fn ten_times_the_messages() {
    assert_pass(named("Messages"), Case::compare);
}

#[test]
fn ten_times_the_subjects() {
    assert_pass(named("Subjects"), Case::compare);
}

#[test]
fn ten_times_the_consumers() {
    assert_pass(named("Consumers"), Case::compare);
}

#[test]
fn ten_times_the_pending_acks() {
    assert_pass(named("PendingAcks"), Case::compare);
}

#[test]
fn ten_times_the_schedules() {
    assert_pass(named("Schedules"), Case::compare);
}

#[test]
fn ten_times_the_readers_of_ten_times_the_subjects() {
    assert_pass(named("Subjects+Readers"), Case::compare_loads);
}

#[test]
fn ten_times_the_watchers_of_ten_times_the_keys() {
    assert_pass(named("Subjects+Watchers"), Case::compare_loads);
}

#[test]
fn ten_times_the_streams_with_ten_times_the_messages() {
    assert_pass(named("Messages+Streams"), Case::compare_loads);
}

#[test]
fn ten_times_the_subjects_on_a_filled_volume() {
    assert_pass(named("Subjects+FilledVolume"), Case::compare_loads);
}

#[test]
#[ignore = "long"]
fn long_ten_times_each_pair() {
    assert_pass(Case::pairs(), Case::compare);
}
