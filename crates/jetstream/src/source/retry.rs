//! The timeouts of a source, and its pauses between requests.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use store::Timestamp;

use super::context::Context;

/// A consumer that is silent for longer is replaced.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Timeout of the first create request. It is short because restarts and elections lose requests.
const CREATE_MIN: Duration = Duration::from_secs(2);
/// Each unanswered request adds this to the timeout, so that a slow origin succeeds eventually.
const CREATE_STEP: Duration = Duration::from_millis(500);
const CREATE_MAX: Duration = Duration::from_secs(30);
/// Timeout of a request that resets a configured consumer.
const RESET_MAX: Duration = Duration::from_secs(5);
/// Shortest time between two requests for a consumer.
const REQUEST_PAUSE: Duration = Duration::from_secs(2);
/// The first failure adds this to the pause, and each further one doubles it.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Requests wait one to two times this many nanoseconds, so that many sources do not send them at once.
const JITTER_NANOS: u64 = 100_000_000;
/// Errors of an origin that is restarting or electing a leader. They are retried without backoff.
const TRANSIENT: [ErrorCode; 3] =
    [ErrorCode::CLUSTER_NOT_AVAIL, ErrorCode::CLUSTER_NOT_LEADER, ErrorCode::STREAM_OFFLINE];

/// The recent attempts of one source to get a consumer.
#[derive(Debug, Default)]
pub(super) struct Retry {
    requested_at: Option<Timestamp>,
    /// Consecutive requests that failed.
    pub(super) failures: u32,
    /// Consecutive create requests that timed out.
    pub(super) unanswered: u32,
}

impl Retry {
    /// When the next request for a consumer may be sent.
    pub(super) fn next_request(&self, ctx: &mut Context<'_>) -> Timestamp {
        let now = ctx.now();
        let allowed = self.requested_at.map_or(now, |at| at.saturating_add(REQUEST_PAUSE)).max(now);
        let jitter = Duration::from_nanos(JITTER_NANOS + ctx.outside.random() % JITTER_NANOS);
        allowed.saturating_add(backoff(self.failures) + jitter)
    }

    /// Records a request for a consumer, and returns when it times out.
    pub(super) fn handle_request(&mut self, now: Timestamp, is_reset: bool) -> Timestamp {
        self.requested_at = Some(now);
        let create = CREATE_MAX.min(CREATE_MIN + CREATE_STEP * self.unanswered);
        now.saturating_add(if is_reset { RESET_MAX } else { create })
    }

    pub(super) fn handle_success(&mut self) {
        (self.failures, self.unanswered) = (0, 0);
    }

    pub(super) fn handle_error(&mut self, error: &ApiError) {
        let is_transient = TRANSIENT.iter().any(|code| code.is(error));
        self.failures = if is_transient { 0 } else { self.failures.saturating_add(1) };
    }
}

fn backoff(failures: u32) -> Duration {
    failures.checked_sub(1).map_or(Duration::ZERO, |times| doubled(BACKOFF_MIN, times).min(BACKOFF_MAX))
}

fn doubled(time: Duration, times: u32) -> Duration {
    time.saturating_mul(1 << times.min(16))
}
