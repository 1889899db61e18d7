//! Schedules: each fires once, and none is left behind its time.

use std::collections::BTreeSet;

use super::{Rule, StreamHistory, Violation};

/// What follows the name of the stream in the subjects of schedules, before a number.
pub(crate) const SCHEDULE: &str = ".schedule";
/// The same for the messages that they make.
pub(crate) const FIRED: &str = ".fired";

impl StreamHistory {
    /// The schedule of this operation has made the message with this sequence.
    pub(super) fn check_fired(&mut self, operation: u64, sequence: u64) -> Option<Violation> {
        let first = *self.fired.entry(operation).or_insert(sequence);
        let text = || format!("{}: schedule {operation} has made {first} and {sequence}", self.name);
        (first != sequence && !self.is_tainted).then(|| Violation::new(Rule::Schedule, text()))
    }

    /// A schedule goes when it fires, so none that is there is due.
    pub(super) fn check_schedules(&self, present: &BTreeSet<u64>, now: i64, found: &mut Vec<Violation>) {
        for sequence in present.iter().filter(|_| !self.is_tainted) {
            let message = self.bound.get(sequence).and_then(|operation| self.published.get(operation));
            let due =
                message.filter(|message| message.subject.contains(SCHEDULE)).and_then(|message| message.ends);
            if due.is_some_and(|due| due <= now) {
                let text = format!("{}: the schedule at {sequence} is due and has not fired", self.name);
                found.push(Violation::new(Rule::Schedule, text));
            }
        }
    }
}
