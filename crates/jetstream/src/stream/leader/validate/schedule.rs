//! Checks the headers that create or stop a message schedule (ADR-51).

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::StreamConfig;
use store::Timestamp;

use super::{Rejection, View};
use crate::headers::{Known, SCHEDULE_END};
use crate::stream::cron::{self, Pattern, PatternError};
use crate::stream::leader::message::PublishRequest;
use crate::stream::ttl::Ttl;

/// Returns whether the message is a schedule.
#[inline]
pub(super) fn check(view: &View<'_>, request: &PublishRequest<'_>) -> Result<bool, Rejection> {
    let (config, known, subject) = (view.config(), request.known, &request.subject[..]);
    let is_schedule = match has_pattern(known) {
        Ok(false) => false,
        _ if !config.allow_msg_schedules => return Err(ErrorCode::MESSAGE_SCHEDULES_DISABLED.into()),
        Err(error) => return Err(error.into()),
        Ok(true) => {
            check_options(known, config, subject)?;
            true
        }
    };
    match (known.scheduler, known.schedule_next) {
        (None, None) => {}
        (Some(stopped), Some(SCHEDULE_END)) if subject::is_literal(stopped) && stopped != subject => {
            if !config.allow_msg_schedules {
                return Err(ErrorCode::MESSAGE_SCHEDULES_DISABLED.into());
            }
            check_stoppable(view, stopped)?;
        }
        _ => return Err(ErrorCode::MESSAGE_SCHEDULES_SCHEDULER_INVALID.into()),
    }
    Ok(is_schedule)
}

/// Stopping a schedule purges its subject, so the subject must be empty or hold a schedule.
fn check_stoppable(view: &View<'_>, subject: &[u8]) -> Result<(), Rejection> {
    let is_stoppable = if let Some(batch) = view.batch.filter(|batch| batch.subjects.contains_key(subject)) {
        batch.schedules.contains(subject)
    } else if view.has_removals() || view.pending.subject(subject).is_some() {
        return Err(Rejection::Wait);
    } else {
        let store = &view.state.store;
        let last = store.subject_state(subject).map(|stored| store.load(stored.last)).transpose()?.flatten();
        last.is_none_or(|message| Known::parse(&message.headers).schedule.is_some())
    };
    if is_stoppable { Ok(()) } else { Err(ErrorCode::MESSAGE_SCHEDULES_SCHEDULER_INVALID.into()) }
}

/// Whether the message has a valid pattern. The time zone is checked even without one.
fn has_pattern(known: &Known<'_>) -> Result<bool, ErrorCode> {
    let refused = |error| match error {
        PatternError::Pattern => ErrorCode::MESSAGE_SCHEDULES_PATTERN_INVALID,
        PatternError::TimeZone => ErrorCode::MESSAGE_SCHEDULES_TIME_ZONE_INVALID,
    };
    let Some(text) = known.schedule else {
        known.schedule_time_zone.map(cron::find_zone).transpose().map_err(refused)?;
        return Ok(false);
    };
    let pattern = Pattern::parse(text, known.schedule_time_zone).map_err(refused)?;
    if pattern.repeats() && pattern.next(Timestamp(0)).is_none() {
        return Err(ErrorCode::MESSAGE_SCHEDULES_PATTERN_INVALID);
    }
    Ok(true)
}

/// Checks the headers that accompany the pattern.
fn check_options(known: &Known<'_>, config: &StreamConfig, subject: &[u8]) -> Result<(), ErrorCode> {
    if known.schedule_ttl.is_some_and(|ttl| Ttl::parse(ttl).is_err()) {
        return Err(ErrorCode::MESSAGE_SCHEDULES_TTL_INVALID);
    }
    if known.schedule_rollup.is_some_and(|value| value != b"sub") {
        return Err(ErrorCode::MESSAGE_SCHEDULES_ROLLUP_INVALID);
    }
    if known.schedule_ttl.is_some() && !config.allow_msg_ttl {
        return Err(ErrorCode::MESSAGE_TTL_DISABLED);
    }
    let target = known.schedule_target.unwrap_or_default();
    if !subject::is_literal(target) || target == subject {
        return Err(ErrorCode::MESSAGE_SCHEDULES_TARGET_INVALID);
    }
    let is_source = |source| subject::is_literal(source) && source != target && source != subject;
    if known.schedule_source.is_some_and(|source| !is_source(source)) {
        return Err(ErrorCode::MESSAGE_SCHEDULES_SOURCE_INVALID);
    }
    let is_outside =
        |literal: &[u8]| !config.subjects.iter().any(|pattern| subject::matches(literal, pattern.as_bytes()));
    if is_outside(target) {
        return Err(ErrorCode::MESSAGE_SCHEDULES_TARGET_INVALID);
    }
    if known.schedule_source.is_some_and(is_outside) {
        return Err(ErrorCode::MESSAGE_SCHEDULES_SOURCE_INVALID);
    }
    if known.rollup.is_some_and(|value| !value.eq_ignore_ascii_case(b"sub")) {
        return Err(ErrorCode::MESSAGE_SCHEDULES_ROLLUP_INVALID);
    }
    Ok(())
}
