//! Uncached reads of one block, for snapshots, scrubbing and repair.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::block::BlockMeta;
use super::blocks::decode_chunk;
use super::chunk::{ChunkCodec, HEADER};
use super::index::{Detail, Index};
use super::shared::{Shared, block_name, index_name, read};
use super::{index_file, record};
use crate::disk::{File, Open};
use crate::record::Identity;
use crate::stream::{Append, Damage, Error};

/// An open block file with its index.
#[derive(Debug)]
pub(super) struct BlockReader {
    pub number: u64,
    pub index: Arc<Index>,
    identity: Identity,
    codec: ChunkCodec,
    /// `None` if the file is missing.
    file: Option<Arc<dyn File>>,
}

impl BlockReader {
    pub(super) fn open(shared: &Shared, number: u64, index: Arc<Index>) -> Result<Self, Error> {
        let file = match shared.disk.open(&shared.block_path(number), Open::Read) {
            Err(error) if error.is_not_found() => None,
            opened => Some(opened?),
        };
        Ok(Self { number, index, identity: shared.identity, codec: shared.chunk_codec(number), file })
    }

    /// The decrypted and decompressed records of a chunk that has at least one slot.
    pub(super) fn chunk(&self, chunk: u32) -> Result<Bytes, Error> {
        self.chunk_with(chunk, |file, (at, length)| Ok(read(&**file, at, length)?))
    }

    /// The same with a function that reads an offset and length.
    pub(super) fn chunk_with(
        &self,
        chunk: u32,
        read: impl FnOnce(&Arc<dyn File>, (u64, usize)) -> Result<Vec<u8>, Error>,
    ) -> Result<Bytes, Error> {
        let damaged = |reason| Error::Damaged(self.damage(self.index.chunk_slots(chunk), reason));
        let file = self.file.as_ref().ok_or_else(|| damaged("file is missing"))?;
        let reference = &self.index.chunks[chunk as usize];
        let stored = read(file, (u64::from(reference.at), HEADER + reference.stored as usize))?;
        decode_chunk(&self.codec, &stored.into(), self.index.chunk_length(chunk), reference).map_err(damaged)
    }

    /// The position of a slot's record within its chunk.
    pub(super) fn span(&self, chunk: u32, slot: u32) -> Range<usize> {
        let (position, length) = self.index.position_and_length(slot);
        let start = (position - self.index.chunks[chunk as usize].raw) as usize;
        start..start + length as usize
    }

    /// Verifies and returns the message of a slot, given the records of its chunk.
    pub(super) fn message<'a>(&self, records: &'a [u8], chunk: u32, slot: u32) -> Result<Append<'a>, Damage> {
        let bytes = &records[self.span(chunk, slot)];
        let damage = |reason| self.damage(slot..slot + 1, reason);
        let parts = record::parse(self.identity, bytes).map_err(damage)?;
        if parts.sequence != self.index.sequence(slot) || parts.erased {
            return Err(damage("unexpected record at this offset"));
        }
        Ok(parts.borrow(bytes))
    }

    pub(super) fn damage(&self, slots: Range<u32>, reason: &str) -> Damage {
        let sequences = self.index.sequence(slots.start)..=self.index.sequence(slots.end - 1);
        Damage { file: block_name(self.number), sequences: Some(sequences), reason: reason.to_owned() }
    }
}

/// Reads and verifies the index file of a closed block.
pub(super) fn read_index(shared: &Shared, meta: &BlockMeta) -> Result<Index, Error> {
    parse_index(
        shared,
        meta,
        shared.read_all(&shared.index_path(meta.number)).map_err(Error::from),
        Detail::Subjects,
    )
}

/// Verifies the result of reading an index file.
pub(super) fn parse_index(
    shared: &Shared,
    meta: &BlockMeta,
    read: Result<Vec<u8>, Error>,
    detail: Detail,
) -> Result<Index, Error> {
    let opened = match read {
        Err(Error::Disk(error)) if error.is_not_found() => Err("file is missing"),
        read => index_file::open(shared, meta, read?, detail),
    };
    opened.map_err(|reason| {
        Error::Damaged(Damage { file: index_name(meta.number), sequences: None, reason: reason.to_owned() })
    })
}
