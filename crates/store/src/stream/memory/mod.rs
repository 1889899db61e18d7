//! The store of a memory stream.
//!
//! Messages are found by sequence in pages of 256, and by subject through the subject index. A message costs
//! about 60 bytes beyond its content, and 8 more if its subject has more than two. Readers get slices without
//! a copy; such a slice keeps up to 64 KiB allocated while it is held.

mod by_subject;
mod page;
mod pages;
mod query;
mod sequences;
mod snapshot;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use hashbrown::HashMap;

use self::by_subject::BySubject;
use self::page::{Lifetime, Slot};
use self::pages::Pages;
use super::meter::{Meter, Pause, unpaused};
use super::plan::Planner;
use super::sums::Sums;
use super::{
    Append, CheckpointDone, CheckpointJob, Compression, Count, Damage, Error, Expiry, Filter, Lookahead,
    Matches, Message, Overhead, Removed, State, StreamStore, SubjectState,
};
use crate::Timestamp;

/// The overhead of a message in the sizes that the API reports.
const MESSAGE_OVERHEAD: u64 = 16;
/// The real overhead: its slot, its entry in its subject's list and its share of a page.
const MESSAGE_BYTES: u64 = size_of::<Slot>() as u64 + 10;
/// The fixed cost of the list of a subject with more than two messages.
const LIST_BYTES: u64 = 96;
/// The cost of a per-message TTL.
const EXPIRY_BYTES: u64 = 64;

/// The messages of one stream, held in memory. Its checkpoints store nothing and always succeed.
#[derive(Debug, Default)]
pub struct MemoryStore {
    pages: Pages,
    subjects: BySubject,
    planner: RefCell<Planner>,
    sums: Sums,
    meter: Meter,
    /// Messages with a TTL, by expiry time.
    expiries: BTreeSet<(Timestamp, u64)>,
    /// The same by sequence.
    ttls: HashMap<u64, Timestamp>,
    bytes: u64,
    last_sequence: u64,
    last_timestamp: Option<Timestamp>,
    failed: Option<String>,
    /// The last sequence of each snapshot. Dropping an entry cancels that snapshot.
    pins: Vec<Arc<u64>>,
}

fn size(data: &Bytes) -> u64 {
    MESSAGE_OVERHEAD + data.len() as u64
}

impl MemoryStore {
    /// An empty store whose first message may have any sequence.
    pub fn new() -> Self {
        Self::default()
    }

