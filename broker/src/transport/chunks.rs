//! Outbound memory: queues of fixed-size chunks from a server-wide pool.
//!
//! A backlog grows by whole chunks, so it is never copied, and reused chunks cause no page faults. A queue starts
//! with a right-sized buffer outside the pool, so that a small message to many clients stays cheap.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

const CHUNK_BYTES: usize = 32 * 1024;
/// Upper bound of idle memory in the pool. A quarter of the budget applies if that is lower.
const IDLE_BYTES_MAX: usize = 64 << 20;
/// Space kept for a control line. A longer line makes its buffer grow.
const LINE_BYTES: usize = 512;

/// Idle chunks, and the budget for the chunks that clients hold.
#[derive(Debug)]
pub struct ChunkPool {
    idle: Mutex<Idle>,
    budget: AtomicUsize,
    used: AtomicUsize,
    /// Number of clients that hold chunks.
    holders: AtomicUsize,
}

#[derive(Debug, Default)]
struct Idle {
    chunks: Vec<Vec<u8>>,
    /// Lowest number of idle chunks since the last trim.
    unused: usize,
}

impl ChunkPool {
    /// Creates an empty pool with a budget in bytes.
    pub fn new(budget: usize) -> Self {
        Self { idle: Mutex::default(), budget: budget.into(), used: 0.into(), holders: 0.into() }
    }

    /// The budget in bytes.
    pub fn budget(&self) -> usize {
        self.budget.load(Relaxed)
    }

    /// Changes the budget.
    pub fn set_budget(&self, budget: usize) {
        self.budget.store(budget, Relaxed);
    }

    /// Bytes of chunks that clients hold.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Frees the chunks that were not needed since the last call.
    pub fn trim(&self) {
        let mut idle = self.idle.lock();
        let keep = idle.chunks.len() - idle.unused;
        let freed = idle.chunks.split_off(keep);
        idle.unused = keep;
        drop(idle);
        drop(freed);
    }
}

/// How a connection's memory relates to the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pressure {
    None,
    /// Half of the budget is used, and this connection holds more than an equal share of that.
    High,
    /// The budget is used up, and this connection holds more than an equal share of it.
    Exceeded,
}

/// One connection's access to the pool.
#[derive(Debug)]
pub struct Lease {
    pool: Arc<ChunkPool>,
    budgeted: bool,
    held: AtomicUsize,
}

impl Lease {
    /// A lease that counts against the budget, for clients.
    pub fn budgeted(pool: &Arc<ChunkPool>) -> Self {
        Self { pool: Arc::clone(pool), budgeted: true, held: 0.into() }
    }

    /// A lease outside the budget, for routes: slow clients must not disconnect the cluster.
    pub fn exempt(pool: &Arc<ChunkPool>) -> Self {
        Self { pool: Arc::clone(pool), budgeted: false, held: 0.into() }
    }

    #[inline]
    pub(super) fn pressure(&self) -> Pressure {
        let held = self.held.load(Relaxed);
        if held <= CHUNK_BYTES {
            return Pressure::None;
        }
        let load = self.pool.used().min(held.saturating_mul(self.pool.holders.load(Relaxed)));
        match self.pool.budget() {
            budget if load > budget => Pressure::Exceeded,
            budget if load > budget / 2 => Pressure::High,
            _ => Pressure::None,
        }
    }

    /// Whether a client holds more than an eighth of its own limit or of the budget, or is under pressure.
    #[inline]
    pub(super) fn is_backlogged(&self, pending_max: usize) -> bool {
        let held = self.held.load(Relaxed);
        held > CHUNK_BYTES
            && (held > pending_max.min(self.pool.budget()) / 8 || self.pressure() != Pressure::None)
    }

