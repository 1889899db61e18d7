//! Searches for matching messages in steps of bounded work. It reads indexes only.

use std::ops::RangeInclusive;

use super::FileStore;
use super::counters::bound;
use super::select::{Query, Selection};
use crate::stream::{EXAMINED_PER_MATCH, Error, Filter, Matches};

/// The cost of loading a block's index, in examined messages.
const BLOCK_COST: usize = 2048;
/// Slots that are checked against a block's selection for the cost of examining one message.
const SLOTS_PER_EXAMINED: usize = 16;

impl FileStore {
    /// Shrinks the range to the messages of the matching subjects, if `max` index lookups find them all.
    pub(super) fn narrow_range(
        &self,
        filter: &Filter,
        range: RangeInclusive<u64>,
        max: usize,
    ) -> RangeInclusive<u64> {
        let (mut first, mut last) = (u64::MAX, 0);
        let is_complete = *filter != Filter::All
            && filter.lookup_cost() <= max
            && self.subjects.for_each_id_within(filter, max, &mut |_, state| {
                (first, last) = (first.min(bound(state.first)), last.max(bound(state.last)));
                true
            });
        if is_complete { first.max(*range.start())..=last.min(*range.end()) } else { range }
    }

    pub(super) fn search_blocks(
        &self,
        filter: &Filter,
        range: RangeInclusive<u64>,
        max: usize,
    ) -> Result<Matches, Error> {
        let (from, to) = range.into_inner();
        let (query, mut sequences) = (Query::Filter(filter), Vec::new());
        let mut work = max.saturating_mul(EXAMINED_PER_MATCH);
        // Selecting by a wildcard examines every subject of the block.
        let has_wildcard =
            matches!(filter, Filter::Any(all) if all.iter().any(|pattern| subject::has_wildcard(pattern)));
        for at in self.blocks.position_from(from)..self.blocks.list.len() {
            let block = &self.blocks.list[at];
            let start = from.max(block.facts.base);
            if start > to {
                break;
            }
            if block.live == 0 || block.facts.last < from {
                continue;
            }
            if work == 0 {
                return Ok(Matches { sequences, next: Some(start) });
            }
            let index = self.blocks.index(at)?;
            let slots = index.slot_from(from)..index.slots_to(to);
            let selection_cost = if has_wildcard { index.names.len() as usize } else { filter.lookup_cost() };
            let selection = (selection_cost <= work).then(|| self.blocks.selection(at, &index, query));
            let candidates = selection.as_deref().unwrap_or(&Selection::All);
            let mut next = slots.start;
            while let Some(slot) = candidates.first(block, &index, next..slots.end) {
                if work == 0 || sequences.len() == max {
                    return Ok(Matches { sequences, next: Some(index.sequence(slot)) });
                }
                if selection.is_some() || query.matches(index.subject(slot)) {
                    sequences.push(index.sequence(slot));
                }
                (next, work) = (slot + 1, work - 1);
            }
            let scanned = if *candidates == Selection::Nothing { 0 } else { slots.len() };
            work = work.saturating_sub(BLOCK_COST + selection_cost + scanned / SLOTS_PER_EXAMINED);
        }
        Ok(Matches { sequences, next: None })
    }
}
