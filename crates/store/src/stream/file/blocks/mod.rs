//! A stream's blocks in sequence order, and the read path for their indexes, chunks and messages.
//!
//! Reads keep the last index and chunk in a cursor, and queue any damage until the store collects it. A
//! damaged message is skipped as if it were deleted, unless the store is replicated.

pub(super) mod active;
pub(super) mod block;
pub(super) mod bookmarks;
pub(super) mod changed_subjects;
pub(super) mod counters;
pub(super) mod list;
mod records;
mod run_reads;
pub(super) mod summary;
pub(super) mod waste;
mod write;
pub(super) mod write_ahead;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Deref, Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use self::active::ActiveBlock;
use self::block::{Block, Coverage, IndexLocation, is_lookup_cheaper};
use self::changed_subjects::ChangedSubjects;
use self::list::BlockList;
use self::write_ahead::WriteAhead;
use crate::buffer::zeroed;
use crate::disk::{self, File, Open};
use crate::stream::file::files::cache::{Cached, Key, Part};
use crate::stream::file::files::cold::ColdRead;
use crate::stream::file::files::reader::parse_index;
use crate::stream::file::files::run::Member;
use crate::stream::file::files::scan::{self, Lost, Scanned};
use crate::stream::file::files::shared::{Shared, block_name};
use crate::stream::file::format::bitmap::Bitmap;
use crate::stream::file::format::index::{Detail, Index};
use crate::stream::file::format::journal::Garbage;
use crate::stream::file::format::layout::Layout;
use crate::stream::meter::Meter;
use crate::stream::work::{self, Work};
use crate::stream::{Damage, Error, LostSubjects};

/// A sequential reader gets neighbouring chunks in one read, up to this many bytes.
pub(crate) const READ_AHEAD: u32 = 256 << 10;
/// The longest record that is read only for its subject.
const SUBJECT_RECORD_BYTES_MAX: u32 = 16 << 10;
/// A block whose index has been read this many times is worth a run, from which reads take single pages.
const INDEX_LOADS_MAX: u8 = 4;
/// The index of a block with fewer slots takes only a few pages itself.
const RUN_SLOTS_MIN: u32 = if cfg!(test) { 64 } else { 512 };
/// The most damage reports to queue. Later reads find any further damage again.
const DAMAGE_MAX: usize = 1024;

/// The most recently read index and chunk, so that sequential reads take no lock.
#[derive(Debug, Default)]
struct ReadCursor {
    index: Option<(u64, Arc<Index>)>,
    /// A block, and a slice of its layout with the sequences that it covers.
    slice: Option<(u64, RangeInclusive<u64>, Arc<Index>)>,
    /// Block, chunk and content. The position outlasts the content, and identifies a sequential reader.
    chunk: Option<(u64, u32, Option<Bytes>)>,
    part: Option<ChunkPart>,
}

/// The last part of a plain chunk that was read by itself.
#[derive(Debug)]
struct ChunkPart {
    /// The block and the chunk.
    place: (u64, u32),
    range: Range<usize>,
    content: Option<Bytes>,
    /// The bytes of the records that its reader has taken from the chunk.
    used: usize,
}

/// The blocks of one stream.
#[derive(Debug)]
pub(crate) struct Blocks {
    pub shared: Arc<Shared>,
    pub list: BlockList,
    /// The writer of the last block, unless that is closed.
    pub active: Option<ActiveBlock>,
    pub ahead: WriteAhead,
    /// Blocks dropped since the last checkpoint was captured.
    pub dropped: Vec<Garbage>,
    /// The size of the messages that were deleted since a compaction was last planned.
    pub deleted_bytes: u64,
    pub changed_subjects: ChangedSubjects,
    cursor: RefCell<ReadCursor>,
    /// The index of a block without a run does not stay in the cache between its uses.
    pub needs_runs: Cell<bool>,
    pub may_wait: Cell<bool>,
    pub meter: Meter,
    damage: RefCell<Vec<Damage>>,
    pub lost_subjects: LostSubjects,
    pub is_replicated: bool,
    /// Slots that await repair, by block number. Empty unless the store is replicated.
    pub unreadable: RefCell<BTreeMap<u64, Bitmap>>,
    /// See [`Integrity`](crate::stream::Integrity) for these two.
    pub is_incomplete: Cell<bool>,
    pub failed_lookups: Cell<u64>,
}

