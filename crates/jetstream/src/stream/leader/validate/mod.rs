//! Decides whether a message is stored, and in which form.
//!
//! Every check is a function of a read-only [`View`] and a [`PublishRequest`]. Single, batched and sourced messages
//! run the checks in different orders, each that of nats-server, because a client sees the first error.

mod backlog;
mod capacity;
mod dead_letter;
mod expectations;
mod schedule;
mod view;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::REPLAY_ID_PREFIX;
use api::jetstream::stream::{Retention, SEQUENCE_MAX, Storage};
use bytes::Bytes;
use codec::header::Builder;
use num_bigint::BigInt;
use store::Timestamp;
use store::stream::Expiry;

pub(in crate::stream) use capacity::Timers;
pub(super) use capacity::{check_overhead, check_resources, check_with_spare};
pub(super) use dead_letter::dead_letter;
pub(super) use view::{BatchView, Rejection, View};

use super::counter::{self, Counter};
use super::message::{Publish, PublishRequest};
use super::pub_ack::quoted;
use crate::command::{Rollup, Store, Traits};
use crate::headers;
use crate::source::mark::Mark;
use crate::stream::state::IdDigest;
use crate::stream::ttl::Ttl;

/// Largest header block of a publish.
pub(super) const HEADER_BYTES_MAX: usize = u16::MAX as usize;

/// How a valid message is stored.
#[derive(Debug, Default)]
pub(super) struct Accepted {
    pub(super) timestamp: Timestamp,
    pub(super) traits: Traits,
    pub(super) expiry: Expiry,
    /// The id that later publishes are deduplicated against.
    pub(super) id: Option<IdDigest>,
    /// Replaces the published headers.
    pub(super) headers: Option<Bytes>,
    /// Replaces the published body.
    pub(super) payload: Option<Bytes>,
    /// The new value of the subject's counter.
    pub(super) counter: Option<Counter>,
}

impl Accepted {
    /// The command that stores `message`.
    #[inline]
    pub(super) fn command<'a>(&'a self, sequence: u64, message: &'a Publish) -> Store<'a> {
        Store {
            sequence,
            timestamp: self.timestamp,
            expiry: self.expiry,
            traits: self.traits,
            subject: &message.subject,
            headers: self.headers.as_ref().unwrap_or(&message.headers),
            payload: self.payload.as_ref().unwrap_or(&message.payload),
        }
    }

    /// The message as that command stores it.
    pub(super) fn stored(&self, sequence: u64, message: &Publish) -> store::stream::Message {
        store::stream::Message {
            sequence,
            timestamp: self.timestamp,
            subject: message.subject.clone(),
            headers: self.headers.as_ref().unwrap_or(&message.headers).clone(),
            payload: self.payload.as_ref().unwrap_or(&message.payload).clone(),
        }
    }
}

/// The validated options in a message's headers.
#[derive(Debug, Default)]
struct Options {
    id: Option<IdDigest>,
    increment: Option<BigInt>,
    ttl: Option<Ttl>,
    is_schedule: bool,
    rollup: Rollup,
}

/// The error for input that a staged stream does not take.
pub(super) fn staged_error() -> ApiError {
    ErrorCode::STREAM_OFFLINE_REASON.because("it is staged until `myelin migrate --cutover` activates it")
}

/// Checks that the stream takes messages, and messages of this size. It comes before all other checks.
#[inline]
pub(super) fn check_writable(view: &View<'_>, publish: &Publish) -> Result<(), ApiError> {
    if let Some(reason) = view.health.unwritable() {
        return Err(ErrorCode::STREAM_STORE_FAILED.because(reason));
    }
    if view.state.rules.is_staged {
        return Err(staged_error());
    }
    if view.config().sealed {
        return Err(ErrorCode::STREAM_SEALED.into());
    }
    if publish.headers.len() + publish.payload.len() > view.state.rules.message_size_max {
        return Err(ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM.into());
    }
    if view.pending.last_sequence() >= SEQUENCE_MAX {
        return Err(ErrorCode::STREAM_STORE_FAILED.because("all sequences are used up"));
    }
    if view.config().retention == Retention::Interest && has_lost_its_consumers(view) {
        let reason =
            "the stream has lost its consumers in a fault, and would drop the message; create one again";
        return Err(ErrorCode::STREAM_STORE_FAILED.because(reason));
    }
    Ok(())
}

/// Whether a file stream has restarted empty without a record of its durables, and has had no consumer since. MQTT
/// sessions repair their own.
fn has_lost_its_consumers(view: &View<'_>) -> bool {
    let (state, config) = (view.state, view.config());
    state.consumers.next_id() == 0
        && !state.facts.has_durable_record
        && view.pending.last_sequence() < config.first_seq.max(1)
        && config.storage == Storage::File
        && !config.name.starts_with("$MQTT_")
        && state.lineages.after_fault(&state.facts).is_some()
}

