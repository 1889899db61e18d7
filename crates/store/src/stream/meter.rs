//! Estimates the time that a stream's work takes, so that long work can be divided into steps.
//!
//! It is the only measure of a turn's work. Both stores, the commands, the reads and the consumers charge it. The unit
//! is the examination of one index entry or subject. Each piece of work makes some progress even if the meter is spent.

use std::cell::Cell;
use std::task::Poll;

use crate::stream::work::{self, Work};

/// The least that a query examines before it pauses.
const QUERY_MIN: u64 = 128;
const DEVICE_READ: u64 = Meter::TURN / 4;
/// Bytes that are copied in one unit.
const BYTES_PER_UNIT: u64 = 128;

/// The work of one stream. It has no limit until [`Self::limit`] sets one.
#[derive(Debug)]
pub struct Meter {
    spent: Cell<u64>,
    /// The value of `spent` at which the caller's step ends.
    step_end: Cell<u64>,
    ignores_store: Cell<bool>,
    turn: Cell<u64>,
}

/// Whether a query pauses when the meter is spent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    WhenSpent,
    Never,
}

/// The result of a query with [`Pause::Never`].
pub(crate) fn unpaused<T>(result: Poll<T>) -> T {
    let Poll::Ready(result) = result else { unreachable!("this query never pauses") };
    result
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            spent: Cell::new(0),
            step_end: Cell::new(u64::MAX),
            ignores_store: Cell::new(false),
            turn: Cell::new(0),
        }
    }
}

impl Meter {
    /// The default budget of a turn: two or three milliseconds, or four reads from the device.
    pub const TURN: u64 = 32_768;
    /// The cost of removing a message, or of listing a subject's last one.
    pub const ITEM: u64 = 4;

    /// The cost of reading a message from the page cache, or of sending it.
    #[inline]
    pub const fn cost_of_message(bytes: u64) -> u64 {
        4 * Self::ITEM + Self::cost_of_bytes(bytes)
    }

    /// The cost of copying bytes.
    #[inline]
    pub const fn cost_of_bytes(bytes: u64) -> u64 {
        bytes / BYTES_PER_UNIT
    }

    /// Allows so much more work. `u64::MAX` removes the limit.
    #[inline]
    pub fn limit(&self, work: u64) {
        self.step_end.set(self.spent.get().saturating_add(work));
        self.ignores_store.set(false);
    }

    /// The number of turns that have ended.
    pub fn turn(&self) -> u64 {
        self.turn.get()
    }

    /// Removes the limit, and lets the queries continue that have paused in this turn.
    pub fn end_turn(&self) {
        self.limit(u64::MAX);
        self.turn.update(|turn| turn + 1);
    }

    /// Spends the rest of the step. Returns false if it has no limit.
    pub fn end_step(&self) -> bool {
        let is_limited = self.step_end.get() < u64::MAX;
        if is_limited {
            self.spend(self.left_in_step());
        }
        is_limited
    }

    /// Until the next [`Self::limit`], counts only what is passed to [`Self::spend`], so a slow disk ends no step.
    pub fn ignore_store(&self) {
        self.ignores_store.set(true);
    }

    /// Records the caller's own work.
    #[inline]
    pub fn spend(&self, cost: u64) {
        self.spent.update(|spent| spent + cost);
    }

    /// Records the examination of so many index entries.
    #[inline]
    pub fn charge(&self, entries: usize) {
        work::add(Work::Entry, entries);
        self.add(entries as u64);
    }

    /// All work so far.
    #[inline]
    pub fn spent(&self) -> u64 {
        self.spent.get()
    }

    /// The work that the caller's step still has room for.
    pub fn left_in_step(&self) -> u64 {
        self.step_end.get().saturating_sub(self.spent.get())
    }

    /// How many [items](Self::ITEM) to handle at once: at least one, and no more than a default turn has room for.
    pub fn room_for_items(&self) -> u64 {
        (self.left_in_step().min(Self::TURN) / Self::ITEM).max(1)
    }

    /// See [`StreamStore::is_step_spent`](crate::stream::StreamStore::is_step_spent).
    #[inline]
    pub fn is_step_spent(&self) -> bool {
        self.spent.get() >= self.step_end.get()
    }

    /// The entries that a query may examine before its pause.
    pub(crate) fn until(&self, pause: Pause) -> usize {
        let left = if pause == Pause::Never { u64::MAX } else { self.left_in_step().max(QUERY_MIN) };
        usize::try_from(left).unwrap_or(usize::MAX)
    }

    /// Whether a query has to pause now. It must have saved some progress.
    pub(crate) fn pauses(&self, pause: Pause) -> bool {
        pause == Pause::WhenSpent && self.is_step_spent()
    }

    pub(crate) fn add_read(&self, bytes: usize) {
        self.add(Self::cost_of_message(bytes as u64));
    }

    pub(crate) fn add_device_read(&self) {
        self.add(DEVICE_READ);
    }

    #[inline]
    fn add(&self, cost: u64) {
        if !self.ignores_store.get() {
            self.spend(cost);
        }
    }
}
