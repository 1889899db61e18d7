//! A stream's blocks in sequence order, and the read path for their indexes, chunks and messages.
//!
//! Reads keep the last index and chunk in a cursor, and queue any damage until the store collects it. A
//! damaged message is skipped as if it were deleted, unless the store is replicated.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::bitmap::Bitmap;
use super::block::{Block, IndexLocation};
use super::cache::{Cached, Key, Miss, Part, Segment};
use super::chunk::{ChunkCodec, HEADER, pad};
use super::cold::ColdRead;
use super::index::{Detail, Index};
use super::layout::{ChunkRef, Layout};
use super::meter::Meter;
use super::reader::parse_index;
use super::record;
use super::run_reads::is_lookup_cheaper;
use super::runs::lookup::Windows;
use super::runs::run::Member;
use super::scan::{self, Lost, Scanned};
use super::select::Selections;
use super::shared::{Shared, block_name};
use super::write::ActiveBlock;
use super::write_ahead::WriteAhead;
use crate::disk::{self, File, Open};
use crate::stream::work::{self, Work};
use crate::stream::{Damage, Error, Message};

/// A sequential reader gets neighbouring chunks in one read, up to this many bytes.
pub(super) const READ_AHEAD: u32 = 256 << 10;
/// The longest record that is read only for its subject.
const SUBJECT_RECORD_BYTES_MAX: u32 = 16 << 10;
/// The most damage reports to queue. Later reads find any further damage again.
const DAMAGE_MAX: usize = 1024;

/// The most recently read index and chunk, so that sequential reads take no lock.
#[derive(Debug, Default)]
struct ReadCursor {
    index: Option<(u64, Arc<Index>)>,
    /// Block, chunk and content. The position outlasts the content, and identifies a sequential reader.
    chunk: Option<(u64, u32, Option<Bytes>)>,
    /// Block and chunk of the last record that was read by itself.
    single: Option<(u64, u32)>,
}

/// The blocks of one stream.
#[derive(Debug)]
pub(super) struct Blocks {
    pub shared: Arc<Shared>,
    pub list: VecDeque<Block>,
    /// The writer of the last block, unless that is closed.
    pub active: Option<ActiveBlock>,
    pub ahead: WriteAhead,
    cursor: RefCell<ReadCursor>,
    pub may_wait: Cell<bool>,
    pub meter: Meter,
    damage: RefCell<Vec<Damage>>,
    pub selections: RefCell<Selections>,
    pub windows: RefCell<Windows>,
    pub is_replicated: bool,
    /// Slots that await repair, by block number. Empty unless the store is replicated.
    pub unreadable: RefCell<BTreeMap<u64, Bitmap>>,
    /// See [`Integrity`](crate::stream::Integrity) for these two.
    pub is_incomplete: Cell<bool>,
    pub failed_lookups: Cell<u64>,
}

/// A borrowed or shared block index.
#[derive(Debug)]
pub(super) enum IndexRef<'a> {
    Active(&'a Index),
    Held(&'a Arc<Index>),
    Shared(Arc<Index>),
}

impl Deref for IndexRef<'_> {
    type Target = Index;

    #[inline]
    fn deref(&self) -> &Index {
        match self {
            Self::Active(index) => index,
            Self::Held(index) => index,
            Self::Shared(index) => index,
        }
    }
}

impl IndexRef<'_> {
    /// An owned handle. The active block's index is copied.
    pub(super) fn to_shared(&self) -> Arc<Index> {
        match self {
            Self::Active(index) => Arc::new((*index).clone()),
            Self::Held(index) => Arc::clone(index),
            Self::Shared(index) => index.clone(),
        }
    }
}

/// An index that may lack its subjects.
pub(super) struct LayoutRef<'a>(IndexRef<'a>);

