//! Checks that a message fits the limits of server, account and stream.
//!
//! The API counts a message as nats-server does, which for small messages is a fraction of their real cost. Only
//! the leader checks the real cost, before it proposes, so replicas stay identical.
//!
//! In memory, a TTL takes 32 or 64 bytes. On disk, a message takes 12 bytes, a subject its length in each
//! block, and a message id 128.

use api::ApiError;
use api::error::jetstream::{ErrorCode, SUBJECT_FULL};
use api::jetstream::stream::{Discard, Storage};
use budget::Purpose;

use super::{Rejection, View};
use crate::command::{Rollup, SUBJECT_BYTES_MAX};
use crate::limits::insufficient;
use crate::stream::leader::message::PublishRequest;

/// Overhead assumed for each pending message, which no index holds yet.
const PENDING_MESSAGE_BYTES: u64 = 96;
/// Subjects that a file stream may always have, so that other streams cannot stop it.
const SUBJECTS_FREE: u64 = 128;

const NO_ID_MEMORY: &str = "too many message ids, shorten duplicate_window or raise max_working_memory if it is set, \
                            or else the memory limit";
const NO_MEMORY: &str = "stream indexes and memory streams have used up the server's memory; remove messages, \
                         lower max_bytes, use fewer subjects, or raise the memory limit and restart";
const NO_SPACE: &str = "messages, indexes and message ids have reached the storage limit; remove messages, \
                        lower max_bytes, shorten duplicate_window, or enlarge volume and max_file_store and restart";
const NO_REPLICA_SPACE: &str = "too few of the stream's replicas have room; remove messages, raise the \
                                storage limits of their servers, or enlarge their volumes and restart them";

/// The timers of a message, which take memory until they end.
#[derive(Debug, Clone, Copy)]
pub(in crate::stream) struct Timers {
    pub(in crate::stream) has_ttl: bool,
    pub(in crate::stream) is_schedule: bool,
}

/// Runs all capacity checks.
#[inline]
pub(super) fn check(
    view: &View<'_>,
    request: &PublishRequest<'_>,
    rollup: Rollup,
    timers: Timers,
) -> Result<(), Rejection> {
    check_now(view, request, rollup, timers).map_err(|refusal| view.after_acks(refusal))
}

#[inline]
fn check_now(
    view: &View<'_>,
    request: &PublishRequest<'_>,
    rollup: Rollup,
    timers: Timers,
) -> Result<(), Rejection> {
    let subject = request.subject;
    if request.known.message_id.is_some() && view.state.dedupe.is_full(view.limits, view.pending.id_count()) {
        return Err(store_failed(NO_ID_MEMORY));
    }
    let size = view.state.rules.stored_size(subject, request.headers, request.payload);
    check_resources(view, size + view.batch_bytes())?;
    check_overhead(view, subject, size + view.batch_bytes(), timers)?;
    // A transform can make the subject longer than any that a client may send.
    if subject.len() > SUBJECT_BYTES_MAX {
        return Err(store_failed(&format!("subject is longer than {SUBJECT_BYTES_MAX} bytes")));
    }
    if view.config().discard == Discard::Old || rollup == Rollup::All || view.is_unwanted(subject) {
        return Ok(());
    }
    check_discard_new(view, subject, size, rollup)
}

/// Checks the storage limits of server and account.
#[inline]
pub(in crate::stream::leader) fn check_resources(view: &View<'_>, size: u64) -> Result<(), ApiError> {
    let (storage, size) = (view.config().storage, view.pending.bytes() + size);
    if view.limits.server_exceeded(storage, size) {
        return Err(ErrorCode::INSUFFICIENT_RESOURCES.into());
    }
    if view.health.quorum_full_at.is_some_and(|max| view.limits.server_usage.used.get(storage) + size > max) {
        return Err(insufficient(NO_REPLICA_SPACE));
    }
    if view.limits.account_exceeded(storage, view.state.replicas(), size) {
        let has_tier = view.limits.account.tier(view.state.replicas()).is_some();
        return Err(
            if has_tier { ErrorCode::ACCOUNT_RESOURCES_EXCEEDED } else { ErrorCode::NO_LIMITS }.into()
        );
    }
    Ok(())
}

/// Checks that the indexes of a message fit into memory and onto the disk. `size` is its size in the API.
#[inline]
pub(in crate::stream::leader) fn check_overhead(
    view: &View<'_>,
    subject: &[u8],
    size: u64,
    timers: Timers,
) -> Result<(), ApiError> {
    // A memory stream that stopped below its reserved `max_bytes` would never replace old messages again.
    let is_reserved = view.config().storage == Storage::Memory && view.config().max_bytes > 0;
    check_room(view, subject, size, timers, is_reserved)
}

/// The same for a message that may use the spare memory. A restore does, so that a server can restore what another one of
/// its size has stored. The last message of a schedule does, because it frees that schedule.
pub(in crate::stream::leader) fn check_with_spare(
    view: &View<'_>,
    subject: &[u8],
    size: u64,
    timers: Timers,
) -> Result<(), ApiError> {
    check_room(view, subject, size, timers, true)
}

