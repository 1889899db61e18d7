//! Linearizability of one key under reads and compare-and-set.
//!
//! Revisions give the order of the writes, so no search is needed. The history is linearizable if each write
//! directly follows the revision that it expected, and no operation sees a revision older than one that was
//! reported before it began.

use std::collections::BTreeMap;

use crate::rule::{Checked, ensure};

#[derive(Debug, Default)]
pub(crate) struct Register {
    /// Every revision seen, with the revision that its write expected if that is known.
    revisions: BTreeMap<u64, Option<u64>>,
}

impl Register {
    pub(crate) fn latest(&self) -> u64 {
        self.revisions.last_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// An operation that began after revision `floor` was reported has found the key at `revision`.
    pub(crate) fn observed(&mut self, key: &str, floor: u64, revision: u64) -> Checked {
        ensure!(revision >= floor, NotLinearizable, "{key} was found at revision {revision} after {floor}");
        self.revisions.entry(revision).or_default();
        self.check_chain(key)
    }

    pub(super) fn written(&mut self, key: &str, expected: u64, revision: u64) -> Checked {
        self.revisions.insert(revision, Some(expected));
        self.observed(key, 0, expected)
    }

    fn check_chain(&self, key: &str) -> Checked {
        let mut previous = 0;
        for (revision, expected) in &self.revisions {
            let expected = expected.unwrap_or(previous);
            ensure!(
                expected == previous,
                NotLinearizable,
                "{key}: revision {revision} expected {expected} but follows {previous}"
            );
            previous = *revision;
        }
        Ok(())
    }

    /// Every reported revision must have been committed.
    pub(super) fn check_final(&self, key: &str, stored: u64) -> Checked {
        ensure!(
            stored == self.latest(),
            NotLinearizable,
            "{key} ends at revision {stored}, not {}",
            self.latest()
        );
        Ok(())
    }
}
