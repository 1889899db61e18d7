//! A disk that keeps space in reserve, so that a full volume still allows recovery, purges and deletes.
//!
//! The reserve is a preallocated file. When an operation fails for lack of space, the file shrinks and the
//! operation is repeated. Syncs are never repeated. The last quarter is kept for the WAL, which logs every
//! deletion. Checkpoints may use half of that quarter, because blocks are freed only after a checkpoint. The
//! very end is released only during a start, which has to create a WAL segment. On a file system that cannot
//! preallocate, the reserve is written out as zeros, which has no effect if they are compressed.
//!
//! A few inodes are reserved too, for every file except those that hold messages.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use super::spare_inodes::SpareInodes;
use super::{Disk, File, Open, Result};

/// The name of a stream's checkpoint file, without the extension of its temporary copy.
const CHECKPOINT: &str = "checkpoint";
/// The reserve is released in this many steps.
const STEPS: u64 = 32;
/// The last step is released in pieces of this size, so that it lasts for many starts.
const START_BYTES: u64 = 8 << 10;

/// A [`Disk`] with reserved space. Clones share the reserve.
#[derive(Debug, Clone)]
pub struct ReserveDisk(Arc<Reserve>);

#[derive(Debug)]
struct Reserve {
    disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    path: PathBuf,
    wal_dir: PathBuf,
    bytes_max: u64,
    /// The current size of the file.
    bytes: Mutex<u64>,
    is_in_use: AtomicBool,
    /// There has been no refill yet.
    is_starting: AtomicBool,
    inodes: SpareInodes,
}

impl ReserveDisk {
    /// Opens or creates the reserve file at `path`. [`Self::refill`] grows it to `bytes_max`.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf, wal_dir: PathBuf, bytes_max: u64) -> Result<Self> {
        let file = match disk.open(&path, Open::Write) {
            Err(error) if error.is_not_found() => disk.open(&path, Open::Create),
            opened => opened,
        }?;
        let bytes = Mutex::new(file.len()?);
        // A copy of the store may have made the file sparse, so the first refill always allocates.
        let is_in_use = AtomicBool::new(true);
        Ok(Self(Arc::new(Reserve {
            disk,
            file,
            inodes: SpareInodes::new(path.with_extension("inodes")),
            path,
            wal_dir,
            bytes_max,
            bytes,
            is_in_use,
            is_starting: true.into(),
        })))
    }

    /// Whether the reserve needs a [`Self::refill`].
    pub fn is_in_use(&self) -> bool {
        self.0.is_in_use.load(Relaxed)
    }

    /// The part of the reserve that may be spent on messages. The rest is for deleting them.
    pub fn spendable_bytes(&self) -> u64 {
        self.0.bytes.lock().unwrap_or_else(PoisonError::into_inner).saturating_sub(self.0.bytes_max / 8)
    }

    /// Restores the reserve if that leaves `free_min` bytes free. Returns false if the volume is too full.
    pub fn refill(&self, free_min: u64) -> bool {
        let Reserve { disk, file, path, bytes_max, .. } = &*self.0;
        self.0.is_starting.store(false, Relaxed);
        let mut bytes = self.0.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let needed = free_min + bytes_max.saturating_sub(*bytes);
        if matches!(disk.free_space(path), Ok(Some(free)) if free < needed) {
            return false;
        }
        if self.is_in_use() {
            // The length comes first: shrinking the file then also frees a partial allocation.
            let grown = file.set_len(*bytes_max).inspect(|()| *bytes = *bytes_max);
            if grown.and_then(|()| file.allocate(*bytes_max)).is_err_and(|error| error.is_full()) {
                return false;
            }
            self.0.is_in_use.store(false, Relaxed);
        }
        self.0.inodes.refill(&**disk);
        true
    }
}

impl Reserve {
    /// The part of the reserve that operations on `path` must leave.
    fn floor(&self, path: &Path) -> u64 {
        if path.starts_with(&self.wal_dir) {
            0
        } else if path.file_stem().is_some_and(|name| name == CHECKPOINT) {
            self.bytes_max / 8
        } else {
            self.bytes_max / 4
        }
    }

    fn retry<T>(&self, floor: u64, operation: impl Fn() -> Result<T>) -> Result<T> {
        retry_while_full(operation, || self.release(floor))
    }

    /// Opens a file for writing. Files that hold no messages may use a spare inode.
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        let floor = self.floor(path);
        let may_take_inode = floor < self.bytes_max / 4 || path.parent() == self.path.parent();
        retry_while_full(
            || self.disk.open(path, how),
            || self.release(floor) || (may_take_inode && self.inodes.release(&*self.disk)),
        )
    }

    fn release(&self, floor: u64) -> bool {
        let mut bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_in_use.store(true, Relaxed);
        let step = self.bytes_max.div_ceil(STEPS);
        let rest = if *bytes <= step && self.is_starting.load(Relaxed) {
            bytes.saturating_sub(START_BYTES).max(floor)
        } else {
            bytes.saturating_sub(step).max(floor).max(step)
        };
        if rest >= *bytes || self.file.set_len(rest).is_err() {
            return false;
        }
        *bytes = rest;
        // Journaling file systems reuse blocks only after the truncation has committed.
        self.file.sync().is_ok()
    }
}

