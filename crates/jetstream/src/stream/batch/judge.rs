//! What is checked of the messages of batches of both kinds. A message alone is checked for the same, in another order: clients see which fault is
//! named first.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::API_LEVEL;
use bytes::Bytes;

use super::View;
use crate::outside::Outside;
use crate::stream::Stream;
use crate::stream::headers::{self, Known};
use crate::stream::ingest::{Asked, Publish, Verdict, parse_sequence};
use crate::stream::schedule;
use crate::stream::ttl::Ttl;

/// Whether the server has the level that a message asks for.
pub(super) fn has_level(known: &Known<'_>) -> bool {
    known
        .api_level
        .is_none_or(|level| parse_sequence(level).is_some_and(|level| level <= API_LEVEL.unsigned_abs()))
}

/// The message without the level that it may have asked for, which is not stored.
pub(super) fn without_level(publish: Publish) -> Publish {
    match headers::without(&publish.headers, |name| name == headers::API_LEVEL) {
        Some(headers) => Publish { headers: headers.into(), ..publish },
        None => publish,
    }
}

impl Stream {
    /// All checks after those of the batch itself. With a view the message is one of an atomic batch, after those that the view has.
    pub(super) fn judge_in_batch(
        &mut self,
        outside: &mut dyn Outside,
        publish: &Publish,
        message: (&Bytes, &Known<'_>, Option<&View>),
    ) -> Result<Verdict, ApiError> {
        let (subject, known, view) = message;
        if view.is_some() && known.expected_last_id.is_some() {
            let header = String::from_utf8_lossy(headers::EXPECTED_LAST_ID);
            return Err(ErrorCode::ATOMIC_PUBLISH_UNSUPPORTED_HEADER_BATCH.because(header));
        }
        let increment = self.check_increment(publish, known)?;
        let config = &self.facts.config;
        if known.expected_stream.is_some_and(|expected| expected != config.name.as_bytes()) {
            return Err(ErrorCode::STREAM_NOT_MATCH.into());
        }
        if known.ttl.is_some() && !config.allow_msg_ttl {
            return Err(ErrorCode::MESSAGE_TTL_DISABLED.into());
        }
        let ttl = known.ttl.map(Ttl::parse).transpose()?;
        if let Some(sequence) = self.seen_before(self.facts.now(outside), known, view) {
            return Ok(Verdict::Duplicate(sequence));
        }
        if known.source.is_some() {
            return Err(ErrorCode::MESSAGE_SOURCE_HDR_NOT_ALLOWED.into());
        }
        if self.facts.config.allow_msg_counter && increment.is_none() {
            return Err(ErrorCode::MESSAGE_INCR_MISSING.into());
        }
        self.check_expected_last(known, view)?;
        if !self.check_expected_of_subject(known, subject, view)? {
            return Ok(Verdict::Wait);
        }
        let schedule = schedule::check(known, &self.facts.config, subject)?;
        if !self.check_stopped(known, view)? {
            return Ok(Verdict::Wait);
        }
        let rollup = self.check_rollup(known, subject, view)?;
        let asked = Asked { increment, ttl, schedule, rollup };
        let verdict = self.check_space(outside, publish, (subject, known, view), asked)?;
        if matches!(verdict, Verdict::Store(_)) {
            self.check_last_id(known)?;
        }
        Ok(verdict)
    }
}
