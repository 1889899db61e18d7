//! Stale bounds in a [`SubjectState`](crate::stream::SubjectState).
//!
//! When a subject's first or last message is removed, finding the new one can take a disk read, and it is
//! seldom needed. The file store therefore marks the sequence as stale. A stale `first` is a lower bound of
//! the real one, and a stale `last` an upper bound.

/// The mark. Streams reject sequences that would reach this bit.
pub(crate) const STALE: u64 = 1 << 63;

#[inline]
pub(crate) fn is_stale(sequence: u64) -> bool {
    sequence & STALE != 0
}

/// The sequence without the mark.
#[inline]
pub(crate) fn bound(sequence: u64) -> u64 {
    sequence & !STALE
}
