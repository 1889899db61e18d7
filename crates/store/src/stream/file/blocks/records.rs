//! Reads the records of a block, through the cursor and the cache.

use bytes::Bytes;

use super::block::{Block, IndexLocation};
use super::{Blocks, ChunkPart, READ_AHEAD};
use crate::disk;
use crate::stream::file::files::cache::{ADMISSION_COST, Cached, Miss, Part, Segment};
use crate::stream::file::format::chunk::{CHUNK_BYTES, HEADER, decode_chunk};
use crate::stream::file::format::layout::{ChunkRef, Layout};
use crate::stream::file::format::record;
use crate::stream::{Error, Message};

/// Two records of a chunk with more bytes between them are no sign of a sequential reader. They may be those of two
/// readers, and a single reader with such gaps misses the chunk too rarely for the cache to admit it.
const SEQUENTIAL_GAP_MAX: usize = CHUNK_BYTES / ADMISSION_COST as usize;

/// A sequential reader of a plain chunk gets this many times as much as it has used so far, and at least a page. Its
/// reads thus stay in proportion, also if other readers take turns with it. The last such step reads the whole chunk.
const READ_GROWTH: usize = 8;
const SEQUENTIAL_READ_BYTES_MIN: usize = 4 << 10;

/// A record's range in its chunk. A chunk's decoded length is checked against the index, so slicing is safe.
#[derive(Debug, Clone, Copy)]
struct RecordSpan {
    chunk: u32,
    start: usize,
    end: usize,
}

/// A reason why a chunk cannot be read.
enum Unreadable {
    Failed(Error),
    Damaged(String),
}

impl From<disk::Error> for Unreadable {
    fn from(error: disk::Error) -> Self {
        if error.is_not_found() {
            Self::Damaged("file is missing".to_owned())
        } else {
            Self::Failed(error.into())
        }
    }
}

impl Blocks {
    /// The message with this sequence, if it is live and intact.
    #[inline]
    pub(crate) fn load(&self, sequence: u64) -> Result<Option<Message>, Error> {
        match self.locate(sequence)? {
            Some((at, layout, slot)) => self.message(at, &layout, slot),
            None => Ok(None),
        }
    }

    /// The first live and intact message at or after `from`.
    #[inline]
    pub(crate) fn next_message(&self, mut from: u64) -> Result<Option<Message>, Error> {
        while let Some((at, layout, slot)) = self.next_live(from)? {
            let message = self.message(at, &layout, slot)?;
            match layout.sequence(slot).checked_add(1).filter(|_| message.is_none()) {
                Some(after) => from = after,
                None => return Ok(message),
            }
        }
        Ok(None)
    }

    /// A slot's record and its parsed fields; `None` if it is damaged, which is noted.
    pub(crate) fn record(
        &self,
        at: usize,
        layout: &Layout,
        slot: u32,
    ) -> Result<Option<(Bytes, record::Parts)>, Error> {
        let block = &self.list[at];
        let (position, length) = layout.position_and_length(slot);
        let number = layout.chunk_of(slot);
        let start = (position - layout.chunks[number as usize].raw) as usize;
        let end = start + length as usize;
        let bytes = match (&block.index_location, &self.active) {
            (IndexLocation::Active, Some(active)) if layout.chunks[number as usize].stored == 0 => {
                Bytes::copy_from_slice(&active.open_records(&self.shared)?[start..end])
            }
            _ => match self.stored(block, layout, RecordSpan { chunk: number, start, end })? {
                Some(bytes) => bytes,
                None => return Ok(None),
            },
        };
        let sequence = layout.sequence(slot);
        let parsed = record::parse(self.shared.identity, &bytes);
        match parsed {
            Ok(parts) if parts.sequence == sequence && !parts.erased => Ok(Some((bytes, parts))),
            Ok(parts) => {
                let what = if parts.erased { "an erased record" } else { "a record" };
                self.note_lost(
                    block,
                    sequence..=sequence,
                    format!("{what} of {} in its place", parts.sequence),
                )?;
                Ok(None)
            }
            Err(reason) => {
                self.note_lost(block, sequence..=sequence, reason.to_owned())?;
                Ok(None)
            }
        }
    }

