//! The budget of the wills that wait for their delay on this server, and the signal that ends their wait.

use std::sync::Arc;

use budget::{Holder, Lease, Semaphore};
use tokio::sync::watch;

/// The size of all waiting wills, beyond which a new one is published at once.
const BYTES_MAX: usize = 64 << 20;
/// They may take one part in this many of the memory limit.
const MEMORY_PART: u64 = 16;

/// The delayed wills of all accounts.
#[derive(Debug)]
pub struct DelayedWills {
    budget: Arc<Semaphore>,
    /// Each will has a receiver.
    is_stopping: watch::Sender<bool>,
}

impl DelayedWills {
    pub(super) fn new(memory_limit: Option<u64>) -> Self {
        let part = memory_limit.and_then(|limit| usize::try_from(limit / MEMORY_PART).ok());
        let budget = Semaphore::new(part.map_or(BYTES_MAX, |part| part.min(BYTES_MAX)));
        Self { budget, is_stopping: watch::Sender::default() }
    }

    /// Makes every will due now, because the server stops.
    pub fn end_delays(&self) {
        self.is_stopping.send_replace(true);
    }

    /// The number of wills that are neither published nor cancelled yet.
    pub fn count(&self) -> usize {
        self.is_stopping.receiver_count()
    }

    /// Counts a will until the result is dropped.
    pub(super) fn add(&self, account: Holder, bytes: usize) -> Counted {
        Counted { lease: self.budget.try_acquire(account, bytes), is_stopping: self.is_stopping.subscribe() }
    }
}

/// One will's part of the budget.
#[derive(Debug)]
pub(super) struct Counted {
    /// `None` if its account has no room.
    lease: Option<Lease>,
    is_stopping: watch::Receiver<bool>,
}

impl Counted {
    /// Returns once the will must not wait any longer.
    pub(super) async fn cut_short(&mut self) {
        if self.lease.is_some() {
            // An error means that the server has stopped.
            let _ = self.is_stopping.wait_for(|is_stopping| *is_stopping).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_will_waits_until_the_server_stops_unless_its_account_has_no_room() {
        let wills = DelayedWills::new(Some(4000 * MEMORY_PART));
        let mut all = [(1, 3000), (1, 1), (2, 1)].map(|(account, bytes)| wills.add(Holder(account), bytes));
        let is_due = |will: &mut Counted| will.cut_short().now_or_never().is_some();
        assert_eq!(all.each_mut().map(is_due), [false, true, false]);
        wills.end_delays();
        assert_eq!((all.each_mut().map(is_due), wills.count()), ([true; 3], 3));
        drop(all);
        assert_eq!(wills.count(), 0);
    }
}
