//! The in-memory state of a block: its counters, deleted slots and index location.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::bitmap::Bitmap;
use super::block_file::BlockFile;
use super::index::Index;
use super::layout::Layout;
use crate::Timestamp;

/// The metadata of a block that a checkpoint records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockMeta {
    /// The number in the file's name. Never reused.
    pub number: u64,
    /// Sequence of its first slot.
    pub base: u64,
    /// Sequence of its last slot.
    pub last: u64,
    pub slots: u32,
    /// Length of the file.
    pub len: u32,
    /// Bounds on the timestamps of its messages, including deleted ones.
    pub oldest: Timestamp,
    pub newest: Timestamp,
    /// The checksum of the index file, once that has been written.
    pub index: Option<u64>,
}

/// Where the index of a block is.
#[derive(Debug, Clone)]
pub(super) enum IndexLocation {
    /// In the writer, because this is the active block.
    Active,
    /// In memory until the next checkpoint has written it.
    Memory(Arc<Index>),
    /// In its file, whose checksum is in the block's metadata.
    File,
}

#[derive(Debug)]
pub(super) struct Block {
    pub meta: BlockMeta,
    pub index_location: IndexLocation,
    /// The number of live messages, and their size as reported to users.
    pub live: u32,
    pub live_bytes: u64,
    pub dead: Bitmap,
    /// Slots deleted since the last checkpoint was captured.
    pub newly_dead: Vec<u32>,
    /// Slots to be overwritten after the next checkpoint.
    pub erase: Vec<u32>,
    /// The metadata has changed since the last checkpoint was captured.
    pub changed: bool,
    /// The file has writes that no captured job syncs.
    pub unsynced: bool,
    /// The file was created since the last capture, so its name needs a sync too.
    pub is_new_file: bool,
    /// The handle that made a closed block's unsynced writes. A sync through another handle could miss write
    /// errors.
    pub writer: Option<Arc<BlockFile>>,
    /// A lower bound on the timestamps of messages that are subject to `max_age`.
    pub aging_from: Cell<Timestamp>,
}

impl Block {
    pub(super) fn new(number: u64, base: u64) -> Self {
        let (oldest, newest) = (Timestamp(i64::MAX), Timestamp(i64::MIN));
        let meta = BlockMeta { number, base, last: base, slots: 0, len: 0, oldest, newest, index: None };
        Self::with_meta(meta, IndexLocation::Active)
    }

    /// A block with this metadata, whose messages are not counted yet.
    pub(super) fn with_meta(meta: BlockMeta, index_location: IndexLocation) -> Self {
        Self {
            meta,
            index_location,
            live: 0,
            live_bytes: 0,
            dead: Bitmap::default(),
            newly_dead: Vec::new(),
            erase: Vec::new(),
            changed: true,
            unsynced: false,
            is_new_file: false,
            writer: None,
            aging_from: Cell::new(meta.oldest),
        }
    }

    /// The first live slot at or after `slot`.
    #[inline]
    pub(super) fn live_from(&self, slot: u32) -> Option<u32> {
        let slot = self.dead.next_clear(slot);
        (slot < self.meta.slots).then_some(slot)
    }

    /// The last live slot at or before `slot`.
    pub(super) fn live_to(&self, slot: u32) -> Option<u32> {
        self.dead.previous_clear(slot.min(self.meta.slots.checked_sub(1)?))
    }

    /// Live slots in a range.
    pub(super) fn count(&self, slots: std::ops::Range<u32>) -> u32 {
        if slots.is_empty() { 0 } else { slots.len() as u32 - self.dead.count(slots) }
    }

    /// Deleted slots since the last capture, as ranges of sequences, ascending.
    pub(super) fn newly_dead_runs(&self, index: &Layout) -> Vec<RangeInclusive<u64>> {
        let mut newly_dead = self.newly_dead.clone();
        newly_dead.sort_unstable();
        runs(newly_dead.into_iter(), index)
    }

    /// All deleted slots as ranges of sequences, ascending.
    pub(super) fn all_dead(&self, index: &Layout) -> Vec<RangeInclusive<u64>> {
        self.dead.runs().map(|run| index.sequence(run.start)..=index.sequence(run.end - 1)).collect()
    }
}

fn runs(slots: impl Iterator<Item = u32>, index: &Layout) -> Vec<RangeInclusive<u64>> {
    let mut runs: Vec<RangeInclusive<u64>> = Vec::new();
    let mut previous = None;
    for slot in slots {
        let sequence = index.sequence(slot);
        match runs.last_mut() {
            Some(run) if previous == Some(slot.wrapping_sub(1)) => *run = *run.start()..=sequence,
            _ => runs.push(sequence..=sequence),
        }
        previous = Some(slot);
    }
    runs
}
