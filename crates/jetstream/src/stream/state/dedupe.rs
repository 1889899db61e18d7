//! The deduplication window: the ids of applied messages. The leader tracks the ids of pending ones itself.
//!
//! An id outlives its message, so checkpoints hold the window. Each adds the ids since the previous checkpoint as items
//! called *runs*, and removes the runs that have expired. A run is a series of little-endian records:
//!
//! ```text
//! first 16 bytes of its SHA-256 | sequence u64 | time i64
//! ```
//!
//! The digest gives all ids the same size, and keeps the id of an erased message from being stored in clear.

mod index;
mod paged;
mod records;

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::Duration;

use budget::Purpose;
use bytes::Bytes;
use hashbrown::DefaultHashBuilder;
use sha2::{Digest as _, Sha256};
use store::Timestamp;
use store::stream::Meter;

use self::index::Index;
use self::records::{Records, SEEN_BYTES, Seen};
use crate::headroom::{ID_MEMORY_BYTES, IDS_MAX};
use crate::limits::Limits;

/// Ids that a stream may always have, so that other streams cannot stop it.
const IDS_FREE: usize = 128;
/// Ids that expire at each insertion, so that one publish never pays for a long pause.
const EXPIRE_PER_INSERT: usize = 64;
/// Ids that expire at one timeout, for the same reason.
const EXPIRE_PER_TIMEOUT: usize = 4096;
/// How long expired ids may stay in memory, so that one timeout frees many.
const EXPIRE_WITHIN: Duration = Duration::from_secs(1);
/// The charge for indexing an id, which misses the CPU cache a few times.
const INDEX_WORK: usize = 4;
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

