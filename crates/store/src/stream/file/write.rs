//! The append path: records are buffered, a full buffer is written as a chunk, and a full block is closed.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::block::{Block, Place};
use super::block_file::BlockFile;
use super::blocks::Blocks;
use super::cache::{Cached, Part};
use super::chunk::{HEADER, RAW_MAX};
use super::index::{Entry, Index};
use super::record;
use super::shared::Shared;
use super::write_ahead::Target;
use crate::Timestamp;
use crate::disk::{File, Open};
use crate::stream::{Append, Error, Expiry};

/// Records are written to the file when the buffer would exceed this; a single larger one is a chunk by
/// itself.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// The writer of the active block, which is the last one.
#[derive(Debug)]
pub(super) struct Growing {
    pub index: Index,
    /// Open from a write until the next checkpoint.
    pub file: Option<Arc<BlockFile>>,
    /// The last handle, which a checkpoint may still be syncing. Two handles could hide a failed write from
    /// each other.
    last_file: Weak<BlockFile>,
    /// Space for a chunk header, followed by the unwritten records. Empty if there are none.
    buffer: Vec<u8>,
    /// Slot of the first record in the buffer.
    first: u32,
    /// Length of the last buffer, as a guess for the next.
    capacity_hint: usize,
}

impl Growing {
    pub(super) fn new(index: Index) -> Self {
        Self { index, file: None, last_file: Weak::new(), buffer: Vec::new(), first: 0, capacity_hint: 0 }
    }

    /// Opens or creates the block's file.
    fn open(&mut self, shared: &Shared, block: &mut Block) -> Result<Arc<BlockFile>, Error> {
        let file = match self.last_file.upgrade() {
            Some(file) => file,
            None if block.facts.len == 0 => {
                block.is_new_file = true;
                shared.create_block(block.facts.number)?
            }
            None => {
                let path = shared.block_path(block.facts.number);
                BlockFile::new(shared.disk.open(&path, Open::Write)?, path)
            }
        };
        self.use_file(&file);
        Ok(file)
    }

    /// Adds a record of this length to the open chunk. Returns the message's size as users see it.
    #[inline]
    fn push(&mut self, block: &mut Block, message: &Append<'_>, length: u32) -> u64 {
        let Append { sequence, timestamp, subject, expiry, .. } = *message;
        let slot = self.index.push(Entry { sequence, timestamp, expiry, subject: Some(subject), length });
        let size = self.index.size(slot);
        block.count_appended(sequence, timestamp, expiry, size);
        size
    }

    fn use_file(&mut self, file: &Arc<BlockFile>) {
        (self.file, self.last_file) = (Some(Arc::clone(file)), Arc::downgrade(file));
    }

    /// Records that are not written yet.
    pub(super) fn pending(&self) -> &[u8] {
        self.buffer.get(HEADER..).unwrap_or(&[])
    }
}

impl Blocks {
    /// Appends a message and returns its size as reported to users. After an error the message is not stored,
    /// and the file's contents are uncertain.
    pub(super) fn append(&mut self, message: &Append<'_>, next_number: &mut u64) -> Result<u64, Error> {
        let length = record::length(message);
        assert!(length <= RAW_MAX, "message of {length} bytes");
        if !self.ahead.is_idle() {
            match self.ahead.take(message) {
                Some(target) if self.can_adopt(&target, message.sequence) => {
                    return self.adopt(&target, message);
                }
                Some(target) => self.ahead.end_block(target.block),
                None => {}
            }
            self.leave_held_file()?;
        }
        if let Some(growing) = &self.growing {
            let full = growing.index.end() as usize >= self.shared.options.block_bytes as usize;
            if full || !growing.index.reaches(message.sequence) {
                self.close()?;
            } else if growing.buffer.len() + length > CHUNK_BYTES {
                self.flush()?;
            }
        }
        if self.growing.is_none() {
            self.begin(*next_number, message.sequence);
            *next_number += 1;
        }
        let (Some(growing), Some(block)) = (&mut self.growing, self.list.back_mut()) else {
            unreachable!("a block was begun")
        };
        if growing.buffer.is_empty() {
            growing.buffer.reserve((HEADER + length).max(growing.capacity_hint));
            growing.buffer.resize(HEADER, 0);
            growing.first = growing.index.slots();
            growing.index.open_chunk(block.facts.len);
        }
        record::encode(self.shared.identity, message, &mut growing.buffer);
        Ok(growing.push(block, message, length as u32))
    }