    fn take(&self) -> Chunk {
        if self.budgeted {
            self.pool.used.fetch_add(CHUNK_BYTES, Relaxed);
            if self.held.fetch_add(CHUNK_BYTES, Relaxed) == 0 {
                self.pool.holders.fetch_add(1, Relaxed);
            }
        }
        let mut idle = self.pool.idle.lock();
        let reused = idle.chunks.pop();
        idle.unused = idle.unused.min(idle.chunks.len());
        drop(idle);
        Chunk { bytes: reused.unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES)), pooled: true }
    }

    fn release(&self, Chunk { mut bytes, pooled }: Chunk) {
        if !pooled {
            return;
        }
        self.uncharge(CHUNK_BYTES);
        let mut idle = self.pool.idle.lock();
        if bytes.capacity() == CHUNK_BYTES
            && idle.chunks.len() * CHUNK_BYTES < IDLE_BYTES_MAX.min(self.pool.budget() / 4)
        {
            bytes.clear();
            idle.chunks.push(bytes);
        }
    }

    fn uncharge(&self, bytes: usize) {
        if self.budgeted && bytes > 0 {
            self.pool.used.fetch_sub(bytes, Relaxed);
            if self.held.fetch_sub(bytes, Relaxed) == bytes {
                self.pool.holders.fetch_sub(1, Relaxed);
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.uncharge(self.held.load(Relaxed));
    }
}

#[derive(Debug, Default)]
struct Chunk {
    bytes: Vec<u8>,
    pooled: bool,
}

/// Bytes waiting to be written. All calls on one queue must pass the same lease.
#[derive(Debug, Default)]
pub(super) struct ChunkQueue {
    full: VecDeque<Chunk>,
    tail: Chunk,
    /// Bytes of the first chunk that are already written.
    offset: usize,
    len: usize,
    /// Length of the previous batch, which predicts the next one.
    size_hint: usize,
}

impl ChunkQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends the control line that `write` produces.
    #[inline]
    pub(super) fn push_line(&mut self, lease: &Lease, write: impl FnOnce(&mut Vec<u8>)) {
        if self.spare() < LINE_BYTES {
            self.grow(lease, LINE_BYTES);
        }
        let before = self.tail.bytes.len();
        write(&mut self.tail.bytes);
        self.len += self.tail.bytes.len() - before;
    }

    #[inline]
    pub(super) fn push(&mut self, lease: &Lease, mut bytes: &[u8]) {
        self.len += bytes.len();
        while bytes.len() > self.spare() {
            let (fitting, rest) = bytes.split_at(self.spare());
            self.tail.bytes.extend_from_slice(fitting);
            bytes = rest;
            self.grow(lease, bytes.len());
        }
        self.tail.bytes.extend_from_slice(bytes);
    }

    #[inline]
    fn spare(&self) -> usize {
        self.tail.bytes.capacity() - self.tail.bytes.len()
    }

    #[cold]
    fn grow(&mut self, lease: &Lease, needed: usize) {
        let length = self.tail.bytes.len();
        let wanted = (length.max(self.size_hint) + needed).next_power_of_two();
        if !self.tail.pooled && wanted < CHUNK_BYTES {
            return self.tail.bytes.reserve_exact(wanted - length);
        }
        let previous = std::mem::replace(&mut self.tail, lease.take());
        if length > 0 {
            self.full.push_back(previous);
        }
    }

    /// Moves the contents out as one batch.
    pub(super) fn take(&mut self) -> Self {
        let size_hint = self.len.min(CHUNK_BYTES);
        std::mem::replace(self, Self { size_hint, ..Self::default() })
    }

    /// Fills `slices` with the first unwritten bytes, and returns the part that was filled.
    pub(super) fn slices<'a, 's>(&'a self, slices: &'s mut [IoSlice<'a>]) -> &'s [IoSlice<'a>] {
        let (mut offset, mut count) = (self.offset, 0);
        for (slice, chunk) in slices.iter_mut().zip(self.full.iter().chain([&self.tail])) {
            *slice = IoSlice::new(&chunk.bytes[std::mem::take(&mut offset)..]);
            count += 1;
        }
        &slices[..count]
    }

    /// Discards written bytes and returns emptied chunks to the pool.
    pub(super) fn advance(&mut self, lease: &Lease, count: usize) {
        self.len -= count;
        self.offset += count;
        while let Some(chunk) = self.full.pop_front_if(|chunk| chunk.bytes.len() <= self.offset) {
            self.offset -= chunk.bytes.len();
            lease.release(chunk);
        }
        if self.len == 0 {
            self.offset = 0;
            lease.release(std::mem::take(&mut self.tail));
        }
    }

    pub(super) fn clear(&mut self, lease: &Lease) {
        self.advance(lease, self.len);
    }
}

#[cfg(test)]
mod tests {
    use routing::random::Random;

    use super::*;

    #[test]
    fn bytes_leave_in_order_however_writes_are_split() {
        let pool = Arc::new(ChunkPool::new(usize::MAX));
        let lease = Lease::budgeted(&pool);
        let mut random = Random::new(1);
        let mut queue = ChunkQueue::default();
        let source: Vec<u8> = (0..200_000).map(|_| random.below(256) as u8).collect();
        for round in 0..200 {
            let (mut expected, mut written) = (Vec::new(), Vec::new());
            for _ in 0..=random.below(20) {
                let line = &source[round..][..=random.below(2000) as usize];
                let payload = &source[..random.below(1 << (round % 18)) as usize];
                queue.push_line(&lease, |out| out.extend_from_slice(line));
                queue.push(&lease, payload);
                expected.extend_from_slice(&[line, payload].concat());
            }
            let mut batch = queue.take();
            while !batch.is_empty() {
                let before = written.len();
                for slice in batch.slices(&mut [IoSlice::new(&[]); 3]) {
                    written.extend_from_slice(slice);
                }
                written.truncate(before + random.below(100_000) as usize);
                batch.advance(&lease, written.len() - before);
            }
            assert!(written == expected, "round {round}");
            assert_eq!((pool.used(), pool.holders.load(Relaxed)), (0, 0));
        }
        pool.trim();
        assert!(!pool.idle.lock().chunks.is_empty());
        pool.trim();
        assert!(pool.idle.lock().chunks.is_empty());
    }

    #[test]
    fn pressure_falls_on_clients_above_an_equal_share() {
        let pool = Arc::new(ChunkPool::new(20 * CHUNK_BYTES));
        let leases = [Lease::budgeted(&pool), Lease::budgeted(&pool), Lease::exempt(&pool)];
        for (lease, chunks, expected) in [
            (2, 99, Pressure::None),
            (1, 3, Pressure::None),
            (0, 8, Pressure::High),
            (0, 10, Pressure::Exceeded),
        ] {
            ChunkQueue::default().push(&leases[lease], &vec![0; chunks * CHUNK_BYTES]);
            assert_eq!(leases.each_ref().map(Lease::pressure), [expected, Pressure::None, Pressure::None]);
        }
        drop(leases);
        assert_eq!(pool.used(), 0);
    }
}
