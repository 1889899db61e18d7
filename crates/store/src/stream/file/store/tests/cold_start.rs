//! A start does not wait for the volume at each page of a run, and loads nothing in vain.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::Timestamp;
use crate::disk::fault::FaultDisk;
use crate::disk::{Disk, File, Open, Result};
use crate::stream::{Append, Cache, Expiry, FileOptions, FileStore, StreamStore};

/// What a start has done with its runs.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    /// Reads of bytes that were neither prefetched nor read before.
    waits: usize,
    /// Prefetched bytes that are not read yet, now and at most.
    ahead: usize,
    ahead_max: usize,
}

/// A disk, or one of its runs, whose page cache begins empty.
#[derive(Debug)]
struct Cold<T> {
    inner: T,
    counts: Arc<Mutex<Counts>>,
    /// The offsets of a run's prefetched bytes, and of those that were read.
    offsets: Mutex<[BTreeSet<u64>; 2]>,
}

impl File for Cold<Arc<dyn File>> {
    fn prefetch(&self, range: Range<u64>) {
        let ([prefetched, _], counts) =
            (&mut *self.offsets.lock().unwrap(), &mut *self.counts.lock().unwrap());
        counts.ahead += range.filter(|at| prefetched.insert(*at)).count();
        counts.ahead_max = counts.ahead_max.max(counts.ahead);
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let ([prefetched, read], counts) =
            (&mut *self.offsets.lock().unwrap(), &mut *self.counts.lock().unwrap());
        let new = Vec::from_iter((offset..offset + buffer.len() as u64).filter(|at| read.insert(*at)));
        let loaded = new.iter().filter(|at| prefetched.contains(at)).count();
        counts.waits += usize::from(loaded < new.len());
        counts.ahead -= loaded;
        self.inner.read_at(buffer, offset)
    }
    fn len(&self) -> Result<u64> {
        self.inner.len()
    }
    fn write_at(&self, _: &[u8], _: u64) -> Result<()> {
        unreachable!()
    }
    fn sync(&self) -> Result<()> {
        unreachable!()
    }
    fn set_len(&self, _: u64) -> Result<()> {
        unreachable!()
    }
    fn allocate(&self, _: u64) -> Result<()> {
        unreachable!()
    }
}

impl Disk for Cold<FaultDisk> {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        let inner = self.inner.open(path, how)?;
        if path.extension().is_none_or(|own| own != "run") {
            return Ok(inner);
        }
        Ok(Arc::new(Cold { inner, counts: Arc::clone(&self.counts), offsets: Mutex::default() }))
    }
    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> Result<Vec<String>> {
        self.inner.list(path)
    }
    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.inner.sync_dir(path)
    }
    fn free_space(&self, path: &Path) -> Result<Option<u64>> {
        self.inner.free_space(path)
    }
    fn rename(&self, _: &Path, _: &Path) -> Result<()> {
        unreachable!()
    }
    fn remove_file(&self, _: &Path) -> Result<()> {
        unreachable!()
    }
    fn remove_dir_all(&self, _: &Path) -> Result<()> {
        unreachable!()
    }
}

/// Starts a store with two runs, in each of which every subject occurs.
fn start(subjects: u64) -> Counts {
    let open = |disk: Arc<dyn Disk>| {
        let options = FileOptions { block_bytes: 64 << 10, ..FileOptions::new(1, Arc::new(Cache::new(0))) };
        FileStore::open(disk, Path::new("/s"), options).unwrap().0
    };
    let disk = FaultDisk::new(1);
    let mut store = open(Arc::new(disk.clone()));
    store.plan_indexing();
    for sequence in 1..=13_000 {
        let (timestamp, subject, expiry) =
            (Timestamp(1), format!("device.{:04}", sequence % subjects), Expiry::MaxAge);
        let subject = subject.as_bytes();
        store.append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry }).unwrap();
    }
    while store.wants_checkpoint() {
        super::checkpoint(&mut store, 1);
    }
    assert_eq!(store.blocks.list.iter().filter(|block| block.member().is_some()).count(), 8);
    let counts = Arc::default();
    let store = open(Arc::new(Cold { inner: disk, counts: Arc::clone(&counts), offsets: Mutex::default() }));
    assert_eq!((store.messages, store.subjects.len() as u64), (13_000, subjects));
    *counts.lock().unwrap()
}

#[test]
fn ten_times_the_subjects_cause_no_more_waits_and_no_unused_reads() {
    let (few, many) = (start(600), start(6000));
    // Each run has a footer, a header and a root.
    assert_eq!((few.waits, many.waits), (6, 6));
    assert_eq!((few.ahead, many.ahead), (0, 0));
    assert!(many.ahead_max <= 8 << 10, "{many:?}");
}
