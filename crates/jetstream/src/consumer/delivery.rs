//! Selects the next message and its receiver, and delivers it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::consumer::PriorityPolicy;
use bytes::{Bytes, BytesMut};
use store::Timestamp;
use store::stream::{Error, Message};

use super::backlog::Backlog;
use super::command::Operation;
use super::floor::AckFloor;
use super::key_index::Key;
use super::keys::key_of;
use super::leader::{Idle, Leader, POSITION_INTERVAL, put_decimal, send_status};
use super::pull_queue::{Choice, Receiver};
use super::redelivery::READ_AGAIN;
use super::state::{Await, State};
use super::{Budget, Consumer, Context};
use crate::effect::{Deliver, Effect};
use crate::waiting::{ACKS_FREE, PAUSE};

/// Longest part of an ack subject after its prefix.
const ACK_TOKENS_BYTES_MAX: usize = 5 * 21;
/// Pause before a consumer checks a congested receiver again.
const CONGESTION_PAUSE: Duration = Duration::from_millis(2);

/// The next message, with its delivery count.
struct Candidate {
    message: Message,
    delivery: u32,
    /// The key of a new message, if the consumer indexes keys.
    key: Option<Key>,
}

/// Adds a header to the end of a block, which may be empty.
fn with_header(headers: &[u8], name: &str, value: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(headers.len() + name.len() + value.len() + 16);
    match headers.strip_suffix(b"\r\n") {
        Some(rest) => out.extend_from_slice(rest),
        None => out.extend_from_slice(b"NATS/1.0\r\n"),
    }
    for part in [name, ": ", value, "\r\n\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    out.freeze()
}

impl Leader {
    /// Builds the ack subject of a delivery.
    pub(super) fn ack_subject(
        &mut self,
        message: &Message,
        delivery: u32,
        position: u64,
        pending: u64,
    ) -> Bytes {
        let prefix = std::mem::take(&mut self.ack_prefix);
        let time = message.timestamp.0.max(0) as u64;
        let subject = self.scratch(|out| {
            out.reserve(prefix.len() + ACK_TOKENS_BYTES_MAX);
            out.extend_from_slice(&prefix);
            put_decimal(out, u64::from(delivery));
            for number in [message.sequence, position, time, pending] {
                out.extend_from_slice(b".");
                put_decimal(out, number);
            }
        });
        self.ack_prefix = prefix;
        subject
    }
}

impl Consumer {
    /// Delivers until the budget is spent, redeliveries first. Returns true if more can be delivered.
    pub fn deliver(&mut self, ctx: &mut Context<'_>, budget: &mut Budget) -> bool {
        self.with_ordered_output(ctx, |consumer, ctx| consumer.deliver_within(ctx, budget))
    }

    fn deliver_within(&mut self, ctx: &mut Context<'_>, budget: &mut Budget) -> bool {
        let now = ctx.now();
        let Some(leader) = &mut self.leader else { return false };
        if leader.is_output_full(ctx) {
            leader.go_idle();
            return false;
        }
        leader.turn += 1;
        leader.deadlines.trim(&self.state, &self.settings);
        self.index_keys(ctx, budget);
        let idle = loop {
            if budget.is_spent() {
                return true;
            }
            match self.step(ctx, now) {
                Ok(size) => budget.take(size),
                Err(idle) => break idle,
            }
        };
        if idle == Idle::Blocked {
            self.request_flow_control_for_acks(ctx);
        }
        self.settle_pulls(ctx, idle);
        let Some(leader) = &mut self.leader else { return false };
        if idle == Idle::Congested {
            leader.pace.not_before = Some(now.saturating_add(CONGESTION_PAUSE));
        }
        leader.go_idle();
        // nats-server does not search beyond the last message of a `no_wait` request, and after the first
        // delivery it reports skipped messages only for a replicated consumer.
        if idle == Idle::Empty
            && (leader.push.is_some() || !leader.pulls.is_empty())
            && (self.state.delivered.consumer == 0 || self.config.replicas(&ctx.facts.config) > 1)
        {
            let searched = leader.next.saturating_sub(1);
            self.skip_to(ctx, searched, 0);
        }
        false
    }

    /// Delivers or parks one message, and returns its size.
    fn step(&mut self, ctx: &mut Context<'_>, now: Timestamp) -> Result<u64, Idle> {
        self.check_receiver()?;
        let mut candidate = self.candidate(ctx)?;
        if let Some(key) = candidate.key.filter(|key| self.must_park(candidate.message.sequence, *key)) {
            return self.park(ctx, &candidate.message, key);
        }
        let pending = self.num_pending(ctx) - u64::from(candidate.delivery == 1);
        let position = self.state.delivered.consumer + 1;
        let Some(leader) = &mut self.leader else { return Err(Idle::NoReceiver) };
        let message = &candidate.message;
        if let Some(time) = leader.pace.wait(message.timestamp, message.sequence, now) {
            leader.pace.not_before = Some(time);
            return Err(Idle::Later);
        }
        let reply = leader.ack_subject(message, candidate.delivery, position, pending);
        if self.settings.headers_only {
            let size = message.payload.len().to_string();
            candidate.message.headers = with_header(&message.headers, "Nats-Msg-Size", &size);
            candidate.message.payload = Bytes::new();
        }
        let message = &candidate.message;
        let size = message.subject.len() + reply.len() + message.headers.len() + message.payload.len();
        if let Some(time) =
            leader.pace.rate_allows_at(ctx, size as u64, self.settings.rate).filter(|time| *time > now)
        {
            leader.pace.not_before = Some(time);
            return Err(Idle::Later);
        }
        let receiver = self.receiver(ctx, now, size, &mut candidate)?;
        self.record_delivery(ctx, &candidate, position, now);
        self.send(ctx, candidate.message, reply, receiver, now);
        Ok(size as u64)
    }

    /// Checks that a receiver can take a message now.
    fn check_receiver(&self) -> Result<(), Idle> {
        let Some(leader) = &self.leader else { return Err(Idle::NoReceiver) };
        if leader.pace.not_before.is_some() {
            return Err(Idle::Later);
        }
        let open = match &leader.push {
            Some(push) => push.is_open(),
            None => !leader.pulls.is_empty(),
        };
        if open && leader.paused_until.is_none() { Ok(()) } else { Err(Idle::NoReceiver) }
    }

    /// Selects the receiver of a message.
    fn receiver(
        &mut self,
        ctx: &mut Context<'_>,
        now: Timestamp,
        size: usize,
        candidate: &mut Candidate,
    ) -> Result<Receiver, Idle> {
        let overflow = self.settings.priority == PriorityPolicy::Overflow;
        let pending = if overflow { self.num_pending(ctx) } else { 0 };
        let Some(leader) = &mut self.leader else { return Err(Idle::NoReceiver) };
        if let Some(push) = &mut leader.push {
            if std::mem::replace(&mut push.seen, leader.turn) != leader.turn
                && ctx.outside.is_congested(&push.subject)
            {
                return Err(Idle::Congested);
            }
            return Ok(Receiver { to: push.subject.clone(), after: None });
        }
        let choice = Choice {
            now,
            turn: leader.turn,
            size: size as i64,
            pending: i64::try_from(pending).unwrap_or(i64::MAX),
            ack_pending: self.state.pending.len() as i64,
            policy: self.settings.priority,
        };
        let pinned = leader.pin.as_ref().map(|pin| pin.id.clone());
        let index = leader.pulls.choose(ctx, &choice, pinned.as_deref())?;
        if choice.policy == PriorityPolicy::PinnedClient {
            let id = match pinned {
                Some(id) => id.into_string(),
                None => self.assign_pin(ctx, now),
            };
            let headers = &mut candidate.message.headers;
            *headers = with_header(headers, "Nats-Pin-Id", &id);
            if let Some(leader) = &mut self.leader {
                leader.pulls.pin(index, &id);
            }
        }
        let Some(leader) = &mut self.leader else { return Err(Idle::NoReceiver) };
        leader.pulls.serve(index, &choice).ok_or(Idle::Empty)
    }

    /// The message to deliver next.
    fn candidate(&mut self, ctx: &mut Context<'_>) -> Result<Candidate, Idle> {
        if self.has_deferred_ack() {
            return Err(Idle::Later);
        }
        if let Some(candidate) = self.queued(ctx) {
            return Ok(candidate);
        }
        if self.state.pending.len() >= self.settings.pending_max {
            return Err(Idle::Blocked);
        }
        self.check_memory(ctx)?;
        if self.leader.as_ref().is_some_and(|leader| leader.refiltering) {
            return Err(Idle::Later);
        }
        loop {
            let message = match self.next_new(ctx) {
                Ok(message) => message.ok_or(Idle::Empty)?,
                Err(error) => {
                    ctx.effects.push(Effect::Damaged(error.damage()));
                    let Some(leader) = &mut self.leader else { return Err(Idle::Empty) };
                    // Skip the damaged range, so that it does not block later messages.
                    match error.damage().sequences {
                        Some(range) if *range.end() >= leader.next => {
                            leader.next = range.end().saturating_add(1)
                        }
                        _ => return Err(Idle::NoReceiver),
                    }
                    continue;
                }
            };
            let has_index = self.leader.as_ref().is_some_and(|leader| leader.keys.is_some());
            let key = has_index.then(|| key_of(self.settings.ordering(), &message.subject, &message.headers));
            return Ok(Candidate { message, delivery: 1, key });
        }
    }

    /// Checks that there is working memory for another pending message.
    fn check_memory(&mut self, ctx: &Context<'_>) -> Result<(), Idle> {
        let limits = ctx.outside.limits();
        if self.state.pending.len() < ACKS_FREE || !limits.waiting_exceeded() {
            return Ok(());
        }
        limits.server_usage.waiting.held.fetch_add(1, Relaxed);
        if let Some(leader) = &mut self.leader {
            leader.pace.not_before = Some(ctx.now().saturating_add(PAUSE));
        }
        Err(Idle::Later)
    }

    /// The next redelivery.
    fn queued(&mut self, ctx: &mut Context<'_>) -> Option<Candidate> {
        while let Some(sequence) = self.leader.as_mut()?.queue.first() {
            let count = self.state.pending.get(&sequence).map(|pending| pending.count);
            match (count, ctx.store.load(sequence)) {
                (Some(count), _) if count >= self.settings.deliver_max => self.give_up(ctx, sequence),
                (Some(count), Ok(Some(message))) => {
                    return Some(Candidate { message, delivery: count + 1, key: None });
                }
                // The message was lost to damage.
                (Some(_), Ok(None)) => self.exhaust(sequence, ctx.now()),
                (_, Err(error)) => {
                    ctx.effects.push(Effect::Damaged(error.damage()));
                    self.leader.as_mut()?.deadlines.push(ctx.now().saturating_add(READ_AGAIN), sequence);
                }
                _ => {}
            }
            self.leader.as_mut()?.queue.remove(sequence);
        }
        None
    }

    /// The next message that has never been delivered.
    fn next_new(&mut self, ctx: &mut Context<'_>) -> Result<Option<Message>, Error> {
        let Some(leader) = &mut self.leader else { return Ok(None) };
        while let Some(index) = &mut leader.keys
            && let Some(sequence) = index.freed()
        {
            if let Some(message) = ctx.store.load(sequence)? {
                return Ok(Some(message));
            }
            index.remove(sequence);
        }
        if let Some(initial) = &self.state.initial {
            for sequence in initial.sequences.after(self.state.delivered.stream) {
                if let Some(message) = ctx.store.load(sequence)? {
                    return Ok(Some(message));
                }
            }
            leader.next = leader.next.max(initial.up_to.saturating_add(1));
        }
        let message = ctx.store.next(&self.settings.filter, leader.next)?;
        leader.next = match &message {
            Some(message) => message.sequence,
            None => leader.next.max(ctx.store.state().last_sequence.saturating_add(1)),
        };
        Ok(message)
    }

    /// Records a delivery in the working state and in the next command.
    fn record_delivery(&mut self, ctx: &Context<'_>, candidate: &Candidate, position: u64, now: Timestamp) {
        let tracked = !self.is_unacknowledged();
        let sequence = candidate.message.sequence;
        let Self { leader, state, settings, config, activity, floor, .. } = self;
        let Some(leader) = leader else { return };
        let at = leader.batch.time(now);
        let operation = if candidate.delivery == 1 {
            leader.taken(state, sequence);
            state.deliver(sequence, position, at, if tracked { Await::Ack } else { Await::Apply });
            if !tracked {
                *floor = AckFloor::of(state);
                state.apply_delivery(sequence);
            }
            if let (Some(index), Some(key)) = (&mut leader.keys, candidate.key) {
                index.deliver(sequence, key);
            }
            Operation::Delivered { first: sequence, count: 1, position }
        } else {
            leader.queue.remove(sequence);
            state.redeliver(sequence, position, at, candidate.delivery);
            Operation::Redelivered { sequence, position, deliveries: candidate.delivery }
        };
        if let Some(wait) = settings.wait(candidate.delivery)
            && tracked
        {
            leader.deadlines.push(Timestamp(at.0.saturating_add(wait)), sequence);
        }
        activity.delivered_at = Some(now);
        if leader.logged {
            leader.record(operation, now);
        } else if (ctx.facts.replicated && !config.direct) || leader.committed.initial.is_some() {
            // The position limits repeats after a failover, and frees the committed list of initial values.
            leader.position_due.get_or_insert_with(|| now.saturating_add(POSITION_INTERVAL));
        }
    }

    fn send(
        &mut self,
        ctx: &mut Context<'_>,
        message: Message,
        reply: Bytes,
        receiver: Receiver,
        now: Timestamp,
    ) {
        let size = message.subject.len() + reply.len() + message.headers.len() + message.payload.len();
        if let Some(leader) = &mut self.leader {
            leader.pace.sent(message.timestamp, size as u64, self.settings.rate, now);
        }
        let to = receiver.to;
        let Message { subject, headers, payload, .. } = message;
        ctx.effects.push(Effect::Deliver(Deliver { to: to.clone(), subject, reply, headers, payload }));
        if let Some(status) = receiver.after {
            send_status(ctx, to, status);
        }
        self.push_sent(ctx, size as u64, now);
    }

    /// The number of messages that have yet to be delivered.
    pub fn num_pending(&mut self, ctx: &mut Context<'_>) -> u64 {
        let State { initial, parked, delivered, .. } = &self.state;
        let passed = initial.as_ref().map_or(0, |initial| initial.up_to).max(delivered.stream);
        let initial = initial.as_ref().map_or(0, |initial| initial.sequences.count_after(delivered.stream));
        let own = (initial + parked.len()) as u64;
        let mut uncounted = Backlog::from(passed.saturating_add(1));
        let backlog = self.leader.as_mut().map_or(&mut uncounted, |leader| &mut leader.backlog);
        match backlog.get(ctx.store, &self.settings.filter) {
            Ok(count) => own + count,
            Err(error) => {
                ctx.effects.push(Effect::Damaged(error.damage()));
                own
            }
        }
    }

    /// Invalidates the count of the backlog.
    pub(super) fn recount(&mut self) {
        let initial = self.state.initial.as_ref().map_or(0, |initial| initial.up_to.saturating_add(1));
        if let Some(leader) = &mut self.leader {
            leader.backlog = Backlog::from(leader.next.max(initial));
        }
    }
}

impl Leader {
    /// Takes a message out of the backlog.
    pub(super) fn taken(&mut self, state: &State, sequence: u64) {
        let initial = state.initial.as_ref().is_some_and(|initial| sequence <= initial.up_to);
        if !initial && !state.parked.contains(&sequence) {
            self.backlog.taken(sequence);
        }
        self.next = self.next.max(sequence.saturating_add(1));
    }
}
