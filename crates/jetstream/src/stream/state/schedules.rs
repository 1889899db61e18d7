//! The message schedules of a stream and their due times (ADR-51).
//!
//! A subject has at most one schedule: its newest message with a `Nats-Schedule` header, until a plain message cancels
//! it. The leader fires it by proposing a message, whose `Nats-Schedule-Next` header moves or ends the schedule when
//! it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use store::Timestamp;

use crate::clock::timestamp;
use crate::headers::{self, Known};
use crate::stream::cron::Pattern;

/// The schedules of one stream.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    by_subject: BTreeMap<Bytes, Firing>,
    by_time: BTreeSet<Firing>,
    /// They changed since the last checkpoint.
    is_dirty: bool,
}

/// The next firing of a schedule. Firings are ordered by time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Firing {
    pub(crate) due: Timestamp,
    pub(crate) subject: Bytes,
    /// Sequence of the schedule's message.
    pub(crate) sequence: u64,
}

/// The effect of a message with a `Nats-Scheduler` header on the schedule of that subject.
pub(crate) enum Advance<'a> {
    To(&'a [u8], Timestamp),
    End(&'a [u8]),
}

impl<'a> Advance<'a> {
    pub(crate) fn parse(block: &'a [u8]) -> Option<Self> {
        let known = Known::parse(block);
        let (subject, next) = (known.scheduler?, known.schedule_next?);
        if next == headers::SCHEDULE_END {
            return Some(Self::End(subject));
        }
        Some(Self::To(subject, timestamp(str::from_utf8(next).ok()?.parse().ok()?)))
    }
}

impl Schedules {
    pub(crate) fn get(&self, subject: &[u8]) -> Option<&Firing> {
        self.by_subject.get(subject)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Firing> {
        self.by_time.iter()
    }

    /// The earliest firing after `previous`, or the earliest of all.
    pub(crate) fn next_after(&self, previous: Option<&Firing>) -> Option<&Firing> {
        self.by_time.range((previous.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).next()
    }

    /// Adds the schedule in the headers of a stored message. A time in the past is due at once.
    pub(crate) fn insert(&mut self, subject: &[u8], sequence: u64, headers: &[u8], stored: Timestamp) {
        let known = Known::parse(headers);
        let due = match known.schedule.and_then(|text| Pattern::parse(text, known.schedule_time_zone).ok()) {
            Some(Pattern::At(time)) => Some(time),
            pattern => pattern.and_then(|pattern| pattern.next(stored)),
        };
        if let Some(due) = due {
            self.put(Firing { due, subject: Bytes::copy_from_slice(subject), sequence });
        }
    }

    pub(crate) fn reschedule(&mut self, subject: &[u8], due: Timestamp) {
        if let Some(firing) = self.get(subject) {
            self.put(Firing { due, ..firing.clone() });
        }
    }

    fn put(&mut self, firing: Firing) {
        if let Some(old) = self.by_subject.insert(firing.subject.clone(), firing.clone()) {
            self.by_time.remove(&old);
        }
        self.by_time.insert(firing);
        self.is_dirty = true;
    }

    /// Removes the schedule of a message that has left the store, if it had one.
    #[inline]
    pub(super) fn remove(&mut self, subject: &[u8], sequence: u64) {
        if self.get(subject).is_some_and(|firing| firing.sequence == sequence) {
            self.cancel(subject);
        }
    }

    /// Removes the schedule of a subject, if it has one. Its message stays.
    pub(crate) fn cancel(&mut self, subject: &[u8]) {
        if let Some(old) = self.by_subject.remove(subject) {
            self.by_time.remove(&old);
            self.is_dirty = true;
        }
    }

    /// The checkpoint item, if it changed since the last call.
    pub(super) fn changes(&mut self) -> Option<Bytes> {
        std::mem::take(&mut self.is_dirty).then(|| self.encode())
    }

    /// The checkpoint item: `sequence u64 | due i64 | subject length u32 | subject` for each schedule.
    pub(super) fn encode(&self) -> Bytes {
        let mut item = Vec::new();
        for Firing { due, subject, sequence } in self.by_subject.values() {
            item.put_u64_le(*sequence);
            item.put_i64_le(due.0);
            item.put_u32_le(subject.len() as u32);
            item.put_slice(subject);
        }
        item.into()
    }

    pub(super) fn decode(mut item: Bytes) -> Option<Self> {
        let mut schedules = Self::default();
        while !item.is_empty() {
            let (sequence, due) = (item.try_get_u64_le().ok()?, Timestamp(item.try_get_i64_le().ok()?));
            let length = Some(item.try_get_u32_le().ok()? as usize).filter(|length| *length <= item.len())?;
            schedules.put(Firing { due, subject: item.split_to(length), sequence });
        }
        Some(Self { is_dirty: false, ..schedules })
    }
}
