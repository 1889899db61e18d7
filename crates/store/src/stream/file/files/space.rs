//! The free space of the volume, from which the background jobs of all streams lease the size of their output.
//!
//! Messages and the WAL need no lease. They have the *floor*, which no lease touches, and below which runs are deleted.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::disk::Disk;

/// What a job writes. Its value is the free space that the job has to leave, in quarters of the floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Output {
    /// The first run of some blocks, without which their readers are slow.
    FirstRun = 5,
    /// A merged run or a compacted block, which can wait.
    Copy = 6,
}

/// The space of one volume.
#[derive(Debug)]
pub struct Space {
    /// The last measurement.
    free: AtomicU64,
    floor: AtomicU64,
    leased: AtomicU64,
    unindexed_blocks: AtomicU64,
}

/// Space for the output of a job. The job measures the volume again before it drops this.
#[derive(Debug)]
pub(crate) struct Lease {
    space: Arc<Space>,
    bytes: u64,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.space.leased.fetch_sub(self.bytes, Relaxed);
    }
}

/// It has no limit until it is measured.
impl Default for Space {
    fn default() -> Self {
        Self { free: u64::MAX.into(), floor: 0.into(), leased: 0.into(), unindexed_blocks: 0.into() }
    }
}

impl Space {
    /// Records and returns the free bytes of the volume. One that does not report them has no limit.
    pub fn measure(&self, disk: &dyn Disk, dir: &Path) -> u64 {
        // The directory of a stream can be deleted while its job runs.
        if let Ok(free) = disk.free_space(dir) {
            self.free.store(free.unwrap_or(u64::MAX), Relaxed);
        }
        self.free.load(Relaxed)
    }

    /// Sets the free bytes that messages and the WAL need.
    pub fn set_floor(&self, bytes: u64) {
        self.floor.store(bytes, Relaxed);
    }

    /// The blocks of all streams whose first run has found no space.
    pub fn unindexed_blocks(&self) -> u64 {
        self.unindexed_blocks.load(Relaxed)
    }

    /// Changes one stream's part of that number, which it keeps in `own`.
    #[inline]
    pub(crate) fn set_unindexed_blocks(&self, own: &mut u64, blocks: u64) {
        if *own != blocks {
            self.unindexed_blocks.fetch_add(blocks.wrapping_sub(std::mem::replace(own, blocks)), Relaxed);
        }
    }

    /// The bytes that runs have to free, if the volume is below the floor. A stream then has room for another floor of messages.
    pub(crate) fn shortage(&self) -> Option<u64> {
        let (free, floor) = (self.free.load(Relaxed), self.floor.load(Relaxed));
        (free < floor).then(|| floor.saturating_mul(2) - free)
    }

    /// The bytes that all leases together may have, including the new one for this output.
    fn room(&self, output: Output) -> u64 {
        self.free.load(Relaxed).saturating_sub(self.floor.load(Relaxed) / 4 * output as u64)
    }

    /// Whether the output would fit once the running jobs are done, if they took no space.
    pub(crate) fn fits(&self, output: Output, bytes: u64) -> bool {
        bytes <= self.room(output)
    }

    pub(crate) fn lease(self: &Arc<Self>, output: Output, bytes: u64) -> Option<Lease> {
        let add = |leased: u64| leased.checked_add(bytes).filter(|sum| *sum <= self.room(output));
        self.leased.try_update(Relaxed, Relaxed, add).ok().map(|_| Lease { space: Arc::clone(self), bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_share_the_space_above_the_floor_and_first_runs_get_more_of_it() {
        let space = Arc::new(Space { free: 1000.into(), floor: 400.into(), ..Space::default() });
        let copy = space.lease(Output::Copy, 400).unwrap();
        assert!(space.lease(Output::Copy, 1).is_none() && space.lease(Output::FirstRun, 101).is_none());
        let _first = space.lease(Output::FirstRun, 100).unwrap();
        drop(copy);
        assert!(space.lease(Output::Copy, 301).is_none() && space.lease(Output::Copy, 300).is_some());
        assert_eq!(space.shortage(), None);
        space.set_floor(1001);
        assert_eq!(space.shortage(), Some(1002));
    }
}
