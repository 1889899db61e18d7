//! Checkpoints. `capture` takes the store's state, `job` writes it on any thread, and `outcome` applies the result.

pub(super) mod capture;
mod compact;
pub(super) mod job;
mod outcome;
pub(super) mod snapshot;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use self::job::Outcome;
use self::snapshot::Pins;
use crate::stream::Items;
use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::write_ahead::WriteAhead;
use crate::stream::file::format::frames::Scan;
use crate::stream::file::format::journal::{Garbage, Journal};
use crate::stream::file::runs::schedule::Runs;

/// Receives the outcome of a checkpoint job.
pub(crate) type OutcomeSlot = Arc<Mutex<Option<Outcome>>>;

/// The store's checkpoint state.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    pub next_block: u64,
    pub items: Items,
    /// The names of the items that have been set or removed since the last capture.
    pub unsaved_items: BTreeSet<Box<str>>,
    pub journal: Journal,
    /// The next record must be a base, whatever the length of the file.
    pub needs_base: bool,
    /// The outcome of the running job, if there is one.
    pub running: Option<OutcomeSlot>,
    /// A block was repaired while the job was running, so the job's compactions are discarded.
    pub is_compaction_stale: bool,
    /// The number of a block that the next checkpoint rewrites, because the volume is short of space.
    pub requested_compaction: Option<u64>,
    /// The unfinished scrub of the file.
    pub scrub: Option<Box<Scan>>,
    pub pins: Pins,
    pub runs: Runs,
    /// A block may hold an erased message that no checkpoint has overwritten yet.
    pub has_erased_slots: bool,
    /// Blocks recorded as dropped whose files were kept for a snapshot or for the WAL.
    pub retained: Vec<Garbage>,
    /// Blocks that the start did not find. Their files may be put back, and are never removed.
    pub missing: Vec<u64>,
}

impl Checkpoints {
    pub(crate) fn has_garbage(&self, blocks: &Blocks) -> bool {
        !blocks.dropped.is_empty()
            || self.retained.iter().any(|garbage| !self.is_in_use(garbage, &blocks.ahead))
    }

    pub(crate) fn is_erasing(&self, blocks: &Blocks) -> bool {
        self.has_erased_slots || blocks.dropped.iter().any(|garbage| garbage.wipe)
    }

    /// Whether the blocks differ from the newest checkpoint, or that checkpoint left work undone. Ignores the
    /// sequence numbers, and the items that only the store's owner knows yet.
    pub(crate) fn has_unsaved_changes(&self, blocks: &Blocks) -> bool {
        let is_first = self.journal.base == 0;
        is_first
            || self.needs_base
            || !self.unsaved_items.is_empty()
            || self.has_garbage(blocks)
            || !blocks.ahead.is_idle()
            || blocks.list.total().has_unsaved
    }

    /// The deleted bytes and the number of the block that is most worth rewriting.
    pub(crate) fn most_wasteful(&self, blocks: &Blocks, is_urgent: bool) -> Option<(u64, u64)> {
        // A snapshot keeps the originals, so a copy would only take more space.
        if !self.retained.is_empty() || blocks.next_damaged().is_some() {
            return None;
        }
        blocks.list.summary(usize::from(!is_urgent)..blocks.list.len()).most_wasteful
    }

    /// Sets or removes an item.
    fn set_item(&mut self, name: Box<str>, value: Option<Bytes>) {
        let old = match value {
            Some(value) => self.items.insert(name.clone(), value),
            None => self.items.remove(&name),
        };
        self.journal.add_obsolete(old.map_or(0, |old| old.len()));
        self.unsaved_items.insert(name);
    }

    /// Replaces all items. Those that keep their value are not written again.
    pub(crate) fn replace_items(&mut self, items: Items) {
        let removed = Vec::from_iter(self.items.keys().filter(|name| !items.contains_key(*name)).cloned());
        removed.into_iter().for_each(|name| self.set_item(name, None));
        for (name, value) in items {
            match self.items.get_mut(&name) {
                Some(old) if std::ptr::eq(&raw const **old, &raw const *value) => {}
                // The stream's state shares the new allocation, so the old one would be a second copy.
                Some(old) if *old == value => *old = value,
                _ => self.set_item(name, Some(value)),
            }
        }
    }

    /// The items of the next record: all for a base, and the changes for a delta.
    fn take_items(&mut self, is_base: bool) -> Vec<(Box<str>, Option<Bytes>)> {
        let unsaved = std::mem::take(&mut self.unsaved_items);
        let names = if is_base { Vec::from_iter(self.items.keys()) } else { Vec::from_iter(&unsaved) };
        names.into_iter().map(|name| (name.clone(), self.items.get(name).cloned())).collect()
    }

    fn is_in_use(&self, garbage: &Garbage, ahead: &WriteAhead) -> bool {
        self.pins.holds(garbage.number) || ahead.held(garbage.number).is_some()
    }

    /// Returns the dropped blocks for the next record, and those of them whose files can be removed.
    fn take_garbage(&mut self, blocks: &mut Blocks) -> (Vec<Garbage>, Vec<Garbage>) {
        let mut dropped = std::mem::take(&mut blocks.dropped);
        dropped.append(&mut self.retained);
        let mut removable: Vec<Garbage>;
        (self.retained, removable) =
            dropped.iter().partition(|garbage| self.is_in_use(garbage, &blocks.ahead));
        removable.retain(|garbage| !self.missing.contains(&garbage.number));
        (dropped, removable)
    }
}
