//! Watches the volume, so that publishes are refused while there is still room to purge and delete.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::input::ShardInput;
use crate::shared::Shared;

/// The longest time between checks while the WAL is written or the volume is full.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Checks while the amount of the free-space margin is written.
const CHECKS_PER_MARGIN: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct SpaceWatch {
    is_full: bool,
    next_time: Duration,
    /// The count of bytes written at which the next check is due.
    next_bytes: u64,
    /// Bytes of the largest commit so far.
    pub(super) largest_commit: u64,
}

impl SpaceWatch {
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.is_full.then_some(self.next_time)
    }

    pub(super) fn check(&mut self, shared: &Shared, now: Duration) {
        let Some(reserve) = &shared.config.reserve else { return };
        let written = shared.wal.bytes.load(Relaxed);
        if now < self.next_time && written < self.next_bytes && (self.is_full || !reserve.is_in_use()) {
            return;
        }
        // Messages in flight have yet to be written to the WAL and to their blocks. On a small volume, one
        // message can be larger than a segment.
        let message = self.largest_commit.min(shared.settings.load().payload_max as u64);
        let margin = (2 * shared.config.wal.segment_bytes).max(3 * message);
        (self.next_time, self.next_bytes) = (now + CHECK_EVERY, written + margin / CHECKS_PER_MARGIN);
        let is_full = !reserve.refill(margin);
        if std::mem::replace(&mut self.is_full, is_full) == is_full {
            return;
        }
        shared.usage.is_disk_full.store(is_full, Relaxed);
        let dir = shared.config.dir.display();
        if is_full {
            tracing::error!(
                "JetStream volume of {dir} is full: file streams refuse messages until {margin} bytes are free \
                 beside the reserve; purge or delete streams, or enlarge the volume"
            );
            shared.shards[0].push(ShardInput::OutOfSpace);
        } else {
            tracing::info!("JetStream volume of {dir} has free space again");
        }
    }
}
