//! Selects the next message and its receiver, and delivers it.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use store::Timestamp;
use store::stream::{Error, Message, Meter};

use super::ack_subjects::AckSubjects;
use super::cursor::Cursor;
use super::journal::holds_deliveries;
use super::pace::Pace;
use super::pull_queue::Choice;
use super::receiver::{Idle, Receiver, Rest};
use super::receivers::Receivers;
use super::scheduler::{Next, Offer, Unread};
use super::wire::{send_status, with_header};
use super::working::{Candidate, READ_AGAIN, WorkingCopy};
use crate::consumer::context::Context;
use crate::consumer::state::committed::Committed;
use crate::consumer::state::key::Key;
use crate::consumer::state::progress::Holder;
use crate::consumer::state::replays::is_alias;
use crate::effect::{Deliver, Effect};
use crate::reader::Reader;
use crate::waiting::{PAUSE, may_deliver, may_park};

/// Pause before a consumer checks a congested receiver again.
const CONGESTION_PAUSE: Duration = Duration::from_millis(2);

/// One round of deliveries, with the parts of the leader that it uses.
pub(super) struct Round<'a> {
    pub(super) committed: &'a Committed,
    pub(super) working: &'a mut WorkingCopy,
    pub(super) cursor: &'a mut Cursor,
    pub(super) reader: &'a mut Reader,
    pub(super) receivers: &'a mut Receivers,
    pub(super) pace: &'a mut Pace,
    pub(super) ack_subjects: &'a mut AckSubjects,
    pub(super) is_refiltering: bool,
    pub(super) now: Timestamp,
}

