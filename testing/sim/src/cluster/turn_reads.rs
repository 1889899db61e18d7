//! Finds turns in which a shard reads so much of the indexes that its other streams would stall.
//!
//! Deliveries, digests and the scrub have fixed budgets for the messages themselves.

use std::cell::Cell;
use std::path::Path;

use store::stream::{BLOCK_BYTES_DEFAULT, Meter};

/// A turn may read this many bytes of block indexes and runs, and those of [`BLOCKS_MAX`] blocks.
const BYTES_MAX: usize = 96 << 10;
const BLOCKS_MAX: usize = 2;

thread_local! {
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

pub(super) fn record(path: &Path, bytes: usize) {
    if path.extension().is_some_and(|end| end == "idx" || end == "run") {
        BYTES.set(BYTES.get() + bytes);
    }
}

/// Returns the bytes that `work` has read. They do not count for the surrounding turn.
pub(super) fn measure<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let outer = BYTES.take();
    (work(), BYTES.replace(outer))
}

pub(super) fn limit(block_bytes: u32) -> usize {
    BYTES_MAX + BLOCKS_MAX * block_bytes as usize
}

/// A turn that is as much smaller than the default as the blocks are, and so keeps to [`limit`].
pub(crate) fn turn_work(config: &engine::Config) -> u64 {
    (Meter::TURN * u64::from(config.block_bytes) / u64::from(BLOCK_BYTES_DEFAULT)).max(128)
}
