//! The timeouts of a source, and its pauses between requests.
//!
//! A timeout only starts a probe, which costs little. Every new consumer costs a window of deliveries, so all
//! repeated requests for one back off.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use budget::Backoff;
use store::Timestamp;

use super::context::Context;

/// A consumer that is silent for this long is probed. Its heartbeat interval is one second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that is unanswered for this long is probed. It is short because restarts and elections lose requests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Both timeouts double with each replacement, up to this.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Shortest time between two requests for a consumer, and between two probes.
const REQUEST_PAUSE: Duration = Duration::from_secs(2);
/// Each unanswered probe adds this to the pause before the next one.
const PROBE_PAUSE_STEP: Duration = Duration::from_millis(500);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The first failure adds this to the pause, and each further one doubles it.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The backoff after refusals ends earlier, because a full work queue should be refilled soon after it is drained.
const REFUSAL_BACKOFF_MAX: Duration = Duration::from_secs(8);
/// Requests wait one to two times this many nanoseconds, so that many sources do not send them at once.
const JITTER_NANOS: u64 = 100_000_000;
/// Nanoseconds between two checks whether a link leads to the origin again.
const POLL_NANOS: i64 = 1_000_000_000;
/// Errors of an origin that is restarting or electing a leader. They are retried without backoff.
const TRANSIENT: [ErrorCode; 3] =
    [ErrorCode::CLUSTER_NOT_AVAIL, ErrorCode::CLUSTER_NOT_LEADER, ErrorCode::STREAM_OFFLINE];

/// The recent attempts of one source to get a working consumer.
#[derive(Debug, Default)]
pub(super) struct Retry {
    requested_at: Option<Timestamp>,
    /// Consecutive requests that were answered with an error.
    failures: u32,
    /// Requests that found no link since the origin was last heard.
    absences: u32,
    /// Probes since the origin was last heard.
    probes: u32,
    /// Consumers and requests that were given up after a probe since the source last caught up. A response that
    /// overtakes deliveries gives up a working consumer, and longer timeouts keep that from repeating.
    replacements: u32,
    /// The origin sequence of the message that the stream refused last, and how often it has refused it again.
    refused: (u64, u32),
}

impl Retry {
    /// When the next request for a consumer may be sent.
    pub(super) fn next_request(&self, ctx: &mut Context<'_>) -> Timestamp {
        let now = ctx.now();
        let allowed = self.requested_at.map_or(now, |at| at.saturating_add(REQUEST_PAUSE)).max(now);
        let jitter = Duration::from_nanos(JITTER_NANOS + ctx.outside.random() % JITTER_NANOS);
        allowed.saturating_add(backoff(self.failures, BACKOFF_MAX) + jitter)
    }

    pub(super) fn silence_timeout(&self) -> Duration {
        Backoff::new(SILENCE_TIMEOUT, TIMEOUT_MAX).delay(self.replacements)
    }

    /// Records a request for a consumer, and returns when it times out.
    pub(super) fn handle_request(&mut self, now: Timestamp) -> Timestamp {
        (self.requested_at, self.probes) = (Some(now), 0);
        now.saturating_add(Backoff::new(RESPONSE_TIMEOUT, TIMEOUT_MAX).delay(self.replacements))
    }

    /// Records a probe, and returns when the next one is due.
    pub(super) fn handle_probe(&mut self, now: Timestamp) -> Timestamp {
        let pause = REQUEST_PAUSE + PROBE_PAUSE_STEP * self.probes;
        self.probes = self.probes.saturating_add(1);
        now.saturating_add(pause.min(PROBE_PAUSE_MAX))
    }

    /// The origin has created the consumer, or the consumer has sent a message.
    pub(super) fn handle_heard(&mut self) {
        (self.failures, self.absences, self.probes) = (0, 0, 0);
    }

    pub(super) fn handle_caught_up(&mut self) {
        self.replacements = 0;
    }

    /// A probe has shown that the consumer or the request was lost.
    pub(super) fn handle_lost(&mut self) {
        self.failures = 0;
        self.replacements = self.replacements.saturating_add(1);
    }

    /// No link leads to the origin. Returns when to ask even without one, since not every receiver shows as interest.
    pub(super) fn handle_unreachable(&mut self, now: Timestamp) -> Timestamp {
        let pause = backoff(self.absences, BACKOFF_MAX);
        (self.failures, self.replacements, self.absences) = (0, 0, self.absences.saturating_add(1));
        now.saturating_add(pause)
    }

    pub(super) fn handle_error(&mut self, error: &ApiError) {
        let is_transient = TRANSIENT.iter().any(|code| code.is(error));
        self.failures = if is_transient { 0 } else { self.failures.saturating_add(1) };
    }

    /// Records that the stream has refused a message, and returns the additional pause.
    pub(super) fn handle_refused(&mut self, sequence: u64) -> Duration {
        let (last, repeats) = self.refused;
        self.refused = (sequence, if last == sequence { repeats.saturating_add(1) } else { 0 });
        backoff(self.refused.1, REFUSAL_BACKOFF_MAX)
    }
}

/// When to check again for a link. All sources check at the same times, so any number of them costs one wake-up.
pub(super) fn next_poll(now: Timestamp) -> Timestamp {
    Timestamp((now.0 - now.0.rem_euclid(POLL_NANOS)).saturating_add(POLL_NANOS))
}

/// The additional pause after this many failures.
fn backoff(failures: u32, max: Duration) -> Duration {
    if failures == 0 { Duration::ZERO } else { Backoff::new(BACKOFF_MIN, max).after(failures) }
}
