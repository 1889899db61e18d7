//! Keeps the restore points of a large stream small.
//!
//! A *base* is a manifest that later points refer to. Such a point lists only the segments and live sequences in which it
//! differs from its base. A leader writes a new base once those differences have taken as much space as one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::{PointName, SegmentName};
use crate::sequences::Sequences;

/// About the size of a listed segment, after compression.
const SEGMENT_BYTES: usize = 32;

/// A segment that a point uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) name: SegmentName,
    /// The messages in it, including those that were deleted later.
    pub(crate) messages: u64,
    /// Their size before compression.
    pub(crate) bytes: u64,
}

/// The parts of a manifest that grow with the stream.
#[derive(Debug)]
pub(crate) struct Lists {
    pub(crate) segments: Vec<Segment>,
    pub(crate) live: Sequences,
}

impl Lists {
    /// The members that only one side has. Applied to the result, it gives the other side again.
    pub(crate) fn difference(&self, segments: &[Segment], live: &Sequences) -> Self {
        let [own, other] = [&self.segments[..], segments].map(BTreeSet::from_iter);
        Self {
            segments: own.symmetric_difference(&other).map(|own| **own).collect(),
            live: self.live.symmetric_difference(live),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.segments.len() * SEGMENT_BYTES + self.live.encoded().len()
    }
}

/// The base that a leader has written last.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) name: PointName,
    pub(crate) lists: Lists,
    /// The size of all differences from it so far.
    pub(crate) spent: usize,
}
