//! Counts the messages of a filter in a range of sequences.
//!
//! The subject index answers for each subject that lies wholly inside or outside the range. Blocks are read
//! only for subjects that cross an end of it, or if the range has fewer messages than the filter has
//! subjects.

use std::ops::RangeInclusive;

use super::FileStore;
use super::selector::{Selector, length};
use crate::stream::subjects::stale::{bound, is_stale};
use crate::stream::{Error, Filter};

/// The subject index may always be asked about this many subjects.
const BUDGET_MIN: usize = 16;
/// Looking so many subjects up in the runs costs less than the index of one block.
const RUN_SUBJECTS_PER_BLOCK: usize = 512;
/// This limits the memory of a count.
const RUN_SUBJECTS_MAX: usize = 16 << 10;

/// Messages of the matching subjects, by their place relative to a range.
#[derive(Debug, Default)]
struct Totals {
    all: u64,
    /// Those known to be in the range.
    inside: u64,
    /// Whether the counters leave the place of any message open.
    is_uncertain: bool,
}

impl FileStore {
    pub(super) fn count_in(&self, filter: &Filter, range: RangeInclusive<u64>) -> Result<u64, Error> {
        let range = *range.start()..=self.last_sequence.min(*range.end());
        if range.is_empty() {
            return Ok(0);
        }
        let budget = length(&range).max(BUDGET_MIN);
        if filter.lookup_cost() > budget {
            return self.count_blocks(filter, range);
        }
        if self.subjects.matches_all(filter) {
            return self.count_shorter_side(&Filter::All, range, self.messages);
        }
        match self.totals(filter, &range, budget) {
            Some(Totals { inside, is_uncertain: false, .. }) => Ok(inside),
            Some(Totals { all, .. }) => self.count_shorter_side(filter, range, all),
            None => self.count_blocks(filter, range),
        }
    }

    /// Sums the counters of the matching subjects, unless that exceeds the budget.
    fn totals(&self, filter: &Filter, range: &RangeInclusive<u64>, budget: usize) -> Option<Totals> {
        let mut totals = Totals::default();
        self.subjects.for_each_id_within(filter, budget, &mut |_, state| {
            let (first, last) = (bound(state.first), bound(state.last));
            totals.all += state.messages;
            if range.contains(&first) && range.contains(&last) {
                totals.inside += state.messages;
            } else if state.messages == 2 && !is_stale(state.first) && !is_stale(state.last) {
                totals.inside += u64::from(range.contains(&first) || range.contains(&last));
            } else {
                totals.is_uncertain |= first <= *range.end() && *range.start() <= last;
            }
            true
        })?;
        Some(totals)
    }

    /// Counts inside the range, or subtracts the rest from `total` if the rest has fewer blocks.
    fn count_shorter_side(
        &self,
        filter: &Filter,
        range: RangeInclusive<u64>,
        total: u64,
    ) -> Result<u64, Error> {
        if self.blocks.positions(&range).len() <= (self.blocks.list.len() / 2).max(1) {
            return self.count_blocks(filter, range);
        }
        let below = range.start().checked_sub(1).map_or(Ok(0), |end| self.count_blocks(filter, 0..=end))?;
        let above = self.count_blocks(filter, range.end() + 1..=u64::MAX)?;
        Ok(total - below - above)
    }

    fn count_blocks(&self, filter: &Filter, range: RangeInclusive<u64>) -> Result<u64, Error> {
        let subjects_max = RUN_SUBJECTS_MAX.min(self.blocks.positions(&range).len() * RUN_SUBJECTS_PER_BLOCK);
        let (mut count, mut selector) =
            (0, Selector::new(self, filter, range.clone(), usize::MAX, subjects_max));
        for at in self.blocks.overlapping(&range) {
            let block = &self.blocks.list[at];
            if *filter == Filter::All && range.contains(&block.meta.base) && range.contains(&block.meta.last)
            {
                count += u64::from(block.live);
            } else {
                count += selector.count(at)?;
            }
        }
        Ok(count)
    }
}
