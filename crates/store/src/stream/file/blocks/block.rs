//! The in-memory state of a block: its counters, deleted slots and index location.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::Timestamp;
use crate::stream::Expiry;
use crate::stream::file::files::block_file::BlockFile;
use crate::stream::file::files::run::{Covered, Member};
use crate::stream::file::format::bitmap::Bitmap;
use crate::stream::file::format::index::Index;
use crate::stream::file::format::layout::Layout;
use crate::stream::file::format::meta::BlockMeta;

/// Reading a block's index costs about as much as one lookup in its run for every so many slots.
const SLOTS_PER_LOOKUP: u32 = 32;
const LOOKUPS_MIN: u32 = 4;

/// Where the index of a block is.
#[derive(Debug, Clone)]
pub(crate) enum IndexLocation {
    /// In the writer, because this is the active block.
    Active,
    /// In memory until the next checkpoint has written it.
    Memory(Arc<Index>),
    /// In its file, whose checksum is in the block's metadata.
    File,
}

/// Whether a run indexes a block.
#[derive(Debug)]
pub(crate) enum Coverage {
    None,
    /// The run names the block and its present index file.
    Run(Member),
    /// The block's own index is damaged, so no run can be built from it.
    Excluded,
}

impl Coverage {
    /// The block's place in its run, even if that is discarded.
    #[inline]
    pub(crate) fn member(&self) -> Option<&Member> {
        if let Self::Run(member) = self { Some(member) } else { None }
    }
}

#[derive(Debug)]
pub(crate) struct Block {
    pub meta: BlockMeta,
    pub index_location: IndexLocation,
    pub coverage: Coverage,
    /// The last sequence that was looked up in the run, and the number of such lookups since the index was last read.
    pub lookups: Cell<(u64, u32)>,
    /// How often the index was read while the block had no run.
    pub index_loads: Cell<u8>,
    /// The number of live messages, and their size as reported to users.
    pub live: u32,
    pub live_bytes: u64,
    pub dead: Bitmap,
    /// For each deleted slot that follows a gap, the number of sequences that the block skips before it. In ascending order they
    /// belong to the last deleted slots, so a base needs no layout for their sequences.
    pub skipped: Vec<u32>,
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
    pub(crate) fn new(number: u64, base: u64) -> Self {
        let (oldest, newest) = (Timestamp(i64::MAX), Timestamp(i64::MIN));
        let meta = BlockMeta { number, base, last: base, slots: 0, len: 0, oldest, newest, index: None };
        Self::with_meta(meta, IndexLocation::Active)
    }

