//! Writes a run from the indexes of a few blocks, or from smaller runs. It can pause after any block and any subject.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::stream::Expiry;
use crate::stream::file::blocks::block::Block;
use crate::stream::file::files::reader::read_index;
use crate::stream::file::files::run::{Covered, Member, NewFile, Run, RunFile, is_transient};
use crate::stream::file::files::shared::Shared;
use crate::stream::file::files::space::Lease;
use crate::stream::file::format::bitmap::Bitmap;
use crate::stream::file::format::index::{Index, UNKNOWN};
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::postings::{self, Posting, Subject, WINDOW_BLOCKS, listed_max};
use crate::stream::file::format::slices;
use crate::stream::file::format::table::{Cursor, Fault, Writer, pair_key};

/// Work is counted in postings. These are the costs of a subject, and the slots of a layout that cost as much as one.
const SUBJECT_WORK: u64 = 4;
const SLOTS_PER_WORK: u32 = 8;

/// A block of the new run, with the deletions of a checkpoint.
#[derive(Debug)]
pub(super) struct Input {
    meta: BlockMeta,
    dead: Bitmap,
    covered: Covered,
    pub member: Option<Member>,
}

impl Input {
    pub(super) fn of(block: &Block) -> Self {
        let (Block { meta, live, live_bytes, .. }, member) = (block, block.member().cloned());
        let earlier = member.as_ref().map(|own| own.run.blocks[own.place as usize]);
        let covered = Covered {
            number: meta.number,
            index_sum: meta.index.unwrap_or(0),
            base: meta.base,
            live: *live,
            live_bytes: *live_bytes,
            has_ttls: earlier.is_some_and(|own| own.has_ttls),
            summarized: earlier.map_or(0, |own| own.summarized),
        };
        Self { meta: *meta, dead: block.dead.clone(), covered, member }
    }
}

/// The subjects of one block in byte order.
#[derive(Debug)]
struct BlockSource {
    place: u32,
    index: Index,
    next: u32,
    /// The live slots, sorted by subject, and where those of each subject end.
    slots: Vec<u32>,
    ends: Vec<u32>,
}

impl BlockSource {
    fn open(shared: &Shared, input: &mut Input, place: u32) -> Result<Self, Fault> {
        let index = read_index(shared, &input.meta)?;
        let live = || (0..index.slots()).filter(|slot| !input.dead.contains(*slot));
        if !slices::is_encodable(&index)
            || index.base != input.meta.base
            || live().any(|slot| index.subject_id(slot) == UNKNOWN)
        {
            return Err(Fault::Damaged);
        }
        // A counting sort: `ends` holds each subject's count, then its start, and finally its end.
        let mut ends = vec![0; index.names.len() as usize];
        live().for_each(|slot| ends[index.subject_id(slot) as usize] += 1);
        if ends.iter().any(|count| *count > listed_max(index.slots())) {
            input.covered.summarized = input.covered.live;
        }
        let total = ends.iter_mut().fold(0, |start, own| start + std::mem::replace(own, start));
        let mut slots = vec![0; total as usize];
        for slot in live() {
            let end = &mut ends[index.subject_id(slot) as usize];
            slots[*end as usize] = slot;
            *end += 1;
        }
        input.covered.has_ttls = index.own().iter().any(|(_, expiry)| matches!(expiry, Expiry::At(_)));
        Ok(Self { place, index, next: 0, slots, ends })
    }

    fn take(&mut self, out: &mut Vec<Posting>) {
        let (index, id) = (&self.index, self.next as usize);
        let start = id.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        let (slots, count) = (&self.slots[start as usize..self.ends[id] as usize], self.ends[id] - start);
        let posting = |slot, messages| Posting {
            block: self.place,
            slot,
            offset: (index.sequence(slot) - index.base) as u32,
            messages,
        };
        match slots {
            [first, .., last] if count > listed_max(index.slots()) => {
                out.extend([posting(*first, count), posting(*last, 0)])
            }
            _ => out.extend(slots.iter().map(|slot| posting(*slot, 1))),
        }
        self.next += 1;
    }
}

