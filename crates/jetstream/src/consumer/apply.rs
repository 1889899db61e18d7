//! Applies a consumer's commands to its committed state, with the same code on every replica.

use std::ops::RangeInclusive;

use store::Timestamp;
use store::stream::StreamStore;

use super::command::{CommandError, Operation, Operations};
use super::state::{Await, Cause, State};
use super::{Applied, Consumer, Context};

impl Consumer {
    /// Applies a command. `live` means that this replica proposed it and still leads.
    pub fn apply(
        &mut self,
        ctx: &mut Context<'_>,
        command: &[u8],
        live: bool,
    ) -> Result<Applied, CommandError> {
        let mut operations = Operations::read(command)?;
        let unacknowledged = self.is_unacknowledged();
        let is_follower = self.leader.is_none();
        let state = self.leader.as_mut().map_or(&mut self.state, |leader| &mut leader.committed);
        // A reset cancels commands that were written before it, wherever they are in the log.
        let current = operations.generation == state.generation;
        let applied = Applied { time: operations.at, ..Applied::default() };
        let mut transition = Transition { state, store: ctx.store, unacknowledged, applied };
        let mut acked_up_to = None;
        while let Some(operation) = operations.next() {
            let operation = operation?;
            let cause = operations.cause.take();
            if !current {
                continue;
            }
            if is_follower {
                self.activity.observe(operation, cause.as_ref(), operations.at, !unacknowledged);
            }
            if let Operation::AckedUpTo { sequence } = operation {
                acked_up_to = acked_up_to.max(Some(sequence));
            }
            let pending = transition.state.pending.len();
            transition.apply(operation, operations.at, cause);
            if is_follower {
                self.floor.observe(transition.state, operation, transition.state.pending.len() < pending);
            }
        }
        let applied = transition.applied;
        self.dirty = true;
        if let Some(sequence) = acked_up_to {
            self.complete_deferred_ack(sequence);
        }
        if live {
            for sequence in &applied.given_up {
                self.queue_dead_letter(ctx, *sequence);
            }
            if let Some(leader) = &mut self.leader {
                leader.release_committed(ctx);
            }
        }
        Ok(applied)
    }

    /// Acknowledges the messages up to this one in the committed state.
    pub(super) fn commit_acks(&mut self, ctx: &Context<'_>, last: u64) -> Applied {
        let state = self.leader.as_mut().map_or(&mut self.state, |leader| &mut leader.committed);
        let mut transition =
            Transition { state, store: ctx.store, unacknowledged: false, applied: Applied::default() };
        transition.ack_up_to(last);
        self.dirty = true;
        transition.applied
    }

    /// Whether the stream must keep the message for this consumer, according to the committed state.
    pub fn needs(&self, sequence: u64, subject: &[u8]) -> bool {
        self.settings.filter.matches(subject) && self.committed().needs(sequence, self.is_unacknowledged())
    }

    /// Whether it needs a matching message once the leader's changes have committed.
    pub(crate) fn will_need(&self, sequence: u64) -> bool {
        self.state.needs(sequence, self.is_unacknowledged())
    }
}

/// Everything that applying a command may read or change.
struct Transition<'a> {
    state: &'a mut State,
    store: &'a dyn StreamStore,
    /// The ack policy is `none`.
    unacknowledged: bool,
    applied: Applied,
}

impl Transition<'_> {
    fn apply(&mut self, operation: Operation, at: Timestamp, cause: Option<Cause>) {
        match operation {
            Operation::Delivered { first, count, position } => {
                self.deliver(first..=first + (count - 1), position, at)
            }
            Operation::Redelivered { sequence, position, deliveries } => {
                self.state.redeliver(sequence, position, at, deliveries);
            }
            Operation::Acked { first, count } => {
                (first..first + count).for_each(|sequence| self.ack(sequence))
            }
            Operation::AckedUpTo { sequence } if self.unacknowledged => self.finish_delivered(0..=sequence),
            Operation::AckedUpTo { sequence } => self.ack_up_to(sequence),
            Operation::Postponed { sequence, at } => {
                if let Some(pending) = self.state.pending.get_mut(&sequence) {
                    pending.at = at;
                }
            }
            Operation::Exhausted { sequence } => {
                self.state.exhaust(sequence);
                self.applied.exhausted.push(sequence);
            }
            Operation::Parked { sequence } => self.state.park(sequence, self.is_stored(sequence)),
            Operation::GivenUp { sequence } => {
                self.state.give_up(sequence, cause.unwrap_or(Cause::MaxDeliver));
                self.applied.given_up.push(sequence);
            }
            Operation::DeadLettered { sequence } => {
                self.state.count_dead_letter();
                self.ack(sequence);
            }
            Operation::Skipped { .. } => {}
        }
    }

    fn deliver(&mut self, sequences: RangeInclusive<u64>, position: u64, at: Timestamp) {
        let (first, last) = (*sequences.start(), *sequences.end());
        if self.unacknowledged {
            self.state.deliver(last, position + (last - first), at, Await::Apply);
            return self.finish_delivered(sequences);
        }
        let stored = self.store.state();
        let all_stored =
            stored.deleted == 0 && stored.first_sequence <= first && last <= stored.last_sequence;
        for (sequence, position) in sequences.zip(position..) {
            // A message that was removed since its delivery needs no acknowledgement.
            let awaits = if all_stored || self.is_stored(sequence) { Await::Ack } else { Await::Nothing };
            self.state.deliver(sequence, position, at, awaits);
        }
    }

    fn is_stored(&self, sequence: u64) -> bool {
        !matches!(self.store.subject_of(sequence), Ok(None))
    }

    fn ack(&mut self, sequence: u64) {
        if self.state.finish(sequence).is_none() {
            self.state.exhausted.remove(&sequence);
            self.state.unapplied.remove(&sequence);
        }
        match self.applied.acked.last_mut() {
            Some(last) if *last.end() + 1 == sequence => *last = *last.start()..=sequence,
            _ => self.applied.acked.push(sequence..=sequence),
        }
    }

    fn ack_up_to(&mut self, last: u64) {
        let State { unapplied, pending, exhausted, .. } = &*self.state;
        let pending = pending.range(..=last).map(|(sequence, _)| sequence);
        let exhausted = exhausted.range(..=last).map(|(sequence, _)| sequence);
        let done: Vec<u64> = unapplied.range(..=last).chain(pending).chain(exhausted).copied().collect();
        done.into_iter().for_each(|sequence| self.ack(sequence));
    }

    /// With ack policy `none`, a delivered message is done.
    fn finish_delivered(&mut self, sequences: RangeInclusive<u64>) {
        let (first, last) = sequences.into_inner();
        if last > self.state.applied {
            self.applied.acked.push(first.max(self.state.applied + 1)..=last);
            self.state.apply_delivery(last);
        }
    }
}
