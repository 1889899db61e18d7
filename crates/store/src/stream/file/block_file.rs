//! A block's file while it is written, and the background write-back of such files.
//!
//! Left alone, dirty pages pile up until a checkpoint syncs them all at once, and WAL syncs queue behind that
//! burst. Write-back syncs each file after a small amount instead, one file at a time.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::disk::{self, File};

/// A file that several threads may sync. The kernel reports a failed write to one sync only, so this handle
/// repeats the error to every later caller.
#[derive(Debug)]
pub(super) struct BlockFile {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Bytes written since the last sync began.
    dirty_bytes: AtomicU64,
    is_queued: AtomicBool,
    is_name_synced: AtomicBool,
    /// Locked during a sync.
    failure: Mutex<Option<(io::ErrorKind, String)>>,
}

impl BlockFile {
    pub(super) fn new(file: Arc<dyn File>, path: PathBuf) -> Arc<Self> {
        let (dirty_bytes, is_queued, is_name_synced, failure) = Default::default();
        Arc::new(Self { file, path, dirty_bytes, is_queued, is_name_synced, failure })
    }

    pub(super) fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes.load(SeqCst)
    }

    /// Calls `sync` to make the file's name durable, unless that has been done.
    pub(super) fn sync_name(&self, sync: impl FnOnce() -> disk::Result<()>) -> disk::Result<()> {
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
            return Err(disk::Error::new("sync", &self.path, io::Error::new(*kind, reason.clone())));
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
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> disk::Result<()> {
        let result = self.file.write_at(bytes, offset);
        self.dirty_bytes.fetch_add(bytes.len() as u64, SeqCst);
        result
    }

    fn sync(&self) -> disk::Result<()> {
        self.run_sync(|| if self.dirty_bytes.swap(0, SeqCst) == 0 { Ok(()) } else { self.file.sync() })
    }

    fn set_len(&self, len: u64) -> disk::Result<()> {
        let result = self.file.set_len(len);
        self.dirty_bytes.fetch_add(1, SeqCst);
        result
    }

    fn allocate(&self, len: u64) -> disk::Result<()> {
        self.file.allocate(len)
    }

    fn len(&self) -> disk::Result<u64> {
        self.file.len()
    }
}

/// The block files of one server that are due for write-back. Each is queued at most once.
#[derive(Debug, Default)]
pub struct WriteBack {
    /// A file that its store has closed meanwhile needs nothing more.
    files: Mutex<Vec<Weak<BlockFile>>>,
    has_files: AtomicBool,
    is_running: AtomicBool,
}

impl WriteBack {
    pub(super) fn queue(&self, file: &Arc<BlockFile>) {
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
        self.is_running.store(false, SeqCst);
    }
}
