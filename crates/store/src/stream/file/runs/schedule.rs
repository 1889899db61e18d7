//! Chooses the runs to write, merge and delete. Each checkpoint's job does a bounded part of that work, after its record.
//!
//! Each new run leases its estimated size from the volume first. No failure here fails the checkpoint. The work is tried again by a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::merge::{Input, Merge};
use crate::stream::SubjectIndex;
use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::block::{Block, Coverage};
use crate::stream::file::files::options::FileOptions;
use crate::stream::file::files::run::{self, Member, Run};
use crate::stream::file::files::shared::Shared;
use crate::stream::file::files::space::{Lease, Output, Space};
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::work::{self, Work};

/// A stream with fewer blocks, like most work queues, gets no run while the cache holds its indexes.
const BLOCKS_MIN: usize = 8;
/// The blocks, or the runs of a similar size, that make a new run.
const FAN_IN: usize = 4;
/// No merge joins more than one part in this many of the blocks, so that retention drops whole runs.
const STREAM_PARTS: usize = 2;
/// A start reads the subjects of every run, and all of the run that retention has reached. This balances the two at a terabyte.
const RUN_BLOCKS_MAX: usize = 4096;
/// The most runs that one job writes from blocks.
const BACKLOG_RUNS_MAX: usize = 16;
/// A job may handle one posting per this many bytes of the block size.
const BYTES_PER_WORK: u32 = 4;
/// It may do this much more for each message of the blocks that its checkpoint closes, so merges keep up with any writer.
const WORK_PER_NEW_SLOT: u64 = 24;
/// The size of a run: so much for each message, and for each subject besides its name.
const MESSAGE_BYTES: u64 = 8;
const SUBJECT_BYTES: u64 = 20;

/// The runs of a store.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    list: Vec<Arc<Run>>,
    /// The merges that have paused. Empty while a job has them.
    merges: Vec<Merge>,
    next_id: u64,
    /// The blocks in which a subject's last message was erased, by first sequence and number. Each has the id of the
    /// first run that cannot have the name.
    erasures: BTreeMap<(u64, u64), u64>,
    /// Every closed block is to get a run, however few they are.
    covers_all: bool,
    /// The number of the stream's subjects, and the length of their names.
    /// No run is planned without them.
    subjects: Option<(u64, u64)>,
    /// The next checkpoint has work that needs no lease.
    is_due: bool,
    /// The size of the next first run, and of the smallest merge. They are due as soon as they fit.
    first_run_bytes: Option<u64>,
    merge_bytes: Option<u64>,
    /// The last job has failed, and another one would too. The work waits for a checkpoint that has other reasons.
    has_failed: bool,
    /// The next job deletes runs, to make room for messages.
    is_giving_way: bool,
}

/// The work of one checkpoint's job, and afterwards its result.
#[derive(Debug, Default)]
pub(crate) struct RunWork {
    garbage: Vec<Arc<Run>>,
    /// The ids of unfinished runs to delete.
    abandoned: Vec<u64>,
    merges: Vec<Merge>,
    budget: u64,
    done: Vec<(Merge, Run)>,
    bad_blocks: Vec<u64>,
    has_failed: bool,
}

/// What the present blocks call for.
#[derive(Default)]
struct Needs {
    /// The sources of each merge of runs.
    merges: Vec<Vec<Arc<Run>>>,
    /// The positions of the blocks that get their first run.
    uncovered: Vec<usize>,
    garbage: BTreeSet<u64>,
}

impl Runs {
    pub(crate) fn new(list: Vec<Arc<Run>>, next_id: u64) -> Self {
        Self { list, next_id, ..Self::default() }
    }

    /// Takes the size of the subjects, and the demand of reads for runs.
    pub(crate) fn update(&mut self, blocks: &Blocks, subjects: &SubjectIndex) {
        let is_first = self.subjects.replace((subjects.len() as u64, subjects.literal_bytes())).is_none();
        let needs_runs = blocks.needs_runs.take();
        if needs_runs || is_first {
            self.covers_all |= needs_runs;
            self.review(blocks);
        }
    }

    /// Whether the next checkpoint has work to do.
    pub(crate) fn is_due(&self, space: &Space) -> bool {
        let fits = |output, bytes: Option<u64>| bytes.is_some_and(|bytes| space.fits(output, bytes));
        let has_work = self.is_due
            || fits(Output::FirstRun, self.first_run_bytes)
            || fits(Output::Copy, self.merge_bytes);
        has_work && !self.has_failed || self.is_giving_way || self.list.iter().any(|run| run.is_discarded())
    }

