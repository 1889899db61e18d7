//! Parses, validates and admits pull requests.

use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::consumer::PriorityPolicy;
use api::jetstream::decode::{DecodeError, Mode, decode};
use api::jetstream::request::Pull as Request;
use bytes::Bytes;
use store::Timestamp;

use super::leader::{Idle, send_status};
use super::pull_queue::{Pull, ended};
use super::{Consumer, Context};
use crate::waiting::PULLS_FREE;

/// The upper limit of `max_waiting`.
const WAITING_MAX: usize = 1 << 20;
/// The reply subject of a longer request is copied, so that the whole request need not stay in memory.
const REQUEST_BYTES_KEPT: usize = 128;
const PRIORITY_MAX: i64 = 9;
/// The shortest heartbeat interval, in nanoseconds.
const HEARTBEAT_MIN: i64 = 1_000_000;
/// Longer ids match no pin, and are refused so that waiting requests do not keep them in memory.
const PIN_ID_MAX: usize = 64;

/// Parses the body of a request: empty, a batch size, or JSON.
fn parse(body: &[u8]) -> Result<Request, String> {
    if body.first() != Some(&b'{') {
        let text = std::str::from_utf8(body).unwrap_or_default();
        let batch = text.parse().unwrap_or(1);
        return Ok(Request { batch, ..Request::default() });
    }
    // The error texts of nats-server have no type name here.
    let named = |error: DecodeError| error.to_string().replace("JSApiConsumerGetNextRequest", "");
    let mut request: Request = decode(body, Mode::Lenient).map_err(named)?;
    let silence = request.idle_heartbeat.0;
    if silence != 0 && silence.saturating_mul(2) > request.expires.0 {
        return Err("heartbeat value too large".to_owned());
    }
    if silence > 0 {
        request.idle_heartbeat.0 = silence.max(HEARTBEAT_MIN);
    }
    Ok(request)
}

/// Whether the headers require a higher API level than this server has.
fn wants_newer_api(headers: &[u8]) -> bool {
    const NAME: &[u8] = b"\r\nNats-Required-Api-Level:";
    let Some(start) = headers.windows(NAME.len()).position(|part| part == NAME) else { return false };
    let value = headers[start + NAME.len()..].split(|byte| *byte == b'\r').next().unwrap_or_default();
    let level: Option<i64> = std::str::from_utf8(value).ok().and_then(|text| text.trim().parse().ok());
    level.is_none_or(|level| level > api::jetstream::API_LEVEL)
}

impl Consumer {
    /// Handles a pull request.
    pub fn handle_pull(&mut self, ctx: &mut Context<'_>, reply: &Bytes, headers: &[u8], body: &[u8]) {
        if self.leader.is_none() || reply.is_empty() {
            return;
        }
        if !self.config.is_pull() {
            refuse(ctx, reply, "409 Consumer is push based");
        } else if wants_newer_api(headers) {
            refuse(ctx, reply, "412 Required Api Level");
        } else {
            match parse(body) {
                Ok(request) => self.with_ordered_output(ctx, |consumer, ctx| {
                    consumer.accept(ctx, reply, &request, (headers, body));
                }),
                Err(text) => refuse(ctx, reply, &format!("400 Bad Request - {text}")),
            }
        }
    }

    /// The reply subjects of the pull requests that wait for a message or for its commit. They may repeat.
    pub fn pull_replies(&self) -> impl Iterator<Item = &[u8]> {
        let leader = self.leader.iter().filter(|leader| leader.push.is_none());
        leader.flat_map(|leader| leader.pulls.replies().chain(leader.held_receivers())).map(|to| &to[..])
    }

    /// Checks a request against the consumer's limits. The error is a status line.
    fn check_limits(&self, request: &Request) -> Result<(), String> {
        let config = &self.config;
        if config.max_batch > 0 && request.batch > config.max_batch {
            return Err(format!("409 Exceeded MaxRequestBatch of {}", config.max_batch));
        }
        if config.max_expires.0 > 0 && request.expires > config.max_expires {
            return Err(format!("409 Exceeded MaxRequestExpires of {}", config.max_expires));
        }
        if config.max_bytes > 0 && request.max_bytes > config.max_bytes {
            return Err(format!("409 Exceeded MaxRequestMaxBytes of {}", config.max_bytes));
        }
        Ok(())
    }

    /// Checks the priority group fields of a request. The error is a status line.
    fn check_group(&mut self, ctx: &mut Context<'_>, request: &Request) -> Result<(), String> {
        let policy = self.settings.priority;
        let bad = |text: &str| Err(format!("400 Bad Request - {text}"));
        let conditions = request.min_pending != 0 || request.min_ack_pending != 0;
        if conditions && policy != PriorityPolicy::Overflow {
            return bad("Not a Overflow Priority consumer");
        }
        if !request.id.is_empty() && policy != PriorityPolicy::PinnedClient {
            return bad("Not a Pinned Client Priority consumer");
        }
        if !(0..=PRIORITY_MAX).contains(&request.priority) {
            return bad(&format!("Priority must be between 0 and {PRIORITY_MAX}"));
        }
        if policy == PriorityPolicy::None {
            return Ok(());
        }
        if request.group.is_empty() {
            return bad("Priority Group missing");
        }
        if !self.config.priority_groups.contains(&request.group) {
            return bad("Invalid Priority Group");
        }
        if request.id.len() > PIN_ID_MAX || !request.id.is_empty() && !self.refresh_pin(ctx, &request.id) {
            return Err("423 Nats-Pin-Id mismatch".to_owned());
        }
        Ok(())
    }

