//! The memory of a server, by purpose and account.
//!
//! State that stays until a client removes it is charged to a [`Permit`]. All other memory, such as buffers, caches and
//! the allocator's own waste, is known from [`Memory::measure`]. A check and the following charge can race, which
//! exceeds the limit by one turn of each thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::share::{reserve, reserve_min};

/// An account with up to one part in this many of the limit is refused only when charged state fills all of it.
const SMALLEST_PART: u64 = 512;
/// Any other modest account must leave this many times its own bytes free.
const FREE_PER_MODEST: u64 = 6;

/// A kind of charged state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The messages and indexes of memory streams.
    MemoryStreams,
    /// The indexes of file streams.
    Indexes,
    /// Deduplication windows.
    MessageIds,
    /// Waiting pull requests, pending acks, held-back messages, and open batches and imports.
    Clients,
}

impl Purpose {
    /// All purposes, with their names in metrics.
    pub const ALL: [(Self, &str); 4] = [
        (Self::MemoryStreams, "memory_streams"),
        (Self::Indexes, "indexes"),
        (Self::MessageIds, "message_ids"),
        (Self::Clients, "consumers_and_batches"),
    ];
}

/// The charged bytes of one account, or of all.
#[derive(Debug, Default)]
pub struct Usage([AtomicU64; Purpose::ALL.len()]);

impl Usage {
    /// The bytes of one purpose.
    #[inline]
    pub fn get(&self, purpose: Purpose) -> u64 {
        self.0[purpose as usize].load(Relaxed)
    }

    /// The bytes of all purposes.
    #[inline]
    pub fn total(&self) -> u64 {
        self.0.iter().map(|bytes| bytes.load(Relaxed)).sum()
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
    /// Records the size of the process. Large accounts leave at least `bursts` bytes for memory that is not charged.
    pub fn measure(&self, bytes: u64, bursts: u64) {
        let uncharged = bytes.saturating_sub(self.charged.total());
        self.uncharged.store(uncharged, Relaxed);
        self.expected.store(uncharged.max(bursts), Relaxed);
    }

    /// The part of `limit` that the process does not use.
    #[inline]
    pub fn free(&self, limit: u64) -> u64 {
        limit.saturating_sub(self.charged.total()).saturating_sub(self.uncharged.load(Relaxed))
    }

    /// Whether no more is free than the reserve of modest accounts.
    pub fn is_short(&self, limit: u64) -> bool {
        self.free(limit) <= reserve_min(limit)
    }

    /// Whether an account may take `bytes` more for a purpose. Shares are per purpose, so that an account
    /// with large indexes can still consume.
    #[inline]
    pub fn admits(&self, limit: u64, account: &Usage, purpose: Purpose, bytes: u64) -> bool {
        let (held, total) = (account.get(purpose).saturating_add(bytes), self.charged.total());
        if reserve(limit, held) == 0 {
            // Many modest accounts can fill the memory too, but the buffers of others never stop the smallest.
            let is_smallest = held <= limit / SMALLEST_PART && total.saturating_add(bytes) <= limit;
            return is_smallest || held * FREE_PER_MODEST <= self.free(limit);
        }
        let streams = self.charged.get(Purpose::MemoryStreams);
        let needed = match purpose {
            // The limits of accounts divide the memory store, and one may have all of it.
            Purpose::MemoryStreams => bytes + reserve_min(limit),
            _ => with_copies(bytes) + reserve(limit, with_copies(held)),
        };
        streams + with_copies(total.saturating_sub(streams)) + self.expected.load(Relaxed) + needed <= limit
    }
}

/// Checkpoints, backups, catch-up and a change of leader copy parts of all state except the messages of memory streams.
fn with_copies(bytes: u64) -> u64 {
    bytes + bytes / 2
}

/// Bytes that are charged to a server and an account. Dropping it refunds them.
#[derive(Debug)]
pub struct Permit {
    server: Arc<Memory>,
    account: Arc<Usage>,
    purpose: Purpose,
    bytes: u64,
}

impl Permit {
    /// A permit for no bytes.
    pub fn new(server: &Arc<Memory>, account: &Arc<Usage>, purpose: Purpose) -> Self {
        Self { server: Arc::clone(server), account: Arc::clone(account), purpose, bytes: 0 }
    }

    /// Its size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes its size, whatever the limit: a replica must hold what its leader has admitted.
    #[inline]
    pub fn set(&mut self, bytes: u64) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            for usage in [&self.server.charged, &self.account] {
                usage.0[self.purpose as usize].fetch_add(change, Relaxed);
            }
        }
    }

    /// Increases its size.
    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes as u64);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 640;

    /// Takes all that a new account gets.
    fn fill(server: &Arc<Memory>, purpose: Purpose) -> Permit {
        let mut permit = Permit::new(server, &Arc::default(), purpose);
        while server.admits(LIMIT, &permit.account, purpose, 1) {
            permit.add(1);
        }
        permit
    }

    #[test]
    fn any_purpose_can_use_what_another_has_returned() {
        let server = Arc::default();
        for (purpose, _) in Purpose::ALL {
            let permit = fill(&server, purpose);
            assert_eq!(permit.bytes(), if purpose == Purpose::MemoryStreams { 560 } else { 320 });
            assert_eq!([server.charged.get(purpose), permit.account.total()], [permit.bytes(); 2]);
        }
        assert_eq!(server.charged.total(), 0);
    }

    #[test]
    fn uncharged_memory_stops_the_larger_holders_first() {
        let server = Arc::new(Memory::default());
        server.measure(100, 240);
        let large = fill(&server, Purpose::Indexes);
        assert_eq!((large.bytes(), server.free(LIMIT), server.is_short(LIMIT)), (200, 340, false));
        server.measure(LIMIT - 70, 240);
        assert_eq!((fill(&server, Purpose::Indexes).bytes(), server.is_short(LIMIT)), (10, true));
        assert!(server.admits(LIMIT, &large.account, Purpose::Clients, 10));
        server.measure(2 * LIMIT, 240);
        assert_eq!(fill(&server, Purpose::Indexes).bytes(), 1);
    }

    #[test]
    fn many_modest_accounts_leave_room_for_the_uncharged_memory() {
        let server = Arc::new(Memory::default());
        server.measure(100, 0);
        let permits = [(); 20].map(|()| fill(&server, Purpose::MemoryStreams));
        let held = permits.each_ref().map(Permit::bytes);
        assert_eq!(held, [460, 10, 10, 8, 7, 6, 5, 5, 4, 3, 3, 2, 2, 2, 2, 1, 1, 1, 1, 1]);
    }
}
