//! Estimates the time that a stream's work takes, so that long work can be divided into steps.
//!
//! Both stores and the consumers charge it. The unit is one index entry or subject. With the default block size, a step is two or three milliseconds of those, or four reads
//! from the device.

use std::cell::Cell;

use crate::stream::work::{self, Work};
use crate::stream::{BLOCK_BYTES_DEFAULT, Error};

/// A step has one entry for this many bytes of a block, so small blocks let tests reach its end.
const BLOCK_BYTES_PER_ENTRY: u32 = 256;
const STEP_MIN: u32 = 128;
const DEVICE_READS_PER_STEP: u64 = 4;
/// The cost of a read from the page cache: that of the call, and one entry for so many bytes.
const READ_COST: u64 = 16;
const READ_BYTES_PER_ENTRY: u64 = 128;

/// The work of one stream.
#[derive(Debug)]
pub struct Meter {
    step: u64,
    spent: Cell<u64>,
    /// The value of `spent` at which the caller's step ends.
    step_end: Cell<u64>,
}

/// The value of the meter at which one query pauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PauseAt(u64);

impl PauseAt {
    pub(crate) const NEVER: Self = Self(u64::MAX);
}

impl Default for Meter {
    fn default() -> Self {
        Self::new(BLOCK_BYTES_DEFAULT)
    }
}

impl Meter {
    pub(crate) fn new(block_bytes: u32) -> Self {
        let step = (block_bytes / BLOCK_BYTES_PER_ENTRY).max(STEP_MIN).into();
        Self { step, spent: Cell::new(0), step_end: Cell::new(u64::MAX) }
    }

    /// Records work that takes as long as examining so many index entries.
    #[inline]
    pub fn charge(&self, entries: usize) {
        work::add(Work::Entry, entries);
        self.add(entries as u64);
    }

    /// All work so far.
    pub fn spent(&self) -> u64 {
        self.spent.get()
    }

    /// The work that the caller's step still has room for.
    pub fn left_in_step(&self) -> u64 {
        self.step_end.get().saturating_sub(self.spent.get())
    }

    /// The work that a query may do before its pause. It is always enough for some progress.
    pub(crate) fn until(&self, pause: PauseAt) -> usize {
        usize::try_from(pause.0.saturating_sub(self.spent.get()).max(STEP_MIN.into())).unwrap_or(usize::MAX)
    }

    pub(crate) fn add_read(&self, bytes: usize) {
        self.add(READ_COST + bytes as u64 / READ_BYTES_PER_ENTRY);
    }

    pub(crate) fn add_device_read(&self) {
        self.add(self.step / DEVICE_READS_PER_STEP);
    }

    #[inline]
    fn add(&self, cost: u64) {
        self.spent.update(|spent| spent + cost);
    }

    pub(crate) fn begin_step(&self, is_limited: bool) {
        self.step_end.set(if is_limited { self.after_step().0 } else { u64::MAX });
    }

    /// See [`StreamStore::is_step_spent`](crate::stream::StreamStore::is_step_spent).
    #[inline]
    pub fn is_step_spent(&self) -> bool {
        self.spent.get() >= self.step_end.get()
    }

    #[inline]
    pub(crate) fn after_step(&self) -> PauseAt {
        PauseAt(self.spent.get() + self.step)
    }

    pub(crate) fn has_reached(&self, pause: PauseAt) -> bool {
        self.spent.get() >= pause.0
    }

    /// Pauses a query that has done its step. The query must have saved some progress.
    pub(crate) fn check(&self, pause: PauseAt) -> Result<(), Error> {
        if self.has_reached(pause) { Err(Error::pause()) } else { Ok(()) }
    }
}
