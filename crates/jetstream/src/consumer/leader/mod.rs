//! What only the leader has of a consumer: clients, timers and uncommitted changes. It can read the committed state,
//! but not change it.
//!
//! `Leader` passes each input to its parts. `input` has those from clients, and `changes` those from the log.

pub(super) mod ack;
mod ack_subjects;
pub(super) mod advisory;
mod ages;
mod changes;
mod cursor;
mod dead_letters;
mod deadlines;
mod delivery;
mod flow_control;
pub(super) mod handover;
mod health;
mod inactivity;
mod input;
pub(super) mod job_query;
mod journal;
mod pace;
mod priority;
mod pull;
mod pull_queue;
mod push;
mod reading;
mod receiver;
mod receivers;
pub(super) mod scheduler;
pub(super) mod wire;
mod workers;
mod working;

use std::sync::Weak;

use api::jetstream::consumer::ConsumerInfo;
use bytes::BytesMut;
use store::Timestamp;
use store::stream::ColdRead;

use self::ack_subjects::AckSubjects;
use self::cursor::Cursor;
use self::dead_letters::{DeadLetterQueue, cancel_dead_letters};
use self::delivery::Round;
use self::handover::{Clients, HandoverWriter};
use self::health::Statistics;
use self::journal::{Journal, holds_deliveries};
use self::pace::Pace;
use self::receivers::Receivers;
use self::scheduler::{Backlog, Scheduler};
use self::wire::{CONSUMER_DELETED, LEADERSHIP_CHANGE};
use self::workers::Workers;
use self::working::WorkingCopy;
use super::context::{Context, Loss};
use super::state::committed::Committed;
use super::state::initial_list::INITIAL_LISTED_MAX;
use super::state::key::name_of;
use super::state::progress::{Holder, State};
use super::state::report::Report;
use super::state::settings::Settings;
use crate::reader::Reader;
use crate::waiting::{Charge, may_park};

/// A consumer while this replica leads its stream.
#[derive(Debug)]
pub struct Leader {
    pub(super) working: WorkingCopy,
    cursor: Cursor,
    reader: Reader,
    receivers: Receivers,
    workers: Workers,
    pace: Pace,
    ack_subjects: AckSubjects,
    dead_letters: Option<Box<DeadLetterQueue>>,
    /// A new filter has been proposed and is not applied yet.
    is_refiltering: bool,
    /// A handover carries the pull requests.
    hands_over_pulls: bool,
    /// When this replica became the leader.
    since: Timestamp,
    charge: Charge,
    /// An unused consumer needs none.
    statistics: Option<Box<Statistics>>,
}

impl Leader {
    /// Watches for subscribers, sets timers and resumes dead letters. `is_fresh` holds for a consumer's first leader.
    pub(super) fn new(ctx: &mut Context<'_>, committed: &Committed, is_fresh: bool) -> Self {
        let (now, definition) = (ctx.now(), committed.definition());
        // A crash may have lost deliveries that were sent before their commit, and a checkpoint lacks the time of the last.
        let drained_at = match committed.report().delivered_at {
            _ if !is_fresh && !holds_deliveries(ctx, definition) => Some(now),
            last => last.or_else(|| (committed.state().delivered.consumer > 0).then_some(now)),
        };
        let mut leader = Self {
            working: WorkingCopy::new(committed, Journal::default(), now, drained_at),
            cursor: Cursor::new(committed.state()),
            reader: Reader::default(),
            receivers: Receivers::new(now),
            workers: Workers::default(),
            pace: Pace::default(),
            ack_subjects: AckSubjects::new(ctx, &definition.name),
            dead_letters: None,
            is_refiltering: false,
            hands_over_pulls: true,
            since: now,
            charge: Charge::new(ctx.outside.limits()),
            statistics: None,
        };
        leader.handle_retention(ctx, committed);
        if committed.state().initial.as_ref().is_some_and(|own| own.sequences.len() > INITIAL_LISTED_MAX) {
            leader.working.remember_passed(ctx);
        }
        if let retries @ 1.. =
            committed.state().pending.values().filter(|own| own.holder == Holder::RETRY).count()
        {
            leader.statistics.get_or_insert_default().inherited_failures = retries as u64;
        }
        for sequence in committed.state().dead_letters.iter().flat_map(|log| log.open.keys()) {
            leader.dead_letters.get_or_insert_default().add(*sequence, now);
        }
        leader.send_dead_letters(ctx);
        leader.receivers.start_push(ctx, &definition.config);
        leader.pace.start_replay(ctx, &definition.settings);
        leader.pace.set_pause(definition, now);
        if is_fresh && definition.pause_remaining(now).is_some() {
            advisory::paused(ctx, definition);
        }
        leader.receivers.restart_inactivity(ctx, &definition.config);
        leader
    }