/// Validates a message that is not part of a batch.
#[inline]
pub(super) fn single(view: &View<'_>, request: &PublishRequest<'_>) -> Result<Accepted, Rejection> {
    let increment = parse_increment(view, request)?;
    expectations::check_stream(view, request)?;
    let ttl = request.known.ttl.map(Ttl::parse).transpose();
    if matches!(ttl, Ok(Some(_))) && !view.config().allow_msg_ttl {
        return Err(ErrorCode::MESSAGE_TTL_DISABLED.into());
    }
    expectations::check_subject_sequence(view, request)?;
    expectations::check_sequence(view, request)?;
    let is_schedule = schedule::check(view, request)?;
    check_not_sourced(request)?;
    let id = check_duplicate(view, request)?;
    expectations::check_last_id(view, request)?;
    let rollup = parse_rollup(view, request)?;
    check_has_increment(view, increment.as_ref())?;
    let ttl = match ttl {
        Err(_) if view.is_unwanted(request.subject) => None,
        ttl => ttl?,
    };
    accept(view, request, Options { id, increment, ttl, is_schedule, rollup })
}

/// Validates a message of a fast batch, or of the atomic batch in `view`.
pub(super) fn batched(view: &View<'_>, request: &PublishRequest<'_>) -> Result<Accepted, Rejection> {
    if view.batch.is_some() && request.known.expected_last_id.is_some() {
        let header = String::from_utf8_lossy(headers::EXPECTED_LAST_ID);
        return Err(ErrorCode::ATOMIC_PUBLISH_UNSUPPORTED_HEADER_BATCH.because(header).into());
    }
    let increment = parse_increment(view, request)?;
    expectations::check_stream(view, request)?;
    if request.known.ttl.is_some() && !view.config().allow_msg_ttl {
        return Err(ErrorCode::MESSAGE_TTL_DISABLED.into());
    }
    let ttl = request.known.ttl.map(Ttl::parse).transpose()?;
    let id = check_duplicate(view, request)?;
    check_not_sourced(request)?;
    check_has_increment(view, increment.as_ref())?;
    expectations::check_sequence(view, request)?;
    expectations::check_subject_sequence(view, request)?;
    let is_schedule = schedule::check(view, request)?;
    let rollup = parse_rollup(view, request)?;
    let accepted = accept(view, request, Options { id, increment, ttl, is_schedule, rollup })?;
    expectations::check_last_id(view, request)?;
    Ok(accepted)
}

/// Validates a message of a source or mirror. Its origin has checked the rest. A mirror passes the origin's timestamp.
pub(super) fn sourced(
    view: &View<'_>,
    request: &PublishRequest<'_>,
    mirrored_at: Option<Timestamp>,
) -> Result<Accepted, Rejection> {
    let (config, known) = (view.config(), request.known);
    check_header_size(request)?;
    let id = if mirrored_at.is_none() { check_duplicate(view, request)? } else { None };
    let ttl = known.ttl.filter(|_| config.allow_msg_ttl).map(Ttl::parse).transpose()?;
    let rollup = match known.rollup.filter(|_| config.allow_rollup_hdrs && !config.deny_purge) {
        Some(value) if value.eq_ignore_ascii_case(b"all") => Rollup::All,
        Some(_) => Rollup::Subject,
        None => Rollup::None,
    };
    capacity::check(view, request, rollup, Timers { has_ttl: ttl.is_some(), is_schedule: false })?;
    let mut accepted = Accepted {
        timestamp: mirrored_at.unwrap_or(view.now),
        traits: Traits { id: known.message_id.is_some(), rollup, ..Traits::default() },
        id,
        ..Accepted::default()
    };
    if config.allow_msg_counter {
        let mut counter = view.counter(request.subject)?;
        known.increment.ok_or(ErrorCode::MESSAGE_INCR_MISSING)?;
        let mark = known.source.and_then(Mark::parse).ok_or(ErrorCode::MESSAGE_COUNTER_BROKEN)?;
        let increment = counter.follow(&mark, request.payload)?.to_string();
        accepted.headers =
            Some(Builder::with(request.headers, counter::INCREMENT, increment.as_bytes()).finish().into());
        accepted.counter = Some(counter);
    }
    rewrite(view, request, ttl, &mut accepted);
    Ok(accepted)
}

/// Checks the capacity for a message with valid headers, and decides how it is stored.
#[inline]
fn accept(view: &View<'_>, request: &PublishRequest<'_>, options: Options) -> Result<Accepted, Rejection> {
    let Options { id, increment, ttl, is_schedule, rollup } = options;
    let rollup = if is_schedule { Rollup::Subject } else { rollup };
    if view.state.consumers.limits_backlogs() {
        backlog::check(view, request.subject)?;
    }
    capacity::check(view, request, rollup, Timers { has_ttl: ttl.is_some(), is_schedule })?;
    let known = request.known;
    let traits = Traits {
        id: known.message_id.is_some(),
        rollup,
        schedule: is_schedule,
        scheduler: known.scheduler.is_some(),
        ..Traits::default()
    };
    let mut accepted = Accepted { timestamp: view.now, traits, id, ..Accepted::default() };
    if let Some(increment) = increment {
        let counter = view.counter(request.subject)?;
        accepted.counter = Some(Counter { value: counter.value + increment, ..counter });
    }
    rewrite(view, request, ttl, &mut accepted);
    Ok(accepted)
}

