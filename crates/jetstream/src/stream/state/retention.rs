//! Removes messages that exceed the stream's limits, or that its retention policy no longer keeps.
//!
//! Messages that wait for a dead letter are neither counted nor removed.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use api::jetstream::stream::{Discard, Retention};
use store::stream::{Error as StoreError, Filter, Meter};

use super::dead_letters::Removable;
use super::removal_batch::RemovalBatch;
use super::steps::Progress;
use super::workers::end_elsewhere;
use super::{Env, ReplicatedState, Unsaved};
use crate::consumer::{Applied, RemoveReason};

/// The ack that removes a message from a work queue, where mirrors and sources share it with a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueRemoval {
    /// The rule of logs from before cluster version 4.
    FirstAck,
    LastAck,
}

impl ReplicatedState {
    /// Enforces the limits after a message was stored under this subject.
    pub(crate) fn enforce_limits(&mut self, env: &mut Env<'_>, subject: &[u8]) -> Result<(), StoreError> {
        // This is `in_steps`, except that the subject is copied only for a later step.
        if self.is_paused() || self.trim(env, subject)? == Progress::Paused {
            let subject = Box::<[u8]>::from(subject);
            self.steps.push(move |state, env| state.trim(env, &subject));
        }
        Ok(())
    }

    /// Enforces the limits of every subject and of the whole stream.
    pub(super) fn enforce_all_limits(&mut self, env: &mut Env<'_>) -> Result<(), StoreError> {
        if let Some(max) = limit(self.config().max_msgs_per_subject) {
            self.enforce_subject_limit(env, max)?;
        }
        self.in_steps(env, Self::trim_stream)
    }

    fn trim(&mut self, env: &mut Env<'_>, subject: &[u8]) -> Result<Progress, StoreError> {
        if let Some(max) = limit(self.config().max_msgs_per_subject)
            && self.trim_subject(env, subject, max)? == Progress::Paused
        {
            return Ok(Progress::Paused);
        }
        self.trim_stream(env)
    }

    /// Why `max_msgs_per_subject` removes a message.
    pub(super) fn displacement_reason(&self) -> RemoveReason {
        if self.config().retention == Retention::Limits {
            RemoveReason::Replaced
        } else {
            RemoveReason::Limits
        }
    }

    pub(super) fn trim_subject(
        &mut self,
        env: &mut Env<'_>,
        subject: &[u8],
        max: u64,
    ) -> Result<Progress, StoreError> {
        let max = max.saturating_add(self.dead_letters.count_of_subject(subject));
        let reason = self.displacement_reason();
        while let Some(stored) = self.store.subject_state(subject).filter(|stored| stored.messages > max) {
            let first = match self.dead_letters.first_removable(
                &*self.store,
                Some(subject),
                stored.first,
                &mut self.steps,
            )? {
                Removable::Found(first) => first,
                Removable::None => break,
                Removable::Paused => return Ok(Progress::Paused),
            };
            if !self.steps.take(&*self.store) {
                return Ok(Progress::Paused);
            }
            // An unreadable message is not found, and trying again would not end. Another round would search for the next
            // oldest message, even if that stays.
            if !self.remove(env, first, reason)? || stored.messages - 1 == max {
                break;
            }
        }
        Ok(Progress::Done)
    }

