//! Simulated time, in nanoseconds since the start of a run.

pub(crate) const MICROSECOND: u64 = 1000;
pub(crate) const MILLISECOND: u64 = 1000 * MICROSECOND;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;
pub(crate) const DAY: u64 = 24 * 3600 * SECOND;
pub(crate) const NEVER: u64 = u64::MAX;

/// The start of every run, 2026-01-01, in Unix nanoseconds.
pub(crate) const EPOCH: u64 = 1_767_225_600 * SECOND;

/// A stream whose time is ahead loses one part in this many.
const STREAM_SLEW: u64 = 10;

/// The true time, and how far the servers may disagree with it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    pub(crate) now: u64,
    /// The sum of all clock steps so far.
    pub(crate) skew: u64,
    /// When the true time catches up with every stream that continues from a reading.
    lead_ends: u64,
}

impl Clock {
    /// Notes that a thread has read `time`. A task runs in one piece, so after a slow sync it reads a time that lies
    /// ahead of `now`. Its server's steady clock shows that time to the other threads too, and streams continue from it.
    pub(crate) fn note_reading(&mut self, time: u64) {
        self.lead_ends = self.lead_ends.max(self.now + time.saturating_sub(self.now) * STREAM_SLEW);
    }

    /// No server or stream has shown a later time.
    pub(crate) fn latest(self) -> u64 {
        self.now + self.lead_ends.saturating_sub(self.now) / STREAM_SLEW + self.skew
    }

    /// Whether some server may believe that `time` has come.
    pub(crate) fn may_have_reached(self, time: u64) -> bool {
        self.latest() >= time
    }
}

pub(crate) fn api_time(time: u64) -> api::Time {
    api::Time::from_unix_nanos((EPOCH + time).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lead_of_a_reading_shrinks_like_that_of_a_stream() {
        let mut clock = Clock { now: 1_000, ..Clock::default() };
        clock.note_reading(1_100);
        let latest = [1_000, 1_100, 2_000, 3_000].map(|now| Clock { now, ..clock }.latest());
        assert_eq!(latest, [1_100, 1_190, 2_000, 3_000]);
    }
}
