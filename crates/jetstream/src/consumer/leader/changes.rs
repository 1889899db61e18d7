//! Follows what the log does to the stream and to the committed state.

use std::sync::Arc;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use store::stream::Removed;

use super::cursor::Cursor;
use super::working::WorkingCopy;
use super::{Leader, advisory};
use crate::consumer::context::{Context, Loss, RemoveReason};
use crate::consumer::state::apply::Applied;
use crate::consumer::state::committed::Committed;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::InitialValues;
use crate::consumer::state::settings::{is_queue_worker, keeps_messages};
use crate::consumer::state::update::Update;

/// Subjects that each consumer examines when many consumers lose many messages.
const SAMPLE_MAX: usize = 64;

impl Leader {
    /// A matching message has been stored.
    pub fn handle_appended(&mut self) {
        self.working.is_ready = true;
    }

    /// A command of the consumer was applied. `live` means that this leader proposed it.
    pub(in crate::consumer) fn handle_applied(
        &mut self,
        ctx: &mut Context<'_>,
        committed: &Committed,
        applied: &Applied,
        live: bool,
    ) {
        if let Some(sequence) = applied.acked_up_to {
            self.working.follow_deferred_ack(sequence, true);
        }
        // The stream proposes the key of a durable that returns, so the leader does not wait for that command.
        let signer = if applied.sets_signer { committed.state().signer() } else { None };
        if signer.is_some_and(|signer| self.working.inherit_signer(signer)) || !live {
            return;
        }
        let acked: u64 = applied.acked.iter().map(|range| range.end() + 1 - range.start()).sum();
        if acked > 0 && !self.working.definition().is_unacknowledged() {
            self.statistics.get_or_insert_default().note_finished(acked - applied.dead_lettered);
        }
        self.count(Loss::Exhausted, applied.exhausted.len());
        self.count(Loss::DeadLettered, applied.dead_lettered as usize);
        for sequence in &applied.given_up {
            self.dead_letters.get_or_insert_default().add(*sequence, ctx.now());
            self.send_dead_letters(ctx);
        }
        self.working.is_ready |= self.working.journal.held_bytes() > 0;
        self.working.journal.release_committed(ctx);
    }

    /// The new consumer has initial values that its committed state lacks.
    pub(in crate::consumer) fn handle_listed(&mut self, initial: Option<InitialValues>) {
        self.working.set_initial(initial);
        self.recount();
    }

    pub(in crate::consumer) fn handle_removed(
        &mut self,
        ctx: &mut Context<'_>,
        removed: &Removed,
        reason: RemoveReason,
    ) {
        let (state, sequence) = (self.working.state(), removed.sequence);
        let is_undelivered = self.cursor.removed(&self.working.definition().settings.filter, state, removed);
        if reason == RemoveReason::Limits
            && (is_undelivered || state.pending.contains_key(&sequence) || state.parked.contains(sequence))
        {
            self.count(Loss::RemovedUnread, 1);
        }
        self.working.remove(ctx, removed, reason);
        self.working.forget_expected(std::slice::from_ref(removed));
    }

    /// Counts the undelivered ones of many messages that limits have removed. With a filter, it estimates from a sample.
    pub(in crate::consumer) fn count_removed(&mut self, removed: &[Removed]) {
        let unread =
            &removed[removed.partition_point(|message| message.sequence <= self.cursor.searched())..];
        let (samples, filter) = (unread.len().min(SAMPLE_MAX), &self.working.definition().settings.filter);
        let Some(stride) = unread.len().checked_div(samples) else { return };
        // One from each part of the batch, at varying offsets, because subjects often repeat with a period.
        let sample = (0..samples).map(|part| &unread[part * unread.len() / samples + part % stride]);
        let matches = sample.filter(|message| filter.matches(&message.subject)).count();
        self.count(Loss::RemovedUnread, unread.len() * matches / samples);
    }

    /// Invalidates the count of the backlog.
    fn recount(&mut self) {
        self.cursor.recount(self.working.state());
    }

    /// These messages, in ascending order, were removed without a notice for each.
    pub(in crate::consumer) fn handle_removed_together(&mut self, removed: &[Removed]) {
        self.working.forget_expected(removed);
        if removed.last().is_some_and(|last| last.sequence > self.cursor.searched()) {
            self.recount();
        }
    }

