//! The Raft log of a memory stream's leader, as far as followers still need it. It takes the place of the WAL.

use std::ops::Range;

use budget::{Counter, Queue};
use multiraft::Entry;

/// It is charged to `total`, the size of all retained logs of the shard.
#[derive(Default)]
pub(super) struct RetainedLog {
    pub(super) entries: Queue<Entry, 1>,
}

impl RetainedLog {
    pub(super) fn append(&mut self, entries: Vec<Entry>, total: &Counter) {
        for entry in entries {
            let bytes = entry.payload.len();
            self.entries.push_back(entry, bytes, [total]);
        }
    }

    /// Drops the entries up to `floor`, and more while `total` exceeds `total_max`.
    pub(super) fn trim(&mut self, floor: u64, total: &Counter, total_max: u64) {
        while self.entries.iter().next().is_some_and(|entry| entry.index <= floor || total.get() > total_max)
        {
            self.entries.pop_front();
        }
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
        let (mut log, total) = (RetainedLog::default(), Counter::default());
        let _other_logs = total.try_take(100, 100);
        let entry = |index| Entry { index, payload: vec![0; 10].into(), ..Entry::default() };
        log.append((1..=6).map(entry).collect(), &total);
        assert_eq!((total.get(), indexes(&log, 2..6, 15)), (160, vec![2, 3]));
        log.trim(1, &total, 1000);
        assert_eq!((total.get(), indexes(&log, 1..7, 99)), (150, vec![]));
        log.trim(1, &total, 125);
        assert_eq!((total.get(), indexes(&log, 5..7, 99)), (120, vec![5, 6]));
        drop(log);
        assert_eq!(total.get(), 100);
    }
}
