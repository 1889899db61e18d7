//! Accounts for working memory: waiting pull requests, unacknowledged deliveries, parked jobs, initial values, open batches
//! and imports.
//!
//! Each leading consumer reports its share at the end of a turn. The more it holds, and the less a first delivery depends
//! on that, the more memory it leaves to others. A client that hoards thus stops itself, while others continue, also in its
//! own account. Without any memory, a consumer keeps a small minimum, for which its creation has left room.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::ApiError;
use budget::{Permit, Purpose};

use crate::limits::{Limits, insufficient};

/// Waiting pull requests that a consumer may always have.
pub(crate) const PULLS_FREE: usize = 16;
/// Unacknowledged deliveries that a consumer may always have.
pub(crate) const ACKS_FREE: usize = 16;
/// Parked jobs that it may always have.
const PARKED_FREE: usize = 4;
/// A consumer with more unacknowledged deliveries, or as much memory for other things, is large. That is twice the default
/// of `max_ack_pending`.
pub(crate) const ACKS_MODEST: usize = 2_000;
/// Bytes that an atomic batch may always have.
pub(crate) const BATCH_BYTES_FREE: u64 = 64 << 10;
/// Delay before a consumer that lacked memory tries again.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// Memory per unacknowledged delivery: its entries in the committed and the working state, and its deadline.
const ACK_BYTES: u64 = 96;
/// Memory per waiting pull request, without its reply subject.
const PULL_BYTES: u64 = 256;
/// Memory per job in a scheduler's trees.
pub(crate) const KEYED_BYTES: usize = 64;
/// A set of sequences is in the committed state, the leader's copy and the last checkpoint.
pub(crate) const SET_COPIES: usize = 3;

/// Whether a consumer with this many unacknowledged deliveries may add one. A fairness key without retries goes on for longer.
#[inline]
pub(crate) fn may_deliver(limits: &Limits, acks: usize, is_healthy_key: bool) -> bool {
    let sixteenths = if acks < ACKS_MODEST { 0 } else { 2 - u64::from(is_healthy_key) };
    acks < ACKS_FREE || leaves(limits, 1, sixteenths) || note_held(limits)
}

/// Whether a consumer that needs these bytes for so many parked jobs may add one.
#[inline]
pub(crate) fn may_park(limits: &Limits, jobs: usize, bytes: usize) -> bool {
    jobs < PARKED_FREE || leaves(limits, 1, if is_modest(bytes as u64) { 1 } else { 4 }) || note_held(limits)
}

fn is_modest(bytes: u64) -> bool {
    bytes < ACKS_MODEST as u64 * ACK_BYTES
}

/// Counts a refusal, and returns false.
fn note_held(limits: &Limits) -> bool {
    limits.server_usage.waiting.held.fetch_add(1, Relaxed);
    false
}

/// Whether `bytes` more leave so many sixteenths of the working memory to others.
#[inline]
fn leaves(limits: &Limits, bytes: u64, sixteenths: u64) -> bool {
    let all = limits.server.waiting_bytes_max.min(limits.server.memory_budget);
    limits.has_memory(Purpose::Clients, bytes + all / 16 * sixteenths)
}

/// Refuses a `last_per_subject` consumer whose initial values do not fit. They count like pending acks of their size.
pub(crate) fn check_initial_values(limits: &Limits, bytes: u64) -> Result<(), ApiError> {
    if bytes <= ACKS_FREE as u64 * ACK_BYTES || leaves(limits, bytes, if is_modest(bytes) { 0 } else { 2 }) {
        return Ok(());
    }
    Err(insufficient(&format!(
        "a last_per_subject consumer with this filter needs {} KiB of memory until it has read its initial values; \
         retry when other watchers have read theirs, use a narrower filter, or raise max_working_memory if it is set, \
         or else the memory limit",
        bytes.div_ceil(1024)
    )))
}

/// The working memory that a follower of a consumer needs to become its leader, which it cannot refuse. Replayed
/// jobs and initial values count here on every replica.
#[derive(Debug, Default)]
pub(crate) struct Standby(Option<Box<Permit>>);

