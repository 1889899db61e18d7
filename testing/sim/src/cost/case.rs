//! The things that grow between the two sizes of a comparison.

use std::fmt;

use Dimension::{
    Consumers, FilledVolume, Messages, PendingAcks, Readers, Schedules, Streams, Subjects, Watchers,
};

/// Something that grows tenfold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dimension {
    /// Stored messages.
    Messages,
    /// Distinct subjects.
    Subjects,
    /// Idle durables.
    Consumers,
    /// Unacknowledged deliveries of one consumer.
    PendingAcks,
    /// Message schedules.
    Schedules,
    /// Filtered consumers at different places of a stream.
    Readers,
    /// Consumers that have yet to deliver the last message of each subject.
    Watchers,
    /// Other streams with messages.
    Streams,
    /// The free disk space shrinks to a tenth.
    FilledVolume,
}

impl Dimension {
    pub(super) const ALL: [Self; 9] =
        [Messages, Subjects, Consumers, PendingAcks, Schedules, Readers, Watchers, Streams, FilledVolume];
}

const ALONE: [Dimension; 5] = [Messages, Subjects, Consumers, PendingAcks, Schedules];
const PAIRED: [Dimension; 6] = [Messages, Subjects, Readers, Watchers, Streams, FilledVolume];
const PAIRED_IN_MEMORY: [Dimension; 4] = [Messages, Subjects, Readers, Watchers];

/// One dimension, or two that grow together. Its name is like `Messages`, `Subjects+Readers` or `Subjects+Readers/memory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Case {
    /// A single dimension is there twice.
    dimensions: [Dimension; 2],
    /// The streams have memory storage.
    pub(super) is_in_memory: bool,
}

impl Case {
    /// The single dimensions, and then the pairs.
    pub fn all() -> impl Iterator<Item = Self> {
        ALONE.into_iter().map(|own| Self { dimensions: [own; 2], is_in_memory: false }).chain(Self::pairs())
    }

    /// All pairs.
    pub fn pairs() -> impl Iterator<Item = Self> {
        let of = |all: &'static [Dimension], is_in_memory| {
            (0..all.len()).flat_map(move |at| {
                all[at + 1..].iter().map(move |other| Self { dimensions: [all[at], *other], is_in_memory })
            })
        };
        of(&PAIRED, false).chain(of(&PAIRED_IN_MEMORY, true))
    }

    /// The case with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|case| case.to_string() == name)
    }

    pub(super) fn is_pair(self) -> bool {
        self.dimensions[0] != self.dimensions[1]
    }

    pub(super) fn grows_any(self, dimensions: &[Dimension]) -> bool {
        self.dimensions.iter().any(|own| dimensions.contains(own))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.dimensions;
        let second = if self.is_pair() { format!("+{second:?}") } else { String::new() };
        write!(f, "{first:?}{second}{}", if self.is_in_memory { "/memory" } else { "" })
    }
}
