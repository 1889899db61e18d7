//! Keeps a message's headers from acting on subjects that its publisher may not publish to.
//!
//! The servers on the way know the publisher's rights, and add a [`PublishScope`] unless they have found every header
//! to be within them. A copy of a stored message has no publisher, so its headers act only on its own subject.

use std::sync::LazyLock;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::publish_scope::{self, PublishScope};
use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use codec::header;
use memchr::memmem::Finder;

use super::message::Publish;
use super::pub_ack::quoted;
use crate::headers::{Known, ROLLUP, SCHEDULE_PREFIX};

/// A republished message and the response to a direct get have this header, and no reply subject. A client that
/// publishes such a message again gets an ack, so its other headers must count.
const ORIGIN: &[u8] = b"Nats-Stream";

/// A quick test for a scope or [`ORIGIN`].
static FINDERS: LazyLock<[Finder<'static>; 2]> =
    LazyLock::new(|| [Finder::new(publish_scope::NAME), Finder::new(b"Nats-Stream:")]);

/// Checks the headers against the message's scopes, and removes those.
#[inline]
pub(super) fn confine(config: &StreamConfig, publish: &mut Publish) -> Result<(), ApiError> {
    if publish.headers.is_empty() {
        return Ok(());
    }
    let is_delivery = publish.reply.as_deref().is_some_and(is_of_server);
    if is_delivery || FINDERS.iter().any(|finder| finder.find(&publish.headers).is_some()) {
        return check(config, publish, is_delivery);
    }
    Ok(())
}

/// Whether a reply subject is that of a consumer's delivery, or the one that an import has put in its place.
#[inline]
fn is_of_server(reply: &[u8]) -> bool {
    reply.starts_with(b"$JS.ACK.")
        || (reply.starts_with(b"_R_.") && subject::tokens(reply).nth(3) == Some(b"S"))
}

#[cold]
fn check(config: &StreamConfig, publish: &mut Publish, is_delivery: bool) -> Result<(), ApiError> {
    let Publish { headers, reply, .. } = publish;
    let scopes = PublishScope::read_all(headers);
    let is_copy = is_delivery || reply.is_none() && header::find(headers, ORIGIN).is_some();
    let rolls_up_all = rolls_up_all(headers);
    let reaches = |name: &[u8]| {
        name.starts_with(SCHEDULE_PREFIX)
            || name == b"Nats-Expected-Last-Subject-Sequence-Subject"
            || (name == ROLLUP && rolls_up_all)
    };
    // The commit of an atomic batch would acknowledge this message as if those headers had counted.
    if is_copy
        && !is_delivery
        && header::find(headers, b"Nats-Batch-Id").is_some()
        && header::without(headers, reaches).is_some()
    {
        return Err(ErrorCode::BAD_REQUEST.into());
    }
    let is_dropped = |name: &[u8]| {
        // The empty answer to a message of a batch would acknowledge the delivery.
        name == publish_scope::NAME
            || (is_copy && reaches(name))
            || (is_delivery && name.starts_with(b"Nats-Batch-"))
    };
    if let Some(kept) = header::without(headers, is_dropped) {
        *headers = kept.into();
    }
    let known = Known::parse(headers);
    for (name, value, code) in [
        ("Nats-Schedule-Target", known.schedule_target, ErrorCode::MESSAGE_SCHEDULES_TARGET_INVALID),
        ("Nats-Schedule-Source", known.schedule_source, ErrorCode::MESSAGE_SCHEDULES_SOURCE_INVALID),
        ("Nats-Scheduler", known.scheduler, ErrorCode::MESSAGE_SCHEDULES_SCHEDULER_INVALID),
        (
            "Nats-Expected-Last-Subject-Sequence-Subject",
            known.expected_last_subject_filter,
            ErrorCode::STREAM_EXPECTED_LAST_SEQ_PER_SUBJECT_INVALID,
        ),
    ] {
        if let Some(named) = value.filter(|named| !scopes.iter().all(|scope| scope.covers(named))) {
            let named = quoted(&String::from_utf8_lossy(named));
            let description = format!(
                "{name} {named} is not permitted: the publisher needs the permission or import for it"
            );
            return Err(ApiError { description, ..code.into() });
        }
    }
    if rolls_up_all && !is_copy && !scopes.iter().all(|scope| may_purge(scope, config)) {
        return Err(ErrorCode::STREAM_ROLLUP_FAILED.because(
            "rollup of all subjects is not permitted: the publisher needs the permission or import for all \
             subjects of the stream, or for its purge",
        ));
    }
    Ok(())
}

fn may_purge(scope: &PublishScope, config: &StreamConfig) -> bool {
    scope.permits(&format!("$JS.API.STREAM.PURGE.{}", config.name))
        || (config.sources.is_empty() && config.subjects.iter().all(|own| scope.covers(own.as_bytes())))
}

fn rolls_up_all(headers: &[u8]) -> bool {
    header::find(headers, ROLLUP).is_some_and(|value| value.eq_ignore_ascii_case(b"all"))
}

/// The headers of a message from a source. A roll-up of its origin must not remove messages that came from elsewhere,
/// in this stream or in one that copies it.
pub(super) fn sourced_headers(config: &StreamConfig, headers: &Bytes) -> Bytes {
    let is_shared = config.sources.len() + config.subjects.len() > 1;
    let kept = (is_shared && rolls_up_all(headers)).then(|| header::without(headers, |name| name == ROLLUP));
    kept.flatten().map_or_else(|| headers.clone(), Bytes::from)
}
