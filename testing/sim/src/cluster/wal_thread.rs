//! The queue of a simulated WAL thread, and the timing of its group commits.

use engine::Batch;

use super::world::World;
use crate::time::NEVER;

#[derive(Default)]
pub(super) struct WalThread {
    /// Each with the time at which it was queued.
    queue: Vec<(u64, Batch)>,
    /// When the thread wakes for the first of them.
    wakes_at: u64,
    /// When the latest use of the writer ends.
    pub(super) busy_until: u64,
}

impl WalThread {
    pub(super) fn is_idle(&self, time: u64) -> bool {
        self.queue.is_empty() && self.busy_until <= time
    }

    /// When the running commit has ended and the last queued batch has arrived. A background job's clock runs ahead, so its
    /// batch can arrive in the future.
    pub(super) fn occupied_until(&self) -> u64 {
        self.queue.iter().map(|(queued, _)| *queued).fold(self.busy_until, u64::max)
    }

    /// When the next commit begins.
    pub(super) fn begins_at(&self) -> u64 {
        self.queue.first().map_or(NEVER, |(queued, _)| self.wakes_at.max(self.busy_until).max(*queued))
    }

    /// Takes the batches that were queued until `time`. Later ones wait for the next commit.
    pub(super) fn take(&mut self, time: u64) -> Vec<Batch> {
        let count = self.queue.iter().take_while(|(queued, _)| *queued <= time).count();
        self.queue.drain(..count).map(|(_, batch)| batch).collect()
    }
}

impl World {
    pub(super) fn queue_batch(&mut self, server: usize, batch: Batch) {
        let time = self.thread_time();
        let wakes_at = time + 1 + self.random.below(self.conditions.wal_delay);
        let wal = &mut self.endpoints[server].wal;
        if wal.queue.is_empty() {
            wal.wakes_at = wakes_at;
        }
        wal.queue.push((time, batch));
    }

    /// When the sync of the next commit ends.
    pub(super) fn commit_due(&self, server: usize) -> u64 {
        match self.endpoints[server].wal.begins_at() {
            NEVER => NEVER,
            time => self.hardware[server].synced_at(time),
        }
    }
}
