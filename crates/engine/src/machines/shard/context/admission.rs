//! Shares a shard's memory for uncommitted and waiting messages between its streams.
//!
//! Both budgets use a dynamic threshold: a stream may hold a multiple of what is still free. One stream alone gets
//! a fixed part of the budget, several get equal parts, and some is always left for a stream that holds nothing.
//! A stream that commits slowly therefore never delays the others.
//!
//! A shard's *in-flight limit* is its part of a sixteenth of the memory, at least a quarter of that for a home shard,
//! and at most one WAL segment. The memory for replication is limited as follows:
//!
//! - One stream may have half of that limit uncommitted, and 4 MiB unacknowledged per follower.
//! - A follower drops appends while twice the limit, and at least 8 MiB, is unsynced. Leaders repeat them.
//! - Applied entries are cached for followers up to half of the limit. Older ones are read from the WAL.
//! - The logs of memory streams take up to half of the limit. A follower behind them gets a snapshot.

use budget::Counter;

use crate::base::settings::Config;

/// A backlog may be this many times as large as the free part of the budget.
const BACKLOG_FACTOR: usize = 4;
/// Publishers slow down once it is this many times smaller than the free part.
const CONGESTION_DIVISOR: usize = 3;

pub(crate) struct Admission {
    /// Bytes proposed to replicated groups and not yet committed.
    pub(crate) uncommitted_bytes: u64,
    /// Bytes of the waiting input of all streams.
    pub(crate) backlog_bytes: Counter,
    uncommitted_bytes_max: u64,
    /// It follows the limit of the mailbox.
    pub(crate) backlog_bytes_max: usize,
    backlog_messages_max: usize,
}

impl Admission {
    pub(crate) fn new(config: &Config, uncommitted_bytes_max: u64, backlog_bytes: Counter) -> Self {
        Self {
            uncommitted_bytes: 0,
            backlog_bytes,
            uncommitted_bytes_max,
            backlog_bytes_max: config.buffered_bytes_max,
            backlog_messages_max: config.buffered_messages_max,
        }
    }

    /// Whether a replicated leader may take another message. It has `proposed` bytes in Raft, and `pending` more
    /// for its next entry.
    #[inline]
    pub(crate) fn may_propose(&self, proposed: u64, pending: u64) -> bool {
        let (own, total) = (proposed + pending, self.uncommitted_bytes + pending);
        // Each stream can exceed its threshold by one message, which must not lock the others out.
        own + total < self.uncommitted_bytes_max || own == 0 && total < 2 * self.uncommitted_bytes_max
    }

    /// Whether so much is uncommitted that some stream has to wait.
    pub(crate) fn is_contended(&self) -> bool {
        self.uncommitted_bytes >= self.uncommitted_bytes_max / 2
    }

    /// Whether acknowledgements and requests, which never wait in a backlog, have used up the budget as well.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.uncommitted_bytes > 4 * self.uncommitted_bytes_max
    }

    /// Whether a backlog of this size has room for another message.
    pub(crate) fn may_queue(&self, messages: usize, bytes: usize) -> bool {
        messages < self.backlog_messages_max
            && bytes <= BACKLOG_FACTOR.saturating_mul(self.free_backlog_bytes())
    }

    /// Whether the publishers to a backlog of this size should slow down.
    pub(crate) fn is_congested(&self, messages: usize, bytes: usize) -> bool {
        messages > self.backlog_messages_max / (CONGESTION_DIVISOR + 1)
            || bytes > self.free_backlog_bytes() / CONGESTION_DIVISOR
    }

    fn free_backlog_bytes(&self) -> usize {
        self.backlog_bytes_max.saturating_sub(self.backlog_bytes.get() as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 1200;

    fn admission() -> Admission {
        Admission {
            uncommitted_bytes: 0,
            backlog_bytes: Counter::default(),
            uncommitted_bytes_max: MAX,
            backlog_bytes_max: MAX as usize,
            backlog_messages_max: 100,
        }
    }

    /// What each of `streams` leaders has proposed, once none may propose another byte.
    fn shares(streams: usize) -> Vec<u64> {
        let (mut admission, mut shares) = (admission(), vec![0; streams]);
        for _ in 0..MAX {
            for share in &mut shares {
                let step = u64::from(admission.may_propose(*share, 0));
                (*share, admission.uncommitted_bytes) = (*share + step, admission.uncommitted_bytes + step);
            }
        }
        assert!(admission.may_propose(0, 0));
        shares
    }

    #[test]
    fn streams_that_do_not_commit_get_equal_shares_and_leave_one() {
        assert_eq!((shares(1), shares(2), shares(3)), (vec![600], vec![400; 2], vec![300; 3]));
    }

    #[test]
    fn a_backlog_slows_its_publishers_long_before_it_refuses_them() {
        let state = |bytes: usize| {
            let admission = admission();
            let _backlog = admission.backlog_bytes.try_take(bytes as u64, MAX);
            (admission.is_congested(1, bytes), admission.may_queue(1, bytes), admission.may_queue(0, 0))
        };
        assert_eq!([300, 301].map(state), [(false, true, true), (true, true, true)]);
        assert_eq!([960, 961].map(state), [(true, true, true), (true, false, true)]);
        assert!(!admission().may_queue(100, 100));
        assert_eq!([25, 26].map(|messages| admission().is_congested(messages, 100)), [false, true]);
    }
}
