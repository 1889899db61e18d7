//! Finds the subjects that match a filter, in byte order.
//!
//! Three techniques avoid reading subjects that do not match:
//!
//! 1. The tokens before a pattern's first wildcard confine it to a range of the order.
//! 2. Within the range, [signatures](super::signature) test the later tokens, a leaf at a time.
//! 3. After a run of misses, a skip scan seeks to the next subject that could match.

use std::cell::OnceCell;
use std::ops::ControlFlow;

use super::order::{Position, Slice};
use super::range::{Candidates, Range, groups};
use super::{SubjectId, SubjectIndex};
use crate::stream::work::{self, Work};
use crate::stream::{Filter, SubjectState};

/// Subjects that are prefetched together.
const PREFETCH: usize = 16;
/// Consecutive misses before a seek. This applies per pattern, because the seek has to consider each of them.
const MISSES_MIN: usize = 16;
/// Seeks that skip nothing double that number, up to this.
const MISSES_MAX: usize = 16 << 10;

/// The callback and the remaining budget of one traversal.
struct Walk<'a> {
    visit: &'a mut dyn FnMut(SubjectId, SubjectState) -> bool,
    budget: usize,
}

/// Why a traversal ended early.
enum Stop {
    Callback,
    /// With the first subject that it has not examined.
    Budget(Vec<u8>),
}

/// How far a traversal got.
#[derive(Debug)]
pub(crate) struct Walked {
    pub examined: usize,
    /// Where it has to continue, if the budget ran out.
    pub next: Option<Vec<u8>>,
}

impl Walk<'_> {
    /// Accounts for one subject, or for the signatures of one leaf, which take about as long.
    #[inline]
    fn spend(&mut self, name: impl FnOnce() -> Vec<u8>) -> ControlFlow<Stop> {
        work::count(Work::Subject);
        match self.budget.checked_sub(1) {
            Some(budget) => {
                self.budget = budget;
                ControlFlow::Continue(())
            }
            None => ControlFlow::Break(Stop::Budget(name())),
        }
    }

    #[inline]
    fn visit(&mut self, id: SubjectId, state: SubjectState) -> ControlFlow<Stop> {
        if (self.visit)(id, state) { ControlFlow::Continue(()) } else { ControlFlow::Break(Stop::Callback) }
    }
}

impl SubjectIndex {
    /// Calls `visit` with the id, name and counters of each matching subject, in byte order, until it returns
    /// false.
    pub fn for_each(&self, filter: &Filter, visit: &mut dyn FnMut(SubjectId, &[u8], SubjectState) -> bool) {
        let mut name = Vec::new();
        self.for_each_id(filter, &mut |id, state| visit(id, self.read_name(id, &mut name), state));
    }

    /// Like [`Self::for_each`], but faster because it does not copy the names.
    pub fn for_each_id(&self, filter: &Filter, visit: &mut dyn FnMut(SubjectId, SubjectState) -> bool) {
        self.for_each_id_within(filter, usize::MAX, visit);
    }

    /// Like [`Self::for_each_id`], but examines at most `budget` subjects, whether they match or not. Returns
    /// how many it examined, or `None` if the budget ran out.
    pub fn for_each_id_within(
        &self,
        filter: &Filter,
        budget: usize,
        visit: &mut dyn FnMut(SubjectId, SubjectState) -> bool,
    ) -> Option<usize> {
        let walked = self.for_each_id_from(filter, b"", budget, visit);
        walked.next.is_none().then_some(walked.examined)
    }

    /// The same for the subjects from `start` on.
    pub(crate) fn for_each_id_from(
        &self,
        filter: &Filter,
        start: &[u8],
        budget: usize,
        visit: &mut dyn FnMut(SubjectId, SubjectState) -> bool,
    ) -> Walked {
        let mut walk = Walk { visit, budget };
        let done = match filter {
            Filter::All => self.walk_all(b"", start, &mut walk),
            Filter::Any(patterns) => groups(&Range::sorted(patterns)).try_for_each(|group| {
                let range = &group[0];
                if range.start < start && (range.is_literal || !start.starts_with(range.start)) {
                    ControlFlow::Continue(())
                } else if range.is_literal {
                    walk.spend(|| range.start.to_vec())?;
                    self.id(range.start)
                        .map_or(ControlFlow::Continue(()), |id| walk.visit(id, self.state(id)))
                } else if range.matches_all {
                    self.walk_all(range.start, start, &mut walk)
                } else {
                    self.walk_matching(group, patterns, start, &mut walk)
                }
            }),
        };
        let next = if let ControlFlow::Break(Stop::Budget(next)) = done { Some(next) } else { None };
        Walked { examined: budget - walk.budget, next }
    }

