//! The speed of a server's disk and processor, and the time that a task spends on them.
//!
//! A task runs in one step of the event loop, while the clock of its thread moves ahead by the cost of its work. Its
//! messages leave at the thread's time, and the thread is busy until then. Each thread has a core of its own. Input
//! for another thread of the same process is not delayed, so the WAL thread and background jobs, whose results take
//! that way, run at the end of their first sync instead of at its start.
//!
//! Work that neither sends nor reads a file, such as a walk over an index, costs only its turn. Other threads
//! cannot see a WAL write in progress.

use std::ops::Range;
use std::path::Path;

use super::world::World;
use crate::time::SECOND;

/// The page caches of all servers together hold the data of this many reads.
const CACHED_READS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskSpeed {
    /// The time of a sync once all earlier writes have reached the disk. Syncs of several threads overlap.
    pub(crate) sync_latency: u64,
    /// The write throughput, which all threads share.
    pub(crate) bytes_per_second: u64,
}

impl DiskSpeed {
    pub(crate) const UNLIMITED: Self = Self::syncing_in(0);

    pub(crate) const fn syncing_in(sync_latency: u64) -> Self {
        Self { sync_latency, bytes_per_second: u64::MAX }
    }
}

/// The time that work takes. Work that neither sends nor touches a file costs only its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuCost {
    /// Each turn of a machine.
    pub(crate) turn: u64,
    /// Each message or frame sent, and each read or write of a file.
    pub(crate) operation: u64,
    /// Each KiB of those.
    pub(crate) kibibyte: u64,
}

impl CpuCost {
    pub(crate) const FREE: Self = Self { turn: 0, operation: 0, kibibyte: 0 };
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Hardware {
    pub(crate) disk: DiskSpeed,
    pub(crate) cpu: CpuCost,
    /// The time of a read of a block or an index that is not in the page cache.
    pub(crate) read_latency: u64,
    /// The time that a sync of a busy stream's blocks takes beyond other syncs.
    pub(crate) block_sync_latency: u64,
    /// How far the wall clock is ahead of the true time.
    pub(crate) clock_offset: i64,
    /// When the disk has stored all writes so far.
    written_at: u64,
}

impl Default for Hardware {
    fn default() -> Self {
        Self {
            disk: DiskSpeed::UNLIMITED,
            cpu: CpuCost::FREE,
            read_latency: 0,
            block_sync_latency: 0,
            clock_offset: 0,
            written_at: 0,
        }
    }
}

impl Hardware {
    /// When a sync that begins at `time` ends.
    pub(super) fn synced_at(&self, time: u64) -> u64 {
        time.max(self.written_at) + self.disk.sync_latency
    }
}

/// The times of the running task.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskClock {
    began: u64,
    now: u64,
}

impl World {
    /// The time on the running thread.
    pub(super) fn thread_time(&self) -> u64 {
        self.task.map_or(self.clock.now, |task| task.now)
    }

    pub(super) fn begin_task(&mut self, began: u64) {
        self.task = Some(TaskClock { began, now: began });
    }

    /// Returns the time at which the task's thread is free again.
    pub(super) fn end_task(&mut self) -> u64 {
        self.task.take().map_or(0, |task| task.now).max(self.clock.now)
    }

    pub(super) fn charge_operation(&mut self, server: usize, bytes: usize) {
        let CpuCost { operation, kibibyte, .. } = self.hardware[server].cpu;
        self.task.iter_mut().for_each(|task| task.now += operation + kibibyte * bytes as u64 / 1024);
    }

    /// Whether a read has to wait for the disk.
    pub(super) fn is_cold(&self, server: usize, path: &Path, range: &Range<u64>) -> bool {
        let mut cached = self
            .page_cache
            .iter()
            .filter(|own| own.0 == server && own.2.start <= range.start && range.end <= own.2.end);
        self.hardware[server].read_latency > 0
            && path.extension().is_some_and(|end| end == "blk" || end == "idx" || end == "run")
            && !cached.any(|own| own.1 == path)
    }

    pub(super) fn charge_read(&mut self, server: usize, path: &Path, range: Range<u64>) {
        if self.is_cold(server, path, &range) {
            self.task.iter_mut().for_each(|task| task.now += self.hardware[server].read_latency);
            self.page_cache.push_front((server, path.to_owned(), range));
            self.page_cache.truncate(CACHED_READS);
        }
    }

    pub(super) fn charge_write(&mut self, server: usize, bytes: usize) {
        self.charge_operation(server, bytes);
        let Some(task) = self.task else { return };
        let hardware = &mut self.hardware[server];
        let duration = bytes as u64 * SECOND / hardware.disk.bytes_per_second;
        hardware.written_at = hardware.written_at.max(task.began) + duration;
    }

    pub(super) fn charge_sync(&mut self, server: usize) {
        self.task.iter_mut().for_each(|task| task.now = self.hardware[server].synced_at(task.now));
    }

    /// Moves a server's wall clock. The history allows for the step.
    pub(crate) fn step_clock(&mut self, server: usize, step: i64) {
        self.hardware[server].clock_offset += step;
        self.clock.skew += step.unsigned_abs();
    }
}
