//! Delays deliveries: for `rate_limit_bps`, the replay policy `original`, a pause, or a retry.

use store::Timestamp;

use super::advisory;
use super::receiver::Idle;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::settings::Settings;

/// Shorter gaps between messages are not replayed, in nanoseconds.
const REPLAY_GAP_MIN: i64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;

/// It holds no memory for a consumer that was never delayed.
#[derive(Debug, Default)]
pub(super) struct Pace(Option<Box<Timers>>);

#[derive(Debug, Default)]
struct Timers {
    /// When the bytes sent so far would have been sent at the configured rate.
    paid_at: Timestamp,
    /// Timestamp of the last message, and when it was sent.
    last: Option<(Timestamp, Timestamp)>,
    /// Replay goes up to this sequence.
    replay_to: u64,
    /// Deliveries pause until this time.
    not_before: Option<Timestamp>,
    /// When a consumer that lacked the memory to park a message tries again. Deliveries go on meanwhile.
    park_at: Option<Timestamp>,
    /// The end of the configured pause, while it lasts.
    paused_until: Option<Timestamp>,
}

impl Pace {
    pub(super) fn start_replay(&mut self, ctx: &Context<'_>, settings: &Settings) {
        if settings.replay_original {
            self.0.get_or_insert_default().replay_to = ctx.store.state().last_sequence;
        }
    }

    /// Starts or ends the pause according to the configuration.
    pub(super) fn set_pause(&mut self, definition: &Definition, now: Timestamp) {
        let until = Some(definition.pause_end()).filter(|until| *until > now);
        if until.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().paused_until = until;
        }
    }

    /// Stops deliveries until this time.
    pub(super) fn delay(&mut self, until: Timestamp) -> Idle {
        self.0.get_or_insert_default().not_before = Some(until);
        Idle::Later
    }

    pub(super) fn retry_parking(&mut self, at: Timestamp) {
        self.0.get_or_insert_default().park_at = Some(at);
    }

    pub(super) fn waits_to_park(&self) -> bool {
        self.0.as_ref().is_some_and(|timers| timers.park_at.is_some())
    }

    pub(super) fn check(&self) -> Result<(), Idle> {
        let Some(timers) = &self.0 else { return Ok(()) };
        match (timers.not_before, timers.paused_until) {
            (Some(_), _) => Err(Idle::Later),
            (None, Some(_)) => Err(Idle::NoReceiver),
            (None, None) => Ok(()),
        }
    }

    pub(super) fn first_timeout(&self) -> Option<Timestamp> {
        let timers = self.0.as_ref()?;
        [timers.not_before, timers.park_at, timers.paused_until].into_iter().flatten().min()
    }

    /// Returns true if a delay or the pause has ended.
    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, definition: &Definition) -> bool {
        let (Some(timers), now) = (&mut self.0, ctx.now()) else { return false };
        let is_resumed = timers.paused_until.take_if(|until| *until <= now).is_some();
        if is_resumed {
            advisory::paused(ctx, definition);
        }
        let may_park = timers.park_at.take_if(|time| *time <= now).is_some();
        timers.not_before.take_if(|time| *time <= now).is_some() || may_park || is_resumed
    }

    /// When the replay policy allows a message, or `None` for now.
    pub(super) fn wait(&self, message: Timestamp, sequence: u64, now: Timestamp) -> Option<Timestamp> {
        let (last, sent) = self.0.as_ref().filter(|timers| sequence <= timers.replay_to)?.last?;
        let gap = message.0.saturating_sub(last.0);
        Some(Timestamp(sent.0.saturating_add(gap))).filter(|at| gap > REPLAY_GAP_MIN && *at > now)
    }

    /// When the rate allows a message of this size. As on nats-server, the burst is the largest possible message.
    pub(super) fn rate_allows_at(&self, ctx: &Context<'_>, size: u64, rate: u64) -> Option<Timestamp> {
        if rate == 0 {
            return None;
        }
        let configured = u64::try_from(ctx.facts.config.max_msg_size).ok().filter(|max| *max > 0);
        let burst = configured.unwrap_or_else(|| ctx.outside.limits().server.payload_max as u64);
        Some(Timestamp(self.0.as_ref()?.paid_at.0.saturating_sub(nanos_at(rate, burst.saturating_sub(size)))))
    }

    /// Records a delivery. `rate` is in bytes per second, and zero for no limit.
    pub(super) fn sent(&mut self, message: Timestamp, size: u64, rate: u64, now: Timestamp) {
        if rate == 0 && self.0.is_none() {
            return;
        }
        let timers = self.0.get_or_insert_default();
        timers.last = Some((message, now));
        if rate > 0 {
            timers.paid_at = Timestamp(timers.paid_at.max(now).0.saturating_add(nanos_at(rate, size)));
        }
    }
}

/// The time that these bytes take at a rate in bytes per second.
fn nanos_at(rate: u64, bytes: u64) -> i64 {
    i64::try_from(u128::from(bytes) * u128::from(SECOND) / u128::from(rate)).unwrap_or(i64::MAX)
}
