//! Acknowledges all messages up to a sequence, in steps if they are many.
//!
//! The leader logs a large ack at once, but leaves its working state alone and stops delivering. Every replica then
//! finishes the messages in steps, before it applies the rest of the command, and the leader's working state follows.
//! The other operations of a command cannot revive a finished message, so the result is that of a single step.

use api::jetstream::consumer::AckPolicy;

use super::command::{Operation, Operations};
use super::{Applied, Consumer, Context};

impl Consumer {
    /// Handles a client's ack for all messages up to this one.
    pub(super) fn ack_up_to(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let sequence = sequence.min(self.state.delivered.stream);
        if ctx.needed_by_others.is_some() {
            let acked = Vec::from_iter(self.state.pending.range(..=sequence).map(|(own, _)| *own));
            return acked.into_iter().for_each(|own| self.ack_one(ctx, own));
        }
        let step_max = ctx.outside.limits().server.step_removals_max;
        let Some(leader) = &mut self.leader else { return };
        let is_new = if leader.deferred_ack > 0 || self.state.ack_step_end(sequence, step_max) < sequence {
            let before = leader.deferred_ack;
            leader.deferred_ack = before.max(sequence);
            sequence > before
        } else {
            self.finish_up_to(sequence)
        };
        if is_new && let Some(leader) = &mut self.leader {
            let now = ctx.now();
            self.activity.acked_at = Some(now);
            leader.record(Operation::AckedUpTo { sequence }, now);
            leader.ready = true;
        }
    }

    /// Whether the working state lags behind an ack that is not applied yet.
    pub(crate) fn has_deferred_ack(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.deferred_ack > 0)
    }

    /// Whether a message is acknowledged although the working state still has it.
    pub(super) fn is_ack_deferred(&self, sequence: u64) -> bool {
        self.leader.as_ref().is_some_and(|leader| sequence <= leader.deferred_ack)
    }

    /// The sequence up to which a valid command acknowledges all messages, if they are more than `count`.
    #[inline]
    pub(crate) fn large_ack(&self, command: &[u8], count: u64) -> Option<u64> {
        let state = self.committed();
        let acks_all = matches!(self.settings.ack, AckPolicy::All | AckPolicy::FlowControl);
        if !acks_all || state.pending.len().max(state.exhausted.len()) as u64 <= count {
            return None;
        }
        let mut last = 0;
        for operation in Operations::read(command).ok().filter(|read| read.generation == state.generation)? {
            if let Operation::AckedUpTo { sequence } = operation.ok()? {
                last = last.max(sequence);
            }
        }
        (state.ack_step_end(last, count) < last).then_some(last)
    }

    /// Finishes about `count` messages of a [large ack](Self::large_ack). Returns whether those were the last.
    pub(crate) fn apply_ack_step(&mut self, ctx: &mut Context<'_>, last: u64, count: u64) -> (Applied, bool) {
        let end = self.committed().ack_step_end(last, count.max(1));
        let applied = self.commit_acks(ctx, end);
        if self.has_deferred_ack() {
            self.finish_up_to(end);
        }
        (applied, end == last)
    }

    /// Lets the working state follow an applied command that has acknowledged all messages up to this one.
    pub(super) fn complete_deferred_ack(&mut self, sequence: u64) {
        if !self.has_deferred_ack() {
            return;
        }
        self.finish_up_to(sequence);
        if let Some(leader) = self.leader.as_mut().filter(|leader| sequence >= leader.deferred_ack) {
            (leader.deferred_ack, leader.ready) = (0, true);
        }
    }

    /// Removes the messages up to this one from the working state. Returns false if it had none and the ack floor
    /// stays. Replicas learn of a floor that passes removed messages only from the logged ack.
    fn finish_up_to(&mut self, sequence: u64) -> bool {
        let mut changed = self.state.exhausted.extract_if(..=sequence, |_, _| true).count() > 0;
        while let Some(first) = self.state.pending.keys().next().copied().filter(|first| *first <= sequence) {
            changed = true;
            self.release_key(first);
            self.state.finish(first);
            if let Some(leader) = &mut self.leader {
                leader.queue.remove(first);
            }
        }
        let before = self.floor.position().stream;
        if changed || sequence > before {
            self.floor.finished_up_to(&self.state, sequence);
        }
        changed || self.floor.position().stream > before
    }
}
