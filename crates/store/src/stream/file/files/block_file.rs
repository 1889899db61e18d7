//! A block's file while it is written, and the background write-back of such files.
//!
//! Left alone, dirty pages pile up until a checkpoint syncs them all at once, and WAL syncs queue behind that
//! burst. Write-back syncs each file after a small amount instead, one file at a time.
//!
//! A store keeps such a file until its next checkpoint. If descriptors run out before that, the file is synced and
//! closed, and the next write opens it again.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use crate::disk::{self, Disk, File, Open};

/// With more files than this, each is written back after a smaller amount, so that the total stays the same.
const FULL_SHARES: u64 = 8;

/// A file that several threads may sync. The kernel reports a failed write to one sync only, so this handle
/// repeats the error to every later caller.
#[derive(Debug)]
pub(crate) struct BlockFile {
    disk: Arc<dyn Disk>,
    /// `None` after [`Self::close`]. Each operation holds the read lock.
    file: RwLock<Option<Arc<dyn File>>>,
    path: PathBuf,
    /// Bytes written since the last sync began.
    dirty_bytes: AtomicU64,
    /// Shared by all files of a server, and so counts them.
    siblings: Arc<()>,
    is_queued: AtomicBool,
    is_name_synced: AtomicBool,
    /// Locked during a sync.
    failure: Mutex<Option<(io::ErrorKind, String)>>,
}

impl BlockFile {
    /// Runs an operation on the open file.
    fn with<T>(&self, operation: impl FnOnce(&dyn File) -> disk::Result<T>) -> disk::Result<T> {
        loop {
            if let Some(file) = &*self.file.read().unwrap_or_else(PoisonError::into_inner) {
                return operation(&**file);
            }
            let file = self.disk.open(&self.path, Open::Write)?;
            self.file.write().unwrap_or_else(PoisonError::into_inner).get_or_insert(file);
        }
    }

    /// Syncs the file and closes its descriptor, unless it is in use. Returns whether it did.
    fn close(&self) -> bool {
        // The caller may be this file's own user, so nothing here waits for a lock.
        let (Ok(mut failure), Ok(mut file)) = (self.failure.try_lock(), self.file.try_write()) else {
            return false;
        };
        let Some(file) = file.take() else { return false };
        if self.dirty_bytes.swap(0, SeqCst) > 0
            && let Err(error) = file.sync()
        {
            failure.get_or_insert_with(|| (error.source.kind(), error.source.to_string()));
        }
        true
    }

    /// Whether the file is due for write-back, if a single one would be after `bytes`.
    pub(crate) fn is_due(&self, bytes: u64) -> bool {
        let files = Arc::strong_count(&self.siblings) as u64;
        self.dirty_bytes.load(SeqCst) * files.max(FULL_SHARES) >= bytes * FULL_SHARES
    }

    /// Calls `sync` to make the file's name durable, unless that has been done.
    pub(crate) fn sync_name(&self, sync: impl FnOnce() -> disk::Result<()>) -> disk::Result<()> {
        if !self.is_name_synced.load(SeqCst) {
            self.run_sync(sync)?;
            self.is_name_synced.store(true, SeqCst);
        }
        Ok(())
    }

    /// Runs a sync that the file's durability depends on, unless an earlier one has failed.
    fn run_sync(&self, sync: impl FnOnce() -> disk::Result<()>) -> disk::Result<()> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((kind, reason)) = &*failure {
            return Err(disk::Error::new(
                disk::Action::Sync,
                &self.path,
                io::Error::new(*kind, reason.clone()),
            ));
        }
        let result = sync();
        if let Some(error) = result.as_ref().err().filter(|error| !error.is_transient()) {
            *failure = Some((error.source.kind(), error.source.to_string()));
        }
        result
    }
}

impl File for BlockFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> disk::Result<usize> {
        self.with(|file| file.read_at(buffer, offset))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> disk::Result<()> {
        self.with(|file| {
            let result = file.write_at(bytes, offset);
            self.dirty_bytes.fetch_add(bytes.len() as u64, SeqCst);
            result
        })
    }

