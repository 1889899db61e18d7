//! Limits on the number and memory of unanswered API requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use jetstream::limits::ServerLimits;

/// Bytes of all unanswered requests.
const UNANSWERED_BYTES_MAX: usize = 256 << 20;
/// What a request counts in addition to its message.
const OVERHEAD_BYTES: usize = 1024;

/// A counting semaphore that never waits.
#[derive(Debug, Default)]
pub(crate) struct Quota(Arc<AtomicUsize>);

/// A share of a [`Quota`], returned when dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    used: Arc<AtomicUsize>,
    amount: usize,
}

impl Quota {
    pub(crate) fn take(&self, amount: usize, max: usize) -> Option<Permit> {
        self.0.fetch_update(Relaxed, Relaxed, |used| Some(used + amount).filter(|used| *used <= max)).ok()?;
        Some(Permit { used: Arc::clone(&self.0), amount })
    }
}

/// An account's unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct AccountRequests {
    count: Quota,
    memory: Quota,
}

impl AccountRequests {
    /// Admits a request whose message has this size, unless the account has `count_max` requests, or the
    /// server's memory for requests or the account's share of it is used up.
    pub(crate) fn admit(
        &self,
        server: &Quota,
        limits: &ServerLimits,
        size: usize,
        count_max: usize,
    ) -> Option<[Permit; 3]> {
        let (bytes, bytes_max) = (size + OVERHEAD_BYTES, UNANSWERED_BYTES_MAX.min(limits.queue_bytes_max));
        let share = limits.account_share(bytes_max as u64) as usize;
        Some([
            self.count.take(1, count_max)?,
            self.memory.take(bytes, share)?,
            server.take(bytes, bytes_max)?,
        ])
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.fetch_sub(self.amount, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_holds_its_memory_until_it_is_dropped() {
        let (server, account) = (Quota::default(), AccountRequests::default());
        let admit = || account.admit(&server, &ServerLimits::default(), 1 << 20, usize::MAX);
        let mut admitted: Vec<_> = (0..300).filter_map(|_| admit()).collect();
        assert_eq!(admitted.len(), 255);
        admitted.pop();
        assert!(admit().is_some());
    }

    #[test]
    fn requests_follow_the_memory_limit_and_the_account_share() {
        for (is_shared, count_max, expected) in [(false, 99, [8, 0]), (true, 99, [6, 2]), (true, 3, [3, 3])] {
            let limits =
                ServerLimits { queue_bytes_max: 8 * OVERHEAD_BYTES, is_shared, ..ServerLimits::default() };
            let server = Quota::default();
            let admitted = [AccountRequests::default(), AccountRequests::default()].map(|account| {
                (0..10).filter_map(|_| account.admit(&server, &limits, 0, count_max)).collect::<Vec<_>>()
            });
            assert_eq!(admitted.each_ref().map(Vec::len), expected);
        }
    }
}
