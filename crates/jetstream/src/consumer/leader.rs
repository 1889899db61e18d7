//! The leader's state of a consumer: clients, timers and uncommitted changes.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use store::Timestamp;

use super::backlog::Backlog;
use super::command::{Batch, Operation};
use super::dead_letters::DeadLetterQueue;
use super::deadlines::Deadlines;
use super::key_index::KeyIndex;
use super::priority::Pin;
use super::pull_queue::Pulls;
use super::push::{Pace, Push};
use super::redelivery_queue::RedeliveryQueue;
use super::settings::keeps_messages;
use super::state::ACKED_AND_KEPT;
use super::{Consumer, Context, Position, Settings, State};
use crate::effect::{Effect, Send};
use crate::waiting::Charge;

/// Ack subjects are cut from shared blocks to save allocations. The first block of a turn is small, because
/// the turn may be short.
const SCRATCH_FIRST_BYTES: usize = 512;
/// Size of the later blocks.
const SCRATCH_BYTES: usize = 8 * 1024;
/// A block with less space left is replaced.
const SCRATCH_REST_BYTES: usize = 256;

/// A consumer with unlogged deliveries logs its position this long after the first of them.
pub(super) const POSITION_INTERVAL: Duration = Duration::from_secs(1);

/// Status for clients whose requests end with the leadership.
pub const LEADERSHIP_CHANGE: &[u8] = b"NATS/1.0 409 Leadership Change\r\n\r\n";
pub(super) const CONSUMER_DELETED: &[u8] = b"NATS/1.0 409 Consumer Deleted\r\n\r\n";

/// Why deliveries stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Idle {
    /// There is no message.
    #[default]
    Empty,
    /// `max_ack_pending` is reached.
    Blocked,
    /// No pull request waits, the deliver subject has no subscriber, or its window is full.
    NoReceiver,
    /// The next message has to wait for a timer or a commit.
    Later,
    /// The receivers have not read earlier deliveries yet.
    Congested,
}

#[derive(Debug)]
pub(super) struct Leader {
    /// The state that the applied commands produce.
    pub(super) committed: State,
    /// Where the search for the next new message begins.
    pub(super) next: u64,
    pub(super) backlog: Backlog,
    /// The messages up to this sequence are acknowledged, but still in the working state. Zero if there are none.
    pub(super) deferred_ack: u64,
    pub(super) queue: RedeliveryQueue,
    pub(super) deadlines: Deadlines,
    pub(super) batch: Batch,
    /// For each proposed command, the messages to send when it is applied.
    pub(super) in_flight: VecDeque<Vec<Effect>>,
    /// Size of the deliveries and status messages that wait for a commit.
    pub(super) held_bytes: usize,
    pub(super) pulls: Pulls,
    /// A handover carries the pull requests.
    pub(super) hands_over_pulls: bool,
    pub(super) push: Option<Box<Push>>,
    pub(super) pace: Pace,
    pub(super) pin: Option<Box<Pin>>,
    pub(super) dead_letters: Option<Box<DeadLetterQueue>>,
    /// Built on demand, for a consumer with a limit per key.
    pub(super) keys: Option<Box<KeyIndex>>,
    /// Every delivery is logged. Otherwise only the position is, at `position_due`.
    pub(super) logged: bool,
    pub(super) position_due: Option<Timestamp>,
    /// Deliveries may be possible.
    pub(super) ready: bool,
    /// Counts the calls of `deliver`, so that each receiver is checked once per call.
    pub(super) turn: u64,
    /// When this replica became the leader.
    pub(super) since: Timestamp,
    /// When inactivity is checked next.
    pub(super) inactive_at: Option<Timestamp>,
    pub(super) active_at: Timestamp,
    pub(super) wants_deletion: bool,
    /// A new filter has been proposed and is not applied yet.
    pub(super) refiltering: bool,
    /// Deliveries are stopped until then.
    pub(super) paused_until: Option<Timestamp>,
    /// `$JS.ACK.<stream>.<consumer>.`
    pub(super) ack_prefix: Box<[u8]>,
    scratch: BytesMut,
    charge: Charge,
}

impl Leader {
    /// Returns the bytes that `write` produces, cut from the scratch block.
    pub(super) fn scratch(&mut self, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        if self.scratch.capacity() < SCRATCH_REST_BYTES {
            let first = self.scratch.capacity() == 0;
            self.scratch = BytesMut::with_capacity(if first { SCRATCH_FIRST_BYTES } else { SCRATCH_BYTES });
        }
        write(&mut self.scratch);
        self.scratch.split().freeze()
    }

    /// Frees the memory that only a busy consumer needs.
    pub(super) fn go_idle(&mut self) {
        self.ready = false;
        self.scratch = BytesMut::new();
        self.pulls.shrink();
    }