impl Deref for LayoutRef<'_> {
    type Target = Layout;

    #[inline]
    fn deref(&self) -> &Layout {
        &self.0
    }
}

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
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (cursor, damage, selections) = (RefCell::default(), RefCell::default(), RefCell::default());
        Self {
            is_replicated: shared.options.is_replicated,
            unreadable: RefCell::default(),
            is_incomplete: Cell::new(false),
            failed_lookups: Cell::new(0),
            meter: Meter::new(shared.options.block_bytes),
            shared,
            list: VecDeque::new(),
            active: None,
            ahead: WriteAhead::default(),
            cursor,
            may_wait: Cell::new(true),
            damage,
            selections,
            windows: RefCell::default(),
        }
    }

    /// Runs a query that ignores errors, and so must not meet [`Error::Cold`].
    #[inline]
    pub(super) fn waiting<T>(&self, query: impl FnOnce() -> T) -> T {
        let before = self.may_wait.replace(true);
        let result = query();
        self.may_wait.set(before);
        result
    }

    /// Reads `length` bytes at `at`. If they are cold, at least `load_min` are loaded.
    pub(super) fn read(
        &self,
        file: &Arc<dyn File>,
        path: impl FnOnce() -> PathBuf,
        (at, length): (u64, usize),
        load_min: u32,
    ) -> Result<Vec<u8>, Error> {
        let (mut bytes, end) = (vec![0; length], at + (length as u64).max(load_min.into()));
        self.meter.add_read(length);
        let count = if let Some(count) = file.read_cached(&mut bytes, at)? {
            count
        } else {
            self.meter.add_device_read();
            if !self.may_wait.get() {
                return Err(Error::Cold(ColdRead::new(&self.shared.disk, path(), file, at..end)));
            }
            file.read_at(&mut bytes, at)?
        };
        bytes.truncate(count);
        Ok(bytes)
    }

    pub(super) fn read_file(&self, path: PathBuf) -> Result<Vec<u8>, Error> {
        let file = self.shared.disk.open(&path, Open::Read)?;
        self.read(&file, || path, (0, file.len()? as usize), 0)
    }

    fn read_block(&self, number: u64, at: u64, length: usize) -> Result<Bytes, Unreadable> {
        let path = || self.shared.block_path(number);
        let bytes =
            self.read(&self.cached_file(self.shared.key(number, Part::File), path)?, path, (at, length), 0);
        bytes.map(Bytes::from).map_err(Unreadable::Failed)
    }

    /// Position of the last block that starts at or before a sequence.
    #[inline]
    pub(super) fn position(&self, sequence: u64) -> Option<usize> {
        if let Some(last) = self.list.back()
            && last.meta.base <= sequence
        {
            return Some(self.list.len() - 1);
        }
        self.list.partition_point(|block| block.meta.base <= sequence).checked_sub(1)
    }

    /// Position of the first block that may hold something at or after a sequence; the number of blocks if
    /// there is none.
    #[inline]
    pub(super) fn position_from(&self, sequence: u64) -> usize {
        match self.position(sequence) {
            Some(at) if self.list[at].meta.last >= sequence => at,
            Some(at) => at + 1,
            None => 0,
        }
    }

    /// Index of the block at a position.
    pub(super) fn index(&self, at: usize) -> Result<IndexRef<'_>, Error> {
        self.index_with(at, Detail::Subjects)
    }

    /// Layout of the block at a position.
    pub(super) fn layout(&self, at: usize) -> Result<LayoutRef<'_>, Error> {
        self.index_with(at, Detail::Layout).map(LayoutRef)
    }

    /// The layout of a block, unless its sequences follow from its slots.
    pub(super) fn layout_if_sparse(&self, at: usize) -> Result<Option<LayoutRef<'_>>, Error> {
        (!self.list[at].is_dense()).then(|| self.layout(at)).transpose()
    }

    /// Whether [`Self::index`] would read no file.
    pub(super) fn has_index(&self, block: &Block) -> bool {
        !matches!(block.index_location, IndexLocation::File)
            || self.cached_index(block.meta.number, Detail::Subjects).is_some()
    }

    #[inline]
    fn index_with(&self, at: usize, detail: Detail) -> Result<IndexRef<'_>, Error> {
        let block = &self.list[at];
        match (&block.index_location, &self.active) {
            (IndexLocation::Active, Some(active)) => Ok(IndexRef::Active(&active.index)),
            (IndexLocation::Memory(index), _) => Ok(IndexRef::Held(index)),
            _ => self.stored_index(block, detail).map(IndexRef::Shared).inspect_err(|error| {
                let counts = self.is_replicated && !matches!(error, Error::Cold(_));
                self.failed_lookups.set(self.failed_lookups.get() + u64::from(counts));
            }),
        }
    }

    #[inline]
    fn cached_index(&self, number: u64, detail: Detail) -> Option<Arc<Index>> {
        let latest = &mut self.cursor.borrow_mut().index;
        if latest.as_ref().is_none_or(|(block, _)| *block != number) {
            let Cached::Index(index) = self.shared.cache().get(self.shared.key(number, Part::Index))? else {
                return None;
            };
            *latest = Some((number, index));
        }
        latest.as_ref().map(|(_, index)| index).filter(|index| index.has(detail)).cloned()
    }

    fn stored_index(&self, block: &Block, detail: Detail) -> Result<Arc<Index>, Error> {
        let number = block.meta.number;
        if let Some(index) = self.cached_index(number, detail) {
            return Ok(index);
        }
        let index = Arc::new(self.load_index(block, detail)?);
        block.lookups.take();
        self.meter.add_entries(block.meta.slots as usize);
        self.shared.cache().put(self.shared.key(number, Part::Index), Cached::Index(index.clone()));
        self.cursor.borrow_mut().index = Some((number, index.clone()));
        Ok(index)
    }

    /// Reads the layout from the block's run, or else the index file. Scans the block if that file is damaged.
    fn load_index(&self, block: &Block, detail: Detail) -> Result<Index, Error> {
        if let Some(Member { run, place }) = block.member().filter(|_| detail == Detail::Layout)
            && let Some(layout) = self.read_run(run, true, |pages| run.layout(pages, *place))?
        {
            return Ok(Index::without_subjects(layout));
        }
        work::count(Work::BlockIndex);
        let meta = &block.meta;
        match parse_index(&self.shared, meta, self.read_file(self.shared.index_path(meta.number)), detail) {
            Err(Error::Damaged(damage)) => self.note(damage),
            read => return read,
        }
        // The next start has to read this index, and repair it.
        block.member().inspect(|member| member.run.discard(&self.shared));
        let Scanned { index, mut lost, .. } = scan::block(&self.shared, meta)?;
        lost.retain(|Lost { sequences, .. }| block.count(index.slots_of(sequences)) > 0);
        // Deletions refer to slots, so the scan must not move any. A replica also needs every live subject.
        if index.slots() != meta.slots || self.is_replicated && !lost.is_empty() {
            let (file, reason) = (block_name(meta.number), "neither block nor index can be read".to_owned());
            let damage = Damage { file, sequences: Some(meta.base..=meta.last), reason };
            if self.is_replicated {
                self.is_incomplete.set(true);
                return Err(Error::AwaitsRepair(damage.repairable()));
            }
            return Err(Error::Damaged(damage));
        }
        for Lost { sequences, reason, .. } in lost {
            self.note_lost(block, sequences, reason)?;
        }
        Ok(index)
    }

    /// Queues a damage report.
    pub(super) fn note(&self, damage: Damage) {
        let mut noted = self.damage.borrow_mut();
        if noted.len() < DAMAGE_MAX && !noted.contains(&damage) {
            noted.push(damage);
        }
    }

    pub(super) fn release_chunk(&mut self) {
        if let Some((.., content)) = &mut self.cursor.get_mut().chunk {
            *content = None;
        }
    }

    pub(super) fn release_index(&mut self) {
        self.cursor.get_mut().index = None;
    }

    pub(super) fn take_damage(&mut self) -> Vec<Damage> {
        std::mem::take(self.damage.get_mut())
    }

    /// Reports unreadable messages. Fails in a replicated store, where the reader must not skip them.
    fn note_lost(&self, block: &Block, sequences: RangeInclusive<u64>, reason: String) -> Result<(), Error> {
        let damage = Damage { file: block_name(block.meta.number), sequences: Some(sequences), reason };
        self.report(damage.clone());
        if self.is_replicated { Err(Error::AwaitsRepair(damage.repairable())) } else { Ok(()) }
    }

    /// Notes damage to a block, unless the block has been replaced. A replica marks the messages for repair.
    pub(super) fn report(&self, damage: Damage) {
        let Some(sequences) = &damage.sequences else { return self.note(damage) };
        let at = self.position_from(*sequences.start());
        let number = self.list.get(at).map(|block| block.meta.number);
        let Some(number) = number.filter(|number| block_name(*number) == damage.file) else { return };
        if !self.is_replicated {
            self.note(damage);
        } else if self
            .waiting(|| self.index(at))
            .is_ok_and(|index| self.mark_unreadable(number, index.slots_of(sequences)))
        {
            self.note(damage.repairable());
        }
    }

    /// Marks slots of a block for repair. Returns whether any of them is new.
    pub(super) fn mark_unreadable(&self, number: u64, slots: Range<u32>) -> bool {
        let mut unreadable = self.unreadable.borrow_mut();
        let marked = unreadable.entry(number).or_default();
        slots.filter(|slot| marked.insert(*slot)).count() > 0
    }

    /// A handle for reading.
    pub(super) fn cached_file(
        &self,
        key: Key,
        path: impl FnOnce() -> PathBuf,
    ) -> disk::Result<Arc<dyn File>> {
        if let Some(Cached::File(file)) = self.shared.cache().get(key) {
            return Ok(file);
        }
        let file = self.shared.disk.open(&path(), Open::Read)?;
        self.shared.cache().put(key, Cached::File(file.clone()));
        Ok(file)
    }

    /// The record at a position of a chunk that has been written; `None` if it is damaged, which is noted.
    fn stored(&self, block: &Block, index: &Layout, span: RecordSpan) -> Result<Option<Bytes>, Error> {
        let (name, RecordSpan { chunk: number, start, end }) = (block.meta.number, span);
        let in_block = index.first_chunk + number;
        if let Some((cached_block, chunk, Some(bytes))) = &self.cursor.borrow().chunk
            && *cached_block == name
            && *chunk == in_block
        {
            return Ok(Some(bytes.slice(start..end)));
        }
        let (cache, key) = (self.shared.cache(), self.shared.key(name, Part::Chunk(in_block)));
        let found = if let Some(Cached::Chunk(bytes)) = cache.get(key) {
            Ok(bytes)
        } else {
            let miss = if self.is_scattered(name, index, span) { Miss::Record } else { Miss::Chunk };
            match (miss, cache.miss(key, miss)) {
                (Miss::Record, Segment::Probation) => match self.read_single(name, index, span) {
                    Ok(bytes) => return Ok(Some(bytes)),
                    Err(error) => Err(error),
                },
                (_, segment) => self.read_chunks(block, index, number, segment),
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
                let slots = index.chunk_slots(number);
                let sequences = index.sequence(slots.start)..=index.sequence(slots.end - 1);
                self.note_lost(block, sequences, reason)?;
                Ok(None)
            }
        }
    }

    /// Whether this is a random read of a record in a plain chunk, whose neighbours are unlikely to be
    /// needed.
    fn is_scattered(&self, block: u64, index: &Layout, span: RecordSpan) -> bool {
        let chunk = index.chunks[span.chunk as usize];
        let plain = self.shared.chunk_codec(block).is_plain(chunk.stored, index.chunk_length(span.chunk));
        plain
            && !self.is_sequential(block, index.first_chunk + span.chunk)
            && span.end - span.start < chunk.stored as usize
    }

    /// Whether the last read was of a record in this chunk, or of the chunk before it.
    fn is_sequential(&self, block: u64, chunk: u32) -> bool {
        let cursor = self.cursor.borrow();
        let next = cursor.chunk.as_ref().map(|(block, last, _)| (*block, last + 1));
        [cursor.single, next].contains(&Some((block, chunk)))
    }

    fn read_single(&self, block: u64, index: &Layout, span: RecordSpan) -> Result<Bytes, Unreadable> {
        let chunk = index.chunks[span.chunk as usize];
        let offset = u64::from(chunk.at) + HEADER as u64 + span.start as u64;
        let record = self.read_block(block, offset, span.end - span.start)?;
        self.cursor.borrow_mut().single = Some((block, index.first_chunk + span.chunk));
        Ok(record)
    }

    /// Reads a chunk and, for a sequential reader, any small chunks that follow it.
    fn read_chunks(
        &self,
        block: &Block,
        index: &Layout,
        number: u32,
        segment: Segment,
    ) -> Result<Bytes, Unreadable> {
        let first = index.chunks[number as usize];
        let whole = |chunk: &ChunkRef| chunk.stored + HEADER as u32;
        let mut length = whole(&first);
        let mut count = 1;
        let length_max =
            if self.is_sequential(block.meta.number, index.first_chunk + number) { READ_AHEAD } else { 0 };
        for chunk in &index.chunks[number as usize + 1..] {
            if chunk.stored == 0 || chunk.at != first.at + length || length + whole(chunk) > length_max {
                break;
            }
            length += whole(chunk);
            count += 1;
        }
        let bytes = self.read_block(block.meta.number, first.at.into(), length as usize)?;
        let codec = self.shared.chunk_codec(block.meta.number);
        let chunks = (number..number + count).rev();
        let mut result = Err(Unreadable::Damaged("truncated chunk".to_owned()));
        for chunk in chunks {
            let reference = &index.chunks[chunk as usize];
            let start = ((reference.at - first.at) as usize).min(bytes.len());
            let end = (start + whole(reference) as usize).min(bytes.len());
            let decoded =
                decode_chunk(&codec, &bytes.slice(start..end), index.chunk_length(chunk), reference);
            if let Ok(raw) = &decoded {
                let key = self.shared.key(block.meta.number, Part::Chunk(index.first_chunk + chunk));
                self.shared.cache().put_in(segment, key, Cached::Chunk(raw.clone()));
            }
            result = decoded.map_err(|reason| Unreadable::Damaged(reason.to_owned()));
        }
        result
    }

    /// A slot's record and its parsed fields; `None` if it is damaged, which is noted.
    pub(super) fn record(
        &self,
        at: usize,
        index: &Layout,
        slot: u32,
    ) -> Result<Option<(Bytes, record::Parts)>, Error> {
        let block = &self.list[at];
        let (position, length) = index.position_and_length(slot);
        let number = index.chunk_of(slot);
        let start = (position - index.chunks[number as usize].raw) as usize;
        let end = start + length as usize;
        let bytes = match (&block.index_location, &self.active) {
            (IndexLocation::Active, Some(active)) if index.chunks[number as usize].stored == 0 => {
                Bytes::copy_from_slice(&active.open_records(&self.shared)?[start..end])
            }
            _ => match self.stored(block, index, RecordSpan { chunk: number, start, end })? {
                Some(bytes) => bytes,
                None => return Ok(None),
            },
        };
        let sequence = index.sequence(slot);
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
    pub(super) fn message(&self, at: usize, index: &Layout, slot: u32) -> Result<Option<Message>, Error> {
        Ok(self.record(at, index, slot)?.map(|(bytes, parts)| parts.message(bytes)))
    }

    /// The block position, index and slot of a live message.
    pub(super) fn find(&self, sequence: u64) -> Result<Option<(usize, IndexRef<'_>, u32)>, Error> {
        self.find_with(sequence, Detail::Subjects)
    }

    /// The same with the block's layout, or with a slice of it. The slot counts from the start of that.
    pub(super) fn locate(&self, sequence: u64) -> Result<Option<(usize, LayoutRef<'_>, u32)>, Error> {
        Ok(self.find_with(sequence, Detail::Layout)?.map(|(at, index, slot)| (at, LayoutRef(index), slot)))
    }

    #[inline]
    fn find_with(&self, sequence: u64, detail: Detail) -> Result<Option<(usize, IndexRef<'_>, u32)>, Error> {
        let Some(at) = self.position(sequence) else { return Ok(None) };
        let block = &self.list[at];
        if block.meta.last < sequence || block.live == 0 {
            return Ok(None);
        }
        let index = if detail == Detail::Layout
            && let Some(Member { run, place }) = self.run_for(block, sequence, detail)
            && let Some(slice) = self.read_run(run, false, |pages| run.slice(pages, *place, sequence))?
        {
            IndexRef::Shared(Arc::new(Index::without_subjects(slice)))
        } else {
            self.index_with(at, detail)?
        };
        let found = index.find(sequence).filter(|slot| !block.dead.contains(index.first_slot + slot));
        Ok(found.map(|slot| (at, index, slot)))
    }

    /// The block's run, if looking a sequence up there is cheaper than the block's index.
    #[inline]
    fn run_for<'a>(&self, block: &'a Block, sequence: u64, detail: Detail) -> Option<&'a Member> {
        block.member().filter(|_| {
            self.cached_index(block.meta.number, detail).is_none() && is_lookup_cheaper(block, sequence)
        })
    }

    /// The subject of a live message from its record, if that is cheaper than the block's index and can be read.
    #[inline]
    pub(super) fn subject_from_record(&self, sequence: u64) -> Result<Option<Bytes>, Error> {
        if self
            .position(sequence)
            .and_then(|at| self.run_for(&self.list[at], sequence, Detail::Subjects))
            .is_none()
        {
            return Ok(None);
        }
        let found = self
            .locate(sequence)?
            .filter(|(_, layout, slot)| layout.position_and_length(*slot).1 <= SUBJECT_RECORD_BYTES_MAX);
        match found.map(|(at, layout, slot)| self.message(at, &layout, slot)) {
            Some(Ok(Some(message))) => Ok(Some(Bytes::copy_from_slice(&message.subject))),
            Some(Err(cold @ Error::Cold(_))) => Err(cold),
            _ => Ok(None),
        }
    }

    /// The sequence of the first live message at or after `from`.
    pub(super) fn first_from(&self, from: u64) -> Result<Option<u64>, Error> {
        for at in self.position_from(from)..self.list.len() {
            let block = &self.list[at];
            if block.live == 0 {
                continue;
            }
            let index = self.layout(at)?;
            if let Some(slot) = block.live_from(index.slot_from(from)) {
                return Ok(Some(index.sequence(slot)));
            }
        }
        Ok(None)
    }

    /// Evicts a dropped block from the cursor and the cache.
    pub(super) fn forget(&self, number: u64, chunks: u32) {
        let mut cursor = self.cursor.borrow_mut();
        if cursor.index.as_ref().is_some_and(|(block, _)| *block == number) {
            cursor.index = None;
        }
        if cursor.chunk.as_ref().is_some_and(|(block, ..)| *block == number) {
            cursor.chunk = None;
        }
        self.shared.cache().forget(self.shared.store, number, chunks);
    }
}

/// Decodes a stored chunk. A chunk that is truncated or has a damaged header is still usable if it must be plain.
pub(super) fn decode_chunk(
    codec: &ChunkCodec,
    chunk: &Bytes,
    length: u32,
    reference: &ChunkRef,
) -> Result<Bytes, &'static str> {
    if chunk.len() != reference.stored as usize + HEADER {
        let remains = chunk.get(HEADER..).filter(|_| codec.is_plain(reference.stored, length));
        return remains.map(|remains| pad(remains, length)).ok_or("truncated chunk");
    }
    let stored = chunk.slice(HEADER..);
    let raw = match codec.header(reference.at, chunk) {
        Some(header) if header.stored == reference.stored => codec.decode(&header, stored)?,
        _ if codec.is_plain(reference.stored, length) => stored,
        _ => return Err("chunk header is damaged"),
    };
    if raw.len() == length as usize { Ok(raw) } else { Err("chunk length mismatch") }
}
