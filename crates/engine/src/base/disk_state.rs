//! How fast this server's disk syncs, and how it compares with the disks of other servers.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Syncs from which the typical time is taken.
const SAMPLES: usize = 5;
/// The peak loses one part in this many with each sync.
const PEAK_DECAY: u64 = 8;
/// A machine waits for the disk on its own thread only while syncs are at most this slow.
const BRIEF_MICROS: u64 = 5_000;
/// A disk that syncs faster than this is never a reason to move a leader.
const SLOW_MICROS: u64 = 100_000;
/// A slow disk counts as much slower than one that is this many times faster.
const SLOW_FACTOR: u64 = 8;
/// Seconds with slow syncs before leaders move, so that a short stall moves none.
const SLOW_ROUNDS: u64 = 5;

/// The durations of the last WAL syncs.
#[derive(Debug, Default)]
pub(crate) struct SyncTimes {
    recent_micros: Mutex<[u64; SAMPLES]>,
    peak_micros: AtomicU64,
}

impl SyncTimes {
    pub(crate) fn record(&self, micros: u64) {
        let mut recent = self.recent_micros.lock();
        recent.rotate_left(1);
        recent[SAMPLES - 1] = micros;
        let peak = self.peak_micros.load(Relaxed);
        self.peak_micros.store(micros.max(peak - peak / PEAK_DECAY), Relaxed);
    }

    /// The median, which a single stall does not change.
    pub(crate) fn typical(&self) -> Duration {
        let mut recent = *self.recent_micros.lock();
        recent.sort_unstable();
        Duration::from_micros(recent[SAMPLES / 2])
    }

    /// Whether no sync has been slow for a while.
    pub(crate) fn are_brief(&self) -> bool {
        self.peak_micros.load(Relaxed) <= BRIEF_MICROS
    }
}

/// What a server tells its peers about its disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskState {
    /// It lacks space, inodes or file descriptors.
    pub(crate) is_full: bool,
    /// The typical duration of a sync.
    pub(crate) sync_micros: u64,
}

impl DiskState {
    pub(crate) fn new(is_full: bool, syncs: &SyncTimes) -> Self {
        Self { is_full, sync_micros: u64::try_from(syncs.typical().as_micros()).unwrap_or(u64::MAX) }
    }

    pub(crate) fn is_slow(self) -> bool {
        self.sync_micros >= SLOW_MICROS
    }

    /// Orders disks from the best for a leader to the worst.
    pub(crate) fn rank(self) -> (bool, bool) {
        (self.is_full, self.is_slow())
    }

    /// Whether a leader would serve much better from the `other` disk.
    pub(crate) fn is_much_worse_than(self, other: Self) -> bool {
        let is_much_slower = self.is_slow() && self.sync_micros / SLOW_FACTOR >= other.sync_micros;
        !other.is_full && (self.is_full || is_much_slower)
    }
}

/// Tells a disk that is full or stays slow from a short stall.
#[derive(Debug, Default)]
pub(crate) struct DiskTrouble {
    /// The count of syncs at the last round.
    syncs: u64,
    slow_rounds: u64,
}

impl DiskTrouble {
    /// Whether leaders should leave the disk. Called once a second, with the count of all syncs so far.
    pub(crate) fn lasts(&mut self, disk: DiskState, syncs: u64) -> bool {
        // Without new syncs, nothing shows that the disk is still slow.
        let is_measured = std::mem::replace(&mut self.syncs, syncs) != syncs;
        // A very slow sync spans several rounds.
        let rounds = if is_measured { (disk.sync_micros / 1_000_000).max(1) } else { 0 };
        self.slow_rounds = if disk.is_slow() { self.slow_rounds.saturating_add(rounds) } else { 0 };
        disk.is_full || is_measured && self.slow_rounds >= SLOW_ROUNDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_ends_waiting_in_place_for_a_while_but_does_not_make_the_disk_slow() {
        let syncs = SyncTimes::default();
        [300, 300, 300, 300, 900_000].into_iter().for_each(|micros| syncs.record(micros));
        assert_eq!((syncs.are_brief(), syncs.typical()), (false, Duration::from_micros(300)));
        (0..40).for_each(|_| syncs.record(300));
        assert!(syncs.are_brief());
    }

    #[test]
    fn a_disk_is_much_worse_if_only_it_is_full_or_it_is_both_slow_and_far_slower() {
        let disk = |is_full, millis: u64| DiskState { is_full, sync_micros: millis * 1000 };
        let is_worse = |(a, b): (DiskState, DiskState)| a.is_much_worse_than(b);
        let worse = [(disk(true, 1), disk(false, 900)), (disk(false, 800), disk(false, 100))];
        let not_worse = [
            (disk(true, 900), disk(true, 1)),
            (disk(false, 800), disk(true, 1)),
            (disk(false, 800), disk(false, 101)),
            (disk(false, 99), disk(false, 0)),
        ];
        assert_eq!((worse.map(is_worse), not_worse.map(is_worse)), ([true; 2], [false; 4]));
    }
}
