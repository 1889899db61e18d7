//! A disk that misreports what is on stable storage.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use store::disk::fault::{EIO, Effect, FaultDisk, Operation, Rule};
use store::disk::{Disk, File, Open, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    SyncIgnored(&'static str),
    SyncRetried,
    KeysKept,
    SegmentsLeaked,
}

#[derive(Debug)]
pub(super) struct BrokenDisk {
    pub(super) inner: FaultDisk,
    pub(super) defect: Defect,
    /// Syncs are correct while this is false.
    pub(super) is_active: Arc<AtomicBool>,
}

/// A file whose syncs are skipped or retried.
#[derive(Debug)]
struct BrokenFile {
    inner: Arc<dyn File>,
    /// The disk on which each sync fails once. `None` if syncs are skipped.
    flaky_disk: Option<FaultDisk>,
    is_active: Arc<AtomicBool>,
}

impl File for BrokenFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.inner.write_at(bytes, offset)
    }

    fn sync(&self) -> Result<()> {
        if !self.is_active.load(Relaxed) {
            return self.inner.sync();
        }
        let Some(disk) = &self.flaky_disk else { return Ok(()) };
        disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).once());
        self.inner.sync().or_else(|_| self.inner.sync())
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.inner.allocate(len)
    }

    fn len(&self) -> Result<u64> {
        self.inner.len()
    }
}

impl Disk for BrokenDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        let (inner, is_active) = (self.inner.open(path, how)?, Arc::clone(&self.is_active));
        Ok(match self.defect {
            Defect::SyncIgnored(part) if path.to_string_lossy().contains(part) => {
                Arc::new(BrokenFile { inner, flaky_disk: None, is_active })
            }
            Defect::SyncRetried if path.extension().is_some_and(|extension| extension == "blk") => {
                Arc::new(BrokenFile { inner, flaky_disk: Some(self.inner.clone()), is_active })
            }
            _ => inner,
        })
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<String>> {
        self.inner.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        if self.defect == Defect::KeysKept && to.ends_with("key") && self.inner.open(to, Open::Read).is_ok() {
            return Ok(());
        }
        if self.defect == Defect::SegmentsLeaked
            && to.to_string_lossy().contains("/spare-")
            && let Some((store, name)) = from.ancestors().nth(2).zip(from.file_name())
        {
            // The disk may be failing, or have the file already.
            let _ = self.inner.open(&store.join(name), Open::Create);
        }
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.inner.sync_dir(path)
    }

    fn free_space(&self, path: &Path) -> Result<Option<u64>> {
        self.inner.free_space(path)
    }
}
