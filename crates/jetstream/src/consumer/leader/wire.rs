//! Status messages, headers and tokens that a consumer sends to clients.

use bytes::{BufMut, Bytes, BytesMut};
use codec::base62;

use crate::consumer::context::Context;
use crate::consumer::state::progress::Position;
use crate::effect::{Effect, Send};

/// Status for clients whose requests end with the leadership.
pub const LEADERSHIP_CHANGE: &[u8] = b"NATS/1.0 409 Leadership Change\r\n\r\n";
/// Status for pull requests whose consumer or stream is deleted.
pub const CONSUMER_DELETED: &[u8] = b"NATS/1.0 409 Consumer Deleted\r\n\r\n";
/// Status for the progress report of a job that is no longer pending. Every client library makes an error of 503.
pub(super) const JOB_ENDED: &[u8] = b"NATS/1.0 503 Job Has Ended\r\n\r\n";

/// Publishes a status line, which is a header block.
pub(crate) fn send_status(ctx: &mut Context<'_>, subject: Bytes, headers: impl Into<Bytes>) {
    let message = Send { subject, reply: None, headers: headers.into(), payload: Bytes::new() };
    ctx.effects.push(Effect::Send(message));
}

/// Writes a number in decimal digits.
pub(super) fn put_decimal(out: &mut BytesMut, value: u64) {
    out.put_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// The header block of a heartbeat. `stalled` is the reply subject of an unanswered flow control request.
pub(super) fn heartbeat(last: Position, stalled: Option<&[u8]>) -> Bytes {
    let mut out = BytesMut::with_capacity(128);
    out.extend_from_slice(b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: ");
    put_decimal(&mut out, last.consumer);
    out.extend_from_slice(b"\r\nNats-Last-Stream: ");
    put_decimal(&mut out, last.stream);
    if let Some(subject) = stalled {
        out.extend_from_slice(b"\r\nNats-Consumer-Stalled: ");
        out.extend_from_slice(subject);
    }
    out.extend_from_slice(b"\r\n\r\n");
    out.freeze()
}

/// Adds a header to the end of a block, which may be empty.
pub(super) fn with_header(headers: &[u8], name: &str, value: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(headers.len() + name.len() + value.len() + 16);
    match headers.strip_suffix(b"\r\n") {
        Some(rest) => out.extend_from_slice(rest),
        None => out.extend_from_slice(b"NATS/1.0\r\n"),
    }
    for part in [name, ": ", value, "\r\n\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    out.freeze()
}

/// Random letters and digits.
pub(super) fn random_text(ctx: &mut Context<'_>, length: usize) -> String {
    base62::text((0..length).map(|_| ctx.outside.random()))
}
