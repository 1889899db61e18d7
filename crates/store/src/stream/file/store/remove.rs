//! Deletes, purges and writes off damaged messages, and drops blocks that become empty.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::FileStore;
use crate::stream::file::blocks::block::IndexLocation;
use crate::stream::file::blocks::counters;
use crate::stream::file::format::index::Index;
use crate::stream::file::format::layout::Layout;
use crate::stream::file::runs::prefix::Prefix;
use crate::stream::{Damage, Dropped, Error, Expiry, Removed};

/// An active block without live messages is closed and dropped once it has one part in this many of the block
/// size.
const EARLY_CLOSE_DIVISOR: u32 = 4;

impl FileStore {
    pub(super) fn remove_one(&mut self, sequence: u64, erase: bool) -> Result<Option<Removed>, Error> {
        let subject = match self.caches.planner.get_mut().subject_of(&self.subjects, sequence) {
            Some(id) => Some(Bytes::copy_from_slice(self.subjects.read_name(id, &mut Vec::new()))),
            None => self.blocks.subject_from_record(sequence)?,
        };
        let found = match subject {
            Some(_) => self.blocks.locate(sequence)?.map(|(at, layout, slot)| {
                (at, layout.first_slot + slot, Deletion::new(&layout, slot, subject))
            }),
            None => {
                self.blocks.find(sequence)?.map(|(at, index, slot)| (at, slot, Deletion::of(&index, slot)))
            }
        };
        let Some((at, slot, deleted)) = found else { return Ok(None) };
        self.delete_slot(at, slot, &deleted);
        if erase {
            self.blocks.list[at].erase.push(slot);
            self.checkpoints.has_erased_slots = true;
            self.checkpoints.pins.cancel(sequence, self.blocks.list[at].meta.number);
            if deleted.subject.as_ref().is_some_and(|subject| self.subjects.id(subject).is_none()) {
                self.checkpoints.runs.note_erased_name(&self.blocks.list[at].meta);
            }
        }
        self.drop_if_empty(at)?;
        Ok(deleted.removed())
    }

    /// Marks a live slot as deleted, and updates the counters, the subject index and the TTLs.
    fn delete_slot(&mut self, at: usize, slot: u32, deleted: &Deletion) {
        let block = &mut self.blocks.list[at];
        let was_live = block.delete(slot, deleted.sequence);
        assert!(was_live, "slot {slot} of block {} was deleted before", block.meta.number);
        block.live -= 1;
        block.live_bytes -= deleted.size;
        self.blocks.deleted_bytes += deleted.size;
        self.messages -= 1;
        self.bytes -= deleted.size;
        if let Some(subject) = &deleted.subject {
            let is_known_first = self.caches.resolved_first.get() == Some(deleted.sequence);
            counters::remove(&mut self.subjects, subject, deleted.sequence, is_known_first);
            self.caches.sums.note(subject, deleted.sequence, -1);
            // Retention removes every subject from the first block, whose run is therefore counted whole.
            if at > 0 && block.member().is_some() {
                self.blocks.changed_subjects.insert(subject, deleted.sequence);
            }
        }
        if let Expiry::At(time) = deleted.expiry {
            self.expiries.remove(&(time, deleted.sequence));
        }
        if self.first.get().is_some_and(|(first, _)| first == deleted.sequence) {
            self.first.set(None);
        }
    }

    /// Drops the block at a position if it has no live message. Returns whether it did.
    fn drop_if_empty(&mut self, at: usize) -> Result<bool, Error> {
        let is_dropped = self.blocks.list[at].live == 0 && self.close_to_drop(at)?;
        if is_dropped {
            self.blocks.drop_block(at);
        }
        Ok(is_dropped)
    }

    /// Closes the block at a position if it is active. Returns false if it should stay open instead.
    fn close_to_drop(&mut self, at: usize) -> Result<bool, Error> {
        let block = &self.blocks.list[at];
        if matches!(block.index_location, IndexLocation::Active) {
            let is_small = block.meta.len < self.blocks.shared.options.block_bytes / EARLY_CLOSE_DIVISOR;
            if is_small || self.blocks.is_adopting() || self.blocks.ahead.continues(block.meta.number) {
                return Ok(false);
            }
            self.blocks.close()?;
        }
        Ok(true)
    }

    /// Drops the previous block if it was already empty when it was closed.
    #[inline]
    pub(super) fn drop_dead_predecessor(&mut self) {
        if let Some(at) = self.blocks.list.len().checked_sub(2)
            && self.blocks.list[at].live == 0
        {
            self.blocks.drop_block(at);
        }
    }

    pub(super) fn purge_all(&mut self, up_to: u64, removed: &mut dyn FnMut(Removed)) -> Result<(), Error> {
        while let Some(block) = self.blocks.list.front() {
            if block.meta.base > up_to || self.messages == 0 {
                break;
            }
            let whole = block.meta.last <= up_to;
            self.purge_first_block(up_to, removed)?;
            // A block that extends beyond `up_to` can be empty too.
            let dropped = self.drop_if_empty(0)?;
            if !whole || !dropped {
                break;
            }
        }
        self.last_sequence = self.last_sequence.max(up_to);
        Ok(())
    }

