//! Filtered queries on a memory stream.
//!
//! The subjects' sequence lists are faster if few subjects match, and a scan if many do. A query alternates
//! between both with a growing budget, so it never costs much more than the faster way.

use std::ops::RangeInclusive;
use std::task::{Poll, ready};

use super::MemoryStore;
use super::page::Slot;
use crate::stream::meter::Pause;
use crate::stream::plan::{Plan, Request};
use crate::stream::sums::Rules;
use crate::stream::{Count, EXAMINED_PER_MATCH, Filter, Matches, STEPS_PER_PLAN, SubjectId};

/// The budget of the first turn, in messages or subjects.
const FIRST_TURN: usize = 64;
/// The factor by which the budget grows.
const TURN_GROWTH: usize = 4;

/// The subjects that a filter selects.
enum Scope<'a> {
    /// Every message.
    All,
    /// At most one subject.
    One(Option<SubjectId>),
    /// These distinct subjects.
    Some(Vec<SubjectId>),
    /// The subjects that match.
    Matching(&'a Filter),
}

impl MemoryStore {
    fn scope<'a>(&self, filter: &'a Filter) -> Scope<'a> {
        let Filter::Any(patterns) = filter else { return Scope::All };
        if patterns.is_indexed() {
            return Scope::Matching(filter);
        }
        if patterns.iter().any(|pattern| subject::has_wildcard(pattern)) {
            let all = self.subjects.index().matches_all(filter);
            return if all { Scope::All } else { Scope::Matching(filter) };
        }
        if let [one] = &patterns[..] {
            return Scope::One(self.subjects.index().id(one));
        }
        let mut ids: Vec<_> =
            patterns.iter().filter_map(|literal| self.subjects.index().id(literal)).collect();
        ids.sort_unstable();
        ids.dedup();
        Scope::Some(ids)
    }

    /// The first match at or after `from`.
    pub(super) fn next_sequence(&self, filter: &Filter, from: &mut u64, pause: Pause) -> Poll<Option<u64>> {
        let next = |id: SubjectId| self.subjects.next(id, *from);
        Poll::Ready(match self.scope(filter) {
            Scope::All => self.pages.scan(*from..=self.last_sequence).next().map(|(sequence, _)| sequence),
            Scope::One(id) => id.and_then(next),
            Scope::Some(ids) => ids.into_iter().filter_map(next).min(),
            Scope::Matching(filter) => ready!(self.next_matching(filter, from, pause)),
        })
    }

    /// Alternates between scanning and asking the planner, which lets a reader's calls share one plan.
    fn next_matching(&self, filter: &Filter, from: &mut u64, pause: Pause) -> Poll<Option<u64>> {
        let (last_sequence, mut turn) = (self.last_sequence, FIRST_TURN.max(filter.lookup_cost()));
        loop {
            let mut scan = self.pages.scan(*from..=last_sequence);
            if let Some(found) = first_match(filter, scan.by_ref().take(turn)) {
                return Poll::Ready(Some(found));
            }
            let Some((rest, _)) = scan.next() else { return Poll::Ready(None) };
            *from = rest;
            self.meter.charge(turn);
            let budget_max = usize::try_from(last_sequence - rest).unwrap_or(usize::MAX);
            let request = Request { filter, through: rest, last_sequence, scan_cost: turn, budget_max };
            let plan = self.planner.borrow_mut().plan(self.subjects.index(), request);
            turn = turn.saturating_mul(TURN_GROWTH);
            if let Some(plan) = plan.filter(|plan| plan.subjects_max() <= turn) {
                match self.next_planned(&plan, rest) {
                    None => *from = plan.through + 1,
                    found => return Poll::Ready(found),
                }
            }
            if self.meter.pauses(pause) {
                return Poll::Pending;
            }
            turn = turn.min(self.meter.until(pause));
        }
    }

    /// The first match from `from` up to the end of the plan.
    fn next_planned(&self, plan: &Plan, from: u64) -> Option<u64> {
        let (index, range) = (self.subjects.index(), from..=plan.through);
        let point = plan.points(index, &range).find(|sequence| self.pages.get(*sequence).is_some());
        let range = from..=point.unwrap_or(plan.through);
        let others = plan.subjects(index, &range).filter_map(|id| self.subjects.next(id, from));
        others.filter(|sequence| range.contains(sequence)).chain(point).min()
    }

    /// The last match at or before `up_to`.
    pub(super) fn last_sequence_of(&self, filter: &Filter, up_to: u64) -> Option<u64> {
        let last = |id: SubjectId| self.subjects.previous(id, up_to);
        match self.scope(filter) {
            Scope::All => self.pages.scan_back(up_to, 0).next().map(|(sequence, _)| sequence),
            Scope::One(id) => id.and_then(last),
            Scope::Some(ids) => ids.into_iter().filter_map(last).max(),
            Scope::Matching(filter) => self.last_matching(filter, up_to),
        }
    }

    /// Alternates between scanning backwards and asking the subject index.
    fn last_matching(&self, filter: &Filter, up_to: u64) -> Option<u64> {
        let mut scan = self.pages.scan_back(up_to, 0).peekable();
        let mut turn = FIRST_TURN.max(filter.lookup_cost());
        loop {
            if let Some(found) = first_match(filter, scan.by_ref().take(turn)) {
                return Some(found);
            }
            scan.peek()?;
            let mut newest = None;
            let cost = self.subjects.index().for_each_id_within(filter, turn, &mut |id, _| {
                newest = newest.max(self.subjects.previous(id, up_to));
                true
            });
            if cost.is_some() {
                return newest;
            }
            turn = turn.saturating_mul(TURN_GROWTH);
        }
    }

    pub(super) fn count_up_to(
        &self,
        filter: &Filter,
        count: &mut Count,
        last: u64,
        pause: Pause,
    ) -> Poll<()> {
        let range = count.through.saturating_add(1)..=last;
        let of_subject = |id: SubjectId| self.subjects.count(id, &range);
        let messages = match self.scope(filter) {
            _ if range.is_empty() => 0,
            Scope::All => self.count_all(&range),
            Scope::One(id) => id.map_or(0, of_subject),
            Scope::Some(ids) => ids.into_iter().map(of_subject).sum(),
            Scope::Matching(filter) => match ready!(self.count_from_totals(filter, count, last, pause)) {
                Some(messages) => messages,
                None => ready!(self.count_pages(filter, count, last, pause).map(|()| 0)),
            },
        };
        count.complete(messages, last);
        Poll::Ready(())
    }

    /// Counts subject by subject, if that is cheaper than a scan.
    fn count_from_totals(
        &self,
        filter: &Filter,
        count: &mut Count,
        last: u64,
        pause: Pause,
    ) -> Poll<Option<u64>> {
        let first = count.through + 1;
        let messages = self.count_all(&(first..=last));
        if count.needs_scan || messages < filter.lookup_cost() as u64 {
            return Poll::Ready(None);
        }
        // A sum that pauses has to include the messages that arrive meanwhile.
        let end = if pause == Pause::Never { last } else { u64::MAX };
        let inside = &|id, _| Some(self.subjects.count(id, &(first..=end)));
        // A subject costs about as much as two messages, so giving up and scanning costs two scans. With no more
        // subjects than messages, finishing the sum is never worse.
        let has_few_subjects = self.subjects.index().len() as u64 <= messages;
        let budget = if has_few_subjects { usize::MAX } else { messages as usize / 2 };
        let rules = Rules { budget, wants_all: false, inside };
        let totals =
            ready!(self.sums.advance((self.subjects.index(), &self.meter), (filter, count), &rules, pause));
        let later = self
            .pages
            .scan(last..=end)
            .filter(|(at, slot)| *at > last && filter.matches(slot.subject_bytes()));
        Poll::Ready(totals.and_then(|own| own.after).map(|after| after - later.count() as u64))
    }

    fn count_pages(&self, filter: &Filter, count: &mut Count, last: u64, pause: Pause) -> Poll<()> {
        count.needs_scan = true;
        for (sequence, slot) in self.pages.scan(count.through + 1..=last) {
            (count.messages, count.through) =
                (count.messages + u64::from(filter.matches(slot.subject_bytes())), sequence);
            self.meter.charge(1);
            if self.meter.pauses(pause) {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    /// The number of messages in a range. For a long one, it subtracts those outside.
    fn count_all(&self, range: &RangeInclusive<u64>) -> u64 {
        let (start, end) = (*range.start(), *range.end());
        if end < self.last_sequence {
            return self.pages.count(start..=end);
        }
        let first = self.first_sequence();
        if start <= first {
            self.pages.messages()
        } else if start - first < self.last_sequence.saturating_sub(start) {
            self.pages.messages() - self.pages.count(first..=start - 1)
        } else {
            self.pages.count(start..=self.last_sequence)
        }
    }

    /// The newest message at or before `up_to` of each matching subject, ascending. `None` if there are more
    /// than `max`.
    pub(super) fn last_of_each(&self, filter: &Filter, up_to: u64, max: usize) -> Option<Vec<u64>> {
        let mut found = Vec::new();
        let mut take = |id: SubjectId| {
            found.extend(self.subjects.previous(id, up_to));
            found.len() <= max
        };
        match self.scope(filter) {
            Scope::All => self.subjects.index().for_each_unordered(&mut |id, _| take(id)),
            Scope::One(id) => _ = id.map(take),
            Scope::Some(ids) => _ = ids.into_iter().all(take),
            Scope::Matching(filter) => self.subjects.index().for_each_id(filter, &mut |id, _| take(id)),
        }
        if found.len() > max {
            return None;
        }
        found.sort_unstable();
        Some(found)
    }

    /// One step of a search in a range that is not empty, if a plan can answer it within the step's budget.
    pub(super) fn search_subjects(
        &self,
        filter: &Filter,
        range: &RangeInclusive<u64>,
        max: usize,
    ) -> Option<Matches> {
        if *filter == Filter::All {
            return None;
        }
        let (index, last_sequence) = (self.subjects.index(), self.last_sequence);
        let (from, mut to) = (*range.start(), last_sequence.min(*range.end()));
        let mut work = max.saturating_mul(EXAMINED_PER_MATCH);
        let length = usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
        let budget_max = work.saturating_mul(STEPS_PER_PLAN).min(length);
        let request = Request { filter, through: to, last_sequence, scan_cost: work, budget_max };
        let plan = self.planner.borrow_mut().plan(index, request)?;
        // One more than `max` shows where the next step starts.
        let wanted = max.saturating_add(1);
        let range = from..=to;
        let points = plan.points(index, &range).filter(|sequence| self.pages.get(*sequence).is_some());
        let mut sequences: Vec<u64> = points.take(wanted).collect();
        for id in plan.subjects(index, &range) {
            if sequences.len() / 2 >= wanted {
                to = *sequences.select_nth_unstable(max).1;
                sequences.truncate(wanted);
            }
            let before = sequences.len();
            let own =
                std::iter::successors(self.subjects.next(id, from), |at| self.subjects.next(id, at + 1));
            sequences.extend(own.take_while(|sequence| *sequence <= to).take(wanted));
            work = work.checked_sub(1 + sequences.len() - before)?;
        }
        sequences.sort_unstable();
        let next = sequences.get(max).copied();
        sequences.truncate(max);
        Some(Matches { sequences, next })
    }

    /// One step of a search that examines the messages in order.
    pub(super) fn search_pages(&self, filter: &Filter, range: RangeInclusive<u64>, max: usize) -> Matches {
        let mut sequences = Vec::new();
        for (examined, (sequence, slot)) in self.pages.scan(range).enumerate() {
            if sequences.len() == max || examined / EXAMINED_PER_MATCH == max {
                return Matches { sequences, next: Some(sequence) };
            }
            if filter.matches(slot.subject_bytes()) {
                sequences.push(sequence);
            }
        }
        Matches { sequences, next: None }
    }
}

fn first_match<'a>(filter: &Filter, mut scan: impl Iterator<Item = (u64, &'a Slot)>) -> Option<u64> {
    scan.find(|(_, slot)| filter.matches(slot.subject_bytes())).map(|(sequence, _)| sequence)
}