    fn sync(&self) -> disk::Result<()> {
        // A file with dirty bytes is open.
        self.run_sync(|| {
            if self.dirty_bytes.swap(0, SeqCst) == 0 { Ok(()) } else { self.with(|file| file.sync()) }
        })
    }

    fn set_len(&self, len: u64) -> disk::Result<()> {
        self.with(|file| {
            let result = file.set_len(len);
            self.dirty_bytes.fetch_add(1, SeqCst);
            result
        })
    }

    fn allocate(&self, len: u64) -> disk::Result<()> {
        self.with(|file| file.allocate(len))
    }

    fn len(&self) -> disk::Result<u64> {
        self.with(|file| file.len())
    }
}

/// The block files that one server is writing, and their background syncs.
#[derive(Debug, Default)]
pub struct WriteBack {
    /// All of them, in the order in which they are closed.
    tracked: Mutex<VecDeque<Weak<BlockFile>>>,
    siblings: Arc<()>,
    /// The next job closes all of them.
    closes_all: AtomicBool,
    /// Those due for write-back, each at most once. A file that its store has closed meanwhile needs nothing more.
    files: Mutex<Vec<Weak<BlockFile>>>,
    has_files: AtomicBool,
    is_running: AtomicBool,
}

impl WriteBack {
    /// Takes over a block's file that is open for writing.
    pub(crate) fn track(&self, disk: Arc<dyn Disk>, file: Arc<dyn File>, path: PathBuf) -> Arc<BlockFile> {
        let (dirty_bytes, is_queued, is_name_synced, failure) = Default::default();
        let (file, siblings) = (RwLock::new(Some(file)), Arc::clone(&self.siblings));
        let file = Arc::new(BlockFile {
            disk,
            file,
            path,
            dirty_bytes,
            siblings,
            is_queued,
            is_name_synced,
            failure,
        });
        let mut tracked = self.tracked.lock().unwrap_or_else(PoisonError::into_inner);
        if tracked.len() == tracked.capacity() {
            tracked.retain(|file| file.strong_count() > 0);
            // Without spare room, every call would scan the list.
            let len = tracked.len();
            tracked.reserve(len);
        }
        tracked.push_back(Arc::downgrade(&file));
        file
    }

    /// Closes up to `count` files now, and the rest with the next job. Returns whether it closed any.
    pub(crate) fn release_descriptors(&self, count: usize) -> bool {
        self.closes_all.store(true, SeqCst);
        self.has_files.store(true, SeqCst);
        self.close(count) > 0
    }

    fn close(&self, count: usize) -> usize {
        let tracked = || self.tracked.lock().unwrap_or_else(PoisonError::into_inner);
        let next = |_| {
            let mut tracked = tracked();
            let file = tracked.pop_front()?.upgrade()?;
            tracked.push_back(Arc::downgrade(&file));
            Some(file)
        };
        let len = tracked().len();
        (0..len).filter_map(next).filter(|file| file.close()).take(count).count()
    }

    pub(crate) fn queue(&self, file: &Arc<BlockFile>) {
        if !file.is_queued.swap(true, SeqCst) {
            let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
            if files.len() == files.capacity() {
                files.retain(|file| file.strong_count() > 0);
            }
            files.push(Arc::downgrade(file));
            self.has_files.store(true, SeqCst);
        }
    }

    /// A job that syncs the queued files, unless there are none or the previous job is still running.
    #[inline]
    pub fn take_job(self: &Arc<Self>) -> Option<impl FnOnce() + Send + use<>> {
        if !self.has_files.load(SeqCst) || self.is_running.swap(true, SeqCst) {
            return None;
        }
        let this = Arc::clone(self);
        Some(move || this.run())
    }

    fn run(&self) {
        self.has_files.store(false, SeqCst);
        let files = std::mem::take(&mut *self.files.lock().unwrap_or_else(PoisonError::into_inner));
        for file in files.iter().filter_map(Weak::upgrade) {
            file.is_queued.store(false, SeqCst);
            // The file keeps the error for its stream's next checkpoint.
            let _ = file.sync();
        }
        if self.closes_all.swap(false, SeqCst) {
            self.close(usize::MAX);
        }
        self.is_running.store(false, SeqCst);
    }
}
