//! Counts slow disk operations and warns about them at a limited rate.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

const SLOW: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(60);
/// A disk counts as slow while this many slow operations ended within [`RECENT`].
const REPEATS: usize = 6;
const RECENT: Duration = Duration::from_secs(600);

/// Tracks one kind of disk operation.
#[derive(Debug, Default)]
pub struct SlowWatch {
    count: AtomicU64,
    /// Time of the last warning, and the count then.
    warned: Mutex<Option<(Duration, u64)>>,
    /// When the last [`REPEATS`] slow operations ended.
    latest: Mutex<VecDeque<Duration>>,
}

impl SlowWatch {
    /// Records an operation that ran between two monotonic times.
    pub(crate) fn record(&self, operation: &str, began: Duration, ended: Duration) {
        let took = ended.saturating_sub(began);
        if let Some(times) = self.note(took, ended) {
            tracing::warn!(
                "JetStream: the disk is slow: {operation} took {:.1}s ({times} took over {}s since the last warning)",
                took.as_secs_f64(),
                SLOW.as_secs()
            );
        }
    }

    /// Returns the number of slow operations since the last warning, if a warning is due.
    fn note(&self, took: Duration, now: Duration) -> Option<u64> {
        if took <= SLOW {
            return None;
        }
        let mut latest = self.latest.lock();
        latest.truncate(REPEATS - 1);
        latest.push_front(now);
        let mut warned = self.warned.lock();
        let count = self.count.fetch_add(1, Relaxed) + 1;
        if warned.is_some_and(|(at, _)| now < at + WARN_EVERY) {
            return None;
        }
        Some(count - warned.replace((now, count)).map_or(0, |(_, before)| before))
    }

    /// Whether operations have repeatedly been slow of late.
    pub(crate) fn is_repeating(&self, now: Duration) -> bool {
        self.latest.lock().get(REPEATS - 1).is_some_and(|oldest| now < *oldest + RECENT)
    }

    /// Number of slow operations.
    pub fn slow(&self) -> u64 {
        self.count.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_from_the_sixth_recent_slow_operation() {
        let (watch, at) = (SlowWatch::default(), Duration::from_secs);
        for second in 0..7 {
            assert_eq!(watch.is_repeating(at(second)), second == 6);
            watch.note(2 * SLOW, at(second));
        }
        assert_eq!([600, 601].map(|second| watch.is_repeating(at(second))), [true, false]);
    }

    #[test]
    fn slow_operations_are_all_counted_and_logged_once_a_minute() {
        let watch = SlowWatch::default();
        assert_eq!((watch.note(SLOW, Duration::ZERO), watch.slow()), (None, 0));
        let slow = SLOW + Duration::from_millis(1);
        let warnings = [0, 30, 59, 60, 201].map(|at| watch.note(slow, Duration::from_secs(at)));
        assert_eq!((warnings, watch.slow()), ([Some(1), None, None, Some(3), Some(1)], 5));
    }
}
