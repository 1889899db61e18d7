//! The messages that removed sources have copied, which later sources of the same origin skip.
//!
//! An edit of a source's filters or transforms changes its index name, so it removes one source and adds another. The
//! new one cannot simply take the old position: a wider filter also matches earlier messages, and a work queue would
//! drop those unread. So it reads its origin from its start.

use api::Time;
use api::jetstream::stream::StreamSource;
use serde::{Deserialize, Serialize};

use super::delivery::Delivery;

/// The most records that a stream keeps for one origin.
const RECORDS_MAX: usize = 64;

/// The messages that one source had copied when it was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    filters: Vec<String>,
    /// Its `opt_start_seq` and `opt_start_time`.
    start: (u64, Option<Time>),
    last: Last,
}

/// The last message that a source has copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Last {
    pub(super) sequence: u64,
    /// Identity of the origin; empty if unknown.
    pub(super) identity: Box<str>,
    /// At least its timestamp, in Unix nanoseconds. Absent before cluster version 5.
    pub(super) timestamp: Option<i64>,
    /// Stands in for a missing timestamp: the time at which its copy was stored. A restore or migration keeps
    /// such times, but gives the origin another identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stored_by: Option<i64>,
}

impl Last {
    /// Whether the delivery is this message or an earlier one. An origin that was recreated or rolled back uses its
    /// sequences again, with later timestamps.
    fn includes(&self, delivery: &Delivery<'_>, identity: &str) -> bool {
        let is_same_origin = self.timestamp.is_none() && !identity.is_empty() && *self.identity == *identity;
        let is_older = self.timestamp.or(self.stored_by).is_some_and(|time| delivery.timestamp.0 <= time);
        delivery.stream <= self.sequence && (is_older || is_same_origin)
    }
}

/// The records of the removed sources of one origin, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copied(Vec<Record>);

impl Copied {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that a source has copied its messages up to `last`.
    pub(super) fn add(&mut self, source: &StreamSource, last: Last) {
        self.push(Record { filters: filters(source), start: start(source), last });
    }

    pub(super) fn extend(&mut self, other: Self) {
        other.0.into_iter().for_each(|record| self.push(record));
    }

    fn push(&mut self, new: Record) {
        self.0.retain(|old| *old != new);
        self.0.drain(..self.0.len().saturating_sub(RECORDS_MAX - 1));
        self.0.push(new);
    }

    /// The records that apply to a new source. A source with other start options asks for its messages again.
    pub(super) fn for_source(&self, source: &StreamSource) -> Self {
        Self(self.0.iter().filter(|record| record.start == start(source)).cloned().collect())
    }

    /// Forgets the sources that had `opt_start_seq`, so that adding such a source again copies its messages again.
    pub(super) fn forget_start_sequences(&mut self) {
        self.0.retain(|record| record.start.0 == 0);
    }

    /// Whether a removed source has copied this message. `identity` is the origin's.
    #[inline]
    pub(super) fn contains(&self, delivery: &Delivery<'_>, subject: &[u8], identity: &str) -> bool {
        self.0.iter().any(|Record { filters, last, .. }| {
            last.includes(delivery, identity)
                && filters.iter().any(|filter| subject::matches(subject, filter.as_bytes()))
        })
    }
}

fn filters(source: &StreamSource) -> Vec<String> {
    let or_all = |filter: &str| if filter.is_empty() { ">" } else { filter }.to_owned();
    match source.subject_transforms.as_slice() {
        [] => vec![or_all(&source.filter_subject)],
        transforms => transforms.iter().map(|pair| or_all(&pair.source)).collect(),
    }
}

fn start(source: &StreamSource) -> (u64, Option<Time>) {
    (source.opt_start_seq, source.opt_start_time)
}
