//! Finds the last message of a filter or of each subject, and the first one at a time.

use std::ops::RangeInclusive;

use super::Query;
use super::lookup::Wanted;
use super::select::{Selection, Walk};
use super::selector::Selector;
use crate::Timestamp;
use crate::stream::file::blocks::list::End;
use crate::stream::subjects::stale::{bound, is_stale};
use crate::stream::{Error, Filter, SubjectId, SubjectState};

/// Messages that are examined before a search is planned. That is enough for a filter that matches many.
pub(super) const WALK_STEPS: usize = 128;
/// The most subjects that the search for one message looks up in the runs.
pub(super) const RUN_SUBJECTS_MAX: usize = 512;
/// The index of a block is read for the last messages of more subjects than this. Fewer are looked up in the runs.
const SEPARATE_LOOKUPS_MAX: usize = 1024;

/// The only pattern of a filter, if it is a literal.
pub(super) fn literal(filter: &Filter) -> Option<&[u8]> {
    match filter {
        Filter::Any(patterns) => match &patterns[..] {
            [one] if !subject::has_wildcard(one) => Some(one),
            _ => None,
        },
        Filter::All => None,
    }
}

impl Query<'_> {
    pub(crate) fn last_sequence_of(&self, filter: &Filter, up_to: u64) -> Result<Option<u64>, Error> {
        if let Some(literal) = literal(filter) {
            let Some(state) = self.subjects.get(literal) else { return Ok(None) };
            if !is_stale(state.last) && state.last <= up_to {
                return Ok(Some(state.last));
            }
            return self.find(
                Wanted::Literal(literal),
                bound(state.first)..=bound(state.last).min(up_to),
                End::Last,
            );
        }
        let range = match self.blocks.walk_down(filter, up_to, WALK_STEPS)? {
            Walk::Found(sequence) => return Ok(Some(sequence)),
            Walk::End => return Ok(None),
            Walk::Exhausted(sequence) => 0..=sequence.saturating_sub(1),
        };
        if let Some(known) = self.last_from_counters(filter, up_to) {
            return Ok(known);
        }
        self.find(Wanted::Matching(filter, RUN_SUBJECTS_MAX), range, End::Last)
    }

    /// The first or last match in a range.
    fn find(&self, wanted: Wanted<'_>, range: RangeInclusive<u64>, end: End) -> Result<Option<u64>, Error> {
        let mut selector = Selector::new(*self, wanted, range, usize::MAX);
        while let Some(at) = selector.next_block(end) {
            if let Some(found) = selector.select(at)?.end(self.blocks, at, end) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The last match up to a sequence, if the counters of a few subjects give it without reading a block.
    fn last_from_counters(&self, filter: &Filter, up_to: u64) -> Option<Option<u64>> {
        let (mut newest, mut is_exact) = (None, filter.lookup_cost() <= WALK_STEPS);
        if is_exact {
            self.subjects.for_each_id_within(filter, WALK_STEPS, &mut |_, state| {
                newest = newest.max(Some(state.last));
                is_exact = !is_stale(state.last) && state.last <= up_to;
                is_exact
            })?;
        }
        is_exact.then_some(newest)
    }

    pub(crate) fn last_of_each(
        &self,
        filter: &Filter,
        up_to: u64,
        max: usize,
    ) -> Result<Option<Vec<u64>>, Error> {
        let (mut found, mut unknown, mut certain) = (Vec::new(), Vec::new(), 0usize);
        self.subjects.for_each_id(filter, &mut |id, state| {
            if bound(state.first) > up_to {
                return true;
            }
            if !is_stale(state.last) && state.last <= up_to {
                found.push(state.last);
            } else {
                certain += usize::from(!is_stale(state.first));
                unknown.push((id, state));
            }
            found.len() + certain <= max
        });
        if found.len() + certain > max {
            return Ok(None);
        }
        self.newest_of(unknown, up_to, &mut found)?;
        if found.len() > max {
            return Ok(None);
        }
        found.sort_unstable();
        Ok(Some(found))
    }

    pub(crate) fn last_of_each_from(
        &self,
        filter: &Filter,
        up_to: u64,
        start: &[u8],
        proceed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<u64>, Error> {
        let (mut found, mut unknown) = (Vec::new(), Vec::new());
        self.subjects.for_each_from(filter, start, proceed, |id| {
            let state = self.subjects.state(id);
            if !is_stale(state.last) && state.last <= up_to {
                found.push(state.last);
            } else if bound(state.first) <= up_to {
                unknown.push((id, state));
            }
        });
        self.newest_of(unknown, up_to, &mut found)?;
        Ok(found)
    }

    /// Adds the newest message up to a sequence of each of these subjects that has one. Reads each block's
    /// index at most once, and only if the block lies within the bounds of a subject that is still missing.
    fn newest_of(
        &self,
        mut subjects: Vec<(SubjectId, SubjectState)>,
        up_to: u64,
        found: &mut Vec<u64>,
    ) -> Result<(), Error> {
        subjects.sort_unstable_by_key(|(_, state)| bound(state.last));
        let (mut active, mut name) = (Vec::new(), Vec::new());
        let mut rest = 0..self.blocks.list.count_up_to(up_to);
        loop {
            if active.is_empty() {
                let Some((_, newest)) = subjects.last() else { break };
                rest.end = rest.end.min(self.blocks.list.count_up_to(bound(newest.last)));
            }
            let Some(at) = rest.rfind(|at| self.blocks.list[*at].live > 0) else { break };
            let block = &self.blocks.list[at];
            let earlier = subjects.partition_point(|(_, state)| bound(state.last) < block.meta.base);
            active.extend(subjects.drain(earlier..));
            active.retain(|(_, state)| bound(state.first) <= block.meta.last);
            if active.len() <= SEPARATE_LOOKUPS_MAX
                && block.member().is_some()
                && !self.blocks.has_index(block)
            {
                for (id, state) in active.drain(..) {
                    let range = bound(state.first)..=block.meta.last.min(up_to);
                    let wanted = Wanted::Literal(self.subjects.read_name(id, &mut name));
                    found.extend(self.find(wanted, range, End::Last)?);
                }
            }
            if active.is_empty() {
                continue;
            }
            let index = self.blocks.index(at)?;
            active.retain(|(id, _)| {
                let selection = Selection::of_subject(&index, self.subjects.read_name(*id, &mut name));
                let slot = selection.last(block, &index, 0..index.slots_to(up_to));
                found.extend(slot.map(|slot| index.sequence(slot)));
                slot.is_none()
            });
        }
        Ok(())
    }

    pub(crate) fn first_at(&self, time: Timestamp) -> Result<u64, Error> {
        for at in self.blocks.list.find_all(|own| own.live > 0 && own.newest >= time) {
            let block = &self.blocks.list[at];
            let layout = self.blocks.layout(at)?;
            for (number, chunk) in layout.chunks.iter().enumerate().filter(|(_, chunk)| chunk.newest >= time)
            {
                let slots = layout.chunk_slots(number as u32);
                let mut slot = chunk.slot;
                self.blocks.expect_scan(block, &layout, number as u32);
                while let Some(live) = block.live_from(slot).filter(|live| *live < slots.end) {
                    let record = self.blocks.record(at, &layout, live)?;
                    if record.is_some_and(|(_, parts)| parts.timestamp >= time) {
                        return Ok(layout.sequence(live));
                    }
                    slot = live + 1;
                }
            }
        }
        Ok(self.last_sequence.saturating_add(1))
    }

    /// The counters of a subject with its stale bounds resolved.
    pub(crate) fn exact_state(&self, literal: &[u8], state: SubjectState) -> SubjectState {
        let SubjectState { mut first, mut last, messages } = state;
        // If the disk cannot be read, the bound is the best answer.
        if is_stale(first) {
            let found =
                self.find(Wanted::Literal(literal), bound(first)..=bound(last), End::First).ok().flatten();
            self.caches.resolved_first.set(found);
            first = found.unwrap_or_else(|| bound(first));
        }
        if is_stale(last) {
            let found = self.find(Wanted::Literal(literal), first..=bound(last), End::Last);
            last = found.ok().flatten().unwrap_or_else(|| bound(last));
        }
        SubjectState { first, last, messages }
    }
}
