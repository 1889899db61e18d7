//! Follows the removal of messages from the stream, and changes of its retention policy.

use store::stream::Removed;

use super::advisory::Delivery;
use super::settings::{Settings, keeps_messages};
use super::state::Pending;
use super::{Consumer, Context, RemoveReason};

/// The reason in the advisory for a pending message that was removed.
const REMOVED_TEXT: &str = "Unacknowledged message was deleted";

impl Consumer {
    /// Handles the removal of one message.
    pub fn handle_removed(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        let sequence = removed.sequence;
        let committed = self.committed();
        let is_held = committed.covers(sequence) && committed.is_holding();
        self.dirty |= is_held;
        if self.leader.is_none() {
            if is_held {
                self.forget(sequence, reason);
            }
            return;
        }
        if let Some(leader) = self.leader.as_mut().filter(|_| is_held) {
            leader.committed.remove(sequence);
        }
        let fresh = self.leader.as_ref().is_some_and(|leader| sequence >= leader.next);
        let initial = self.state.initial.as_ref().is_some_and(|initial| sequence <= initial.up_to);
        if fresh
            && !initial
            && self.settings.filter.matches(&removed.subject)
            && let Some(leader) = &mut self.leader
        {
            leader.backlog.removed(sequence);
        }
        if !self.state.covers(sequence) {
            return;
        }
        let parked = self.state.parked.contains(&sequence);
        let exhausted = self.state.exhausted.contains_key(&sequence);
        let pending = self.forget(sequence, reason);
        self.release_key(sequence);
        let Some(leader) = &mut self.leader else { return };
        leader.ready |= parked;
        if exhausted && matches!(reason, RemoveReason::Deleted | RemoveReason::SubjectPurged) {
            self.activity.acked_at = Some(ctx.now());
        }
        let Some(pending) = pending else { return };
        leader.queue.remove(sequence);
        leader.ready = true;
        if reason == RemoveReason::Acked || self.is_ack_deferred(sequence) {
            return;
        }
        self.activity.acked_at = Some(ctx.now());
        if reason == RemoveReason::Purged {
            return;
        }
        let delivery =
            Delivery { stream: sequence, consumer: pending.position, count: u64::from(pending.count) };
        self.advise_terminated(ctx, delivery, REMOVED_TEXT);
    }

    /// Takes a removed message out of the working state, and returns its entry if it was pending.
    fn forget(&mut self, sequence: u64, reason: RemoveReason) -> Option<Pending> {
        // An exhausted message has held the floor back, too.
        let is_purged = matches!(reason, RemoveReason::Purged | RemoveReason::SubjectPurged);
        let frees_floor = is_purged && self.state.exhausted.contains_key(&sequence);
        let pending = self.state.remove(sequence);
        if frees_floor || pending.is_some() {
            self.floor.finished(&self.state, sequence);
        }
        pending
    }

    /// Handles the removal of messages, given in ascending order. The cost follows their number or that of
    /// the held ones among them, whichever is smaller.
    pub fn handle_removed_many(&mut self, ctx: &mut Context<'_>, removed: &[Removed], reason: RemoveReason) {
        let (Some(first), Some(last)) = (removed.first(), removed.last()) else { return };
        let states = [&self.state].into_iter().chain(self.leader.as_ref().map(|leader| &leader.committed));
        let held = states.flat_map(|state| state.held(first.sequence..=last.sequence));
        let mut held = Vec::from_iter(held.take(removed.len()));
        if held.len() == removed.len() {
            held = removed.iter().map(|message| message.sequence).collect();
        }
        held.sort_unstable();
        held.dedup();
        for sequence in held {
            if let Ok(at) = removed.binary_search_by_key(&sequence, |message| message.sequence) {
                self.handle_removed(ctx, &removed[at], reason);
            }
        }
        self.recount();
    }

    /// Handles the removal of all messages up to this one.
    pub fn handle_purged(&mut self, ctx: &mut Context<'_>, up_to: u64) {
        let waited = self.state.pending.first_key_value().is_some_and(|(first, _)| *first <= up_to);
        self.change_states(|state| state.purge(up_to));
        self.floor.finished(&self.state, up_to);
        let now = ctx.now();
        let Some(leader) = &mut self.leader else { return };
        leader.queue.remove_up_to(up_to);
        leader.next = leader.next.max(up_to.saturating_add(1));
        if waited {
            self.activity.acked_at = Some(now);
        }
        leader.ready = true;
        leader.keys.iter_mut().for_each(|index| index.remove_up_to(up_to));
        self.recount();
    }

    /// Moves the search and the reported positions past a purge of `pattern`. `first_left` is the first message that
    /// still matches it, or the stream's next sequence.
    pub(crate) fn skip_purged(&mut self, ctx: &Context<'_>, pattern: &[u8], first_left: u64) {
        let filters = self.config.filters();
        let all = |test: fn(&[u8], &[u8]) -> bool| filters.iter().all(|own| test(own.as_bytes(), pattern));
        let start = match filters.is_empty() {
            false if all(subject::is_subset) => first_left,
            false if all(|own, pattern| !subject::overlaps(own, pattern)) => return,
            _ => ctx.store.state().first_sequence,
        };
        let Some(leader) = &mut self.leader else { return };
        leader.next = leader.next.max(start);
        let purged = start.saturating_sub(1);
        let floor = if self.state.is_holding() { purged } else { purged.max(self.activity.skipped) };
        self.skip_to(ctx, purged, floor);
        self.recount();
    }

    /// Handles a change of the stream's retention policy.
    pub(crate) fn handle_retention(&mut self, ctx: &mut Context<'_>) {
        let Some(leader) = &mut self.leader else { return };
        leader.logged = Settings::is_logged(&self.config, ctx);
        if keeps_messages(ctx) {
            // Unlogged deliveries now count as acknowledgements.
            self.log_position(ctx.now());
        }
    }
}