    /// Whether a chunk that was written ahead begins a block or directly follows the active one.
    fn can_adopt(&self, target: &Target, sequence: u64) -> bool {
        let follows = |(growing, block): (&Growing, &Block)| {
            (block.facts.number, block.facts.len) == (target.block, target.at)
                && growing.index.reaches(sequence)
        };
        target.at == 0 || self.growing.as_ref().zip(self.list.back()).is_some_and(follows)
    }

    /// Extends the stream over a chunk that was written ahead.
    fn adopt(&mut self, target: &Target, message: &Append<'_>) -> Result<u64, Error> {
        if target.at == 0 {
            self.close()?;
            self.begin(target.block, message.sequence);
            self.ahead.adopt(target.block);
        }
        let (Some(growing), Some(block)) = (&mut self.growing, self.list.back_mut()) else {
            unreachable!("a block was begun")
        };
        let length = record::length(message) as u32;
        growing.use_file(&target.file);
        growing.index.open_chunk(target.at);
        let size = growing.push(block, message, length);
        growing.index.close_chunk(length);
        block.facts.len = target.at + HEADER as u32 + length;
        block.is_new_file |= target.at == 0;
        block.unsynced = true;
        Ok(size)
    }

    /// Before an ordinary write, closes the active block if the write would overwrite chunks that were
    /// written ahead.
    fn leave_held_file(&mut self) -> Result<(), Error> {
        let Some(facts) = self.list.back().map(|block| block.facts).filter(|_| self.growing.is_some()) else {
            return Ok(());
        };
        match self.ahead.held(facts.number) {
            Some(held) if held.len > facts.len => self.close()?,
            Some(_) => self.ahead.release_appended(facts.number),
            None => {}
        }
        Ok(())
    }

    fn begin(&mut self, number: u64, sequence: u64) {
        self.growing = Some(Growing::new(Index::growing(sequence)));
        self.list.push_back(Block::new(number, sequence));
    }

    /// Writes the buffered records to the file.
    pub(super) fn flush(&mut self) -> Result<(), Error> {
        let (Some(growing), Some(block)) = (&mut self.growing, self.list.back_mut()) else { return Ok(()) };
        if growing.buffer.is_empty() {
            return Ok(());
        }
        let number = block.facts.number;
        let file = growing.open(&self.shared, block)?;
        let records = growing.index.slots() - growing.first;
        let (first, at) = (growing.index.sequence(growing.first), block.facts.len);
        let packed = self.shared.packer(number).pack(at, &mut growing.buffer, records, first);
        let packed = packed.map_err(|error| Error::Failed { reason: error.to_string() })?;
        let chunk = packed.as_deref().unwrap_or(&growing.buffer);
        file.write_at(chunk, u64::from(at))?;
        if file.dirty_bytes() >= self.shared.write_back_bytes() && block.is_mostly_live() {
            self.shared.options.write_back.queue(&file);
        }
        block.facts.len += chunk.len() as u32;
        block.unsynced = true;
        block.changed = true;
        growing.index.close_chunk((chunk.len() - HEADER) as u32);
        growing.capacity_hint = growing.buffer.len().min(CHUNK_BYTES);
        let raw = Bytes::from(std::mem::take(&mut growing.buffer)).slice(HEADER..);
        let part = Part::Chunk(growing.index.chunks.len() as u32 - 1);
        self.shared.cache().put(self.shared.key(number, part), Cached::Chunk(raw));
        Ok(())
    }

    /// Closes the last block: its index moves to memory until a checkpoint writes it.
    pub(super) fn close(&mut self) -> Result<(), Error> {
        self.flush()?;
        let (Some(growing), Some(block)) = (self.growing.take(), self.list.back_mut()) else { return Ok(()) };
        self.ahead.end_block(block.facts.number);
        block.place = Place::Memory(Arc::new(growing.index));
        block.changed = true;
        if let Some(file) = growing.file.as_ref().filter(|_| block.is_mostly_live()) {
            self.shared.options.write_back.queue(file);
        }
        block.writer = growing.file;
        Ok(())
    }
}

impl Block {
    /// Otherwise the block will probably be deleted before a checkpoint syncs it, as in a work queue.
    fn is_mostly_live(&self) -> bool {
        self.live > self.facts.slots / 2
    }

    /// Counts a message that was added.
    fn count_appended(&mut self, sequence: u64, timestamp: Timestamp, expiry: Expiry, size: u64) {
        let facts = &mut self.facts;
        facts.last = sequence;
        facts.slots += 1;
        facts.oldest = facts.oldest.min(timestamp);
        facts.newest = facts.newest.max(timestamp);
        self.live += 1;
        self.live_bytes += size;
        self.changed = true;
        if expiry != Expiry::Never && timestamp < self.aging_from.get() {
            self.aging_from.set(timestamp);
        }
    }
}