    /// Ends the waiting requests. The deletion of the consumer also sends the deliveries that wait for a commit.
    pub(super) fn close(mut self, ctx: &mut Context<'_>, is_deleted: bool) {
        let journal = &mut self.working.journal;
        if is_deleted && journal.held_bytes() > 0 {
            journal.release_all(ctx);
        }
        let status = if is_deleted { CONSUMER_DELETED } else { LEADERSHIP_CHANGE };
        self.receivers.close(ctx, journal.held_receivers().cloned().collect(), status);
    }

    /// Turns the replayed jobs into dead letters again. Returns the number that no stream has confirmed yet.
    pub(crate) fn give_up_replayed(&mut self, ctx: &mut Context<'_>, reason: &str) -> usize {
        self.working.give_up_replayed(ctx, reason)
    }

    /// Removes the replayed jobs for whose subject `is_purged` holds.
    pub(crate) fn purge_replayed(&mut self, ctx: &Context<'_>, is_purged: impl Fn(&[u8]) -> bool) {
        self.working.purge_replayed(ctx, is_purged);
    }

    /// The unfinished jobs of a subject's key, if its rule limits them.
    pub(crate) fn backlog<'a>(&'a self, subject: &'a [u8]) -> Option<Backlog<'a>> {
        self.working.scheduler()?.backlog(subject)
    }

    /// Whether a subject has this fairness key.
    pub(crate) fn has_key(&self, subject: &[u8], key: &[u8]) -> bool {
        let settings = &self.working.definition().settings;
        settings.filter.matches(subject)
            && settings.fairness.as_ref().is_some_and(|form| *name_of(form, subject) == *key)
    }

    /// Returns true once after it has begun to count its keys' backlogs, which then lack the proposed messages.
    #[inline]
    pub(crate) fn asks_for_proposed(&mut self) -> bool {
        self.working.scheduler_mut().is_some_and(Scheduler::asks_for_proposed)
    }

    /// Counts a proposed message in the backlog of its key, if there is memory for that.
    pub(crate) fn handle_proposed(&mut self, ctx: &Context<'_>, sequence: u64, subject: &[u8]) {
        let [_, bytes] = self.working.job_bytes();
        if may_park(ctx.outside.limits(), usize::MAX, bytes) {
            self.working.scheduler_mut().into_iter().for_each(|own| own.expect(sequence, subject));
        }
    }

    /// The state and report with the uncommitted changes.
    pub(super) fn view(&self) -> (&State, &Report) {
        (self.working.state(), &self.working.report)
    }

    /// Whether `Consumer::deliver` may find something to do.
    pub fn is_ready(&self) -> bool {
        self.working.is_ready
    }

    /// The read that deliveries wait for.
    pub(crate) fn awaited_read(&self) -> Option<Weak<ColdRead>> {
        self.cursor.backlog.reader.awaited().or_else(|| self.reader.awaited())
    }

    /// The reader of the backlog's count.
    pub(crate) fn counter(&self) -> &Reader {
        &self.cursor.backlog.reader
    }

