//! Role changes of a replica. None of them changes committed state.

use std::time::Duration;

use bytes::Bytes;
use store::Timestamp;

use super::Stream;
use super::leader::Leader;
use crate::clock::Clock;
use crate::consumer::{FormatError, Handover, cancel_handover};
use crate::effect::Effects;
use crate::outside::Outside;

/// A lead of the log over the server's clock up to this is always continued.
const SKEW_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A stream with a greater lead would not meet the server's clock within the range of timestamps.
const LEAD_MAX: Duration = Duration::from_secs(20 * 365 * 24 * 60 * 60);

impl Stream {
    /// Whether this replica leads.
    #[inline]
    pub fn is_leading(&self) -> bool {
        self.leader.is_some()
    }

    /// Makes this replica the leader. Every entry of its log must be applied, and from now on every proposal
    /// must be applied in order until `follow` is called.
    pub fn lead(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if self.is_leading() {
            return;
        }
        self.finish_apply(outside, effects);
        // A mirror's timestamps come from the clock of its origin.
        let stored = self.state().last_timestamp.filter(|_| self.config().mirror.is_none());
        let (times, now) = (stored.into_iter().chain([self.state.latest.time]), outside.now());
        let logged = times.filter(|time| may_continue_from(self, *time, now)).max();
        self.state.facts.clock = Clock::showing(logged.unwrap_or(now), now);
        self.state.facts.term_start = self.state().last_sequence;
        self.state.checkpoints.reset_timer();
        self.settle(outside);
        let (initial_version, source_ids) = (self.initial_version, self.source_ids);
        self.leader = Some(Leader::start(&mut self.context(outside, effects), initial_version, source_ids));
        self.state.facts.inherits_consumers = false;
    }

    /// Takes the waiting pull requests, activity times and fast batches for the next leader. The driver calls [`Self::follow`]
    /// directly afterwards. Empty on a follower.
    pub fn export_handover(&mut self, outside: &mut dyn Outside, effects: &mut Effects) -> Bytes {
        self.as_leader(outside, effects)
            .map(|(leader, mut ctx)| leader.export_handover(&mut ctx))
            .unwrap_or_default()
    }

    /// Takes over the result of [`Self::export_handover`]. A follower ends the pull requests.
    pub fn import_handover(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        handover: &[u8],
    ) -> Result<(), FormatError> {
        let Some((leader, mut ctx)) = self.as_leader(outside, effects) else {
            return cancel_handover(effects, handover);
        };
        let handover = Handover::decode(handover, ctx.now())?;
        leader.import_handover(&mut ctx, handover);
        Ok(())
    }

    /// Makes this replica a follower and discards all uncommitted state. Pending publishes and requests get no
    /// answer, because their commands may or may not be committed.
    pub fn follow(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if let Some(leader) = self.leader.take() {
            self.source_ids = leader.stop(&mut self.context(outside, effects));
        }
    }

    /// Ends this replica while the stream lives on: steps down and refunds its usage, without advisories.
    pub fn close(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        self.follow(outside, effects);
        self.abandon_apply();
        self.usage.close();
    }

    /// Drops a closed replica, except for the memory that takes long to free. Any thread may drop that.
    pub fn into_garbage(mut self) -> impl Send {
        (self.state.store.take_memory(), self.state.dedupe, self.state.schedules, self.state.consumers)
    }

    /// Ends this replica because the stream is deleted. Only the leader notifies clients and origins.
    pub fn delete(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        let mut ctx = self.context(outside, effects);
        let (consumers, mut ctx) = ctx.consumers();
        consumers.shut_all(&mut ctx);
        if let Some((leader, mut ctx)) = self.as_leader(outside, effects) {
            leader.remove_sources(&mut ctx);
        }
        self.close(outside, effects);
    }
}

/// Whether the stream's time may continue from a time in its log. One that is far ahead must not expire messages
/// that another clock has dated: those of a mirror, of an import, or of a release that did not continue such a time.
fn may_continue_from(stream: &Stream, logged: Timestamp, now: Timestamp) -> bool {
    let (state, before) = (&stream.state, logged.saturating_sub(SKEW_MAX));
    if before <= now {
        return true;
    }
    let stored_before = state.rules.max_age.map(|age| before.saturating_sub(age));
    let overdue = state.store.expired(before, stored_before, state.dead_letters.len() + 1);
    logged <= now.saturating_add(LEAD_MAX)
        && state.config().mirror.is_none()
        && overdue.iter().all(|sequence| state.dead_letters.contains(*sequence))
}
