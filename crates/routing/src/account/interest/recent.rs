//! Tells whether a subscription is so new that other clusters may not know of it yet.
//!
//! Subscribing reads no clock. Each subscription gets the number of the current epoch, and a query ends an epoch
//! that is older than [`EPOCH`]. A subscription is recent in its own epoch and the next, so for at least that long.

use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time that interest may take to reach another cluster.
const EPOCH: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Epochs {
    current: AtomicU16,
    /// The epoch of the newest subscription.
    newest: AtomicU16,
    started: Mutex<Option<Instant>>,
}

impl Epochs {
    /// The epoch of a new subscription.
    pub(super) fn stamp(&self) -> u16 {
        let current = self.current.load(Relaxed);
        self.newest.store(current, Relaxed);
        current
    }

    pub(super) fn is_recent(&self, stamp: u16) -> bool {
        self.current.load(Relaxed).wrapping_sub(stamp) <= 1
    }

    /// Whether any subscription is recent.
    #[inline]
    pub(super) fn has_recent(&self, now: impl FnOnce() -> Instant) -> bool {
        if !self.is_recent(self.newest.load(Relaxed)) {
            return false;
        }
        let (now, mut started) = (now(), self.started.lock());
        if started.is_none_or(|started| now.saturating_duration_since(started) >= EPOCH) {
            *started = Some(now);
            self.current.fetch_add(1, Relaxed);
        }
        true
    }
}
