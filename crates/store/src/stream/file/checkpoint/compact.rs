//! Compaction: copies the live messages of one or more adjacent blocks into a new block.
//!
//! The copy replaces the originals when the checkpoint's job has finished. Their files stay until the next
//! checkpoint is durable.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::snapshot::Pins;
use crate::Timestamp;
use crate::disk::{File, Open};
use crate::stream::file::blocks::list::End;
use crate::stream::file::blocks::{Blocks, waste};
use crate::stream::file::files::reader::{encode_index, read_index};
use crate::stream::file::files::shared::{Shared, block_name, read, write_new};
use crate::stream::file::files::space::Output;
use crate::stream::file::format::bitmap::Bitmap;
use crate::stream::file::format::chunk::{CHUNK_BYTES, ChunkCodec, HEADER, decode_chunk};
use crate::stream::file::format::index::Index;
use crate::stream::file::format::layout::{Entry, Layout};
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::record;
use crate::stream::{Damage, Error};

/// The most blocks that one checkpoint rewrites, which limits what it reads.
const SOURCES_MAX: usize = 32;
/// The copy is synced after each this many bytes.
const SYNC_BYTES: u32 = 1 << 20;

/// A block to be compacted.
#[derive(Debug)]
pub(crate) struct Source {
    pub meta: BlockMeta,
    /// Its index if that is loaded. The job reads any other, so that the store's thread does not wait for it.
    index: Option<Arc<Index>>,
    dead: Bitmap,
}

impl Source {
    fn index(&self, shared: &Shared) -> Result<Arc<Index>, Abort> {
        match self.index.clone().map_or_else(|| read_index(shared, &self.meta).map(Arc::new), Ok) {
            Err(Error::Damaged(damage)) => Err(Abort::BadIndex(self.meta.number, damage)),
            read => Ok(read?),
        }
    }
}

/// The adjacent blocks of one compaction, in order.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Number of the new block.
    number: u64,
    sources: Vec<Source>,
    /// The size of their live messages.
    bytes: u64,
}

/// The result of a compaction.
#[derive(Debug)]
pub(crate) struct Compacted {
    pub meta: BlockMeta,
    pub index: Arc<Index>,
    pub sources: Vec<Source>,
}

/// The result of all compactions of a job.
#[derive(Debug, Default)]
pub(crate) struct Compactions {
    pub copies: Vec<Compacted>,
    pub damage: Vec<Damage>,
    /// The numbers of the sources whose index file is damaged.
    pub bad_indexes: Vec<(u64, Damage)>,
}

/// Chooses the blocks to rewrite, and numbers their copies. A `requested` block comes alone, because space is short.
/// Otherwise one with erased messages comes first.
///
/// There are further copies until they take as many bytes as were deleted since the last checkpoint. A copy frees more
/// than it takes, so compaction keeps up with the deletions.
pub(crate) fn plan(
    blocks: &mut Blocks,
    pins: &Pins,
    next_block: &mut u64,
    requested: Option<u64>,
) -> Result<Vec<Plan>, Error> {
    let (deleted_bytes, list) = (std::mem::take(&mut blocks.deleted_bytes), &blocks.list);
    let is_copyable = |at: &usize| waste::is_copyable(&list[*at]);
    let requested = requested.and_then(|number| list.position_of(number)).filter(is_copyable);
    let is_erasable = |at: &usize| is_copyable(at) && !pins.delays_erasure(list[*at].meta.number);
    let erased = || list.find_all(|own| own.has_erased).find(is_erasable);
    let first = requested.or_else(erased).map(|at| group(blocks, at..list.len().min(at + SOURCES_MAX)));
    let Range { start, end } = first.clone().unwrap_or_default();
    let mut groups = Vec::from_iter(first);
    // How many blocks another copy may have. Merging small blocks takes two.
    let room = |groups: &[Range<usize>]| {
        let sources = groups.iter().cloned().flatten();
        let (room, bytes) =
            (SOURCES_MAX - sources.clone().count(), sources.map(|at| list[at].live_bytes).sum::<u64>());
        (groups.is_empty() || requested.is_none() && bytes < deleted_bytes && room >= 2).then_some(room)
    };
    for mut rest in [0..start, end..list.len()] {
        while let Some(room) = room(&groups)
            && let Some(at) = list.find(rest.clone(), End::First, |own| own.has_compactable)
        {
            let next = group(blocks, at..rest.end.min(at + room));
            rest.start = next.end;
            groups.push(next);
        }
    }
    let mut plans = Vec::with_capacity(groups.len());
    for positions in groups {
        let source = |at| {
            let index =
                blocks.has_index(&list[at]).then(|| blocks.index(at)).transpose()?.map(|own| own.to_shared());
            Ok(Source { meta: list[at].meta, index, dead: list[at].dead.clone() })
        };
        plans.push(Plan {
            number: *next_block,
            bytes: positions.clone().map(|at| list[at].live_bytes).sum(),
            sources: positions.map(source).collect::<Result<_, Error>>()?,
        });
        *next_block += 1;
    }
    Ok(plans)
}

