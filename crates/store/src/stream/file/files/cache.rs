//! The block cache: chunks, indexes and open files of all streams, within one size limit.
//!
//! Most chunks are written once and read once, and the page cache has them anyway. So, as in the 2Q
//! algorithm, a chunk first enters a small *probation* segment. It is admitted to the *main* segment only
//! after repeated misses. Publishing or replaying a stream therefore neither fills the cache nor evicts what
//! other streams use.
//!
//! A store holds on to the chunk and index that it is reading, so it takes the lock once per chunk, not per
//! message.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use hashbrown::HashMap;

use crate::disk::File;
use crate::stream::file::format::index::Index;

/// The weight of an open file, so that the size limit also limits open files: one per 32 KiB.
const FILE_WEIGHT: usize = 32 << 10;
/// The weight of an entry without its content.
const ENTRY_WEIGHT: usize = 128;
/// An entry is dropped if it was not used during this many calls of [`Cache::age`].
const AGES: usize = 5;
/// The probation segment is one part in this many of the cache.
const PROBATION_DIVISOR: usize = 32;
/// It holds a few chunks even in a small cache.
const PROBATION_BYTES_MIN: usize = 1 << 20;
/// A chunk is admitted to the main segment once its misses have cost this much. See [`Miss`].
pub(crate) const ADMISSION_COST: u32 = 16;
/// Misses are remembered for one chunk per this many bytes of cache, so a working set that cannot fit is not
/// admitted.
const BYTES_PER_MISS: usize = 64 << 10;

/// What a reader would read from disk for a chunk that is not cached. The value is its cost.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Miss {
    Part = 1,
    Chunk = 8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Segment {
    Probation,
    Main,
}

/// A cached value.
#[derive(Debug, Clone)]
pub(crate) enum Cached {
    /// The decompressed and decrypted records of a chunk.
    Chunk(Bytes),
    /// Index of a block.
    Index(Arc<Index>),
    /// A verified page of a run.
    Page(Bytes),
    /// Handle of a block's or run's file, for reading.
    File(Arc<dyn File>),
}

impl Cached {
    fn weight(&self) -> usize {
        ENTRY_WEIGHT
            + match self {
                Self::Chunk(bytes) | Self::Page(bytes) => bytes.len(),
                Self::Index(index) => index.memory(),
                Self::File(_) => FILE_WEIGHT,
            }
    }
}

/// A part of a block or run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Part {
    Chunk(u32),
    Index,
    /// By its offset.
    Page(u64),
    File,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Key {
    /// The id from [`Cache::register`].
    pub store: u64,
    pub block: u64,
    pub part: Part,
}

#[derive(Debug)]
struct Entry {
    cached: Cached,
    segment: Segment,
    /// The clock at its last use.
    used: u64,
}

/// The keys of a segment by the clock at their last use, and the weight of their entries.
#[derive(Debug, Default)]
struct Queue {
    keys: BTreeMap<u64, Key>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Entries {
    by_key: HashMap<Key, Entry>,
    /// By [`Segment`].
    queues: [Queue; 2],
    /// The cost of recent misses of chunks that have not been admitted.
    misses: HashMap<Key, u32>,
    clock: u64,
    /// The clock at the last [`AGES`] calls of [`Cache::age`], oldest first.
    ages: VecDeque<u64>,
    stores: u64,
}

/// Chunks, indexes and open files of streams. The least recently used are evicted first.
#[derive(Debug)]
pub struct Cache {
    bytes_max: AtomicUsize,
    entries: Mutex<Entries>,
    /// Changed under the lock.
    needs_aging: AtomicBool,
}

impl Cache {
    /// A cache that holds at most this many bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max: AtomicUsize::new(bytes_max), entries: Mutex::default(), needs_aging: false.into() }
    }

