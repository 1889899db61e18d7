//! Counters with which tests pin the cost of an operation. Builds without debug assertions count nothing.

use std::cell::Cell;

/// A unit of work.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// A subject was compared with a filter, or its counters were read for one.
    Subject,
    /// The index of a block was read from disk.
    BlockIndex,
    /// An entry of an index was decoded, or a consumer was called.
    Entry,
    /// A run was written from several others.
    RunMerge,
}

thread_local! {
    static COUNTS: [Cell<usize>; 4] = const { [const { Cell::new(0) }; 4] };
}

/// Counts one unit on this thread.
#[inline]
pub fn count(work: Work) {
    add(work, 1);
}

#[inline]
pub(super) fn add(work: Work, units: usize) {
    if cfg!(any(test, debug_assertions)) {
        COUNTS.with(|counts| counts[work as usize].update(|count| count + units));
    }
}

#[cfg(test)]
thread_local! {
    /// The blocks and groups of blocks that this thread has visited.
    pub(super) static BLOCK_VISITS: Cell<usize> = const { Cell::new(0) };
}

/// Counts a visit in this crate's unit tests. It takes nanoseconds, so it is no part of [`total`].
#[inline]
pub(super) fn visit_block() {
    #[cfg(test)]
    BLOCK_VISITS.with(|visits| visits.update(|count| count + 1));
}

/// The units of one kind that this thread has counted.
pub fn total_of(work: Work) -> u64 {
    COUNTS.with(|counts| counts[work as usize].get() as u64)
}

/// All units that this thread has counted.
pub fn total() -> u64 {
    COUNTS.with(|counts| counts.iter().map(|count| count.get() as u64).sum())
}

/// Returns this thread's subjects and block indexes since the last call.
#[cfg(test)]
pub(super) fn take() -> [usize; 2] {
    COUNTS.with(|[subjects, indexes, ..]| [subjects.take(), indexes.take()])
}