    /// Takes a step of that count. Returns true if it has to wait.
    pub(crate) fn count_backlog(&mut self, ctx: &mut Context<'_>) -> bool {
        let (filter, state) = (&self.working.definition().settings.filter, self.working.state());
        self.cursor.backlog.poll_pending(ctx, filter, state).is_none()
    }

    /// Whether the consumer has been unused for its inactive threshold.
    pub fn wants_deletion(&self) -> bool {
        self.receivers.inactivity.has_expired
    }

    /// Whether a client waits for messages.
    pub(crate) fn is_waited_for(&self) -> bool {
        self.receivers.is_waiting()
    }

    /// Whether `handle_appended` must be called. A fair consumer reads the keys of new messages before a worker is free.
    pub(crate) fn follows_appends(&self) -> bool {
        self.is_waited_for() || self.working.definition().settings.is_fair()
    }

    /// Whether a client, a dead letter or the next delivery waits for the commit of the last command.
    pub(crate) fn is_awaited(&self) -> bool {
        self.working.journal.is_awaited() || self.has_deferred_ack()
    }

    /// Whether the working state lags behind an ack that is not applied yet.
    pub(crate) fn has_deferred_ack(&self) -> bool {
        self.working.has_deferred_ack()
    }

    /// The reply subjects of the pull requests that wait for a message or for its commit. They may repeat.
    pub(super) fn pull_replies(&self) -> impl Iterator<Item = &[u8]> {
        let waiting = self.receivers.pulls.iter().map(|pull| &pull.reply);
        waiting.chain(self.working.journal.held_receivers()).map(|to| &to[..])
    }

    /// Moves this turn's command to `out`. Returns false if there is nothing to replicate.
    pub fn take_command(&mut self, out: &mut BytesMut) -> bool {
        self.account();
        let generation = self.working.state().generation;
        self.working.journal.take_command(generation, out)
    }

    /// Drops this turn's command, because the stream can no longer commit. Clients that wait for it get no response.
    pub(crate) fn drop_command(&mut self) {
        self.account();
        self.working.journal.drop_command();
    }

    pub(super) fn deliver(&mut self, ctx: &mut Context<'_>, committed: &Committed) -> bool {
        self.with_ordered_output(ctx, |leader, ctx| {
            let (is_refiltering, now) = (leader.is_refiltering, ctx.now());
            let Self { working, cursor, reader, receivers, pace, ack_subjects, .. } = leader;
            Round { committed, working, cursor, reader, receivers, pace, ack_subjects, is_refiltering, now }
                .run(ctx)
        })
    }