    /// The size limit.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.load(Relaxed)
    }

    /// Changes the size limit, and evicts down to it at once.
    pub fn resize(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Relaxed);
        self.lock().shrink(bytes_max);
    }

    /// The current size.
    pub fn bytes(&self) -> usize {
        self.lock().bytes()
    }

    /// Whether [`Self::age`] may have entries left to drop. It takes no lock.
    pub fn needs_aging(&self) -> bool {
        self.needs_aging.load(Relaxed)
    }

    /// Drops the entries that were not used during the last five calls. Calling this periodically frees the
    /// memory of idle streams.
    pub fn age(&self) {
        let mut entries = self.lock();
        let clock = entries.clock;
        entries.ages.push_back(clock);
        if entries.ages.len() <= AGES {
            return;
        }
        let Some(end) = entries.ages.pop_front() else { return };
        let unused = entries.queues.iter().flat_map(|queue| queue.keys.range(..=end));
        let unused: Vec<Key> = unused.map(|(_, key)| *key).collect();
        let dropped: Vec<Entry> = unused.into_iter().filter_map(|key| entries.remove(key)).collect();
        if entries.by_key.is_empty() {
            entries.misses = HashMap::new();
            self.needs_aging.store(false, Relaxed);
        }
        // Freeing takes time, so it happens outside the lock.
        drop(entries);
        drop(dropped);
    }

    /// The current size of chunks, indexes and open files.
    pub fn bytes_by_part(&self) -> [(&'static str, usize); 3] {
        let entries = self.lock();
        let (mut messages, mut indexes, mut files) = (0, 0, 0);
        for Entry { cached, .. } in entries.by_key.values() {
            let sum = match cached {
                Cached::Chunk(_) => &mut messages,
                Cached::Index(_) | Cached::Page(_) => &mut indexes,
                Cached::File(_) => &mut files,
            };
            *sum += cached.weight();
        }
        [("messages", messages), ("indexes", indexes), ("files", files)]
    }

    // Entries are replaced whole, so a panic elsewhere leaves nothing half done.
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an id for a store that uses the cache.
    pub(crate) fn register(&self) -> u64 {
        let mut entries = self.lock();
        entries.stores += 1;
        entries.stores
    }

    pub(crate) fn get(&self, key: Key) -> Option<Cached> {
        let mut entries = self.lock();
        entries.clock += 1;
        let Entries { by_key, queues, clock, .. } = &mut *entries;
        let entry = by_key.get_mut(&key)?;
        let keys = &mut queues[entry.segment as usize].keys;
        keys.remove(&entry.used);
        entry.used = *clock;
        keys.insert(*clock, key);
        Some(entry.cached.clone())
    }

    /// Records a miss of a chunk, and returns the segment that it has earned.
    pub(crate) fn miss(&self, key: Key, miss: Miss) -> Segment {
        let misses = &mut self.lock().misses;
        if misses.len() > self.bytes_max() / BYTES_PER_MISS {
            misses.clear();
        }
        let cost = misses.entry(key).or_default();
        *cost += miss as u32;
        if *cost < ADMISSION_COST {
            return Segment::Probation;
        }
        misses.remove(&key);
        Segment::Main
    }

    /// Forgets the misses of a chunk that is not even in the page cache. Its reader's retry is no second use.
    pub(crate) fn forget_misses(&self, key: Key) {
        self.lock().misses.remove(&key);
    }

    /// Caches a chunk on probation, or anything else in the main segment.
    pub(crate) fn put(&self, key: Key, cached: Cached) {
        let segment = if matches!(cached, Cached::Chunk(_)) { Segment::Probation } else { Segment::Main };
        self.put_in(segment, key, cached);
    }

    /// Caches a value in a segment. One that is in the main segment stays there.
    pub(crate) fn put_in(&self, segment: Segment, key: Key, cached: Cached) {
        let (weight, bytes_max) = (cached.weight(), self.bytes_max());
        if weight > if segment == Segment::Main { bytes_max } else { probation_bytes_max(bytes_max) } {
            return;
        }
        let mut entries = self.lock();
        let was_main = entries.remove(key).is_some_and(|old| old.segment == Segment::Main);
        let segment = if was_main { Segment::Main } else { segment };
        entries.clock += 1;
        let used = entries.clock;
        entries.by_key.insert(key, Entry { cached, segment, used });
        let queue = &mut entries.queues[segment as usize];
        queue.keys.insert(used, key);
        queue.bytes += weight;
        self.needs_aging.store(true, Relaxed);
        entries.shrink(bytes_max);
    }

    /// Drops all open files. Returns whether there were any.
    pub(crate) fn close_files(&self) -> bool {
        let mut entries = self.lock();
        let keys = Vec::from_iter(entries.by_key.keys().copied().filter(|key| key.part == Part::File));
        keys.into_iter().filter_map(|key| entries.remove(key)).count() > 0
    }

    /// Drops the entries of a removed block.
    pub(crate) fn forget(&self, store: u64, block: u64, chunks: u32) {
        let mut entries = self.lock();
        for part in [Part::Index, Part::File].into_iter().chain((0..chunks).map(Part::Chunk)) {
            entries.remove(Key { store, block, part });
        }
    }
}