    /// The message in a slot; `None` if it is damaged.
    pub(crate) fn message(&self, at: usize, layout: &Layout, slot: u32) -> Result<Option<Message>, Error> {
        Ok(self.record(at, layout, slot)?.map(|(bytes, parts)| parts.message(bytes)))
    }

    /// The record at a position of a chunk that has been written; `None` if it is damaged, which is noted.
    fn stored(&self, block: &Block, layout: &Layout, span: RecordSpan) -> Result<Option<Bytes>, Error> {
        let (name, RecordSpan { chunk: number, start, end }) = (block.meta.number, span);
        let in_block = layout.first_chunk + number;
        if let Some((cached_block, chunk, Some(bytes))) = &self.cursor.borrow().chunk
            && *cached_block == name
            && *chunk == in_block
        {
            return Ok(Some(bytes.slice(start..end)));
        }
        if let Some(ChunkPart { place, range, content: Some(bytes), used }) =
            &mut self.cursor.borrow_mut().part
            && *place == (name, in_block)
            && range.start <= start
            && end <= range.end
        {
            *used += end - start;
            return Ok(Some(bytes.slice(start - range.start..end - range.start)));
        }
        let (cache, key) = (self.shared.cache(), self.shared.key(name, Part::Chunk(in_block)));
        let found = if let Some(Cached::Chunk(bytes)) = cache.get(key) {
            Ok(bytes)
        } else {
            let part = self.part_to_read(name, layout, span);
            match (part, cache.miss(key, if part.is_some() { Miss::Part } else { Miss::Chunk })) {
                (Some(length), Segment::Probation) => match self.read_part(name, layout, span, length) {
                    Ok(bytes) => return Ok(Some(bytes)),
                    Err(error) => Err(error),
                },
                (_, segment) => self.read_chunks(block, layout, span, segment),
            }
        };
        match found {
            Ok(bytes) => {
                let record = bytes.slice(start..end);
                self.cursor.borrow_mut().chunk = Some((name, in_block, Some(bytes)));
                Ok(Some(record))
            }
            Err(Unreadable::Failed(error)) => {
                cache.forget_misses(key);
                Err(error)
            }
            Err(Unreadable::Damaged(reason)) => {
                let slots = layout.chunk_slots(number);
                let sequences = layout.sequence(slots.start)..=layout.sequence(slots.end - 1);
                self.note_lost(block, sequences, reason)?;
                Ok(None)
            }
        }
    }

    /// Announces a search through a chunk, which is then read at once and not in parts.
    pub(crate) fn expect_scan(&self, block: &Block, layout: &Layout, chunk: u32) {
        let (place, range) = ((block.meta.number, layout.first_chunk + chunk), 0..usize::MAX);
        self.cursor.borrow_mut().part = Some(ChunkPart { place, range, content: None, used: CHUNK_BYTES });
    }

    /// How many bytes to read from the record on, unless the whole chunk is needed or worth reading.
    fn part_to_read(&self, block: u64, layout: &Layout, span: RecordSpan) -> Option<usize> {
        let (stored, record) = (layout.chunks[span.chunk as usize].stored, span.end - span.start);
        let is_plain = self.shared.chunk_codec(block).is_plain(stored, layout.chunk_length(span.chunk));
        let stored = Some(stored as usize).filter(|stored| is_plain && record < *stored)?;
        let Some(used) = self.used_before(block, layout, span) else { return Some(record) };
        let length = (used * READ_GROWTH).max(SEQUENTIAL_READ_BYTES_MIN).max(record);
        (length * READ_GROWTH <= stored).then(|| length.min(stored - span.start))
    }

