//! The part of a round of deliveries that reads keys for the scheduler.

use bytes::Bytes;
use store::stream::{Error, Matches, Message, Meter, StreamStore};

use super::delivery::Round;
use super::receiver::{Idle, Rest};
use super::scheduler::Source;
use super::working::READ_AGAIN;
use crate::consumer::context::Context;
use crate::consumer::state::settings::Settings;
use crate::effect::{Effect, Priority};

/// The most messages of one search.
const SEARCH_MAX: usize = 512;

impl Round<'_> {
    /// Reads the keys that the scheduler lacks: of the jobs in the state, and then of a fair consumer's new ones.
    pub(super) fn read_keys(&mut self, ctx: &mut Context<'_>) -> Rest {
        self.working.advance(self.now);
        let (rest, searched) = (self.read_within_step(ctx), self.cursor.searched());
        self.working
            .scheduler_mut()
            .into_iter()
            .for_each(|own| own.note_read(searched, rest == Rest::Nothing));
        rest
    }

    fn read_within_step(&mut self, ctx: &mut Context<'_>) -> Rest {
        let is_fair = self.committed.definition().settings.is_fair();
        let reserved = if is_fair { ctx.store.meter().left_in_step() / 2 } else { 0 };
        loop {
            let read = match self.working.next_unread() {
                None if !is_fair => return Rest::Nothing,
                _ if self.reader.is_waiting() => return Rest::Waiting,
                Some(job) => self.read_unread(ctx, job),
                None => self.park_new(ctx),
            };
            match read {
                Ok(work) => ctx.store.meter().spend(work),
                Err(rest) => return rest,
            }
            // The rest of the step is for deliveries.
            if ctx.store.meter().left_in_step() <= reserved {
                return Rest::More;
            }
        }
    }

    /// Whether the scheduler takes another parked job.
    fn has_room(&mut self, ctx: &Context<'_>) -> bool {
        self.working.scheduler().is_some_and(|own| !own.is_full()) && self.may_park(ctx)
    }

    /// Reads the keys of a pending or parked job, and returns the work.
    fn read_unread(&mut self, ctx: &mut Context<'_>, job: u64) -> Result<u64, Rest> {
        if self.working.state().parked.contains(job) && !self.has_room(ctx) {
            return Err(Rest::Waiting);
        }
        let settings = &self.committed.definition().settings;
        let read = |store: &mut &dyn StreamStore| read_source(*store, settings, job);
        let source = match self.working.state().replayed(job) {
            Some(own) => Ok(Some([own.message.subject.clone(), own.message.headers.clone(), Bytes::new()])),
            None => self.reader.read(ctx.store, ctx.effects, Priority::Foreground, read),
        };
        let source = match source {
            Ok(source) => source,
            Err(Error::Cold(_)) => return Err(Rest::Waiting),
            // A wrong fairness key only costs a turn.
            Err(_) if !settings.limits_keys() => Some(Default::default()),
            // A guess at an ordering key could break the order, so the consumer waits for the repair.
            Err(error) => {
                ctx.effects.push(Effect::Damaged(error.damage()));
                self.pace.delay(self.now.saturating_add(READ_AGAIN));
                return Err(Rest::Waiting);
            }
        };
        self.working
            .add_unread(job, source.as_ref().map(|[subject, headers, _]| Source { subject, headers }));
        let bytes = source.map_or(0, |[_, headers, payload]| headers.len() + payload.len());
        Ok(if settings.limits_keys() { Meter::cost_of_message(bytes as u64) } else { Meter::ITEM })
    }

    /// Parks the matches of one search, and returns the work.
    fn park_new(&mut self, ctx: &mut Context<'_>) -> Result<u64, Rest> {
        let (from, last) = (self.cursor.searched().saturating_add(1), ctx.store.state().last_sequence);
        if from > last {
            return Err(Rest::Nothing);
        } else if self.is_refiltering || !self.has_room(ctx) {
            return Err(Rest::Waiting);
        }
        let filter = &self.committed.definition().settings.filter;
        let found = self.reader.read(ctx.store, ctx.effects, Priority::Foreground, |store| {
            let Matches { sequences, next } = store.search(filter, from..=last, SEARCH_MAX)?;
            let jobs = sequences.into_iter().map(|job| Ok((job, store.subject_of(job)?.unwrap_or_default())));
            Ok((jobs.collect::<Result<Vec<_>, Error>>()?, next.map_or(last, |next| next - 1)))
        });
        let (jobs, searched) = match found {
            Ok(found) => found,
            Err(Error::Cold(_)) => return Err(Rest::Waiting),
            // This takes the messages before a damaged range one by one, and then skips it.
            Err(_) => match self.next_in_order(ctx) {
                Ok(Message { sequence, subject, .. }) => (vec![(sequence, subject)], sequence),
                Err(idle) => return Err(if idle == Idle::Empty { Rest::Nothing } else { Rest::Waiting }),
            },
        };
        for (job, subject) in &jobs {
            if !self.may_park(ctx) {
                return Err(Rest::Waiting);
            }
            self.cursor.taken(self.working.state(), *job);
            self.working.park(ctx, *job, Source { subject, headers: b"" });
        }
        self.cursor.pass(searched);
        Ok(jobs.len().max(1) as u64 * Meter::ITEM)
    }
}

/// The subject of a message, and its headers and payload if the ordering key is a header.
fn read_source(store: &dyn StreamStore, settings: &Settings, job: u64) -> Result<Option<[Bytes; 3]>, Error> {
    if settings.orders_by_header() {
        return Ok(store.load(job)?.map(|own| [own.subject, own.headers, own.payload]));
    }
    Ok(store.subject_of(job)?.map(|subject| [subject, Bytes::new(), Bytes::new()]))
}
