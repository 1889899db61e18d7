//! Parses, validates and admits pull requests.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::consumer::{ConsumerConfig, PriorityPolicy};
use api::jetstream::decode::{Mode, decode};
use api::jetstream::request::Pull as Request;
use bytes::Bytes;
use store::Timestamp;

use super::Leader;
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

/// The status line that ends a request at once.
type Refusal = Cow<'static, str>;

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

/// A pull request as it arrived.
#[derive(Clone, Copy)]
pub(super) struct PullMessage<'a> {
    pub(super) reply: &'a Bytes,
    pub(super) headers: &'a [u8],
    pub(super) body: &'a [u8],
    pub(super) holder: Holder,
}

impl Leader {
    /// Queues a request, or ends it.
    pub(super) fn pull(&mut self, ctx: &mut Context<'_>, message: PullMessage<'_>) {
        self.with_ordered_output(ctx, |leader, ctx| {
            if let Err(line) = leader.admit(ctx, message) {
                send_status(ctx, message.reply.clone(), format!("NATS/1.0 {line}\r\n\r\n").into_bytes());
            }
        });
    }

    fn admit(&mut self, ctx: &mut Context<'_>, message: PullMessage<'_>) -> Result<(), Refusal> {
        let PullMessage { reply, headers, body, holder } = message;
        let (now, definition, pulls) = (ctx.now(), self.working.definition(), &mut self.receivers.pulls);
        let Definition { config, settings, .. } = definition;
        if !config.is_pull() {
            return Err("409 Consumer is push based".into());
        } else if wants_newer_api(headers) {
            return Err("412 Required Api Level".into());
        }
        let request = parse(body).map_err(|text| format!("400 Bad Request - {text}"))?;
        self.receivers.inactivity.touch(config, now);
        check_limits(config, &request)?;
        // Only a JSON request can name a group, and the other forms need none.
        if body.first() == Some(&b'{') {
            check_group(ctx, definition, &mut self.receivers.pinning, &request)?;
        }
        let expires = (request.expires.0 != 0).then(|| Timestamp(now.0.saturating_add(request.expires.0)));
        if request.no_wait {
            // While the count goes on, the request is queued. It ends if the search then finds nothing.
            let pending = self.cursor.backlog.poll_pending(ctx, &settings.filter, self.working.state());
            let pending = pending.map_or(u64::MAX, |own| own + self.working.redeliveries().len() as u64);
            if pending == 0 && expires.is_none() {
                return Err("404 No Messages".into());
            } else if pending > 0 && !pulls.is_empty() && pulls.sweep(ctx) > 0 && pending < pulls.wanted() {
                return Err("408 Requests Pending".into());
            }
        }
        let silence = request.idle_heartbeat.0;
        if !has_room(ctx, config, pulls) {
            // A client with heartbeats notices by itself. A status would make it retry at once.
            return if silence == 0 { Err("409 Exceeded MaxWaiting".into()) } else { Ok(()) };
        }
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
        pulls.add(pull, settings.priority);
        self.working.is_ready = true;
        self.account();
        Ok(())
    }
}

/// Checks a request against the consumer's limits. The error is a status line.
fn check_limits(config: &ConsumerConfig, request: &Request) -> Result<(), String> {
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
fn check_group(
    ctx: &Context<'_>,
    consumer: &Definition,
    pin: &mut Pinning,
    request: &Request,
) -> Result<(), String> {
    let policy = consumer.settings.priority;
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
    if !consumer.config.priority_groups.contains(&request.group) {
        return bad("Invalid Priority Group");
    }
    if request.id.len() > PIN_ID_MAX || !request.id.is_empty() && !pin.refresh(ctx, consumer, &request.id) {
        return Err("423 Nats-Pin-Id mismatch".to_owned());
    }
    Ok(())
}

/// Whether another request may wait. Requests without a subscriber are dropped to make room.
fn has_room(ctx: &mut Context<'_>, config: &ConsumerConfig, pulls: &mut Pulls) -> bool {
    let configured = usize::try_from(config.max_waiting).unwrap_or(0).clamp(1, WAITING_MAX);
    let scarce = pulls.len() >= PULLS_FREE && ctx.outside.limits().waiting_exceeded();
    let waiting_max = if scarce { configured.min(PULLS_FREE) } else { configured };
    if pulls.len() < waiting_max || pulls.make_room(ctx) < waiting_max {
        return true;
    }
    if scarce {
        ctx.outside.limits().server_usage.waiting.refused.fetch_add(1, Relaxed);
    }
    false
}
