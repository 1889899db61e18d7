//! The file store's interface. It keeps the counters and the subject index in step with the blocks.

mod remove;
mod replica;

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;

use crate::Timestamp;
use crate::disk::Disk;
use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::bookmarks::Bookmarks;
use crate::stream::file::checkpoint::Checkpoints;
use crate::stream::file::checkpoint::capture::Capture;
use crate::stream::file::files::options::FileOptions;
use crate::stream::file::files::reference::WrittenAhead;
use crate::stream::file::format::chunk::Compression;
use crate::stream::file::query::{Caches, Query};
use crate::stream::file::recovery::{self, Opened};
use crate::stream::file::runs::prefix::Prefix;
use crate::stream::meter::{Meter, Pause, unpaused};
use crate::stream::subjects::SubjectIndex;
use crate::stream::{
    Append, CheckpointDone, CheckpointJob, Count, Damage, Dropped, Error, Expiry, Filter, Lookahead,
    LostSubjects, Matches, Message, OpenPart, Overhead, Recovered, Removed, State, StreamStore, SubjectState,
};

/// Memory for a message with its own TTL.
const EXPIRY_MEMORY_BYTES: u64 = 32;
/// Disk space for that TTL, in the record and in the index.
const EXPIRY_DISK_BYTES: u64 = 20;
/// Memory for a closed block: its counters, and its entries in the list and in its run.
const BLOCK_MEMORY_BYTES: u64 = 512;
/// Index bytes per message: its position and subject, and its sequence if the block has gaps.
const SLOT_DISK_BYTES: u64 = 12;
/// A block and its index each leave half a page of the file system unused.
const BLOCK_DISK_BYTES: u64 = 4096;
/// The checks of a larger store would slow its tests.
const CHECKED_BLOCKS_MAX: usize = 256;

/// The messages of one stream, stored in their own directory.
#[derive(Debug)]
pub struct FileStore {
    blocks: Blocks,
    subjects: SubjectIndex,
    caches: Caches,
    /// The expiry time and sequence of each message with its own TTL.
    expiries: BTreeSet<(Timestamp, u64)>,
    messages: u64,
    bytes: u64,
    last_sequence: u64,
    last_timestamp: Option<Timestamp>,
    /// The first message's sequence, and its timestamp once that has been read.
    first: Cell<Option<(u64, Option<Timestamp>)>>,
    /// The blocks that a purge is about to drop.
    prefix: Option<Box<Prefix>>,
    checkpoints: Checkpoints,
    bookmarks: Bookmarks,
    /// Its part of the volume's unindexed blocks.
    unindexed_blocks: u64,
    failed: Option<String>,
}

