//! Query plans: where the messages of a filter are, according to the subject index.
//!
//! A query can scan messages, or ask the subject index and go straight to the matches. Which is cheaper is
//! not known beforehand. So a query reports what it spends on scanning, and the [`Planner`] tries the index
//! with that budget. Failed attempts back off geometrically, which keeps the total within a small factor of
//! the cheaper way.
//!
//! Messages are only removed, or appended with higher sequences. A plan therefore stays a superset of the
//! matches up to [`Plan::through`] until the store's sequence is rewound.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::subjects::stale::{bound, is_stale};
use super::{Filter, SubjectId, SubjectIndex};

/// A filter with more points and spans than this has no plan. Its matches are dense enough to scan for.
const ENTRIES_MAX: usize = 32 << 10;
/// Filters that a planner remembers.
const FILTERS_MAX: usize = 64;
/// A plan that costs less than this is rebuilt for each query.
const CACHED_COST_MIN: usize = 64;
/// After a failed attempt, the next one has this many times its budget.
const BUDGET_GROWTH: usize = 4;
/// Subjects change, so the same budget is tried again once scanning has cost this many times as much.
const RETRY_FACTOR: usize = 64;
/// With more matches than this in a block, its index is worth loading.
const EXACT_POINTS_MAX: usize = 16;

/// The sequence and subject of a message.
pub(super) type Point = (u64, SubjectId);

/// A subject whose sequences are known only by their bounds.
#[derive(Debug, Clone, Copy)]
struct Span {
    first: u64,
    last: u64,
    /// The highest `last` of this span and those before it.
    reach: u64,
    id: SubjectId,
}

/// The subjects that matched a filter, sorted by sequence.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The store's last sequence when the plan was built.
    pub through: u64,
    /// The messages of subjects that have only one or two.
    points: Vec<Point>,
    /// The other subjects, sorted by `first`.
    spans: Vec<Span>,
}

impl Plan {
    /// Returns the plan and its cost, unless it exceeds the budget or [`ENTRIES_MAX`].
    fn build(index: &SubjectIndex, filter: &Filter, through: u64, budget: usize) -> Option<(Self, usize)> {
        if filter.lookup_cost() > budget {
            return None;
        }
        let mut plan = Self { through, ..Self::default() };
        let cost = index.for_each_id_within(filter, budget, &mut |id, state| {
            if state.messages > 2 || is_stale(state.first) || is_stale(state.last) {
                plan.spans.push(Span { first: bound(state.first), last: bound(state.last), reach: 0, id });
            } else {
                plan.points
                    .extend([(state.first, id), (state.last, id)].iter().take(state.messages as usize));
            }
            plan.len() <= ENTRIES_MAX
        })?;
        if plan.len() > ENTRIES_MAX {
            return None;
        }
        plan.points.shrink_to_fit();
        plan.spans.shrink_to_fit();
        plan.points.sort_unstable();
        plan.spans.sort_unstable_by_key(|span| span.first);
        let mut reach = 0;
        for span in &mut plan.spans {
            reach = span.last.max(reach);
            span.reach = reach;
        }
        Some((plan, cost))
    }

    fn len(&self) -> usize {
        self.points.len() + self.spans.len()
    }

    fn bytes(&self) -> u64 {
        (self.points.capacity() * size_of::<Point>() + self.spans.capacity() * size_of::<Span>()) as u64
    }