    /// When `Consumer::handle_timeout` is due.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        let timeouts = [
            self.working.first_deadline(),
            self.working.journal.position_due,
            self.receivers.first_timeout(),
            self.pace.first_timeout(),
            self.dead_letters.as_deref().and_then(DeadLetterQueue::first),
        ];
        timeouts.into_iter().flatten().min()
    }

    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, committed: &Committed) {
        let (now, definition) = (ctx.now(), committed.definition());
        self.with_ordered_output(ctx, |leader, ctx| {
            if leader.working.journal.position_due.is_some_and(|due| due <= now) {
                leader.log_position(committed, now);
            }
            if let timed_out @ 1.. = leader.working.check_overdue(ctx, now) {
                leader.statistics.get_or_insert_default().timed_out += timed_out;
            }
            leader.send_dead_letters(ctx);
            let Self { working, receivers, pace, cursor, .. } = leader;
            working.is_ready |= pace.handle_timeout(ctx, definition);
            working.is_ready |= receivers.handle_timeout(ctx, definition, working.state(), cursor.searched());
        });
    }

    /// Adds what only the leader knows to consumer info.
    pub(super) fn describe(&mut self, ctx: &mut Context<'_>, settings: &Settings, info: &mut ConsumerInfo) {
        info.num_pending = self.cursor.backlog.num_pending(ctx, &settings.filter, self.working.state());
        if let (Some(shown), Some(queue)) = (&mut info.dead_letters, &self.dead_letters) {
            queue.error().clone_into(&mut shown.last_error);
        }
        if let Some(keys) = &mut info.subjects_ack_pending {
            keys.is_blocked |= self.pace.waits_to_park();
            self.working.scheduler().into_iter().for_each(|own| own.describe(settings, info));
        }
        self.with_ordered_output(ctx, |leader, ctx| leader.receivers.describe(ctx, info));
    }

    #[inline]
    fn count(&mut self, loss: Loss, count: usize) {
        if count > 0 {
            self.statistics.get_or_insert_default().losses[loss as usize] += count as u64;
        }
    }

    /// The events since the last call, in the order of [`Loss::ALL`].
    #[inline]
    pub(crate) fn take_losses(&mut self) -> [u64; Loss::ALL.len()] {
        self.statistics.as_mut().map(|own| std::mem::take(&mut own.losses)).unwrap_or_default()
    }

    /// Makes a handover leave the pull requests with this leader, which ends them when it steps down.
    pub(crate) fn exclude_pulls(&mut self) {
        self.hands_over_pulls = false;
    }

    pub(super) fn export(
        &mut self,
        committed: &Committed,
        id: u64,
        out: &mut HandoverWriter,
        now: Timestamp,
    ) {
        // With the position and every later delivery in the log, the next leader repeats none.
        if !self.working.journal.logs_deliveries && !committed.definition().config.direct {
            self.working.journal.logs_deliveries = true;
            self.log_position(committed, now);
        }
        if self.receivers.export(id, &self.working.report, self.hands_over_pulls, out) {
            out.add_redeliveries(self.working.redeliveries().iter());
        }
        self.account();
    }

    pub(super) fn import(&mut self, clients: Clients) {
        // The old leader's times are exact. Those derived from the log can be later, since positions are logged late.
        let merge = |own: Option<Timestamp>, carried| own.filter(|at| *at > self.since).or(carried).or(own);
        let report = &mut self.working.report;
        report.delivered_at = merge(report.delivered_at, clients.delivered_at);
        report.acked_at = merge(report.acked_at, clients.acked_at);
        clients.redeliveries.iter().for_each(|sequence| self.working.requeue(*sequence));
        self.receivers.import(clients, self.working.definition().settings.priority);
        self.account();
        self.working.is_ready = true;
    }

    fn log_position(&mut self, committed: &Committed, now: Timestamp) {
        let delivered = self.working.state().delivered;
        self.working.journal.record_position(delivered, committed, now);
    }

    /// Publishes the dead letters that are due.
    fn send_dead_letters(&mut self, ctx: &mut Context<'_>) {
        if !self.working.definition().settings.dead_letters {
            cancel_dead_letters(&mut self.working, ctx.now());
            self.dead_letters = None;
        } else if let Some(queue) = &mut self.dead_letters {
            queue.send_due(ctx, &mut self.working, &mut self.ack_subjects);
        }
    }

    /// Updates the working memory that the consumer is charged for.
    fn account(&mut self) {
        let (pulls, State { pending, .. }) = (&self.receivers.pulls, self.working.state());
        let keys = self.working.job_bytes().iter().sum::<usize>();
        let bytes = pulls.reply_bytes() + self.workers.bytes() + self.working.journal.held_bytes() + keys;
        self.charge.set(pulls.len(), bytes, pending.len());
    }

    /// Runs `work` and holds back those of its messages that must wait for a commit.
    fn with_ordered_output<R>(
        &mut self,
        ctx: &mut Context<'_>,
        work: impl FnOnce(&mut Self, &mut Context<'_>) -> R,
    ) -> R {
        let start = ctx.effects.queue.len();
        let result = work(self, ctx);
        let holds = holds_deliveries(ctx, self.working.definition());
        self.working.journal.hold(ctx, holds, start);
        result
    }
}
