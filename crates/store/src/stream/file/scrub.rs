//! Background verification of a store's files, so that damage is found while an intact copy exists.
//!
//! Indexes and the checkpoint file are rewritten from memory by the next checkpoint. Damaged messages are
//! reported in the same way as by a read.

use super::block::IndexLocation;
use super::reader::{BlockReader, read_index};
use super::shared::CHECKPOINT;
use super::{FileStore, journal};
use crate::stream::{Damage, Error};

impl FileStore {
    pub(super) fn scrub_from(&mut self, cursor: &mut u64, bytes_max: usize) -> bool {
        let mut budget = bytes_max.max(1);
        while budget > 0 {
            let at = self.blocks.position_from(*cursor);
            let Some(last) = self.blocks.list.get(at).map(|block| block.meta.last) else {
                self.scrub_checkpoint();
                self.blocks.release_index();
                *cursor = 0;
                return true;
            };
            // A block that cannot be opened now, for example for lack of descriptors, waits for the next
            // pass.
            *cursor = self.scrub_block(at, *cursor, &mut budget).ok().flatten().unwrap_or(last + 1);
        }
        false
    }

    /// Returns the sequence to continue with if the budget runs out inside the block.
    fn scrub_block(&mut self, at: usize, from: u64, budget: &mut usize) -> Result<Option<u64>, Error> {
        let index = self.blocks.index(at)?.to_shared();
        let meta = self.blocks.list[at].meta;
        if from <= meta.base
            && matches!(self.blocks.list[at].index_location, IndexLocation::File)
            && let Err(Error::Damaged(damage)) = read_index(&self.blocks.shared, &meta)
        {
            self.blocks.note(damage);
            let block = &mut self.blocks.list[at];
            (block.index_location, block.meta.index, block.changed) =
                (IndexLocation::Memory(index.clone()), None, true);
        }
        let reader = BlockReader::open(&self.blocks.shared, meta.number, index)?;
        let (block, index) = (&self.blocks.list[at], &reader.index);
        let mut next = index.slot_from(from);
        while let Some(first) = block.live_from(next) {
            if *budget == 0 {
                return Ok(Some(index.sequence(first)));
            }
            let chunk = index.chunk_of(first);
            if index.chunks[chunk as usize].stored == 0 {
                break;
            }
            next = index.chunk_slots(chunk).end;
            *budget = budget.saturating_sub(index.chunk_length(chunk) as usize);
            match reader.chunk(chunk) {
                Ok(records) => (first..next)
                    .filter(|slot| !block.dead.contains(*slot))
                    .filter_map(|slot| reader.message(&records, chunk, slot).err())
                    .for_each(|damage| self.blocks.report(damage)),
                Err(Error::Damaged(damage)) => self.blocks.report(damage),
                // A replica can replace a bad sector. A sole copy must not drop messages over an I/O error.
                Err(error) if self.blocks.is_replicated => {
                    self.blocks.report(reader.damage(first..next, &error.to_string()));
                }
                Err(error) => self.blocks.note(error.damage()),
            }
        }
        Ok(None)
    }

    fn scrub_checkpoint(&mut self) {
        let (shared, expected) = (&self.blocks.shared, self.checkpoints.journal);
        if self.checkpoints.running.is_some() || self.checkpoints.needs_base || expected.base == 0 {
            return;
        }
        let is_damaged = match shared.read_all(&shared.path(CHECKPOINT)) {
            Ok(bytes) => {
                let found = journal::frames(shared.identity, &bytes);
                found.has_bad_copy || found.damaged || found.len != expected.len
            }
            Err(error) => error.is_not_found(),
        };
        if is_damaged {
            self.checkpoints.needs_base = true;
            let reason = "a record is damaged; the next checkpoint rewrites the file".to_owned();
            self.blocks.note(Damage { file: CHECKPOINT.to_owned(), sequences: None, reason });
        }
    }
}
