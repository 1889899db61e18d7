//! The part of a round of deliveries that only a consumer with a fairness key has.

use bytes::Bytes;
use store::stream::{Error, Matches, Meter, StreamStore};

use super::delivery::{Round, lacks_memory};
use super::fairness::Next;
use super::receiver::{Idle, Rest};
use super::unread::Unread;
use super::working::{Candidate, READ_AGAIN};
use crate::consumer::context::Context;
use crate::consumer::state::replays::is_alias;
use crate::effect::{Effect, Priority};
use crate::waiting::PAUSE;

/// The most messages of one search.
const SEARCH_MAX: usize = 512;

impl Round<'_> {
    /// Reads the keys that the leader lacks: first of the messages in its state, then of the new ones, which it parks.
    pub(super) fn read_keys(&mut self, ctx: &mut Context<'_>) -> Rest {
        let reserved = ctx.store.meter().left_in_step() / 2;
        loop {
            let Some(fairness) = self.working.fairness() else { return Rest::Nothing };
            if self.reader.is_waiting() || fairness.is_full() {
                return Rest::Waiting;
            }
            let read =
                if fairness.unread == Unread::Nothing { self.park_new(ctx) } else { self.read_held(ctx) };
            match read {
                Ok(read) => ctx.store.meter().spend(read as u64 * Meter::ITEM),
                Err(rest) => return rest,
            }
            // The rest of the step is for deliveries.
            if ctx.store.meter().left_in_step() <= reserved {
                return Rest::More;
            }
        }
    }

    /// Reads the key of the next pending or parked message.
    fn read_held(&mut self, ctx: &mut Context<'_>) -> Result<usize, Rest> {
        let Some(sequence) = self.working.next_unread() else { return Ok(0) };
        let read = |store: &mut &dyn StreamStore| subject_of(*store, sequence);
        let subject = self.reader.read(ctx.store, ctx.effects, Priority::Foreground, read);
        self.working.add_unread(sequence, &subject.map_err(|_| Rest::Waiting)?);
        Ok(1)
    }

    /// Parks the matches of one search.
    fn park_new(&mut self, ctx: &mut Context<'_>) -> Result<usize, Rest> {
        let (from, last) = (self.cursor.searched().saturating_add(1), ctx.store.state().last_sequence);
        if from > last {
            return Err(Rest::Nothing);
        } else if self.is_refiltering {
            return Err(Rest::Waiting);
        } else if lacks_memory(ctx, self.working.state().parked.len()) {
            self.pace.retry_parking(self.now.saturating_add(PAUSE));
            return Err(Rest::Waiting);
        }
        let filter = &self.committed.definition().settings.filter;
        let found = self.reader.read(ctx.store, ctx.effects, Priority::Foreground, |store| {
            let Matches { sequences, next } = store.search(filter, from..=last, SEARCH_MAX)?;
            let jobs = sequences.into_iter().map(|sequence| Ok((sequence, subject_of(*store, sequence)?)));
            Ok((jobs.collect::<Result<Vec<_>, Error>>()?, next.map_or(last, |next| next - 1)))
        });
        let (jobs, searched) = match found {
            Ok(found) => found,
            Err(Error::Cold(_)) => return Err(Rest::Waiting),
            // This takes the messages before a damaged range one by one, and then skips it.
            Err(_) => match self.next_in_order(ctx, filter) {
                Ok(message) => (vec![(message.sequence, message.subject)], message.sequence),
                Err(idle) => return Err(if idle == Idle::Empty { Rest::Nothing } else { Rest::Waiting }),
            },
        };
        for (sequence, subject) in &jobs {
            self.cursor.taken(self.working.state(), *sequence);
            self.working.park_for_turn(*sequence, subject, self.now);
        }
        self.cursor.pass(searched);
        Ok(jobs.len().max(1))
    }

    /// The job of the key whose turn it is.
    pub(super) fn fair_candidate(&mut self, ctx: &mut Context<'_>, rest: Rest) -> Result<Candidate, Idle> {
        let settings = &self.committed.definition().settings;
        loop {
            self.working.return_freed(ctx.store);
            let Some(fairness) = self.working.fairness().filter(|own| !own.unread.is_at_pending()) else {
                return Err(Idle::Later);
            };
            if fairness.running() >= settings.pending_max {
                return Err(Idle::Blocked);
            }
            let next = match fairness.next() {
                Some(Next::Parked(..)) if let Err(idle) = self.check_new(ctx, usize::MAX) => {
                    Next::Retry(self.working.first_redelivery().ok_or_else(|| self.wait(idle))?)
                }
                Some(next) => next,
                None if rest != Rest::Nothing => return Err(Idle::Later),
                None => return Err(Idle::Empty),
            };
            let found = match next {
                Next::Retry(sequence) => self.working.redelivery(ctx, self.reader, sequence)?,
                Next::Parked(sequence, key) => {
                    let found = self.load_parked(ctx, sequence)?;
                    if found.is_none() {
                        self.working.forget_waiting(sequence, key);
                    }
                    found
                }
            };
            if let Some(candidate) = found {
                return Ok(candidate);
            }
        }
    }

    /// `None` if the message is gone.
    fn load_parked(&mut self, ctx: &mut Context<'_>, sequence: u64) -> Result<Option<Candidate>, Idle> {
        let state = self.working.state();
        if !state.parked.contains(sequence) {
            return Ok(None);
        }
        match state.message(sequence, || self.reader.load(ctx.store, ctx.effects, sequence)) {
            Ok(message) => Ok(message.map(|message| self.first_delivery(message))),
            Err(Error::Cold(_)) => Err(Idle::Later),
            Err(error) => {
                ctx.effects.push(Effect::Damaged(error.damage()));
                Err(self.pace.delay(self.now.saturating_add(READ_AGAIN)))
            }
        }
    }
}

/// Fails only with [`Error::Cold`]. An unreadable subject counts as empty, because a wrong key only costs a turn.
fn subject_of(store: &dyn StreamStore, sequence: u64) -> Result<Bytes, Error> {
    match if is_alias(sequence) { Ok(None) } else { store.subject_of(sequence) } {
        Err(cold @ Error::Cold(_)) => Err(cold),
        found => Ok(found.ok().flatten().unwrap_or_default()),
    }
}