    /// See [`StreamStore::for_each_subject_from`](crate::stream::StreamStore::for_each_subject_from).
    pub(crate) fn for_each_subject_from(
        &self,
        filter: &Filter,
        start: &[u8],
        budget: usize,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Walked {
        let mut name = Vec::new();
        self.for_each_id_from(filter, start, budget, &mut |id, state| {
            visit(self.read_name(id, &mut name), state.messages)
        })
    }

    fn copy_name(&self, id: SubjectId) -> Vec<u8> {
        let mut name = Vec::new();
        self.append_bytes(id, &mut name);
        name
    }

    /// Calls `visit` with each subject from `start` on, in byte order, and its message count, until it
    /// returns false.
    pub fn for_each_count(&self, start: &[u8], visit: &mut dyn FnMut(&[u8], u64) -> bool) {
        let mut name = Vec::new();
        let mut ids = self.order.slices(self.seek(start), self.order.end()).flat_map(|slice| slice.ids);
        ids.all(|id| visit(self.read_name(*id, &mut name), self.state(*id).messages));
    }

    /// Calls `visit` with each matching subject from `start` on, in byte order. It asks `proceed` before each
    /// subject that it examines, which is at least one per leaf, and stops when that returns false.
    pub(crate) fn for_each_from(
        &self,
        filter: &Filter,
        start: &[u8],
        proceed: &mut dyn FnMut(&[u8]) -> bool,
        mut visit: impl FnMut(SubjectId),
    ) {
        let patterns = match filter {
            Filter::All => &[][..],
            Filter::Any(patterns) => patterns,
        };
        let (mut name, mut misses) = (Vec::new(), 0);
        let (ranges, mut signatures) = (OnceCell::new(), None);
        for slice in self.order.slices(self.seek(start), self.order.end()) {
            // Callers make one call per pattern, so sorting the patterns has to pay for itself.
            if signatures.is_none() && misses > MISSES_MIN * patterns.len() {
                signatures = Some(Candidates::new(self, ranges.get_or_init(|| Range::sorted(patterns))));
            }
            for id in slice.pick(signatures.as_mut().map_or(u128::MAX, |signatures| signatures.of(slice) | 1))
            {
                if !proceed(self.read_name(id, &mut name)) {
                    return;
                }
                if filter.matches(&name) { visit(id) } else { misses += 1 }
            }
        }
    }

    /// Whether every subject matches. May return false where finding out would take long.
    pub fn matches_all(&self, filter: &Filter) -> bool {
        let Filter::Any(patterns) = filter else { return true };
        let (Some(first), Some(last)) = (self.order.at(Position::default()), self.order.last()) else {
            return true;
        };
        let (first, last) = (self.name(first), self.name(last));
        // Subjects between two with the same prefix have that prefix too.
        let mut ranges = patterns.iter().map(|pattern| Range::of(pattern));
        ranges.any(|Range { start, is_literal, matches_all, .. }| {
            !is_literal && matches_all && first.starts_with(start) && last.starts_with(start)
        })
    }

    /// The position after the subjects that start with these whole tokens.
    pub(super) fn end_of(&self, prefix: &[u8]) -> Position {
        after(prefix).map_or_else(|| self.order.end(), |end| self.seek(&end))
    }

    /// Visits every subject that starts with these whole tokens, from `start` on.
    fn walk_all(&self, prefix: &[u8], start: &[u8], walk: &mut Walk<'_>) -> ControlFlow<Stop> {
        let slices = self.order.slices(self.seek(prefix.max(start)), self.end_of(prefix));
        for ids in slices.flat_map(|slice| slice.ids.chunks(PREFETCH)) {
            self.prefetch_ids(ids, false);
            for id in ids {
                walk.spend(|| self.copy_name(*id))?;
                walk.visit(*id, self.state(*id))?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Visits every subject in a group of ranges that matches one of the patterns, from `start` on.
    fn walk_matching(
        &self,
        group: &[Range<'_>],
        patterns: &subject::Patterns,
        start: &[u8],
        walk: &mut Walk<'_>,
    ) -> ControlFlow<Stop> {
        let (range, mut signatures) = (&group[0], Candidates::new(self, group));
        let (mut position, end) = (self.seek(range.start.max(start)), self.end_of(range.start));
        let (mut name, mut candidates) = (Vec::new(), Vec::new());
        let (mut misses, mut misses_max) = (0, MISSES_MIN);
        while let Some(slice @ Slice { ids: [.., last], next, .. }) = self.order.slices(position, end).next()
        {
            walk.spend(|| self.copy_name(slice.ids[0]))?;
            (position, misses) = (next, misses + slice.ids.len());
            candidates.clear();
            candidates.extend(slice.pick(signatures.of(slice)));
            for ids in candidates.chunks(PREFETCH) {
                self.prefetch_ids(ids, true);
                for id in ids {
                    walk.spend(|| self.copy_name(*id))?;
                    if patterns.matches(self.read_name(*id, &mut name)) {
                        misses = 0;
                        walk.visit(*id, self.state(*id))?;
                    }
                }
            }
            // There was no match in this leaf, so its last subject is a miss.
            if misses >= misses_max * group.len() {
                let last = self.read_name(*last, &mut name);
                let nearest = group.iter().filter_map(|range| next_possible(last, range.pattern)).min();
                position = nearest.map_or(end, |nearest| self.seek(&nearest).max(next));
                let has_skipped = !position.is_in_leaf_of(next);
                misses_max = if has_skipped { MISSES_MIN } else { MISSES_MAX.min(misses_max * 2) };
                misses = 0;
            }
        }
        ControlFlow::Continue(())
    }

    /// Loads the counters of several subjects, and their names if asked, so that their cache misses overlap.
    #[inline]
    fn prefetch_ids(&self, ids: &[SubjectId], names: bool) {
        let states = ids.iter().fold(0, |sum, id| sum ^ self.table.state(*id).messages);
        std::hint::black_box(states);
        if names {
            let tails =
                ids.iter().fold(0, |sum, id| sum ^ self.tails.prefetch(self.table.name_ref(*id).tail));
            std::hint::black_box(tails);
        }
    }
}

/// Given a subject that does not match a pattern, a lower bound of the next one that does. `None` if there is
/// none.
fn next_possible(literal: &[u8], pattern: &[u8]) -> Option<Vec<u8>> {
    // The length of the matched tokens with their separators, and whether the last would still match if it
    // were longer.
    let (mut matched, mut open) = (0, false);
    let mut wanted = subject::tokens(pattern).peekable();
    let mut found = subject::tokens(literal);
    while let Some(want) = wanted.next() {
        let Some(token) = found.next() else {
            // The subject is too short. Its children follow, but after longer last tokens whose next byte is
            // below the separator.
            return Some([literal, if open { b"\0" } else { b"." }].concat());
        };
        if want == b"*" || want == b">" || want == token {
            matched += token.len() + 1;
            open = want == b"*";
            continue;
        }
        let target = [&literal[..matched], want].concat();
        if target.as_slice() > literal {
            return Some(target);
        }
        // Longer tokens whose next byte is below the separator sort between a token and its children.
        let longer = [&target[..], b"."].concat();
        if wanted.peek().is_some() && longer.as_slice() > literal {
            return Some(longer);
        }
        return after(&literal[..matched]);
    }
    after(&literal[..matched.min(literal.len())])
}

/// The smallest key above all that start with these tokens, which end in a separator.
fn after(tokens: &[u8]) -> Option<Vec<u8>> {
    let (_, tokens) = tokens.split_last()?;
    Some([tokens, &[b'.' + 1]].concat())
}

#[cfg(test)]
mod tests {
    use super::next_possible;

    fn next(literal: &str, pattern: &str) -> Option<String> {
        next_possible(literal.as_bytes(), pattern.as_bytes()).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn next_possible_is_a_lower_bound_of_the_next_match() {
        let cases = [
            ("a", "a.*", Some("a.")),
            ("a.b", "a.b.>", Some("a.b.")),
            ("a.b.c", "a.*.d", Some("a.b.d")),
            ("a.b.d.e", "a.*.d", Some("a.b.d/")),
            ("a.b.d-e", "a.*.d", Some("a.b/")),
            ("a.b.d-e", "a.*.d.e", Some("a.b.d.")),
            ("a.b.d/e", "a.*.d.e", Some("a.b/")),
            ("b", "a", None),
            ("a", "b", Some("b")),
            ("a.b", "*", Some("a/")),
        ];
        for (literal, pattern, expected) in cases {
            assert_eq!(next(literal, pattern).as_deref(), expected, "{literal} {pattern}");
        }
    }
}
