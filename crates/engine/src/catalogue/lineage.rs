//! The recent runs of each store, which reveal that the cluster's history has forked.
//!
//! An old copy of a store is exposed as soon as it meets a server that saw its lost writes. Until then it can form
//! a majority with servers that did not, and commit a second history. The catalogue of that majority records runs
//! of the store that contradict the runs which the other side has seen.
//!
//! A run is recorded only while there is a meta leader. Say a server is restored from a disk snapshot. The
//! fork is missed if neither its start from the snapshot nor any later start in the lost history was
//! recorded. Only the digest checks find it then.

use serde::{Deserialize, Serialize};

/// Runs that the catalogue records per server.
const RUNS_MAX: usize = 16;
/// Recorded runs that a server shows to a peer.
const SHOWN_MAX: usize = 4;

/// A WAL position that one run of a server reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Boot {
    /// Counts the starts of the store.
    pub(crate) number: u64,
    /// Random, so that runs of two copies of a store differ.
    pub(crate) id: u64,
    pub(crate) position: WalPosition,
}

/// How far a run has synced its WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
pub(crate) enum WalPosition {
    #[default]
    Start,
    At(u64),
    /// The run was another copy's, and its loss has been dealt with. This includes every other position.
    WrittenOff,
}

impl From<u64> for WalPosition {
    fn from(stored: u64) -> Self {
        match stored {
            0 => Self::Start,
            u64::MAX => Self::WrittenOff,
            bytes => Self::At(bytes),
        }
    }
}

impl From<WalPosition> for u64 {
    fn from(position: WalPosition) -> Self {
        match position {
            WalPosition::Start => 0,
            WalPosition::At(bytes) => bytes,
            WalPosition::WrittenOff => Self::MAX,
        }
    }
}

/// A store's runs, oldest first, each with the position at which it ended. The last one has not ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lineage(Vec<Boot>);

impl Lineage {
    pub(crate) fn new(earlier: &[Boot], current: Boot) -> Self {
        Self([newest(earlier, RUNS_MAX - 1), &[Boot { position: WalPosition::Start, ..current }]].concat())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a peer has seen writes that the store lacks, which another copy of it may have.
    pub(super) fn is_set_back(&self) -> bool {
        self.0.iter().any(|run| run.position == WalPosition::WrittenOff)
    }

    /// The newest runs of the store itself.
    pub(super) fn shown(&self) -> impl Iterator<Item = Boot> {
        newest(&self.0, SHOWN_MAX).iter().copied().filter(|run| run.position != WalPosition::WrittenOff)
    }

    /// Whether the store had another run in the place of `seen`, or ended that run earlier.
    pub(super) fn contradicts(&self, seen: Boot) -> bool {
        let Some(current) = self.0.last() else { return false };
        let is_rival = |run: &Boot| run.number == seen.number && run.position != WalPosition::WrittenOff;
        let includes = |run: &Boot| run.id == seen.id && run.position >= seen.position;
        current.id != seen.id && self.0.iter().any(is_rival) && !self.0.iter().any(includes)
    }
}

fn newest(runs: &[Boot], count: usize) -> &[Boot] {
    &runs[runs.len().saturating_sub(count)..]
}

/// What one server knows about the store of another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Sighting {
    pub(crate) store: u64,
    /// The incarnation and start time in its catalogue.
    pub(super) incarnation: u64,
    pub(super) started: i64,
    /// The runs in its catalogue, and its witness.
    pub(super) runs: Vec<Boot>,
}

/// A run of a store that belongs to another history.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Fork {
    pub(crate) store: u64,
    /// The id of the run.
    pub(crate) boot: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_different_or_longer_run_is_a_contradiction() {
        let run = |number, id, position: u64| Boot { number, id, position: position.into() };
        let lineage =
            Lineage::new(&[run(2, 20, 500), run(2, 21, WalPosition::WrittenOff.into())], run(3, 30, 0));
        for consistent in
            [run(1, 10, 900), run(2, 20, 500), run(2, 21, 900), run(3, 30, 900), run(4, 40, 900)]
        {
            assert!(!lineage.contradicts(consistent), "{consistent:?}");
        }
        for forked in [run(2, 20, 501), run(2, 22, 1), run(3, 31, 1)] {
            assert!(lineage.contradicts(forked), "{forked:?}");
        }
    }
}
