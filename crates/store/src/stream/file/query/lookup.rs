//! Finds the messages of a few subjects in the runs, for one window of blocks at a time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::block::Block;
use crate::stream::file::files::run::{Member, Run};
use crate::stream::file::format::postings::{self, Posting, Subject, WINDOW_BLOCKS, listed_max};
use crate::stream::file::format::table::{Cursor, Fault, Pages, pair_key, second_of};
use crate::stream::plan::Point;
use crate::stream::{Error, Filter, SubjectId, SubjectIndex};

/// Windows that a store keeps between queries.
const CACHED_MAX: usize = 8;

/// The subjects of a query.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted<'a> {
    Literal(&'a [u8]),
    /// With the most subjects to examine.
    Matching(&'a Filter, usize),
}

/// The messages of those subjects in one block.
#[derive(Debug, Default)]
pub(super) struct Hits {
    /// In order, if `is_listed`. Some may have been deleted since.
    postings: Vec<(Posting, SubjectId)>,
    is_listed: bool,
    /// Their number, which holds while the block has `counted_at` live messages.
    count: u64,
    counted_at: Option<u32>,
}

impl Hits {
    /// The live ones in a range. `None` if they are so many that the block's index has to be read.
    pub(super) fn points<'a>(
        &'a self,
        block: &'a Block,
        range: &'a RangeInclusive<u64>,
    ) -> Option<impl DoubleEndedIterator<Item = Point> + 'a> {
        let live = self.postings.iter().filter(|(posting, _)| !block.dead.contains(posting.slot));
        let points = live.map(|(posting, id)| (block.meta.base + u64::from(posting.offset), *id));
        self.is_listed.then(|| points.filter(|(sequence, _)| range.contains(sequence)))
    }

    /// The number of live ones in a range, if that is known.
    pub(super) fn count(&self, block: &Block, range: &RangeInclusive<u64>) -> Option<u64> {
        let is_whole = range.contains(&block.meta.base) && range.contains(&block.meta.last);
        if is_whole && self.counted_at == Some(block.live) {
            return Some(self.count);
        }
        self.points(block, range).map(|points| points.count() as u64)
    }

    fn add(&mut self, run: &Run, block: &Block, posting: Posting, id: SubjectId) {
        if posting.is_summary() {
            self.counted_at.take_if(|live| !run.blocks[posting.block as usize].are_summaries_exact(*live));
        } else if block.dead.contains(posting.slot) {
            return;
        }
        self.count += u64::from(posting.messages);
        self.is_listed &= !posting.is_summary() && self.count <= listed_max(block.meta.slots).into();
        if self.is_listed {
            self.postings.push((posting, id));
        }
    }
}

/// The hits in each block of a window. They stay right, because runs do not change and messages are only deleted.
#[derive(Debug)]
struct Window {
    run: u64,
    number: u32,
    hits: Vec<Hits>,
    /// The sequences around a window without hits, in which the run has none either.
    gap: Option<Range<u64>>,
}

impl Window {
    fn has(&self, member: &Member) -> bool {
        (self.run, self.number) == (member.run.id, member.place / WINDOW_BLOCKS)
    }
}

/// The latest windows of filters with several subjects, so that a consumer looks each window up once.
#[derive(Debug, Default)]
pub(super) struct Windows(VecDeque<(Filter, Arc<Window>)>);

/// What a query has read of one run.
#[derive(Debug)]
struct Visit {
    /// The wanted subjects that the run has, in its order.
    subjects: Option<Vec<(Subject, SubjectId)>>,
    window: Arc<Window>,
}