/// Repeats an operation that lacks space, as long as `make_room` frees some.
fn retry_while_full<T>(operation: impl Fn() -> Result<T>, make_room: impl Fn() -> bool) -> Result<T> {
    loop {
        match operation() {
            Err(error) if error.is_full() && make_room() => {}
            result => return result,
        }
    }
}

impl Disk for ReserveDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        if how == Open::Read {
            return self.0.disk.open(path, how);
        }
        let (file, floor) = (self.0.open(path, how)?, self.0.floor(path));
        Ok(Arc::new(ReserveFile { file, reserve: Arc::clone(&self.0), floor }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.0.retry(self.0.floor(path), || self.0.disk.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> Result<Vec<String>> {
        self.0.disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.0.retry(self.0.floor(to), || self.0.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> Result<()> {
        self.0.retry(0, || self.0.disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.0.retry(0, || self.0.disk.remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.0.disk.sync_dir(path)
    }

    fn free_space(&self, path: &Path) -> Result<Option<u64>> {
        self.0.disk.free_space(path)
    }
}

#[derive(Debug)]
struct ReserveFile {
    file: Arc<dyn File>,
    reserve: Arc<Reserve>,
    floor: u64,
}

impl File for ReserveFile {
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>> {
        self.file.read_cached(buffer, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.reserve.retry(self.floor, || self.file.write_at(bytes, offset))
    }

    fn sync(&self) -> Result<()> {
        self.file.sync()
    }

    fn write_out(&self, range: Range<u64>) -> Result<()> {
        self.file.write_out(range)
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.reserve.retry(self.floor, || self.file.set_len(len))
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.file.allocate(len)
    }

    fn len(&self) -> Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::fault::{ENOSPC, Effect, FaultDisk, Operation, Rule};

    fn volume() -> (FaultDisk, ReserveDisk) {
        let volume = FaultDisk::new(1);
        volume.set_capacity(Some(1000));
        let disk = ReserveDisk::new(Arc::new(volume.clone()), "/reserve".into(), "/wal".into(), 400).unwrap();
        assert!(disk.refill(600) && !disk.refill(601) && !disk.is_in_use());
        (volume, disk)
    }

    #[test]
    fn writes_draw_on_the_reserve_and_its_last_quarter_is_for_the_wal() {
        let (volume, disk) = volume();
        let [block, wal] = ["/block", "/wal"].map(|path| disk.open(Path::new(path), Open::Create).unwrap());
        block.write_at(&[1; 900], 0).unwrap();
        assert!(block.write_at(&[1], 900).unwrap_err().is_full());
        wal.write_at(&[1; 87], 0).unwrap();
        assert!(wal.write_at(&[1], 87).unwrap_err().is_full());
        assert!(disk.is_in_use() && !disk.refill(0));
        block.set_len(0).unwrap();
        assert!(disk.refill(500));
        assert_eq!(volume.used(), 487);
    }

    #[test]
    fn the_wal_has_room_at_each_of_many_starts() {
        let volume = FaultDisk::new(1);
        volume.set_capacity(Some(4 << 20));
        for start in 0..16 {
            let disk = ReserveDisk::new(Arc::new(volume.clone()), "/reserve".into(), "/wal".into(), 4 << 20)
                .unwrap();
            if start == 0 {
                assert!(disk.refill(0));
            }
            let wal =
                disk.open(Path::new("/wal"), if start == 0 { Open::Create } else { Open::Write }).unwrap();
            let append = || wal.write_at(&[1; 4096], wal.len().unwrap());
            append().unwrap();
            assert!(!disk.refill(0));
            while append().is_ok() {}
        }
    }

    #[test]
    fn a_checkpoint_can_be_written_when_blocks_cannot() {
        let (_, disk) = volume();
        let [block, checkpoint] =
            ["/1.blk", "/checkpoint.new"].map(|path| disk.open(Path::new(path), Open::Create).unwrap());
        assert!(block.write_at(&[1; 900], 0).is_ok() && block.write_at(&[1], 900).is_err());
        assert!(checkpoint.write_at(&[1; 50], 0).is_ok() && checkpoint.write_at(&[1], 50).is_err());
    }

    #[test]
    fn a_failed_sync_is_not_repeated() {
        let (volume, disk) = volume();
        let file = disk.open(Path::new("/wal"), Open::Create).unwrap();
        volume.inject(Rule::new(Operation::Sync, Effect::Fail(ENOSPC)).once());
        assert!(!file.sync().unwrap_err().is_transient());
    }
}
