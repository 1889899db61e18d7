//! Deletion of unused consumers after their `inactive_threshold`, by the rules of nats-server.
//!
//! A push consumer is in use while its deliver subject has a subscriber. A pull consumer is in use while a
//! request waits and until the last ack wait ends. Any acknowledgement restarts the threshold.

use std::time::Duration;

use api::jetstream::consumer::ConsumerConfig;
use store::Timestamp;

use super::pull_queue::Pulls;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::State;

/// Added to the threshold of pull consumers, so that many of them are not deleted at once.
const JITTER_MILLIS: std::ops::Range<u64> = 100..1_000;
/// A timer that is this late shows that the clock stepped forward or that the server was paused. Clients
/// had no chance to act in that time, so the threshold starts again.
const LATE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Inactivity {
    /// When inactivity is checked next.
    pub(super) due: Option<Timestamp>,
    active_at: Timestamp,
    pub(super) has_expired: bool,
}

impl Inactivity {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { due: None, active_at: now, has_expired: false }
    }

    /// Records activity of a client.
    pub(super) fn touch(&mut self, config: &ConsumerConfig, now: Timestamp) {
        self.active_at = now;
        if let Some(due) = &mut self.due {
            // The timer may be set for the end of an ack wait that this activity has cut short.
            let latest = config.inactive_threshold.duration() + Duration::from_millis(JITTER_MILLIS.end);
            *due = now.saturating_add(latest).min(*due);
        }
    }

    /// Sets the timer to one threshold after `since`, or clears it while a push consumer has a subscriber.
    pub(super) fn arm(
        &mut self,
        ctx: &mut Context<'_>,
        config: &ConsumerConfig,
        bound: bool,
        since: Timestamp,
    ) {
        let threshold = config.inactive_threshold.duration();
        self.due = (!threshold.is_zero() && !bound).then(|| {
            let jitter =
                JITTER_MILLIS.start + ctx.outside.random() % (JITTER_MILLIS.end - JITTER_MILLIS.start);
            since.saturating_add(threshold + Duration::from_millis(if config.is_pull() { jitter } else { 0 }))
        });
    }

    /// Handles the timer: asks for deletion, or sets the timer again.
    pub(super) fn handle_timeout(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Definition,
        state: &State,
        pulls: &mut Pulls,
    ) {
        let Definition { config, settings, .. } = definition;
        let (now, threshold) = (ctx.now(), config.inactive_threshold.duration());
        if self.due.is_some_and(|due| due.saturating_add(LATE) < now) {
            self.active_at = now;
        }
        // Deleting the consumer would lose its unconfirmed dead letters and its replayed jobs.
        let busy = pulls.sweep(ctx) > 0 || state.has_dead_letters() || state.has_replayed_jobs();
        let mut used_until = if busy { now } else { self.active_at.max(pulls.active_at) };
        if config.is_pull() && used_until.saturating_add(threshold) <= now {
            let ack_waits = state.pending.values().map(|own| settings.due(own).unwrap_or(own.at));
            used_until = ack_waits.fold(used_until, Timestamp::max);
        }
        if used_until.saturating_add(threshold) > now {
            return self.arm(ctx, config, false, used_until);
        }
        self.due = None;
        self.has_expired = true;
    }
}