    /// The bytes that a sequential reader has used. Its last read was near this record, or of the chunk before it.
    fn used_before(&self, block: u64, layout: &Layout, span: RecordSpan) -> Option<usize> {
        let (cursor, place) = (self.cursor.borrow(), (block, layout.first_chunk + span.chunk));
        if cursor.chunk.as_ref().is_some_and(|(block, last, _)| (*block, last + 1) == place) {
            return Some(CHUNK_BYTES);
        }
        let ChunkPart { range: last, used, .. } = cursor.part.as_ref().filter(|part| part.place == place)?;
        let gap = last.start.max(span.start).saturating_sub(last.end.min(span.end));
        (gap <= SEQUENTIAL_GAP_MAX).then_some(*used)
    }

    /// Reads `length` bytes from the record on, and returns the record. That is short if the file is.
    fn read_part(
        &self,
        block: u64,
        layout: &Layout,
        span: RecordSpan,
        length: usize,
    ) -> Result<Bytes, Unreadable> {
        let (chunk, record) = (layout.chunks[span.chunk as usize], span.end - span.start);
        let offset = u64::from(chunk.at) + HEADER as u64 + span.start as u64;
        let bytes = self.read_block(block, (offset, length), if length > record { READ_AHEAD } else { 0 })?;
        let (range, record) = (span.start..span.start + bytes.len(), bytes.slice(..record.min(bytes.len())));
        let used = self.used_before(block, layout, span).unwrap_or(0) + record.len();
        let place = (block, layout.first_chunk + span.chunk);
        self.cursor.borrow_mut().part = Some(ChunkPart { place, range, content: Some(bytes), used });
        Ok(record)
    }

    /// Reads a chunk and, for a sequential reader, any small chunks that follow it.
    fn read_chunks(
        &self,
        block: &Block,
        layout: &Layout,
        span: RecordSpan,
        segment: Segment,
    ) -> Result<Bytes, Unreadable> {
        let number = span.chunk;
        let first = layout.chunks[number as usize];
        let whole = |chunk: &ChunkRef| chunk.stored + HEADER as u32;
        let mut length = whole(&first);
        let mut count = 1;
        let length_max = self.used_before(block.meta.number, layout, span).map_or(0, |_| READ_AHEAD);
        for chunk in &layout.chunks[number as usize + 1..] {
            if chunk.stored == 0 || chunk.at != first.at + length || length + whole(chunk) > length_max {
                break;
            }
            length += whole(chunk);
            count += 1;
        }
        let bytes = self.read_block(block.meta.number, (first.at.into(), length as usize), length_max)?;
        let codec = self.shared.chunk_codec(block.meta.number);
        let chunks = (number..number + count).rev();
        let mut result = Err(Unreadable::Damaged("truncated chunk".to_owned()));
        for chunk in chunks {
            let reference = &layout.chunks[chunk as usize];
            let start = ((reference.at - first.at) as usize).min(bytes.len());
            let end = (start + whole(reference) as usize).min(bytes.len());
            let decoded =
                decode_chunk(&codec, &bytes.slice(start..end), layout.chunk_length(chunk), reference);
            if let Ok(raw) = &decoded {
                let key = self.shared.key(block.meta.number, Part::Chunk(layout.first_chunk + chunk));
                self.shared.cache().put_in(segment, key, Cached::Chunk(raw.clone()));
            }
            result = decoded.map_err(|reason| Unreadable::Damaged(reason.to_owned()));
        }
        result
    }

    fn read_block(&self, number: u64, range: (u64, usize), load_min: u32) -> Result<Bytes, Unreadable> {
        let path = || self.shared.block_path(number);
        let bytes =
            self.read(&self.cached_file(self.shared.key(number, Part::File), path)?, path, range, load_min);
        bytes.map(Bytes::from).map_err(Unreadable::Failed)
    }
}
