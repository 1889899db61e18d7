//! The memory of a server, by purpose and account.
//!
//! State that stays until a client removes it is charged to a [`Permit`](crate::Permit). All other memory, such as buffers, caches and
//! the allocator's own waste, is known from [`Memory::measure`]. A check and the following charge can race, which
//! exceeds the limit by one turn of each thread.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::Counter;
use crate::share::{Fill, allowance, reserve, reserve_min};

/// An account with up to one part in this many of the limit is refused only when charged state fills all of it.
const SMALLEST_PART: u64 = 512;
/// Any other modest account must leave this many times its own bytes free.
const FREE_PER_MODEST: u64 = 6;

/// A kind of charged memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The messages and indexes of memory streams.
    MemoryStreams,
    /// The indexes of file streams: subjects, TTLs and schedules.
    Indexes,
    /// Deduplication windows.
    MessageIds,
    /// Waiting pull requests, pending acks, held-back messages, and open batches and imports.
    Clients,
    /// Unanswered API requests.
    Requests,
    /// The queues within streams: direct gets, unconfirmed answers, sourced messages, entries and restore chunks.
    Queues,
}

impl Purpose {
    /// All purposes, with their names in metrics.
    pub const ALL: [(Self, &str); 6] = [
        (Self::MemoryStreams, "memory_streams"),
        (Self::Indexes, "indexes"),
        (Self::MessageIds, "message_ids"),
        (Self::Clients, "consumers_and_batches"),
        (Self::Requests, "api_requests"),
        (Self::Queues, "stream_queues"),
    ];
}

/// The charged bytes of one account, or of all.
#[derive(Debug, Default)]
pub struct Usage([Counter; Purpose::ALL.len()]);

impl Usage {
    /// The bytes of one purpose.
    #[inline]
    pub fn get(&self, purpose: Purpose) -> u64 {
        self.0[purpose as usize].get()
    }

    /// The bytes that stay until a client removes them. The other purposes are buffers, which drain by themselves.
    #[inline]
    pub fn state(&self) -> u64 {
        self.0[..=Purpose::Clients as usize].iter().map(Counter::get).sum()
    }
}

/// The memory that a server uses.
#[derive(Debug, Default)]
pub struct Memory {
    /// The sum of all permits.
    pub charged: Usage,
    uncharged: AtomicU64,
    /// The uncharged bytes that admission assumes: the measured ones, or the expected bursts if those are larger.
    expected: AtomicU64,
}

impl Memory {
    /// The counters of the server and an account for one purpose.
    #[inline]
    pub fn counters<'a>(&'a self, account: &'a Usage, purpose: Purpose) -> [&'a Counter; 2] {
        [&self.charged, account].map(|usage| &usage.0[purpose as usize])
    }

    /// Records the size of the process. Large accounts leave at least `bursts` bytes for memory that is not charged.
    pub fn measure(&self, bytes: u64, bursts: u64) {
        let uncharged = bytes.saturating_sub(self.charged.state());
        self.uncharged.store(uncharged, Relaxed);
        self.expected.store(uncharged.max(bursts), Relaxed);
    }

    /// The part of `limit` that the process does not use.
    #[inline]
    pub fn free(&self, limit: u64) -> u64 {
        limit.saturating_sub(self.charged.state()).saturating_sub(self.uncharged.load(Relaxed))
    }

    /// The free part of `limit`, without the room for copies of the charged state.
    pub fn free_beside_copies(&self, limit: u64) -> u64 {
        let copied = self.charged.state().saturating_sub(self.charged.get(Purpose::MemoryStreams));
        self.free(limit).saturating_sub(with_copies(copied) - copied)
    }

    /// Whether no more is free than the reserve of modest accounts.
    pub fn is_short(&self, limit: u64) -> bool {
        self.free(limit) <= reserve_min(limit)
    }

    /// Whether an account may take `bytes` more for a purpose. Shares are per purpose, so that an account
    /// with large indexes can still consume.
    #[inline]
    pub fn admits(&self, limit: u64, account: &Usage, purpose: Purpose, bytes: u64) -> bool {
        self.fill(limit, account, purpose, bytes, u64::MAX).fits()
    }

    /// The budget as it is for a stream that takes `bytes` more. `stream` is its part of the account's bytes.
    #[inline]
    pub fn fill(&self, limit: u64, account: &Usage, purpose: Purpose, bytes: u64, stream: u64) -> Fill {
        let (held, total) = (account.get(purpose).saturating_add(bytes), self.charged.state());
        if reserve(limit, held) == 0 {
            // Many modest accounts can fill the memory too, but the buffers of others never stop the smallest.
            let modest = (total + self.uncharged.load(Relaxed)).saturating_add(held * FREE_PER_MODEST);
            let used = if held <= limit / SMALLEST_PART { total + bytes } else { modest };
            return Fill { used, max: limit };
        }
        let streams = self.charged.get(Purpose::MemoryStreams);
        let needed = match purpose {
            // The limits of accounts divide the memory store, and one may have all of it.
            Purpose::MemoryStreams => bytes + reserve_min(limit),
            _ => with_copies(bytes) + reserve(limit, with_copies(held)),
        };
        Fill {
            used: streams + with_copies(total.saturating_sub(streams)) + self.expected.load(Relaxed) + needed,
            max: limit.saturating_add(allowance(limit, held, stream.saturating_add(bytes))),
        }
    }
}

