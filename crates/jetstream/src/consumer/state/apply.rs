//! Applies a consumer's commands to its committed state, with the same code on every replica.

use std::ops::RangeInclusive;

use store::Timestamp;
use store::stream::StreamStore;

use super::command::{Operation, Operations};
use super::format::FormatError;
use super::job::{Await, Event};
use super::passed::Passed;
use super::progress::{Cause, Pending, State};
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
    ) -> Result<Applied, FormatError> {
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
                report.follow_floor(self.state, operation, self.state.pending.len() < pending);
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
        let (job, event) = match operation {
            Operation::Delivered { first, count, position } => {
                return self.deliver(first..=first + (count - 1), position, at);
            }
            Operation::Acked { first, count } => {
                return (first..first + count).for_each(|sequence| self.finish(sequence, &Event::Ack));
            }
            Operation::AckedUpTo { sequence } if self.unacknowledged => {
                return self.finish_delivered(0..=sequence);
            }
            Operation::AckedUpTo { sequence } => return self.ack_up_to(sequence),
            Operation::DeadLettered { sequence } => {
                self.applied.dead_lettered += 1;
                return self.finish(sequence, &Event::DeadLetter);
            }
            Operation::Redelivered { sequence, position, deliveries } => {
                (sequence, Event::Redeliver(Pending::new(position, at, deliveries)))
            }
            Operation::Postponed { sequence, at } => (sequence, Event::Postpone(at)),
            Operation::Naked { sequence, at } => (sequence, Event::Nak(at)),
            Operation::Parked { sequence } => (sequence, Event::Park { is_stored: self.is_stored(sequence) }),
            Operation::Unparked { sequence } => (sequence, Event::Unpark),
            Operation::Exhausted { sequence } => {
                self.applied.exhausted.push(sequence);
                (sequence, Event::Exhaust)
            }
            Operation::GivenUp { sequence } => {
                self.applied.given_up.push(sequence);
                (sequence, Event::GiveUp(cause.unwrap_or(Cause::MaxDeliver)))
            }
            Operation::Sign(signer) => {
                self.applied.sets_signer = true;
                return self.state.set_signer(signer);
            }
            Operation::Remember { reach, advance } => {
                self.state.passed.get_or_insert_with(|| Box::new(Passed::new(reach, advance)));
                return;
            }
            Operation::Skipped { .. } => return,
        };
        self.state.apply(job, &event);
    }

    fn deliver(&mut self, sequences: RangeInclusive<u64>, position: u64, at: Timestamp) {
        let (first, last) = (*sequences.start(), *sequences.end());
        if self.unacknowledged {
            self.state
                .apply(last, &Event::Deliver(Pending::new(position + (last - first), at, 1), Await::Apply));
            return self.finish_delivered(sequences);
        }
        let stored = self.store.state();
        let all_stored =
            stored.deleted == 0 && stored.first_sequence <= first && last <= stored.last_sequence;
        for (sequence, position) in sequences.zip(position..) {
            // A message that was removed since its delivery needs no acknowledgement.
            let is_stored = all_stored || self.is_stored(sequence);
            let awaits = if is_stored { Await::Ack } else { Await::Nothing };
            self.state.apply(sequence, &Event::Deliver(Pending::new(position, at, 1), awaits));
        }
    }

    fn is_stored(&self, sequence: u64) -> bool {
        is_alias(sequence) || !matches!(self.store.subject_of(sequence), Ok(None))
    }

    #[inline]
    fn finish(&mut self, sequence: u64, event: &Event) {
        self.state.apply(sequence, event);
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
        done.into_iter().for_each(|sequence| self.finish(sequence, &Event::Ack));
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
