//! Decides when an idle WAL gives its disk space back.

use std::time::Duration;

/// The WAL is idle if it takes next to nothing for this long.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// One part in this many of a segment counts as next to nothing. The WAL may also keep that much for each group,
/// because shrinking it checkpoints them all.
const TRICKLE_PARTS: u64 = 1024;
/// A WAL below one part in this many of a segment is left alone.
const SMALL_PARTS: u64 = 8;
/// So is one below this size, half of which a new WAL takes at once.
const SMALL_BYTES: u64 = 2 << 20;

/// The state of the WAL.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) segment_bytes: u64,
    /// Size of all its files.
    pub(super) held_bytes: u64,
    /// Payload bytes written since the start.
    pub(super) written_bytes: u64,
    pub(super) groups: usize,
    /// The volume is nearly full. The WAL then keeps its space, which it needs to log deletions.
    pub(super) is_disk_low: bool,
}

#[derive(Debug, Default)]
pub(super) struct IdleWatch {
    /// The end of the current observation, and the bytes written before it began.
    window: Option<(Duration, u64)>,
    /// The bytes written before the WAL last shrank.
    shrunk_at: Option<u64>,
}

impl IdleWatch {
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.window.map(|(end, _)| end)
    }

    /// Returns true if the WAL should shrink now. It never does unless `is_waiting`: a WAL that has work is slow,
    /// not idle.
    pub(super) fn check(&mut self, usage: Usage, now: Duration, is_waiting: bool) -> bool {
        let Usage { segment_bytes, held_bytes, written_bytes, groups, is_disk_low } = usage;
        let trickle = segment_bytes / TRICKLE_PARTS;
        let allowance = (segment_bytes / SMALL_PARTS).max(SMALL_BYTES).max(groups as u64 * trickle);
        // Entries that cannot be released must not be copied over and over.
        let has_grown = self.shrunk_at.is_none_or(|before| written_bytes - before > allowance);
        if held_bytes <= allowance || !has_grown || is_disk_low {
            self.window = None;
            return false;
        }
        let ended = self.window.take_if(|(end, _)| is_waiting && *end <= now);
        if ended.is_some_and(|(_, before)| written_bytes - before <= trickle) {
            self.shrunk_at = Some(written_bytes);
            return true;
        }
        self.window.get_or_insert((now + IDLE_AFTER, written_bytes));
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds at which a WAL of 100 MiB shrinks, given the bytes written until each second.
    fn shrinks(groups: usize, written: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut watch = IdleWatch::default();
        let usage = |second| Usage {
            segment_bytes: 64 * MIB,
            held_bytes: 100 * MIB,
            written_bytes: written(second),
            groups,
            is_disk_low: false,
        };
        (0..30).filter(|second| watch.check(usage(*second), Duration::from_secs(*second), true)).collect()
    }

    #[test]
    fn a_wal_shrinks_once_after_each_burst() {
        assert_eq!(shrinks(1, |second| second * MIB), [0; 0]);
        assert_eq!(shrinks(1, |second| second.min(9) * MIB + second * 1000), [12]);
        assert_eq!(shrinks(1, |second| second / 20 * 9 * MIB), [3, 23]);
    }

    #[test]
    fn a_wal_does_not_shrink_during_a_slow_commit_or_on_a_full_volume() {
        let mut watch = IdleWatch::default();
        let usage = Usage {
            segment_bytes: 64 * MIB,
            held_bytes: 100 * MIB,
            written_bytes: 0,
            groups: 1,
            is_disk_low: false,
        };
        let checks = [(0, true), (9, false), (9, true)];
        let results =
            checks.map(|(second, is_waiting)| watch.check(usage, Duration::from_secs(second), is_waiting));
        assert_eq!(results, [false, false, true]);
        let (mut watch, usage) = (IdleWatch::default(), Usage { is_disk_low: true, ..usage });
        assert!([0, 9].iter().all(|second| !watch.check(usage, Duration::from_secs(*second), true)));
    }

    #[test]
    fn many_groups_are_not_checkpointed_for_little_space() {
        assert_eq!(shrinks(1599, |_| 0), [3]);
        assert_eq!(shrinks(1600, |_| 0), [0; 0]);
    }
}
