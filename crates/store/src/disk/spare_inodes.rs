//! Empty files that are deleted when the volume has run out of inodes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{Disk, Open};

/// Enough for the WAL's next segments, and for the temporary copies of the files that a start or a purge
/// replaces.
const COUNT: usize = 8;

#[derive(Debug)]
pub(super) struct SpareInodes {
    dir: PathBuf,
    may_be_incomplete: AtomicBool,
}

impl SpareInodes {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, may_be_incomplete: true.into() }
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        (0..COUNT).map(|number| self.dir.join(format!("spare-{number}")))
    }

    /// Frees one inode. Returns false if none is left.
    pub(super) fn release(&self, disk: &dyn Disk) -> bool {
        let is_released = self.paths().any(|path| disk.remove_file(&path).is_ok());
        self.may_be_incomplete.store(true, Relaxed);
        is_released
    }

    /// Creates the missing files, as far as the volume allows.
    pub(super) fn refill(&self, disk: &dyn Disk) {
        if !self.may_be_incomplete.swap(false, Relaxed) {
            return;
        }
        let exists =
            |path: PathBuf| disk.open(&path, Open::Read).is_ok() || disk.open(&path, Open::Create).is_ok();
        if disk.create_dir_all(&self.dir).is_err() || !self.paths().all(exists) {
            self.may_be_incomplete.store(true, Relaxed);
        }
    }
}
