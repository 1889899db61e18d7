//! The in-memory part of a Raft log: the term of every entry, and the most recent entries themselves.
//!
//! `tail` ends at `last`, has no gaps, and holds at least every entry after `applied`. `runs` covers all of
//! `(start, last]`. The indexes satisfy `start <= applied <= written <= last`.

use std::collections::VecDeque;

use smallvec::SmallVec;

use crate::ready::Committed;
use crate::types::{Entry, Position};

#[derive(Debug, Default)]
pub(crate) struct Log {
    start: Position,
    applied: Position,
    /// The last index handed out to be persisted.
    written: u64,
    last: u64,
    /// The first position of each term.
    runs: SmallVec<Position, 2>,
    tail: VecDeque<Entry>,
    tail_bytes: u64,
    /// Indexes of the membership entries after `applied`.
    changes: Vec<u64>,
}

impl Log {
    /// A log whose entries are all durable.
    pub(crate) fn new(start: Position, entries: Vec<Entry>, applied: u64) -> Self {
        let mut log = Self { start, applied: start, last: start.index, ..Self::default() };
        entries.into_iter().for_each(|entry| log.append(entry));
        log.written = log.last;
        log.skip_to(applied);
        log.trim(0);
        log
    }

    pub(crate) fn start(&self) -> Position {
        self.start
    }

    pub(crate) fn applied(&self) -> Position {
        self.applied
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Index of the first entry in memory.
    pub(crate) fn first_cached(&self) -> u64 {
        self.last + 1 - self.tail.len() as u64
    }

    /// The entries from `first` on, or `None` if that entry has left memory.
    pub(crate) fn cached_from(&self, first: u64) -> Option<impl Iterator<Item = &Entry> + Clone> {
        Some(self.tail.range(first.checked_sub(self.first_cached())? as usize..))
    }

    /// The first unapplied membership entry after `index`.
    pub(crate) fn change_after(&self, index: u64) -> Option<&Entry> {
        self.cached_from(*self.changes.iter().find(|change| **change > index)?)?.next()
    }

    /// The term at `index`, if that is within `start..=last`.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index <= self.start.index || index > self.last {
            return (index == self.start.index).then_some(self.start.term);
        }
        self.runs.iter().rfind(|run| run.index <= index).map(|run| run.term)
    }

    /// Adds an entry. It replaces an existing entry at its index and all later ones.
    pub(crate) fn append(&mut self, entry: Entry) {
        if entry.index <= self.last {
            self.truncate(entry.index);
        }
        assert!(entry.index == self.last + 1, "log gap: {} after {}", entry.index, self.last);
        if self.runs.last().is_none_or(|run| run.term != entry.term) {
            self.runs.push(Position { index: entry.index, term: entry.term });
        }
        if entry.is_membership {
            self.changes.push(entry.index);
        }
        self.last = entry.index;
        self.tail_bytes += entry.cost();
        self.tail.push_back(entry);
    }

    fn truncate(&mut self, from: u64) {
        assert!(from > self.applied.index, "entry {from} is replaced after it was applied");
        let kept = (from - self.first_cached()) as usize;
        self.tail_bytes -= self.tail.drain(kept..).map(|entry| entry.cost()).sum::<u64>();
        self.last = from - 1;
        self.written = self.written.min(self.last);
        self.runs.retain(|run| run.index < from);
        self.changes.retain(|change| *change < from);
    }

    /// Returns the entries that have not been handed out to be persisted yet.
    pub(crate) fn take_unwritten(&mut self) -> Vec<Entry> {
        let count = (self.last - self.written) as usize;
        self.written = self.last;
        self.tail.range(self.tail.len() - count..).cloned().collect()
    }

    /// Hands out entries up to index `limit` to be applied, and trims the cache to `cache_bytes`.
    pub(crate) fn take_committed(
        &mut self,
        limit: u64,
        bytes_max: u64,
        cache_bytes: u64,
    ) -> Option<Committed> {
        let available = limit.checked_sub(self.applied.index).filter(|count| *count > 0)? as usize;
        let offset = (self.applied.index + 1 - self.first_cached()) as usize;
        let (count, bytes) = measure(self.tail.range(offset..offset + available), bytes_max);
        let mut entries = Vec::with_capacity(count);
        if cache_bytes == 0 && offset == 0 {
            entries.extend(self.tail.drain(..count).filter(Entry::is_command));
            self.tail_bytes -= bytes;
        } else {
            entries
                .extend(self.tail.range(offset..offset + count).filter(|entry| entry.is_command()).cloned());
        }
        self.skip_to(self.applied.index + count as u64);
        self.trim(cache_bytes);
        Some(Committed { entries, through: self.applied })
    }

    /// Marks the entries up to `index` as applied.
    pub(crate) fn skip_to(&mut self, index: u64) {
        let Some(term) = self.term_at(index) else { panic!("applied index {index} is outside the log") };
        self.applied = Position { index, term };
        self.written = self.written.max(index);
        self.changes.retain(|change| *change > index);
    }

    fn trim(&mut self, cache_bytes: u64) {
        while self.tail_bytes > cache_bytes && self.first_cached() <= self.applied.index {
            self.evict_first();
        }
    }

    fn evict_first(&mut self) {
        self.tail_bytes -= self.tail.pop_front().map_or(0, |entry| entry.cost());
    }

    /// Frees the applied entries and all spare capacity.
    pub(crate) fn shrink(&mut self) {
        self.trim(0);
        self.tail.shrink_to_fit();
        self.changes.shrink_to_fit();
    }

    /// Moves the start of the log forward to an applied index.
    pub(crate) fn compact(&mut self, index: u64) {
        let Some(term) = self.term_at(index) else { return };
        self.start = Position { index, term };
        self.runs.retain(|run| run.term >= term);
        while self.first_cached() <= index {
            self.evict_first();
        }
    }
}