    /// The closed blocks without a run, if the volume has no space for the next one.
    pub(crate) fn blocks_awaiting_space(&self, blocks: &Blocks) -> u64 {
        if self.first_run_bytes.is_none_or(|bytes| blocks.shared.options.space.fits(Output::FirstRun, bytes))
        {
            return 0;
        }
        let covered: usize = self.list.iter().map(|run| blocks.list.members(run.id)).sum();
        (blocks.list.len() - usize::from(blocks.active.is_some()) - covered) as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        total_bytes(&self.list)
    }

    /// Makes the next checkpoint delete runs, if the volume is still short of space then.
    pub(crate) fn give_way(&mut self) {
        self.is_giving_way = !self.list.is_empty();
    }

    /// Has the runs of a block rewritten, without the name of a subject whose last message was erased there.
    pub(crate) fn note_erased_name(&mut self, block: &BlockMeta) {
        self.erasures.insert((block.base, block.number), self.next_id);
    }

    fn has_erased_name(&self, run: &Run) -> bool {
        let (Some(first), Some(last)) = (run.blocks.first(), run.blocks.last()) else { return false };
        self.erasures.range((first.base, 0)..=(last.base, u64::MAX)).any(|(block, id)| {
            run.id < *id && run.blocks.binary_search_by_key(block, |own| (own.base, own.number)).is_ok()
        })
    }

    fn review(&mut self, blocks: &Blocks) {
        let Needs { merges, uncovered, garbage } = self.needs(blocks);
        self.is_due = !(self.merges.is_empty() && garbage.is_empty());
        self.first_run_bytes =
            uncovered.chunks(FAN_IN).next().map(|positions| self.estimate(blocks, positions));
        self.merge_bytes = merges.iter().map(|sources| total_bytes(sources)).min();
    }

    /// The size of the first run of the blocks at some positions.
    fn estimate(&self, blocks: &Blocks, positions: &[usize]) -> u64 {
        let messages: u64 = positions.iter().map(|at| u64::from(blocks.list[*at].meta.slots)).sum();
        let (subjects, name_bytes) = self.subjects.unwrap_or_default();
        messages * MESSAGE_BYTES + messages.min(subjects) * (SUBJECT_BYTES + name_bytes / subjects.max(1))
    }

    /// It visits each run, and only those blocks that have none.
    fn needs(&self, blocks: &Blocks) -> Needs {
        let (list, can_estimate) = (&blocks.list, self.subjects.is_some());
        let is_busy = |run: &Run| self.merges.iter().any(|merge| merge.sources.contains(&run.id));
        let (mut needs, mut levels) = (Needs::default(), BTreeMap::<u32, Vec<Arc<Run>>>::new());
        for run in &self.list {
            let members = list.members(run.id);
            if members == 0 || run.is_discarded() {
                needs.garbage.insert(run.id);
            } else if is_busy(run) || !can_estimate {
                continue;
            } else if FAN_IN * members < run.blocks.len() || self.has_erased_name(run) {
                needs.merges.push(vec![Arc::clone(run)]);
            } else {
                levels.entry(run.blocks.len().ilog(FAN_IN)).or_default().push(Arc::clone(run));
            }
        }
        let is_small = |runs: &&[Arc<Run>; FAN_IN]| {
            runs.iter().map(|run| list.members(run.id)).sum::<usize>()
                <= RUN_BLOCKS_MAX.min(list.len() / STREAM_PARTS)
        };
        for level in levels.values_mut() {
            level.sort_unstable_by_key(|run| (run.blocks[0].base, run.id));
            needs.merges.extend(level.as_chunks().0.iter().filter(is_small).map(Vec::from));
        }
        if can_estimate && (self.covers_all || list.len() >= BLOCKS_MIN) {
            // A backlog of blocks must leave work for the merges, or their sources would pile up.
            let count = if self.merges.is_empty() {
                BACKLOG_RUNS_MAX
            } else {
                1 + newly_closed(blocks).count() / FAN_IN
            };
            needs.uncovered.extend(list.find_all(|own| own.has_uncovered).take(count * FAN_IN));
            if !self.covers_all {
                needs.uncovered.truncate(needs.uncovered.len() / FAN_IN * FAN_IN);
            }
        }
        needs
    }

    /// Prepares a new run for the blocks at some positions.
    fn begin_merge(&mut self, blocks: &Blocks, mut positions: Vec<usize>, lease: Lease) {
        positions.sort_unstable();
        let inputs = positions.iter().map(|at| Input::of(&blocks.list[*at])).collect();
        self.merges.push(Merge::new(self.next_id, inputs, lease));
        self.next_id += 1;
    }

