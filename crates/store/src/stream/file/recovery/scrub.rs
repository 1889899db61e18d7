//! Background verification of a store's files, so that damage is found while an intact copy exists.
//!
//! Indexes and the checkpoint file are rewritten from memory by the next checkpoint. A replica marks damaged
//! messages for repair. A sole copy only reports them, because a person may still put the file right.

use crate::disk::Open;
use crate::stream::file::blocks::block::IndexLocation;
use crate::stream::file::blocks::{Blocks, READ_AHEAD};
use crate::stream::file::checkpoint::Checkpoints;
use crate::stream::file::files::reader::{BlockReader, parse_index};
use crate::stream::file::files::shared::CHECKPOINT;
use crate::stream::file::format::frames::Scan;
use crate::stream::file::format::index::Detail;
use crate::stream::{Damage, Error};

/// One step of a scrub.
pub(crate) struct Scrub<'a> {
    pub blocks: &'a mut Blocks,
    pub checkpoints: &'a mut Checkpoints,
    /// A sole copy reports damaged messages without deleting them.
    pub only_reports: bool,
}

impl Scrub<'_> {
    /// See [`ReplicaStore::scrub`](crate::stream::ReplicaStore::scrub).
    pub(crate) fn run(&mut self, cursor: &mut u64, budget: &mut usize) -> Result<bool, Error> {
        while *budget > 0 && !self.blocks.meter.is_step_spent() {
            let at = self.blocks.position_from(*cursor);
            let Some(last) = self.blocks.list.get(at).map(|block| block.meta.last) else {
                if !self.scrub_checkpoint(budget)? {
                    continue;
                }
                self.blocks.release_cursor();
                *cursor = 0;
                return Ok(true);
            };
            match self.scrub_block(at, cursor, budget) {
                Ok(false) => {}
                cold @ Err(Error::Cold(_)) => return cold,
                // A block that cannot be opened now, for example for lack of descriptors, waits for the next pass.
                Ok(true) | Err(_) => *cursor = last + 1,
            }
        }
        Ok(false)
    }

    /// Returns false if the budget runs out inside the block.
    fn scrub_block(&mut self, at: usize, cursor: &mut u64, budget: &mut usize) -> Result<bool, Error> {
        let index = self.blocks.index(at)?.to_shared();
        let (meta, shared) = (self.blocks.list[at].meta, &self.blocks.shared);
        if *cursor <= meta.base && matches!(self.blocks.list[at].index_location, IndexLocation::File) {
            match parse_index(
                shared,
                &meta,
                self.blocks.read_file(shared.index_path(meta.number)),
                Detail::Layout,
            ) {
                Err(Error::Damaged(damage)) => self.blocks.replace_index_file(at, index.clone(), damage),
                Err(cold @ Error::Cold(_)) => return Err(cold),
                _ => {}
            }
        }
        let reader = BlockReader::open(&self.blocks.shared, meta.number, index)?;
        let (block, index) = (&self.blocks.list[at], &reader.index);
        let mut next = index.slot_from(*cursor);
        while let Some(first) = block.live_from(next) {
            *cursor = index.sequence(first);
            if *budget == 0 {
                return Ok(false);
            }
            let chunk = index.chunk_of(first);
            if index.chunks[chunk as usize].stored == 0 {
                break;
            }
            next = index.chunk_slots(chunk).end;
            let path = || self.blocks.shared.block_path(meta.number);
            match reader.chunk_with(chunk, |file, span| self.blocks.read(file, path, span, READ_AHEAD)) {
                Err(cold @ Error::Cold(_)) => return Err(cold),
                Ok(records) => (first..next)
                    .filter(|slot| !block.dead.contains(*slot))
                    .filter_map(|slot| reader.message(&records, chunk, slot).err())
                    .for_each(|damage| self.report_scrubbed(damage)),
                Err(Error::Damaged(damage)) => self.report_scrubbed(damage),
                // A replica can replace a bad sector. A sole copy must not drop messages over an I/O error.
                Err(error) if self.blocks.is_replicated => {
                    self.blocks.report(reader.damage(first..next, &error.to_string()));
                }
                Err(error) => self.blocks.note(error.damage()),
            }
            *budget = budget.saturating_sub(index.chunk_length(chunk) as usize);
        }
        Ok(true)
    }

    fn report_scrubbed(&self, damage: Damage) {
        if self.blocks.is_replicated || !self.only_reports {
            return self.blocks.report(damage);
        }
        // Without sequences, all findings in a block make one report.
        let reason =
            format!("{}; this stream has no other replica, so restore it from a backup", damage.reason);
        self.blocks.note(Damage { sequences: None, reason, ..damage });
    }

    /// Verifies one piece of the checkpoint file. Returns false if more remain.
    fn scrub_checkpoint(&mut self, budget: &mut usize) -> Result<bool, Error> {
        let (shared, expected) = (&self.blocks.shared, self.checkpoints.journal);
        if self.checkpoints.running.is_some() || self.checkpoints.needs_base || expected.base == 0 {
            return Ok(true);
        }
        let scan =
            self.checkpoints.scrub.get_or_insert_with(|| Scan::new(shared.identity, expected.len, 0).into());
        let (path, wanted) = (shared.path(CHECKPOINT), scan.wanted().unwrap_or_default());
        let file = shared.disk.open(&path, Open::Read).map_err(Error::from);
        let is_damaged = match file.and_then(|file| self.blocks.read(&file, || path, wanted, 0)) {
            Ok(piece) => {
                scan.feed(&piece);
                if scan.wanted().is_some() {
                    *budget = budget.saturating_sub(piece.len());
                    return Ok(false);
                }
                !scan.is_intact()
            }
            Err(Error::Disk(error)) => error.is_not_found(),
            Err(cold) => return Err(cold),
        };
        self.checkpoints.scrub = None;
        if is_damaged {
            self.checkpoints.needs_base = true;
            let reason = "a record is damaged; the next checkpoint rewrites the file".to_owned();
            self.blocks.note(Damage { file: CHECKPOINT.to_owned(), sequences: None, reason });
        }
        Ok(true)
    }
}
