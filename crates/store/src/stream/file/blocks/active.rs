//! The writer of the active block.

use std::cell::OnceCell;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::block::Block;
use super::write_ahead::Chunk;
use crate::stream::file::files::block_file::BlockFile;
use crate::stream::file::files::shared::Shared;
use crate::stream::file::format::chunk::HEADER;
use crate::stream::file::format::index::Index;
use crate::stream::file::format::layout::Entry;
use crate::stream::{Append, Error, OpenPart};

/// A block is not closed early while it has less than one part in this many of the block size, and an index below
/// [`INDEX_BYTES_MIN`]. Another two files would cost more than it does.
const CLOSABLE_PART: u32 = 128;
const INDEX_BYTES_MIN: usize = 4 << 10;

/// The writer of the active block, which is the last one.
#[derive(Debug)]
pub(crate) struct ActiveBlock {
    pub index: Index,
    /// Open from a write until the next checkpoint.
    pub file: Option<Arc<BlockFile>>,
    /// The last handle, which a checkpoint may still be syncing. Two handles could hide a failed write from
    /// each other.
    last_file: Weak<BlockFile>,
    /// Space for a chunk header, followed by the unwritten records. Empty if there are none.
    pub(super) buffer: Vec<u8>,
    /// Instead of the buffer: a chunk that was written ahead and is partly appended, with its records once they are read.
    pub(super) adopted: Option<Box<(Chunk, OnceCell<Bytes>)>>,
    /// Slot of the first record in the open chunk.
    pub(super) first: u32,
    /// Length of the last buffer, as a guess for the next.
    pub(super) capacity_hint: usize,
    /// The next checkpoint closes the block.
    pub is_closing: bool,
}

impl ActiveBlock {
    pub(crate) fn new(index: Index) -> Self {
        Self {
            index,
            file: None,
            last_file: Weak::new(),
            buffer: Vec::new(),
            adopted: None,
            first: 0,
            capacity_hint: 0,
            is_closing: false,
        }
    }

    #[inline]
    pub(crate) fn releasable_bytes(&self, part: OpenPart, block_bytes: u32) -> usize {
        match part {
            OpenPart::Buffer => self.buffer.capacity(),
            OpenPart::Index => {
                let bytes = self.index.memory();
                let is_large = bytes >= INDEX_BYTES_MIN || self.index.end() >= block_bytes / CLOSABLE_PART;
                if is_large && !self.is_closing { bytes } else { 0 }
            }
        }
    }

    /// Opens or creates the block's file.
    pub(super) fn open(&mut self, shared: &Shared, block: &mut Block) -> Result<Arc<BlockFile>, Error> {
        let file = match self.last_file.upgrade() {
            Some(file) => file,
            None if block.meta.len == 0 => {
                block.is_new_file = true;
                shared.create_block(block.meta.number)?
            }
            None => shared.reopen_block(block.meta.number)?,
        };
        self.use_file(&file);
        Ok(file)
    }

    /// Adds a record of this length to the open chunk. Returns the message's size as users see it.
    #[inline]
    pub(super) fn push(&mut self, block: &mut Block, message: &Append<'_>, length: u32) -> u64 {
        let Append { sequence, timestamp, subject, expiry, .. } = *message;
        let slot = self.index.push(Entry { sequence, timestamp, expiry, subject: Some(subject), length });
        let size = self.index.size(slot);
        block.count_appended(sequence, timestamp, expiry, size);
        size
    }

    pub(super) fn use_file(&mut self, file: &Arc<BlockFile>) {
        (self.file, self.last_file) = (Some(Arc::clone(file)), Arc::downgrade(file));
    }

    /// The records of the open chunk.
    pub(crate) fn open_records(&self, shared: &Shared) -> Result<&[u8], Error> {
        let Some((chunk, records)) = self.adopted.as_deref() else {
            return Ok(self.buffer.get(HEADER..).unwrap_or(&[]));
        };
        let read = records.get().cloned().map_or_else(|| chunk.read(shared), Ok)?;
        Ok(records.get_or_init(|| read))
    }
}