/// Checkpoints, backups, catch-up and a change of leader copy parts of all state except the messages of memory streams.
fn with_copies(bytes: u64) -> u64 {
    bytes + bytes / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Permit;

    const LIMIT: u64 = 640;

    /// Takes all that a new account gets.
    fn fill(server: &Memory, purpose: Purpose) -> Permit {
        fill_account(server, &Usage::default(), purpose)
    }

    fn fill_account(server: &Memory, account: &Usage, purpose: Purpose) -> Permit {
        let mut permit = Permit::new(server.counters(account, purpose), 0);
        while server.admits(LIMIT, account, purpose, 1) {
            permit.add(1);
        }
        permit
    }

    #[test]
    fn any_purpose_can_use_what_another_has_returned() {
        let server = Memory::default();
        for purpose in [Purpose::MemoryStreams, Purpose::Indexes, Purpose::MessageIds, Purpose::Clients] {
            let permit = fill(&server, purpose);
            assert_eq!(permit.get(), if purpose == Purpose::MemoryStreams { 560 } else { 320 });
            assert_eq!([server.charged.get(purpose), permit.totals()[1]], [permit.get(); 2]);
        }
        assert_eq!(server.charged.state(), 0);
    }

    #[test]
    fn uncharged_memory_stops_the_larger_holders_first() {
        let server = Memory::default();
        server.measure(100, 240);
        let account = Usage::default();
        let large = fill_account(&server, &account, Purpose::Indexes);
        assert_eq!((large.get(), server.free(LIMIT), server.is_short(LIMIT)), (200, 340, false));
        server.measure(LIMIT - 70, 240);
        assert_eq!((fill(&server, Purpose::Indexes).get(), server.is_short(LIMIT)), (10, true));
        assert!(server.admits(LIMIT, &account, Purpose::Clients, 10));
        server.measure(2 * LIMIT, 240);
        assert_eq!(fill(&server, Purpose::Indexes).get(), 1);
    }

    #[test]
    fn many_modest_accounts_leave_room_for_the_uncharged_memory() {
        let server = Memory::default();
        server.measure(100, 0);
        let permits = [(); 20].map(|()| fill(&server, Purpose::MemoryStreams));
        let held = permits.each_ref().map(Permit::get);
        assert_eq!(held, [460, 10, 10, 8, 7, 6, 5, 5, 4, 3, 3, 2, 2, 2, 2, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn any_number_of_small_streams_takes_only_half_of_the_least_reserve() {
        let (server, account) = (Memory::default(), Usage::default());
        let _large = fill_account(&server, &account, Purpose::MemoryStreams);
        let fits = |stream| server.fill(LIMIT, &account, Purpose::MemoryStreams, 1, stream).fits();
        assert_eq!([560, 280, 0].map(fits), [false, true, true]);
        let mut small = Permit::new(server.counters(&account, Purpose::MemoryStreams), 0);
        while fits(0) {
            small.add(1);
        }
        assert_eq!((small.get(), fill(&server, Purpose::Indexes).get()), (39, 6));
    }
}
