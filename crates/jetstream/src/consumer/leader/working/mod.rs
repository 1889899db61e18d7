//! The leader's copy of the state, which runs ahead of the log.
//!
//! Only this module changes it. Each change of a job goes through [`WorkingCopy::apply`], which keeps the redelivery queue and the
//! scheduler in step.

mod acks;
mod redelivery;

use std::sync::Arc;
use std::time::Duration;

use store::Timestamp;
use store::stream::{Message, Removed};

use super::advisory;
use super::deadlines::Deadlines;
use super::journal::Journal;
use super::scheduler::{Scheduler, Source};
use crate::consumer::context::{Context, RemoveReason};
use crate::consumer::state::agenda::Agenda;
use crate::consumer::state::command::Operation;
use crate::consumer::state::committed::Committed;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::displaced::Displaced;
use crate::consumer::state::job::{Await, Change, Event, JobState};
use crate::consumer::state::passed::{Advance, Passed};
use crate::consumer::state::progress::{Holder, InitialValues, Pending, State};
use crate::consumer::state::replays::{ALIAS, ReplayChange};
use crate::consumer::state::report::Report;
use crate::consumer::state::settings::is_queue_worker;
use crate::consumer::state::update::Update;
use crate::consumer::subjects::AckTokens;
use crate::waiting::SET_COPIES;

/// The pause before an unreadable message is read again.
pub(super) const READ_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct WorkingCopy {
    definition: Arc<Definition>,
    state: State,
    /// The due jobs, in the order of their redelivery.
    queue: Agenda<u64>,
    deadlines: Deadlines,
    scheduler: Option<Box<Scheduler>>,
    displaced: Displaced,
    /// The messages up to this sequence are acknowledged, but still in the state. Zero if there are none.
    deferred_ack: u64,
    /// The highest ack-all that this copy has logged.
    acked_up_to: u64,
    pub(super) report: Report,
    pub(super) journal: Journal,
    /// Deliveries may be possible.
    pub(super) is_ready: bool,
}

/// The next message, with its delivery count.
pub(super) struct Candidate {
    pub(super) message: Message,
    pub(super) delivery: u32,
}

impl WorkingCopy {
    /// Copies the committed state, and proposes acks again that may have been lost. No token bucket was emptied after `drained_at`.
    pub(super) fn new(
        committed: &Committed,
        mut journal: Journal,
        now: Timestamp,
        drained_at: Option<Timestamp>,
    ) -> Self {
        let (definition, mut state) = (Arc::clone(committed.definition()), committed.state().clone());
        for sequence in std::mem::take(&mut state.unapplied) {
            journal.record(Operation::Acked { first: sequence, count: 1 }, now);
        }
        let mut deadlines = Deadlines::default();
        deadlines.rebuild(&state, &definition.settings);
        let mut displaced = committed.displaced().clone();
        committed.displaced().sequences().for_each(|sequence| displaced.cancel_delay(sequence, now));

        Self {
            scheduler: Scheduler::new(&definition.settings, &displaced, now, drained_at),
            definition,
            state,
            queue: Agenda::default(),
            deadlines,
            displaced,
            deferred_ack: 0,
            acked_up_to: 0,
            report: *committed.report(),
            journal,
            is_ready: true,
        }
    }

    pub(super) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    #[inline]
    pub(super) fn scheduler(&self) -> Option<&Scheduler> {
        self.scheduler.as_deref()
    }

    #[inline]
    pub(super) fn scheduler_mut(&mut self) -> Option<&mut Scheduler> {
        self.scheduler.as_deref_mut()
    }

    /// The last time at which this leader or an earlier one may have delivered a job.
    pub(super) fn drained_at(&self) -> Option<Timestamp> {
        self.report.delivered_at.max(self.scheduler().and_then(Scheduler::drained_at))
    }

    /// Tells the scheduler the time, by which it measures rates and shares.
    #[inline]
    pub(super) fn advance(&mut self, now: Timestamp) {
        self.is_ready |= self.scheduler.as_mut().is_some_and(|own| own.advance(now));
    }