/// The first of some positions, and those after it that are worth copying to the same block.
fn group(blocks: &Blocks, positions: Range<usize>) -> Range<usize> {
    let (first, block_bytes) = (&blocks.list[positions.start], blocks.shared.options.block_bytes);
    let (mut end, mut bytes) = (positions.start + 1, first.live_bytes);
    while end < positions.end {
        let next = &blocks.list[end];
        let is_wanted = waste::is_wasteful(next) || waste::is_small(next, block_bytes);
        if !waste::is_copyable(next) || !is_wanted || !waste::fits(first, bytes, next, block_bytes) {
            break;
        }
        (end, bytes) = (end + 1, bytes + next.live_bytes);
    }
    positions.start..end
}

/// Why a compaction failed.
enum Abort {
    Damage(Damage),
    /// With the number of the block.
    BadIndex(u64, Damage),
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Abort {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Writes the new blocks and their indexes. If a message is unreadable or the disk is full, that copy is removed.
pub(crate) fn run(shared: &Shared, plans: Vec<Plan>) -> Result<Compactions, Error> {
    let mut result = Compactions::default();
    for (done, plan) in plans.into_iter().enumerate() {
        shared.measure_space();
        let lease = shared.options.space.lease(Output::Copy, plan.bytes);
        // The first copy is how a full volume gets space again.
        if lease.is_none() && done > 0 {
            break;
        }
        match copy(shared, &plan) {
            Ok((meta, index)) => {
                result.copies.push(Compacted { meta, index: Arc::new(index), sources: plan.sources });
                continue;
            }
            Err(Abort::Damage(found)) => result.damage.push(found),
            Err(Abort::BadIndex(number, found)) => result.bad_indexes.push((number, found)),
            Err(Abort::Failed(Error::Disk(error))) if error.is_full() => {}
            Err(Abort::Failed(error)) => return Err(error),
        }
        shared.remove(&shared.block_path(plan.number))?;
        shared.remove(&shared.index_path(plan.number))?;
    }
    Ok(result)
}

fn copy(shared: &Shared, plan: &Plan) -> Result<(BlockMeta, Index), Abort> {
    let first = plan.sources[0].index(shared)?;
    let Some(base) = first_live(&plan.sources[0], &first) else {
        let reason = format!("block {} would be empty", plan.number);
        return Err(Abort::Failed(Error::Failed { reason }));
    };
    let (oldest, newest) = (Timestamp(i64::MAX), Timestamp(i64::MIN));
    let meta =
        BlockMeta { number: plan.number, base, last: base, slots: 0, len: 0, oldest, newest, index: None };
    let mut out = BlockWriter {
        codec: shared.chunk_codec(plan.number),
        file: shared.create(&shared.block_path(plan.number))?,
        index: Index::appendable(base),
        meta,
        buffer: Vec::new(),
        first: 0,
        synced_len: 0,
    };
    copy_source(shared, &plan.sources[0], &first, &mut out)?;
    for source in &plan.sources[1..] {
        copy_source(shared, source, &*source.index(shared)?, &mut out)?;
    }
    out.flush()?;
    out.file.sync()?;
    let (bytes, sum) = encode_index(shared, plan.number, &out.index)?;
    write_new(shared, &shared.index_path(plan.number), &bytes)?;
    shared.disk.sync_dir(&shared.dir)?;
    out.meta.index = Some(sum);
    Ok((out.meta, out.index))
}

fn first_live(source: &Source, layout: &Layout) -> Option<u64> {
    let slot = source.dead.next_clear(0);
    (slot < layout.slots()).then(|| layout.sequence(slot))
}

fn copy_source(shared: &Shared, source: &Source, index: &Index, out: &mut BlockWriter) -> Result<(), Abort> {
    let number = source.meta.number;
    let codec = shared.chunk_codec(number);
    let lost = |sequences, reason: &str| {
        Abort::Damage(Damage {
            file: block_name(number),
            sequences: Some(sequences),
            reason: reason.to_owned(),
        })
    };
    let file = match shared.disk.open(&shared.block_path(number), Open::Read) {
        Err(error) if error.is_not_found() => {
            return Err(lost(source.meta.base..=source.meta.last, "file is missing"));
        }
        opened => opened?,
    };
    for (chunk, reference) in index.chunks.iter().enumerate() {
        let slots = index.chunk_slots(chunk as u32);
        let mut slot = source.dead.next_clear(slots.start);
        if slot >= slots.end {
            continue;
        }
        let stored = Bytes::from(read(&*file, u64::from(reference.at), HEADER + reference.stored as usize)?);
        let raw = decode_chunk(&codec, &stored, index.chunk_length(chunk as u32), reference);
        let raw =
            raw.map_err(|reason| lost(index.sequence(slots.start)..=index.sequence(slots.end - 1), reason))?;
        while slot < slots.end {
            let sequence = index.sequence(slot);
            let (position, length) = index.position_and_length(slot);
            let start = (position - reference.raw) as usize;
            let bytes = &raw[start..start + length as usize];
            let parts =
                record::parse(shared.identity, bytes).map_err(|reason| lost(sequence..=sequence, reason))?;
            if parts.sequence != sequence || parts.erased {
                return Err(lost(sequence..=sequence, "unexpected record at this offset"));
            }
            out.push(bytes, &parts)?;
            slot = source.dead.next_clear(slot + 1);
        }
    }
    Ok(())
}

/// The block that is being written.
struct BlockWriter {
    codec: ChunkCodec,
    file: Arc<dyn File>,
    index: Index,
    meta: BlockMeta,
    buffer: Vec<u8>,
    /// Slot of the first record in the buffer.
    first: u32,
    synced_len: u32,
}

impl BlockWriter {
    fn push(&mut self, bytes: &[u8], parts: &record::Parts) -> Result<(), Abort> {
        if self.buffer.len() + bytes.len() > CHUNK_BYTES {
            self.flush()?;
        }
        if self.buffer.is_empty() {
            self.buffer.resize(HEADER, 0);
            self.first = self.index.slots();
            self.index.open_chunk(self.meta.len);
        }
        self.buffer.extend_from_slice(&bytes[..parts.end]);
        self.index.push(Entry {
            sequence: parts.sequence,
            timestamp: parts.timestamp,
            expiry: parts.expiry,
            subject: Some(&bytes[parts.subject..parts.headers]),
            length: parts.end as u32,
        });
        self.meta.last = parts.sequence;
        self.meta.slots += 1;
        self.meta.oldest = self.meta.oldest.min(parts.timestamp);
        self.meta.newest = self.meta.newest.max(parts.timestamp);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Abort> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (records, first) = (self.index.slots() - self.first, self.index.sequence(self.first));
        let transformed = self.codec.encode(self.meta.len, &mut self.buffer, records, first);
        let transformed = transformed.map_err(|error| Error::Failed { reason: error.to_string() })?;
        let chunk = transformed.as_deref().unwrap_or(&self.buffer);
        self.file.write_at(chunk, u64::from(self.meta.len))?;
        self.meta.len += chunk.len() as u32;
        // One sync of the whole block would delay the WAL's.
        if self.meta.len - self.synced_len >= SYNC_BYTES {
            self.file.sync()?;
            self.synced_len = self.meta.len;
        }
        self.index.close_chunk((chunk.len() - HEADER) as u32);
        self.buffer.clear();
        Ok(())
    }
}
