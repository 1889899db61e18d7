//! The search for the next message that has never been delivered.

use std::task::{Poll, ready};

use store::stream::{Error, Filter, Lookahead, Message, Removed};

use crate::consumer::context::Context;
use crate::consumer::state::backlog::Backlog;
use crate::consumer::state::progress::State;
use crate::consumer::state::replays::is_alias;
use crate::reader::{Reader, pending_if_cold};

#[derive(Debug)]
pub(super) struct Cursor {
    /// Where the search begins.
    next: u64,
    lookahead: Lookahead,
    pub(super) backlog: Backlog,
}

impl Cursor {
    /// A search that begins after the last delivery.
    pub(super) fn new(state: &State) -> Self {
        let next = state.delivered.stream.saturating_add(1);
        Self { next, lookahead: Lookahead::default(), backlog: Backlog::new(next, state) }
    }

    /// The last sequence that the search has passed.
    pub(super) fn searched(&self) -> u64 {
        self.next.saturating_sub(1)
    }

    /// Invalidates the count of the backlog.
    pub(super) fn recount(&mut self, state: &State) {
        self.backlog = Backlog::new(self.next, state);
    }

    /// Passes the messages up to this one. Returns false if it had already.
    pub(super) fn pass(&mut self, last: u64) -> bool {
        let moves = last >= self.next;
        self.next = self.next.max(last.saturating_add(1));
        moves
    }

    pub(super) fn peek(
        &mut self,
        ctx: &mut Context<'_>,
        reader: &mut Reader,
        filter: &Filter,
        state: &State,
    ) -> Poll<Result<Option<Message>, Error>> {
        if let Some(initial) = &state.initial {
            for sequence in initial.sequences.after(state.delivered.stream) {
                if let Some(message) = ready!(pending_if_cold(reader.load(ctx.store, ctx.effects, sequence)))?
                {
                    return Poll::Ready(Ok(Some(message)));
                }
            }
            self.next = self.next.max(initial.up_to.saturating_add(1));
        }
        let message =
            ready!(reader.seek(ctx.store, ctx.effects, filter, &mut self.next, Some(&mut self.lookahead)))?;
        self.next = match &message {
            Some(message) => message.sequence,
            None => self.next.max(ctx.store.state().last_sequence.saturating_add(1)),
        };
        Poll::Ready(Ok(message))
    }

    /// The matching ones of the proposed messages, if the search has reached them.
    pub(super) fn proposed<'a>(
        &self,
        proposed: &'a [Message],
        filter: &'a Filter,
    ) -> impl Iterator<Item = &'a Message> {
        let passed = proposed.first().and_then(|first| self.next.checked_sub(first.sequence));
        let rest = passed.and_then(|passed| proposed.get(passed as usize..)).unwrap_or_default();
        rest.iter().filter(|message| filter.matches(&message.subject))
    }

    /// Takes a message out of the backlog, before the state records its delivery.
    pub(super) fn taken(&mut self, state: &State, sequence: u64) {
        if is_alias(sequence) {
            return;
        }
        if !state.is_initial(sequence) && !state.parked.contains(sequence) {
            self.backlog.taken(sequence);
        }
        self.pass(sequence);
    }

    /// Returns whether the message was in the backlog.
    pub(super) fn removed(&mut self, filter: &Filter, state: &State, removed: &Removed) -> bool {
        let is_ahead = removed.sequence >= self.next
            && !state.is_initial(removed.sequence)
            && filter.matches(&removed.subject);
        if is_ahead {
            self.backlog.removed(removed.sequence);
        }
        is_ahead
    }
}
