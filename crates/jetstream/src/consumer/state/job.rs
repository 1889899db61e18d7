//! The states of a job, and the one function that changes them, on the leader and on followers alike.
//!
//! A job is a message of the stream, or a [replayed](super::replays) one. [`State`] keeps the jobs of each state in a compact
//! collection. Everything else that the leader knows of them follows the [`Change`]s.

use store::Timestamp;

use super::progress::{Cause, Holder, Pending, State};
use super::replays::{ReplayChange, is_alias};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobState {
    /// The position has not reached it, or it is finished, skipped or removed.
    Absent,
    /// The position has passed it, and it waits for its first delivery.
    Parked,
    /// A connected worker has it.
    Running,
    /// Its worker has disconnected, or an earlier leader has delivered it. An answer may still come.
    Unattended,
    /// Its attempt has failed, and it waits for the time of the next.
    Delayed,
    /// Its next attempt waits for a worker.
    Due,
    /// It waits until its dead letter is stored.
    GivenUp,
    /// It has reached `max_deliver` without a dead letter. The stream keeps it.
    Exhausted,
}

impl JobState {
    /// Whether it counts in `num_ack_pending`.
    pub(crate) fn is_pending(self) -> bool {
        !matches!(self, Self::Absent | Self::Parked | Self::Exhausted)
    }

    /// Whether its attempt has not ended.
    pub(crate) fn is_in_attempt(self) -> bool {
        matches!(self, Self::Running | Self::Unattended)
    }

    #[inline]
    fn of(holder: Holder) -> Self {
        match holder {
            Holder::UNKNOWN => Self::Unattended,
            Holder::RETRY => Self::Delayed,
            Holder::DUE => Self::Due,
            _ => Self::Running,
        }
    }
}

/// What a delivered message waits for before the stream may remove it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Await {
    Ack,
    /// The message has been removed already.
    Nothing,
    /// The commit of its delivery, with ack policy `none`.
    Apply,
}

/// What happens to a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// `is_stored` is false if the message has been removed since.
    Park {
        is_stored: bool,
    },
    Unpark,
    Deliver(Pending, Await),
    /// The job keeps the position of its first delivery.
    Redeliver(Pending),
    /// Its ack wait begins again at this time.
    Postpone(Timestamp),
    /// Like `Postpone`, for an attempt that has failed.
    Nak(Timestamp),
    /// Its ack wait or delay has ended, or its worker has left. The log does not record that.
    PassTo(Holder),
    GiveUp(Cause),
    Exhaust,
    Ack,
    /// Its dead letter has been stored.
    DeadLetter,
    /// The message has left the stream.
    Remove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) job: u64,
    pub(crate) from: JobState,
    pub(crate) to: JobState,
}

impl State {
    pub(crate) fn state_of(&self, job: u64) -> JobState {
        match self.pending.get(&job) {
            Some(pending) => self.state_of_pending(job, pending),
            None if self.parked.contains(job) => JobState::Parked,
            None if self.exhausted.contains_key(&job) => JobState::Exhausted,
            None => JobState::Absent,
        }
    }

    #[inline]
    pub(crate) fn state_of_pending(&self, job: u64, pending: &Pending) -> JobState {
        if self.is_given_up(job) { JobState::GivenUp } else { JobState::of(pending.holder) }
    }

