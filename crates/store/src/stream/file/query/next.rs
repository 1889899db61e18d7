//! Finds a reader's next message, and fills its [`Lookahead`].

use std::task::Poll;

use super::Query;
use super::find::{RUN_SUBJECTS_MAX, WALK_STEPS, literal};
use super::lookup::Wanted;
use super::select::Walk;
use super::selector::{Found, Selected, Selector};
use crate::stream::file::blocks::list::End;
use crate::stream::lookahead::{Known, Lookahead, Next};
use crate::stream::meter::Pause;
use crate::stream::subjects::stale::{bound, is_stale};
use crate::stream::{Error, Filter, Message};

impl Query<'_> {
    pub(crate) fn next_message(
        &self,
        filter: &Filter,
        from: &mut u64,
        mut lookahead: Option<&mut Lookahead>,
        pause: Pause,
    ) -> Result<Poll<Option<Message>>, Error> {
        if *filter == Filter::All {
            return self.blocks.next_message(*from).map(Poll::Ready);
        }
        loop {
            let next = match lookahead.as_mut().map_or(Next::Unknown, |own| own.next(filter, from)) {
                Next::Unknown => self.search_next(filter, from, lookahead.as_deref_mut(), pause)?,
                known => Poll::Ready(known),
            };
            let Poll::Ready(next) = next else { return Ok(Poll::Pending) };
            let (message, after) = match next {
                Next::At(sequence) => {
                    *from = sequence;
                    (self.blocks.load(sequence)?, sequence.checked_add(1))
                }
                Next::AnyBefore(end) => {
                    (self.blocks.next_message(*from)?.filter(|own| own.sequence < end), Some(end))
                }
                Next::Unknown => (None, None),
            };
            // Without a message, it has been removed, or is damaged, which the load has reported.
            match after.filter(|_| message.is_none()) {
                Some(after) => *from = after,
                None => return Ok(Poll::Ready(message)),
            }
        }
    }

    /// Returns [`Next::Unknown`] if there is no match.
    fn search_next(
        &self,
        filter: &Filter,
        from: &mut u64,
        lookahead: Option<&mut Lookahead>,
        pause: Pause,
    ) -> Result<Poll<Next>, Error> {
        let (blocks, literal, mut to) = (self.blocks, literal(filter), u64::MAX);
        if let Some(literal) = literal {
            let Some(state) = self.subjects.get(literal) else { return Ok(Next::Unknown.into()) };
            if !is_stale(state.first) && *from <= state.first {
                return Ok(Next::At(state.first).into());
            }
            to = bound(state.last);
            if *from > to {
                return Ok(Next::Unknown.into());
            }
        }
        let range = match blocks.walk_up(filter, *from, WALK_STEPS.max(filter.lookup_cost()))? {
            Walk::Found(sequence) => return Ok(Next::At(sequence).into()),
            Walk::End => return Ok(Next::Unknown.into()),
            Walk::Exhausted(sequence) => sequence + 1..=to,
        };
        if literal.is_none() && self.subjects.matches_all(filter) {
            let end = self.last_sequence.saturating_add(1);
            lookahead.into_iter().for_each(|own| own.set(Known::all(filter, *from, end)));
            return Ok(Next::AnyBefore(end).into());
        }
        let wanted = literal.map_or(Wanted::Matching(filter, RUN_SUBJECTS_MAX), Wanted::Literal);
        let mut selector = Selector::new(*self, wanted, range, usize::MAX);
        let mut is_first = true;
        while let Some(at) = selector.next_block(End::First) {
            if !std::mem::take(&mut is_first) {
                *from = blocks.list[at].meta.base;
                if selector.known_count(at).is_none() && blocks.meter.pauses(pause) {
                    return Ok(Poll::Pending);
                }
            }
            let found = selector.select(at)?;
            let Some(first) = found.end(blocks, at, End::First) else { continue };
            if let Some(lookahead) = lookahead {
                lookahead.set(self.look_ahead(Known::list(filter, first), selector, at, found));
                *from = first;
            }
            return Ok(Next::At(first).into());
        }
        Ok(Next::Unknown.into())
    }

    /// Lists the matches of a block, and of the following ones as far as the query has read about them.
    fn look_ahead(
        &self,
        mut known: Known,
        mut selector: Selector<'_>,
        mut at: usize,
        found: Found<'_>,
    ) -> Known {
        let list = &self.blocks.list;
        let mut has_room = match found {
            Found::Known(points) => points.iter().all(|(sequence, _)| known.push(*sequence)),
            Found::Selected(Selected { index, selection, slots, .. }) => {
                let mut rest = slots.start.max(index.slot_from(known.start()))..slots.end;
                let mut has_room = true;
                while has_room && let Some(slot) = selection.first(&list[at], &index, rest.clone()) {
                    (has_room, rest.start) = (known.push(index.sequence(slot)), slot + 1);
                }
                let end = if has_room { slots.end } else { rest.start };
                self.blocks.meter.charge(selection.scan_cost(slots.start..end));
                has_room
            }
        };
        while has_room {
            known.cover(list[at].meta.last);
            let Some(next) = selector.next_block(End::First) else { break };
            let Some(mut points) = selector.known_points(next) else { break };
            (has_room, at) = (points.all(|(sequence, _)| known.push(sequence)), next);
        }
        known
    }
}
