//! An operation costs what it changes or returns, not what is stored.

use sim::cost::Dimension;

fn assert_work_at_most_doubles(dimension: Dimension) {
    let failed = dimension.compare().into_iter().filter(|comparison| !comparison.passes());
    let lines = Vec::from_iter(failed.map(|comparison| comparison.to_string()));
    assert!(
        lines.is_empty(),
        "repeat with `cargo run -p sim -- --costs {dimension:?}`:\n{}",
        lines.join("\n")
    );
}

#[test]
fn ten_times_the_messages() {
    assert_work_at_most_doubles(Dimension::Messages);
}

#[test]
fn ten_times_the_subjects() {
    assert_work_at_most_doubles(Dimension::Subjects);
}

#[test]
fn ten_times_the_consumers() {
    assert_work_at_most_doubles(Dimension::Consumers);
}

#[test]
fn ten_times_the_pending_acks() {
    assert_work_at_most_doubles(Dimension::PendingAcks);
}

#[test]
fn ten_times_the_schedules() {
    assert_work_at_most_doubles(Dimension::Schedules);
}
