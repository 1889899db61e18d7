//! Chooses, block by block, the cheapest way to find the messages of a filter.
//!
//! | Way | Cost |
//! |---|---|
//! | A [`Plan`] lists the block's matches | None; the block's index is not read |
//! | A run lists or counts them | A few pages for each subject that matches, and for 32 blocks together |
//! | Look up the plan's subjects in the block's index | The subjects that match |
//! | Look up one literal subject there, which needs no plan | One search among the names |
//! | Match the block's names | Its distinct subjects that have the filter's prefix |
//! | Match the subject of each slot | The slots that the search passes |

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::Query;
use super::lookup::{Lookup, Wanted};
use super::select::{LOOKUP_COST, Selection};
use crate::stream::file::blocks::block::{Block, IndexLocation};
use crate::stream::file::blocks::list::End;
use crate::stream::file::blocks::{Blocks, IndexRef};
use crate::stream::file::format::index::Index;
use crate::stream::plan::{Plan, Point, Request};
use crate::stream::{Error, Filter};

/// The cost of loading a block's index, in examined messages.
pub(super) const BLOCK_COST: usize = 2048;
/// Names are matched in advance only if there are at least this many slots for each.
const SLOTS_PER_NAME_MIN: usize = 2;

/// The state of one query.
#[derive(Debug)]
pub(super) struct Selector<'a> {
    query: Query<'a>,
    wanted: Wanted<'a>,
    range: RangeInclusive<u64>,
    /// The blocks that are left, and the one that was visited last.
    positions: Range<usize>,
    visited: Option<usize>,
    /// The most that a plan, or the selection of one block, may cost.
    budget_max: usize,
    plan: Option<Arc<Plan>>,
    pub lookup: Lookup<'a>,
}

/// The matches of a query in one block.
#[derive(Debug)]
pub(super) enum Found<'a> {
    /// Exactly these, in order.
    Known(Vec<Point>),
    Selected(Selected<'a>),
}

/// The part of a block that a query has to search.
#[derive(Debug)]
pub(super) struct Selected<'a> {
    pub index: IndexRef<'a>,
    pub selection: Selection,
    /// The slots within the query's range.
    pub slots: Range<u32>,
    /// What making the selection has cost.
    pub cost: usize,
}

impl Found<'_> {
    /// The first or last match. `at` is the position of the block.
    pub(super) fn end(&self, blocks: &Blocks, at: usize, end: End) -> Option<u64> {
        match self {
            Self::Known(points) => end.take(points.iter()).map(|(sequence, _)| *sequence),
            Self::Selected(Selected { index, selection, slots, .. }) => {
                let found = selection.find(&blocks.list[at], index, slots.clone(), end);
                blocks.meter.charge(if found.is_some() { 0 } else { selection.scan_cost(slots.clone()) });
                found
            }
        }
    }
}

impl<'a> Selector<'a> {
    pub(super) fn new(
        query: Query<'a>,
        wanted: Wanted<'a>,
        range: RangeInclusive<u64>,
        budget_max: usize,
    ) -> Self {
        let lookup = Lookup::new(query.blocks, query.subjects, &query.caches.windows, wanted);
        let positions = query.blocks.positions(&range);
        Self { query, wanted, range, positions, visited: None, budget_max, plan: None, lookup }
    }

    /// The position of the next block that may have a match. All calls have to name the same end.
    pub(super) fn next_block(&mut self, end: End) -> Option<usize> {
        let list = &self.query.blocks.list;
        if let Some(block) = self.visited.filter(|_| !self.positions.is_empty()).map(|at| &list[at]) {
            if let Some((run, gap)) = self.lookup.known_gap(block) {
                self.skip(&gap, Some(run), end);
            }
            if let Some(plan) = &self.plan {
                self.skip(&plan.gap_around(&(block.meta.base..=block.meta.last)), None, end);
            }
        }
        self.visited = end.take((&mut self.positions).filter(|at| list[*at].live > 0));
        self.visited
    }

    /// Passes the blocks in a gap around the last visited one. If the gap is a run's, it stops at a block of another.
    fn skip(&mut self, gap: &Range<u64>, run: Option<u64>, end: End) {
        let (blocks, rest) = (self.query.blocks, &mut self.positions);
        let other = |positions| run.and_then(|id| blocks.list.find(positions, end, |own| own.leaves_run(id)));
        match end {
            End::First => {
                let limit = blocks.position_from(gap.end).max(rest.start);
                rest.start = other(rest.start..limit).unwrap_or(limit);
            }
            End::Last => {
                let limit = blocks.list.count_up_to(gap.start.saturating_sub(1)).min(rest.end);
                rest.end = other(limit..rest.end).map_or(limit, |at| at + 1);
            }
        }
    }

    /// The number of matches in a block, if the query has learnt that together with an earlier block's.
    pub(super) fn known_count(&self, at: usize) -> Option<u64> {
        let block = &self.query.blocks.list[at];
        self.lookup.known_hits(block)?.count(block, &self.range)
    }

    /// Those matches, if they are listed.
    pub(super) fn known_points(&self, at: usize) -> Option<impl Iterator<Item = Point>> {
        let block = &self.query.blocks.list[at];
        self.lookup.known_hits(block)?.points(block, &self.range)
    }