/// The subjects of one run in byte order.
#[derive(Debug)]
struct RunSource {
    run: Arc<Run>,
    file: RunFile,
    subjects: Cursor,
    postings: Cursor,
    /// For each of its blocks that remains, the place in the new run.
    places: Vec<Option<u32>>,
}

impl RunSource {
    fn open(shared: &Arc<Shared>, run: &Arc<Run>) -> Result<Self, Fault> {
        let file = RunFile::open(shared, run.id)?;
        let (subjects, postings) =
            (Cursor::new(&file, run.subjects, b"")?, Cursor::new(&file, run.postings, b"")?);
        Ok(Self { run: Arc::clone(run), file, subjects, postings, places: vec![None; run.blocks.len()] })
    }

    /// Returns the number of postings that it has read.
    fn take(&mut self, inputs: &[Input], out: &mut Vec<Posting>) -> Result<u64, Fault> {
        let (subject, mut read) = (Subject::decode(self.subjects.entry().ok_or(Fault::Damaged)?.1)?, 0);
        postings::take_subject(&mut self.postings, &self.file, subject.number, u32::MAX, |posting| {
            let is_kept =
                |place: &u32| posting.is_summary() || !inputs[*place as usize].dead.contains(posting.slot);
            out.extend(
                self.places[posting.block as usize].filter(is_kept).map(|block| Posting { block, ..posting }),
            );
            read += 1;
        })?;
        self.subjects.next(&self.file).map(|()| read)
    }
}

/// The tables of the new run.
#[derive(Debug)]
struct Output {
    file: NewFile,
    subjects: Writer,
    postings: Writer,
    slices: Writer,
    subject_count: u32,
    buffer: Vec<u8>,
}

impl Output {
    fn add_subject(&mut self, name: &[u8], all: &[Posting], inputs: &[Input]) -> Result<(), Fault> {
        let mut state = None;
        all.iter().for_each(|posting| {
            postings::count(&mut state, inputs[posting.block as usize].meta.base, *posting)
        });
        let Some(state) = state else { return Ok(()) };
        let number = self.subject_count;
        for window in all.chunk_by(|a, b| a.block / WINDOW_BLOCKS == b.block / WINDOW_BLOCKS) {
            self.buffer.clear();
            postings::encode(window, &mut self.buffer);
            self.postings.push(
                &mut self.file,
                &pair_key(number, window[0].block / WINDOW_BLOCKS),
                &self.buffer,
            )?;
        }
        self.subject_count += 1;
        self.buffer.clear();
        Subject { number, state }.encode(&mut self.buffer);
        self.subjects.push(&mut self.file, name, &self.buffer)
    }

    /// Writes all full pages, because any number of streams can have a paused merge.
    fn pause(&mut self) -> Result<(), Fault> {
        for table in [&mut self.subjects, &mut self.postings, &mut self.slices] {
            table.store_leaves(&mut self.file)?;
        }
        // One sync of a whole large run would hold up the WAL's.
        self.file.sync()
    }
}

#[derive(Debug)]
pub(super) struct Merge {
    pub id: u64,
    /// In the order of their sequences.
    pub inputs: Vec<Input>,
    /// The ids of their runs.
    pub sources: BTreeSet<u64>,
    /// The number of a block whose index has ended the merge, and would end the next one too.
    pub bad_block: Option<u64>,
    /// The inputs whose slices are written.
    opened: usize,
    blocks: Vec<BlockSource>,
    runs: Vec<RunSource>,
    output: Option<Output>,
    _lease: Lease,
}

impl Merge {
    pub(super) fn new(id: u64, inputs: Vec<Input>, lease: Lease) -> Self {
        let sources = inputs.iter().filter_map(|input| Some(input.member.as_ref()?.run.id)).collect();
        Self {
            id,
            inputs,
            sources,
            bad_block: None,
            opened: 0,
            blocks: Vec::new(),
            runs: Vec::new(),
            output: None,
            _lease: lease,
        }
    }

    /// Whether it reads the indexes of blocks. A later checkpoint could delete those, and they take memory, so it never pauses.
    pub(super) fn reads_blocks(&self) -> bool {
        self.inputs[0].member.is_none()
    }

