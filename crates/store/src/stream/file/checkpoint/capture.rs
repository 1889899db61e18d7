//! Captures the state of a store for a checkpoint's job.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::job::{Wipe, Work};
use super::{Checkpoints, OutcomeSlot, compact};
use crate::Timestamp;
use crate::stream::file::blocks::block::IndexLocation;
use crate::stream::file::blocks::{Blocks, waste};
use crate::stream::file::files::block_file::BlockFile;
use crate::stream::file::format::chunk::{ChunkCodec, HEADER};
use crate::stream::file::format::index::Index;
use crate::stream::file::format::journal::{Garbage, Hints, Live, Record, Sequences};
use crate::stream::file::format::layout::Layout;
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::record;
use crate::stream::{CheckpointDone, CheckpointJob, Error};

/// A store at the start of a checkpoint.
pub(crate) struct Capture<'a> {
    pub blocks: &'a mut Blocks,
    pub checkpoints: &'a mut Checkpoints,
    pub last_sequence: u64,
    pub last_timestamp: Option<Timestamp>,
}

impl Capture<'_> {
    /// Captures the state and returns the job that writes it.
    pub(crate) fn into_job(
        mut self,
        applied: u64,
        changes: Vec<(Box<str>, Option<Bytes>)>,
    ) -> Result<CheckpointJob, Error> {
        assert!(self.checkpoints.running.is_none(), "a second checkpoint of {:?}", self.blocks.shared.dir);
        let trims = self.release_held_files(applied)?;
        self.close_for_erasure()?;
        self.blocks.flush()?;
        let requested = self.checkpoints.requested_compaction.take();
        self.close_for_compaction(requested)?;
        self.blocks.shared.ensure_dir()?;
        changes.into_iter().for_each(|(name, value)| self.checkpoints.set_item(name, value));
        let base = self.checkpoints.needs_base || self.checkpoints.journal.needs_new_base();
        self.checkpoints.scrub.take_if(|_| base);
        // Compaction waits for repairs: it would stop at the same unreadable message every time.
        let Checkpoints { pins, next_block, .. } = self.checkpoints;
        let plans = match self.blocks.next_damaged() {
            None => compact::plan(self.blocks, pins, next_block, requested)?,
            Some(_) => Vec::new(),
        };
        // This follows the plan, so that a shutdown does not wait for copies of the blocks that it closes.
        if self.blocks.is_closing() {
            self.close_last()?;
        }
        // A base records all blocks, and a delta those that have changed.
        let list = &self.blocks.list;
        let positions = if base {
            Vec::from_iter(0..list.len())
        } else {
            list.find_all(|own| own.has_unsaved || own.has_new_index).collect()
        };
        let (dead, erase, wipes) = self.capture_deleted(&positions, base)?;
        let (dropped, garbage) = self.checkpoints.take_garbage(self.blocks);
        let record = Record {
            base,
            applied,
            last_sequence: self.last_sequence,
            last_timestamp: self.last_timestamp,
            next_block: self.checkpoints.next_block,
            dropped,
            blocks: self.capture_meta(&positions, base),
            dead,
            erase,
            items: self.checkpoints.take_items(base),
            hints: capture_hints(self.blocks, &positions, base),
        };
        let outcome_slot = OutcomeSlot::default();
        self.checkpoints.running = Some(outcome_slot.clone());
        let work = Work {
            shared: self.blocks.shared.clone(),
            journal: self.checkpoints.journal,
            record,
            has_new_files: capture_names(self.blocks, &positions),
            sync: capture_files(self.blocks, &positions),
            indexes: closed_indexes(self.blocks, &positions),
            garbage,
            trims,
            wipes,
            plans,
            runs: self.checkpoints.runs.capture(self.blocks),
        };
        self.checkpoints.needs_base = false;
        Ok(Box::new(move || {
            let outcome = work.run()?;
            *outcome_slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome);
            Ok(CheckpointDone { applied })
        }))
    }

    /// Releases the files that the WAL no longer needs after this checkpoint. Returns the number and length
    /// of each block whose file has a tail of chunks that were never appended.
    fn release_held_files(&mut self, applied: u64) -> Result<Vec<(u64, u32)>, Error> {
        let mut trims = Vec::new();
        for (number, held) in self.blocks.ahead.release_covered(applied) {
            match self.blocks.list.position_of(number).map(|at| &self.blocks.list[at]) {
                Some(block) if held.len > block.meta.len => {
                    trims.push((number, block.meta.len));
                    if matches!(block.index_location, IndexLocation::Active) {
                        self.close_last()?;
                    }
                }
                None if !held.is_block => self.blocks.dropped.push(Garbage { number, wipe: false }),
                _ => {}
            }
        }
        Ok(trims)
    }

    /// Closes the active block if it has an erased message in a compressed or encrypted chunk, because
    /// erasing that requires rewriting the block.
    fn close_for_erasure(&mut self) -> Result<(), Error> {
        let Some(block) = self.blocks.list.back() else { return Ok(()) };
        if block.erase.is_empty() || !matches!(block.index_location, IndexLocation::Active) {
            return Ok(());
        }
        self.blocks.flush()?;
        let Some(block) = self.blocks.list.back() else { return Ok(()) };
        let Some(active) = &self.blocks.active else { return Ok(()) };
        let codec = self.blocks.shared.chunk_codec(block.meta.number);
        if block.erase.iter().any(|slot| plain_range(&codec, &active.index, *slot).is_none()) {
            self.close_last()?;
        }
        Ok(())
    }

    /// Without this, every small stream would keep up to a whole block of deleted messages.
    fn close_for_compaction(&mut self, requested: Option<u64>) -> Result<(), Error> {
        let is_due = self.blocks.list.back().is_some_and(|block| {
            matches!(block.index_location, IndexLocation::Active)
                && !self.blocks.ahead.continues(block.meta.number)
                && (waste::should_close(block) || requested == Some(block.meta.number))
        });
        if is_due { self.close_last() } else { Ok(()) }
    }

    fn close_last(&mut self) -> Result<(), Error> {
        self.blocks.close()?;
        let at = self.blocks.list.len() - 1;
        if self.blocks.list[at].live == 0 {
            self.blocks.drop_block(at);
        }
        Ok(())
    }

    /// Returns the deletions and erasures to record, and the byte ranges to overwrite.
    fn capture_deleted(
        &mut self,
        positions: &[usize],
        all: bool,
    ) -> Result<(Sequences, Sequences, Vec<Wipe>), Error> {
        let (mut dead, mut erase, mut wipes) = (Sequences::new(), Sequences::new(), Vec::new());
        for &at in positions {
            let block = &mut self.blocks.list[at];
            let newly_dead = block.take_newly_dead();
            let ranges = if all { block.all_dead() } else { newly_dead };
            let block = &self.blocks.list[at];
            let number = block.meta.number;
            if !ranges.is_empty() {
                dead.push((number, ranges));
            }
            if block.erase.is_empty() {
                continue;
            }
            let layout = self.blocks.layout(at)?;
            let sequences = block.erase.iter().map(|slot| layout.sequence(*slot));
            erase.push((number, sequences.map(|sequence| sequence..=sequence).collect()));
            if self.checkpoints.pins.delays_erasure(number) {
                continue;
            }
            let mut wipe = Wipe { number, ranges: Vec::new() };
            let mut needs_rewrite = Vec::new();
            for slot in &block.erase {
                match plain_range(&self.blocks.shared.chunk_codec(number), &layout, *slot) {
                    Some((offset, length)) => wipe.ranges.push((layout.sequence(*slot), offset, length)),
                    None => needs_rewrite.push(*slot),
                }
            }
            drop(layout);
            if !wipe.ranges.is_empty() {
                wipes.push(wipe);
            }
            // These slots stay marked until the block has been rewritten.
            self.blocks.list[at].erase = needs_rewrite;
        }
        erase.iter_mut().for_each(|(_, runs)| runs.sort_unstable_by_key(|run| *run.start()));
        Ok((dead, erase, wipes))
    }

    fn capture_meta(&mut self, positions: &[usize], all: bool) -> Vec<BlockMeta> {
        let mut captured = Vec::new();
        for &at in positions {
            let block = &mut self.blocks.list[at];
            // A block without a written message has nothing to recover.
            if (all || block.changed) && block.meta.len > 0 {
                block.changed = false;
                captured.push(block.meta);
            }
        }
        captured
    }
}