impl Round<'_> {
    /// Delivers until the meter is spent, redeliveries first. Returns true if more can be delivered.
    pub(super) fn run(mut self, ctx: &mut Context<'_>) -> bool {
        if self.working.journal.is_output_full(ctx) {
            self.stop(ctx, Idle::Later);
            return false;
        }
        if self.cursor.backlog.reader.is_unfinished() {
            // Deliveries begin a turn after the count has ended, so the answer to the consumer's creation goes first.
            let (filter, state) = (&self.committed.definition().settings.filter, self.working.state());
            let is_counted = self.cursor.backlog.poll_pending(ctx, filter, state).is_some();
            self.working.is_ready = is_counted;
            return is_counted;
        }
        let turn = self.receivers.begin_turn();
        self.working.prepare();
        let rest = if self.working.scheduler().is_some() { self.read_keys(ctx) } else { Rest::Nothing };
        loop {
            match self.step(ctx, turn, rest) {
                Ok(size) => ctx.store.meter().spend(Meter::cost_of_message(size)),
                Err(idle) => {
                    self.stop(ctx, idle);
                    self.working.is_ready = rest == Rest::More;
                    return self.working.is_ready;
                }
            }
            if ctx.store.is_step_spent() {
                return true;
            }
        }
    }

    fn stop(&mut self, ctx: &mut Context<'_>, idle: Idle) {
        let definition = self.committed.definition();
        self.receivers.settle(ctx, definition, idle);
        if matches!(idle, Idle::Congested | Idle::NoMemory) {
            let pause = if idle == Idle::Congested { CONGESTION_PAUSE } else { PAUSE };
            self.pace.delay(self.now.saturating_add(pause));
        }
        self.working.is_ready = false;
        self.ack_subjects.shrink();
        // nats-server does not search beyond the last message of a `no_wait` request, and after the first
        // delivery it reports skipped messages only for a replicated consumer.
        if idle == Idle::Empty
            && self.receivers.is_waiting()
            && (self.working.state().delivered.consumer == 0
                || definition.config.replicas(&ctx.facts.config) > 1)
        {
            self.working.skip_to(ctx, self.cursor.searched(), 0, !self.is_refiltering);
        }
    }

    /// Delivers or parks one message, and returns its size.
    fn step(&mut self, ctx: &mut Context<'_>, turn: u64, rest: Rest) -> Result<u64, Idle> {
        self.pace.check()?;
        if !self.receivers.is_open() {
            return Err(Idle::NoReceiver);
        }
        let mut candidate = self.candidate(ctx, rest)?;
        let message = &mut candidate.message;
        if self.is_excluded(message) {
            self.working.unpark(message.sequence, (&*message).into(), self.now);
            return Ok(0);
        }
        if candidate.delivery == 1 && self.working.scheduler().is_some_and(|own| own.must_hold(message)) {
            return self.hold(ctx, message);
        }
        let (definition, state, now) = (self.committed.definition(), self.working.state(), self.now);
        let settings = &definition.settings;
        let pending = self.cursor.backlog.poll_pending(ctx, &settings.filter, state).ok_or(Idle::Later)?
            + self.cursor.proposed(self.proposed(ctx), &settings.filter).count() as u64;
        if let Some(time) = self.pace.wait(message.timestamp, message.sequence, now) {
            return Err(self.pace.delay(time));
        }
        let left = pending - u64::from(candidate.delivery == 1);
        let reply = self.ack_subjects.build(message, candidate.delivery, state.delivered.consumer + 1, left);
        if settings.headers_only {
            let size = std::mem::take(&mut message.payload).len().to_string();
            message.headers = with_header(&message.headers, "Nats-Msg-Size", &size);
        }
        let size = delivered_size(message, &reply);
        if let Some(time) = self.pace.rate_allows_at(ctx, size, settings.rate).filter(|time| *time > now) {
            return Err(self.pace.delay(time));
        }
        let choice = Choice {
            now,
            turn,
            size: size as i64,
            pending: i64::try_from(pending).unwrap_or(i64::MAX),
            ack_pending: state.pending.len() as i64,
            policy: settings.priority,
        };
        let receiver = self.receivers.choose(ctx, definition, &choice, &mut message.headers)?;
        self.record(ctx, &candidate, receiver.holder);
        self.send(ctx, candidate.message, reply, receiver);
        Ok(size)
    }

    /// Whether a parked message does not match the filter. Edits before cluster version 7 leave such messages.
    #[inline]
    fn is_excluded(&self, message: &Message) -> bool {
        self.working.state().parked.contains(message.sequence)
            && !is_alias(message.sequence)
            && !self.committed.definition().settings.filter.matches(&message.subject)
    }

    /// The message to deliver next.
    fn candidate(&mut self, ctx: &mut Context<'_>, rest: Rest) -> Result<Candidate, Idle> {
        if self.working.has_deferred_ack() || self.reader.is_waiting() {
            return Err(Idle::Later);
        }
        loop {
            let found = match self.next_job(ctx, rest)? {
                Some(Next::Retry(job)) => self.working.redelivery(ctx, self.reader, job)?,
                Some(Next::Parked(job, share)) => self.load_parked(ctx, job, share)?,
                None => return Ok(Candidate { message: self.next_in_order(ctx)?, delivery: 1 }),
            };
            if let Some(candidate) = found {
                return Ok(candidate);
            }
        }
    }

    /// The job of the state that goes next. `None` stands for the next message of the stream.
    #[inline]
    fn next_job(&self, ctx: &Context<'_>, rest: Rest) -> Result<Option<Next>, Idle> {
        let settings = &self.committed.definition().settings;
        if self.working.scheduler().is_some_and(|own| own.unread.is_at_pending()) {
            return Err(Idle::Later);
        } else if settings.is_fair() {
            return self.next_turn(ctx, rest).map(Some);
        } else if let Some(job) = self.working.first_redelivery() {
            return Ok(Some(Next::Retry(job)));
        } else if self.working.state().pending.len() >= settings.pending_max {
            return Err(Idle::Blocked);
        }
        self.check_new(ctx, false)?;
        let Some(scheduler) = self.working.scheduler() else {
            let (state, parked) = (self.working.state(), &self.working.state().parked);
            let is_there =
                |job: &u64| state.replayed(*job).is_some() || !matches!(ctx.store.subject_of(*job), Ok(None));
            return Ok(if parked.is_empty() { None } else { parked.iter().find(is_there) }
                .map(|job| Next::Parked(job, Key::NONE)));
        };
        match scheduler.next(Offer::FirstBesideRetries) {
            None if scheduler.unread != Unread::Nothing => {
                Err(if rest == Rest::More { Idle::Later } else { Idle::Blocked })
            }
            next => Ok(next),
        }
    }

    /// The job of the fairness key whose turn it is.
    fn next_turn(&self, ctx: &Context<'_>, rest: Rest) -> Result<Next, Idle> {
        let (allowed, obstacle) = match self.check_new(ctx, false) {
            Ok(()) => (Offer::FirstBesideRetries, None),
            Err(obstacle) if self.check_new(ctx, true).is_ok() => (Offer::First, Some(obstacle)),
            Err(obstacle) => (Offer::Retry, Some(obstacle)),
        };
        let scheduler = self.working.scheduler().ok_or(Idle::Empty)?;
        let (offer, is_at_limit) = (scheduler.last_offer(), scheduler.free() == 0);
        scheduler.next(allowed).ok_or_else(|| match obstacle.filter(|_| offer > Some(allowed)) {
            Some(obstacle) => obstacle,
            None if offer.is_some() || is_at_limit => Idle::Blocked,
            None if rest != Rest::Nothing => Idle::Later,
            None => Idle::Empty,
        })
    }

    /// `None` if the message is gone.
    fn load_parked(
        &mut self,
        ctx: &mut Context<'_>,
        job: u64,
        share: Key,
    ) -> Result<Option<Candidate>, Idle> {
        let state = self.working.state();
        match state.message(job, || self.reader.load(ctx.store, ctx.effects, job)) {
            Ok(Some(message)) if state.parked.contains(job) => Ok(Some(Candidate { message, delivery: 1 })),
            // The next leader looks for it again.
            Ok(_) if let Some(scheduler) = self.working.scheduler_mut() => {
                scheduler.skip(job, share);
                Ok(None)
            }
            Err(Error::Cold(_)) => Err(Idle::Later),
            unreadable => {
                ctx.effects.queue.extend(unreadable.err().map(|error| Effect::Damaged(error.damage())));
                Err(self.pace.delay(self.now.saturating_add(READ_AGAIN)))
            }
        }
    }

    /// Whether a message may be delivered for the first time. `is_healthy_key` stands for a fairness key without retries.
    #[inline]
    fn check_new(&self, ctx: &Context<'_>, is_healthy_key: bool) -> Result<(), Idle> {
        if !may_deliver(ctx.outside.limits(), self.working.state().pending.len(), is_healthy_key) {
            Err(Idle::NoMemory)
        } else if self.is_refiltering {
            Err(Idle::Later)
        } else if self.working.scheduler().is_some_and(|own| own.has_keyless_jobs()) {
            Err(Idle::NoReceiver)
        } else {
            Ok(())
        }
    }

    /// The first message after the position.
    pub(super) fn next_in_order(&mut self, ctx: &mut Context<'_>) -> Result<Message, Idle> {
        let filter = &self.committed.definition().settings.filter;
        loop {
            let error = match self.cursor.peek(ctx, self.reader, filter, self.working.state()) {
                Poll::Pending => return Err(Idle::Later),
                Poll::Ready(Ok(stored)) => {
                    let proposed = || self.cursor.proposed(self.proposed(ctx), filter).next().cloned();
                    return stored.or_else(proposed).ok_or(Idle::Empty);
                }
                Poll::Ready(Err(error)) => error,
            };
            ctx.effects.push(Effect::Damaged(error.damage()));
            // Skip the damaged range, so that it does not block later messages.
            if !error.damage().sequences.is_some_and(|range| self.cursor.pass(*range.end())) {
                return Err(Idle::NoReceiver);
            }
        }
    }

    /// The proposed messages, if the consumer's deliveries wait for their commit. The key index needs stored ones.
    #[inline]
    fn proposed<'a>(&self, ctx: &Context<'a>) -> &'a [Message] {
        let definition = self.committed.definition();
        let may_deliver = !ctx.proposed.is_empty()
            && holds_deliveries(ctx, definition)
            && self.working.journal.logs_deliveries
            && !definition.settings.parks()
            && self.working.state().parked.is_empty();
        if may_deliver { ctx.proposed } else { &[] }
    }

    /// Holds a message back for its ordering key, and returns its size. At a limit, the held ones are still delivered, which
    /// frees memory.
    fn hold(&mut self, ctx: &Context<'_>, message: &Message) -> Result<u64, Idle> {
        let is_parked = self.working.state().parked.contains(message.sequence);
        let needs_memory = !is_parked || self.committed.definition().settings.orders_by_header();
        if self.working.scheduler().is_some_and(|own| own.has_full_lanes())
            || needs_memory && !self.may_park(ctx)
        {
            return Err(Idle::Blocked);
        }
        if is_parked {
            self.working.scheduler_mut().into_iter().for_each(|own| own.hold(message));
        } else {
            self.cursor.taken(self.working.state(), message.sequence);
            self.working.park(ctx, message.sequence, message.into());
        }
        Ok((message.headers.len() + message.payload.len()) as u64)
    }

    /// Whether there is memory for another parked job. If not, the consumer tries again later.
    pub(super) fn may_park(&mut self, ctx: &Context<'_>) -> bool {
        let (jobs, [_, bytes]) =
            (self.working.scheduler().map_or(0, |own| own.waiting()), self.working.job_bytes());
        let has_memory = may_park(ctx.outside.limits(), jobs, bytes);
        if !has_memory {
            self.pace.retry_parking(self.now.saturating_add(PAUSE));
        }
        has_memory
    }

    fn record(&mut self, ctx: &Context<'_>, candidate: &Candidate, holder: Holder) {
        if candidate.delivery == 1 {
            self.cursor.taken(self.working.state(), candidate.message.sequence);
        }
        self.working.deliver(candidate, holder, self.now);
        // The position limits repeats after a failover, and frees the committed list of initial values.
        if !self.working.journal.logs_deliveries
            && (ctx.facts.replicated && !self.committed.definition().config.direct
                || self.committed.state().initial.is_some())
        {
            self.working.journal.schedule_position(self.now);
        }
    }

    fn send(&mut self, ctx: &mut Context<'_>, message: Message, reply: Bytes, receiver: Receiver) {
        let (definition, size) = (self.committed.definition(), delivered_size(&message, &reply));
        self.pace.sent(message.timestamp, size, definition.settings.rate, self.now);
        let to = receiver.to;
        let Message { subject, headers, payload, .. } = message;
        ctx.effects.push(Effect::Deliver(Deliver { to: to.clone(), subject, reply, headers, payload }));
        if let Some(status) = receiver.after {
            send_status(ctx, to, status);
        }
        if let Some(push) = &mut self.receivers.push {
            push.sent(ctx, definition, size, self.now);
        }
    }
}

/// The size as `max_bytes` of a pull request counts it.
fn delivered_size(message: &Message, reply: &[u8]) -> u64 {
    (message.subject.len() + reply.len() + message.headers.len() + message.payload.len()) as u64
}
