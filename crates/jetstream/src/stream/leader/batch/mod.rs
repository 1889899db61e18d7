//! Batch publishing (ADR-50). An atomic batch is stored whole or not at all. A fast batch is stored as it arrives,
//! and acknowledged in groups.

mod atomic;
mod fast;

use api::jetstream::API_LEVEL;
use codec::header;
use store::Timestamp;

pub(super) use atomic::AtomicBatches;
pub(super) use fast::{FastBatches, is_fast_reply};

use super::message::{Publish, parse_number};
use crate::headers::{self, Known};

/// Longest id of a batch.
const ID_BYTES_MAX: usize = 64;

/// Moves a timer forward to `deadline` if that is earlier. A timer may fire before any batch is due.
fn arm(timer: &mut Option<Timestamp>, deadline: Timestamp) {
    *timer = Some(timer.map_or(deadline, |armed| armed.min(deadline)));
}

/// Whether the server has the API level that a message requires.
fn supports_level(known: &Known<'_>) -> bool {
    known
        .api_level
        .is_none_or(|level| parse_number(level).is_some_and(|level| level <= API_LEVEL.unsigned_abs()))
}

/// Removes the required API level, which is not stored.
fn without_level(publish: Publish) -> Publish {
    match header::without(&publish.headers, |name| name == headers::API_LEVEL) {
        Some(headers) => Publish { headers: headers.into(), ..publish },
        None => publish,
    }
}