fn capture_hints(blocks: &mut Blocks, positions: &[usize], is_base: bool) -> Hints {
    let Blocks { list, changed_subjects, .. } = blocks;
    let changed = positions.iter().map(|at| &list[*at]).filter(|block| {
        block.member().is_some_and(|member| member.run.blocks[member.place as usize].live != block.live)
    });
    Hints {
        live: changed
            .map(|own| (own.meta.number, Live { messages: own.live, bytes: own.live_bytes }))
            .collect(),
        subjects: if is_base {
            changed_subjects.take_all(list.front().map_or(u64::MAX, |block| block.meta.base))
        } else {
            changed_subjects.take_unsaved()
        },
    }
}

/// Takes the handles of files with unsynced writes, so that an idle store has no open files.
fn capture_files(blocks: &mut Blocks, positions: &[usize]) -> Vec<Arc<BlockFile>> {
    let mut files = Vec::new();
    for &at in positions {
        let block = &mut blocks.list[at];
        if !std::mem::take(&mut block.unsynced) {
            continue;
        }
        files.extend(match (&block.index_location, &mut blocks.active) {
            (IndexLocation::Active, Some(active)) => active.file.take(),
            _ => block.writer.take(),
        });
    }
    files
}

/// Returns whether block files were created since the last capture, and clears the flags.
fn capture_names(blocks: &mut Blocks, positions: &[usize]) -> bool {
    positions.iter().fold(false, |any, at| any | std::mem::take(&mut blocks.list[*at].is_new_file))
}

/// Blocks that were closed and whose index is not on disk yet.
fn closed_indexes(blocks: &Blocks, positions: &[usize]) -> Vec<(u64, Arc<Index>)> {
    let closed =
        positions.iter().map(|at| &blocks.list[*at]).filter_map(|block| match &block.index_location {
            IndexLocation::Memory(index) => Some((block.meta.number, index.clone())),
            IndexLocation::Active | IndexLocation::File => None,
        });
    closed.collect()
}

/// The file offset and length of a record that can be overwritten in place. That needs a plain chunk, and a
/// slot long enough for a record, which the slot of a lost message may not be.
fn plain_range(codec: &ChunkCodec, layout: &Layout, slot: u32) -> Option<(u64, u32)> {
    let number = layout.chunk_of(slot);
    let chunk = layout.chunks[number as usize];
    let (position, length) = layout.position_and_length(slot);
    let offset = u64::from(chunk.at) + HEADER as u64 + u64::from(position - chunk.raw);
    let is_plain = codec.is_plain(chunk.stored, layout.chunk_length(number));
    (is_plain && length as usize >= record::FIXED).then_some((offset, length))
}
