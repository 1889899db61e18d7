//! Limits on the number and memory of unanswered API requests.

use budget::{Counter, Permit};
use jetstream::limits::ServerLimits;

/// Bytes of all unanswered requests.
const UNANSWERED_BYTES_MAX: usize = 256 << 20;
/// What a request counts in addition to its message.
const OVERHEAD_BYTES: usize = 1024;
/// These requests free resources. They have more room, so that other requests cannot keep them out.
const REMOVALS: [&str; 4] = ["STREAM.PURGE.", "STREAM.DELETE.", "STREAM.MSG.DELETE.", "CONSUMER.DELETE."];

/// The memory of an unanswered request, and its place in the account's count.
pub(crate) type RequestPermit = (Permit, Permit<1>);

/// The number of an account's unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct AccountRequests(Counter);

impl AccountRequests {
    /// Whether the account's share of the API queue has room for another request.
    pub(crate) fn may_queue(&self, limits: &ServerLimits, queued: usize, queued_max: usize) -> bool {
        // Some of its unanswered requests have left the queue.
        let own = self.0.get().min(queued as u64);
        limits.fits_share(queued_max as u64, queued as u64 + 1, own + 1)
    }

    /// Admits a request with this API path and size, unless the account's share of the memory for requests is used up.
    pub(crate) fn admit(
        &self,
        memory: [&Counter; 2],
        limits: &ServerLimits,
        (path, size): (&str, usize),
    ) -> Option<RequestPermit> {
        let bytes = (size + OVERHEAD_BYTES) as u64;
        let bytes_max = UNANSWERED_BYTES_MAX.min(limits.queue_bytes_max) as u64;
        let extra = if REMOVALS.iter().any(|prefix| path.starts_with(prefix)) { bytes_max / 32 } else { 0 };
        let [used, held] = memory.map(|counter| counter.get() + bytes);
        limits
            .fits_share(bytes_max + extra, used, held)
            .then(|| (Permit::new(memory, bytes), Permit::new([&self.0], 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_holds_its_memory_until_it_is_dropped() {
        let (memory, account) = (<[Counter; 2]>::default(), AccountRequests::default());
        let admit = |path| account.admit(memory.each_ref(), &ServerLimits::default(), (path, 1 << 20));
        let mut admitted: Vec<_> = (0..300).filter_map(|_| admit("INFO")).collect();
        assert_eq!(admitted.len(), 255);
        assert!(admit("STREAM.PURGE.S").is_some());
        admitted.pop();
        assert!(admit("INFO").is_some());
    }

    #[test]
    fn two_accounts_leave_memory_and_room_in_the_queue_for_a_third() {
        for (is_shared, expected) in [(false, [128, 0, 0]), (true, [96, 16, 2])] {
            for (queue_bytes_max, queued_max) in [(128 * OVERHEAD_BYTES, 10_000), (usize::MAX, 128)] {
                let limits = ServerLimits { queue_bytes_max, is_shared, ..ServerLimits::default() };
                let (server, mut queue) = (Counter::default(), Vec::new());
                let admitted = <[AccountRequests; 3]>::default().map(|account| {
                    let own = Counter::default();
                    while account.may_queue(&limits, queue.len(), queued_max)
                        && let Some(permits) = account.admit([&server, &own], &limits, ("INFO", 0))
                    {
                        queue.push(permits);
                    }
                    account.0.get()
                });
                assert_eq!(admitted, expected);
            }
        }
    }
}
