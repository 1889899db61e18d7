//! Counts the messages of a filter in a range of sequences.
//!
//! The subject index answers for each subject that lies wholly inside or outside the range. Blocks are read
//! only for subjects that cross an end of it, or if the range has far fewer messages than the filter has
//! subjects.

use std::ops::RangeInclusive;
use std::task::Poll;

use super::Query;
use super::lookup::Wanted;
use super::selector::{Selector, length};
use crate::stream::file::blocks::list::End;
use crate::stream::meter::{Pause, unpaused};
use crate::stream::subjects::stale::{bound, is_stale};
use crate::stream::sums::{Rules, Totals};
use crate::stream::{Count, Error, Filter, SubjectState};

/// The subject index may always be asked about this many subjects.
const BUDGET_MIN: usize = 16;
/// A message in a block costs as much as so many subjects, because its index is decoded and then matched.
const SUBJECTS_PER_MESSAGE: usize = 2;
/// Looking so many subjects up in the runs costs less than the index of one block.
const RUN_SUBJECTS_PER_BLOCK: usize = 512;
/// This limits the memory of a count.
const RUN_SUBJECTS_MAX: usize = 16 << 10;

impl Query<'_> {
    pub(crate) fn count_up_to(
        &self,
        filter: &Filter,
        count: &mut Count,
        last: u64,
        pause: Pause,
    ) -> Result<Poll<()>, Error> {
        let range = count.through.saturating_add(1)..=self.last_sequence.min(last);
        if !count.needs_scan {
            match self.count_from_totals(filter, count, &range, pause)? {
                Poll::Pending => return Ok(Poll::Pending),
                Poll::Ready(Some(messages)) => {
                    count.complete(messages, last);
                    return Ok(Poll::Ready(()));
                }
                Poll::Ready(None) => count.needs_scan = true,
            }
        }
        Ok(self.count_blocks(filter, count, *range.end(), pause)?.map(|()| count.complete(0, last)))
    }

    /// Counts without the blocks inside the range, if that is cheaper.
    fn count_from_totals(
        &self,
        filter: &Filter,
        count: &mut Count,
        range: &RangeInclusive<u64>,
        pause: Pause,
    ) -> Result<Poll<Option<u64>>, Error> {
        let budget = length(range).saturating_mul(SUBJECTS_PER_MESSAGE).max(BUDGET_MIN);
        if range.is_empty() || filter.lookup_cost() > budget {
            return Ok(Poll::Ready(range.is_empty().then_some(0)));
        }
        if self.subjects.matches_all(filter) {
            return self.count_all(range).map(Some).map(Poll::Ready);
        }
        // A sum that pauses has to include the messages that arrive meanwhile.
        let (first, last) = (*range.start(), *range.end());
        let summed = first..=if pause == Pause::Never { last } else { u64::MAX };
        let inside = self.blocks.positions(&summed).len();
        let outside = self.blocks.list.len() - inside;
        // The blocks outside are counted without a pause, because the total may change during one.
        let wants_all = inside > outside.max(1) && (outside == 0 || pause == Pause::Never);
        let rules = Rules { budget, wants_all, inside: &|_, state| messages_inside(state, &summed) };
        let sums = &self.caches.sums;
        let totals = sums.advance((self.subjects, &self.blocks.meter), (filter, count), &rules, pause);
        let Poll::Ready(Some(Totals { all, after })) = totals else { return Ok(totals.map(|_| None)) };
        let subtract = || {
            let (mut below, mut above) = (Count::after(0), Count::after(last));
            if after.is_none() {
                self.count_blocks(filter, &mut below, first - 1, Pause::Never).map(unpaused)?;
            }
            if last < self.last_sequence && (after.is_none() || last < *summed.end()) {
                self.count_blocks(filter, &mut above, u64::MAX, Pause::Never).map(unpaused)?;
            }
            Ok(Poll::Ready(Some(after.unwrap_or(all).saturating_sub(below.messages + above.messages))))
        };
        // A cold read would repeat all steps of the sum.
        if count.examined > 0 { self.blocks.waiting(subtract) } else { subtract() }
    }

    /// Only the blocks at the two ends can lie partly outside the range.
    fn count_all(&self, range: &RangeInclusive<u64>) -> Result<u64, Error> {
        let (mut count, mut positions) = (0, self.blocks.positions(range));
        for at in [positions.next(), positions.next_back()].into_iter().flatten() {
            let block = &self.blocks.list[at];
            let is_whole = range.contains(&block.meta.base) && range.contains(&block.meta.last);
            count += u64::from(if is_whole || block.live == 0 {
                block.live
            } else {
                let layout = self.blocks.layout_if_sparse(at)?;
                let slot = |sequence| block.slot_from(layout.as_deref(), sequence);
                block.count(slot(*range.start())..slot(range.end().saturating_add(1)))
            });
        }
        Ok(count + self.blocks.list.summary(positions).live)
    }

    fn count_blocks(
        &self,
        filter: &Filter,
        count: &mut Count,
        last: u64,
        pause: Pause,
    ) -> Result<Poll<()>, Error> {
        let range = count.through.saturating_add(1)..=last;
        let subjects_max = RUN_SUBJECTS_MAX.min(self.blocks.positions(&range).len() * RUN_SUBJECTS_PER_BLOCK);
        let mut selector = Selector::new(*self, Wanted::Matching(filter, subjects_max), range, usize::MAX);
        selector.lookup.has_too_many |= count.has_many_subjects;
        let mut is_first = true;
        while let Some(at) = selector.next_block(End::First) {
            if !std::mem::take(&mut is_first) {
                count.through = self.blocks.list[at].meta.base - 1;
                if selector.known_count(at).is_none() && self.blocks.meter.pauses(pause) {
                    return Ok(Poll::Pending);
                }
            }
            let (messages, through) = selector.count(at)?;
            count.has_many_subjects = selector.lookup.has_too_many;
            (count.messages, count.through) = (count.messages + messages, through.min(last));
        }
        Ok(Poll::Ready(()))
    }
}

/// The messages of a subject in a range, if its counters tell.
fn messages_inside(state: SubjectState, range: &RangeInclusive<u64>) -> Option<u64> {
    let (first, last) = (bound(state.first), bound(state.last));
    if range.contains(&first) && range.contains(&last) {
        Some(state.messages)
    } else if state.messages == 2 && !is_stale(state.first) && !is_stale(state.last) {
        Some(u64::from(range.contains(&first) || range.contains(&last)))
    } else {
        (first > *range.end() || last < *range.start()).then_some(0)
    }
}
