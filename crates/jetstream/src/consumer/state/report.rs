//! Values that only consumer info uses: the ack floor, the `last_active` times, and positions beyond the last delivery.
//!
//! The leader records them as they happen, and followers derive them from the commands that they apply. Checkpoints and
//! digests leave them out, so a restart may move the ack floor up to the first pending message.
//!
//! As on nats-server, the floor moves when a message is acknowledged or removed, and not when a delivery skips messages or
//! one reaches `max_deliver`.

use api::jetstream::consumer::SequenceInfo;
use store::Timestamp;

use super::command::Operation;
use super::exhausted::ACKED_AND_KEPT;
use super::job::{Change, JobState};
use super::progress::{Cause, Position, State};
use crate::clock::api_time;
use crate::consumer::context::RemoveReason;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Report {
    pub(crate) floor: Position,
    pub(crate) delivered_at: Option<Timestamp>,
    pub(crate) acked_at: Option<Timestamp>,
    /// Consumer info reports at least this as delivered, because a waiting client's search or a purge has passed it.
    pub(crate) skipped: u64,
    /// Consumer info reports an ack floor of at least this, because a purge has removed the messages before.
    purged_floor: u64,
}

impl Report {
    pub(crate) fn of(state: &State) -> Self {
        Self { floor: state.floor(), delivered_at: None, acked_at: None, skipped: 0, purged_floor: 0 }
    }

    /// Follows an operation that a follower has applied. `has_finished` tells whether it ended a pending message.
    pub(crate) fn follow_floor(&mut self, state: &State, operation: Operation, has_finished: bool) {
        match operation {
            Operation::Acked { first, .. } | Operation::DeadLettered { sequence: first } if has_finished => {
                self.finished(state, first);
            }
            Operation::AckedUpTo { sequence } if has_finished || sequence > self.floor.stream => {
                self.finished_up_to(state, sequence);
            }
            Operation::Exhausted { sequence } if state.exhausted.get(&sequence) == Some(&ACKED_AND_KEPT) => {
                self.finished(state, sequence);
            }
            Operation::Unparked { sequence } => self.finished(state, sequence),
            // The messages need no ack, or were removed before this command.
            Operation::Delivered { first, .. } if !state.pending.contains_key(&first) => {
                self.finished(state, first)
            }
            _ => {}
        }
    }

    /// Advances the floor if no pending message precedes this finished one.
    pub(crate) fn finished(&mut self, state: &State, sequence: u64) {
        if state.pending.first_key_value().is_none_or(|(first, _)| sequence < *first) {
            self.floor = state.floor();
        }
    }

    /// Advances it after an ack for all messages up to this one. It also passes those that left the stream.
    pub(crate) fn finished_up_to(&mut self, state: &State, sequence: u64) {
        self.finished(state, sequence);
        if !state.pending.is_empty() {
            // Later messages that the filter skips join the floor with the next ack.
            self.floor.stream = self.floor.stream.min(sequence);
        }
    }

    /// Takes back the acks that a former leader has not committed.
    pub(crate) fn limit_floor(&mut self, committed: &State) {
        let highest = committed.floor();
        if self.floor.stream > highest.stream || self.floor.consumer > highest.consumer {
            self.floor = highest;
        }
    }

    /// Records a committed operation. `has_acks` is false for ack policy `none`, which logs its position like an ack.
    pub(crate) fn observe(
        &mut self,
        operation: Operation,
        cause: Option<&Cause>,
        at: Timestamp,
        has_acks: bool,
    ) {
        let time = match (operation, cause) {
            (
                Operation::Delivered { .. }
                | Operation::Redelivered { .. }
                | Operation::Postponed { .. }
                | Operation::Naked { .. },
                _,
            ) => &mut self.delivered_at,
            (Operation::Acked { .. } | Operation::AckedUpTo { .. }, _) if has_acks => &mut self.acked_at,
            (Operation::GivenUp { .. }, Some(Cause::Terminated(_))) => &mut self.acked_at,
            (Operation::Skipped { delivered, ack_floor }, _) => {
                (self.skipped, self.purged_floor) = (delivered, ack_floor);
                return;
            }
            _ => return,
        };
        *time = Some(at);
    }

    /// Raises the reported positions. Returns the operation without which followers would report lower ones.
    pub(crate) fn skip_to(&mut self, state: &State, delivered: u64, ack_floor: u64) -> Option<Operation> {
        let is_news = delivered > self.skipped.max(state.delivered.stream) || ack_floor > self.purged_floor;
        let (delivered, ack_floor) = (delivered.max(self.skipped), ack_floor.max(self.purged_floor));
        (self.skipped, self.purged_floor) = (delivered, ack_floor);
        is_news.then_some(Operation::Skipped { delivered, ack_floor })
    }

    pub(crate) fn forget_skipped(&mut self) {
        (self.skipped, self.purged_floor) = (0, 0);
    }

    /// Lets the floor follow the removal of a message.
    pub(crate) fn follow_removal(&mut self, state: &State, change: Change, reason: RemoveReason) {
        // An exhausted message has held the floor back, too.
        let is_purged = matches!(reason, RemoveReason::Purged | RemoveReason::SubjectPurged);
        if change.from.is_pending() || is_purged && change.from == JobState::Exhausted {
            self.finished(state, change.job);
        }
    }

    /// `delivered` and `ack_floor` of consumer info.
    pub(crate) fn describe(&self, state: &State) -> [SequenceInfo; 2] {
        let describe = |position: Position, stream_min: u64, at: Option<Timestamp>| SequenceInfo {
            consumer_seq: position.consumer,
            stream_seq: position.stream.max(stream_min),
            last_active: at.map(api_time),
        };
        [
            describe(state.delivered, self.skipped, self.delivered_at),
            describe(self.floor, self.purged_floor, self.acked_at),
        ]
    }
}