    /// Changes a job. `source` is needed if it is absent or parked. The caller records the operation for the followers.
    #[inline(always)]
    fn apply(&mut self, job: u64, event: &Event, source: Option<Source<'_>>) -> Option<Change> {
        let change = self.state.apply(job, event)?;
        self.follow(change, source);
        Some(change)
    }

    #[inline]
    fn follow(&mut self, change: Change, source: Option<Source<'_>>) {
        if change.from == change.to {
            return;
        }
        if change.from == JobState::Due {
            self.queue.remove(change.job);
        } else if change.to == JobState::Due {
            self.queue.push(change.job);
        }
        self.scheduler.iter_mut().for_each(|own| own.follow(change, source));
        self.is_ready = true;
    }

    /// Makes all replicas remember the passed jobs from now on, and keep initial values as runs.
    pub(super) fn remember_passed(&mut self, ctx: &Context<'_>) {
        if self.state.passed.is_some() {
            return;
        }
        let State { delivered, parked, initial, .. } = &self.state;
        let in_order = parked.first().map_or(delivered.stream, |first| delivered.stream.min(first - 1));
        let (reach, advance) = match is_queue_worker(&self.definition.config, ctx.facts.config.retention) {
            true => (0, Advance::Never),
            false => (in_order.max(initial.as_ref().map_or(0, |own| own.up_to)), Advance::Always),
        };
        self.state.passed = Some(Box::new(Passed::new(reach, advance)));
        self.journal.record(Operation::Remember { reach, advance }, ctx.now());
    }

    /// Drops stale deadlines before a round of deliveries.
    pub(super) fn prepare(&mut self) {
        self.deadlines.trim(&self.state, &self.definition.settings);
        if cfg!(debug_assertions) {
            self.scheduler.iter().for_each(|own| own.assert_follows(&self.state));
        }
    }

    /// The next job whose keys the scheduler lacks.
    pub(super) fn next_unread(&mut self) -> Option<u64> {
        self.scheduler.as_mut()?.unread.next(&self.state)
    }

    pub(super) fn add_unread(&mut self, job: u64, source: Option<Source<'_>>) {
        self.scheduler.iter_mut().for_each(|own| own.add_unread(job, self.state.state_of(job), source));
    }

    /// Records a delivery under the next consumer sequence.
    pub(super) fn deliver(&mut self, candidate: &Candidate, holder: Holder, now: Timestamp) {
        let (tracked, sequence) = (!self.definition.is_unacknowledged(), candidate.message.sequence);
        let (at, position, count) =
            (self.journal.batch.time(now), self.state.delivered.consumer + 1, candidate.delivery);
        let pending = Pending { position, at, count, holder };
        let operation = if count == 1 {
            let awaits = if tracked { Await::Ack } else { Await::Apply };
            self.apply(sequence, &Event::Deliver(pending, awaits), Some((&candidate.message).into()));
            if !tracked {
                self.report.floor = self.state.floor();
                self.state.apply_delivery(sequence);
            }
            Operation::Delivered { first: sequence, count: 1, position }
        } else {
            self.apply(sequence, &Event::Redeliver(pending), None);
            Operation::Redelivered { sequence, position, deliveries: count }
        };
        if tracked && let Some(due) = self.definition.settings.due(&pending) {
            self.deadlines.push(due, sequence);
        }
        self.report.delivered_at = Some(now);
        if self.journal.logs_deliveries {
            self.journal.record(operation, now);
        }
    }

    /// Lets the position pass a job that has to wait for its turn or its ordering key.
    pub(super) fn park(&mut self, ctx: &Context<'_>, sequence: u64, source: Source<'_>) {
        self.remember_passed(ctx);
        self.apply(sequence, &Event::Park { is_stored: true }, Some(source));
        self.journal.record(Operation::Parked { sequence }, ctx.now());
    }

    /// Drops a parked message, which stays in the stream.
    pub(super) fn unpark(&mut self, sequence: u64, source: Source<'_>, now: Timestamp) {
        if self.apply(sequence, &Event::Unpark, Some(source)).is_some() {
            self.report.finished(&self.state, sequence);
            self.journal.record(Operation::Unparked { sequence }, now);
        }
    }

