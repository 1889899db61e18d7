//! A stream's time, which continues from the newest time in its log when the leader's clock is behind it.
//!
//! Clamping timestamps would keep them monotonic but stop TTLs, ack waits and schedules until the server's clock
//! has caught up. Instead, stream time runs at nine tenths of the server's rate until the two meet.

use api::Time;
use store::Timestamp;

/// Stream time loses one part in this many while it is ahead.
const SLEW: i64 = 10;

/// Converts between server time and stream time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    /// Server time at which both are equal again, if they ever differed.
    meets_at: Option<Timestamp>,
}

impl Clock {
    /// A clock that shows at least `time` at the server time `now`, however far ahead that is.
    pub(crate) fn showing(time: Timestamp, now: Timestamp) -> Self {
        let catch_up = time.0.saturating_sub(now.0).saturating_mul(SLEW);
        Self { meets_at: (now < time).then(|| Timestamp(now.0.saturating_add(catch_up))) }
    }

    #[inline]
    pub(crate) fn stream_time(self, server: Timestamp) -> Timestamp {
        Timestamp(server.0 + self.remaining(server) / SLEW)
    }

    /// A server time at which stream time has just reached `stream`.
    pub(crate) fn server_time(self, stream: Timestamp) -> Timestamp {
        Timestamp(stream.0.saturating_sub(self.remaining(stream) / (SLEW - 1)))
    }

    #[inline]
    fn remaining(self, time: Timestamp) -> i64 {
        self.meets_at.map_or(0, |end| end.0.saturating_sub(time.0).max(0))
    }
}

/// Converts a stored time for an API document.
pub fn api_time(time: Timestamp) -> Time {
    Time::from_unix_nanos(i128::from(time.0))
}

/// Converts the time of an API document, clamped to the range of stored times.
pub fn timestamp(time: Time) -> Timestamp {
    Timestamp(time.unix_nanos().clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_time_continues_and_converges() {
        let clock = Clock::showing(Timestamp(1_100), Timestamp(1_000));
        let times = [1_000, 1_100, 2_000, 3_000].map(|now| clock.stream_time(Timestamp(now)).0);
        assert_eq!(times, [1_100, 1_190, 2_000, 3_000]);
        for due in (1_000..2_100).map(Timestamp) {
            assert_eq!(clock.stream_time(clock.server_time(due)), due);
        }
    }

    #[test]
    fn a_past_time_is_not_continued() {
        assert_eq!(Clock::showing(Timestamp(0), Timestamp(5)).stream_time(Timestamp(5)), Timestamp(5));
    }
}
