//! Conversions to the value types of monitoring documents and events.

use api::Time;

use super::clock;

/// The present, as documents write it.
pub(crate) fn now() -> Time {
    time(clock::unix_nanos())
}

/// A point in time, as documents write it.
pub(crate) fn time(unix_nanos: i64) -> Time {
    Time::from_unix_nanos(i128::from(unix_nanos))
}

/// A counter, as documents write it.
pub(crate) fn signed(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Bytes of the protocol, as documents write them.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A size, as documents write it.
pub(crate) fn count(size: usize) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}