impl Standby {
    /// Sets it from the pending acks and the other bytes. The memory that a consumer may always have is not charged.
    #[inline]
    pub(crate) fn set(&mut self, limits: &Limits, acks: usize, bytes: u64) {
        let bytes = bytes + acks as u64 * ACK_BYTES;
        if bytes > ACKS_FREE as u64 * ACK_BYTES {
            self.0.get_or_insert_with(|| Box::new(limits.permit(Purpose::Clients))).set(bytes);
        } else {
            self.0 = None;
        }
    }

    #[inline]
    pub(crate) fn is_charged(&self) -> bool {
        self.0.is_some()
    }
}

/// A leading consumer's share of the working memory. Dropping it refunds the share.
#[derive(Debug)]
pub(crate) struct Charge {
    bytes: Permit,
    pulls: Permit<1>,
    acks: Permit<1>,
}

impl Charge {
    /// An empty share.
    pub(crate) fn new(limits: &Limits) -> Self {
        let waiting = &limits.server_usage.waiting;
        let [pulls, acks] = [&waiting.pulls, &waiting.acks].map(|counter| Permit::new([counter], 0));
        Self { bytes: limits.permit(Purpose::Clients), pulls, acks }
    }

    /// Sets the share from the consumer's pull requests, its other bytes, and its pending acks.
    pub(crate) fn set(&mut self, pulls: usize, bytes: usize, acks: usize) {
        let (pulls, acks) = (pulls as u64, acks as u64);
        self.bytes.set(pulls * PULL_BYTES + bytes as u64 + acks * ACK_BYTES);
        self.pulls.set(pulls);
        self.acks.set(acks);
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
        let bytes = || limits.server_usage.memory.charged.get(Purpose::Clients);
        let (mut one, mut other) = (Charge::new(&limits), Charge::new(&limits));
        one.set(2, 30, 0);
        other.set(0, 0, 3);
        assert_eq!((waiting.pulls(), waiting.acks()), (2, 3));
        assert_eq!(bytes(), 2 * PULL_BYTES + 30 + 3 * ACK_BYTES);
        assert!(!limits.waiting_exceeded());
        other.set(0, 0, 5);
        assert!(limits.waiting_exceeded());
        one.set(1, 10, 0);
        assert!(!limits.waiting_exceeded());
        drop(other);
        assert_eq!((waiting.pulls(), waiting.acks(), bytes()), (1, 0, PULL_BYTES + 10));
        drop(one);
        assert_eq!((waiting.pulls(), bytes()), (0, 0));
    }

    #[test]
    fn a_consumer_that_hoards_leaves_working_memory_for_the_others_of_its_account() {
        let server = ServerLimits { waiting_bytes_max: 80_000 * ACK_BYTES, ..ServerLimits::default() };
        let limits = Limits { server, ..Limits::default() };
        let mut hoarder = Charge::new(&limits);
        let held = (0..).find(|acks| {
            hoarder.set(0, 0, *acks);
            !may_deliver(&limits, *acks, false)
        });
        assert!(held.is_some_and(|held| (60_000..=70_001).contains(&held)), "{held:?}");
        assert!(
            may_deliver(&limits, ACKS_MODEST - 1, false)
                && may_deliver(&limits, 70_000, true)
                && !limits.waiting_exceeded()
        );
        hoarder.set(0, 0, 80_000);
        assert!(may_deliver(&limits, ACKS_FREE - 1, false) && !may_deliver(&limits, ACKS_FREE, true));
    }

    #[test]
    fn one_account_leaves_working_memory_for_the_others() {
        for is_shared in [false, true] {
            let server =
                ServerLimits { waiting_bytes_max: 100 * ACK_BYTES, is_shared, ..ServerLimits::default() };
            let busy = Limits { server, ..Limits::default() };
            let other = Limits { account_usage: Default::default(), ..busy.clone() };
            let mut charge = Charge::new(&busy);
            charge.set(0, 0, 75);
            assert_eq!((busy.waiting_exceeded(), other.waiting_exceeded()), (is_shared, false));
            drop(charge);
            assert!(!busy.waiting_exceeded());
        }
    }
}