    /// Counts the matches in the block at a position, which overlaps the range, or in the whole run that begins there. Also
    /// returns the last sequence of that block or run.
    pub(super) fn count(&mut self, at: usize) -> Result<(u64, u64), Error> {
        let blocks = self.query.blocks;
        let block = &blocks.list[at];
        if let Some((count, last)) = self.lookup.count_run(at, &self.range)? {
            self.positions.start = blocks.list.count_up_to(last);
            return Ok((count, last));
        }
        let count = match self.lookup.hits(block)?.and_then(|hits| hits.count(block, &self.range)) {
            Some(count) => count,
            None => match self.select(at)? {
                Found::Known(points) => points.len() as u64,
                Found::Selected(Selected { index, selection, slots, .. }) => {
                    blocks.meter.charge(selection.scan_cost(slots.clone()));
                    selection.count(block, &index, slots)
                }
            },
        };
        Ok((count, block.meta.last))
    }

    /// Selects the matches in the block at a position, which overlaps the range.
    pub(super) fn select(&mut self, at: usize) -> Result<Found<'a>, Error> {
        let Query { blocks, subjects, .. } = self.query;
        let block = &blocks.list[at];
        let plan = match self.wanted {
            Wanted::Literal(_) | Wanted::Matching(Filter::All, _) => None,
            Wanted::Matching(filter, _) => self.plan_for(filter, block),
        };
        if let Some(points) = plan.as_ref().and_then(|plan| plan.exact(subjects, &self.part_of(block))) {
            return Ok(Found::Known(points));
        }
        if let Some(points) = self.lookup.hits(block)?.and_then(|hits| hits.points(block, &self.range)) {
            return Ok(Found::Known(points.collect()));
        }
        let index = blocks.index(at)?;
        let slots = index.slots_of(&self.range);
        let (selection, cost) = match self.wanted {
            Wanted::Literal(literal) => (Selection::of_subject(&index, literal), 0),
            Wanted::Matching(filter, _) => self
                .make(filter, block, &index, plan.as_deref(), slots.len())
                .unwrap_or_else(|| (Selection::lazy(filter), 0)),
        };
        blocks.meter.charge(cost);
        Ok(Found::Selected(Selected { index, selection, slots, cost }))
    }

    /// The sequences that the block and the query have in common.
    fn part_of(&self, block: &Block) -> RangeInclusive<u64> {
        block.meta.base.max(*self.range.start())..=block.meta.last.min(*self.range.end())
    }

    /// A plan that covers the whole block, if the planner finds one worth its cost.
    fn plan_for(&mut self, filter: &Filter, block: &Block) -> Option<Arc<Plan>> {
        let (query, through) = (self.query, block.meta.last);
        if self.plan.as_ref().is_none_or(|plan| plan.through < through) {
            let load_cost = if matches!(block.index_location, IndexLocation::File) { BLOCK_COST } else { 0 };
            let scan_cost = load_cost + length(&self.part_of(block)).min(block.meta.slots as usize);
            // A plan cannot save more than a scan of the whole range costs.
            let whole = *self.range.start()..=query.last_sequence.min(*self.range.end());
            let whole_cost =
                length(&whole).saturating_add((query.blocks.positions(&whole).len() - 1) * BLOCK_COST);
            let budget_max = self.budget_max.min(whole_cost);
            let request =
                Request { filter, through, last_sequence: query.last_sequence, scan_cost, budget_max };
            self.plan = query.caches.planner.borrow_mut().plan(query.subjects, request);
        }
        self.plan.clone()
    }

    /// Selects from the whole block, and returns the cost. `None` if matching `slots` slots one by one is
    /// cheaper.
    fn make(
        &self,
        filter: &Filter,
        block: &Block,
        index: &Index,
        plan: Option<&Plan>,
        slots: usize,
    ) -> Option<(Selection, usize)> {
        if *filter == Filter::All || filter.lookup_cost() > self.budget_max.min(slots) {
            return None;
        }
        let cost_max = self.budget_max.min(slots / SLOTS_PER_NAME_MIN);
        let filter_cost = Selection::filter_cost(index, filter);
        plan.and_then(|plan| self.make_from_plan(block, index, plan, cost_max.min(filter_cost)))
            .or_else(|| (filter_cost <= cost_max).then(|| (Selection::of_filter(index, filter), filter_cost)))
    }

    fn make_from_plan(
        &self,
        block: &Block,
        index: &Index,
        plan: &Plan,
        cost_max: usize,
    ) -> Option<(Selection, usize)> {
        let (subjects, sequences) = (self.query.subjects, block.meta.base..=block.meta.last);
        let lookups = plan.subjects(subjects, &sequences).take(cost_max / LOOKUP_COST + 1).count();
        let mut cost = lookups * LOOKUP_COST;
        if cost > cost_max {
            return None;
        }
        let (mut selection, mut name) = (Selection::default(), Vec::new());
        for id in plan.subjects(subjects, &sequences) {
            selection.insert_subject(index, subjects.read_name(id, &mut name));
        }
        for slot in plan.points(subjects, &sequences).filter_map(|sequence| index.find(sequence)) {
            selection.insert(index, index.subject_id(slot));
            cost += 1;
        }
        Some((selection, cost))
    }
}

pub(super) fn length(range: &RangeInclusive<u64>) -> usize {
    let length = range.end().checked_sub(*range.start()).map_or(0, |distance| distance.saturating_add(1));
    usize::try_from(length).unwrap_or(usize::MAX)
}