    /// Enforces `max_msgs` and `max_bytes`.
    fn trim_stream(&mut self, env: &mut Env<'_>) -> Result<Progress, StoreError> {
        let config = self.config();
        let (messages_max, bytes_max) = (limit(config.max_msgs), limit(config.max_bytes));
        if config.discard == Discard::New || messages_max.is_none() && bytes_max.is_none() {
            return Ok(Progress::Done);
        }
        let mut batch = RemovalBatch::new(RemoveReason::Limits);
        let progress = loop {
            let stored = self.store.state();
            let messages = stored.messages.saturating_sub(self.dead_letters.len() as u64);
            let bytes = stored.bytes.saturating_sub(self.dead_letters.bytes());
            let is_over =
                messages_max.is_some_and(|max| messages > max) || bytes_max.is_some_and(|max| bytes > max);
            if !is_over || messages == 0 {
                break Progress::Done;
            }
            let first = match self.dead_letters.first_removable(
                &*self.store,
                None,
                stored.first_sequence,
                &mut self.steps,
            )? {
                Removable::Found(first) => first,
                Removable::None => break Progress::Done,
                Removable::Paused => break Progress::Paused,
            };
            if !self.steps.take(&*self.store) {
                break Progress::Paused;
            }
            // An unreadable message is not found, and trying again would not end.
            let Some(removed) = self.remove_from_store(first, false)? else { break Progress::Done };
            batch.push(self, env, removed);
        };
        batch.flush(self, env);
        Ok(progress)
    }

    /// Whether an interest stream or work queue must keep this message. The dead letters of the consumer `except` do not count.
    pub(crate) fn is_needed(&self, sequence: u64, subject: &[u8], except: Option<u64>) -> bool {
        self.dead_letters.is_held(sequence, except)
            || self.consumers.needs(sequence, subject)
            || self.kept_schedule(subject) == Some(sequence)
    }

    /// From now on, an interest stream keeps each schedule until it ends.
    pub(crate) fn keep_schedules(&mut self) {
        if !std::mem::replace(&mut self.keeps_schedules, true) {
            self.checkpoints.mark(Unsaved::Metadata);
        }
    }

    /// The sequence of the schedule that an interest stream keeps on this subject.
    fn kept_schedule(&self, subject: &[u8]) -> Option<u64> {
        let is_kept = self.keeps_schedules && self.config().retention == Retention::Interest;
        is_kept.then(|| self.schedules.get(subject)).flatten().map(|firing| firing.sequence)
    }

    /// Ends the schedule of a subject. Its message stays, unless it was kept only for the schedule.
    pub(super) fn cancel_schedule(&mut self, env: &mut Env<'_>, subject: &[u8]) -> Result<(), StoreError> {
        let kept = self.kept_schedule(subject).filter(|_| !self.rules.is_staged);
        self.schedules.cancel(subject);
        let Some(sequence) = kept else { return Ok(()) };
        let subject = Box::<[u8]>::from(subject);
        self.then(env, move |state, env| {
            if !state.is_needed(sequence, &subject, None) {
                state.remove(env, sequence, RemoveReason::Acked)?;
            }
            Ok(())
        })
    }

    /// Removes the messages that this consumer was the last to need, then updates its dead letters.
    pub(super) fn remove_acked(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        applied: Applied,
        removal: QueueRemoval,
    ) -> Result<(), StoreError> {
        let retention = self.config().retention;
        let ignores_others = retention == Retention::WorkQueue && removal == QueueRemoval::FirstAck;
        // A job that has moved to another worker's filter is finished for that one too.
        let (shares_queue, is_worker) = self
            .consumers
            .get(id)
            .map_or((false, false), |own| (own.committed().state().shares_queue(), self.is_worker(own)));
        let (mut done, mut from) = (0, 0);
        self.in_steps(env, move |state, env| {
            while let Some(range) = applied.acked.get(done).filter(|_| retention != Retention::Limits) {
                let stored = state.store.state();
                let first = (*range.start()).max(stored.first_sequence).max(from);
                for sequence in first..=(*range.end()).min(stored.last_sequence) {
                    if !state.steps.take(&*state.store) {
                        from = sequence;
                        return Ok(Progress::Paused);
                    }
                    let Some(subject) = state.store.subject_of(sequence)? else { continue };
                    let is_finished = match is_worker {
                        true => shares_queue || state.consumers.is_left_over(sequence),
                        false => state.is_finished(sequence),
                    };
                    let is_needed = match is_finished {
                        true => state.keeps_finished(sequence, &subject, Some(id)),
                        false => {
                            !ignores_others && state.is_needed(sequence, &subject, Some(id))
                                || !is_worker && state.has_had_worker(&subject)
                        }
                    };
                    if !is_needed {
                        state.remove(env, sequence, RemoveReason::Acked)?;
                    } else if is_worker {
                        state.note_finished(sequence, &subject);
                        // A worker that is writing its dead letter no longer runs it.
                        if is_finished
                            && state.is_finished(sequence)
                            && !state.dead_letters.is_held(sequence, Some(id))
                        {
                            end_elsewhere(state, env, sequence, subject);
                        }
                    }
                }
                (done, from) = (done + 1, 0);
            }
            if shares_queue {
                state.release_exhausted(env, id, &applied.exhausted)?;
            }
            for sequence in &applied.given_up {
                state.dead_letters.hold(&*state.store, &state.rules, id, *sequence)?;
            }
            let finished = state.dead_letters.finished_by(&applied);
            state.release_dead_letters(env, id, finished).map(|()| Progress::Done)
        })
    }