    fn accept(&mut self, ctx: &mut Context<'_>, reply: &Bytes, request: &Request, message: (&[u8], &[u8])) {
        let (headers, body) = message;
        let now = ctx.now();
        self.touch(now);
        // Only a JSON request can name a group, and the other forms need none.
        let is_document = body.first() == Some(&b'{');
        let checked = self.check_limits(request).and_then(|()| match is_document {
            true => self.check_group(ctx, request),
            false => Ok(()),
        });
        if let Err(line) = checked {
            return refuse(ctx, reply, &line);
        }
        let expires = (request.expires.0 != 0).then(|| Timestamp(now.0.saturating_add(request.expires.0)));
        if request.no_wait && self.ends_at_once(ctx, reply, expires, now) {
            return;
        }
        if !self.has_room(ctx, now) {
            // A client with heartbeats notices by itself. A status would make it retry at once.
            if request.idle_heartbeat.0 == 0 {
                refuse(ctx, reply, "409 Exceeded MaxWaiting");
            }
            return;
        }
        let Some(leader) = &mut self.leader else { return };
        let silence = request.idle_heartbeat.0;
        let pull = Pull {
            // The subject shares its buffer with the whole message.
            reply: if headers.len() + body.len() > REQUEST_BYTES_KEPT {
                Bytes::copy_from_slice(reply)
            } else {
                reply.clone()
            },
            batch: request.batch,
            bytes: request.max_bytes,
            delivered: 0,
            expires,
            no_wait: request.no_wait,
            heartbeat: silence,
            heartbeat_at: (silence > 0).then(|| Timestamp(now.0.saturating_add(silence))),
            seen: 0,
            id: request.id.as_str().into(),
            min_pending: request.min_pending,
            min_ack_pending: request.min_ack_pending,
            priority: request.priority,
        };
        leader.pulls.add(pull, self.settings.priority);
        leader.account(&self.state);
        leader.ready = true;
    }

    /// Whether another request may wait. Requests without a subscriber are dropped to make room.
    fn has_room(&mut self, ctx: &mut Context<'_>, now: Timestamp) -> bool {
        let configured = usize::try_from(self.config.max_waiting).unwrap_or(0).clamp(1, WAITING_MAX);
        let Some(leader) = &mut self.leader else { return false };
        let scarce = leader.pulls.len() >= PULLS_FREE && ctx.outside.limits().waiting_exceeded();
        let waiting_max = if scarce { configured.min(PULLS_FREE) } else { configured };
        if leader.pulls.len() < waiting_max || leader.pulls.make_room(ctx, now) < waiting_max {
            return true;
        }
        if scarce {
            ctx.outside.limits().server_usage.waiting.refused.fetch_add(1, Relaxed);
        }
        false
    }

    /// Ends a `no_wait` request at once if there is no message for it.
    fn ends_at_once(
        &mut self,
        ctx: &mut Context<'_>,
        reply: &Bytes,
        expires: Option<Timestamp>,
        now: Timestamp,
    ) -> bool {
        let pending = self.num_pending(ctx);
        let Some(leader) = &mut self.leader else { return true };
        let pending = pending + leader.queue.len() as u64;
        if pending == 0 && expires.is_none() {
            refuse(ctx, reply, "404 No Messages");
            return true;
        }
        if pending > 0 && !leader.pulls.is_empty() {
            leader.pulls.sweep(ctx, now);
            if pending < leader.pulls.wanted() {
                refuse(ctx, reply, "408 Requests Pending");
                return true;
            }
        }
        false
    }

    /// Ends the `no_wait` requests after deliveries have stopped.
    pub(super) fn settle_pulls(&mut self, ctx: &mut Context<'_>, idle: Idle) {
        let Some(leader) = &mut self.leader else { return };
        if matches!(idle, Idle::Empty | Idle::NoReceiver) {
            leader.pulls.end_no_wait(ctx);
        }
    }

    /// Ends the waiting requests because the server is shutting down.
    pub(crate) fn take_leave(&mut self, ctx: &mut Context<'_>) {
        self.with_ordered_output(ctx, |consumer, ctx| {
            for pull in consumer.leader.iter_mut().flat_map(|leader| leader.pulls.drain()) {
                send_status(ctx, pull.reply.clone(), ended("409 Server Shutdown", &pull));
            }
        });
    }
}

fn refuse(ctx: &mut Context<'_>, reply: &Bytes, line: &str) {
    send_status(ctx, reply.clone(), format!("NATS/1.0 {line}\r\n\r\n").into_bytes());
}