    /// Finishes a job that the position has passed, whatever its state. A worker that has it keeps its ordering key.
    pub(super) fn cancel(&mut self, ctx: &Context<'_>, job: u64, subject: &[u8]) {
        let now = ctx.now();
        self.displace(ctx, job, Some(subject));
        self.unpark(job, Source { subject, headers: b"" }, now);
        if self.apply(job, &Event::Ack, None).is_some_and(|change| change.from.is_pending()) {
            self.report.finished(&self.state, job);
        }
        self.journal.record(Operation::Acked { first: job, count: 1 }, now);
    }

    /// Follows [`Committed::reclaim`].
    pub(crate) fn reclaim(&mut self, jobs: &[(u64, bool)]) {
        let parked = self.state.parked.len();
        jobs.iter().for_each(|(job, is_wanted)| _ = self.state.reclaim(*job, *is_wanted));
        // The jobs may precede those that occupy their ordering keys, so the scheduler starts again.
        if self.state.parked.len() > parked {
            self.report.limit_floor(&self.state);
            let (settings, drained_at) = (&self.definition.settings, self.drained_at());
            let now = self.scheduler().map(Scheduler::now).unwrap_or_default();
            (self.scheduler, self.is_ready) =
                (Scheduler::new(settings, &self.displaced, now, drained_at), true);
        }
    }

    /// Removes the replayed jobs of purged subjects.
    pub(super) fn purge_replayed(&mut self, ctx: &Context<'_>, is_purged: impl Fn(&[u8]) -> bool) {
        let jobs =
            self.state.replays().into_iter().flat_map(|own| own.jobs().values()).map(|job| &job.message);
        for message in Vec::from_iter(jobs.filter(|own| is_purged(&own.subject)).cloned()) {
            self.cancel(ctx, message.sequence, &message.subject);
        }
    }

    pub(super) fn set_initial(&mut self, initial: Option<InitialValues>) {
        self.state.initial = initial.map(Box::new);
    }

    /// The alias of the replayed job that an ack is for. That may have been purged while it ran.
    #[inline]
    pub(super) fn alias_of(&self, ack: AckTokens) -> Option<u64> {
        self.state
            .alias_of(ack)
            .or_else(|| Some(ALIAS | ack.stream_sequence).filter(|own| self.displaced.contains(*own)))
    }

    /// Follows an applied replay.
    pub(crate) fn replay(&mut self, change: &ReplayChange) {
        let messages = || change.jobs.iter().map(|job| &job.message);
        for own in messages() {
            // An earlier replay of the job may have been purged while it ran.
            if self.displaced.remove(own.sequence) {
                self.scheduler.iter_mut().for_each(|all| all.release(own.sequence));
            }
            self.apply(own.sequence, &Event::Remove, Some(own.into()));
        }
        self.state.replay(change);
        for own in messages() {
            self.follow(
                Change { job: own.sequence, from: JobState::Absent, to: JobState::Parked },
                Some(own.into()),
            );
        }
    }

    /// Raises the reported positions. With `may_log`, followers learn of them.
    pub(super) fn skip_to(&mut self, ctx: &Context<'_>, delivered: u64, ack_floor: u64, may_log: bool) {
        if let Some(operation) = self.report.skip_to(&self.state, delivered, ack_floor)
            && may_log
            && self.journal.logs_deliveries
            && ctx.facts.replicated
        {
            self.journal.record(operation, ctx.now());
        }
    }

    /// A message left the stream.
    pub(super) fn remove(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        let sequence = removed.sequence;
        if !self.state.covers(sequence) {
            return;
        }
        self.displace(ctx, sequence, Some(&removed.subject));
        let pending = self.state.pending.get(&sequence).copied();
        let source = Source { subject: &removed.subject, headers: b"" };
        let Some(change) = self.apply(sequence, &Event::Remove, Some(source)) else { return };
        self.report.follow_removal(&self.state, change, reason);
        if change.from == JobState::Exhausted
            && matches!(reason, RemoveReason::Deleted | RemoveReason::SubjectPurged)
        {
            self.report.acked_at = Some(ctx.now());
        }
        let Some(pending) = pending else { return };
        if reason == RemoveReason::Acked || sequence <= self.deferred_ack {
            return;
        }
        self.report.acked_at = Some(ctx.now());
        if reason == RemoveReason::Purged {
            return;
        }
        let (consumer_sequence, deliveries) = (pending.position, pending.count.into());
        let ack = AckTokens { stream_sequence: sequence, consumer_sequence, deliveries, timestamp: 0 };
        advisory::terminated(ctx, &self.definition, ack, "Unacknowledged message was deleted");
    }

