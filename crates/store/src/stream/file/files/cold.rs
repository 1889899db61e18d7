//! Reads that would wait for the device. Another thread loads their bytes into the page cache, and the reader tries again.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use crate::buffer::zeroed;
use crate::disk::{Disk, File, Open};

/// A commit that arrives during a long read waits behind at most one piece of it.
const PIECE_BYTES: usize = 256 << 10;

/// What a query waits for.
#[derive(Debug)]
pub struct ColdRead {
    is_done: AtomicBool,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The kernel reads ahead for each handle, so the reader's is used while it is open.
    file: Weak<dyn File>,
    range: Range<u64>,
}

impl ColdRead {
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        path: PathBuf,
        file: &Arc<dyn File>,
        range: Range<u64>,
    ) -> Arc<Self> {
        let (disk, file) = (Arc::clone(disk), Arc::downgrade(file));
        Arc::new(Self { is_done: false.into(), disk, path, file, range })
    }

    /// Loads the bytes, on any thread. The reader meets any error again, and reports it.
    pub fn run(&self) {
        let Self { disk, path, file, range, .. } = self;
        if let Ok(file) = file.upgrade().map_or_else(|| disk.open(path, Open::Read), Ok) {
            let _ = range.clone().step_by(PIECE_BYTES).try_for_each(|at| {
                file.read_at(&mut zeroed(PIECE_BYTES.min((range.end - at) as usize)), at).map(drop)
            });
        }
        self.is_done.store(true, SeqCst);
    }

    /// Whether [`Self::run`] has returned.
    pub fn is_done(&self) -> bool {
        self.is_done.load(SeqCst)
    }
}
