//! The file of a run.
//!
//! ```text
//! file:   pages | reference to the header | magic u32 | version u8
//! header: roots of the subjects, postings and slices | block count | blocks
//! block:  number | index checksum u64 | first sequence | live messages | their bytes | has TTLs | summarized
//! ```
//!
//! The header is a page too. Each page is encrypted by itself, if the stream is.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use codec::{Put, Reader};

use super::cache::{Key, Part};
use super::shared::{Shared, read, run_name};
use crate::disk::{Failure, File, Open};
use crate::record::checksum;
use crate::stream::Error;
use crate::stream::file::format::layout::Layout;
use crate::stream::file::format::slices;
use crate::stream::file::format::table::{Cursor, Fault, PageRef, Pages, Sink, pair_key, second_of};

/// The magic number and the version.
const SIGNATURE: &[u8] = b"MyRn\x01";
const WRITE_BYTES: usize = 256 << 10;
/// Keeps the cache keys of runs apart from those of blocks.
const CACHE_TAG: u64 = 1 << 63;

/// A block as it was when its run was written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Covered {
    pub number: u64,
    pub index_sum: u64,
    pub base: u64,
    pub live: u32,
    pub live_bytes: u64,
    pub has_ttls: bool,
    /// Its live messages when its summaries were counted, which a merge cannot repeat. Zero if it has no summary.
    pub summarized: u32,
}

impl Covered {
    /// Whether its summaries, if any, are right for the block with so many live messages. Messages never return.
    pub(crate) fn are_summaries_exact(&self, live: u32) -> bool {
        [0, live].contains(&self.summarized)
    }

    /// Whether the run lists and counts exactly those messages.
    pub(crate) fn is_exact(&self, live: u32) -> bool {
        self.live == live && self.are_summaries_exact(live)
    }
}

#[derive(Debug)]
pub(crate) struct Run {
    /// The number in the file's name. Later runs have higher ones.
    pub id: u64,
    pub bytes: u64,
    /// In the order of their sequences.
    pub blocks: Vec<Covered>,
    pub(crate) subjects: PageRef,
    pub(crate) postings: PageRef,
    pub(crate) slices: PageRef,
    is_discarded: AtomicBool,
}

/// The place of a block in a run.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub run: Arc<Run>,
    pub place: u32,
}

impl Run {
    fn new(id: u64, bytes: u64, [subjects, postings, slices]: [PageRef; 3], blocks: Vec<Covered>) -> Self {
        Self { id, bytes, blocks, subjects, postings, slices, is_discarded: false.into() }
    }

    pub(crate) fn open(shared: &Arc<Shared>, id: u64) -> Result<Self, Fault> {
        let pages = RunFile::open(shared, id)?;
        let (bytes, length) = (pages.file.len()?, PageRef::BYTES + SIGNATURE.len());
        let footer = read(&*pages.file, bytes.saturating_sub(length as u64), length)?;
        let reference =
            PageRef::decode(&mut Reader::new(footer.strip_suffix(SIGNATURE).ok_or(Fault::Damaged)?))?;
        if reference.at.saturating_add(reference.length.into()) > bytes {
            return Err(Fault::Damaged);
        }
        let header = pages.page(reference)?;
        let reader = &mut Reader::new(&header);
        let roots = [PageRef::decode(reader)?, PageRef::decode(reader)?, PageRef::decode(reader)?];
        let mut blocks = Vec::new();
        for _ in 0..reader.varint()? {
            blocks.push(Covered {
                number: reader.varint()?,
                index_sum: reader.u64()?,
                base: reader.varint()?,
                live: reader.varint_u32()?,
                live_bytes: reader.varint()?,
                has_ttls: reader.varint()? == 1,
                summarized: reader.varint_u32()?,
            });
        }
        Ok(Self::new(id, bytes, roots, blocks))
    }

    pub(crate) fn cache_key(&self, shared: &Shared, part: Part) -> Key {
        shared.key(self.id | CACHE_TAG, part)
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Relaxed)
    }

    /// Ends its use, and deletes its file.
    pub(crate) fn discard(&self, shared: &Shared) {
        self.is_discarded.store(true, Relaxed);
        shared.cache().forget(shared.store, self.id | CACHE_TAG, 0);
        remove(shared, self.id);
    }

    /// Discards the run after a read has failed, unless a later one may succeed.
    pub(crate) fn note_fault(&self, shared: &Shared, fault: &Fault) {
        if !is_transient(fault) {
            self.discard(shared);
        }
    }

    /// The layout of the chunks around a sequence of a block.
    pub(crate) fn slice(&self, pages: &dyn Pages, place: u32, sequence: u64) -> Result<Layout, Fault> {
        let offset = (sequence - self.blocks[place as usize].base) as u32;
        let cursor = Cursor::new(pages, self.slices, &pair_key(place, offset))?;
        let entry = cursor.entry().filter(|(key, _)| second_of(place, key).is_some());
        slices::decode(entry.ok_or(Fault::Damaged)?.1, None)
    }

    /// The layout of a whole block.
    pub(crate) fn layout(&self, pages: &dyn Pages, place: u32) -> Result<Layout, Fault> {
        let mut layout = None;
        self.for_each_slice(pages, place, |_, value| {
            layout = Some(slices::decode(value, layout.take())?);
            Ok(())
        })?;
        layout.ok_or(Fault::Damaged)
    }

    /// Visits the encoded slices of a block, each with the offset of its last sequence.
    pub(crate) fn for_each_slice(
        &self,
        pages: &dyn Pages,
        place: u32,
        mut visit: impl FnMut(u32, &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut cursor = Cursor::new(pages, self.slices, &pair_key(place, 0))?;
        while let Some((key, value)) = cursor.entry()
            && let Some(offset) = second_of(place, key)
        {
            visit(offset, value)?;
            cursor.next(pages)?;
        }
        Ok(())
    }
}