fn probation_bytes_max(bytes_max: usize) -> usize {
    (bytes_max / PROBATION_DIVISOR).max(PROBATION_BYTES_MIN).min(bytes_max)
}

impl Entries {
    fn bytes(&self) -> usize {
        self.queues.iter().map(|queue| queue.bytes).sum()
    }

    /// Evicts the least recently used entries until the probation segment and the whole cache fit their
    /// limits.
    fn shrink(&mut self, bytes_max: usize) {
        loop {
            let [probation, main] = &self.queues;
            let oldest = if probation.bytes > probation_bytes_max(bytes_max) {
                probation.keys.first_key_value()
            } else if self.bytes() > bytes_max {
                [probation, main].into_iter().filter_map(|queue| queue.keys.first_key_value()).min()
            } else {
                None
            };
            let Some((_, &key)) = oldest else { return };
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let entry = self.by_key.remove(&key)?;
        let queue = &mut self.queues[entry.segment as usize];
        queue.keys.remove(&entry.used);
        queue.bytes -= entry.cached.weight();
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(chunk: u32) -> Key {
        Key { store: 1, block: 1, part: Part::Chunk(chunk) }
    }

    #[test]
    fn least_recently_used_goes_first_and_the_bound_holds() {
        let each = 1000 - ENTRY_WEIGHT;
        let cache = Cache::new(3000);
        for chunk in 0..3 {
            cache.put(key(chunk), Cached::Chunk(Bytes::from(vec![0; each])));
        }
        assert_eq!(cache.bytes(), 3000);
        assert_eq!(cache.bytes_by_part(), [("messages", 3000), ("indexes", 0), ("files", 0)]);
        assert!(cache.get(key(0)).is_some());
        cache.put(key(3), Cached::Chunk(Bytes::from_static(b"x")));
        assert!(cache.get(key(1)).is_none() && cache.get(key(0)).is_some() && cache.get(key(2)).is_some());
        cache.put(key(4), Cached::Chunk(Bytes::from(vec![0; 3001])));
        assert!(cache.get(key(4)).is_none() && cache.bytes() <= 3000);
        cache.resize(1000);
        assert!(cache.get(key(2)).is_some() && cache.bytes() <= 1000);
        cache.put(key(5), Cached::Chunk(Bytes::from(vec![0; each + 1])));
        assert!(cache.get(key(5)).is_none());
        cache.resize(2000);
        cache.put(key(5), Cached::Chunk(Bytes::from(vec![0; each + 1])));
        assert!(cache.get(key(5)).is_some());
        cache.forget(1, 1, 6);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn entries_unused_for_five_ages_are_dropped() {
        let cache = Cache::new(100_000);
        cache.put(key(0), Cached::Chunk(Bytes::from_static(b"used")));
        cache.put(key(1), Cached::Chunk(Bytes::from_static(b"not used")));
        for _ in 0..AGES {
            cache.age();
            assert!(cache.get(key(0)).is_some());
        }
        assert_eq!(cache.bytes(), 2 * ENTRY_WEIGHT + 12);
        cache.age();
        assert!(cache.get(key(1)).is_none());
        for _ in 0..AGES {
            assert_eq!(cache.bytes(), ENTRY_WEIGHT + 4);
            cache.age();
        }
        cache.age();
        assert_eq!(cache.bytes(), 0);
        cache.put(key(1), Cached::Chunk(Bytes::from_static(b"new")));
        cache.age();
        assert!(cache.get(key(1)).is_some());
    }
}
