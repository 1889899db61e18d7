//! Accounts for working memory: waiting pull requests, unacknowledged deliveries, open batches and imports.
//!
//! Each leading consumer reports its share at the end of a turn. When the server's total reaches the limit,
//! consumers are held to [`PULLS_FREE`] and [`ACKS_FREE`]. A client that hoards thus stops itself, while
//! others continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::limits::{AccountUsage, Limits, ServerUsage};

/// Waiting pull requests that a consumer may always have.
pub(crate) const PULLS_FREE: usize = 16;
/// Unacknowledged deliveries that a consumer may always have, and likewise parked messages.
pub(crate) const ACKS_FREE: usize = 128;
/// Bytes that an atomic batch may always have.
pub(crate) const BATCH_BYTES_FREE: u64 = 64 << 10;
/// Delay before a consumer that lacked memory tries again.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// Memory per unacknowledged delivery: its entries in the committed and the working state, and its deadline.
const ACK_BYTES: u64 = 96;
/// Memory per waiting pull request, without its reply subject.
const PULL_BYTES: u64 = 256;

/// One holder's share of the working memory. Dropping it refunds the share.
#[derive(Debug)]
pub(crate) struct Charge {
    usage: Arc<ServerUsage>,
    account: Arc<AccountUsage>,
    bytes: u64,
    pulls: u32,
    acks: u32,
}

impl Charge {
    /// An empty share.
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            usage: Arc::clone(&limits.server_usage),
            account: Arc::clone(&limits.account_usage),
            bytes: 0,
            pulls: 0,
            acks: 0,
        }
    }

    /// Adds bytes, and returns the new size of the share.
    pub(crate) fn add(&mut self, bytes: usize) -> u64 {
        self.usage.waiting.bytes.fetch_add(bytes as u64, Relaxed);
        self.account.waiting_bytes.fetch_add(bytes as u64, Relaxed);
        self.bytes += bytes as u64;
        self.bytes
    }

    /// Sets a consumer's share from its pull requests, the bytes of their reply subjects, and its pending
    /// acks.
    pub(crate) fn set(&mut self, pulls: usize, replies_bytes: usize, acks: usize) {
        let (pulls, acks) = (pulls.min(u32::MAX as usize) as u32, acks.min(u32::MAX as usize) as u32);
        let bytes = u64::from(pulls) * PULL_BYTES + replies_bytes as u64 + u64::from(acks) * ACK_BYTES;
        if (self.bytes, self.pulls, self.acks) == (bytes, pulls, acks) {
            return;
        }
        let waiting = &self.usage.waiting;
        replace(&waiting.bytes, self.bytes, bytes);
        replace(&self.account.waiting_bytes, self.bytes, bytes);
        replace(&waiting.pulls, u64::from(self.pulls), u64::from(pulls));
        replace(&waiting.acks, u64::from(self.acks), u64::from(acks));
        (self.bytes, self.pulls, self.acks) = (bytes, pulls, acks);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0, 0, 0);
    }
}

pub(crate) fn replace(sum: &AtomicU64, before: u64, after: u64) {
    match after.checked_sub(before) {
        Some(0) => {}
        Some(more) => drop(sum.fetch_add(more, Relaxed)),
        None => drop(sum.fetch_sub(before - after, Relaxed)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ServerLimits;

    #[test]
    fn a_charge_counts_until_it_is_dropped() {
        let limits = Limits {
            server: ServerLimits { waiting_bytes_max: 1_000, ..ServerLimits::default() },
            ..Limits::default()
        };
        let waiting = &limits.server_usage.waiting;
        let (mut one, mut other) = (Charge::new(&limits), Charge::new(&limits));
        one.set(2, 30, 0);
        other.set(0, 0, 3);
        assert_eq!((waiting.pulls(), waiting.acks()), (2, 3));
        assert_eq!(waiting.bytes(), 2 * PULL_BYTES + 30 + 3 * ACK_BYTES);
        assert!(!limits.waiting_exceeded());
        other.set(0, 0, 5);
        assert!(limits.waiting_exceeded());
        one.set(1, 10, 0);
        assert!(!limits.waiting_exceeded());
        drop(other);
        assert_eq!((waiting.pulls(), waiting.acks(), waiting.bytes()), (1, 0, PULL_BYTES + 10));
        drop(one);
        assert_eq!((waiting.pulls(), waiting.bytes()), (0, 0));
    }

    #[test]
    fn one_account_leaves_working_memory_for_the_others() {
        for is_shared in [false, true] {
            let server =
                ServerLimits { waiting_bytes_max: 100 * ACK_BYTES, is_shared, ..ServerLimits::default() };
            let busy = Limits { server, ..Limits::default() };
            let other = Limits { account_usage: Arc::default(), ..busy.clone() };
            let mut charge = Charge::new(&busy);
            charge.set(0, 0, 75);
            assert_eq!((busy.waiting_exceeded(), other.waiting_exceeded()), (is_shared, false));
            drop(charge);
            assert!(!busy.waiting_exceeded());
        }
    }
}
