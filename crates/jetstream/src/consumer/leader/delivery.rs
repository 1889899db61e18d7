//! Selects the next message and its receiver, and delivers it.

use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use store::Timestamp;
use store::stream::{Filter, Message, Meter};

use super::ack_subjects::AckSubjects;
use super::cursor::Cursor;
use super::journal::holds_deliveries;
use super::pace::Pace;
use super::pull_queue::Choice;
use super::receiver::{Idle, Receiver, Rest};
use super::receivers::Receivers;
use super::wire::{send_status, with_header};
use super::working::{Candidate, READ_AGAIN, WorkingCopy};
use crate::consumer::context::Context;
use crate::consumer::state::committed::Committed;
use crate::consumer::state::key::{Key, key_of};
use crate::consumer::state::progress::Holder;
use crate::consumer::state::replays::is_alias;
use crate::effect::{Deliver, Effect};
use crate::reader::{Reader, pending_if_cold};
use crate::waiting::{PAUSE, may_hold_more};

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

/// Why no message may be delivered for the first time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Obstacle {
    /// No event announces its end.
    Memory,
    Other(Idle),
}

/// Builds the key index. A guess at an unreadable key could break the order, so the consumer waits for the repair.
pub(super) fn prepare(ctx: &mut Context<'_>, working: &mut WorkingCopy, pace: &mut Pace) {
    if let Err(error) = working.prepare(ctx.store) {
        ctx.effects.push(Effect::Damaged(error.damage()));
        pace.delay(ctx.now().saturating_add(READ_AGAIN));
    }
}

/// Whether a consumer with this many pending or parked messages must add no more. Counts each refusal.
pub(super) fn lacks_memory(ctx: &Context<'_>, messages: usize) -> bool {
    let limits = ctx.outside.limits();
    let is_exceeded = !may_hold_more(limits, messages);
    if is_exceeded {
        limits.server_usage.waiting.held.fetch_add(1, Relaxed);
    }
    is_exceeded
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
        prepare(ctx, self.working, self.pace);
        if self.working.keys().has_unread() && ctx.store.is_step_spent() {
            return true;
        }
        let rest = if self.working.fairness().is_some() { self.read_keys(ctx) } else { Rest::Nothing };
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
        if idle == Idle::Congested {
            self.pace.delay(self.now.saturating_add(CONGESTION_PAUSE));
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
            self.working.unpark(message, self.now);
            return Ok(0);
        }
        if let (Some(key), Some(index)) = (candidate.key, self.working.keys().index())
            && index.must_park(message.sequence, key)
        {
            return self.park(ctx, message, key);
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

    /// Whether a message was parked under an earlier filter, and does not match the present one.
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
        if self.working.fairness().is_some() {
            return self.fair_candidate(ctx, rest);
        }
        while let Some(sequence) = self.working.first_redelivery() {
            if let Some(candidate) = self.working.redelivery(ctx, self.reader, sequence)? {
                return Ok(candidate);
            }
        }
        let settings = &self.committed.definition().settings;
        self.check_new(ctx, settings.pending_max).map_err(|obstacle| self.wait(obstacle))?;
        let message = self.next_in_order(ctx, &settings.filter)?;
        Ok(self.first_delivery(message))
    }

    /// Whether a message may be delivered for the first time.
    #[inline]
    pub(super) fn check_new(&mut self, ctx: &Context<'_>, pending_max: usize) -> Result<(), Obstacle> {
        let pending = self.working.state().pending.len();
        if pending >= pending_max {
            Err(Obstacle::Other(Idle::Blocked))
        } else if lacks_memory(ctx, pending) {
            Err(Obstacle::Memory)
        } else if self.is_refiltering {
            Err(Obstacle::Other(Idle::Later))
        } else if self.working.keys().index().is_some_and(|index| index.has_unknown_keys()) {
            Err(Obstacle::Other(Idle::NoReceiver))
        } else {
            Ok(())
        }
    }

    pub(super) fn wait(&mut self, obstacle: Obstacle) -> Idle {
        match obstacle {
            Obstacle::Memory => self.pace.delay(self.now.saturating_add(PAUSE)),
            Obstacle::Other(idle) => idle,
        }
    }

    #[inline]
    pub(super) fn first_delivery(&mut self, message: Message) -> Candidate {
        let ordering = self.committed.definition().settings.ordering();
        let key = self.working.keys().index().map(|_| key_of(ordering, &message.subject, &message.headers));
        Candidate { message, delivery: 1, key }
    }

    /// The first message that has never been delivered, and does not wait for a key.
    pub(super) fn next_in_order(&mut self, ctx: &mut Context<'_>, filter: &Filter) -> Result<Message, Idle> {
        loop {
            let found = match self.working.next_parked(ctx, self.reader) {
                Ok(None) if self.working.keys().has_unread() => return Err(Idle::Blocked),
                Ok(None) => self.cursor.peek(ctx, self.reader, filter, self.working.state()),
                freed => pending_if_cold(freed),
            };
            let Poll::Ready(found) = found else { return Err(Idle::Later) };
            let error = match found {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => {
                    return self
                        .cursor
                        .proposed(self.proposed(ctx), filter)
                        .next()
                        .cloned()
                        .ok_or(Idle::Empty);
                }
                Err(error) => error,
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

    /// Parks a message and returns its size. At a limit, the parked ones are still delivered, which frees memory.
    fn park(&mut self, ctx: &Context<'_>, message: &Message, key: Key) -> Result<u64, Idle> {
        let (parked, held_back_max) =
            (self.working.state().parked.len(), self.committed.definition().settings.held_back_max());
        if self.working.keys().index().is_some_and(|index| index.is_full(held_back_max)) {
            return Err(Idle::Blocked);
        }
        if !self.working.state().parked.contains(message.sequence) && lacks_memory(ctx, parked) {
            self.pace.retry_parking(self.now.saturating_add(PAUSE));
            return Err(Idle::Blocked);
        }
        self.cursor.taken(self.working.state(), message.sequence);
        self.working.park(message, key, self.now);
        Ok((message.headers.len() + message.payload.len()) as u64)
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
        if let Some(push) = self.receivers.push() {
            push.sent(ctx, definition, size, self.now);
        }
    }
}

/// The size as `max_bytes` of a pull request counts it.
fn delivered_size(message: &Message, reply: &[u8]) -> u64 {
    (message.subject.len() + reply.len() + message.headers.len() + message.payload.len()) as u64
}