/// Sets the expiry, and the headers and body that the server adds or replaces.
#[inline]
fn rewrite(view: &View<'_>, request: &PublishRequest<'_>, ttl: Option<Ttl>, accepted: &mut Accepted) {
    let block = &mut accepted.headers;
    if let Some(requested) = ttl {
        let ttl = view.state.rules.ttl_min.map_or(requested, |minimum| requested.at_least(minimum));
        if let Ttl::Seconds(seconds) = ttl
            && ttl != requested
        {
            let mut built =
                Builder::filtered(block.as_ref().unwrap_or(request.headers), 24, |name| name != headers::TTL);
            built.number(headers::TTL, seconds.unsigned_abs());
            *block = Some(built.finish().into());
        }
        accepted.expiry = ttl.expiry(accepted.timestamp);
    }
    if accepted.traits.schedule && request.known.rollup.is_none() {
        let mut built = Builder::from(block.as_ref().unwrap_or(request.headers), 24);
        built.line(headers::ROLLUP, b"sub");
        *block = Some(built.finish().into());
    }
    if let Some(counter) = &accepted.counter {
        if let Some(sources) = &counter.sources {
            let built = Builder::with(block.as_ref().unwrap_or(request.headers), counter::SOURCES, sources);
            *block = Some(built.finish().into());
        }
        accepted.payload = Some(counter::body(&counter.value).into());
    }
}

#[inline]
fn check_header_size(request: &PublishRequest<'_>) -> Result<(), ErrorCode> {
    if request.headers.len() > HEADER_BYTES_MAX {
        Err(ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM)
    } else {
        Ok(())
    }
}

#[inline]
fn check_not_sourced(request: &PublishRequest<'_>) -> Result<(), ErrorCode> {
    if request.known.source.is_some() { Err(ErrorCode::MESSAGE_SOURCE_HDR_NOT_ALLOWED) } else { Ok(()) }
}

#[inline]
fn check_has_increment(view: &View<'_>, increment: Option<&BigInt>) -> Result<(), ErrorCode> {
    if view.config().allow_msg_counter && increment.is_none() {
        Err(ErrorCode::MESSAGE_INCR_MISSING)
    } else {
        Ok(())
    }
}

#[inline]
fn parse_increment(view: &View<'_>, request: &PublishRequest<'_>) -> Result<Option<BigInt>, ErrorCode> {
    check_header_size(request)?;
    counter::increment(request.known, view.config().allow_msg_counter, !request.payload.is_empty())
}

/// Returns the digest of a new message id, if the stream has a deduplication window.
#[inline]
fn check_duplicate(view: &View<'_>, request: &PublishRequest<'_>) -> Result<Option<IdDigest>, Rejection> {
    let Some(id) = request.known.message_id else { return Ok(None) };
    if view.batch.is_some_and(|batch| batch.ids.contains(id)) {
        return Err(ErrorCode::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE.into());
    }
    if view.config().duplicate_window.duration().is_zero() {
        return Ok(None);
    }
    let (is_replay, id) = (id.starts_with(REPLAY_ID_PREFIX.as_bytes()), IdDigest::of(id));
    let replayed = || is_replay.then(|| view.state.notes.find_replayed(id)).flatten();
    match view.pending.find_id(id).or_else(|| view.state.dedupe.find(id, view.now)).or_else(replayed) {
        Some(sequence) => Err(Rejection::Duplicate(sequence)),
        None => Ok(Some(id)),
    }
}

#[inline]
fn parse_rollup(view: &View<'_>, request: &PublishRequest<'_>) -> Result<Rollup, ApiError> {
    let Some(value) = request.known.rollup else { return Ok(Rollup::None) };
    let failed = |reason: &str| Err(ErrorCode::STREAM_ROLLUP_FAILED.because(reason));
    if !view.config().allow_rollup_hdrs || view.config().deny_purge {
        return failed("rollup not permitted");
    }
    if value.eq_ignore_ascii_case(b"sub") {
        let is_written = view.batch.is_some_and(|batch| batch.subjects.contains_key(request.subject));
        if is_written { failed("batch rollup sub invalid") } else { Ok(Rollup::Subject) }
    } else if value.eq_ignore_ascii_case(b"all") {
        if view.batch_messages() > 0 { failed("batch rollup all invalid") } else { Ok(Rollup::All) }
    } else {
        failed(&format!("rollup value invalid: {}", quoted(&String::from_utf8_lossy(value).to_lowercase())))
    }
}
