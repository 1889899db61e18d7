//! Parses, validates and admits pull requests.

use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::consumer::{ConsumerConfig, PriorityPolicy};
use api::jetstream::decode::{Mode, decode};
use api::jetstream::request::Pull as Request;
use bytes::Bytes;
use store::Timestamp;

use super::priority::Pinning;
use super::pull_queue::{Pull, Pulls};
use super::wire::{header_number, send_status};
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::Holder;
use crate::requester::Requester;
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
    let mut request: Request = decode(body, Mode::Lenient).map_err(|error| error.to_string())?;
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
    let level = header_number::<i64>(headers, b"Nats-Required-Api-Level");
    level.is_some_and(|level| level.is_none_or(|level| level > api::jetstream::API_LEVEL))
}

/// What a pull request is checked against, and the queue that it joins.
pub(super) struct Admission<'a> {
    pub(super) definition: &'a Definition,
    pub(super) pulls: &'a mut Pulls,
    pub(super) pinning: &'a mut Pinning,
}

/// A pull request as it arrived.
#[derive(Clone, Copy)]
pub(super) struct PullMessage<'a> {
    pub(super) reply: &'a Bytes,
    pub(super) headers: &'a [u8],
    pub(super) body: &'a [u8],
    pub(super) holder: Holder,
}

impl PullMessage<'_> {
    /// Parses the request, or refuses it.
    pub(super) fn read(self, ctx: &mut Context<'_>, config: &ConsumerConfig) -> Option<Request> {
        let request = if self.reply.is_empty() {
            return None;
        } else if !config.is_pull() {
            Err("409 Consumer is push based".to_owned())
        } else if wants_newer_api(self.headers) {
            Err("412 Required Api Level".to_owned())
        } else {
            parse(self.body).map_err(|text| format!("400 Bad Request - {text}"))
        };
        request.inspect_err(|line| refuse(ctx, self.reply, line)).ok()
    }
}

impl Admission<'_> {
    /// Queues a request, or ends it and returns false. `deliverable` counts the messages that wait for a receiver.
    pub(super) fn accept(
        &mut self,
        ctx: &mut Context<'_>,
        message: PullMessage<'_>,
        request: &Request,
        now: Timestamp,
        deliverable: impl FnOnce(&mut Context<'_>) -> u64,
    ) -> bool {
        let PullMessage { reply, headers, body, holder } = message;
        // Only a JSON request can name a group, and the other forms need none.
        let is_document = body.first() == Some(&b'{');
        let checked = self.check_limits(request).and_then(|()| match is_document {
            true => self.check_group(ctx, request),
            false => Ok(()),
        });
        if let Err(line) = checked {
            refuse(ctx, reply, &line);
            return false;
        }
        let expires = (request.expires.0 != 0).then(|| Timestamp(now.0.saturating_add(request.expires.0)));
        if request.no_wait && self.ends_at_once(ctx, reply, expires, now, deliverable) {
            return false;
        }
        if !self.has_room(ctx, now) {
            // A client with heartbeats notices by itself. A status would make it retry at once.
            if request.idle_heartbeat.0 == 0 {
                refuse(ctx, reply, "409 Exceeded MaxWaiting");
            }
            return false;
        }
        let silence = request.idle_heartbeat.0;
        let pull = Pull {
            // The subject shares its buffer with the whole message.
            reply: if headers.len() + body.len() > REQUEST_BYTES_KEPT {
                Bytes::copy_from_slice(reply)
            } else {
                reply.clone()
            },
            holder,
            requester: Requester::of(ctx.outside, reply, headers),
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
        self.pulls.add(pull, self.definition.settings.priority);
        true
    }

    /// Checks a request against the consumer's limits. The error is a status line.
    fn check_limits(&self, request: &Request) -> Result<(), String> {
        let config = &self.definition.config;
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
    fn check_group(&mut self, ctx: &Context<'_>, request: &Request) -> Result<(), String> {
        let policy = self.definition.settings.priority;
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
        if !self.definition.config.priority_groups.contains(&request.group) {
            return bad("Invalid Priority Group");
        }
        if request.id.len() > PIN_ID_MAX
            || !request.id.is_empty() && !self.pinning.refresh(ctx, self.definition, &request.id)
        {
            return Err("423 Nats-Pin-Id mismatch".to_owned());
        }
        Ok(())
    }

    /// Whether another request may wait. Requests without a subscriber are dropped to make room.
    fn has_room(&mut self, ctx: &mut Context<'_>, now: Timestamp) -> bool {
        let configured =
            usize::try_from(self.definition.config.max_waiting).unwrap_or(0).clamp(1, WAITING_MAX);
        let scarce = self.pulls.len() >= PULLS_FREE && ctx.outside.limits().waiting_exceeded();
        let waiting_max = if scarce { configured.min(PULLS_FREE) } else { configured };
        if self.pulls.len() < waiting_max || self.pulls.make_room(ctx, now) < waiting_max {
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
        deliverable: impl FnOnce(&mut Context<'_>) -> u64,
    ) -> bool {
        let pending = deliverable(ctx);
        if pending == 0 && expires.is_none() {
            refuse(ctx, reply, "404 No Messages");
            return true;
        }
        if pending > 0 && !self.pulls.is_empty() {
            self.pulls.sweep(ctx, now);
            if pending < self.pulls.wanted() {
                refuse(ctx, reply, "408 Requests Pending");
                return true;
            }
        }
        false
    }
}

fn refuse(ctx: &mut Context<'_>, reply: &Bytes, line: &str) {
    send_status(ctx, reply.clone(), format!("NATS/1.0 {line}\r\n\r\n").into_bytes());
}