    pub(in crate::consumer) fn handle_purged(&mut self, ctx: &Context<'_>, up_to: u64) {
        self.working.purge(ctx, up_to);
        if self.cursor.pass(up_to) {
            self.recount();
        }
    }

    /// Moves the search and the reported positions past a purge of `pattern`. `first_left` is the first message that
    /// still matches it, or the stream's next sequence.
    pub(crate) fn skip_purged(&mut self, ctx: &Context<'_>, pattern: &[u8], first_left: u64) {
        let filters = self.working.definition().config.filters();
        let all = |test: fn(&[u8], &[u8]) -> bool| filters.iter().all(|own| test(own.as_bytes(), pattern));
        let start = match filters.is_empty() {
            false if all(subject::is_subset) => first_left,
            false if all(|own, pattern| !subject::overlaps(own, pattern)) => return,
            _ => ctx.store.state().first_sequence,
        };
        let purged = start.saturating_sub(1);
        let floor =
            if self.working.state().is_holding() { purged } else { purged.max(self.working.report.skipped) };
        // After a proposed filter, the operation would follow the update that voids it.
        self.working.skip_to(ctx, purged, floor, !self.is_refiltering);
        if self.cursor.pass(purged) {
            self.recount();
        }
    }

    /// Reports a new consumer with a start time as just before the first message of its filter, as nats-server does
    /// unless that is the stream's last message.
    pub(crate) fn skip_to_first_match(&mut self, ctx: &Context<'_>) {
        // The consumer's own search meets and reports an unreadable message.
        if self.working.definition().config.deliver_policy == DeliverPolicy::ByStartTime
            && let Ok(Some(first)) = ctx.store.next(&self.working.definition().settings.filter, 0)
            && (self.working.state().delivered.stream + 2..ctx.store.state().last_sequence)
                .contains(&first.sequence)
        {
            self.working.skip_to(ctx, first.sequence - 1, 0, true);
        }
    }

    pub(in crate::consumer) fn handle_retention(&mut self, ctx: &Context<'_>, committed: &Committed) {
        self.working.journal.logs_deliveries = committed.definition().is_logged(ctx);
        if keeps_messages(ctx) {
            // Unlogged deliveries now count as acknowledgements.
            self.log_position(committed, ctx.now());
        }
    }

    /// A configuration has been proposed. If it has another filter, new deliveries stop until it is applied: the old
    /// filter would skip messages that, by the order of the log, the new one has to deliver.
    pub fn announce(&mut self, ctx: &Context<'_>, config: &ConsumerConfig) {
        if self.working.definition().config.filters() != config.filters() {
            self.is_refiltering = true;
            if is_queue_worker(config, ctx.facts.config.retention) || !self.working.state().parked.is_empty()
            {
                self.working.remember_passed(ctx);
            }
        }
    }

    pub(in crate::consumer) fn handle_update(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Arc<Definition>,
        update: &Update,
    ) {
        let previous = self.working.update(definition, update, ctx.now());
        let (now, before, config) = (ctx.now(), &previous.config, &definition.config);
        self.is_refiltering = false;
        if before.filters() != config.filters() {
            // Messages that the old filter skipped after the last delivery may match now. A new leader would find
            // them too.
            self.cursor = Cursor::new(self.working.state());
            self.working.report.forget_skipped();
            self.statistics.iter_mut().for_each(|own| own.oldest_waiting = Default::default());
        }
        let is_redirected = before.deliver_subject != config.deliver_subject;
        if is_redirected {
            self.receivers.start_push(ctx, config);
            self.pace.start_replay(ctx, &definition.settings);
            self.working.requeue_pending();
        }
        self.recount();
        self.send_dead_letters(ctx);
        if is_redirected || before.inactive_threshold != config.inactive_threshold {
            self.receivers.restart_inactivity(ctx, config);
        }
        if before.pause_until != config.pause_until {
            self.pace.set_pause(definition, now);
            advisory::paused(ctx, definition);
        }
    }

    pub(in crate::consumer) fn handle_reset(&mut self, ctx: &mut Context<'_>, committed: &Committed) {
        let mut journal = std::mem::take(&mut self.working.journal);
        journal.release_all(ctx);
        self.working = WorkingCopy::new(committed, journal, ctx.now(), self.working.drained_at());
        self.cursor = Cursor::new(committed.state());
        self.dead_letters = None;
        self.statistics.iter_mut().for_each(|own| own.delivered_at.clear());
    }
}