    /// Returns `None` if the job is in no state that the event changes. A replay of the log may repeat events.
    #[inline(always)]
    pub(crate) fn apply(&mut self, job: u64, event: &Event) -> Option<Change> {
        use JobState::{Absent, Exhausted, GivenUp, Parked};
        let (from, to) = match *event {
            Event::Park { .. } if job <= self.delivered.stream => return None,
            Event::Park { is_stored } => {
                self.pass(job);
                (is_stored && self.parked.insert(job)).then_some((Absent, Parked))?
            }
            Event::Unpark => self.parked.remove(job).then_some((Parked, Absent))?,
            Event::Deliver(pending, awaits) => self.deliver(job, pending, awaits)?,
            Event::Redeliver(Pending { position, at, count, holder }) => {
                self.delivered.consumer = self.delivered.consumer.max(position);
                self.edit_pending(job, |own| Pending { at, holder, count: own.count.max(count), ..own })?
            }
            Event::Postpone(at) => self.edit_pending(job, |own| Pending { at, ..own })?,
            Event::Nak(at) => self.edit_pending(job, |own| Pending { at, holder: Holder::RETRY, ..own })?,
            Event::PassTo(holder) => self.edit_pending(job, |own| Pending { holder, ..own })?,
            Event::GiveUp(ref cause) => {
                let from = Some(self.state_of(job)).filter(|own| own.is_pending() && *own != GivenUp)?;
                self.dead_letters.get_or_insert_default().open.insert(job, cause.clone());
                (from, GivenUp)
            }
            Event::Exhaust => {
                let (from, pending) = self.take_pending(job)?;
                self.exhausted.insert(job, pending.count);
                (from, Exhausted)
            }
            Event::Ack | Event::DeadLetter => {
                // A letter counts even if its message has been removed since.
                if matches!(event, Event::DeadLetter) {
                    self.dead_letters.get_or_insert_default().stored += 1;
                }
                if let Some(log) = self.dead_letters.as_mut().filter(|_| is_alias(job)) {
                    log.replays.remove(job);
                }
                (self.take_delivered(job)?, Absent)
            }
            Event::Remove => {
                self.initial.iter_mut().for_each(|initial| _ = initial.sequences.remove(job));
                let parked = self.parked.remove(job).then_some(Parked);
                (self.take_delivered(job).or(parked)?, Absent)
            }
        };
        Some(Change { job, from, to })
    }

    /// Stops leaving a job to another consumer of the work queue, and parks it if it is wanted. Returns false if it was not left.
    pub(crate) fn reclaim(&mut self, job: u64, is_wanted: bool) -> bool {
        let was_left = self.state_of(job) == JobState::Absent
            && self.passed.as_mut().is_some_and(|passed| passed.taken.remove(job));
        self.parked.extend((was_left && is_wanted).then_some(job));
        was_left
    }

    /// Parks the jobs of a replay.
    pub(crate) fn replay(&mut self, change: &ReplayChange) {
        for job in &change.jobs {
            // After damage to the log, the ack of an earlier replay may be missing.
            self.apply(job.message.sequence, &Event::Remove);
            self.parked.insert(job.message.sequence);
        }
        self.dead_letters.get_or_insert_default().replays.apply(change);
    }

    #[inline]
    fn deliver(&mut self, job: u64, pending: Pending, awaits: Await) -> Option<(JobState, JobState)> {
        self.delivered.consumer = self.delivered.consumer.max(pending.position);
        let from = match job > self.delivered.stream && !is_alias(job) {
            true => JobState::Absent,
            false => self.parked.remove(job).then_some(JobState::Parked)?,
        };
        if awaits == Await::Apply {
            self.delivered.stream = self.delivered.stream.max(job);
            return Some((from, JobState::Absent));
        }
        if !is_alias(job) {
            self.pass(job);
            self.passed.iter_mut().for_each(|passed| passed.note_delivery(job, &self.parked));
        }
        if awaits == Await::Nothing {
            return Some((from, JobState::Absent));
        }
        self.pending.insert(job, pending);
        Some((from, JobState::of(pending.holder)))
    }

    fn edit_pending(
        &mut self,
        job: u64,
        edit: impl FnOnce(Pending) -> Pending,
    ) -> Option<(JobState, JobState)> {
        let pending = self.pending.get_mut(&job)?;
        let (before, after) = (*pending, edit(*pending));
        *pending = after;
        self.redelivered += u64::from(before.count == 1 && after.count > 1);
        Some((self.state_of_pending(job, &before), self.state_of_pending(job, &after)))
    }

    #[inline]
    fn take_pending(&mut self, job: u64) -> Option<(JobState, Pending)> {
        let pending = self.pending.remove(&job)?;
        self.redelivered -= u64::from(pending.count > 1);
        let was_given_up = self.dead_letters.as_mut().is_some_and(|log| log.open.remove(&job).is_some());
        Some((if was_given_up { JobState::GivenUp } else { JobState::of(pending.holder) }, pending))
    }

    #[inline]
    fn take_delivered(&mut self, job: u64) -> Option<JobState> {
        self.take_pending(job).map(|(state, _)| state).or_else(|| {
            self.unapplied.remove(&job);
            self.exhausted.remove(job).then_some(JobState::Exhausted)
        })
    }
}
