//! Gives a waiting pull request its heartbeats and its timeout, as if a consumer had it.

use std::time::Duration;

use api::jetstream::decode::{Mode, decode};
use api::jetstream::request::Pull;

use crate::base::message::{Inbound, Outbound};
use crate::machines::shard::context::Context;

/// How long a `no_wait` pull without an expiry waits: the clients' default timeout of a request.
const NO_WAIT_MAX: Duration = Duration::from_secs(5);
const HEARTBEAT: &[u8] = b"NATS/1.0 100 Idle Heartbeat\r\n\r\n";

pub(crate) struct PullTimer {
    /// The default if the body is no valid document. The consumer deals with that later.
    request: Pull,
    arrival: Duration,
    last_heartbeat: Duration,
}

impl PullTimer {
    pub(crate) fn new(pull: &Inbound, now: Duration) -> Self {
        let request = decode(&pull.payload, Mode::Lenient).unwrap_or_default();
        Self { request, arrival: now, last_heartbeat: now }
    }

    /// Sends a heartbeat if one is due. Returns false if it has ended the pull instead.
    pub(crate) fn tick(&mut self, cx: &mut Context, account: &str, pull: &mut Inbound) -> bool {
        let (Pull { batch, max_bytes, idle_heartbeat, .. }, now) = (&self.request, cx.now.monotonic);
        let mut send = |to: &[u8], status| cx.outgoing.send(account, &Outbound::new(to, status, b""));
        if self.time_left(now) == Some(Duration::ZERO) {
            let status = format!(
                "NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: {batch}\r\nNats-Pending-Bytes: {max_bytes}\r\n\r\n"
            );
            if let Some(reply) = pull.reply.take() {
                send(&reply, status.as_bytes());
            }
            return false;
        }
        if positive(idle_heartbeat.0).is_some_and(|silence| now >= self.last_heartbeat + silence)
            && let Some(reply) = pull.reply.subject()
        {
            send(reply, HEARTBEAT);
            self.last_heartbeat = now;
        }
        true
    }

    /// Makes the pull ask only for the rest of its time.
    pub(crate) fn finish(mut self, pull: &mut Inbound, now: Duration) {
        let left = self.time_left(now).filter(|_| self.request.expires.0 > 0);
        let Some(left) = left.and_then(|left| i64::try_from(left.as_nanos()).ok()) else { return };
        self.request.expires.0 = left.max(1);
        // A consumer refuses a longer interval.
        self.request.idle_heartbeat.0 = self.request.idle_heartbeat.0.min(left / 2);
        if let Ok(payload) = serde_json::to_vec(&self.request) {
            pull.payload = payload.into();
        }
    }

    fn time_left(&self, now: Duration) -> Option<Duration> {
        let Pull { expires, no_wait, .. } = self.request;
        let limit = positive(expires.0).or_else(|| no_wait.then_some(NO_WAIT_MAX))?;
        Some((self.arrival + limit).saturating_sub(now))
    }
}

fn positive(nanos: i64) -> Option<Duration> {
    u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}
