//! The append path: records are buffered, a full buffer is written as a chunk, and a full block is closed.

use std::cell::OnceCell;
use std::sync::Arc;

use bytes::Bytes;

use super::Blocks;
use super::active::ActiveBlock;
use super::block::{Block, IndexLocation};
use super::write_ahead::{Chunk, SPAN_MAX, Target};
use crate::disk::File;
use crate::stream::file::files::cache::{Cached, Part};
use crate::stream::file::format::chunk::{CHUNK_BYTES, HEADER, RAW_MAX};
use crate::stream::file::format::index::Index;
use crate::stream::file::format::record;
use crate::stream::{Append, Error};

impl Blocks {
    /// Appends a message and returns its size as reported to users. After an error the message is not stored,
    /// and the file's contents are uncertain.
    pub(crate) fn append(&mut self, message: &Append<'_>, next_number: &mut u64) -> Result<u64, Error> {
        let length = record::length(message);
        assert!(length <= RAW_MAX, "message of {length} bytes");
        if self.is_adopting() {
            return self.append_adopted(message);
        }
        if !self.ahead.is_idle() {
            match self.ahead.take(message.sequence) {
                Some(chunk) if self.can_adopt(&chunk.target, message.sequence) => {
                    self.adopt(chunk)?;
                    return self.append_adopted(message);
                }
                Some(chunk) => self.ahead.end_block(chunk.target.block),
                None => {}
            }
            self.leave_held_file()?;
        }
        if let Some(active) = &self.active {
            let full = active.index.end() as usize >= self.shared.options.block_bytes as usize;
            if full || !active.index.reaches(message.sequence) {
                self.close()?;
            } else if active.buffer.len() + length > CHUNK_BYTES {
                self.flush()?;
            }
        }
        if self.active.is_none() {
            self.begin(*next_number, message.sequence);
            *next_number += 1;
        }
        let (Some(active), Some(block)) = (&mut self.active, self.list.back_mut()) else {
            unreachable!("a block was begun")
        };
        if active.buffer.is_empty() {
            active.buffer.reserve((HEADER + length).max(active.capacity_hint));
            active.buffer.resize(HEADER, 0);
            active.first = active.index.slots();
            active.index.open_chunk(block.meta.len);
        }
        record::encode(self.shared.identity, message, &mut active.buffer);
        Ok(active.push(block, message, length as u32))
    }

    /// Whether a chunk that was written ahead begins a block or directly follows the active one.
    fn can_adopt(&self, target: &Target, sequence: u64) -> bool {
        let follows = |(active, block): (&ActiveBlock, &Block)| {
            (block.meta.number, block.meta.len) == (target.block, target.at)
                && active.index.reaches(sequence.saturating_add(SPAN_MAX))
        };
        target.at == 0 || self.active.as_ref().zip(self.list.back()).is_some_and(follows)
    }