    /// Updates the working memory that the consumer is charged for.
    pub(super) fn account(&mut self, state: &State) {
        let keys = self.keys.as_ref().map_or(0, |index| index.bytes());
        self.charge.set(
            self.pulls.len(),
            self.pulls.reply_bytes() + self.held_bytes + keys,
            state.pending.len(),
        );
    }

    /// Adds an operation to this turn's command.
    pub(super) fn record(&mut self, operation: Operation, now: Timestamp) {
        self.batch.push(operation, now);
    }

    /// Records an operation that acknowledges a message, in a form that leaves it to the consumers that need it.
    pub(super) fn record_ack(
        &mut self,
        ctx: &Context<'_>,
        sequence: u64,
        operation: Operation,
        now: Timestamp,
    ) {
        if ctx.needed_by_others.is_some_and(|is_needed| is_needed(sequence)) {
            self.record(Operation::Redelivered { sequence, position: 0, deliveries: ACKED_AND_KEPT }, now);
            self.record(Operation::Exhausted { sequence }, now);
        } else {
            self.record(operation, now);
        }
    }
}

/// Publishes a status line, which is a header block.
pub(super) fn send_status(ctx: &mut Context<'_>, subject: Bytes, headers: impl Into<Bytes>) {
    let message = Send { subject, reply: None, headers: headers.into(), payload: Bytes::new() };
    ctx.effects.push(Effect::Send(message));
}

/// Writes a number in decimal digits.
pub(super) fn put_decimal(out: &mut BytesMut, value: u64) {
    out.put_slice(itoa::Buffer::new().format(value).as_bytes());
}

impl Consumer {
    /// Becomes the leader: watches for subscribers, sets timers, and proposes acks again that may have been
    /// lost.
    pub fn lead(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now();
        let ack_prefix = format!("$JS.ACK.{}.{}.", ctx.stream_tokens(), self.name).into_bytes().into();
        let mut leader = Leader {
            committed: self.state.clone(),
            next: self.state.delivered.stream.saturating_add(1),
            backlog: Backlog::default(),
            deferred_ack: 0,
            queue: RedeliveryQueue::default(),
            deadlines: Deadlines::default(),
            batch: Batch::default(),
            in_flight: VecDeque::new(),
            held_bytes: 0,
            pulls: Pulls::default(),
            push: None,
            pace: Pace::default(),
            pin: None,
            dead_letters: None,
            keys: None,
            logged: Settings::is_logged(&self.config, ctx),
            position_due: None,
            ready: true,
            turn: 0,
            since: now,
            inactive_at: None,
            active_at: now,
            wants_deletion: false,
            hands_over_pulls: true,
            refiltering: false,
            paused_until: None,
            ack_prefix,
            scratch: BytesMut::new(),
            charge: Charge::new(ctx.outside.limits()),
        };
        leader.deadlines.rebuild(&self.state, &self.settings);
        for sequence in std::mem::take(&mut self.state.unapplied) {
            leader.record(Operation::Acked { first: sequence, count: 1 }, now);
        }
        self.leader = Some(Box::new(leader));
        if keeps_messages(ctx) {
            self.log_position(now);
        }
        self.recount();
        self.resume_dead_letters(ctx, now);
        self.start_push(ctx, now);
        self.set_pause(now);
        if std::mem::take(&mut self.fresh) && self.pause_remaining(now).is_some() {
            self.advise_paused(ctx, now);
        }
        self.arm_inactive(ctx, now);
    }

    /// Logs how far a consumer with ack policy `none` has come, if the committed state lags behind.
    pub(super) fn log_position(&mut self, now: Timestamp) {
        let unacknowledged = self.is_unacknowledged();
        let Some(leader) = &mut self.leader else { return };
        let Position { consumer, stream } = self.state.delivered;
        leader.position_due = None;
        if unacknowledged
            && (leader.committed.applied < stream || leader.committed.delivered.consumer < consumer)
        {
            leader.record(Operation::AckedUpTo { sequence: stream }, now);
            leader.record(Operation::Delivered { first: stream, count: 1, position: consumer }, now);
        }
    }

    /// Logs the position and every later delivery, so that the next leader continues without repeating any.
    pub(crate) fn prepare_transfer(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = &mut self.leader
            && !leader.logged
            && !self.config.direct
        {
            leader.logged = true;
            self.log_position(ctx.now());
        }
    }