/// Count and cost of the leading entries that fit into `bytes_max`. The first entry always fits.
pub(crate) fn measure<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: u64) -> (usize, u64) {
    let (mut count, mut bytes) = (0, 0);
    for entry in entries {
        if count > 0 && bytes + entry.cost() > bytes_max {
            break;
        }
        count += 1;
        bytes += entry.cost();
    }
    (count, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Costs 100 bytes.
    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, payload: vec![0; 36].into(), is_membership: false }
    }

    /// Indexes 11 to 20, two per term from term 3, applied to 14.
    fn log() -> Log {
        Log::new(
            Position { index: 10, term: 2 },
            (11..=20).map(|index| entry(index, (index - 5) / 2)).collect(),
            14,
        )
    }

    fn terms(log: &Log, range: std::ops::RangeInclusive<u64>) -> Vec<u64> {
        range.map(|index| log.term_at(index).unwrap_or(0)).collect()
    }

    #[test]
    fn only_applied_entries_leave_memory_and_their_terms_stay() {
        let mut log = log();
        assert_eq!(log.first_cached(), 15);
        assert_eq!(log.take_committed(20, 399, 500).unwrap().through, Position { index: 17, term: 6 });
        assert_eq!(log.first_cached(), 16);
        log.shrink();
        assert_eq!(log.first_cached(), 18);
        assert_eq!(log.take_committed(20, 0, 0).unwrap().entries, [entry(18, 6)]);
        assert_eq!(terms(&log, 9..=21), [0, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 7, 0]);
    }

    #[test]
    fn an_entry_replaces_the_suffix_from_its_index() {
        let mut log = log();
        log.append(entry(18, 8));
        assert_eq!(terms(&log, 16..=19), [5, 6, 8, 0]);
        assert_eq!((log.take_unwritten(), log.tail_bytes), (vec![entry(18, 8)], 400));
    }

    #[test]
    #[should_panic(expected = "entry 14 is replaced after it was applied")]
    fn applied_entries_are_never_replaced() {
        log().append(entry(14, 8));
    }

    #[test]
    #[should_panic(expected = "log gap: 22 after 20")]
    fn gap_is_a_bug() {
        log().append(entry(22, 8));
    }

    #[test]
    fn compaction_keeps_the_term_of_the_last_dropped_entry() {
        for index in 10..=20 {
            let mut log = log();
            let before = terms(&log, index..=20);
            log.skip_to(20);
            log.compact(index);
            assert_eq!(terms(&log, index..=20), before, "compacted to {index}");
            assert_eq!(log.term_at(index - 1), None);
        }
    }
}