    /// Whether a block or a source run has proved unusable. No later merge reads that one.
    pub(super) fn has_lost_input(&self) -> bool {
        let is_discarded = |input: &Input| input.member.as_ref().is_some_and(|own| own.run.is_discarded());
        self.bad_block.is_some() || self.inputs.iter().any(is_discarded)
    }

    /// Works until the budget is spent. Returns the run once it is complete and durable.
    pub(super) fn advance(&mut self, shared: &Arc<Shared>, budget: &mut u64) -> Result<Option<Run>, Fault> {
        let mut out = match self.output.take() {
            Some(output) => output,
            None => {
                let (subjects, postings, slices, subject_count, buffer) = Default::default();
                Output {
                    file: NewFile::create(shared, self.id)?,
                    subjects,
                    postings,
                    slices,
                    subject_count,
                    buffer,
                }
            }
        };
        let (mut name, mut all) = (Vec::new(), Vec::new());
        while *budget > 0 || self.reads_blocks() {
            let work = if self.opened < self.inputs.len() {
                self.add_slices(shared, &mut out)?
            } else if let Some(work) = self.take_subject(shared, &mut name, &mut all)? {
                out.add_subject(&name, &all, &self.inputs).map(|()| work)?
            } else {
                let Output { file, subjects, postings, slices, .. } = &mut out;
                let roots = [subjects.finish(file)?, postings.finish(file)?, slices.finish(file)?];
                (self.blocks, self.runs) = Default::default();
                return file.finish(roots, self.inputs.iter().map(|input| input.covered).collect()).map(Some);
            };
            *budget = budget.saturating_sub(work);
        }
        out.pause()?;
        self.output = Some(out);
        Ok(None)
    }

    /// Opens the source of the next block, and copies its layout. Returns the work.
    fn add_slices(&mut self, shared: &Arc<Shared>, out: &mut Output) -> Result<u64, Fault> {
        let (place, input) = (self.opened as u32, &mut self.inputs[self.opened]);
        self.opened += 1;
        let mut store =
            |offset, value: &[u8]| out.slices.push(&mut out.file, &pair_key(place, offset), value);
        if let Some(Member { run, place: old_place }) = &input.member {
            let note_fault = |fault: &Fault| run.note_fault(shared, fault);
            let at = self.runs.iter().position(|source| source.run.id == run.id).unwrap_or(self.runs.len());
            if at == self.runs.len() {
                self.runs.push(RunSource::open(shared, run).inspect_err(note_fault)?);
            }
            self.runs[at].places[*old_place as usize] = Some(place);
            run.for_each_slice(&self.runs[at].file, *old_place, &mut store).inspect_err(note_fault)?;
        } else {
            let source = BlockSource::open(shared, input, place);
            let source = source
                .inspect_err(|fault| self.bad_block = (!is_transient(fault)).then_some(input.meta.number))?;
            slices::encode(&source.index, store)?;
            self.blocks.push(source);
        }
        Ok(SUBJECT_WORK + u64::from(input.meta.slots / SLOTS_PER_WORK))
    }

    /// Reads the name and the postings of the next subject. Returns the work, or `None` after the last.
    fn take_subject(
        &mut self,
        shared: &Shared,
        name: &mut Vec<u8>,
        all: &mut Vec<Posting>,
    ) -> Result<Option<u64>, Fault> {
        fn of_block(source: &BlockSource) -> Option<&[u8]> {
            (source.next < source.index.names.len()).then(|| source.index.names.get(source.next))
        }
        fn of_run(source: &RunSource) -> Option<&[u8]> {
            source.subjects.entry().map(|(name, _)| name)
        }
        let names = self.blocks.iter().filter_map(of_block).chain(self.runs.iter().filter_map(of_run));
        let Some(first) = names.min() else { return Ok(None) };
        first.clone_into(name);
        all.clear();
        self.blocks.iter_mut().filter(|own| of_block(own) == Some(name)).for_each(|source| source.take(all));
        let mut work = SUBJECT_WORK + all.len() as u64;
        for source in self.runs.iter_mut().filter(|own| of_run(own) == Some(name)) {
            work +=
                source.take(&self.inputs, all).inspect_err(|fault| source.run.note_fault(shared, fault))?;
        }
        // After compactions, the blocks of the sources can alternate.
        all.sort_by_key(|posting| posting.block);
        Ok(Some(work))
    }
}
