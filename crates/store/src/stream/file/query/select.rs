//! Selects the slots of one block by subject.

use std::ops::Range;

use crate::stream::file::blocks::Blocks;
use crate::stream::file::blocks::block::Block;
use crate::stream::file::blocks::list::End;
use crate::stream::file::format::bitmap::Bits;
use crate::stream::file::format::index::{Index, UNKNOWN};
use crate::stream::work::{self, Work};
use crate::stream::{Error, Filter};

/// The cost of finding a subject among a block's names, in subjects matched against a filter.
pub(super) const LOOKUP_COST: usize = 4;
/// Slots that are checked against a block's selection for the cost of examining one message.
const SLOTS_PER_EXAMINED: usize = 16;

/// A set of a block's subjects, by their ids in its index.
#[derive(Debug, Clone, Default)]
enum Subjects {
    #[default]
    None,
    One(u32),
    Many(Bits),
    /// Those that match. Each slot is tested when it is reached.
    Matching(Filter),
    /// Also the subjects that could not be read.
    All,
}

/// The slots of a block that have certain subjects. It may include or omit deleted ones.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    subjects: Subjects,
    /// No selected slot lies outside this range.
    bounds: Range<u32>,
    /// The number of selected slots, unless they are tested lazily.
    slots: u32,
}

impl Selection {
    /// A selection that costs nothing to make, and matches the subject of each slot that a search reaches.
    pub(super) fn lazy(filter: &Filter) -> Self {
        let subjects =
            if *filter == Filter::All { Subjects::All } else { Subjects::Matching(filter.clone()) };
        Self { subjects, bounds: 0..u32::MAX, slots: 0 }
    }

    pub(super) fn of_subject(index: &Index, literal: &[u8]) -> Self {
        let mut selection = Self::default();
        selection.insert_subject(index, literal);
        selection
    }

    /// Matches the block's names against the filter.
    pub(super) fn of_filter(index: &Index, filter: &Filter) -> Self {
        let mut selection = Self::default();
        for ids in candidates(index, filter) {
            for id in ids.filter(|id| filter.matches(index.names.get(*id))) {
                selection.insert(index, id);
            }
        }
        selection
    }

    /// The cost of [`Self::of_filter`].
    pub(super) fn filter_cost(index: &Index, filter: &Filter) -> usize {
        candidates(index, filter).map(|ids| LOOKUP_COST + ids.len()).sum()
    }

    pub(super) fn insert_subject(&mut self, index: &Index, literal: &[u8]) {
        work::count(Work::Subject);
        if let Some(id) = index.names.find(literal) {
            self.insert(index, id);
        }
    }

    /// Adds all slots of a subject. The selection must not be lazy.
    pub(super) fn insert(&mut self, index: &Index, id: u32) {
        if id != UNKNOWN && self.mark(id) {
            let span = index.names.span(id);
            self.add_slots(span.first..span.last + 1, span.count);
        }
    }

    /// Returns whether the subject is new.
    fn mark(&mut self, id: u32) -> bool {
        match &mut self.subjects {
            Subjects::None => self.subjects = Subjects::One(id),
            Subjects::One(one) if *one == id => return false,
            Subjects::One(one) => self.subjects = Subjects::Many(Bits::from_iter([*one, id])),
            Subjects::Many(ids) => return ids.insert(id),
            Subjects::Matching(_) | Subjects::All => unreachable!("a lazy selection is never added to"),
        }
        true
    }

    fn add_slots(&mut self, bounds: Range<u32>, slots: u32) {
        let start = if self.slots == 0 { bounds.start } else { self.bounds.start.min(bounds.start) };
        self.bounds = start..self.bounds.end.max(bounds.end);
        self.slots += slots;
    }

    /// Whether each slot that a search passes costs a match against a filter.
    pub(super) fn matches_each_slot(&self) -> bool {
        matches!(self.subjects, Subjects::Matching(_))
    }

    /// The cost of scanning a whole range, in examined messages.
    pub(super) fn scan_cost(&self, range: Range<u32>) -> usize {
        self.clamp(range).len() / if self.matches_each_slot() { 1 } else { SLOTS_PER_EXAMINED }
    }

    /// The part of a range that a search has to scan.
    pub(super) fn clamp(&self, range: Range<u32>) -> Range<u32> {
        let end = range.end.min(self.bounds.end);
        range.start.max(self.bounds.start).min(end)..end
    }

    /// The sequence of the first or last selected live slot in a range.
    pub(super) fn find(&self, block: &Block, index: &Index, range: Range<u32>, end: End) -> Option<u64> {
        let slot = match end {
            End::First => self.first(block, index, range),
            End::Last => self.last(block, index, range),
        };
        slot.map(|slot| index.sequence(slot))
    }

    /// The first selected live slot in a range.
    pub(super) fn first(&self, block: &Block, index: &Index, range: Range<u32>) -> Option<u32> {
        let Range { start: mut slot, end } = self.clamp(range);
        loop {
            slot = block.live_from(slot).filter(|slot| *slot < end)?;
            let ids = &index.subject_ids()[slot as usize..end as usize];
            slot += match &self.subjects {
                Subjects::One(one) => ids.iter().position(|id| id == one)?,
                Subjects::Many(marked) => ids.iter().position(|id| marked.contains(*id))?,
                _ => (slot..end).position(|slot| self.has(block, index, slot))?,
            } as u32;
            if !block.dead.contains(slot) {
                return Some(slot);
            }
        }
    }