    pub(super) fn drop_oldest(&mut self, up_to: u64) -> Result<Dropped, Error> {
        let earlier = self.prefix.take();
        if self.blocks.list.len() < 2 {
            return Ok(Dropped::NotBefore(up_to));
        }
        if up_to >= self.last_sequence {
            // A last block that stays open is purged as usual.
            let last = self.blocks.list.len() - 1;
            let count = last + usize::from(self.close_to_drop(last)?);
            self.drop_unread(count);
            (self.subjects, self.expiries, self.caches.planner) = Default::default();
            return self.purge_all(up_to, &mut drop).map(|()| Dropped::UpTo(up_to));
        }
        let one_by_one = Dropped::NotBefore(up_to.min(self.blocks.list[0].meta.last));
        let Some(mut prefix) = Prefix::find(&self.blocks, &self.subjects, up_to, earlier) else {
            return Ok(one_by_one);
        };
        Ok(match prefix.advance(&self.blocks, &self.subjects) {
            None => one_by_one,
            Some(false) => {
                self.prefix = Some(prefix);
                Dropped::Pending
            }
            Some(true) => {
                let last = self.blocks.list[prefix.blocks.len() - 1].meta.last;
                prefix
                    .counts
                    .iter()
                    .for_each(|(id, count)| counters::remove_oldest(&mut self.subjects, *id, *count, last));
                self.drop_unread(prefix.blocks.len());
                Dropped::UpTo(last)
            }
        })
    }

    /// Drops the oldest blocks, which are closed. The caller updates the subjects and TTLs.
    fn drop_unread(&mut self, count: usize) {
        for _ in 0..count {
            let block = self.blocks.drop_block(0);
            self.messages -= u64::from(block.live);
            self.bytes -= block.live_bytes;
        }
        self.caches.sums.clear();
        self.first.set(None);
    }

    /// Removes the messages up to a sequence from the oldest block.
    fn purge_first_block(&mut self, up_to: u64, removed: &mut dyn FnMut(Removed)) -> Result<(), Error> {
        let at = 0;
        if self.blocks.list[at].live == 0 {
            return Ok(());
        }
        let mut deleted: Vec<(u32, Deletion)> = Vec::new();
        {
            let (block, index) = (&self.blocks.list[at], self.blocks.index(at)?);
            let end = index.slots_to(up_to);
            let mut from = 0;
            while let Some(slot) = block.live_from(from).filter(|slot| *slot < end) {
                deleted.push((slot, Deletion::of(&index, slot)));
                from = slot + 1;
            }
        }
        for (slot, deleted) in deleted {
            self.delete_slot(at, slot, &deleted);
            if let Some(message) = deleted.removed() {
                removed(message);
            }
        }
        Ok(())
    }

    /// Deletes the messages that were reported lost, so that counters and reads agree, and returns the
    /// reports.
    pub(super) fn write_off(&mut self) -> Vec<Damage> {
        let damage = self.blocks.take_damage();
        for sequences in damage.iter().filter_map(|damage| damage.sequences.clone()) {
            self.write_off_range(&sequences);
        }
        damage
    }

    pub(super) fn write_off_range(&mut self, sequences: &RangeInclusive<u64>) {
        let mut at = self.blocks.position_from(*sequences.start());
        while self.blocks.list.get(at).is_some_and(|block| block.meta.base <= *sequences.end()) {
            let mut deleted: Vec<(u32, Deletion)> = Vec::new();
            if let Ok(index) = self.blocks.index(at) {
                let end = index.slots_to(*sequences.end());
                let mut from = index.slot_from(*sequences.start());
                while let Some(slot) = self.blocks.list[at].live_from(from).filter(|slot| *slot < end) {
                    deleted.push((slot, Deletion::of(&index, slot)));
                    from = slot + 1;
                }
            }
            for (slot, deleted) in deleted {
                self.blocks.lost_subjects.note(deleted.subject.as_deref(), deleted.sequence);
                self.delete_slot(at, slot, &deleted);
            }
            // A block that cannot be closed stays until the disk works again.
            if !matches!(self.drop_if_empty(at), Ok(true)) {
                at += 1;
            }
        }
    }
}

/// The details of a message that is being deleted.
struct Deletion {
    sequence: u64,
    subject: Option<Bytes>,
    size: u64,
    expiry: Expiry,
}

impl Deletion {
    fn of(index: &Index, slot: u32) -> Self {
        Self::new(index, slot, index.subject(slot).map(Bytes::copy_from_slice))
    }

    fn new(layout: &Layout, slot: u32, subject: Option<Bytes>) -> Self {
        Self {
            sequence: layout.sequence(slot),
            subject,
            size: layout.size(slot),
            expiry: layout.expiry(slot),
        }
    }

    fn removed(self) -> Option<Removed> {
        self.subject.map(|subject| Removed { sequence: self.sequence, subject, bytes: self.size })
    }
}