    /// Whether a new leader removes the consumer instead of continuing it.
    ///
    /// A mirror or source detects loss by delivery numbers, which an unlogged consumer would reuse.
    pub(crate) fn ends_with_leader(&self, ctx: &Context<'_>) -> bool {
        let is_logged = Settings::is_logged(&self.config, ctx);
        // A stream with several replicas is down to one while it replaces the others.
        let is_kept = ctx.facts.replicated
            || ctx.facts.inherits_consumers
            || is_logged && ctx.facts.config.num_replicas > 1;
        // A fresh consumer comes from a backup, not from before a restart.
        self.config.direct && !is_logged || self.is_volatile() && !is_kept && !self.fresh
    }

    /// Tells a mirror or source to replace this consumer without waiting for missed heartbeats.
    pub(crate) fn dismiss_receiver(&self, ctx: &mut Context<'_>) {
        if self.config.direct && !self.config.is_pull() {
            send_status(ctx, self.config.deliver_subject.clone().into(), LEADERSHIP_CHANGE);
        }
    }

    /// Whether messages are done when they are delivered.
    pub(super) fn is_unacknowledged(&self) -> bool {
        self.settings.ack == api::jetstream::consumer::AckPolicy::None
    }

    /// Becomes a follower. Waiting pull requests end, and uncommitted changes are discarded.
    pub fn step_down(&mut self, ctx: &mut Context<'_>) {
        self.leave(ctx, LEADERSHIP_CHANGE);
    }

    /// Ends the waiting pull requests of a deleted consumer.
    pub fn shut(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.held_bytes > 0) {
            leader.release_all(ctx);
        }
        self.leave(ctx, CONSUMER_DELETED);
    }

    fn leave(&mut self, ctx: &mut Context<'_>, status: &'static [u8]) {
        let Some(mut leader) = self.leader.take() else { return };
        // A fully served request has left the queue, but its client has not received the held messages.
        let mut served: BTreeSet<Bytes> = leader.held_receivers().cloned().collect();
        for pull in leader.pulls.drain() {
            served.remove(&pull.reply);
            send_status(ctx, pull.reply, status);
        }
        match leader.push {
            Some(push) => ctx.effects.push(Effect::Unwatch(push.subject)),
            None => served.into_iter().for_each(|reply| send_status(ctx, reply, status)),
        }
        if self.state.delivered != leader.committed.delivered {
            // These positions lie beyond deliveries that are now undone. The log restores them if those commit.
            (self.activity.skipped, self.activity.purged_floor) = (0, 0);
        }
        self.state = leader.committed;
        self.floor.limit_to(&self.state);
    }

    /// Whether `deliver` may find something to do.
    pub fn is_ready(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.ready)
    }

    /// Whether the consumer has been unused for its inactive threshold.
    pub fn wants_deletion(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.wants_deletion)
    }

    /// Whether a client waits for messages, so that `handle_appended` must be called.
    pub fn is_waited_for(&self) -> bool {
        let Some(leader) = &self.leader else { return false };
        leader.push.as_ref().map_or(!leader.pulls.is_empty(), |push| push.active)
    }

    /// A matching message has been stored.
    pub fn handle_appended(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.ready = true;
        }
    }

    /// When `handle_timeout` is due.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        let leader = self.leader.as_ref()?;
        let own = [
            leader.deadlines.first(),
            leader.pulls.first_timeout(),
            leader.inactive_at,
            leader.paused_until,
            leader.position_due,
            leader.dead_letters.as_ref().and_then(|dead_letters| dead_letters.first()),
            leader.pace.not_before,
            leader.pin.as_ref().map(|pin| pin.until),
        ];
        let push = leader.push.as_ref().and_then(|push| push.first_timeout());
        own.into_iter().chain([push]).flatten().min()
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, ctx: &mut Context<'_>) {
        self.with_ordered_output(ctx, Self::run_timers);
    }

    fn run_timers(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now();
        if self.leader.as_ref().and_then(|leader| leader.position_due).is_some_and(|due| due <= now) {
            self.log_position(now);
        }
        self.check_overdue(ctx, now);
        self.send_dead_letters(ctx, now);
        self.expire_pin(ctx, now);
        self.check_pause(ctx, now);
        self.push_timeout(ctx, now);
        let Some(leader) = &mut self.leader else { return };
        if leader.pulls.first_timeout().is_some_and(|due| due <= now) {
            let last =
                Position { consumer: self.state.delivered.consumer, stream: leader.next.saturating_sub(1) };
            leader.pulls.handle_timeout(ctx, now, last);
        }
        if leader.inactive_at.is_some_and(|due| due <= now) {
            self.check_inactive(ctx, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_leader_is_small() {
        let config = size_of::<api::jetstream::consumer::ConsumerConfig>();
        let sizes = [size_of::<Consumer>(), size_of::<Leader>(), config];
        assert!(sizes.iter().sum::<usize>() <= 1_632, "{sizes:?}");
    }
}
