//! Counters with which tests pin the cost of a query. Other builds count nothing.

/// A unit of work.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// A subject was compared with a filter, or its counters were read for one.
    Subject,
    /// The index of a block was read from disk.
    BlockIndex,
}

#[cfg(not(test))]
#[inline]
pub(super) fn count(_: Work) {}

#[cfg(test)]
thread_local! {
    static COUNTS: std::cell::RefCell<[usize; 2]> = const { std::cell::RefCell::new([0; 2]) };
}

#[cfg(test)]
pub(super) fn count(work: Work) {
    COUNTS.with_borrow_mut(|counts| counts[work as usize] += 1);
}

/// Returns this thread's counts since the last call, in the order of [`Work`].
#[cfg(test)]
pub(super) fn take() -> [usize; 2] {
    COUNTS.take()
}