/// A borrowed or shared block index.
#[derive(Debug)]
pub(crate) enum IndexRef<'a> {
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
    pub(crate) fn to_shared(&self) -> Arc<Index> {
        match self {
            Self::Active(index) => Arc::new((*index).clone()),
            Self::Held(index) => Arc::clone(index),
            Self::Shared(index) => index.clone(),
        }
    }
}

/// An index that may lack its subjects.
pub(crate) struct LayoutRef<'a>(IndexRef<'a>);

impl Deref for LayoutRef<'_> {
    type Target = Layout;

    #[inline]
    fn deref(&self) -> &Layout {
        &self.0
    }
}

impl Blocks {
    pub(crate) fn new(shared: Arc<Shared>, changed_subjects: &[(u32, u64)]) -> Self {
        Self {
            changed_subjects: ChangedSubjects::new(shared.identity, changed_subjects),
            is_replicated: shared.options.is_replicated,
            unreadable: RefCell::default(),
            lost_subjects: LostSubjects::default(),
            is_incomplete: Cell::new(false),
            failed_lookups: Cell::new(0),
            meter: Meter::default(),
            list: BlockList::new(shared.options.block_bytes),
            shared,
            active: None,
            ahead: WriteAhead::default(),
            cursor: RefCell::default(),
            needs_runs: Cell::new(false),
            may_wait: Cell::new(true),
            damage: RefCell::default(),
            dropped: Vec::new(),
            deleted_bytes: 0,
        }
    }

    /// Runs a query that ignores errors, and so must not meet [`Error::Cold`].
    #[inline]
    pub(crate) fn waiting<T>(&self, query: impl FnOnce() -> T) -> T {
        let before = self.may_wait.replace(true);
        let result = query();
        self.may_wait.set(before);
        result
    }

    /// Reads `length` bytes at `at`. If they are cold, at least `load_min` are loaded.
    pub(crate) fn read(
        &self,
        file: &Arc<dyn File>,
        path: impl FnOnce() -> PathBuf,
        (at, length): (u64, usize),
        load_min: u32,
    ) -> Result<Vec<u8>, Error> {
        let (mut bytes, end) = (zeroed(length), at + (length as u64).max(load_min.into()));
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

    pub(crate) fn read_file(&self, path: PathBuf) -> Result<Vec<u8>, Error> {
        let file = self.shared.disk.open(&path, Open::Read)?;
        self.read(&file, || path, (0, file.len()? as usize), 0)
    }

    /// Position of the last block that starts at or before a sequence.
    #[inline]
    pub(crate) fn position(&self, sequence: u64) -> Option<usize> {
        self.list.count_up_to(sequence).checked_sub(1)
    }

    /// Position of the first block that may hold something at or after a sequence; the number of blocks if
    /// there is none.
    #[inline]
    pub(crate) fn position_from(&self, sequence: u64) -> usize {
        match self.position(sequence) {
            Some(at) if self.list[at].meta.last >= sequence => at,
            Some(at) => at + 1,
            None => 0,
        }
    }

    /// The positions of the blocks that overlap a range.
    pub(crate) fn positions(&self, range: &RangeInclusive<u64>) -> Range<usize> {
        let end = self.position(*range.end()).filter(|_| !range.is_empty()).map_or(0, |at| at + 1);
        self.position_from(*range.start())..end
    }

    /// Index of the block at a position.
    pub(crate) fn index(&self, at: usize) -> Result<IndexRef<'_>, Error> {
        self.index_with(at, Detail::Subjects)
    }

