//! Status messages, headers and tokens that a consumer sends to clients.

use std::str::FromStr;

use bytes::Bytes;
use codec::base62;
use codec::header::{self, Builder};

use crate::consumer::context::Context;
use crate::consumer::state::progress::Position;
use crate::effect::{Effect, Send};

/// Status for clients whose requests end with the leadership.
pub const LEADERSHIP_CHANGE: &[u8] = b"NATS/1.0 409 Leadership Change\r\n\r\n";
/// Status for pull requests whose consumer or stream is deleted.
pub const CONSUMER_DELETED: &[u8] = b"NATS/1.0 409 Consumer Deleted\r\n\r\n";
/// Status for the progress report of a job that is no longer pending. Every client library makes an error of 503.
pub(super) const JOB_ENDED: &[u8] = b"NATS/1.0 503 Job Has Ended\r\n\r\n";

/// A message without a payload, whose headers are a status line or empty.
pub(super) fn status(subject: Bytes, headers: impl Into<Bytes>) -> Effect {
    Effect::Send(Send { subject, reply: None, headers: headers.into(), payload: Bytes::new() })
}

/// Publishes a status line, which is a header block.
pub(crate) fn send_status(ctx: &mut Context<'_>, subject: Bytes, headers: impl Into<Bytes>) {
    ctx.effects.push(status(subject, headers));
}

/// The header block of a heartbeat. `stalled` is the reply subject of an unanswered flow control request.
pub(super) fn heartbeat(last: Position, stalled: Option<&[u8]>) -> Bytes {
    let mut block = Builder::from(b"NATS/1.0 100 Idle Heartbeat\r\n", 96);
    block.number(b"Nats-Last-Consumer", last.consumer).number(b"Nats-Last-Stream", last.stream);
    stalled.inspect(|subject| _ = block.line(b"Nats-Consumer-Stalled", subject));
    block.finish().into()
}

/// Adds a header to the end of a block, which may be empty.
pub(super) fn with_header(headers: &[u8], name: &str, value: &str) -> Bytes {
    let mut block = Builder::from(headers, name.len() + value.len() + 4);
    block.line(name.as_bytes(), value.as_bytes());
    block.finish().into()
}

/// The number in a header; `Some(None)` if it is malformed.
pub(super) fn header_number<T: FromStr>(headers: &[u8], name: &[u8]) -> Option<Option<T>> {
    header::find(headers, name).map(|value| str::from_utf8(value).ok()?.trim().parse().ok())
}

/// Random letters and digits.
pub(super) fn random_text(ctx: &mut Context<'_>, length: usize) -> String {
    base62::text((0..length).map(|_| ctx.outside.random()))
}