/// The message ids of one stream within its `duplicate_window`.
#[derive(Debug, Default)]
pub(crate) struct Dedupe {
    window: Duration,
    /// Ascending by sequence. An id that was reused after it had expired may occur twice.
    records: Records,
    /// Finds the newest record with each digest.
    index: Index,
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
        let seen = self.records.get(self.position(digest)?);
        (now < self.end(seen)).then_some(seen.sequence)
    }

    /// The sequence of the newest id; zero if there is none.
    pub(crate) fn newest(&self) -> u64 {
        self.records.back().map_or(0, |seen| seen.sequence)
    }

    /// Whether further ids must be refused until some have expired. `pending` counts the proposed ones.
    pub(crate) fn is_full(&self, limits: &Limits, pending: usize) -> bool {
        let (ids, needed) = (self.records.len() + pending, (pending as u64 + 1) * ID_MEMORY_BYTES);
        ids >= IDS_MAX
            || ids >= IDS_FREE && !limits.stream_has_memory(Purpose::MessageIds, needed, || self.bytes())
    }

    /// The memory of the window.
    pub(crate) fn bytes(&self) -> u64 {
        (self.records.bytes() + self.index.bytes()) as u64
    }

    /// Estimated disk space of the window in a file stream's checkpoints.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.records.len() as u64 * ID_DISK_BYTES
    }

    /// Remembers the id of a message.
    pub(crate) fn insert(&mut self, id: &[u8], sequence: u64, timestamp: Timestamp) {
        if self.window.is_zero() {
            return;
        }
        self.expire(timestamp, EXPIRE_PER_INSERT);
        // After the loss of a checkpoint, the log repeats messages that the store still has.
        if sequence > self.newest() {
            let digest = IdDigest::of(id);
            self.add_to_index(digest);
            self.records.push_back(Seen { digest, sequence, timestamp });
        }
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.records.front().map(|oldest| self.end(oldest).saturating_add(EXPIRE_WITHIN))
    }

    /// Frees expired ids on an idle stream.
    pub(crate) fn handle_timeout(&mut self, now: Timestamp) {
        self.expire(now, EXPIRE_PER_TIMEOUT);
    }

    /// Whether the last checkpoint has a run whose ids have all expired.
    pub(crate) fn has_expired_run(&self) -> bool {
        self.runs
            .front()
            .is_some_and(|last| self.records.front().is_none_or(|oldest| *last < oldest.sequence))
    }

    /// The changes for a checkpoint, by each run's last sequence: `None` for expired runs, then the new ones.
    pub(crate) fn changes(&mut self, last_sequence: u64) -> Vec<(u64, Option<Bytes>)> {
        let mut changes = Vec::new();
        while self.has_expired_run() {
            changes.extend(self.runs.pop_front().map(|last| (last, None)));
        }
        self.records.close();
        for (last, run) in self.runs(self.runs.back().copied().unwrap_or(0), last_sequence) {
            self.runs.push_back(last);
            changes.push((last, Some(run)));
        }
        changes
    }

    /// The ids of the sequences above `after` and up to `up_to`, as runs with their last sequences.
    pub(crate) fn runs(&self, after: u64, up_to: u64) -> Vec<(u64, Bytes)> {
        self.records.runs(self.records.count_up_to(after)..self.records.count_up_to(up_to))
    }

    /// Replaces the ids with those of these runs, of which the oldest comes first. False if one cannot be read.
    pub(crate) fn restore(&mut self, runs: &[&Bytes]) -> bool {
        *self = Self::new(self.window);
        let (is_readable, meter) = (runs.iter().all(|run| self.add_run(run)), Meter::default());
        while !self.index_runs(&meter) {}
        is_readable
    }

    /// Adds the next run to a new window, which is not usable before [`Self::index_runs`]. False if it cannot be read.
    pub(crate) fn add_run(&mut self, run: &Bytes) -> bool {
        if !run.len().is_multiple_of(SEEN_BYTES) {
            return false;
        }
        // After the loss of a checkpoint record, runs can overlap.
        let (newest, all) =
            (self.newest(), run.as_chunks::<SEEN_BYTES>().0.iter().map(|seen| Seen::decode(seen)));
        let known = all.take_while(|seen| seen.sequence <= newest).count();
        self.records.push_run(run.slice(known * SEEN_BYTES..));
        self.runs.push_back(self.newest());
        true
    }

    /// Indexes the ids of the added runs until the meter ends the step. Returns true once none is left.
    pub(crate) fn index_runs(&mut self, meter: &Meter) -> bool {
        while self.index.len() < self.records.len() {
            if self.index.add_bucket_for(self.records.len()) {
                meter.charge(1);
            } else {
                self.add_to_index(self.records.get(self.index.len()).digest);
                meter.charge(INDEX_WORK);
            }
            if meter.is_step_spent() {
                return false;
            }
        }
        true
    }

    fn end(&self, seen: Seen) -> Timestamp {
        seen.timestamp.saturating_add(self.window)
    }

    /// The hash has a random seed, so a client cannot choose ids that share a bucket.
    fn hash(&self, digest: IdDigest) -> u32 {
        self.hasher.hash_one(digest) as u32
    }

    fn position(&self, digest: IdDigest) -> Option<usize> {
        self.index.find(self.hash(digest), |at| self.records.get(at).digest == digest)
    }

    fn add_to_index(&mut self, digest: IdDigest) {
        self.index.push_back(self.hash(digest), self.position(digest));
    }

    fn expire(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            if self.records.front().is_none_or(|oldest| now < self.end(oldest)) {
                return;
            }
            self.records.pop_front();
            self.index.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_nanos(10);

    /// Ids `1`, `2` and so on, with these sequences, at time 100.
    fn filled(count: u64) -> Dedupe {
        let mut dedupe = Dedupe::new(WINDOW);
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
        assert_eq!(dedupe.records.len(), 2);
    }

    #[test]
    fn no_window_remembers_nothing() {
        let mut dedupe = Dedupe::new(Duration::ZERO);
        dedupe.insert(b"a", 1, Timestamp(100));
        assert!(dedupe.find(IdDigest::of(b"a"), Timestamp(100)).is_none() && dedupe.bytes() == 0);
    }

    #[test]
    fn an_idle_window_frees_its_memory() {
        let mut dedupe = filled(1000);
        dedupe.handle_timeout(dedupe.poll_timeout().unwrap());
        assert_eq!((dedupe.bytes(), dedupe.poll_timeout()), (0, None));
    }

    #[test]
    fn a_run_restores_the_ids_up_to_its_sequence() {
        let mut dedupe = filled(3);
        let mut restored = Dedupe::new(WINDOW);
        assert!(restored.restore(&[&dedupe.changes(2).remove(0).1.unwrap()]));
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
        assert_eq!(changes(&mut dedupe, 9), [(3, Some(1)), (7, Some(1))]);
        dedupe.handle_timeout(Timestamp(110));
        assert_eq!(changes(&mut dedupe, 9), [(2, None), (3, None)]);
        dedupe.handle_timeout(Timestamp(115));
        assert_eq!(changes(&mut dedupe, 9), [(7, None)]);
        assert!(!dedupe.restore(&[&Bytes::from_static(&[0; SEEN_BYTES - 1])]));
    }

    #[test]
    fn a_run_has_the_stored_format_and_is_never_copied() {
        let mut dedupe = filled(1);
        let run = dedupe.changes(1).remove(0).1.unwrap();
        assert_eq!(run, [&Sha256::digest(b"1")[..16], &1_u64.to_le_bytes(), &100_i64.to_le_bytes()].concat());
        let mut restored = Dedupe::new(WINDOW);
        assert!(restored.restore(&[&run]));
        assert_eq!([dedupe, restored].map(|own| own.runs(0, 1)[0].1.as_ptr()), [run.as_ptr(); 2]);
    }

    #[test]
    fn overlapping_runs_restore_each_id_once() {
        let (dedupe, mut restored) = (filled(5), Dedupe::new(WINDOW));
        let runs = [(0, 3), (1, 3), (1, 5)].map(|(after, up_to)| dedupe.runs(after, up_to).remove(0).1);
        assert!(restored.restore(&runs.each_ref()));
        assert_eq!((restored.records.len(), restored.find(IdDigest::of(b"4"), Timestamp(100))), (5, Some(4)));
    }

    /// The window grows, slides, and shrinks. Each id has its sequence as its time.
    #[test]
    fn an_id_takes_at_most_44_bytes_at_every_moment_and_answers_are_exact() {
        const IDS: u64 = 300_000;
        /// The unused parts of the first and last chunks and pages.
        const ENDS_BYTES: u64 = 100 << 10;
        let mut dedupe = Dedupe::new(Duration::from_nanos(IDS));
        let check_size = |dedupe: &Dedupe| {
            let (ids, bytes) = (dedupe.records.len() as u64, dedupe.bytes());
            assert!(bytes <= ids * ID_MEMORY_BYTES + ENDS_BYTES, "{bytes} bytes for {ids} ids");
        };
        let last = IDS + IDS / 3;
        for sequence in 1..=last {
            dedupe.insert(&sequence.to_le_bytes(), sequence, Timestamp(sequence.cast_signed()));
            if sequence % 7001 == 0 {
                dedupe.changes(sequence);
            }
            check_size(&dedupe);
        }
        assert!(dedupe.bytes() <= IDS * ID_MEMORY_BYTES);
        for now in (last..=last + IDS).step_by(1000) {
            let time = Timestamp(now.cast_signed());
            dedupe.handle_timeout(time);
            check_size(&dedupe);
            for sequence in (1..last + 9000).step_by(997).chain([now - IDS, now - IDS + 1]) {
                let expected = Some(sequence).filter(|own| *own <= last && now < own + IDS);
                assert_eq!(dedupe.find(IdDigest::of(&sequence.to_le_bytes()), time), expected);
            }
        }
        assert_eq!(dedupe.bytes(), 0);
    }

    #[test]
    fn a_short_window_stays_small() {
        let mut dedupe = Dedupe::new(WINDOW);
        for sequence in 1..5000_u64 {
            dedupe.insert(&sequence.to_le_bytes(), sequence, Timestamp(sequence.cast_signed()));
            assert!(dedupe.bytes() < 2000, "{}", dedupe.bytes());
        }
    }
}