    /// Layout of the block at a position.
    pub(crate) fn layout(&self, at: usize) -> Result<LayoutRef<'_>, Error> {
        self.index_with(at, Detail::Layout).map(LayoutRef)
    }

    /// The layout of a block, unless its sequences follow from its slots.
    pub(crate) fn layout_if_sparse(&self, at: usize) -> Result<Option<LayoutRef<'_>>, Error> {
        (!self.list[at].is_dense()).then(|| self.layout(at)).transpose()
    }

    /// Whether [`Self::index`] would read no file.
    pub(crate) fn has_index(&self, block: &Block) -> bool {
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
        if matches!(block.coverage, Coverage::None) && block.meta.slots >= RUN_SLOTS_MIN {
            block.index_loads.update(|loads| loads.saturating_add(1));
            self.needs_runs.update(|needs| needs || block.index_loads.get() >= INDEX_LOADS_MAX);
        }
        self.meter.charge(block.meta.slots as usize);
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

    /// Reports a damaged index file, and makes the next checkpoint write this index instead.
    pub(crate) fn replace_index_file(&mut self, at: usize, index: Arc<Index>, damage: Damage) {
        self.note(damage);
        self.list.set_coverage(at, Coverage::None);
        let block = &mut self.list[at];
        (block.index_location, block.meta.index, block.changed) = (IndexLocation::Memory(index), None, true);
    }

    /// Queues a damage report.
    pub(crate) fn note(&self, damage: Damage) {
        let mut noted = self.damage.borrow_mut();
        if noted.len() < DAMAGE_MAX && !noted.contains(&damage) {
            noted.push(damage);
        }
    }

    /// Keeps the layout of a block for the next read.
    pub(crate) fn set_cursor(&mut self, number: u64, layout: Layout) {
        self.cursor.get_mut().index = Some((number, Arc::new(Index::without_subjects(layout))));
    }

    pub(crate) fn release_cursor(&mut self) {
        let cursor = self.cursor.get_mut();
        (cursor.index, cursor.slice) = (None, None);
        if let Some((.., content)) = &mut cursor.chunk {
            *content = None;
        }
        if let Some(part) = &mut cursor.part {
            part.content = None;
        }
    }

    pub(crate) fn take_damage(&mut self) -> Vec<Damage> {
        std::mem::take(self.damage.get_mut())
    }

    /// Reports unreadable messages. Fails in a replicated store, where the reader must not skip them.
    fn note_lost(&self, block: &Block, sequences: RangeInclusive<u64>, reason: String) -> Result<(), Error> {
        let damage = Damage { file: block_name(block.meta.number), sequences: Some(sequences), reason };
        self.report(damage.clone());
        if self.is_replicated { Err(Error::AwaitsRepair(damage.repairable())) } else { Ok(()) }
    }

    /// Notes damage to a block, unless the block has been replaced. A replica marks the messages for repair.
    pub(crate) fn report(&self, damage: Damage) {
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
    pub(crate) fn mark_unreadable(&self, number: u64, slots: Range<u32>) -> bool {
        let mut unreadable = self.unreadable.borrow_mut();
        let marked = unreadable.entry(number).or_default();
        slots.filter(|slot| marked.insert(*slot)).count() > 0
    }

    /// The span of live, unreadable messages in one block. Forgets damage to messages that are gone.
    pub(crate) fn next_damaged(&self) -> Option<RangeInclusive<u64>> {
        let mut unreadable = self.unreadable.borrow_mut();
        loop {
            let entry = unreadable.first_entry()?;
            if let Some(at) = self.list.position_of(*entry.key()) {
                let dead = &self.list[at].dead;
                let mut live = entry.get().runs().flatten().filter(|slot| !dead.contains(*slot));
                if let Some(first) = live.next() {
                    let index = self.index(at).ok()?;
                    return Some(index.sequence(first)..=index.sequence(live.last().unwrap_or(first)));
                }
            }
            entry.remove();
        }
    }

    /// A handle for reading.
    pub(crate) fn cached_file(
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

    /// The block position, index and slot of a live message.
    pub(crate) fn find(&self, sequence: u64) -> Result<Option<(usize, IndexRef<'_>, u32)>, Error> {
        self.find_with(sequence, Detail::Subjects)
    }

    /// The same with the block's layout, or with a slice of it. The slot counts from the start of that.
    pub(crate) fn locate(&self, sequence: u64) -> Result<Option<(usize, LayoutRef<'_>, u32)>, Error> {
        Ok(self.find_with(sequence, Detail::Layout)?.map(|(at, index, slot)| (at, LayoutRef(index), slot)))
    }

    #[inline]
    fn find_with(&self, sequence: u64, detail: Detail) -> Result<Option<(usize, IndexRef<'_>, u32)>, Error> {
        let Some(at) = self.position(sequence) else { return Ok(None) };
        let block = &self.list[at];
        if block.meta.last < sequence || block.live == 0 {
            return Ok(None);
        }
        let index = match detail {
            Detail::Layout => self.layout_around(at, sequence)?,
            Detail::Subjects => self.index(at)?,
        };
        let found = index.find(sequence).filter(|slot| !block.dead.contains(index.first_slot + slot));
        Ok(found.map(|slot| (at, index, slot)))
    }

    /// The layout of the block at a position, or the slice of it with the first slot at or after a sequence of the block.
    #[inline]
    fn layout_around(&self, at: usize, sequence: u64) -> Result<IndexRef<'_>, Error> {
        let block = &self.list[at];
        let mut is_scan = false;
        if let Some((_, covered, slice)) =
            self.cursor.borrow().slice.as_ref().filter(|own| own.0 == block.meta.number)
        {
            if covered.contains(&sequence) {
                return Ok(IndexRef::Shared(Arc::clone(slice)));
            }
            is_scan = sequence > *covered.end();
        }
        if let Some(Member { run, place }) = self.run_for(block, sequence)
            && let Some(slice) = self.read_run(run, is_scan, |pages| run.slice(pages, *place, sequence))?
            && let Some(last) = slice.slots().checked_sub(1)
        {
            let covered = sequence.min(slice.base)..=slice.sequence(last);
            let slice = Arc::new(Index::without_subjects(slice));
            self.cursor.borrow_mut().slice = Some((block.meta.number, covered, Arc::clone(&slice)));
            return Ok(IndexRef::Shared(slice));
        }
        self.index_with(at, Detail::Layout)
    }

    /// The block's run, if looking a sequence up there is cheaper than the block's index.
    #[inline]
    fn run_for<'a>(&self, block: &'a Block, sequence: u64) -> Option<&'a Member> {
        block.member().filter(|_| {
            self.cached_index(block.meta.number, Detail::Layout).is_none()
                && is_lookup_cheaper(block, sequence)
        })
    }

    /// The subject of a live message from its record, if that is cheaper than the block's index and can be read.
    #[inline]
    pub(crate) fn subject_from_record(&self, sequence: u64) -> Result<Option<Bytes>, Error> {
        let is_cheaper = |block: &Block| {
            // Without a run, as on a full volume, the layout may stay in the cache although the whole index did not.
            let has_cheap_layout = block.member().is_some() || block.index_loads.get() > 0;
            has_cheap_layout && !self.has_index(block) && is_lookup_cheaper(block, sequence)
        };
        if !self.position(sequence).is_some_and(|at| is_cheaper(&self.list[at])) {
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

    /// Like [`Self::locate`], for the first live message at or after `from`.
    #[inline]
    pub(crate) fn next_live(&self, mut from: u64) -> Result<Option<(usize, LayoutRef<'_>, u32)>, Error> {
        for at in self.position_from(from)..self.list.len() {
            let block = &self.list[at];
            // Each slot that is passed takes at least one sequence.
            if from <= block.meta.base {
                let Some(live) = block.live_from(0) else { continue };
                from = block.meta.base + u64::from(live);
            }
            while block.live > 0 && from <= block.meta.last {
                let layout = self.layout_around(at, from)?;
                let Some(live) = block.live_from(layout.first_slot + layout.slot_from(from)) else { break };
                let (slot, last) = (live - layout.first_slot, layout.slots() - 1);
                if slot <= last {
                    return Ok(Some((at, LayoutRef(layout), slot)));
                }
                from = layout.sequence(last) + u64::from(slot - last);
            }
        }
        Ok(None)
    }

    /// Drops a closed block. Its files are removed after the next checkpoint.
    pub(crate) fn drop_block(&mut self, at: usize) -> Block {
        let block = self.list.remove(at);
        let number = block.meta.number;
        // Without a loaded index the chunks are unknown, and age out of the cache.
        let chunks = match &block.index_location {
            IndexLocation::Memory(index) => index.chunks.len(),
            _ => self.cached_index(number, Detail::Layout).map_or(0, |index| index.chunks.len()),
        };
        let cursor = self.cursor.get_mut();
        cursor.index.take_if(|(block, _)| *block == number);
        cursor.chunk.take_if(|(block, ..)| *block == number);
        self.shared.cache().forget(self.shared.store, number, chunks as u32);
        self.dropped.push(Garbage { number, wipe: !block.erase.is_empty() });
        block
    }
}