    /// A block with this metadata, whose messages are not counted yet.
    pub(crate) fn with_meta(meta: BlockMeta, index_location: IndexLocation) -> Self {
        Self {
            meta,
            index_location,
            coverage: Coverage::None,
            lookups: Cell::default(),
            index_loads: Cell::default(),
            live: 0,
            live_bytes: 0,
            dead: Bitmap::default(),
            skipped: Vec::new(),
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
    pub(crate) fn member(&self) -> Option<&Member> {
        self.coverage.member().filter(|member| !member.run.is_discarded())
    }

    /// Whether this is the block that a run names.
    pub(crate) fn is(&self, covered: &Covered) -> bool {
        (self.meta.number, self.meta.index) == (covered.number, Some(covered.index_sum))
    }

    /// Marks the deletions that a checkpoint has recorded. A dense block needs no layout.
    pub(crate) fn mark_dead(&mut self, layout: Option<&Layout>, sequences: &[RangeInclusive<u64>]) {
        for range in sequences {
            let end = self.slot_from(layout, range.end().saturating_add(1));
            for slot in self.slot_from(layout, *range.start())..end {
                self.set_dead(slot, self.sequence(layout, slot));
            }
        }
    }

    /// Marks a deletion for the next checkpoint, and returns whether it is new. The caller updates the counters.
    #[inline]
    pub(crate) fn delete(&mut self, slot: u32, sequence: u64) -> bool {
        let was_live = self.set_dead(slot, sequence);
        if was_live {
            self.newly_dead.push((slot, sequence));
        }
        was_live
    }

    #[inline]
    fn set_dead(&mut self, slot: u32, sequence: u64) -> bool {
        let (was_live, skipped) = (self.dead.insert(slot), (sequence - self.meta.base) as u32 - slot);
        if was_live && skipped > 0 {
            self.skipped.push(skipped);
        }
        was_live
    }

    /// Sets its counters from its deletions, and adds the TTLs of its live messages to `expiries`.
    pub(crate) fn count_live(&mut self, layout: &Layout, expiries: &mut BTreeSet<(Timestamp, u64)>) {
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
    pub(crate) fn live_from(&self, slot: u32) -> Option<u32> {
        let slot = self.dead.next_clear(slot);
        (slot < self.meta.slots).then_some(slot)
    }

    /// The last live slot at or before `slot`.
    pub(crate) fn live_to(&self, slot: u32) -> Option<u32> {
        self.dead.previous_clear(slot.min(self.meta.slots.checked_sub(1)?))
    }

    /// Live slots in a range.
    pub(crate) fn count(&self, slots: std::ops::Range<u32>) -> u32 {
        if slots.is_empty() { 0 } else { slots.len() as u32 - self.dead.count(slots) }
    }

    /// Takes the slots that were deleted since the last capture, as ascending ranges of sequences.
    pub(crate) fn take_newly_dead(&mut self) -> Vec<RangeInclusive<u64>> {
        let mut newly_dead = std::mem::take(&mut self.newly_dead);
        newly_dead.sort_unstable();
        newly_dead
            .chunk_by(|a, b| a.0 + 1 == b.0)
            .map(|range| range[0].1..=range[range.len() - 1].1)
            .collect()
    }

    /// Whether its sequences have no gaps, so that they follow from the slots.
    pub(crate) fn is_dense(&self) -> bool {
        self.meta.last - self.meta.base + 1 == u64::from(self.meta.slots)
    }

    /// The sequence of a slot. Here and below, a dense block needs no layout.
    pub(crate) fn sequence(&self, layout: Option<&Layout>, slot: u32) -> u64 {
        layout.map_or_else(|| self.meta.base + u64::from(slot), |own| own.sequence(slot))
    }

    /// The number of slots before a sequence.
    pub(crate) fn slot_from(&self, layout: Option<&Layout>, sequence: u64) -> u32 {
        let dense = || sequence.saturating_sub(self.meta.base).min(self.meta.slots.into()) as u32;
        layout.map_or_else(dense, |own| own.slot_from(sequence))
    }

    /// All deleted slots as ascending ranges of sequences.
    pub(crate) fn all_dead(&mut self) -> Vec<RangeInclusive<u64>> {
        // This sort is fast for the part that the last call has sorted.
        self.skipped.sort();
        let before_gaps = self.dead.count(0..self.meta.slots) as usize - self.skipped.len();
        let sequence = |slot: u32, rank: usize| {
            let skipped = rank.checked_sub(before_gaps).map_or(0, |at| self.skipped[at]);
            self.meta.base + u64::from(slot + skipped)
        };
        let (mut ranges, mut rank) = (Vec::new(), 0);
        for slots in self.dead.runs() {
            ranges.push(sequence(slots.start, rank)..=sequence(slots.end - 1, rank + slots.len() - 1));
            rank += slots.len();
        }
        ranges
    }

    /// Otherwise the block will probably be deleted before a checkpoint syncs it, as in a work queue.
    pub(super) fn is_mostly_live(&self) -> bool {
        self.live > self.meta.slots / 2
    }

    /// Counts a message that was added.
    pub(super) fn count_appended(&mut self, sequence: u64, timestamp: Timestamp, expiry: Expiry, size: u64) {
        let meta = &mut self.meta;
        meta.last = sequence;
        meta.slots += 1;
        meta.oldest = meta.oldest.min(timestamp);
        meta.newest = meta.newest.max(timestamp);
        self.live += 1;
        self.live_bytes += size;
        self.changed = true;
        if expiry != Expiry::Never && timestamp < self.aging_from.get() {
            self.aging_from.set(timestamp);
        }
    }
}

/// Counts a lookup of one sequence. Returns false once the lookups have cost as much as the block's index. An index that the
/// cache keeps losing therefore only doubles their cost.
pub(crate) fn is_lookup_cheaper(block: &Block, sequence: u64) -> bool {
    let (previous, count) = block.lookups.get();
    block.lookups.set((sequence, count.saturating_add(u32::from(sequence != previous))));
    count < (block.meta.slots / SLOTS_PER_LOOKUP).max(LOOKUPS_MIN)
}
