//! Chooses the runs to write, merge and delete. Each checkpoint's job does a bounded part of that work, after its record.
//!
//! No failure here fails the checkpoint. The work is tried again by a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::merge::{Input, Merge};
use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::block::{Block, Coverage};
use crate::stream::file::files::run::{self, Member, Run};
use crate::stream::file::files::shared::Shared;
use crate::stream::file::format::meta::BlockMeta;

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
/// A job needs this many blocks of free space, and one part in [`FREE_PARTS`] of the stream's size.
const FREE_BLOCKS: u64 = 48;
const FREE_PARTS: u64 = 8;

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
    is_due: bool,
    /// The last job was stuck. The next one only checks the free space, because preparing a merge visits all its blocks.
    is_stuck: bool,
    /// The next job deletes all runs, to make room for messages.
    is_giving_way: bool,
    /// The free space that the volume needs after that, before runs are written again.
    free_min: u64,
}

/// The work of one checkpoint's job, and afterwards its result.
#[derive(Debug, Default)]
pub(crate) struct RunWork {
    garbage: Vec<Arc<Run>>,
    merges: Vec<Merge>,
    budget: u64,
    free_min: u64,
    gives_way: bool,
    done: Vec<(Merge, Run)>,
    bad_blocks: Vec<u64>,
    /// Another job would meet the same failure or lack of space.
    is_stuck: bool,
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

    pub(crate) fn allow(&mut self, blocks: &Blocks) {
        let needs_runs = blocks.needs_runs.take();
        if needs_runs || !blocks.shared.is_indexing_allowed.load(Relaxed) {
            blocks.shared.is_indexing_allowed.store(true, Relaxed);
            self.covers_all |= needs_runs;
            self.review(blocks);
        }
    }

    /// Whether the next checkpoint has work to do.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due || self.list.iter().any(|run| run.is_discarded())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.list.iter().map(|run| run.bytes).sum()
    }

    /// Makes the next checkpoint delete all runs.
    pub(crate) fn give_way(&mut self) {
        if !self.list.is_empty() {
            (self.is_giving_way, self.is_due) = (true, true);
        }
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
        self.is_due =
            !(self.merges.is_empty() && merges.is_empty() && uncovered.is_empty() && garbage.is_empty());
    }

    /// It visits each run, and only those blocks that have none.
    fn needs(&self, blocks: &Blocks) -> Needs {
        let (list, is_allowed) = (&blocks.list, blocks.shared.is_indexing_allowed.load(Relaxed));
        let is_busy = |run: &Run| self.merges.iter().any(|merge| merge.sources.contains(&run.id));
        let (mut needs, mut levels) = (Needs::default(), BTreeMap::<u32, Vec<Arc<Run>>>::new());
        for run in &self.list {
            let members = list.members(run.id);
            if members == 0 || run.is_discarded() {
                needs.garbage.insert(run.id);
            } else if is_busy(run) || !is_allowed {
                continue;
            } else if FAN_IN * members < run.blocks.len() || self.has_erased_name(run) {
                needs.merges.push(vec![Arc::clone(run)]);
            } else {
                levels.entry(run.blocks.len().ilog(FAN_IN)).or_default().push(Arc::clone(run));
            }
        }
        let is_small = |runs: &&[Arc<Run>]| {
            runs.iter().map(|run| list.members(run.id)).sum::<usize>()
                <= RUN_BLOCKS_MAX.min(list.len() / STREAM_PARTS)
        };
        for level in levels.values_mut() {
            level.sort_unstable_by_key(|run| (run.blocks[0].base, run.id));
            needs.merges.extend(level.chunks_exact(FAN_IN).filter(is_small).map(Vec::from));
        }
        if is_allowed && (self.covers_all || list.len() >= BLOCKS_MIN) {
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
    fn begin_merge(&mut self, blocks: &Blocks, mut positions: Vec<usize>) {
        positions.sort_unstable();
        let inputs = positions.iter().map(|at| Input::of(&blocks.list[*at])).collect();
        self.merges.push(Merge::new(self.next_id, inputs));
        self.next_id += 1;
    }

    /// Takes the work for a checkpoint that records the blocks' present deletions.
    pub(crate) fn capture(&mut self, blocks: &Blocks) -> RunWork {
        if std::mem::take(&mut self.is_giving_way) {
            let (garbage, merges) = (std::mem::take(&mut self.list), std::mem::take(&mut self.merges));
            return RunWork { garbage, merges, gives_way: true, ..RunWork::default() };
        }
        let (needs, block_bytes) = (self.needs(blocks), blocks.shared.options.block_bytes);
        if !self.is_stuck {
            for sources in &needs.merges {
                self.begin_merge(blocks, sources.iter().flat_map(|run| members(blocks, run)).collect());
            }
            needs.uncovered.chunks(FAN_IN).for_each(|positions| self.begin_merge(blocks, positions.into()));
        }
        self.merges.sort_by_key(|merge| merge.inputs.len());
        let new_slots: u64 = newly_closed(blocks).map(|block| u64::from(block.meta.slots)).sum();
        let stored = blocks.list.total().stored;
        RunWork {
            garbage: self.list.extract_if(.., |run| needs.garbage.contains(&run.id)).collect(),
            merges: std::mem::take(&mut self.merges),
            budget: u64::from(block_bytes / BYTES_PER_WORK) + WORK_PER_NEW_SLOT * new_slots,
            free_min: self.free_min.max(FREE_BLOCKS * u64::from(block_bytes) + stored / FREE_PARTS),
            is_stuck: self.is_stuck,
            ..RunWork::default()
        }
    }

    /// Takes the result of the job, and gives the blocks their new runs.
    pub(crate) fn finish(&mut self, blocks: &mut Blocks, work: RunWork) {
        for number in work.bad_blocks {
            let Some(at) = blocks.list.position_of(number) else { continue };
            blocks.list.set_coverage(at, Coverage::Excluded);
        }
        for (merge, run) in work.done {
            let run = Arc::new(run);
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
        if work.gives_way {
            self.free_min = work.free_min;
        }
        self.merges = work.merges;
        if self.merges.is_empty() && !self.list.iter().any(|run| self.has_erased_name(run)) {
            self.erasures.clear();
        }
        self.covers_all &= blocks.list.total().has_uncovered;
        self.review(blocks);
        self.is_due &= !work.is_stuck;
        self.is_stuck = work.is_stuck;
    }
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
        if self.merges.is_empty() && !self.gives_way && !self.is_stuck {
            return;
        }
        let free = shared.disk.free_space(&shared.dir).ok().flatten().unwrap_or(u64::MAX);
        if self.gives_way {
            // With less, the same runs would soon have to give way again.
            self.free_min = free.saturating_add(self.garbage.iter().map(|run| run.bytes).sum());
        }
        self.is_stuck = self.gives_way || free < self.free_min;
        for mut merge in std::mem::take(&mut self.merges) {
            let result = match self.budget {
                _ if self.is_stuck => None,
                0 => Some(None),
                _ => merge.advance(shared, &mut self.budget).ok(),
            };
            match result {
                Some(Some(run)) => self.done.push((merge, run)),
                Some(None) if merge.reads_blocks() => {}
                Some(None) => self.merges.push(merge),
                None => {
                    run::remove(shared, merge.id);
                    self.is_stuck |= !merge.has_lost_input();
                    self.bad_blocks.extend(merge.bad_block);
                }
            }
        }
    }
}
