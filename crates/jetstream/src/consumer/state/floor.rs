//! The ack floor that a consumer reports.
//!
//! As on nats-server, it moves when a message is acknowledged or removed, and not when a delivery skips messages or
//! one reaches `max_deliver`. Followers derive it from the commands that they apply. Checkpoints leave it out, so a
//! restart may move it up to the first pending message.

use super::command::Operation;
use super::exhausted::ACKED_AND_KEPT;
use super::progress::{Position, State};

#[derive(Debug, Clone, Copy)]
pub(crate) struct AckFloor(Position);

impl AckFloor {
    /// The highest floor that this state allows.
    pub(crate) fn of(state: &State) -> Self {
        Self(state.floor())
    }

    pub(crate) fn position(self) -> Position {
        self.0
    }

    /// Advances if no pending message precedes this finished one.
    pub(crate) fn finished(&mut self, state: &State, sequence: u64) {
        if state.pending.first_key_value().is_none_or(|(first, _)| sequence < *first) {
            *self = Self::of(state);
        }
    }

    /// Advances after an ack for all messages up to this one. The floor also passes those that left the stream.
    pub(crate) fn finished_up_to(&mut self, state: &State, sequence: u64) {
        self.finished(state, sequence);
        if !state.pending.is_empty() {
            // Later messages that the filter skips join the floor with the next ack.
            self.0.stream = self.0.stream.min(sequence);
        }
    }

    /// Follows an operation that a follower has applied. `has_finished` tells whether it ended a pending message.
    pub(crate) fn observe(&mut self, state: &State, operation: Operation, has_finished: bool) {
        match operation {
            Operation::Acked { first, .. } | Operation::DeadLettered { sequence: first } if has_finished => {
                self.finished(state, first);
            }
            Operation::Unparked { sequence } => self.finished(state, sequence),
            Operation::AckedUpTo { sequence } if has_finished || sequence > self.0.stream => {
                self.finished_up_to(state, sequence);
            }
            Operation::Exhausted { sequence } if state.exhausted.get(&sequence) == Some(&ACKED_AND_KEPT) => {
                self.finished(state, sequence);
            }
            // The messages need no ack, or were removed before this command.
            Operation::Delivered { first, .. } if !state.pending.contains_key(&first) => {
                self.finished(state, first);
            }
            _ => {}
        }
    }

    /// Takes back the acks that a former leader has not committed.
    pub(crate) fn limit_to(&mut self, committed: &State) {
        let highest = committed.floor();
        if self.0.stream > highest.stream || self.0.consumer > highest.consumer {
            self.0 = highest;
        }
    }
}
