//! `rate_limit` of a user or an account.

use std::num::NonZeroU64;

use super::Report;
use crate::field::Field;
use crate::options::RateLimit;
use crate::schema::Section;

/// Decodes `rate_limit`. Values below 1 are unlimited.
pub(super) fn decode(field: &Field<'_>, report: &mut Report) -> Option<RateLimit> {
    let map = field.map(report)?;
    let mut limit = RateLimit::default();
    for inner in report.fields(Section::RateLimit, map) {
        let rate = inner.integer(report).and_then(|rate| u64::try_from(rate).ok()).and_then(NonZeroU64::new);
        match inner.name() {
            "messages" => limit.messages = rate,
            _ => limit.bytes = rate,
        }
    }
    (limit != RateLimit::default()).then_some(limit)
}
