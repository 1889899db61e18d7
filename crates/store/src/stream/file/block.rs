//! The in-memory state of a block: its counters, deleted slots and index location.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::bitmap::Bitmap;
use super::block_file::BlockFile;
use super::index::Index;
use super::layout::Layout;
use super::runs::run::{Covered, Member};
use crate::Timestamp;
use crate::stream::Expiry;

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

/// Whether a run indexes a block.
#[derive(Debug)]
pub(super) enum Coverage {
    None,
    Run(Member),
    /// The block's own index is damaged, so no run can be built from it.
    Excluded,
}

#[derive(Debug)]
pub(super) struct Block {
    pub meta: BlockMeta,
    pub index_location: IndexLocation,
    pub coverage: Coverage,
    /// The last sequence that was looked up in the run, and the cost of all such lookups since the index was last read.
    pub lookups: Cell<(u64, u32)>,
    /// The number of live messages, and their size as reported to users.
    pub live: u32,
    pub live_bytes: u64,
    pub dead: Bitmap,
    /// Slots deleted since the last checkpoint was captured, each with its sequence.
    pub newly_dead: Vec<(u32, u64)>,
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
            coverage: Coverage::None,
            lookups: Cell::default(),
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

    /// Its place in a usable run.
    #[inline]
    pub(super) fn member(&self) -> Option<&Member> {
        match &self.coverage {
            Coverage::Run(member) if !member.run.is_discarded() => Some(member),
            _ => None,
        }
    }

    /// Whether this is the block that a run names.
    pub(super) fn is(&self, covered: &Covered) -> bool {
        (self.meta.number, self.meta.index) == (covered.number, Some(covered.index_sum))
    }

    /// Marks the deletions that a checkpoint has recorded.
    pub(super) fn mark_dead(&mut self, layout: &Layout, sequences: &[RangeInclusive<u64>]) {
        sequences.iter().flat_map(|range| layout.slots_of(range)).for_each(|slot| _ = self.dead.insert(slot));
    }

    /// Sets its counters from its deletions, and adds the TTLs of its live messages to `expiries`.
    pub(super) fn count_live(&mut self, layout: &Layout, expiries: &mut BTreeSet<(Timestamp, u64)>) {
        self.live = self.count(0..layout.slots());
        self.live_bytes =
            (0..layout.slots()).filter(|slot| !self.dead.contains(*slot)).map(|slot| layout.size(slot)).sum();
        for (slot, expiry) in layout.own().iter().filter(|(slot, _)| !self.dead.contains(*slot)) {
            if let Expiry::At(time) = expiry {
                expiries.insert((*time, layout.sequence(*slot)));
            }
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

    /// Takes the slots that were deleted since the last capture, as ascending ranges of sequences.
    pub(super) fn take_newly_dead(&mut self) -> Vec<RangeInclusive<u64>> {
        let mut newly_dead = std::mem::take(&mut self.newly_dead);
        newly_dead.sort_unstable();
        newly_dead
            .chunk_by(|a, b| a.0 + 1 == b.0)
            .map(|range| range[0].1..=range[range.len() - 1].1)
            .collect()
    }

    /// Whether its sequences have no gaps, so that they follow from the slots.
    pub(super) fn is_dense(&self) -> bool {
        self.meta.last - self.meta.base + 1 == u64::from(self.meta.slots)
    }

    /// The sequence of a slot. Here and below, a dense block needs no layout.
    pub(super) fn sequence(&self, layout: Option<&Layout>, slot: u32) -> u64 {
        layout.map_or_else(|| self.meta.base + u64::from(slot), |own| own.sequence(slot))
    }

    /// The number of slots before a sequence.
    pub(super) fn slot_from(&self, layout: Option<&Layout>, sequence: u64) -> u32 {
        let dense = || sequence.saturating_sub(self.meta.base).min(self.meta.slots.into()) as u32;
        layout.map_or_else(dense, |own| own.slot_from(sequence))
    }

    /// All deleted slots as ascending ranges of sequences.
    pub(super) fn all_dead(&self, layout: Option<&Layout>) -> Vec<RangeInclusive<u64>> {
        let sequence = |slot| self.sequence(layout, slot);
        self.dead.runs().map(|run| sequence(run.start)..=sequence(run.end - 1)).collect()
    }
}
