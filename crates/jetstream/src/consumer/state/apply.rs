//! Applies a consumer's commands to its committed state, with the same code on every replica.

use std::ops::RangeInclusive;

use store::Timestamp;
use store::stream::StreamStore;

use super::command::{CommandError, Operation, Operations};
use super::exhausted::ACKED_AND_KEPT;
use super::progress::{Await, Cause, Holder, State};
use super::replays::is_alias;
use super::report::Report;

/// The consequences of an applied command for the stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Messages that this consumer does not need any more.
    pub acked: Vec<RangeInclusive<u64>>,
    /// Messages that must stay until their dead letter is stored.
    pub given_up: Vec<u64>,
    /// Messages that have reached `max_deliver` and get no dead letter.
    pub exhausted: Vec<u64>,
    /// How many of `exhausted` are in fact acknowledged, and only kept for another consumer.
    pub(crate) acked_and_kept: usize,
    /// How many of `acked` are done because their dead letter is stored.
    pub dead_lettered: u64,
    /// The command has given the consumer the key for its dead letters.
    pub(crate) sets_signer: bool,
    /// The leader's time when it wrote the command.
    pub time: Timestamp,
    /// The highest sequence up to which it acknowledged all messages.
    pub(crate) acked_up_to: Option<u64>,
}

/// Everything that applying a command may read or change.
pub(crate) struct Transition<'a> {
    state: &'a mut State,
    store: &'a dyn StreamStore,
    /// The ack policy is `none`.
    unacknowledged: bool,
    applied: Applied,
}

impl<'a> Transition<'a> {
    pub(crate) fn new(state: &'a mut State, store: &'a dyn StreamStore, unacknowledged: bool) -> Self {
        Self { state, store, unacknowledged, applied: Applied::default() }
    }

    /// Applies a command. A follower passes its report, which the leader keeps current by itself.
    pub(crate) fn run(
        mut self,
        command: &[u8],
        mut report: Option<&mut Report>,
    ) -> Result<Applied, CommandError> {
        let mut operations = Operations::read(command)?;
        // A reset cancels commands that were written before it, wherever they are in the log.
        let current = operations.generation == self.state.generation;
        self.applied.time = operations.at;
        while let Some(operation) = operations.next() {
            let (operation, cause) = (operation?, operations.cause.take());
            if !current {
                continue;
            }
            if let Some(report) = &mut report {
                report.observe(operation, cause.as_ref(), operations.at, !self.unacknowledged);
            }
            if let Operation::AckedUpTo { sequence } = operation {
                self.applied.acked_up_to = self.applied.acked_up_to.max(Some(sequence));
            }
            let pending = self.state.pending.len();
            self.apply(operation, operations.at, cause);
            if let Some(report) = &mut report {
                report.floor.observe(self.state, operation, self.state.pending.len() < pending);
            }
        }
        Ok(self.applied)
    }

    /// Acknowledges the messages up to this one.
    pub(crate) fn run_acks(mut self, last: u64) -> Applied {
        self.ack_up_to(last);
        self.applied
    }

    fn apply(&mut self, operation: Operation, at: Timestamp, cause: Option<Cause>) {
        match operation {
            Operation::Delivered { first, count, position } => {
                self.deliver(first..=first + (count - 1), position, at)
            }
            Operation::Redelivered { sequence, position, deliveries } => {
                self.state.redeliver(sequence, position, at, deliveries, Holder::UNKNOWN);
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
            Operation::Naked { sequence, at } => {
                if let Some(pending) = self.state.pending.get_mut(&sequence) {
                    (pending.at, pending.holder) = (at, Holder::RETRY);
                }
            }
            Operation::Unparked { sequence } => _ = self.state.parked.remove(sequence),
            Operation::Exhausted { sequence } => {
                let pending = self.state.exhaust(sequence);
                self.applied.acked_and_kept +=
                    usize::from(pending.is_some_and(|own| own.count == ACKED_AND_KEPT));
                self.applied.exhausted.push(sequence);
            }
            Operation::Parked { sequence } => self.state.park(sequence, self.is_stored(sequence)),
            Operation::GivenUp { sequence } => {
                self.state.give_up(sequence, cause.unwrap_or(Cause::MaxDeliver));
                self.applied.given_up.push(sequence);
            }
            Operation::DeadLettered { sequence } => {
                self.state.count_dead_letter();
                self.applied.dead_lettered += 1;
                self.ack(sequence);
            }
            Operation::Sign(signer) => {
                self.state.set_signer(signer);
                self.applied.sets_signer = true;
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
            let is_stored = all_stored || self.is_stored(sequence);
            let awaits = if is_stored { Await::Ack(Holder::UNKNOWN) } else { Await::Nothing };
            self.state.deliver(sequence, position, at, awaits);
        }
    }

    fn is_stored(&self, sequence: u64) -> bool {
        is_alias(sequence) || !matches!(self.store.subject_of(sequence), Ok(None))
    }

    fn ack(&mut self, sequence: u64) {
        if self.state.finish(sequence).is_none() {
            self.state.exhausted.remove(sequence);
            self.state.unapplied.remove(&sequence);
        }
        self.state.release_replayed(sequence);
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