    /// The known sequences in a range, ascending. Some may have been removed.
    pub(super) fn points(
        &self,
        index: &SubjectIndex,
        range: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = u64> {
        self.points_in(index, range).map(|(sequence, _)| sequence)
    }

    /// All matches in a range, if they are few and the subject index proves each of them.
    pub(super) fn exact(&self, index: &SubjectIndex, range: &RangeInclusive<u64>) -> Option<Vec<Point>> {
        if self.subjects(index, range).next().is_some() {
            return None;
        }
        let points = self.points_in(index, range).enumerate();
        points
            .map(|(count, point)| (count < EXACT_POINTS_MAX && is_stored(index, point)).then_some(point))
            .collect()
    }

    fn points_in(&self, index: &SubjectIndex, range: &RangeInclusive<u64>) -> impl Iterator<Item = Point> {
        let start = self.points.partition_point(|(sequence, _)| sequence < range.start());
        let points = self.points[start..].iter().take_while(|(sequence, _)| sequence <= range.end());
        points.filter(|(sequence, id)| overlaps(index, *id, *sequence, *sequence)).copied()
    }

    /// The other matching subjects that may have messages in a range.
    pub(super) fn subjects(
        &self,
        index: &SubjectIndex,
        range: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = SubjectId> {
        let (from, to) = (*range.start(), self.through.min(*range.end()));
        let start = self.spans.partition_point(|span| span.reach < from);
        let spans = self.spans[start..].iter().take_while(move |span| span.first <= to);
        spans.filter(move |span| span.last >= from && overlaps(index, span.id, from, to)).map(|span| span.id)
    }

    /// The most subjects that [`Self::subjects`] returns.
    pub(super) fn subjects_max(&self) -> usize {
        self.spans.len()
    }

    /// Widens a range on both sides, over the sequences that cannot match.
    pub(super) fn gap_around(&self, range: &RangeInclusive<u64>) -> Range<u64> {
        let (first, last) = (*range.start(), *range.end());
        let point = self.points[..self.points.partition_point(|point| point.0 < first)].last();
        let span = self.spans[..self.spans.partition_point(|span| span.first < first)].last();
        let before = point.map(|point| point.0).max(span.map(|span| span.reach));
        let point = self.points.get(self.points.partition_point(|point| point.0 <= last));
        let span = self.spans.get(self.spans.partition_point(|span| span.reach <= last));
        let after = [point.map(|point| point.0), span.map(|span| span.first)].into_iter().flatten();
        let start = if first > self.through { first } else { before.map_or(0, |own| own.saturating_add(1)) };
        start.min(first)..after.fold(self.through.saturating_add(1), u64::min).max(last.saturating_add(1))
    }
}

/// Whether a subject's current bounds overlap `from..=to`. If its id has been reused, the new subject starts
/// after the plan's last sequence, so it does not.
fn overlaps(index: &SubjectIndex, id: SubjectId, from: u64, to: u64) -> bool {
    index.find_state(id).is_some_and(|state| bound(state.first) <= to && from <= bound(state.last))
}

/// Whether the message is known to be the first or last of its subject. A stale bound equals no sequence.
fn is_stored(index: &SubjectIndex, (sequence, id): Point) -> bool {
    index.find_state(id).is_some_and(|state| state.first == sequence || state.last == sequence)
}

/// A query's request for a plan. Costs are counted in subjects or messages examined.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request<'a> {
    pub filter: &'a Filter,
    /// The plan must reach this sequence.
    pub through: u64,
    /// The store's last sequence.
    pub last_sequence: u64,
    /// The cost of the query's next scan if it gets no plan.
    pub scan_cost: usize,
    /// The most that building a plan may cost.
    pub budget_max: usize,
}

#[derive(Debug)]
struct Entry {
    filter: Filter,
    plan: Option<Arc<Plan>>,
    /// The cost of scans since the last attempt, plus that attempt's budget if it failed.
    credit: usize,
    /// The budget of the last attempt if it failed, otherwise zero.
    failed_budget: usize,
}

/// Builds and caches the plans of one store.
#[derive(Debug, Default)]
pub(super) struct Planner {
    /// The most recently used entry is first.
    entries: VecDeque<Entry>,
    /// The messages that the last search took from a plan or a run, in order. A purge removes them next.
    pub searched: Vec<Point>,
    /// The memory of the cached plans.
    pub bytes: u64,
}

impl Planner {
    /// The subject of a message that the last search has found. The message may have been removed since.
    #[inline]
    pub(super) fn subject_of(&self, index: &SubjectIndex, sequence: u64) -> Option<SubjectId> {
        let (_, id) = self.searched[self.searched.binary_search_by_key(&sequence, |point| point.0).ok()?];
        overlaps(index, id, sequence, sequence).then_some(id)
    }

    /// A cached or new plan, or `None` if the query should scan.
    pub(super) fn plan(&mut self, index: &SubjectIndex, request: Request<'_>) -> Option<Arc<Plan>> {
        let Request { filter, through, last_sequence, scan_cost, budget_max } = request;
        let known = self.entries.iter().position(|entry| entry.filter == *filter);
        let new = || Entry { filter: filter.clone(), plan: None, credit: 0, failed_budget: 0 };
        let mut entry = known.and_then(|at| self.entries.remove(at)).unwrap_or_else(new);
        let mut plan = entry.plan.clone().filter(|plan| plan.through >= through);
        if plan.is_none()
            && let Some(budget) = entry.next_budget(scan_cost, budget_max)
        {
            if let Some((built, cost)) = Plan::build(index, filter, last_sequence, budget) {
                plan = Some(Arc::new(built));
                if cost < CACHED_COST_MIN {
                    return plan;
                }
                entry = Entry { plan: plan.clone(), credit: 0, failed_budget: 0, ..entry };
                self.make_room(index, entry.len());
            } else {
                (entry.credit, entry.failed_budget) = (budget, budget);
            }
        }
        self.entries.truncate(FILTERS_MAX - 1);
        self.entries.push_front(entry);
        self.bytes = self.entries.iter().filter_map(|entry| entry.plan.as_deref()).map(Plan::bytes).sum();
        plan
    }

    /// Evicts plans so that all of them together are no larger than the subject index, or than the new one.
    fn make_room(&mut self, index: &SubjectIndex, new: usize) {
        let mut total = new;
        self.entries.retain(|entry| {
            total += entry.len();
            total <= index.len()
        });
    }
}

impl Entry {
    fn len(&self) -> usize {
        self.plan.as_ref().map_or(0, |plan| plan.len())
    }

    /// Credits a scan, and returns the budget of an attempt if one is due.
    fn next_budget(&mut self, scan_cost: usize, budget_max: usize) -> Option<usize> {
        self.credit = self.credit.saturating_add(scan_cost);
        let budget = self.credit.min(budget_max);
        let is_due =
            budget / BUDGET_GROWTH >= self.failed_budget || self.credit / RETRY_FACTOR >= self.failed_budget;
        is_due.then_some(budget)
    }
}
