//! The budget of the wills that wait for their delay on this server, and the signal that ends their wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::watch;

/// The size of all waiting wills, beyond which a new one is published at once.
const BYTES_MAX: usize = 64 << 20;

/// The delayed wills of all accounts.
#[derive(Debug, Default)]
pub struct DelayedWills {
    bytes: AtomicUsize,
    is_stopping: watch::Sender<bool>,
}

impl DelayedWills {
    /// Makes every will due now, because the server stops.
    pub fn end_delays(&self) {
        self.is_stopping.send_replace(true);
    }

    /// The size of the wills that are neither published nor cancelled yet.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Counts a will until the result is dropped.
    pub(super) fn add(self: &Arc<Self>, bytes: usize) -> Counted {
        let has_room = self.bytes.fetch_add(bytes, Relaxed) + bytes <= BYTES_MAX;
        Counted { wills: Arc::clone(self), bytes, has_room }
    }
}

/// One will's part of the budget.
#[derive(Debug)]
pub(super) struct Counted {
    wills: Arc<DelayedWills>,
    bytes: usize,
    has_room: bool,
}

impl Counted {
    /// Returns once the will must not wait any longer.
    pub(super) async fn cut_short(&self) {
        if self.has_room {
            // The sender is part of `self.wills`, so the wait cannot fail.
            let _ = self.wills.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.wills.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_will_waits_until_the_server_stops_unless_the_budget_is_used_up() {
        let wills = Arc::<DelayedWills>::default();
        let (first, second) = (wills.add(BYTES_MAX), wills.add(1));
        assert!(first.cut_short().now_or_never().is_none() && second.cut_short().now_or_never().is_some());
        wills.end_delays();
        assert!(first.cut_short().now_or_never().is_some());
        drop((first, second));
        assert_eq!(wills.bytes(), 0);
    }
}
