//! The leader's uncommitted commands, and the confirmations and deliveries that wait for them.
//!
//! A client must not receive a delivery that the next leader does not know of. A consumer that orders by key also
//! waits on an unreplicated stream, where a crash could otherwise undo the ack of the key's previous message. Status
//! messages and heartbeats queue behind held deliveries, because clients end a fetch at the first status.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use store::Timestamp;

use super::wire::status;
use crate::consumer::context::Context;
use crate::consumer::state::command::{Batch, Operation};
use crate::consumer::state::committed::Committed;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::Position;
use crate::consumer::state::settings::Settings;
use crate::effect::Effect;

/// A consumer with unlogged deliveries logs its position this long after the first of them.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// A consumer stops delivering while this many bytes wait for a commit.
const HELD_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The command of this turn.
    pub(super) batch: Batch,
    /// The messages to send when `batch` is applied.
    output: Vec<Effect>,
    /// The same for each proposed command.
    in_flight: VecDeque<Vec<Effect>>,
    /// The newest of those commands is a step of a dead letter.
    has_dead_letters: bool,
    /// Size of the deliveries and status messages that wait for a commit.
    held_bytes: usize,
    /// Every delivery is logged. Otherwise only the position is, at `position_due`.
    pub(super) logs_deliveries: bool,
    pub(super) position_due: Option<Timestamp>,
}

impl Journal {
    /// Adds an operation to this turn's command.
    pub(super) fn record(&mut self, operation: Operation, now: Timestamp) {
        self.batch.push(operation, now);
    }

    pub(super) fn schedule_position(&mut self, now: Timestamp) {
        self.position_due.get_or_insert_with(|| now.saturating_add(POSITION_INTERVAL));
    }

    /// Logs how far a consumer with ack policy `none` has come, if the committed state lags behind.
    pub(super) fn record_position(&mut self, delivered: Position, committed: &Committed, now: Timestamp) {
        let (Position { consumer, stream }, state) = (delivered, committed.state());
        self.position_due = None;
        if committed.definition().is_unacknowledged()
            && (state.applied < stream || state.delivered.consumer < consumer)
        {
            self.record(Operation::AckedUpTo { sequence: stream }, now);
            self.record(Operation::Delivered { first: stream, count: 1, position: consumer }, now);
        }
    }

    pub(super) fn take_command(&mut self, generation: u64, out: &mut BytesMut) -> bool {
        if self.batch.is_empty() {
            return false;
        }
        self.has_dead_letters = self.batch.dead_letters;
        self.batch.take(generation, out);
        self.in_flight.push_back(std::mem::take(&mut self.output));
        true
    }

    pub(super) fn drop_command(&mut self) {
        self.batch = Batch::default();
        self.output.clear();
        // A command stays in flight for ever, so that a repeated ack is not confirmed either.
        self.in_flight = VecDeque::from([Vec::new()]);
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.in_flight.back().is_some_and(|output| !output.is_empty() || self.has_dead_letters)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Output of the newest uncommitted command, if there is one.
    fn newest_output(&mut self) -> Option<&mut Vec<Effect>> {
        if self.batch.is_empty() { self.in_flight.back_mut() } else { Some(&mut self.output) }
    }

    /// Confirms an acknowledgement once all changes so far are committed.
    pub(super) fn confirm(&mut self, ctx: &mut Context<'_>, subject: Bytes) {
        let message = status(subject, Bytes::new());
        if let Some(output) = self.newest_output() {
            output.push(message);
        } else {
            ctx.effects.needs_barrier = true;
            ctx.effects.push(message);
        }
    }

    /// Whether deliveries must pause until held ones are sent.
    pub(super) fn is_output_full(&self, ctx: &Context<'_>) -> bool {
        self.held_bytes > 0 && (self.held_bytes >= HELD_BYTES_MAX || ctx.outside.limits().waiting_exceeded())
    }

    /// Sends the output of the oldest command in flight, which has been committed.
    pub(super) fn release_committed(&mut self, ctx: &mut Context<'_>) {
        let output = self.in_flight.pop_front().unwrap_or_default();
        self.held_bytes -= output.iter().filter_map(ordered).map(|(_, size)| size).sum::<usize>();
        ctx.effects.queue.extend(output);
    }

    /// Sends all output at once, because a committed reset or deletion has voided the commands it waits for.
    pub(super) fn release_all(&mut self, ctx: &mut Context<'_>) {
        for output in self.in_flight.iter_mut().chain([&mut self.output]) {
            ctx.effects.queue.extend(std::mem::take(output));
        }
        self.held_bytes = 0;
        self.batch = Batch::default();
    }

    /// Subjects that held deliveries and status messages are addressed to.
    pub(super) fn held_receivers(&self) -> impl Iterator<Item = &Bytes> {
        let output = self.in_flight.iter().flatten().chain(&self.output);
        output.filter_map(ordered).map(|(to, _)| to)
    }

    /// Holds back those effects from the index `start` on that must wait for a commit.
    pub(super) fn hold(&mut self, ctx: &mut Context<'_>, holds_deliveries: bool, start: usize) {
        if !holds_deliveries && self.held_bytes == 0 {
            return;
        }
        for effect in ctx.effects.queue.split_off(start) {
            if (self.held_bytes > 0 || matches!(effect, Effect::Deliver(_)))
                && let Some((_, size)) = ordered(&effect)
                && let Some(output) = self.newest_output()
            {
                output.push(effect);
                self.held_bytes += size;
            } else {
                ctx.effects.push(effect);
            }
        }
    }
}

/// Receiver and memory size of a delivery or status message; `None` for effects that may overtake them.
fn ordered(effect: &Effect) -> Option<(&Bytes, usize)> {
    let (to, size) = match effect {
        Effect::Deliver(message) => {
            (&message.to, message.reply.len() + message.headers.len() + message.payload.len())
        }
        Effect::Send(status) if status.reply.is_none() && !status.headers.is_empty() => {
            (&status.subject, status.headers.len())
        }
        _ => return None,
    };
    Some((to, size + size_of::<Effect>()))
}

/// Whether a consumer's deliveries wait for their commit.
pub(super) fn holds_deliveries(ctx: &Context<'_>, definition: &Definition) -> bool {
    let Settings { pending_per_key_max, rules, .. } = &definition.settings;
    // After a crash, a forgotten delivery would run beside the next jobs of its key.
    let limits_running = || *pending_per_key_max == 1 || rules.as_ref().is_some_and(|own| own.limits_running);
    (ctx.facts.replicated || limits_running())
        && !definition.is_unacknowledged()
        && !definition.config.flow_control
}
