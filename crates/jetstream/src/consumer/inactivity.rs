//! Deletion of unused consumers after their `inactive_threshold`, by the rules of nats-server.
//!
//! A push consumer is in use while its deliver subject has a subscriber. A pull consumer is in use while a
//! request waits and until the last ack wait ends. Any acknowledgement restarts the threshold.

use std::time::Duration;

use store::Timestamp;

use super::settings::nanos;
use super::{Consumer, Context};

/// Added to the threshold of pull consumers, so that many of them are not deleted at once.
const JITTER_MILLIS: std::ops::Range<u64> = 100..1_000;
/// A timer that is this late shows that the clock stepped forward or that the server was paused. Clients
/// had no chance to act in that time, so the threshold starts again.
const LATE: Duration = Duration::from_secs(2);

impl Consumer {
    /// Records activity of a client.
    pub(super) fn touch(&mut self, now: Timestamp) {
        let Some(leader) = &mut self.leader else { return };
        leader.active_at = now;
        if let Some(due) = &mut leader.inactive_at {
            // The timer may be set for the end of an ack wait that this activity has cut short.
            let latest = nanos(self.config.inactive_threshold.0) + Duration::from_millis(JITTER_MILLIS.end);
            *due = now.saturating_add(latest).min(*due);
        }
    }

    /// Sets the timer to one threshold after `since`, or clears it while a push consumer has a subscriber.
    pub(super) fn arm_inactive(&mut self, ctx: &mut Context<'_>, since: Timestamp) {
        let threshold = nanos(self.config.inactive_threshold.0);
        let bound = self.is_push_bound();
        let Some(leader) = &mut self.leader else { return };
        leader.inactive_at = (!threshold.is_zero() && !bound).then(|| {
            let jitter =
                JITTER_MILLIS.start + ctx.outside.random() % (JITTER_MILLIS.end - JITTER_MILLIS.start);
            since.saturating_add(
                threshold + Duration::from_millis(if leader.push.is_none() { jitter } else { 0 }),
            )
        });
    }

    /// Handles the timer: asks for deletion, or sets the timer again.
    pub(super) fn check_inactive(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let threshold = nanos(self.config.inactive_threshold.0);
        let Some(leader) = &mut self.leader else { return };
        if leader.inactive_at.is_some_and(|due| due.saturating_add(LATE) < now) {
            leader.active_at = now;
        }
        // Deleting the consumer would lose its unconfirmed dead letters.
        let busy = leader.pulls.any_interest(ctx, now) || self.state.has_dead_letters();
        let mut used_until = if busy { now } else { leader.active_at.max(leader.pulls.active_at) };
        if leader.push.is_none() && used_until.saturating_add(threshold) <= now {
            let ack_waits = self.state.pending.values().map(|pending| {
                pending.at.saturating_add(nanos(self.settings.wait(pending.count).unwrap_or(0)))
            });
            used_until = ack_waits.fold(used_until, Timestamp::max);
        }
        if used_until.saturating_add(threshold) > now {
            return self.arm_inactive(ctx, used_until);
        }
        leader.inactive_at = None;
        leader.wants_deletion = true;
    }
}
