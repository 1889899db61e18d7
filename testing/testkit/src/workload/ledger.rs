//! The history of one stream and the rules that it must satisfy.

use std::collections::{BTreeMap, BTreeSet};

/// Message bodies by sequence.
pub(super) type Contents = BTreeMap<u64, String>;

/// Every message has a unique body, which is also its message id.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Bodies that were sent, with their sequence once it is known.
    sent: BTreeMap<String, Option<u64>>,
    /// Messages that were acknowledged or read.
    stored: Contents,
    /// A delete, purge or consumer ack was sent for these.
    removing: BTreeSet<u64>,
    /// Confirmed removals, with the number of those confirmed earlier.
    removed: BTreeMap<u64, usize>,
    /// The sequences that broke each rule.
    violations: BTreeMap<&'static str, BTreeSet<u64>>,
}

impl Ledger {
    pub(super) fn len(&self) -> usize {
        self.stored.len()
    }

    pub(super) fn newest(&self) -> u64 {
        self.stored.last_key_value().map_or(0, |(sequence, _)| *sequence)
    }

    pub(super) fn removals(&self) -> usize {
        self.removed.len()
    }

    fn require(&mut self, holds: bool, otherwise: &'static str, sequence: u64) {
        if !holds {
            self.violations.entry(otherwise).or_default().insert(sequence);
        }
    }

    pub(super) fn new_body(&mut self) -> String {
        let body = format!("message-{}", self.sent.len());
        self.sent.insert(body.clone(), None);
        body
    }

    /// A server acknowledged or returned this message.
    pub(super) fn observe(&mut self, sequence: u64, body: &str) {
        let first = self.sent.get_mut(body).map(|known| *known.get_or_insert(sequence));
        self.require(first.is_some(), "never sent", sequence);
        self.require(first.is_none_or(|first| first == sequence), "stored twice", sequence);
        let is_same = self.stored.entry(sequence).or_insert_with(|| body.to_owned()) == body;
        self.require(is_same, "sequence reused", sequence);
    }

    pub(super) fn request_removal(&mut self, sequence: u64) {
        self.removing.insert(sequence);
    }

    pub(super) fn confirm_removal(&mut self, sequence: u64) {
        let earlier = self.removals();
        self.removed.entry(sequence).or_insert(earlier);
    }

    /// A pull that was sent after `removals` confirmations returned this sequence.
    pub(super) fn delivered(&mut self, sequence: u64, removals: usize) {
        let was_open = self.removed.get(&sequence).is_none_or(|earlier| *earlier >= removals);
        self.require(was_open, "redelivered after a confirmed ack", sequence);
    }

    /// A read that was sent when `newest` was known returned this revision.
    pub(super) fn read(&mut self, revision: u64, newest: u64) {
        self.require(revision >= newest, "stale read", revision);
    }

    /// A compare-and-set succeeded. The stream has one key, so no revision can lie between the two.
    pub(super) fn swapped(&mut self, expected: u64, revision: u64) {
        self.require(revision == expected + 1, "compare-and-set on an old revision", revision);
    }

    /// Compares a replica with the history and returns all violations. The replica's messages join the
    /// history, so replicas that are checked later must have them too.
    pub(super) fn check(&mut self, contents: &Contents, keeps_last_only: bool) -> Vec<String> {
        for (sequence, body) in contents {
            self.observe(*sequence, body);
            self.require(!self.removed.contains_key(sequence), "back after removal", *sequence);
        }
        let first = if keeps_last_only { self.newest() } else { 0 };
        for sequence in Vec::from_iter(self.stored.range(first..).map(|(sequence, _)| *sequence)) {
            self.require(
                contents.contains_key(&sequence) || self.removing.contains(&sequence),
                "lost",
                sequence,
            );
        }
        let describe = |(rule, sequences): (_, &BTreeSet<u64>)| {
            let examples = Vec::from_iter(sequences.iter().take(5));
            format!("{rule}: {} of {}, such as {examples:?}", sequences.len(), self.len())
        };
        self.violations.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules broken by `fault` after three acknowledged messages, of which the first was removed.
    fn broken(fault: impl FnOnce(&mut Ledger, &mut Contents)) -> Vec<&'static str> {
        let mut ledger = Ledger::default();
        for sequence in 1..=3 {
            let body = ledger.new_body();
            ledger.observe(sequence, &body);
        }
        ledger.request_removal(1);
        ledger.confirm_removal(1);
        let mut contents = ledger.stored.clone().split_off(&2);
        fault(&mut ledger, &mut contents);
        assert_eq!(ledger.check(&contents, false).len(), ledger.violations.len());
        ledger.violations.into_keys().collect()
    }

    #[test]
    fn each_rule_catches_its_fault() {
        let with =
            |sequence, body: &str| broken(|_, contents| _ = contents.insert(sequence, body.to_owned()));
        assert!(broken(|ledger, _| ledger.delivered(1, 0)).is_empty());
        assert_eq!(broken(|ledger, _| ledger.delivered(1, 1)), ["redelivered after a confirmed ack"]);
        assert_eq!(broken(|ledger, _| ledger.read(2, 3)), ["stale read"]);
        assert_eq!(broken(|ledger, _| ledger.swapped(1, 3)), ["compare-and-set on an old revision"]);
        assert_eq!(broken(|_, contents| _ = contents.remove(&2)), ["lost"]);
        assert_eq!(with(1, "message-0"), ["back after removal"]);
        assert_eq!(with(4, "message-2"), ["stored twice"]);
        assert_eq!(with(3, "garbage"), ["never sent", "sequence reused"]);
    }
}