impl FileStore {
    /// Opens the store in `dir` at its last checkpoint, or creates an empty one. Only one store may be open
    /// per directory.
    ///
    /// Fails on a disk error, or if the stream's encryption key is not configured. Damage is not an error: it
    /// is reported in [`Recovered`], and the rest of the stream works.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: FileOptions) -> Result<(Self, Recovered), Error> {
        let (opened, recovered) = recovery::open(disk, dir, options)?;
        let Opened { blocks, subjects, expiries, checkpoints, last_sequence, last_timestamp } = opened;
        let store = Self {
            messages: blocks.list.total().live,
            bytes: blocks.list.iter().map(|block| block.live_bytes).sum(),
            blocks,
            subjects,
            caches: Caches::default(),
            expiries,
            last_sequence,
            last_timestamp,
            first: Cell::new(None),
            prefix: None,
            checkpoints,
            bookmarks: Bookmarks::default(),
            unindexed_blocks: 0,
            failed: None,
        };
        store.assert_invariants();
        Ok((store, recovered))
    }

    /// In builds with debug assertions, computes the counters and summaries again from the blocks. The crate's unit tests
    /// count the visits of blocks, and so check by themselves.
    fn assert_invariants(&self) {
        let list = &self.blocks.list;
        if cfg!(all(debug_assertions, not(test))) && list.len() <= CHECKED_BLOCKS_MAX {
            list.check();
            let bytes = list.iter().map(|block| block.live_bytes).sum();
            assert_eq!((self.messages, self.bytes), (list.total().live, bytes));
        }
    }

    #[inline]
    fn query(&self) -> Query<'_> {
        let Self { blocks, subjects, caches, last_sequence, .. } = self;
        Query { blocks, subjects, caches, last_sequence: *last_sequence }
    }

    fn check(&self) -> Result<(), Error> {
        match &self.failed {
            Some(reason) => Err(Error::Failed { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Passes a result through. After an error the store rejects further changes.
    fn guard<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result {
            self.failed.get_or_insert_with(|| error.to_string());
        }
        result
    }

    /// The sequence of the first message, which is looked up once.
    fn first_sequence(&self) -> u64 {
        let after_last = self.last_sequence.saturating_add(1);
        if self.messages == 0 {
            return after_last;
        }
        if self.first.get().is_none() {
            // A read error leaves the first message unknown.
            let first = self.blocks.waiting(|| self.blocks.next_live(0)).ok().flatten();
            self.first.set(first.map(|(_, layout, slot)| (layout.sequence(slot), None)));
        }
        self.first.get().map_or(after_last, |(sequence, _)| sequence)
    }

    fn time_of(&self, sequence: u64) -> Result<Option<Timestamp>, Error> {
        let Some((at, layout, slot)) = self.blocks.locate(sequence)? else { return Ok(None) };
        Ok(self.blocks.record(at, &layout, slot)?.map(|(_, parts)| parts.timestamp))
    }
}

impl Drop for FileStore {
    fn drop(&mut self) {
        self.blocks.shared.options.space.set_unindexed_blocks(&mut self.unindexed_blocks, 0);
    }
}

impl StreamStore for FileStore {
    fn state(&self) -> State {
        let first_sequence = self.first_sequence();
        let span = (self.last_sequence.saturating_add(1)).saturating_sub(first_sequence);
        State {
            messages: self.messages,
            bytes: self.bytes,
            first_sequence,
            last_sequence: self.last_sequence,
            last_timestamp: self.last_timestamp,
            subjects: self.subjects.len() as u64,
            // Saturates because a read error leaves the first sequence unknown.
            deleted: if self.messages == 0 { 0 } else { span.saturating_sub(self.messages) },
        }
    }

    fn first_timestamp(&self) -> Option<Timestamp> {
        self.first_sequence();
        let (sequence, known) = self.first.get().filter(|_| self.messages > 0)?;
        let timestamp = known.or_else(|| self.blocks.waiting(|| self.time_of(sequence)).ok().flatten());
        // A message that cannot be read may be lost, so the next call looks for the first one again.
        self.first.set(timestamp.map(|_| (sequence, timestamp)));
        timestamp
    }

    fn overhead(&self) -> Overhead {
        let (subjects, blocks) = (self.subjects.len() as u64, self.blocks.list.len() as u64);
        let expiries = self.expiries.len() as u64;
        // Each block's index lists the subjects that occur in it.
        let names = self.messages.min(subjects * blocks);
        let name_bytes = 1 + self.subjects.literal_bytes().div_ceil(subjects.max(1));
        Overhead {
            memory: self.subjects.estimated_memory()
                + expiries * EXPIRY_MEMORY_BYTES
                + blocks.saturating_sub(1) * BLOCK_MEMORY_BYTES
                + self.caches.planner.borrow().bytes,
            disk: self.messages * SLOT_DISK_BYTES
                + names * name_bytes
                + expiries * EXPIRY_DISK_BYTES
                + blocks.saturating_sub(1) * BLOCK_DISK_BYTES,
        }
    }

    fn open_bytes(&self, part: OpenPart) -> u64 {
        let active = self.blocks.active.as_ref().filter(|_| self.failed.is_none());
        active
            .map_or(0, |active| active.releasable_bytes(part, self.blocks.shared.options.block_bytes) as u64)
    }

    fn release_open_part(&mut self, part: OpenPart) -> Result<(), Error> {
        if self.open_bytes(part) == 0 {
            return Ok(());
        }
        match part {
            OpenPart::Buffer => {
                let flushed = self.blocks.flush();
                self.guard(flushed)?;
            }
            OpenPart::Index => self.blocks.active.iter_mut().for_each(|active| active.is_closing = true),
        }
        Ok(())
    }

    fn expect(&self, subjects: &mut dyn Iterator<Item = &[u8]>) {
        self.subjects.prefetch(subjects);
    }

    fn set_compression(&mut self, compression: Compression) {
        self.blocks.shared.set_compression(compression);
    }

    fn write_ahead(
        &mut self,
        index: u64,
        entry: &Bytes,
        messages: &mut dyn Iterator<Item = Append<'_>>,
    ) -> Vec<WrittenAhead> {
        let Blocks { shared, ahead, .. } = &mut self.blocks;
        if self.failed.is_some() {
            return Vec::new();
        }
        // If the disk stays bad, the append reports it.
        let written = ahead.write(shared, &mut self.checkpoints.next_block, (index, entry), messages);
        written.inspect_err(|_| ahead.stop()).unwrap_or_default()
    }

    fn begin_entry(&mut self, index: u64, entry: &Bytes, messages: &mut dyn Iterator<Item = Append<'_>>) {
        self.blocks.ahead.confirm(&self.blocks.shared, (index, entry), messages);
    }

    fn skip(&mut self, message: Append<'_>) -> Result<(), Error> {
        if !self.blocks.has_written(message.sequence) {
            return self.skip_to(message.sequence, message.timestamp);
        }
        // Every record of a chunk needs a slot.
        self.append(message)?;
        self.remove(message.sequence, false).map(drop)
    }

    fn append(&mut self, message: Append<'_>) -> Result<(), Error> {
        self.check()?;
        let Append { sequence, timestamp, subject, expiry, .. } = message;
        assert!(sequence > self.last_sequence, "append of {sequence} after {}", self.last_sequence);
        let appended = self.blocks.append(&message, &mut self.checkpoints.next_block);
        let size = self.guard(appended)?;
        self.drop_dead_predecessor();
        if self.messages == 0 {
            self.first.set(Some((sequence, Some(timestamp))));
        }
        self.subjects.append(subject, sequence);
        self.caches.sums.note(subject, sequence, 1);
        if let Expiry::At(time) = expiry {
            self.expiries.insert((time, sequence));
        }
        self.messages += 1;
        self.bytes += size;
        self.last_sequence = sequence;
        self.last_timestamp = Some(timestamp);
        Ok(())
    }

    fn skip_to(&mut self, last: u64, timestamp: Timestamp) -> Result<(), Error> {
        self.check()?;
        if last > self.last_sequence {
            self.last_sequence = last;
            self.last_timestamp = Some(timestamp);
        }
        Ok(())
    }

    fn load(&self, sequence: u64) -> Result<Option<Message>, Error> {
        self.blocks.load(sequence)
    }

    fn subject_of(&self, sequence: u64) -> Result<Option<Bytes>, Error> {
        if let Some(subject) = self.blocks.subject_from_record(sequence)? {
            return Ok(Some(subject));
        }
        let found = self.blocks.find(sequence)?;
        Ok(found.and_then(|(_, index, slot)| index.subject(slot).map(Bytes::copy_from_slice)))
    }

    fn next(&self, filter: &Filter, from: u64) -> Result<Option<Message>, Error> {
        self.query().next_message(filter, &mut { from }, None, Pause::Never).map(unpaused)
    }

    fn seek(
        &self,
        filter: &Filter,
        from: &mut u64,
        lookahead: Option<&mut Lookahead>,
    ) -> Result<Poll<Option<Message>>, Error> {
        self.query().next_message(filter, from, lookahead, Pause::WhenSpent)
    }

    fn count_on(&self, filter: &Filter, count: &mut Count, last: u64) -> Result<Poll<()>, Error> {
        self.query().count_up_to(filter, count, last, Pause::WhenSpent)
    }

    #[inline]
    fn meter(&self) -> &Meter {
        &self.blocks.meter
    }

    fn set_may_wait(&self, may_wait: bool) {
        self.blocks.may_wait.set(may_wait);
    }

    fn last(&self, filter: &Filter, up_to: u64) -> Result<Option<u64>, Error> {
        self.query().last_sequence_of(filter, up_to)
    }

    fn last_per_subject(&self, filter: &Filter, up_to: u64, max: usize) -> Result<Option<Vec<u64>>, Error> {
        self.query().last_of_each(filter, up_to, max)
    }

    fn last_per_subject_from(
        &self,
        filter: &Filter,
        up_to: u64,
        start: &[u8],
        proceed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<u64>, Error> {
        self.query().last_of_each_from(filter, up_to, start, proceed)
    }

    fn count(&self, filter: &Filter, range: RangeInclusive<u64>) -> Result<u64, Error> {
        let mut count = Count::after(range.start().saturating_sub(1));
        self.query().count_up_to(filter, &mut count, *range.end(), Pause::Never).map(unpaused)?;
        Ok(count.messages)
    }

    fn search(&self, filter: &Filter, range: RangeInclusive<u64>, max: usize) -> Result<Matches, Error> {
        self.query().search_blocks(filter, &range, max)
    }

    fn for_each_count(&self, start: &[u8], visit: &mut dyn FnMut(&[u8], u64) -> bool) {
        self.subjects.for_each_count(start, visit);
    }

    fn sequence_at(&self, time: Timestamp) -> Result<u64, Error> {
        self.query().first_at(time)
    }

    fn subject_state(&self, literal: &[u8]) -> Option<SubjectState> {
        self.subjects
            .get(literal)
            .map(|state| self.blocks.waiting(|| self.query().exact_state(literal, state)))
    }

    fn for_each_subject_from(
        &self,
        filter: &Filter,
        start: &[u8],
        budget: usize,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Option<Vec<u8>> {
        let walked = self.subjects.for_each_subject_from(filter, start, budget, visit);
        self.meter().charge(walked.examined);
        walked.next
    }

    fn deleted(&self, from: u64, max: usize) -> Vec<RangeInclusive<u64>> {
        if self.messages == 0 {
            return Vec::new();
        }
        self.blocks.waiting(|| self.query().gaps(from.max(self.first_sequence()), max))
    }

    fn remove(&mut self, sequence: u64, erase: bool) -> Result<Option<Removed>, Error> {
        self.check()?;
        let removed = self.remove_one(sequence, erase);
        self.guard(removed)
    }

    fn purge(&mut self, up_to: u64, removed: &mut dyn FnMut(Removed)) -> Result<(), Error> {
        self.check()?;
        let purged = self.purge_all(up_to, removed);
        self.guard(purged)
    }

    fn drop_blocks(&mut self, up_to: u64) -> Result<Dropped, Error> {
        self.check()?;
        let dropped = self.drop_oldest(up_to);
        self.guard(dropped)
    }

    fn expired(&self, now: Timestamp, max_age_before: Option<Timestamp>, max: usize) -> Vec<u64> {
        self.blocks.waiting(|| self.query().due(&self.expiries, now, max_age_before, max))
    }

    fn next_expiry(&self) -> Option<Timestamp> {
        self.expiries.first().map(|(time, _)| *time)
    }

    fn begin_checkpoint(
        &mut self,
        applied: u64,
        changes: Vec<(Box<str>, Option<Bytes>)>,
    ) -> Result<CheckpointJob, Error> {
        self.check()?;
        if self.blocks.is_incomplete.get() {
            return Err(Error::Failed { reason: "this replica lost data and must be rebuilt".to_owned() });
        }
        let (last_sequence, last_timestamp) = (self.last_sequence, self.last_timestamp);
        let capture = Capture {
            blocks: &mut self.blocks,
            checkpoints: &mut self.checkpoints,
            last_sequence,
            last_timestamp,
        };
        let job = capture.into_job(applied, changes);
        self.guard(job)
    }

    fn finish_checkpoint(&mut self, done: Result<CheckpointDone, Error>) -> Result<(), Error> {
        let settled = done.and_then(|done| self.checkpoints.apply_outcome(&mut self.blocks, &done));
        self.guard(settled).inspect(|()| self.assert_invariants())
    }

    fn newest_checkpoint(&self) -> u64 {
        self.checkpoints.journal.sum
    }

    fn wants_checkpoint(&self) -> bool {
        self.checkpoints.has_unsaved_changes(&self.blocks)
            || self.checkpoints.requested_compaction.is_some()
            || self.blocks.is_closing()
            || self.is_indexing()
    }

    fn reclaimable_bytes(&self, is_urgent: bool) -> u64 {
        let of_runs =
            || self.blocks.shared.options.space.shortage().map_or(0, |_| self.checkpoints.runs.bytes());
        self.checkpoints.most_wasteful(&self.blocks, is_urgent).map_or_else(of_runs, |(bytes, _)| bytes)
    }

    fn request_compaction(&mut self, is_urgent: bool) {
        self.checkpoints.requested_compaction =
            self.checkpoints.most_wasteful(&self.blocks, is_urgent).map(|(_, number)| number);
        if self.checkpoints.requested_compaction.is_none() {
            self.checkpoints.runs.give_way();
        }
    }

    fn plan_indexing(&mut self) {
        self.checkpoints.runs.update(&self.blocks, &self.subjects);
        let blocks = self.blocks_awaiting_space();
        self.blocks.shared.options.space.set_unindexed_blocks(&mut self.unindexed_blocks, blocks);
    }

    fn is_indexing(&self) -> bool {
        self.checkpoints.runs.is_due(&self.blocks.shared.options.space)
    }

    fn blocks_awaiting_space(&self) -> u64 {
        self.checkpoints.runs.blocks_awaiting_space(&self.blocks)
    }

    fn take_memory(&mut self) -> Box<dyn Send> {
        Box::new((std::mem::take(&mut self.subjects), std::mem::take(&mut self.expiries)))
    }

    fn has_garbage(&self) -> bool {
        self.checkpoints.has_garbage(&self.blocks)
    }

    fn is_erasing(&self) -> bool {
        self.checkpoints.is_erasing(&self.blocks)
    }

    fn end_reads(&mut self) {
        self.blocks.release_cursor();
    }

    fn take_damage(&mut self) -> Vec<Damage> {
        if self.blocks.is_replicated { self.blocks.take_damage() } else { self.write_off() }
    }

    fn lost_subjects(&self) -> Option<&LostSubjects> {
        Some(&self.blocks.lost_subjects)
    }

    fn lost_subjects_mut(&mut self) -> Option<&mut LostSubjects> {
        Some(&mut self.blocks.lost_subjects)
    }
}
