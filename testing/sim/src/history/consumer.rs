//! What the clients know about one consumer. Consumer names are never reused.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::ordering::KeyOrder;

/// Whether a stream or consumer exists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Existence {
    /// Its creation or deletion is unconfirmed.
    #[default]
    Unknown,
    Present,
    Absent,
}

impl Existence {
    /// Adopts the result of an audit. Returns false if that contradicts an earlier answer.
    pub(crate) fn resolve(&mut self, is_present: bool) -> bool {
        let found = if is_present { Self::Present } else { Self::Absent };
        [Self::Unknown, found].contains(&std::mem::replace(self, found))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ConsumerKind {
    #[default]
    Explicit,
    /// Explicit acknowledgements, with `mem_storage`.
    InMemory,
    /// Explicit acknowledgements, with dead letters and a limit per subject.
    DeadLetters,
    /// Explicit acknowledgements, with this `ordering_key`.
    Ordered(&'static str),
    AckAll,
    AckNone,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerHistory {
    pub(crate) kind: ConsumerKind,
    pub(crate) config: Value,
    /// Literal subjects; empty for all.
    pub(crate) filters: Vec<String>,
    pub(crate) existence: Existence,
    /// It existed at the last audit.
    pub(crate) was_audited: bool,
    /// A fairness key was requested, so it may have passed messages that it has yet to deliver.
    pub(crate) was_fair: bool,
    /// A different filter was requested.
    pub(crate) is_refiltered: bool,
    /// The removal of its filters was requested. As on nats-server, it may then overlap others on a work queue.
    pub(crate) may_overlap: bool,
    /// A reset or the deletion was requested, so its acknowledgements may be void.
    pub(crate) is_reset: bool,
    pub(crate) delivered: BTreeSet<u64>,
    /// Sequences for which `+ACK` was sent.
    pub(crate) acked: BTreeSet<u64>,
    /// Sequences for which `+TERM` was sent, and whether that was confirmed.
    pub(crate) terminated: BTreeMap<u64, bool>,
    /// Sequences with a confirmed `+ACK`, each with the last operation begun by then.
    pub(crate) confirmed: BTreeMap<u64, u64>,
    /// Publishes whose dead letter arrived, and whether it was stored.
    pub(crate) letters: BTreeMap<u64, bool>,
    /// Present if it has an ordering key.
    pub(crate) order: Option<KeyOrder>,
}

impl ConsumerHistory {
    /// Whether it gave up the message without owing a dead letter. Filters on a work queue can overlap after an
    /// update, as in nats-server, so this removes the message for other consumers too.
    pub(super) fn may_have_discarded(&self, sequence: u64, is_work_queue: bool) -> bool {
        self.acked.contains(&sequence)
            || is_work_queue
                && self.kind != ConsumerKind::DeadLetters
                && self.terminated.contains_key(&sequence)
    }

    pub(super) fn matches(&self, subject: &str) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| filter == subject)
    }

    /// Whether it has existed with the same filter and progress since its creation.
    pub(super) fn is_stable(&self) -> bool {
        self.existence == Existence::Present
            && !self.is_refiltered
            && !self.is_reset
            && self.kind != ConsumerKind::InMemory
    }

    /// Whether it will certainly need a message that is published now.
    pub(crate) fn will_need(&self, subject: &str) -> bool {
        let may_start_later =
            self.config.get("opt_start_seq").is_some() || self.config.get("opt_start_time").is_some();
        self.is_stable() && self.matches(subject) && !may_start_later
    }

    /// Whether it may have finished with the message of publish `operation`.
    pub(super) fn may_be_done(&self, operation: u64, sequence: u64) -> bool {
        let last = if self.kind == ConsumerKind::AckAll { u64::MAX } else { sequence };
        self.kind == ConsumerKind::AckNone
            || self.acked.range(sequence..=last).next().is_some()
            || self.terminated.range(sequence..=last).next().is_some()
            || self.letters.get(&operation) == Some(&true)
    }

    pub(crate) fn confirm(&mut self, sequence: u64, last_operation: u64) {
        let first = if self.kind == ConsumerKind::AckAll { 0 } else { sequence };
        for sequence in self.delivered.range(first..=sequence) {
            self.confirmed.entry(*sequence).or_insert(last_operation);
        }
    }
}