#[inline]
fn check_room(
    view: &View<'_>,
    subject: &[u8],
    size: u64,
    timers: Timers,
    may_use_spare: bool,
) -> Result<(), ApiError> {
    let (state, limits, pending) = (view.state, view.limits, view.pending.messages() * PENDING_MESSAGE_BYTES);
    let fits = |purpose, bytes| {
        limits.stream_has_memory(purpose, bytes, || state.memory_bytes(state.store.overhead()))
            || may_use_spare && limits.has_spare_memory(bytes)
    };
    let adds_schedule = || timers.is_schedule && state.schedules.get(subject).is_none();
    let adds_subject =
        || state.store.state().subjects >= SUBJECTS_FREE && state.store.subject_state(subject).is_none();
    let needed = view.pending.bytes() + size + pending;
    let reason = match view.config().storage {
        Storage::Memory if !fits(Purpose::MemoryStreams, needed) => NO_MEMORY,
        Storage::File if needed > limits.disk_room() => NO_SPACE,
        // In a file stream, only new subjects and timers take memory.
        Storage::File
            if !fits(Purpose::Indexes, pending + subject.len() as u64)
                && (timers.has_ttl || adds_schedule() || adds_subject()) =>
        {
            NO_MEMORY
        }
        _ => return Ok(()),
    };
    if !adds_schedule() && replaces_a_message(view, subject, size) {
        return Ok(());
    }
    Err(insufficient(reason))
}

/// Whether the stream's own limits remove an older message for this one, so that its indexes do not grow.
fn replaces_a_message(view: &View<'_>, subject: &[u8], size: u64) -> bool {
    let (config, stored) = (view.config(), view.state.store.state());
    // Message ids outlive their messages, so replacing a message does not free their disk space.
    let has_ids = view.state.dedupe.disk_bytes() > 0 || view.pending.id_count() > 0;
    if stored.messages == 0 || config.storage == Storage::File && has_ids {
        return false;
    }
    let known = view.state.store.subject_state(subject);
    if known.is_some_and(|known| reaches(known.messages, config.max_msgs_per_subject)) {
        return true;
    }
    let is_full = reaches(stored.messages, config.max_msgs)
        // Much smaller messages would replace each old one with several.
        || reaches(stored.bytes + size - 1, config.max_bytes) && is_most_of(size, stored.bytes / stored.messages);
    // A new subject replaces another only if few messages share one.
    config.discard == Discard::Old
        && is_full
        && (known.is_some() || is_most_of(stored.subjects, stored.messages))
}

/// Checks the limits of a stream that refuses new messages when it is full.
fn check_discard_new(view: &View<'_>, subject: &[u8], size: u64, rollup: Rollup) -> Result<(), Rejection> {
    let (config, store, pending) = (view.config(), &view.state.store, view.pending);
    let has_subject_limit = config.max_msgs_per_subject > 0;
    // Most key-value buckets end here, without a lookup of the key.
    if config.max_msgs <= 0 && config.max_bytes <= 0 && !(config.discard_new_per_subject && has_subject_limit)
    {
        return Ok(());
    }
    let in_batch = view.batch.and_then(|batch| batch.subjects.get(subject)).copied().unwrap_or(0);
    let of_subject = store.subject_state(subject);
    let is_subject_full = has_subject_limit && {
        let pending = pending.subject(subject).map_or(0, |pending| pending.messages);
        reaches(
            of_subject.map_or(0, |stored| stored.messages) + pending + in_batch,
            config.max_msgs_per_subject,
        )
    };
    if is_subject_full && config.discard_new_per_subject && rollup == Rollup::None {
        view.wait_for_removals()?;
        return Err(store_failed(SUBJECT_FULL));
    }
    let stored = store.state();
    let exceeds_messages =
        reaches(stored.messages + pending.messages() + view.batch_messages(), config.max_msgs);
    let exceeds_bytes =
        reaches(stored.bytes + pending.bytes() + view.batch_bytes() + size - 1, config.max_bytes);
    if !exceeds_messages && !exceeds_bytes {
        return Ok(());
    }
    if pending.messages() > 0 || view.has_removals() {
        return Err(Rejection::Wait);
    }
    // A full subject makes room by dropping its oldest message, unless the same batch has written to it.
    let replaced = of_subject.filter(|_| is_subject_full && in_batch == 0);
    let replaced = replaced.and_then(|stored| store.load(stored.first).ok().flatten());
    let freed = replaced.map(|old| view.state.rules.stored_size(&old.subject, &old.headers, &old.payload));
    if exceeds_messages && freed.is_none() {
        return Err(store_failed("maximum messages exceeded"));
    }
    if exceeds_bytes && freed.is_none_or(|freed| size > freed) {
        return Err(store_failed("maximum bytes exceeded"));
    }
    Ok(())
}

/// The limit for which storing this message would remove one, possibly itself.
pub(super) fn reached_limit(view: &View<'_>, request: &PublishRequest<'_>) -> Option<&'static str> {
    let (config, store, pending, subject) = (view.config(), &view.state.store, view.pending, request.subject);
    let size = view.state.rules.stored_size(subject, request.headers, request.payload);
    let of_subject = store.subject_state(subject).map_or(0, |stored| stored.messages)
        + pending.subject(subject).map_or(0, |pending| pending.messages);
    let limits = [
        ("max_msgs", store.state().messages + pending.messages(), config.max_msgs),
        ("max_bytes", store.state().bytes + pending.bytes() + size - 1, config.max_bytes),
        ("max_msgs_per_subject", of_subject, config.max_msgs_per_subject),
    ];
    limits.into_iter().find(|(_, count, limit)| reaches(*count, *limit)).map(|(name, ..)| name)
}

fn store_failed(reason: &str) -> Rejection {
    ErrorCode::STREAM_STORE_FAILED.because(reason).into()
}

/// Whether a count has reached a configured limit. Zero and negative values mean no limit.
fn reaches(count: u64, limit: i64) -> bool {
    limit > 0 && count >= limit.unsigned_abs()
}

fn is_most_of(part: u64, whole: u64) -> bool {
    part >= whole - whole / 4
}