    /// Takes the work for a checkpoint that records the blocks' present deletions.
    pub(crate) fn capture(&mut self, blocks: &Blocks) -> RunWork {
        let FileOptions { space, block_bytes, .. } = &blocks.shared.options;
        if let Some(bytes) = space.shortage().filter(|_| self.is_giving_way) {
            return self.take_smallest(bytes);
        }
        self.is_giving_way = false;
        let needs = self.needs(blocks);
        for positions in needs.uncovered.chunks(FAN_IN) {
            let Some(lease) = space.lease(Output::FirstRun, self.estimate(blocks, positions)) else { break };
            self.begin_merge(blocks, positions.into(), lease);
        }
        for sources in &needs.merges {
            let Some(lease) = space.lease(Output::Copy, total_bytes(sources)) else { continue };
            self.begin_merge(blocks, sources.iter().flat_map(|run| members(blocks, run)).collect(), lease);
        }
        self.merges.sort_by_key(|merge| merge.inputs.len());
        let new_slots: u64 = newly_closed(blocks).map(|block| u64::from(block.meta.slots)).sum();
        RunWork {
            garbage: self.list.extract_if(.., |run| needs.garbage.contains(&run.id)).collect(),
            merges: std::mem::take(&mut self.merges),
            budget: u64::from(block_bytes / BYTES_PER_WORK) + WORK_PER_NEW_SLOT * new_slots,
            ..RunWork::default()
        }
    }

    /// The work that frees so many bytes. It gives up the paused merges, and deletes the runs that are cheapest to write again.
    fn take_smallest(&mut self, bytes: u64) -> RunWork {
        self.is_giving_way = false;
        self.list.sort_unstable_by_key(|run| (run.bytes, run.id));
        let mut freed = 0;
        let count = self
            .list
            .iter()
            .take_while(|run| {
                freed += run.bytes;
                freed - run.bytes < bytes
            })
            .count();
        let abandoned = self.merges.drain(..).map(|merge| merge.id).collect();
        RunWork { garbage: self.list.drain(..count).collect(), abandoned, ..RunWork::default() }
    }

    /// Takes the result of the job, and gives the blocks their new runs.
    pub(crate) fn finish(&mut self, blocks: &mut Blocks, work: RunWork) {
        for number in work.bad_blocks {
            let Some(at) = blocks.list.position_of(number) else { continue };
            blocks.list.set_coverage(at, Coverage::Excluded);
        }
        for (merge, run) in work.done {
            let run = Arc::new(run);
            work::add(Work::RunMerge, usize::from(merge.sources.len() > 1));
            for ((covered, input), place) in run.blocks.iter().zip(&merge.inputs).zip(0..) {
                let Some(at) = blocks.list.position_of(covered.number) else { continue };
                // A source is discarded when one of its blocks turns out to be damaged.
                let is_sound = input.member.as_ref().is_none_or(|source| !source.run.is_discarded());
                if is_sound && blocks.list[at].is(covered) {
                    blocks.list.set_coverage(at, Coverage::Run(Member { run: Arc::clone(&run), place }));
                }
            }
            self.list.push(run);
        }
        for run in self.list.iter().chain(&work.garbage).filter(|run| run.is_discarded()) {
            members(blocks, run).into_iter().for_each(|at| blocks.list.set_coverage(at, Coverage::None));
        }
        self.merges = work.merges;
        if self.merges.is_empty() && !self.list.iter().any(|run| self.has_erased_name(run)) {
            self.erasures.clear();
        }
        self.covers_all &= blocks.list.total().has_uncovered;
        self.review(blocks);
        self.has_failed = work.has_failed;
    }
}

fn total_bytes(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.bytes).sum()
}

/// The blocks whose index the next checkpoint writes.
fn newly_closed(blocks: &Blocks) -> impl Iterator<Item = &Block> {
    blocks.list.find_all(|own| own.has_new_index).map(|at| &blocks.list[at])
}

/// The positions of the blocks that are still in a run.
fn members(blocks: &Blocks, run: &Run) -> Vec<usize> {
    let list = &blocks.list;
    let is_member = |at: &usize| list[*at].coverage.member().is_some_and(|member| member.run.id == run.id);
    let positions = run.blocks.iter().filter_map(|covered| list.position_of(covered.number));
    positions.filter(is_member).take(list.members(run.id)).collect()
}

impl RunWork {
    /// Does the I/O. The checkpoint's record must be durable.
    pub(crate) fn run(&mut self, shared: &Arc<Shared>) {
        self.garbage.iter().for_each(|run| run.discard(shared));
        self.abandoned.iter().for_each(|id| run::remove(shared, *id));
        for mut merge in std::mem::take(&mut self.merges) {
            let result = match self.budget {
                _ if self.has_failed => None,
                0 => Some(None),
                _ => merge.advance(shared, &mut self.budget).ok(),
            };
            match result {
                Some(Some(run)) => self.done.push((merge, run)),
                Some(None) if merge.reads_blocks() => {}
                Some(None) => self.merges.push(merge),
                None => {
                    run::remove(shared, merge.id);
                    self.has_failed |= !merge.has_lost_input();
                    self.bad_blocks.extend(merge.bad_block);
                }
            }
        }
    }
}
