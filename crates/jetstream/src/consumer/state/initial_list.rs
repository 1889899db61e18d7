//! The memory that the initial values of a `last_per_subject` consumer need.

use super::sequence_set::{SequenceSet, Size};
use crate::limits::Limits;
use crate::version::Feature;

/// The store keeps the encoded list of the last checkpoint, and copies it four times to write the next one. A start
/// needs up to twice as much, which the reserves of the memory budget cover.
const ENCODED_COPIES: u64 = 5;

/// Checkpoints save more initial values as runs, from cluster version 7 on.
pub(crate) const INITIAL_LISTED_MAX: usize = 128;

/// The state that holds a consumer's initial values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InitialList {
    /// The committed state, and so the leader's copy, checkpoints and snapshots too.
    Committed,
    /// Only the leader's copy.
    Leader,
}

impl InitialList {
    /// The size of a compacted list, in the encoding that this cluster gives it.
    pub(crate) fn size(limits: &Limits, list: &SequenceSet) -> Size {
        let has_runs =
            list.len() > INITIAL_LISTED_MAX && limits.cluster_version.get().allows(Feature::PassedJobs);
        if has_runs { list.size_in_runs() } else { list.size() }
    }

    /// The charge on each replica that has the list. Sets stop sharing their chunks as keys change, so each counts.
    pub(crate) fn bytes(self, size: Size) -> u64 {
        match self {
            Self::Committed => 2 * size.memory + ENCODED_COPIES * size.encoded,
            Self::Leader => size.memory,
        }
    }
}
