//! Uncached reads of one block, for snapshots, scrubbing and repair.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::shared::{Shared, block_name, index_name, read};
use crate::disk::{File, Open};
use crate::record::Identity;
use crate::stream::file::format::chunk::{ChunkCodec, HEADER, decode_chunk};
use crate::stream::file::format::index::{Detail, Index};
use crate::stream::file::format::index_file;
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::record;
use crate::stream::{Append, Damage, Error};

/// An open block file with its index.
#[derive(Debug)]
pub(crate) struct BlockReader {
    pub number: u64,
    pub index: Arc<Index>,
    identity: Identity,
    codec: ChunkCodec,
    /// `None` if the file is missing.
    file: Option<Arc<dyn File>>,
}

impl BlockReader {
    pub(crate) fn open(shared: &Shared, number: u64, index: Arc<Index>) -> Result<Self, Error> {
        let file = match shared.disk.open(&shared.block_path(number), Open::Read) {
            Err(error) if error.is_not_found() => None,
            opened => Some(opened?),
        };
        Ok(Self { number, index, identity: shared.identity, codec: shared.chunk_codec(number), file })
    }

    /// The decrypted and decompressed records of a chunk that has at least one slot.
    pub(crate) fn chunk(&self, chunk: u32) -> Result<Bytes, Error> {
        self.chunk_with(chunk, |file, (at, length)| Ok(read(&**file, at, length)?))
    }

    /// The same with a function that reads an offset and length.
    pub(crate) fn chunk_with(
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
    pub(crate) fn span(&self, chunk: u32, slot: u32) -> Range<usize> {
        let (position, length) = self.index.position_and_length(slot);
        let start = (position - self.index.chunks[chunk as usize].raw) as usize;
        start..start + length as usize
    }

    /// Verifies and returns the message of a slot, given the records of its chunk.
    pub(crate) fn message<'a>(&self, records: &'a [u8], chunk: u32, slot: u32) -> Result<Append<'a>, Damage> {
        let bytes = &records[self.span(chunk, slot)];
        let damage = |reason| self.damage(slot..slot + 1, reason);
        let parts = record::parse(self.identity, bytes).map_err(damage)?;
        if parts.sequence != self.index.sequence(slot) || parts.erased {
            return Err(damage("unexpected record at this offset"));
        }
        Ok(parts.borrow(bytes))
    }

    pub(crate) fn damage(&self, slots: Range<u32>, reason: &str) -> Damage {
        let sequences = self.index.sequence(slots.start)..=self.index.sequence(slots.end - 1);
        Damage { file: block_name(self.number), sequences: Some(sequences), reason: reason.to_owned() }
    }
}

/// Reads and verifies the index file of a closed block.
pub(crate) fn read_index(shared: &Shared, meta: &BlockMeta) -> Result<Index, Error> {
    parse_index(
        shared,
        meta,
        shared.read_all(&shared.index_path(meta.number)).map_err(Error::from),
        Detail::Subjects,
    )
}

/// Verifies the result of reading an index file.
pub(crate) fn parse_index(
    shared: &Shared,
    meta: &BlockMeta,
    read: Result<Vec<u8>, Error>,
    detail: Detail,
) -> Result<Index, Error> {
    let opened = match read {
        Err(Error::Disk(error)) if error.is_not_found() => Err("file is missing"),
        read => open_index(shared, meta, read?, detail),
    };
    opened.map_err(|reason| {
        Error::Damaged(Damage { file: index_name(meta.number), sequences: None, reason: reason.to_owned() })
    })
}

/// The file's content, encrypted if the stream is, and the checksum for the checkpoint.
pub(crate) fn encode_index(shared: &Shared, block: u64, index: &Index) -> Result<(Vec<u8>, u64), Error> {
    let (plain, sum) = index_file::encode(shared.identity, block, index);
    Ok((shared.encrypt(&index_name(block), plain)?, sum))
}

/// Decrypts and decodes the index of a block.
fn open_index(
    shared: &Shared,
    meta: &BlockMeta,
    stored: Vec<u8>,
    detail: Detail,
) -> Result<Index, &'static str> {
    let expected = meta.index.ok_or("index of a block that was not closed")?;
    let plain = shared.decrypt(&index_name(meta.number), stored).ok_or("index does not decrypt")?;
    let index = index_file::decode(shared.identity, meta.number, expected, &plain, detail)?;
    if index.slots() == meta.slots {
        Ok(index)
    } else {
        Err("index slot count does not match the checkpoint")
    }
}
