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
    fn used(&self) -> usize {
        self.0.load(Relaxed)
    }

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
    /// Whether the account's share of the API queue has room for another request.
    pub(crate) fn may_queue(&self, limits: &ServerLimits, queued: usize, queued_max: usize) -> bool {
        // Some of its unanswered requests have left the queue.
        let own = self.count.used().min(queued);
        limits.fits_share(queued_max as u64, queued as u64 + 1, own as u64 + 1)
    }

    /// Admits a request whose message has this size, unless the account's share of the memory for requests is used up.
    pub(crate) fn admit(&self, server: &Quota, limits: &ServerLimits, size: usize) -> Option<[Permit; 3]> {
        let (bytes, bytes_max) = (size + OVERHEAD_BYTES, UNANSWERED_BYTES_MAX.min(limits.queue_bytes_max));
        let permits = [
            server.take(bytes, bytes_max)?,
            self.memory.take(bytes, bytes_max)?,
            self.count.take(1, usize::MAX)?,
        ];
        limits
            .fits_share(bytes_max as u64, server.used() as u64, self.memory.used() as u64)
            .then_some(permits)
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
        let admit = || account.admit(&server, &ServerLimits::default(), 1 << 20);
        let mut admitted: Vec<_> = (0..300).filter_map(|_| admit()).collect();
        assert_eq!(admitted.len(), 255);
        admitted.pop();
        assert!(admit().is_some());
    }

    #[test]
    fn two_accounts_leave_memory_and_room_in_the_queue_for_a_third() {
        for (is_shared, expected) in [(false, [128, 0, 0]), (true, [96, 16, 2])] {
            for (queue_bytes_max, queued_max) in [(128 * OVERHEAD_BYTES, 10_000), (usize::MAX, 128)] {
                let limits = ServerLimits { queue_bytes_max, is_shared, ..ServerLimits::default() };
                let (server, mut queue) = (Quota::default(), Vec::new());
                let admitted = <[AccountRequests; 3]>::default().map(|account| {
                    while account.may_queue(&limits, queue.len(), queued_max)
                        && let Some(permits) = account.admit(&server, &limits, 0)
                    {
                        queue.push(permits);
                    }
                    account.count.used()
                });
                assert_eq!(admitted, expected);
            }
        }
    }
}