    /// Whether a chunk that was written ahead is partly appended. Its block cannot be closed then.
    #[inline]
    pub(crate) fn is_adopting(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.adopted.is_some())
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.is_closing)
    }

    /// Whether the next message, which has this sequence, can be appended without a write.
    pub(crate) fn has_written(&mut self, sequence: u64) -> bool {
        let target = self.ahead.chunk_at(sequence).map(|chunk| chunk.target.clone());
        self.is_adopting() || target.is_some_and(|target| self.can_adopt(&target, sequence))
    }

    /// Makes a chunk that was written ahead the open one.
    fn adopt(&mut self, chunk: Chunk) -> Result<(), Error> {
        if chunk.target.at == 0 {
            self.close()?;
            self.begin(chunk.target.block, chunk.header.first);
            self.ahead.adopt(chunk.target.block);
        }
        let Some(active) = &mut self.active else { unreachable!("a block was begun") };
        active.use_file(&chunk.target.file);
        active.index.open_chunk(chunk.target.at);
        (active.first, active.adopted) = (active.index.slots(), Some(Box::new((chunk, OnceCell::new()))));
        Ok(())
    }

    /// Indexes the next record of the adopted chunk. With the last one, the block grows over the chunk.
    fn append_adopted(&mut self, message: &Append<'_>) -> Result<u64, Error> {
        let (Some(active), Some(block)) = (&mut self.active, self.list.back_mut()) else {
            unreachable!("a block was begun")
        };
        let size = active.push(block, message, record::length(message) as u32);
        let records = active.index.slots() - active.first;
        if let Some(adopted) = active.adopted.take_if(|adopted| adopted.0.header.records == records) {
            let Chunk { target, header } = adopted.0;
            if active.index.chunk_length(active.index.chunks.len() as u32 - 1) != header.raw {
                return Err(incomplete_entry());
            }
            active.index.close_chunk(header.stored);
            block.meta.len = target.at + HEADER as u32 + header.stored;
            block.is_new_file |= target.at == 0;
            block.unsynced = true;
        }
        Ok(size)
    }

    /// Before an ordinary write, closes the active block if the write would overwrite chunks that were
    /// written ahead.
    fn leave_held_file(&mut self) -> Result<(), Error> {
        let Some(meta) = self.list.back().map(|block| block.meta).filter(|_| self.active.is_some()) else {
            return Ok(());
        };
        match self.ahead.held(meta.number) {
            Some(held) if held.len > meta.len => self.close()?,
            Some(_) => self.ahead.release_appended(meta.number),
            None => {}
        }
        Ok(())
    }

    fn begin(&mut self, number: u64, sequence: u64) {
        self.active = Some(ActiveBlock::new(Index::appendable(sequence)));
        self.list.insert(Block::new(number, sequence));
    }

    /// Writes the buffered records to the file.
    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        let (Some(active), Some(block)) = (&mut self.active, self.list.back_mut()) else { return Ok(()) };
        if active.adopted.is_some() {
            return Err(incomplete_entry());
        }
        if active.buffer.is_empty() {
            return Ok(());
        }
        let number = block.meta.number;
        let file = active.open(&self.shared, block)?;
        let records = active.index.slots() - active.first;
        let (first, at) = (active.index.sequence(active.first), block.meta.len);
        let transformed = self.shared.chunk_codec(number).encode(at, &mut active.buffer, records, first);
        let transformed = transformed.map_err(|error| Error::Failed { reason: error.to_string() })?;
        let chunk = transformed.as_deref().unwrap_or(&active.buffer);
        file.write_at(chunk, u64::from(at))?;
        if file.is_due(self.shared.write_back_bytes()) && block.is_mostly_live() {
            self.shared.options.write_back.queue(&file);
        }
        block.meta.len += chunk.len() as u32;
        block.unsynced = true;
        block.changed = true;
        active.index.close_chunk((chunk.len() - HEADER) as u32);
        active.capacity_hint = active.buffer.len().min(CHUNK_BYTES);
        let raw = Bytes::from(std::mem::take(&mut active.buffer)).slice(HEADER..);
        let part = Part::Chunk(active.index.chunks.len() as u32 - 1);
        self.shared.cache().put(self.shared.key(number, part), Cached::Chunk(raw));
        Ok(())
    }

    /// Closes the last block: its index moves to memory until a checkpoint writes it.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.flush()?;
        let (Some(active), Some(block)) = (self.active.take(), self.list.back_mut()) else { return Ok(()) };
        self.ahead.end_block(block.meta.number);
        block.index_location = IndexLocation::Memory(Arc::new(active.index));
        block.changed = true;
        if let Some(file) = active.file.as_ref().filter(|_| block.is_mostly_live()) {
            self.shared.options.write_back.queue(file);
        }
        block.writer = active.file;
        Ok(())
    }
}

fn incomplete_entry() -> Error {
    Error::Failed { reason: "an entry was not applied as it was written ahead".to_owned() }
}