/// Whether the cause is a cold read, or a lack of space or file descriptors.
pub(crate) fn is_transient(fault: &Fault) -> bool {
    matches!(fault, Fault::Store(error) if matches!(error, Error::Cold(_)) || Failure::of(error).is_shortage)
}

/// Deletes the file of a run. If that fails, the next start checks the file like any other.
pub(crate) fn remove(shared: &Shared, id: u64) {
    let _ = shared.remove(&shared.path(&run_name(id)));
}

/// Verifies and decrypts a page.
pub(crate) fn open_page(
    shared: &Shared,
    id: u64,
    reference: PageRef,
    stored: Vec<u8>,
) -> Result<Bytes, Fault> {
    if checksum(shared.identity, id, &stored) != reference.sum {
        return Err(Fault::Damaged);
    }
    shared.decrypt(&run_name(id), stored).map(Bytes::from).ok_or(Fault::Damaged)
}

/// Reads a run without the cache.
#[derive(Debug)]
pub(crate) struct RunFile {
    shared: Arc<Shared>,
    id: u64,
    file: Arc<dyn File>,
}

impl RunFile {
    pub(crate) fn open(shared: &Arc<Shared>, id: u64) -> Result<Self, Fault> {
        Ok(Self {
            shared: Arc::clone(shared),
            id,
            file: shared.disk.open(&shared.path(&run_name(id)), Open::Read)?,
        })
    }

    pub(crate) fn prefetch(&self, range: Range<u64>) {
        self.file.prefetch(range);
    }
}

impl Pages for RunFile {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
        open_page(
            &self.shared,
            self.id,
            reference,
            read(&*self.file, reference.at, reference.length as usize)?,
        )
    }
}

/// The file of a run that is being written. Without its footer, a start deletes it.
#[derive(Debug)]
pub(crate) struct NewFile {
    shared: Arc<Shared>,
    id: u64,
    file: Arc<dyn File>,
    written: u64,
    buffer: Vec<u8>,
}

impl NewFile {
    pub(crate) fn create(shared: &Arc<Shared>, id: u64) -> Result<Self, Fault> {
        let file = shared.create(&shared.path(&run_name(id)))?;
        Ok(Self { shared: Arc::clone(shared), id, file, written: 0, buffer: Vec::new() })
    }

    fn flush(&mut self) -> Result<(), Fault> {
        self.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes and frees the buffer, and syncs.
    pub(crate) fn sync(&mut self) -> Result<(), Fault> {
        self.flush()?;
        self.buffer = Vec::new();
        Ok(self.file.sync()?)
    }

    /// Makes the run durable, so that its sources can be deleted.
    pub(crate) fn finish(&mut self, roots: [PageRef; 3], blocks: Vec<Covered>) -> Result<Run, Fault> {
        let mut header = roots.map(PageRef::encode).concat();
        header.put_varint(blocks.len() as u64);
        for block in &blocks {
            header.put_varint(block.number);
            header.extend_from_slice(&block.index_sum.to_le_bytes());
            let fields = [
                block.base,
                block.live.into(),
                block.live_bytes,
                block.has_ttls.into(),
                block.summarized.into(),
            ];
            fields.into_iter().for_each(|field| header.put_varint(field));
        }
        let reference = self.store(header)?;
        self.buffer.extend([&reference.encode(), SIGNATURE].concat());
        self.sync()?;
        self.shared.disk.sync_dir(&self.shared.dir)?;
        Ok(Run::new(self.id, self.written, roots, blocks))
    }
}

impl Sink for NewFile {
    fn store(&mut self, page: Vec<u8>) -> Result<PageRef, Fault> {
        if self.buffer.len() >= WRITE_BYTES {
            self.flush()?;
        }
        let (stored, at) =
            (self.shared.encrypt(&run_name(self.id), page)?, self.written + self.buffer.len() as u64);
        self.buffer.extend_from_slice(&stored);
        Ok(PageRef { at, length: stored.len() as u32, sum: checksum(self.shared.identity, self.id, &stored) })
    }
}