    /// The last selected live slot in a range.
    pub(super) fn last(&self, block: &Block, index: &Index, range: Range<u32>) -> Option<u32> {
        self.clamp(range).rfind(|slot| self.has(block, index, *slot))
    }

    /// The number of selected live slots in a range.
    pub(super) fn count(&self, block: &Block, index: &Index, range: Range<u32>) -> u64 {
        let range = self.clamp(range);
        u64::from(match self.subjects {
            Subjects::All => block.count(range),
            _ if range == self.bounds && block.dead.is_clear() => self.slots,
            _ => range.filter(|slot| self.has(block, index, *slot)).count() as u32,
        })
    }

    /// Whether a slot is selected and live.
    #[inline]
    fn has(&self, block: &Block, index: &Index, slot: u32) -> bool {
        let is_live = || !block.dead.contains(slot);
        match &self.subjects {
            Subjects::None => false,
            Subjects::One(one) => *one == index.subject_id(slot) && is_live(),
            Subjects::Many(ids) => ids.contains(index.subject_id(slot)) && is_live(),
            Subjects::Matching(filter) => is_live() && matches(filter, index.subject(slot)),
            Subjects::All => is_live(),
        }
    }
}

/// An unreadable subject matches only [`Filter::All`].
fn matches(filter: &Filter, subject: Option<&[u8]>) -> bool {
    subject.map_or(*filter == Filter::All, |subject| filter.matches(subject))
}

/// Ranges of ids that include every name that matches.
fn candidates<'a>(index: &'a Index, filter: &'a Filter) -> impl Iterator<Item = Range<u32>> + 'a {
    let names = &index.names;
    let patterns = match filter {
        Filter::Any(patterns) if patterns.len() * LOOKUP_COST <= names.len() as usize => &patterns[..],
        _ => &[],
    };
    let of_patterns = patterns.iter().map(|pattern| {
        if subject::has_wildcard(pattern) {
            names.starting_with(literal_prefix(pattern))
        } else {
            names.find(pattern).map_or(0..0, |id| id..id + 1)
        }
    });
    let mut ranges: Vec<Range<u32>> = of_patterns.collect();
    if ranges.is_empty() {
        ranges.push(0..names.len());
    }
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|later, earlier| {
        let overlaps = later.start <= earlier.end;
        earlier.end = if overlaps { earlier.end.max(later.end) } else { earlier.end };
        overlaps
    });
    ranges.into_iter()
}

/// The tokens of a pattern before its first wildcard, which every matching subject starts with.
fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let mut length = 0;
    for token in subject::tokens(pattern) {
        if token == b"*" || token == b">" {
            break;
        }
        length += token.len() + 1;
    }
    // A literal ends without the separator.
    &pattern[..length.min(pattern.len())]
}

/// The result of a short scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Walk {
    Found(u64),
    /// The steps were used up at this sequence without a match.
    Exhausted(u64),
    End,
}

impl Blocks {
    /// Examines up to `steps` messages from a sequence upwards, as far as their indexes are loaded.
    pub(super) fn walk_up(&self, filter: &Filter, from: u64, steps: usize) -> Result<Walk, Error> {
        let mut left = steps;
        for at in self.position_from(from)..self.list.len() {
            let block = &self.list[at];
            if block.live == 0 {
                continue;
            }
            if !self.has_index(block) {
                return Ok(Walk::Exhausted(from.max(block.meta.base).saturating_sub(1)));
            }
            let index = self.index(at)?;
            let mut slot = index.slot_from(from);
            while let Some(live) = block.live_from(slot) {
                if matches(filter, index.subject(live)) {
                    return Ok(Walk::Found(index.sequence(live)));
                }
                left -= 1;
                if left == 0 {
                    return Ok(Walk::Exhausted(index.sequence(live)));
                }
                slot = live + 1;
            }
        }
        Ok(Walk::End)
    }

    /// Examines up to `steps` messages from a sequence downwards.
    pub(super) fn walk_down(&self, filter: &Filter, from: u64, steps: usize) -> Result<Walk, Error> {
        let mut left = steps;
        let Some(start) = self.position(from) else { return Ok(Walk::End) };
        for at in (0..=start).rev().filter(|at| self.list[*at].live > 0) {
            let (block, index) = (&self.list[at], self.index(at)?);
            let mut end = index.slots_to(from);
            while let Some(live) = end.checked_sub(1).and_then(|slot| block.live_to(slot)) {
                if matches(filter, index.subject(live)) {
                    return Ok(Walk::Found(index.sequence(live)));
                }
                left -= 1;
                if left == 0 {
                    return Ok(Walk::Exhausted(index.sequence(live)));
                }
                end = live;
            }
        }
        Ok(Walk::End)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_literal_prefix_ends_at_the_first_wildcard() {
        for (pattern, start) in
            [("a.b.*", "a.b."), ("*.b", ""), ("a.>", "a."), (">", ""), ("a*.b.*", "a*.b."), ("a.b", "a.b")]
        {
            assert_eq!(literal_prefix(pattern.as_bytes()), start.as_bytes(), "{pattern}");
        }
    }
}