    /// On an interest stream, removes the matching messages from a sequence on that no consumer needs. `except` is a
    /// consumer that was deleted or reset.
    pub(super) fn remove_unneeded(
        &mut self,
        env: &mut Env<'_>,
        filter: Filter,
        from: u64,
        except: Option<u64>,
    ) -> Result<(), StoreError> {
        if self.config().retention != Retention::Interest || self.rules.is_staged {
            return Ok(());
        }
        self.remove_matching(env, filter, from..=u64::MAX, move |state, sequence, subject| {
            let is_unwanted = !state.is_needed(sequence, subject, except);
            // After a change of the retention, these are the messages that all consumers have finished.
            state.unprocessed.unwanted += u64::from(is_unwanted && except.is_some());
            is_unwanted
        })
    }

    /// Removes the matching messages of a range that are done, in steps.
    pub(super) fn remove_matching(
        &mut self,
        env: &mut Env<'_>,
        filter: Filter,
        range: RangeInclusive<u64>,
        is_done: impl Fn(&mut Self, u64, &[u8]) -> bool + Send + 'static,
    ) -> Result<(), StoreError> {
        let (mut from, last) = range.into_inner();
        self.in_steps(env, move |state, env| {
            let found = state.search_step(&filter, from, last)?;
            state.store.meter().spend(found.sequences.len() as u64 * Meter::ITEM);
            for sequence in found.sequences {
                let subject = state.store.subject_of(sequence)?;
                if subject.is_some_and(|subject| is_done(state, sequence, &subject)) {
                    state.remove(env, sequence, RemoveReason::Acked)?;
                }
            }
            Ok(Progress::advance(&mut from, found.next))
        })
    }

    /// Releases all messages that a deleted or reset consumer held for dead letters.
    pub(super) fn release_consumer(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), StoreError> {
        self.then(env, move |state, env| {
            let held = state.dead_letters.held_by(id);
            state.release_dead_letters(env, id, held)
        })
    }

    /// Makes the limits count these messages again, then enforces them.
    fn release_dead_letters(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        sequences: Vec<u64>,
    ) -> Result<(), StoreError> {
        let (mut sequences, mut subjects) = (sequences.into_iter(), VecDeque::new());
        self.in_steps(env, move |state, env| {
            while sequences.len() > 0 || !subjects.is_empty() {
                if let Some(sequence) = sequences.next() {
                    subjects.extend(state.dead_letters.release(id, sequence));
                } else if let Some(subject) = subjects.front() {
                    if state.trim(env, subject)? == Progress::Paused {
                        return Ok(Progress::Paused);
                    }
                    subjects.pop_front();
                }
                if !state.steps.take(&*state.store) {
                    return Ok(Progress::Paused);
                }
            }
            Ok(Progress::Done)
        })
    }
}

/// A configured limit. Zero and negative values mean none.
fn limit(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|limit| *limit > 0)
}
