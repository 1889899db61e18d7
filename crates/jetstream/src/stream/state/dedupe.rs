//! The deduplication window: the ids of applied messages. The leader tracks the ids of pending ones itself.
//!
//! An id outlives its message, so checkpoints hold the window. Each adds one item, a *run*, with the ids since the
//! previous checkpoint, and removes the runs that have expired. A run is a series of little-endian records:
//!
//! ```text
//! first 16 bytes of its SHA-256 | sequence u64 | time i64
//! ```
//!
//! The digest gives all ids the same size, and keeps the id of an erased message from being stored in clear.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::Duration;

use budget::Purpose;
use bytes::{Buf, BufMut, Bytes};
use hashbrown::{DefaultHashBuilder, HashTable};
use sha2::{Digest as _, Sha256};
use store::Timestamp;

use crate::limits::Limits;

/// Most ids in one window: 2 GiB of the 4 GiB that a checkpoint can hold.
const IDS_MAX: usize = 1 << 26;
/// Ids that a stream may always have, however short memory is.
const IDS_FREE: usize = 128;
/// Memory per id: its entry, its index slot, spare capacity, and the store's copy of the checkpoint item.
const ID_MEMORY_BYTES: u64 = 96;
/// Ids that expire at each insertion, so that one publish never pays for a long pause.
const EXPIRE_PER_INSERT: usize = 64;
/// Ids that expire at one timeout, for the same reason.
const EXPIRE_PER_TIMEOUT: usize = 16_384;
/// How long expired ids may stay in memory, so that one timeout frees many.
const EXPIRE_WITHIN: Duration = Duration::from_secs(1);
/// Length of an id in a run.
const SEEN_BYTES: usize = 32;
/// Disk space per id. A checkpoint stores each record twice, and the old file remains while a new one is written.
const ID_DISK_BYTES: u64 = 4 * SEEN_BYTES as u64;

/// The first 16 bytes of the SHA-256 of a message id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(crate) struct IdDigest([u8; 16]);

impl IdDigest {
    pub(crate) fn of(id: &[u8]) -> Self {
        let whole = Sha256::digest(id);
        Self(std::array::from_fn(|at| whole[at]))
    }
}

#[derive(Debug, Clone, Copy)]
struct Seen {
    digest: IdDigest,
    sequence: u64,
    timestamp: Timestamp,
}

/// The message ids of one stream within its `duplicate_window`.
#[derive(Debug, Default)]
pub(crate) struct Dedupe {
    window: Duration,
    /// Ascending by sequence. An id that was reused after it had expired may occur twice.
    order: VecDeque<Seen>,
    /// The number of the first entry of `order`. Entries are numbered consecutively, with wrap-around.
    first: u32,
    /// Number of the newest entry with each digest.
    by_digest: HashTable<u32>,
    hasher: DefaultHashBuilder,
    /// Runs of the last checkpoint by their last sequence, ascending.
    runs: VecDeque<u64>,
}

impl Dedupe {
    /// An empty window. With a length of zero it stays empty.
    pub(crate) fn new(window: Duration) -> Self {
        Self { window, ..Self::default() }
    }

    /// Changes the length of the window.
    pub(crate) fn set_window(&mut self, window: Duration) {
        self.window = window;
    }

    /// Sequence of the message that had this id within the window.
    pub(crate) fn find(&self, digest: IdDigest, now: Timestamp) -> Option<u64> {
        let seen = |number: &u32| &self.order[number.wrapping_sub(self.first) as usize];
        let number = self.by_digest.find(self.hasher.hash_one(digest), |at| seen(at).digest == digest)?;
        (now < self.end(seen(number))).then_some(seen(number).sequence)
    }

    /// The sequence of the newest id; zero if there is none.
    pub(crate) fn newest(&self) -> u64 {
        self.order.back().map_or(0, |seen| seen.sequence)
    }

