//! The `Nats-Expected-*` headers, with which publishers do optimistic concurrency control.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use store::stream::{Error as StoreError, Filter};

use super::{Rejection, View};
use crate::stream::leader::message::{PublishRequest, parse_number};

/// `Nats-Expected-Stream`.
#[inline]
pub(super) fn check_stream(view: &View<'_>, request: &PublishRequest<'_>) -> Result<(), ErrorCode> {
    match request.known.expected_stream {
        Some(expected) if expected != view.state.facts.name().as_bytes() => Err(ErrorCode::STREAM_NOT_MATCH),
        _ => Ok(()),
    }
}

/// `Nats-Expected-Last-Msg-Id`.
#[inline]
pub(super) fn check_last_id(view: &View<'_>, request: &PublishRequest<'_>) -> Result<(), ApiError> {
    if request.known.expected_last_id.is_some_and(|expected| expected != view.last_id) {
        return Err(ErrorCode::STREAM_WRONG_LAST_MSG_ID.because(String::from_utf8_lossy(view.last_id)));
    }
    Ok(())
}

/// `Nats-Expected-Last-Sequence`. In an atomic batch, only the first message may have it.
#[inline]
pub(super) fn check_sequence(view: &View<'_>, request: &PublishRequest<'_>) -> Result<(), ApiError> {
    let Some(expected) = request.known.expected_last else { return Ok(()) };
    let last = view.pending.last_sequence() + view.batch_messages();
    if view.batch_messages() > 0 || parse_number(expected) != Some(last) {
        return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(last));
    }
    Ok(())
}

/// `Nats-Expected-Last-Subject-Sequence`, for the message's subject or for the filter in a second header.
#[inline]
pub(super) fn check_subject_sequence(view: &View<'_>, request: &PublishRequest<'_>) -> Result<(), Rejection> {
    let filter = request.known.expected_last_subject_filter;
    let expected = match request.known.expected_last_subject {
        Some(expected) => expected,
        None if filter.is_some() => {
            return Err(ErrorCode::STREAM_EXPECTED_LAST_SEQ_PER_SUBJECT_INVALID.into());
        }
        None => return Ok(()),
    };
    let pattern = filter.unwrap_or(request.subject);
    if view.batch.is_some_and(|batch| batch.subjects.keys().any(|literal| subject::matches(literal, pattern)))
    {
        return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT.into());
    }
    view.wait_for_removals()?;
    let last = match filter {
        Some(filter) if subject::has_wildcard(filter) => last_matching(view, filter)?,
        _ => last_of_subject(view, pattern),
    };
    if parse_number(expected) != Some(last) {
        return Err(view.after_acks(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(last).into()));
    }
    Ok(())
}

/// The newest sequence of a literal subject; zero if it has no message.
fn last_of_subject(view: &View<'_>, literal: &[u8]) -> u64 {
    let pending = view.pending.subject(literal).map(|pending| pending.last);
    pending.unwrap_or_else(|| view.state.store.subject_state(literal).map_or(0, |stored| stored.last))
}

/// The newest sequence that matches a pattern; zero if none does.
fn last_matching(view: &View<'_>, pattern: &[u8]) -> Result<u64, StoreError> {
    if !subject::is_valid(pattern) {
        return Ok(0);
    }
    match view.pending.last_matching(pattern) {
        Some(last) => Ok(last),
        None => Ok(view.state.store.last(&Filter::one(pattern), u64::MAX)?.unwrap_or(0)),
    }
}
