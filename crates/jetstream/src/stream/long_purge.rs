//! Splits a purge of many messages into several commands, one per turn, so that other streams are served
//! in between.
//!
//! Later publishes and requests of the same stream wait, so clients see a single purge. A change of leader
//! or a crash may leave the purge unanswered and partly done.

use api::error::jetstream::ErrorCode;
use api::jetstream::request::Purge;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::flight::Flight;
use super::purge::last_purged;
use super::{Deferred, Stream};
use crate::command::Command;
use crate::effect::{Effect, Effects};
use crate::outside::Outside;
use crate::request::{Response, Token};

/// Messages that one command removes, on average.
const STEP_MESSAGES: u64 = 16_384;
/// Each step of a filtered purge searches the subject index, so it has at most this many.
const FILTERED_STEPS_MAX: u64 = 32;

/// A purge in progress.
#[derive(Debug)]
pub(super) struct LongPurge {
    request: Purge,
    /// The next step waits until the commands before this position are applied.
    after: u64,
    /// Made once all earlier commands are applied.
    plan: Option<Plan>,
}

#[derive(Debug, Clone, Copy)]
struct Plan {
    /// Steps up to this sequence are proposed.
    done: u64,
    last: u64,
    step: u64,
    messages: u64,
}

fn filter_of(request: &Purge) -> Filter {
    match request.filter.as_str() {
        "" | ">" => Filter::All,
        subject => Filter::one(subject),
    }
}

impl Stream {
    /// Takes over a purge that needs several steps. Returns false if one command will do.
    pub(super) fn begin_long_purge(&mut self, token: Token, request: &Purge) -> bool {
        let state = self.store.state();
        if state.messages <= STEP_MESSAGES {
            return false;
        }
        let last = request.seq.checked_sub(1).unwrap_or(u64::MAX);
        // A purge beyond the end moves the stream's sequence, which has to happen in one command.
        let is_long = request.seq <= state.last_sequence + 1
            && self
                .store
                .count(&filter_of(request), 0..=last)
                .is_ok_and(|count| count.saturating_sub(request.keep) > STEP_MESSAGES);
        if is_long {
            let purge = LongPurge { request: request.clone(), after: self.flights.end(), plan: None };
            self.deferred.push_front(Deferred::Purge(token, Box::new(purge)));
        }
        is_long
    }

    /// Proposes the next step, or answers after the last. Returns true if the stream needs another turn.
    pub(super) fn continue_purge(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        has_budget: bool,
    ) -> bool {
        let Some((token, purge)) = self.deferred.purge_mut() else { return false };
        if !self.flights.is_applied(purge.after) {
            return false;
        }
        if !has_budget {
            return true;
        }
        let answer = match purge.plan.map_or_else(|| Plan::new(&*self.store, &purge.request), Ok) {
            Ok(plan) if plan.done < plan.last => {
                let done = plan.last.min(plan.done + plan.step);
                let filter = purge.request.filter.as_bytes();
                Command::Purge { filter, below: done + 1, keep: 0 }.encode(&mut effects.proposal);
                self.flights.push(Flight::Removal(None));
                (purge.after, purge.plan) = (self.flights.end(), Some(Plan { done, ..plan }));
                return true;
            }
            Ok(plan) => Ok(Response::Purged(plan.messages)),
            Err(error) => Err(ErrorCode::STREAM_PURGE_FAILED.because(error)),
        };
        self.deferred.pop_front();
        effects.push(Effect::Reply(token, answer));
        self.ingest_deferred(outside, effects);
        true
    }
}

impl Plan {
    fn new(store: &dyn StreamStore, request: &Purge) -> Result<Self, StoreError> {
        let filter = filter_of(request);
        let last = last_purged(store, &filter, request.seq, request.keep)?;
        let done = store.state().first_sequence.saturating_sub(1);
        let (messages, span) = (store.count(&filter, 0..=last)?, last.saturating_sub(done));
        // Steps are wider where few of the sequences are purged.
        let steps = messages.div_ceil(STEP_MESSAGES).max(1);
        let steps = if filter == Filter::All { steps } else { steps.min(FILTERED_STEPS_MAX) };
        Ok(Self { done, last, step: span.div_ceil(steps), messages })
    }
}
