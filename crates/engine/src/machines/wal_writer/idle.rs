//! Decides when an idle WAL gives its disk space back.

use std::time::Duration;

/// The WAL is idle if it gets no more than a trickle for this long.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// A trickle is the segment size divided by this: 64 KiB by default.
const TRICKLE_DIVISOR: u64 = 1024;
/// An idle WAL may keep the segment size divided by this: 8 MiB by default.
const ALLOWANCE_DIVISOR: u64 = 8;
/// It may always keep this much, because a new WAL allocates half of it at once.
const ALLOWANCE_BYTES_MIN: u64 = 2 << 20;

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

impl Usage {
    fn trickle_bytes(&self) -> u64 {
        self.segment_bytes / TRICKLE_DIVISOR
    }

    /// The size that is not worth shrinking. It grows with the groups, because shrinking checkpoints them all.
    fn allowance_bytes(&self) -> u64 {
        let for_groups = self.groups as u64 * self.trickle_bytes();
        (self.segment_bytes / ALLOWANCE_DIVISOR).max(ALLOWANCE_BYTES_MIN).max(for_groups)
    }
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

    /// Starts an observation if the WAL is worth shrinking, and cancels it if not. More than a trickle
    /// restarts it.
    pub(super) fn arm(&mut self, usage: Usage, now: Duration) {
        if self.is_worth_shrinking(usage) {
            self.window.take_if(|(_, before)| usage.written_bytes - *before > usage.trickle_bytes());
            self.window.get_or_insert((now + IDLE_AFTER, usage.written_bytes));
        } else {
            self.window = None;
        }
    }

    /// Ends an observation that is due, and returns true if the WAL should shrink now. Call it only while no batch
    /// waits: a WAL that has work is slow, not idle.
    pub(super) fn expire(&mut self, usage: Usage, now: Duration) -> bool {
        let ended = self.window.take_if(|(end, _)| *end <= now);
        let is_idle = ended.is_some_and(|(_, before)| usage.written_bytes - before <= usage.trickle_bytes());
        let shrinks = is_idle && self.is_worth_shrinking(usage);
        if shrinks {
            self.shrunk_at = Some(usage.written_bytes);
        }
        shrinks
    }

    fn is_worth_shrinking(&self, usage: Usage) -> bool {
        let allowance = usage.allowance_bytes();
        // Entries that cannot be released must not be copied over and over.
        let has_grown = self.shrunk_at.is_none_or(|before| usage.written_bytes - before > allowance);
        usage.held_bytes > allowance && has_grown && !usage.is_disk_low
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
        let mut shrinks_at = |second| {
            let shrinks = watch.expire(usage(second), Duration::from_secs(second));
            watch.arm(usage(second), Duration::from_secs(second));
            shrinks
        };
        (0..30).filter(|second| shrinks_at(*second)).collect()
    }

    #[test]
    fn a_wal_shrinks_once_after_each_burst() {
        assert_eq!(shrinks(1, |second| second * MIB), [0; 0]);
        assert_eq!(shrinks(1, |second| second.min(9) * MIB + second * 1000), [12]);
        assert_eq!(shrinks(1, |second| second.min(10) * MIB), [13]);
        assert_eq!(shrinks(1, |second| second / 20 * 9 * MIB), [3, 23]);
    }

    #[test]
    fn a_wal_does_not_shrink_after_a_slow_commit_or_on_a_full_volume() {
        let mut watch = IdleWatch::default();
        let usage = Usage {
            segment_bytes: 64 * MIB,
            held_bytes: 100 * MIB,
            written_bytes: 0,
            groups: 1,
            is_disk_low: false,
        };
        let late = Duration::from_secs(9);
        watch.arm(usage, Duration::ZERO);
        assert!(!watch.expire(Usage { written_bytes: MIB, ..usage }, late));
        watch.arm(usage, Duration::ZERO);
        assert!(!watch.expire(Usage { is_disk_low: true, ..usage }, late));
        watch.arm(usage, Duration::ZERO);
        assert!(watch.expire(usage, late));
    }

    #[test]
    fn many_groups_are_not_checkpointed_for_little_space() {
        assert_eq!(shrinks(1599, |_| 0), [3]);
        assert_eq!(shrinks(1600, |_| 0), [0; 0]);
    }
}