    fn check(&self) -> Result<(), Error> {
        match &self.failed {
            Some(reason) => Err(Error::Failed { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    fn first_sequence(&self) -> u64 {
        let first = self.pages.scan(0..=self.last_sequence).next();
        first.map_or_else(|| self.last_sequence.saturating_add(1), |(sequence, _)| sequence)
    }

    fn take(&mut self, sequence: u64) -> Option<Removed> {
        let slot = self.pages.take(sequence)?;
        self.subjects.remove(slot.subject, slot.subject_bytes(), sequence);
        self.sums.note(slot.subject_bytes(), sequence, -1);
        if slot.lifetime == Lifetime::OwnAndMaxAge
            && let Some(time) = self.ttls.remove(&sequence)
        {
            self.expiries.remove(&(time, sequence));
        }
        let bytes = size(&slot.data);
        self.bytes -= bytes;
        Some(Removed { sequence, subject: slot.subject(), bytes })
    }

    /// Removes all messages at once.
    fn clear(&mut self, removed: &mut dyn FnMut(Removed)) {
        let pages = std::mem::take(&mut self.pages);
        self.subjects = BySubject::default();
        self.planner.take();
        self.sums.clear();
        self.expiries.clear();
        self.ttls = HashMap::new();
        self.bytes = 0;
        for (sequence, slot) in pages.scan(0..=u64::MAX) {
            removed(Removed { sequence, subject: slot.subject(), bytes: size(&slot.data) });
        }
    }
}

impl StreamStore for MemoryStore {
    fn state(&self) -> State {
        let first = self.pages.scan(0..=self.last_sequence).next();
        let first_sequence =
            first.map_or_else(|| self.last_sequence.saturating_add(1), |(sequence, _)| sequence);
        let messages = self.pages.messages();
        State {
            messages,
            bytes: self.bytes,
            first_sequence,
            last_sequence: self.last_sequence,
            last_timestamp: self.last_timestamp,
            subjects: self.subjects.index().len() as u64,
            deleted: if messages == 0 { 0 } else { self.last_sequence - first_sequence + 1 - messages },
        }
    }

    fn first_timestamp(&self) -> Option<Timestamp> {
        self.pages.scan(0..=self.last_sequence).next().map(|(_, slot)| slot.timestamp)
    }

    fn overhead(&self) -> Overhead {
        let (index, messages) = (self.subjects.index(), self.pages.messages());
        let subjects = index.len() as u64;
        let lists = subjects.min(messages.saturating_sub(subjects) / 2);
        let memory = index.estimated_memory()
            + self.planner.borrow().bytes
            + messages * (MESSAGE_BYTES - MESSAGE_OVERHEAD)
            + lists * LIST_BYTES
            + self.ttls.len() as u64 * EXPIRY_BYTES;
        Overhead { memory, disk: 0 }
    }

    fn expect(&self, subjects: &mut dyn Iterator<Item = &[u8]>) {
        self.subjects.index().prefetch(subjects);
    }

    fn set_compression(&mut self, _: Compression) {}

    fn append(&mut self, message: Append<'_>) -> Result<(), Error> {
        self.check()?;
        let Append { sequence, timestamp, subject, headers, payload, expiry } = message;
        assert!(sequence > self.last_sequence, "append of {sequence} after {}", self.last_sequence);
        let data = self.pages.copy(sequence, [subject, headers, payload]);
        self.bytes += size(&data);
        let lifetime = match expiry {
            Expiry::MaxAge => Lifetime::MaxAge,
            Expiry::Never => Lifetime::Unlimited,
            Expiry::At(time) => {
                self.expiries.insert((time, sequence));
                self.ttls.insert(sequence, time);
                Lifetime::OwnAndMaxAge
            }
        };
        let slot = Slot {
            data,
            timestamp,
            subject: self.subjects.append(subject, sequence),
            subject_len: subject.len() as u32,
            headers_len: headers.len() as u32,
            lifetime,
        };
        self.pages.push(sequence, slot);
        self.sums.note(subject, sequence, 1);
        self.last_sequence = sequence;
        self.last_timestamp = Some(timestamp);
        Ok(())
    }

    fn skip_to(&mut self, last: u64, timestamp: Timestamp) -> Result<(), Error> {
        self.check()?;
        if last > self.last_sequence {
            self.last_sequence = last;
            self.last_timestamp = Some(timestamp);
        }
        Ok(())
    }

    fn load(&self, sequence: u64) -> Result<Option<Message>, Error> {
        Ok(self.pages.get(sequence).map(|slot| slot.message(sequence)))
    }

    fn subject_of(&self, sequence: u64) -> Result<Option<Bytes>, Error> {
        Ok(self.pages.get(sequence).map(Slot::subject))
    }

    fn next(&self, filter: &Filter, from: u64) -> Result<Option<Message>, Error> {
        unpaused(self.next_sequence(filter, &mut { from }, Pause::Never))
            .map_or(Ok(None), |sequence| self.load(sequence))
    }

    fn seek(
        &self,
        filter: &Filter,
        from: &mut u64,
        _: Option<&mut Lookahead>,
    ) -> Result<Poll<Option<Message>>, Error> {
        let found = self.next_sequence(filter, from, Pause::WhenSpent);
        Ok(found.map(|found| found.map_or(Ok(None), |sequence| self.load(sequence)))?)
    }

    fn count_on(&self, filter: &Filter, count: &mut Count, last: u64) -> Result<Poll<()>, Error> {
        Ok(self.count_up_to(filter, count, last, Pause::WhenSpent))
    }

    #[inline]
    fn meter(&self) -> &Meter {
        &self.meter
    }

    fn last(&self, filter: &Filter, up_to: u64) -> Result<Option<u64>, Error> {
        Ok(self.last_sequence_of(filter, up_to))
    }

    fn last_per_subject(&self, filter: &Filter, up_to: u64, max: usize) -> Result<Option<Vec<u64>>, Error> {
        Ok(self.last_of_each(filter, up_to, max))
    }

    fn last_per_subject_from(
        &self,
        filter: &Filter,
        up_to: u64,
        start: &[u8],
        proceed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<u64>, Error> {
        let mut found = Vec::new();
        let visit = |id| found.extend(self.subjects.previous(id, up_to));
        self.subjects.index().for_each_from(filter, start, proceed, visit);
        Ok(found)
    }

    fn count(&self, filter: &Filter, range: RangeInclusive<u64>) -> Result<u64, Error> {
        let mut count = Count::after(range.start().saturating_sub(1));
        unpaused(self.count_up_to(filter, &mut count, *range.end(), Pause::Never));
        Ok(count.messages)
    }

    fn search(&self, filter: &Filter, range: RangeInclusive<u64>, max: usize) -> Result<Matches, Error> {
        if range.is_empty() {
            return Ok(Matches::default());
        }
        Ok(self.search_subjects(filter, &range, max).unwrap_or_else(|| self.search_pages(filter, range, max)))
    }

    fn for_each_count(&self, start: &[u8], visit: &mut dyn FnMut(&[u8], u64) -> bool) {
        self.subjects.index().for_each_count(start, visit);
    }

    fn sequence_at(&self, time: Timestamp) -> Result<u64, Error> {
        Ok(self.pages.at_time(time).unwrap_or_else(|| self.last_sequence.saturating_add(1)))
    }

    fn subject_state(&self, literal: &[u8]) -> Option<SubjectState> {
        self.subjects.index().get(literal)
    }

    fn for_each_subject_from(
        &self,
        filter: &Filter,
        start: &[u8],
        budget: usize,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Option<Vec<u8>> {
        let walked = self.subjects.index().for_each_subject_from(filter, start, budget, visit);
        self.meter().charge(walked.examined);
        walked.next
    }

    fn deleted(&self, from: u64, max: usize) -> Vec<RangeInclusive<u64>> {
        let mut ranges = Vec::new();
        if self.pages.messages() == 0 {
            return ranges;
        }
        let mut gap = self.pages.next_gap(from.max(self.first_sequence()));
        while ranges.len() < max && gap <= self.last_sequence {
            let Some((held, _)) = self.pages.scan(gap..=self.last_sequence).next() else {
                ranges.push(gap..=self.last_sequence);
                break;
            };
            ranges.push(gap..=held - 1);
            gap = self.pages.next_gap(held);
        }
        ranges
    }

    fn remove(&mut self, sequence: u64, erase: bool) -> Result<Option<Removed>, Error> {
        self.check()?;
        let removed = self.take(sequence);
        if erase && removed.is_some() {
            self.pins.retain(|last| **last < sequence);
        }
        Ok(removed)
    }

    fn purge(&mut self, up_to: u64, removed: &mut dyn FnMut(Removed)) -> Result<(), Error> {
        self.check()?;
        if up_to >= self.last_sequence {
            self.clear(removed);
            self.last_sequence = up_to;
            return Ok(());
        }
        let sequences: Vec<u64> = self.pages.scan(0..=up_to).map(|(sequence, _)| sequence).collect();
        for sequence in sequences {
            if let Some(message) = self.take(sequence) {
                removed(message);
            }
        }
        Ok(())
    }

    fn expired(&self, now: Timestamp, max_age_before: Option<Timestamp>, max: usize) -> Vec<u64> {
        let own = self.expiries.iter().take_while(|(time, _)| *time <= now);
        let mut due: Vec<u64> = own.map(|(_, sequence)| *sequence).take(max).collect();
        if let Some(before) = max_age_before {
            let mut left = max;
            self.pages.for_each_aged(before, &mut |sequence| {
                if left > 0 {
                    due.push(sequence);
                    left -= 1;
                }
                left > 0
            });
        }
        due.sort_unstable();
        due.dedup();
        due.truncate(max);
        due
    }

    fn next_expiry(&self) -> Option<Timestamp> {
        self.expiries.first().map(|(time, _)| *time)
    }

    fn begin_checkpoint(
        &mut self,
        applied: u64,
        _changes: Vec<(Box<str>, Option<Bytes>)>,
    ) -> Result<CheckpointJob, Error> {
        self.check()?;
        Ok(Box::new(move || Ok(CheckpointDone { applied })))
    }

    fn finish_checkpoint(&mut self, done: Result<CheckpointDone, Error>) -> Result<(), Error> {
        if let Err(error) = done {
            self.failed = Some(error.to_string());
            return Err(error);
        }
        Ok(())
    }

    fn newest_checkpoint(&self) -> u64 {
        0
    }

    fn wants_checkpoint(&self) -> bool {
        false
    }

    fn has_garbage(&self) -> bool {
        false
    }

    fn take_memory(&mut self) -> Box<dyn Send> {
        Box::new(std::mem::take(self))
    }

    fn take_damage(&mut self) -> Vec<Damage> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests;
