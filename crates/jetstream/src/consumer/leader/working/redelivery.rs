//! Redelivers messages after their ack wait or a nak, and gives them up at `max_deliver`.
//!
//! The stream keeps a message that is given up. With a dead letter subject, it counts as acknowledged once
//! its dead letter is stored.

use store::Timestamp;
use store::stream::Error;

use super::{Candidate, READ_AGAIN, WorkingCopy};
use crate::consumer::context::Context;
use crate::consumer::leader::advisory;
use crate::consumer::leader::receiver::Idle;
use crate::consumer::leader::scheduler::Scheduler;
use crate::consumer::state::agenda::Agenda;
use crate::consumer::state::command::Operation;
use crate::consumer::state::job::{Event, JobState};
use crate::consumer::state::progress::{Cause, Holder};
use crate::consumer::state::replays::Signer;
use crate::consumer::subjects::AckTokens;
use crate::effect::Effect;
use crate::reader::Reader;

/// Overdue messages that one call handles, which bounds its duration.
const OVERDUE_PER_CALL: usize = 4_096;

impl WorkingCopy {
    pub(crate) fn redeliveries(&self) -> &Agenda<u64> {
        &self.queue
    }

    pub(crate) fn first_deadline(&self) -> Option<Timestamp> {
        let (displaced, keys) = (self.displaced.first(), self.scheduler().and_then(Scheduler::first_timeout));
        [self.deadlines.first(), displaced.map(|(end, _)| end), keys].into_iter().flatten().min()
    }

    /// Queues the overdue messages. Those of one call are queued in stream order, whatever their deadlines
    /// were. Returns the number of attempts that have timed out.
    pub(crate) fn check_overdue(&mut self, ctx: &mut Context<'_>, now: Timestamp) -> u64 {
        self.advance(now);
        while let Some((_, sequence)) = self.displaced.first().filter(|(end, _)| *end <= now) {
            self.release_displaced(sequence, now);
        }
        let (mut overdue, mut timed_out) = (Vec::new(), 0);
        for _ in 0..OVERDUE_PER_CALL {
            let settings = &self.definition.settings;
            let Some((sequence, is_last)) = self.deadlines.pop(now, &self.state, settings) else { break };
            timed_out += u64::from(self.end_attempt(sequence));
            if is_last { self.give_up(ctx, sequence) } else { overdue.push(sequence) }
        }
        overdue.sort_unstable();
        overdue.into_iter().for_each(|sequence| self.requeue(sequence));
        timed_out
    }

    /// Takes a pending message from its worker. Returns false if its attempt had ended already.
    fn end_attempt(&mut self, sequence: u64) -> bool {
        self.state.state_of(sequence).is_in_attempt() && self.pass_to(sequence, Holder::RETRY)
    }

    fn pass_to(&mut self, sequence: u64, holder: Holder) -> bool {
        self.apply(sequence, &Event::PassTo(holder), None).is_some()
    }

    /// A worker has disconnected. Its jobs keep their timers, since it may answer on a new connection.
    pub(crate) fn abandon(&mut self, worker: Holder) {
        let jobs = self.state.pending.iter().filter(|(_, pending)| pending.holder == worker);
        Vec::from_iter(jobs.map(|(job, _)| *job))
            .into_iter()
            .for_each(|job| _ = self.pass_to(job, Holder::UNKNOWN));
    }

    /// Queues a message, unless it is finished or given up.
    pub(crate) fn requeue(&mut self, sequence: u64) {
        if !self.state.is_given_up(sequence) {
            self.pass_to(sequence, Holder::DUE);
        }
    }

    /// Queues all pending messages, because their receiver is gone. A last delivery keeps its ack wait.
    pub(crate) fn requeue_pending(&mut self) {
        let deliver_max = self.definition.settings.deliver_max;
        let repeated = self.state.pending.iter().filter(|(_, pending)| pending.count < deliver_max);
        Vec::from_iter(repeated.map(|(sequence, _)| *sequence)).into_iter().for_each(|own| self.requeue(own));
    }

    /// Handles `-NAK`. Returns whether it has ended an attempt.
    pub(crate) fn nak(&mut self, ctx: &mut Context<'_>, ack: AckTokens, delay: Option<i64>) -> bool {
        let (sequence, now) = (ack.stream_sequence, ctx.now());
        let pending = self.state.pending.get(&sequence).filter(|_| !self.state.is_given_up(sequence));
        let Some(count) = pending.map(|pending| pending.count) else { return false };
        advisory::naked(ctx, &self.definition, ack);
        let has_failed = self.end_attempt(sequence);
        let delays = self.definition.config.nak_delays();
        let backoff =
            delays.get((count as usize).saturating_sub(1)).or_else(|| delays.last()).map(|delay| delay.0);
        let backoff = backoff.filter(|_| count < self.definition.settings.deliver_max);
        match delay.filter(|delay| *delay > 0).or_else(|| backoff.filter(|delay| *delay > 0)) {
            Some(delay) => self.delay_retry(sequence, delay, now),
            None if count >= self.definition.settings.deliver_max => self.give_up(ctx, sequence),
            None => {
                // The next leader must not count the job as running, or failed jobs could use up `max_ack_pending`.
                if self.definition.settings.is_fair() && has_failed {
                    self.delay_retry(sequence, 0, now);
                }
                self.requeue(sequence);
            }
        }
        has_failed
    }

