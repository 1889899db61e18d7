//! Pauses deliveries until the configured `pause_until`.

use store::Timestamp;

use super::settings::{nanos, timestamp_of};
use super::{Consumer, Context};

impl Consumer {
    /// Starts or ends the pause according to the configuration.
    pub(super) fn set_pause(&mut self, now: Timestamp) {
        let until = self.pause_end();
        if let Some(leader) = &mut self.leader {
            leader.paused_until = (until > now).then_some(until);
            leader.ready = true;
        }
    }

    /// End of the configured pause; in the past if there is none.
    pub(super) fn pause_end(&self) -> Timestamp {
        timestamp_of(self.config.pause_until)
    }

    /// Ends the pause if its time has come.
    pub(super) fn check_pause(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let Some(leader) = &mut self.leader else { return };
        if leader.paused_until.is_some_and(|until| until <= now) {
            leader.paused_until = None;
            leader.ready = true;
            self.advise_paused(ctx, now);
        }
    }

    /// The time left of the pause.
    pub(super) fn pause_remaining(&self, now: Timestamp) -> Option<std::time::Duration> {
        let until = self.pause_end();
        (until > now).then(|| nanos(until.0 - now.0))
    }
}
