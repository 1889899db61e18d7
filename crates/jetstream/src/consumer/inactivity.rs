//! Deletion of unused consumers after their `inactive_threshold`.

use std::time::Duration;

use store::Timestamp;

use super::{Consumer, Context};

/// A consumer without clients goes this much later than its threshold says, at least and at most, so that many of them do not go at once.
const INACTIVE_JITTER_MILLIS: std::ops::Range<u64> = 100..1_000;

impl Consumer {
    /// Something was done by a client.
    pub(super) fn touch(&mut self, now: Timestamp) {
        if let Some(lead) = &mut self.lead {
            lead.active_at = now;
        }
    }

    /// Sets the time at which it is looked whether anybody uses the consumer.
    pub(super) fn arm_inactive(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let threshold = self.config.inactive_threshold.0;
        let Some(lead) = &mut self.lead else { return };
        let bound = lead.push.as_ref().is_some_and(|push| push.active);
        if threshold <= 0 || bound {
            lead.inactive_at = None;
            return;
        }
        let spread = INACTIVE_JITTER_MILLIS.end - INACTIVE_JITTER_MILLIS.start;
        let jitter = INACTIVE_JITTER_MILLIS.start + ctx.outside.random() % spread;
        let pull = lead.push.is_none();
        let since = if pull { lead.active_at } else { now };
        let jitter = if pull { Duration::from_millis(jitter) } else { Duration::ZERO };
        lead.inactive_at =
            Some(since.saturating_add(Duration::from_nanos(threshold as u64)).saturating_add(jitter));
    }

    /// The threshold passed: is it really unused?
    pub(super) fn check_inactive(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let threshold = Duration::from_nanos(self.config.inactive_threshold.0.max(0) as u64);
        if self.state.has_open_letters() {
            // With the consumer its letters would go.
            self.touch(now);
            return self.arm_inactive(ctx, now);
        }
        let Some(lead) = &mut self.lead else { return };
        if lead.push.is_none() {
            let waiting = lead.pulls.any_interest(ctx, now);
            // A client may work on what it has for longer than it asks for more.
            let working = !self.state.pending.is_empty()
                && lead.delivered_at.is_some_and(|at| at.saturating_add(threshold) > now);
            if waiting || working || lead.active_at.saturating_add(threshold) > now {
                if waiting || working {
                    lead.active_at = lead.active_at.max(now.saturating_sub(threshold / 2));
                }
                self.arm_inactive(ctx, now);
                return;
            }
        }
        lead.inactive_at = None;
        lead.wants_deletion = true;
    }
}