/// The state of one query.
#[derive(Debug)]
pub(super) struct Lookup<'a> {
    blocks: &'a Blocks,
    table: &'a SubjectIndex,
    windows: &'a RefCell<Windows>,
    wanted: Wanted<'a>,
    /// The wanted subjects in byte order, once they are needed.
    names: Option<Vec<(Vec<u8>, SubjectId)>>,
    pub has_too_many: bool,
    visits: Vec<Visit>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(
        blocks: &'a Blocks,
        table: &'a SubjectIndex,
        windows: &'a RefCell<Windows>,
        wanted: Wanted<'a>,
    ) -> Self {
        let has_too_many = matches!(wanted, Wanted::Matching(Filter::All, _));
        Self { blocks, table, windows, wanted, names: None, has_too_many, visits: Vec::new() }
    }

    /// The hits in a block. `None` if its own index has to answer, or is loaded and answers faster.
    #[inline]
    pub(super) fn hits(&mut self, block: &Block) -> Result<Option<&Hits>, Error> {
        let Some(member) = block.member().filter(|_| !self.has_too_many) else { return Ok(None) };
        let mut at = self.visits.iter().rposition(|visit| visit.window.run == member.run.id);
        if !at.is_some_and(|at| self.visits[at].window.has(member)) {
            if self.blocks.has_index(block) {
                return Ok(None);
            }
            let mut subjects = at.and_then(|at| self.visits.swap_remove(at).subjects);
            let Some(window) = self.window(member, &mut subjects)? else { return Ok(None) };
            at = Some(self.visits.len());
            self.visits.push(Visit { subjects, window });
        }
        Ok(at.map(|at| &self.visits[at].window.hits[(member.place % WINDOW_BLOCKS) as usize]))
    }

    /// The hits in a block of a window that this query has read.
    pub(super) fn known_hits(&self, block: &Block) -> Option<&Hits> {
        let member = block.member()?;
        Some(&self.known_window(member)?.hits[(member.place % WINDOW_BLOCKS) as usize])
    }

    /// The id of a block's run, and the sequences around the block in which that run is known to have no hits.
    pub(super) fn known_gap(&self, block: &Block) -> Option<(u64, Range<u64>)> {
        let window = self.known_window(block.member()?)?;
        Some((window.run, window.gap.clone()?))
    }

    fn known_window(&self, member: &Member) -> Option<&Window> {
        self.visits.iter().map(|visit| &*visit.window).rfind(|window| window.has(member))
    }

    /// The matches and the last sequence of the run that begins at a position, if it lies in the range and is unchanged.
    pub(super) fn count_run(
        &mut self,
        at: usize,
        range: &RangeInclusive<u64>,
    ) -> Result<Option<(u64, u64)>, Error> {
        let blocks = self.blocks;
        let Some(Member { run, place: 0 }) = blocks.list[at].member() else { return Ok(None) };
        let Some(last) = blocks.list.get(at + run.blocks.len() - 1).map(|block| block.meta.last) else {
            return Ok(None);
        };
        let is_unchanged = || {
            let summary = blocks.list.summary(at..at + run.blocks.len());
            !summary.leaves_run(run.id) && !summary.has_inexact
        };
        if self.has_too_many
            || !range.contains(&run.blocks[0].base)
            || !range.contains(&last)
            || !is_unchanged()
        {
            return Ok(None);
        }
        let Some(names) = self.names() else { return Ok(None) };
        blocks.meter.charge(names.len());
        let subjects = blocks.read_run(run, names.len() > 1, |pages| find_subjects(run, pages, names))?;
        Ok(subjects.map(|all| (all.iter().map(|(subject, _)| subject.state.messages).sum(), last)))
    }

    fn window(
        &mut self,
        member: &Member,
        subjects: &mut Option<Vec<(Subject, SubjectId)>>,
    ) -> Result<Option<Arc<Window>>, Error> {
        let (blocks, run) = (self.blocks, &*member.run);
        let filter = if let Wanted::Matching(filter, _) = self.wanted { Some(filter) } else { None };
        let cached = &mut self.windows.borrow_mut().0;
        if let Some((_, window)) =
            cached.iter().find(|(own, window)| window.has(member) && Some(own) == filter)
        {
            return Ok(Some(Arc::clone(window)));
        }
        let Some(names) = self.names() else { return Ok(None) };
        blocks.meter.charge(WINDOW_BLOCKS as usize + names.len());
        let window = blocks.read_run(run, names.len() > 1, |pages| {
            let subjects = match subjects {
                Some(subjects) => subjects,
                None => subjects.insert(find_subjects(run, pages, names)?),
            };
            read_window(blocks, member, pages, subjects).map(Arc::new)
        })?;
        if let Some((filter, window)) = filter.zip(window.as_ref()).filter(|_| names.len() > 1) {
            cached.truncate(CACHED_MAX - 1);
            cached.push_front((filter.clone(), Arc::clone(window)));
        }
        Ok(window)
    }

    fn names(&mut self) -> Option<&[(Vec<u8>, SubjectId)]> {
        if self.names.is_none() {
            let mut ids = Vec::new();
            match self.wanted {
                Wanted::Literal(literal) => ids.extend(self.table.id(literal)),
                Wanted::Matching(filter, max) => {
                    let collect = &mut |id, _| {
                        ids.push(id);
                        true
                    };
                    self.has_too_many = filter.lookup_cost() > max
                        || self.table.for_each_id_within(filter, max, collect).is_none();
                }
            }
            let named = ids.into_iter().map(|id| (self.table.read_name(id, &mut Vec::new()).to_vec(), id));
            self.names = (!self.has_too_many).then(|| named.collect());
            self.names.as_mut()?.sort_unstable();
        }
        self.names.as_deref()
    }
}

