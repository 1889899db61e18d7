//! The Raft log of a memory stream's leader, as far as followers still need it. It takes the place of the WAL.

use std::collections::VecDeque;
use std::ops::Range;

use multiraft::Entry;

/// Every change also updates `total`, the size of all retained logs of the shard.
#[derive(Default)]
pub(super) struct RetainedLog {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl RetainedLog {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>, total: &mut usize) {
        let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        self.bytes += bytes;
        *total += bytes;
        self.entries.extend(entries);
    }

    /// Drops the entries up to `floor`, and more while `total` exceeds `total_max`.
    pub(super) fn trim(&mut self, floor: u64, total: &mut usize, total_max: usize) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= floor || *total > total_max)
        {
            self.bytes -= entry.payload.len();
            *total -= entry.payload.len();
        }
    }

    pub(super) fn discard(self, total: &mut usize) {
        *total -= self.bytes;
    }

    /// The entries of `range` until they have `bytes_max` bytes. Empty if the first one is gone.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let from_first = self.entries.iter().skip_while(|entry| entry.index != range.start);
        let entries = from_first.take_while(|entry| {
            let fits = entry.index < range.end && bytes < bytes_max;
            bytes += entry.payload.len();
            fits
        });
        entries.cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(log: &RetainedLog, range: Range<u64>, bytes_max: usize) -> Vec<u64> {
        log.read(range, bytes_max).iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn the_log_is_trimmed_to_the_floor_and_to_the_limit_of_the_shard() {
        let (mut log, mut total) = (RetainedLog::default(), 100);
        let entry = |index| Entry { index, payload: vec![0; 10].into(), ..Entry::default() };
        log.append((1..=6).map(entry).collect(), &mut total);
        assert_eq!((total, indexes(&log, 2..6, 15)), (160, vec![2, 3]));
        log.trim(1, &mut total, 1000);
        assert_eq!((total, indexes(&log, 1..7, 99)), (150, vec![]));
        log.trim(1, &mut total, 125);
        assert_eq!((total, indexes(&log, 5..7, 99)), (120, vec![5, 6]));
        log.discard(&mut total);
        assert_eq!(total, 100);
    }
}
