//! The failures of one replica. They are local, and never change the result of a command.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::jetstream::stream::LostMessages;
use store::disk::Failure;

/// Most lost sequences that a stream info lists.
const LOST_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Health {
    /// The store or a command failed, so the state is undefined.
    pub(super) failure: Option<Failure>,
    /// Why proposals can no longer commit. The state can still be read.
    pub(super) stopped: Option<String>,
    /// The usage of this server at which too few replicas have room.
    pub(super) quorum_full_at: Option<u64>,
    /// The sequences of blocks that were put back, until the consumers know of them.
    pub(super) returned: Vec<RangeInclusive<u64>>,
    /// Sequences that were found lost since the store was opened.
    lost: BTreeSet<u64>,
}

impl Health {
    /// Why the stream accepts no messages, if it does not.
    #[inline]
    pub(super) fn unwritable(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| &*failure.reason).or(self.stopped.as_deref())
    }

    pub(super) fn note_lost(&mut self, sequences: Option<RangeInclusive<u64>>, last_sequence: u64) {
        let sequences = sequences.into_iter().flatten().take(LOST_MAX - self.lost.len());
        self.lost.extend(sequences.filter(|sequence| (1..=last_sequence).contains(sequence)));
    }

    /// The size of lost messages is not known, and is reported as zero.
    pub(super) fn lost_messages(&self) -> Option<LostMessages> {
        (!self.lost.is_empty()).then(|| LostMessages { msgs: self.lost.iter().copied().collect(), bytes: 0 })
    }
}