fn find_subjects(
    run: &Run,
    pages: &dyn Pages,
    names: &[(Vec<u8>, SubjectId)],
) -> Result<Vec<(Subject, SubjectId)>, Fault> {
    let Some((first, _)) = names.first() else { return Ok(Vec::new()) };
    let (mut cursor, mut subjects) = (Cursor::new(pages, run.subjects, first)?, Vec::new());
    for (name, id) in names {
        if let Some(value) = cursor.find(pages, name)? {
            subjects.push((Subject::decode(value)?, *id));
        }
    }
    Ok(subjects)
}

fn read_window(
    blocks: &Blocks,
    member: &Member,
    pages: &dyn Pages,
    subjects: &[(Subject, SubjectId)],
) -> Result<Window, Fault> {
    let (run, number) = (&*member.run, member.place / WINDOW_BLOCKS);
    let covered = &run.blocks[(number * WINDOW_BLOCKS) as usize..];
    let end = covered.get(WINDOW_BLOCKS as usize).map_or(u64::MAX, |next| next.base);
    let present = Vec::from_iter(
        covered
            .iter()
            .take(WINDOW_BLOCKS as usize)
            .map(|own| blocks.position(own.base).map(|at| &blocks.list[at]).filter(|block| block.is(own))),
    );
    let empty = |block: &Option<&Block>| Hits {
        is_listed: block.is_some(),
        counted_at: block.map(|own| own.live),
        ..Hits::default()
    };
    let (mut hits, mut cursor) = (Vec::from_iter(present.iter().map(empty)), None);
    // Each subject narrows the gap to its nearest messages, as far as they are known.
    let (start, mut gap) = (covered[0].base, 0..u64::MAX);
    for (subject, id) in subjects {
        if subject.state.last < start {
            gap.start = gap.start.max(subject.state.last + 1);
            continue;
        }
        if subject.state.first >= end {
            gap.end = gap.end.min(subject.state.first);
            continue;
        }
        let key = pair_key(subject.number, number);
        let cursor = match &mut cursor {
            Some(cursor) => cursor,
            None => cursor.insert(Cursor::new(pages, run.postings, &key)?),
        };
        postings::decode(number, cursor.find(pages, &key)?.unwrap_or_default(), |posting| {
            blocks.meter.charge(1);
            let at = (posting.block % WINDOW_BLOCKS) as usize;
            present[at].into_iter().for_each(|block| hits[at].add(run, block, posting, *id));
        })?;
        let next = cursor.entry().and_then(|(key, _)| second_of(subject.number, key));
        let next = next.and_then(|window| run.blocks.get((window * WINDOW_BLOCKS) as usize));
        gap = start..gap.end.min(next.map_or(start, |own| own.base));
    }
    hits.iter_mut().for_each(|own| own.postings.sort_unstable_by_key(|(posting, _)| posting.slot));
    Ok(Window { run: run.id, number, hits, gap: (gap.end > start).then_some(gap) })
}
