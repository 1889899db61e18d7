//! Messages to clients that wait for a commit: ack confirmations and, on replicated streams, deliveries.
//!
//! A client must not receive a delivery that the next leader does not know of. A consumer that orders by key also
//! waits on an unreplicated stream, where a crash could otherwise undo the ack of the key's previous message. Status
//! messages and heartbeats queue behind held deliveries, because clients end a fetch at the first status.

use bytes::Bytes;

use super::leader::Leader;
use super::{Consumer, Context};
use crate::effect::{Effect, Send};

/// A consumer stops delivering while this many bytes wait for a commit.
const HELD_BYTES_MAX: usize = 4 << 20;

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

impl Leader {
    /// Output of the newest uncommitted command, if there is one.
    fn newest_output(&mut self) -> Option<&mut Vec<Effect>> {
        if self.batch.is_empty() { self.in_flight.back_mut() } else { Some(&mut self.batch.output) }
    }

    /// Confirms an acknowledgement once all changes so far are committed.
    pub(super) fn confirm(&mut self, ctx: &mut Context<'_>, subject: Bytes) {
        let message =
            Effect::Send(Send { subject, reply: None, headers: Bytes::new(), payload: Bytes::new() });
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
        self.ready |= self.held_bytes > 0;
        self.held_bytes -= output.iter().filter_map(ordered).map(|(_, size)| size).sum::<usize>();
        ctx.effects.queue.extend(output);
    }

    /// Sends all output at once, because a committed reset or deletion has voided the commands it waits for.
    pub(super) fn release_all(&mut self, ctx: &mut Context<'_>) {
        for output in self.in_flight.iter_mut().chain([&mut self.batch.output]) {
            ctx.effects.queue.extend(std::mem::take(output));
        }
        self.held_bytes = 0;
    }

    /// Subjects that held deliveries and status messages are addressed to.
    pub(super) fn held_receivers(&self) -> impl Iterator<Item = &Bytes> {
        let output = self.in_flight.iter().flatten().chain(&self.batch.output);
        output.filter_map(ordered).map(|(to, _)| to)
    }
}

impl Consumer {
    /// Runs `work` and holds back those of its messages that must wait for a commit.
    pub(super) fn with_ordered_output<R>(
        &mut self,
        ctx: &mut Context<'_>,
        work: impl FnOnce(&mut Self, &mut Context<'_>) -> R,
    ) -> R {
        let start = ctx.effects.queue.len();
        let result = work(self, ctx);
        let keeps_order = self.settings.pending_per_key_max == 1;
        let holds =
            (ctx.facts.replicated || keeps_order) && !self.is_unacknowledged() && !self.config.flow_control;
        let Some(leader) = self.leader.as_mut().filter(|leader| holds || leader.held_bytes > 0) else {
            return result;
        };
        for effect in ctx.effects.queue.split_off(start) {
            if (leader.held_bytes > 0 || matches!(effect, Effect::Deliver(_)))
                && let Some((_, size)) = ordered(&effect)
                && let Some(output) = leader.newest_output()
            {
                output.push(effect);
                leader.held_bytes += size;
            } else {
                ctx.effects.push(effect);
            }
        }
        result
    }
}
