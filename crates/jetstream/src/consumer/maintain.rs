//! What happens to a consumer from outside: its messages go, its configuration changes, it is paused or set back.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::DeliverPolicy;
use store::Timestamp;
use store::stream::{Error as StoreError, Removed, StreamStore};

use super::ack::nanos;
use super::activity::Activity;
use super::advise::Delivery;
use super::settings::{Settings, keeps_messages, timestamp_of};
use super::start::Start;
use super::{Consumer, Context, RemoveReason, State};

/// Why a message that left the stream is not delivered again.
const REMOVED_TEXT: &str = "Unacknowledged message was deleted";

impl Consumer {
    /// A message left the store.
    pub fn handle_removed(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        let sequence = removed.sequence;
        let committed = self.lead.as_mut().map_or(&mut self.state, |lead| &mut lead.committed);
        if committed.covers(sequence) && committed.is_holding() {
            committed.remove(sequence);
            self.dirty = true;
        }
        if self.lead.is_none() {
            return;
        }
        let fresh = self.lead.as_ref().is_some_and(|lead| sequence >= lead.next);
        let chosen = self.state.chosen.as_ref().is_some_and(|chosen| sequence <= chosen.up_to);
        if fresh
            && !chosen
            && self.settings.filter.matches(&removed.subject)
            && let Some(lead) = &mut self.lead
        {
            lead.remaining.removed(sequence);
        }
        if !self.state.covers(sequence) {
            return;
        }
        let parked = self.state.parked.contains(&sequence);
        let exhausted = self.state.exhausted.contains_key(&sequence);
        let pending = self.state.remove(sequence);
        let Some(lead) = &mut self.lead else { return };
        if parked {
            lead.keys.removed(&self.settings, &removed.subject, sequence);
            lead.ready = true;
        }
        if exhausted && matches!(reason, RemoveReason::Deleted | RemoveReason::SubjectPurged) {
            self.activity.acked_at = Some(ctx.now());
        }
        if exhausted && matches!(reason, RemoveReason::Purged | RemoveReason::SubjectPurged) {
            // It was given up and held the floor down; now it is not there to be seen.
            lead.finished(&self.state, sequence);
        }
        let Some(pending) = pending else { return };
        lead.queue.remove(sequence);
        lead.keys.finished(&self.settings, &removed.subject);
        lead.ready = true;
        lead.finished(&self.state, sequence);
        if reason == RemoveReason::Acked {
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

    /// Messages left the store, in ascending order. The cost follows their number or that of the held ones among
    /// them, whichever is smaller.
    pub fn handle_removed_many(&mut self, ctx: &mut Context<'_>, removed: &[Removed], reason: RemoveReason) {
        let (Some(first), Some(last)) = (removed.first(), removed.last()) else { return };
        let states = [&self.state].into_iter().chain(self.lead.as_ref().map(|lead| &lead.committed));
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

    /// All messages up to this one left the store.
    pub fn handle_purged(&mut self, ctx: &mut Context<'_>, up_to: u64) {
        let waited = self.state.pending.first_key_value().is_some_and(|(first, _)| *first <= up_to);
        self.change_states(|state| state.purge(up_to));
        let now = ctx.now();
        let Some(lead) = &mut self.lead else { return };
        lead.queue.remove_up_to(up_to);
        lead.next = lead.next.max(up_to.saturating_add(1));
        lead.finished(&self.state, up_to);
        if waited {
            self.activity.acked_at = Some(now);
        }
        lead.ready = true;
        lead.keys.invalidate();
        self.recount();
    }

    /// The stream keeps messages by another rule.
    pub(crate) fn handle_retention(&mut self, ctx: &mut Context<'_>) {
        let Some(lead) = &mut self.lead else { return };
        lead.logged = Settings::is_logged(&self.config, ctx);
        if keeps_messages(ctx) {
            // Unlogged deliveries now count as acknowledgements.
            self.log_position(ctx.now());
        }
    }

    /// Starts over at `start`, which is above zero.
    pub fn reset(&mut self, ctx: &mut Context<'_>, start: u64) -> Result<(), StoreError> {
        let start = self.begin_reset(ctx.store, start)?.complete(ctx.store)?;
        self.finish_reset(ctx, start);
        Ok(())
    }

    /// Begins a reset to `sequence` in steps. Nothing changes before `finish_reset`.
    pub fn begin_reset(&self, store: &dyn StreamStore, sequence: u64) -> Result<Start, StoreError> {
        Start::reset(store, self.config.deliver_policy, &self.settings.filter, self.created, sequence)
    }

    /// Starts over at a start whose steps have been taken.
    pub fn finish_reset(&mut self, ctx: &mut Context<'_>, start: Start) {
        self.state = State { generation: self.state.generation + 1, ..start.into_state() };
        (self.activity, self.dirty) = (Activity::default(), true);
        let Some(lead) = &mut self.lead else { return };
        lead.committed = self.state.clone();
        lead.next = self.state.delivered.stream.saturating_add(1);
        lead.floor = self.state.floor();
        lead.queue.clear();
        lead.batch.forget_operations();
        lead.release_all(ctx);
        lead.ready = true;
        lead.deadlines.rebuild(&self.state, &self.settings);
        lead.letters = None;
        lead.keys.invalidate();
        self.recount();
    }

    /// Whether a client may set the consumer back to `sequence` (zero: to the first message that is not done), and where it goes on then.
    pub fn check_reset(&self, ctx: &Context<'_>, sequence: u64) -> Result<u64, ApiError> {
        if sequence == 0 {
            return Ok(self.ack_floor().stream.saturating_add(1));
        }
        let refused = |text: &str| ErrorCode::CONSUMER_INVALID_RESET.because(text);
        match self.config.deliver_policy {
            DeliverPolicy::All => Ok(sequence),
            DeliverPolicy::ByStartSequence if sequence >= self.config.opt_start_seq => Ok(sequence),
            DeliverPolicy::ByStartSequence => Err(refused("below start seq")),
            DeliverPolicy::ByStartTime => {
                match ctx.store.sequence_at(timestamp_of(self.config.opt_start_time)) {
                    Ok(first) if sequence >= first => Ok(sequence),
                    Ok(_) => Err(refused("below start time")),
                    Err(error) => Err(refused(&error.to_string())),
                }
            }
            DeliverPolicy::Last | DeliverPolicy::New | DeliverPolicy::LastPerSubject => {
                Err(refused("not allowed"))
            }
        }
    }

    /// Deliveries are stopped if the configuration says so.
    pub(super) fn set_pause(&mut self, now: Timestamp) {
        let until = self.pause_end();
        if let Some(lead) = &mut self.lead {
            lead.paused_until = (until > now).then_some(until);
            lead.ready = true;
        }
    }

    /// End of the configured pause; in the past if there is none.
    pub(super) fn pause_end(&self) -> Timestamp {
        timestamp_of(self.config.pause_until)
    }

    /// The pause may be over.
    pub(super) fn check_pause(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let Some(lead) = &mut self.lead else { return };
        if lead.paused_until.is_some_and(|until| until <= now) {
            lead.paused_until = None;
            lead.ready = true;
            self.advise_paused(ctx, now);
        }
    }

    /// How long deliveries are still stopped.
    pub(super) fn pause_remaining(&self, now: Timestamp) -> Option<std::time::Duration> {
        let until = self.pause_end();
        (until > now).then(|| nanos(until.0 - now.0))
    }
}