    /// Backdates a pending message's ack wait, so that it ends after the delay.
    fn delay_retry(&mut self, sequence: u64, delay: i64, now: Timestamp) {
        let (Some(pending), due) = (self.state.pending.get(&sequence), now.0.saturating_add(delay)) else {
            return;
        };
        let at = Timestamp(due.saturating_sub(self.definition.settings.wait(pending.count).unwrap_or(0)));
        self.apply(sequence, &Event::Nak(at), None);
        self.journal.record(Operation::Naked { sequence, at }, now);
        self.deadlines.trim(&self.state, &self.definition.settings);
        self.deadlines.push(Timestamp(due), sequence);
        self.report.delivered_at = Some(now);
    }

    /// Restarts a message's ack wait. A redelivery that is queued stays queued. The worker of an earlier attempt cannot
    /// change the delay that follows a later one.
    pub(crate) fn postpone(&mut self, ack: AckTokens, at: Timestamp) {
        let (job, state) = (ack.stream_sequence, self.state.state_of(ack.stream_sequence));
        let is_outdated =
            || self.state.pending.get(&job).is_some_and(|own| ack.deliveries < u64::from(own.count));
        if state != JobState::GivenUp
            && !(state == JobState::Delayed && is_outdated())
            && (self.apply(job, &Event::Postpone(at), None).is_some() || self.displaced.postpone(job, at))
        {
            self.journal.record(Operation::Postponed { sequence: job, at }, at);
        }
    }

    #[inline]
    pub(crate) fn first_redelivery(&self) -> Option<u64> {
        self.queue.first().map(|(_, job)| job)
    }

    /// Reads a queued message. `None` means that it cannot be delivered again, and has left the queue.
    pub(in crate::consumer::leader) fn redelivery(
        &mut self,
        ctx: &mut Context<'_>,
        reader: &mut Reader,
        sequence: u64,
    ) -> Result<Option<Candidate>, Idle> {
        let count = self.state.pending.get(&sequence).map(|pending| pending.count);
        match (count, self.state.message(sequence, || reader.load(ctx.store, ctx.effects, sequence))) {
            (_, Err(Error::Cold(_))) => return Err(Idle::Later),
            (Some(count), _) if count >= self.definition.settings.deliver_max => self.give_up(ctx, sequence),
            (Some(count), Ok(Some(message))) => {
                return Ok(Some(Candidate { message, delivery: count + 1 }));
            }
            // The message waits for its commit, together with its first delivery.
            (Some(_), Ok(None))
                if self.journal.held_bytes() > 0 && sequence > ctx.store.state().last_sequence =>
            {
                return Err(Idle::Later);
            }
            // The message was lost to damage.
            (Some(_), Ok(None)) => self.exhaust(sequence, ctx.now()),
            (_, Err(error)) => {
                ctx.effects.push(Effect::Damaged(error.damage()));
                self.deadlines.push(ctx.now().saturating_add(READ_AGAIN), sequence);
            }
            _ => {}
        }
        self.pass_to(sequence, Holder::RETRY);
        Ok(None)
    }

    /// Handles a message that has reached `max_deliver`.
    fn give_up(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let Some(pending) = self.state.pending.get(&sequence).copied() else { return };
        if self.state.is_given_up(sequence) || sequence <= self.deferred_ack {
            return;
        }
        advisory::max_deliveries(ctx, &self.definition, sequence, u64::from(pending.count));
        if self.needs_dead_letter(ctx, sequence) {
            self.begin_dead_letter(ctx, sequence, &Cause::MaxDeliver);
        } else {
            self.exhaust(sequence, ctx.now());
        }
    }

    /// Gives up all replayed jobs, and returns their number.
    pub(crate) fn give_up_replayed(&mut self, ctx: &mut Context<'_>, reason: &str) -> usize {
        let jobs = self.state.replays().into_iter().flat_map(|own| own.jobs().values());
        let (jobs, now) = (Vec::from_iter(jobs.map(|job| job.message.clone())), ctx.now());
        let (count, cause) = (jobs.len(), Cause::Terminated(reason.into()));
        for message in jobs {
            let alias = message.sequence;
            if self.state.parked.contains(alias) {
                // Only a pending message can be given up.
                self.deliver(&Candidate { message, delivery: 1 }, Holder::ANONYMOUS, now);
            }
            self.begin_dead_letter(ctx, alias, &cause);
        }
        count
    }

    /// Stops delivering a message, which stays in the stream.
    pub(crate) fn exhaust(&mut self, sequence: u64, now: Timestamp) {
        self.apply(sequence, &Event::Exhaust, None);
        self.journal.record(Operation::Exhausted { sequence }, now);
    }

    /// Whether giving up this message produces a dead letter. One of the consumer's own dead letters does
    /// not, or it would loop.
    pub(crate) fn needs_dead_letter(&self, ctx: &Context<'_>, sequence: u64) -> bool {
        let own = self.definition.config.dead_letter_subject.as_bytes();
        self.definition.settings.dead_letters
            && !matches!(ctx.store.subject_of(sequence), Ok(Some(subject)) if subject == own)
    }

    /// Takes a committed key. Returns false if it has made that key itself.
    pub(crate) fn inherit_signer(&mut self, signer: Signer) -> bool {
        let is_new = self.state.signer().is_none();
        self.state.set_signer(signer);
        is_new
    }

    /// Gives up a pending message. Its dead letter is published after the commit.
    pub(crate) fn begin_dead_letter(&mut self, ctx: &mut Context<'_>, sequence: u64, cause: &Cause) {
        if self.state.signer().is_none() {
            let key = [ctx.outside.secret(), ctx.outside.secret()];
            let signer = Signer { key, unsigned_up_to: self.state.unsigned_up_to(ctx.store) };
            self.state.set_signer(signer);
            self.journal.record(Operation::Sign(signer), ctx.now());
        }
        if self.apply(sequence, &Event::GiveUp(cause.clone()), None).is_some() {
            self.journal.batch.push_given_up(sequence, cause, ctx.now());
        }
    }
}
