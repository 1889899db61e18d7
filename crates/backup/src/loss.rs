//! The record that a fault has taken messages from a stream which its backup has.
//!
//! Every later point names the last point from before the fault. That one names the point from before the previous
//! fault, so the records form a chain. [`crate::earlier`] follows it.

use jetstream::source::Lineage;
use serde::{Deserialize, Serialize};
use store::Timestamp;

use crate::names::PointName;

/// The last point before a fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Loss {
    /// Its serial, index and time.
    pub(crate) point: (u64, u64, i64),
    pub(crate) lineage: Lineage,
    pub(crate) last_sequence: u64,
    pub(crate) messages: u64,
    /// The sequence that the stream has continued from, plus the number of lost messages or an upper bound of it. It
    /// exceeds `last_sequence` only if the stream has kept its sequences. Zero if the record only continues the chain.
    pub(crate) replaced_at: u64,
}

impl Loss {
    pub(crate) fn point(&self) -> PointName {
        let (serial, index, time) = self.point;
        PointName { serial, index, time: Timestamp(time) }
    }

    /// The number of messages in the point.
    pub(crate) fn point_messages(&self) -> u64 {
        self.messages
    }

    /// Whether the lost messages are gaps in the stream, whose later messages follow those of the point.
    pub(crate) fn has_left_gaps(&self) -> bool {
        self.replaced_at > self.last_sequence
    }

    /// The most messages that are lost, if the stream has continued from this sequence.
    pub(crate) fn count_max(&self, kept: u64) -> u64 {
        self.replaced_at.saturating_sub(kept)
    }

    /// Deducts the messages of a block that was put back, or those that a mirror has fetched again.
    pub(crate) fn deduct(&mut self, returned: u64) {
        if self.has_left_gaps() {
            let end = self.replaced_at.saturating_sub(returned);
            self.replaced_at = if end > self.last_sequence { end } else { 0 };
        }
    }
}
