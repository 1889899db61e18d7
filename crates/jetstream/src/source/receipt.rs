//! The last message that a mirror or source has received, which shows whether its origin has gone back.
//!
//! A store that returns to an earlier disk image keeps its identity, and uses its sequences again. Only a timestamp
//! tells the new message under a sequence from the old one. The reader sends its receipt with each request for a
//! consumer, and the origin refuses if it never had that message. The reader also compares the receipt with every
//! delivery that it would skip as a repeat, because an origin on nats-server does not check.

use std::sync::Arc;

use codec::header::{self, Builder};
use serde::{Deserialize, Serialize};
use store::Timestamp;
use store::stream::{Filter, StreamStore};

use super::delivery::{Delivery, decimal};

/// The header of a request with the reader's receipt: `<identity> <sequence> <timestamp>`.
const RECEIPT_HEADER: &[u8] = b"Myelin-Last-Received";
/// The header of a refusal with the last sequence that the origin and the reader certainly share.
pub const SHARED_HEADER: &[u8] = b"Myelin-Shared-Sequence";
/// The header of a response with the result of [`Receipt::find_continuation`].
pub(super) const CONTINUED_HEADER: &[u8] = b"Myelin-Continued-Sequence";

/// A message of the origin that a mirror or source has received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The history that it was read from; empty if the origin has not said.
    pub(super) identity: Arc<str>,
    pub(super) sequence: u64,
    /// In Unix nanoseconds; zero if unknown.
    pub(super) timestamp: i64,
}

impl Receipt {
    /// The receipt in the headers of a request, if there is a valid one.
    pub(crate) fn of_request(headers: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(header::find(headers, RECEIPT_HEADER)?).ok()?.split(' ');
        Some(Self {
            identity: fields.next()?.into(),
            sequence: fields.next()?.parse().ok()?,
            timestamp: fields.next()?.parse().ok()?,
        })
    }

    pub(super) fn write(&self, headers: &mut Builder) {
        let Self { identity, sequence, timestamp } = self;
        if !identity.is_empty() {
            headers.line(RECEIPT_HEADER, format!("{identity} {sequence} {timestamp}").as_bytes());
        }
    }

    /// Whether the delivery has a sequence that the reader has passed, but is a message that it has not received.
    pub(super) fn excludes(&self, delivery: &Delivery<'_>) -> bool {
        let (sequence, time) = (delivery.stream, delivery.timestamp.0);
        self.timestamp != 0
            && (sequence < self.sequence && time > self.timestamp
                || sequence == self.sequence && time != self.timestamp)
    }

    /// If the origin is another stream than the one that this message was read from, the sequence up to which a mirror
    /// may have come and still continue. The origin has this very message, as a mirror that has fetched it again does, or
    /// is configured to begin after it.
    pub(crate) fn find_continuation(&self, origin: &Origin<'_>) -> Option<u64> {
        if *self.identity == *origin.identity {
            return None;
        }
        if origin.first_sequence > self.sequence {
            return Some(origin.first_sequence - 1);
        }
        let message = origin.store.load(self.sequence).ok()??;
        (message.timestamp.0 == self.timestamp).then(|| origin.store.state().last_sequence)
    }

    /// If the origin never had this message, the last sequence that it shares with the reader. An error of the store
    /// gives zero, so that the reader repeats messages and skips none.
    pub(crate) fn find_rollback(&self, origin: &Origin<'_>) -> Option<u64> {
        if *self.identity != *origin.identity && !origin.checks_other_streams {
            return None;
        }
        let (store, time) = (origin.store, Timestamp(self.timestamp));
        let is_ahead = store.state().last_sequence < self.sequence && !origin.is_mirror;
        if self.timestamp == 0 {
            return is_ahead.then_some(0);
        }
        let previous = || store.load(store.last(&Filter::All, self.sequence).ok()??).ok()?;
        let has_gone_back = is_ahead
            || contradicts(store, self.sequence, time)
            || previous().is_some_and(|message| message.timestamp > time);
        has_gone_back.then(|| {
            let later = store.sequence_at(Timestamp(self.timestamp.saturating_add(1))).unwrap_or(0);
            // A restored machine often starts with a clock that is behind. The messages of this term are new in any case.
            later.min(self.sequence).saturating_sub(1).min(origin.term_start)
        })
    }
}

/// The stream that checks a receipt.
pub(crate) struct Origin<'a> {
    pub(crate) identity: &'a str,
    pub(crate) store: &'a dyn StreamStore,
    /// Its configured `first_seq`.
    pub(crate) first_sequence: u64,
    /// A mirror that has gone back fetches the same messages again.
    pub(crate) is_mirror: bool,
    /// Whether it also checks a receipt from an earlier stream of its name.
    pub(crate) checks_other_streams: bool,
    /// Its last sequence when its leader's term began.
    pub(crate) term_start: u64,
}

/// The sequence to which the origin has gone back, if a refusal names one.
pub(super) fn shared_sequence(headers: &[u8]) -> Option<u64> {
    header::find(headers, SHARED_HEADER).and_then(decimal)
}

/// How far an origin with another identity continues the mirror's messages, according to its response.
pub(super) fn continued_sequence(headers: &[u8]) -> u64 {
    header::find(headers, CONTINUED_HEADER).and_then(decimal).unwrap_or(0)
}

/// Whether a stored message shows that the store's history never had one with this sequence and timestamp.
pub(crate) fn contradicts(store: &dyn StreamStore, sequence: u64, time: Timestamp) -> bool {
    let next = store.next(&Filter::All, sequence).ok().flatten();
    next.is_some_and(
        |next| if next.sequence == sequence { next.timestamp != time } else { next.timestamp < time },
    )
}
