//! Finishes acknowledged messages.
//!
//! The leader logs a large ack-all at once, but leaves its state alone and stops delivering. Every replica then
//! finishes the messages in steps, before it applies the rest of the command, and the leader's working state follows.
//! The other operations of a command cannot revive a finished message, so the result is that of a single step.

use store::Timestamp;

use super::WorkingCopy;
use crate::consumer::context::Context;
use crate::consumer::state::command::Operation;
use crate::consumer::state::job::Event;

impl WorkingCopy {
    /// Acknowledges one message.
    pub(crate) fn ack_one(&mut self, sequence: u64, now: Timestamp) {
        self.finish(sequence, &Event::Ack, Operation::Acked { first: sequence, count: 1 }, now);
    }

    /// Finishes a message whose dead letter has been stored.
    pub(crate) fn ack_dead_letter(&mut self, sequence: u64, now: Timestamp) {
        self.finish(sequence, &Event::DeadLetter, Operation::DeadLettered { sequence }, now);
    }

    #[inline(always)]
    fn finish(&mut self, sequence: u64, event: &Event, operation: Operation, now: Timestamp) {
        let Some(change) = self.apply(sequence, event, None) else { return };
        if change.from.is_pending() {
            self.report.finished(&self.state, sequence);
        }
        self.journal.record(operation, now);
    }

    /// Handles a client's ack for all messages up to this one.
    pub(crate) fn ack_up_to(&mut self, ctx: &Context<'_>, sequence: u64, now: Timestamp) {
        let sequence = sequence.min(self.state.delivered.stream);
        let step_max = ctx.outside.limits().server.turn_items();
        let is_new = if self.deferred_ack > 0 || self.state.ack_step_end(sequence, step_max) < sequence {
            let before = self.deferred_ack;
            self.deferred_ack = before.max(sequence);
            sequence > before
        } else {
            // The ack is logged even if it finishes nothing. A follower may have applied a removal before an earlier ack,
            // and the leader after it, so only the leader's floor has passed the removed message.
            self.finish_up_to(sequence) || sequence > self.acked_up_to
        };
        self.acked_up_to = self.acked_up_to.max(sequence);
        if is_new {
            self.report.acked_at = Some(now);
            self.journal.record(Operation::AckedUpTo { sequence }, now);
            self.is_ready = true;
        }
    }

    /// Whether the working state lags behind an ack that is not applied yet.
    pub(crate) fn has_deferred_ack(&self) -> bool {
        self.deferred_ack > 0
    }

    /// Follows the committed state, which has finished the messages up to this one. `is_applied` is false while the
    /// command has steps left.
    pub(crate) fn follow_deferred_ack(&mut self, sequence: u64, is_applied: bool) {
        if self.has_deferred_ack() {
            self.finish_up_to(sequence);
            if is_applied && sequence >= self.deferred_ack {
                (self.deferred_ack, self.is_ready) = (0, true);
            }
        }
    }

    /// Removes the messages up to this one from the working state. Returns false if it had none.
    fn finish_up_to(&mut self, sequence: u64) -> bool {
        let mut changed = self.state.exhausted.remove_up_to(sequence);
        while let Some(first) = self.state.pending.keys().next().copied().filter(|first| *first <= sequence) {
            changed = true;
            self.apply(first, &Event::Ack, None);
        }
        if changed || sequence > self.report.floor.stream {
            self.report.finished_up_to(&self.state, sequence);
        }
        changed
    }
}
