//! Simulated time, in nanoseconds since the start of a run.

pub(crate) const MICROSECOND: u64 = 1000;
pub(crate) const MILLISECOND: u64 = 1000 * MICROSECOND;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;
pub(crate) const DAY: u64 = 24 * 3600 * SECOND;
pub(crate) const NEVER: u64 = u64::MAX;

/// The start of every run, 2026-01-01, in Unix nanoseconds.
pub(crate) const EPOCH: u64 = 1_767_225_600 * SECOND;

/// The true time, and how far the servers may disagree with it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    pub(crate) now: u64,
    /// The sum of all clock steps so far.
    pub(crate) skew: u64,
    /// The latest time that a thread has read. A task runs in one piece, so after a slow sync it reads a time that
    /// lies ahead of `now`, and its server's steady clock shows that time to the other threads too.
    pub(crate) latest_reading: u64,
}

impl Clock {
    /// Whether some server may believe that `time` has come.
    pub(crate) fn may_have_reached(self, time: u64) -> bool {
        self.now.max(self.latest_reading) + self.skew >= time
    }
}

pub(crate) fn api_time(time: u64) -> api::Time {
    api::Time::from_unix_nanos((EPOCH + time).into())
}
