//! The pull requests that wait for a stream to open. They get their heartbeats and expire as if its consumer had them.

use std::time::Duration;

use api::jetstream::decode::{Mode, decode};
use api::jetstream::request::Pull;
use budget::Queue;

use crate::base::message::{Inbound, Outbound};
use crate::machines::shard::addressee::Addressee;
use crate::machines::shard::context::Context;

/// How long a `no_wait` pull without an expiry waits: the clients' default timeout of a request.
const NO_WAIT_MAX: Duration = Duration::from_secs(5);
const HEARTBEAT: &[u8] = b"NATS/1.0 100 Idle Heartbeat\r\n\r\n";

#[derive(Default)]
pub(super) struct EarlyPulls(Queue<Waiting, 1>);

struct Waiting {
    message: Inbound,
    /// The default if the body is no valid document. The consumer deals with that later.
    request: Pull,
    arrival: Duration,
    last_heartbeat: Duration,
}

impl Waiting {
    fn time_left(&self, now: Duration) -> Option<Duration> {
        let Pull { expires, no_wait, .. } = self.request;
        let limit = positive(expires.0).or_else(|| no_wait.then_some(NO_WAIT_MAX))?;
        Some((self.arrival + limit).saturating_sub(now))
    }
}

impl EarlyPulls {
    pub(super) fn has_room(&self, cx: &Context) -> bool {
        cx.admission.may_queue(self.0.len(), self.0.bytes())
    }

    pub(super) fn push(&mut self, cx: &mut Context, stream: &Addressee, message: Inbound) {
        let (request, now) = (decode(&message.payload, Mode::Lenient).unwrap_or_default(), cx.now.monotonic);
        self.keep(cx, stream, Waiting { message, request, arrival: now, last_heartbeat: now });
    }

    fn keep(&mut self, cx: &mut Context, stream: &Addressee, pull: Waiting) {
        let bytes = size_of::<Waiting>() + pull.message.size() + pull.message.payload.len();
        self.0.push_back(pull, bytes, [&cx.admission.backlog_bytes]);
        cx.agenda.early_pulls.insert(stream.group);
    }

    /// Ends the expired pulls, and sends the heartbeats that are due.
    pub(super) fn tick(&mut self, cx: &mut Context, stream: &Addressee) {
        let now = cx.now.monotonic;
        for _ in 0..self.0.len() {
            let Some(mut pull) = self.0.pop_front() else { break };
            let Pull { batch, max_bytes, idle_heartbeat, .. } = pull.request;
            let mut send =
                |to: &[u8], status| cx.outgoing.send(&stream.account, &Outbound::new(to, status, b""));
            if pull.time_left(now) == Some(Duration::ZERO) {
                let status = format!(
                    "NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: {batch}\r\nNats-Pending-Bytes: {max_bytes}\r\n\r\n"
                );
                if let Some(reply) = pull.message.reply.take() {
                    send(&reply, status.as_bytes());
                }
                continue;
            }
            if positive(idle_heartbeat.0).is_some_and(|silence| now >= pull.last_heartbeat + silence)
                && let Some(reply) = pull.message.reply.subject()
            {
                send(reply, HEARTBEAT);
                pull.last_heartbeat = now;
            }
            self.keep(cx, stream, pull);
        }
    }

    /// Takes the oldest pull, which now asks only for the rest of its time.
    pub(super) fn pop(&mut self, now: Duration) -> Option<Inbound> {
        let pull = self.0.pop_front()?;
        let left = pull.time_left(now).filter(|_| pull.request.expires.0 > 0);
        let Waiting { mut message, mut request, .. } = pull;
        if let Some(left) = left.and_then(|left| i64::try_from(left.as_nanos()).ok()) {
            request.expires.0 = left.max(1);
            // A consumer refuses a longer interval.
            request.idle_heartbeat.0 = request.idle_heartbeat.0.min(left / 2);
            message.payload = serde_json::to_vec(&request).map_or(message.payload, Into::into);
        }
        Some(message)
    }
}

fn positive(nanos: i64) -> Option<Duration> {
    u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}
