//! Redelivers messages after their ack wait or a nak, and gives them up at `max_deliver`.
//!
//! The stream keeps a message that is given up. With a dead letter subject, it counts as acknowledged once
//! its dead letter is stored.

use std::time::Duration;

use store::Timestamp;

use super::command::Operation;
use super::deadlines::Overdue;
use super::{Consumer, Context};

/// Overdue messages that one call handles, which bounds its duration.
const OVERDUE_PER_CALL: usize = 4_096;
/// The pause before an unreadable message is read again for its redelivery.
pub(super) const READ_AGAIN: Duration = Duration::from_secs(1);

impl Consumer {
    /// Queues the overdue messages. Those of one call are queued in stream order, whatever their deadlines
    /// were.
    pub(super) fn check_overdue(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let mut overdue = Vec::new();
        for _ in 0..OVERDUE_PER_CALL {
            let Some(leader) = &mut self.leader else { return };
            match leader.deadlines.pop(now, &self.state, &self.settings, &leader.queue) {
                Some(Overdue::Redeliver(sequence)) => overdue.push(sequence),
                Some(Overdue::GiveUp(sequence)) => self.give_up(ctx, sequence),
                None => break,
            }
        }
        if let Some(leader) = &mut self.leader
            && !overdue.is_empty()
        {
            overdue.sort_unstable();
            overdue.into_iter().for_each(|sequence| leader.queue.push(sequence));
            leader.ready = true;
        }
    }

    /// Queues a message after a nak without delay.
    pub(super) fn requeue(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let Some(pending) = self.state.pending.get(&sequence) else { return };
        if pending.count >= self.settings.deliver_max {
            return self.give_up(ctx, sequence);
        }
        if let Some(leader) = &mut self.leader {
            leader.queue.push(sequence);
            leader.ready = true;
        }
    }

    /// Queues all pending messages, because their receiver is gone. A last delivery keeps its ack wait.
    pub(super) fn requeue_pending(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        for (sequence, pending) in &self.state.pending {
            if pending.count < self.settings.deliver_max && !self.state.is_given_up(*sequence) {
                leader.queue.push(*sequence);
            }
        }
    }

    /// Handles a message that has reached `max_deliver`.
    pub(super) fn give_up(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let now = ctx.now();
        let Some(pending) = self.state.pending.get(&sequence).copied() else { return };
        if self.state.is_given_up(sequence) || self.is_ack_deferred(sequence) {
            return;
        }
        self.advise_max_deliveries(ctx, sequence, u64::from(pending.count));
        if self.needs_dead_letter(ctx, sequence) {
            self.begin_dead_letter(sequence, None, now);
        } else {
            self.exhaust(sequence, now);
        }
    }

    /// Stops delivering a message, which stays in the stream.
    pub(super) fn exhaust(&mut self, sequence: u64, now: Timestamp) {
        self.release_key(sequence);
        self.state.exhaust(sequence);
        let Some(leader) = &mut self.leader else { return };
        leader.queue.remove(sequence);
        leader.ready = true;
        leader.record(Operation::Exhausted { sequence }, now);
    }
}