    /// Whether further ids must be refused until some have expired. `pending` counts the proposed ones.
    pub(crate) fn is_full(&self, limits: &Limits, pending: usize) -> bool {
        let ids = self.order.len() + pending;
        ids >= IDS_MAX
            || (ids >= IDS_FREE
                && !limits.has_memory(Purpose::MessageIds, (pending as u64 + 1) * ID_MEMORY_BYTES))
    }

    /// Estimated memory of the window.
    pub(crate) fn bytes(&self) -> u64 {
        self.order.len() as u64 * ID_MEMORY_BYTES
    }

    /// Estimated disk space of the window in a file stream's checkpoints.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.order.len() as u64 * ID_DISK_BYTES
    }

    /// Remembers the id of a message.
    pub(crate) fn insert(&mut self, id: &[u8], sequence: u64, timestamp: Timestamp) {
        if !self.window.is_zero() {
            self.expire(timestamp, EXPIRE_PER_INSERT);
            self.push(Seen { digest: IdDigest::of(id), sequence, timestamp });
        }
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.order.front().map(|oldest| self.end(oldest).saturating_add(EXPIRE_WITHIN))
    }

    /// Frees expired ids on an idle stream.
    pub(crate) fn handle_timeout(&mut self, now: Timestamp) {
        self.expire(now, EXPIRE_PER_TIMEOUT);
        let Self { order, first, by_digest, hasher, .. } = self;
        if order.len() < order.capacity() / 4 {
            order.shrink_to_fit();
            by_digest.shrink_to_fit(|at| hasher.hash_one(order[at.wrapping_sub(*first) as usize].digest));
        }
    }

    /// Whether the last checkpoint has a run whose ids have all expired.
    pub(crate) fn has_expired_run(&self) -> bool {
        self.runs.front().is_some_and(|last| self.order.front().is_none_or(|oldest| *last < oldest.sequence))
    }

    /// The changes for a checkpoint, by each run's last sequence: `None` for expired runs, then the new run.
    pub(crate) fn changes(&mut self, last_sequence: u64) -> Vec<(u64, Option<Bytes>)> {
        let mut changes = Vec::new();
        while self.has_expired_run() {
            changes.extend(self.runs.pop_front().map(|last| (last, None)));
        }
        if let Some((last, run)) = self.run(self.runs.back().copied().unwrap_or(0), last_sequence) {
            self.runs.push_back(last);
            changes.push((last, Some(run)));
        }
        changes
    }

    /// Encodes the ids of the sequences above `after` and up to `up_to`. Also returns the last of those sequences.
    pub(crate) fn run(&self, after: u64, up_to: u64) -> Option<(u64, Bytes)> {
        let behind = |sequence: u64| self.order.partition_point(|seen| seen.sequence <= sequence);
        let range = behind(after)..behind(up_to);
        let last = self.order[range.clone().next_back()?].sequence;
        let mut run = Vec::with_capacity(range.len() * SEEN_BYTES);
        for seen in self.order.range(range) {
            run.put_slice(&seen.digest.0);
            run.put_u64_le(seen.sequence);
            run.put_i64_le(seen.timestamp.0);
        }
        Some((last, run.into()))
    }

    /// Reads a run; the oldest comes first. False if it cannot be read.
    pub(crate) fn restore(&mut self, mut run: &[u8]) -> bool {
        while run.len() >= SEEN_BYTES {
            let mut digest = IdDigest::default();
            run.copy_to_slice(&mut digest.0);
            self.push(Seen { digest, sequence: run.get_u64_le(), timestamp: Timestamp(run.get_i64_le()) });
        }
        self.runs.push_back(self.newest());
        run.is_empty()
    }

    fn end(&self, seen: &Seen) -> Timestamp {
        seen.timestamp.saturating_add(self.window)
    }

    fn push(&mut self, seen: Seen) {
        // After the loss of a checkpoint, the log repeats messages that the store still has.
        if seen.sequence <= self.newest() {
            return;
        }
        let Self { order, first, by_digest, hasher, .. } = self;
        let number = first.wrapping_add(order.len() as u32);
        order.push_back(seen);
        let digest = |at: &u32| order[at.wrapping_sub(*first) as usize].digest;
        let hash = |at: &u32| hasher.hash_one(digest(at));
        by_digest.entry(hash(&number), |at| digest(at) == seen.digest, hash).insert(number);
    }

    fn expire(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            if self.order.front().is_none_or(|oldest| now < self.end(oldest)) {
                return;
            }
            self.unindex_oldest();
            self.order.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }

    /// Removes the oldest entry from the index, unless a newer one of the same id has replaced it there.
    fn unindex_oldest(&mut self) {
        let hash = self.hasher.hash_one(self.order[0].digest);
        if let Ok(entry) = self.by_digest.find_entry(hash, |at| *at == self.first) {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_nanos(10);

    /// Ids `1`, `2` and so on, with these sequences, at time 100.
    fn filled(count: u64) -> Dedupe {
        let mut dedupe = Dedupe { first: u32::MAX - 1, ..Dedupe::new(WINDOW) };
        for sequence in 1..=count {
            dedupe.insert(sequence.to_string().as_bytes(), sequence, Timestamp(100));
        }
        dedupe
    }

    #[test]
    fn ids_are_forgotten_after_the_window() {
        let mut dedupe = filled(100);
        assert_eq!(dedupe.find(IdDigest::of(b"100"), Timestamp(109)), Some(100));
        assert_eq!(dedupe.find(IdDigest::of(b"100"), Timestamp(110)), None);
        // The id is reused before its old entry is freed, and must outlive that entry.
        dedupe.insert(b"100", 101, Timestamp(111));
        dedupe.insert(b"b", 102, Timestamp(120));
        assert_eq!(dedupe.find(IdDigest::of(b"100"), Timestamp(120)), Some(101));
        assert_eq!((dedupe.by_digest.len(), dedupe.order.len()), (2, 2));
    }

    #[test]
    fn no_window_remembers_nothing() {
        let mut dedupe = Dedupe::new(Duration::ZERO);
        dedupe.insert(b"a", 1, Timestamp(100));
        assert!(dedupe.find(IdDigest::of(b"a"), Timestamp(100)).is_none() && dedupe.order.is_empty());
    }

    #[test]
    fn an_idle_window_frees_its_memory() {
        let mut dedupe = filled(1000);
        dedupe.handle_timeout(dedupe.poll_timeout().unwrap());
        assert_eq!((dedupe.order.capacity(), dedupe.by_digest.capacity()), (0, 0));
        assert_eq!(dedupe.poll_timeout(), None);
    }

    #[test]
    fn a_run_restores_the_ids_up_to_its_sequence() {
        let mut dedupe = filled(3);
        let mut restored = Dedupe::new(WINDOW);
        assert!(restored.restore(&dedupe.changes(2).remove(0).1.unwrap()));
        let found = [b"1", b"2", b"3"].map(|id| restored.find(IdDigest::of(id), Timestamp(109)));
        assert_eq!(found, [Some(1), Some(2), None]);
    }

    #[test]
    fn each_id_is_saved_once_and_expired_runs_are_removed() {
        let changes = |dedupe: &mut Dedupe, last| {
            let ids = |run: Option<Bytes>| run.map(|run| run.len() / SEEN_BYTES);
            Vec::from_iter(dedupe.changes(last).into_iter().map(|(last, run)| (last, ids(run))))
        };
        let mut dedupe = filled(3);
        assert_eq!(changes(&mut dedupe, 2), [(2, Some(2))]);
        assert_eq!(changes(&mut dedupe, 2), []);
        dedupe.insert(b"late", 7, Timestamp(105));
        assert_eq!(changes(&mut dedupe, 9), [(7, Some(2))]);
        dedupe.handle_timeout(Timestamp(110));
        assert_eq!(changes(&mut dedupe, 9), [(2, None)]);
        dedupe.handle_timeout(Timestamp(115));
        assert_eq!(changes(&mut dedupe, 9), [(7, None)]);
        assert!(!dedupe.restore(&[0; SEEN_BYTES - 1]));
    }
}
