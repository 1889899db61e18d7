//! The only place that reads time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Monotonic time, for deadlines and intervals.
#[inline]
pub fn now() -> Instant {
    Instant::now()
}

/// Wall clock time in Unix nanoseconds.
pub fn unix_nanos() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Wall clock time in Unix seconds.
pub fn unix_seconds() -> i64 {
    unix_nanos() / 1_000_000_000
}

/// The Unix time in milliseconds; zero before 1970.
pub fn unix_millis() -> u64 {
    u64::try_from(unix_nanos() / 1_000_000).unwrap_or_default()
}