    /// Takes messages that left the stream before the consumer read them out of their keys' backlogs.
    pub(super) fn forget_expected(&mut self, removed: &[Removed]) {
        self.scheduler.iter_mut().for_each(|own| own.forget_expected(removed));
    }

    /// All messages up to this one left the stream.
    pub(super) fn purge(&mut self, ctx: &Context<'_>, up_to: u64) {
        if self.state.pending.first_key_value().is_some_and(|(first, _)| *first <= up_to) {
            self.report.acked_at = Some(ctx.now());
        }
        for sequence in Vec::from_iter(self.state.pending.range(..=up_to).map(|(sequence, _)| *sequence)) {
            self.displace(ctx, sequence, None);
            self.queue.remove(sequence);
        }
        self.scheduler.iter_mut().for_each(|own| own.purge(up_to));
        self.state.purge(up_to);
        self.report.finished(&self.state, up_to);
        self.is_ready = true;
    }

    /// Keeps the ordering key of a message that leaves the stream occupied, if a worker may still have the message.
    fn displace(&mut self, ctx: &Context<'_>, sequence: u64, subject: Option<&[u8]>) {
        let settings = &self.definition.settings;
        let pending = if settings.limits_keys() { self.state.pending.get(&sequence) } else { None };
        if !pending.is_some_and(|pending| self.displaced.insert(settings, sequence, subject, *pending)) {
            return;
        }
        self.displaced.cancel_delay(sequence, ctx.now());
        self.scheduler.iter_mut().for_each(|own| own.displace(sequence, self.displaced.key(sequence)));
        if matches!(self.state.state_of(sequence), JobState::Due | JobState::GivenUp) {
            self.release_displaced(sequence, ctx.now());
        }
    }

    /// Frees the key of a message if it is displaced. The logged ack only informs the followers.
    pub(super) fn release_displaced(&mut self, sequence: u64, now: Timestamp) {
        if self.displaced.remove(sequence) {
            self.scheduler.iter_mut().for_each(|own| own.release(sequence));
            self.journal.record(Operation::Acked { first: sequence, count: 1 }, now);
            self.is_ready = true;
        }
    }

    /// Follows an applied update, and returns the previous definition.
    pub(super) fn update(
        &mut self,
        definition: &Arc<Definition>,
        update: &Update,
        now: Timestamp,
    ) -> Arc<Definition> {
        self.advance(now);
        let has_other_jobs = update.refilter(&mut self.state);
        if has_other_jobs {
            self.report.limit_floor(&self.state);
        }
        self.deadlines.rebuild(&self.state, &definition.settings);
        let (old, new) = (&self.definition.settings, &definition.settings);
        let has_other_rules = self.definition.config.key_rules != definition.config.key_rules;
        if has_other_jobs
            || (old.pending_per_key_max, &old.fairness) != (new.pending_per_key_max, &new.fairness)
        {
            self.scheduler = Scheduler::new(new, &self.displaced, now, self.drained_at());
        } else if let Some(scheduler) = &mut self.scheduler {
            if has_other_rules || old.pending_max != new.pending_max {
                scheduler.set_limits(new);
            }
            if old.filter != new.filter {
                // The messages that it expects may no longer match.
                scheduler.note_read(u64::MAX, false);
            }
            if has_other_rules || old.filter != new.filter {
                scheduler.count_again();
            }
        }
        self.is_ready = true;
        std::mem::replace(&mut self.definition, Arc::clone(definition))
    }

    /// The memory for its pending jobs beyond that of any consumer, and for its parked ones.
    #[inline]
    pub(super) fn job_bytes(&self) -> [usize; 2] {
        let [pending, parked] = self.scheduler().map_or([0; 2], Scheduler::bytes);
        [pending, parked + SET_COPIES * self.state.set_bytes()]
    }
}
