//! Watches the volume, so that publishes are refused while there is still room to purge and delete.
//!
//! Deleted messages count in no limit but take space until their blocks are rewritten. As the volume fills,
//! streams first compact more eagerly, then their subject indexes give way, then publishers wait for both, and only then are they refused.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::jetstream::stream::Storage;

use super::context::Context;
use crate::base::settings::Config;
use crate::runtime::input::ShardInput;

/// The longest time between checks while the WAL is written or the volume is full.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The time between the checks of an idle cluster member, whose peers place streams by its state.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(2);
/// Checks while the amount of the free-space margin is written.
const CHECKS_PER_MARGIN: u64 = 8;
/// Compaction starts when the free space is below two margins plus one part in this many of the stored bytes.
const LOW_PART: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct SpaceWatch {
    is_full: bool,
    /// Less than one and a half margins are free, so publishers should wait for running checkpoints.
    pub(super) is_tight: bool,
    next_time: Duration,
    /// The count of bytes written at which the next check is due.
    next_bytes: u64,
    /// Bytes of the largest commit so far.
    pub(super) largest_commit: u64,
}

impl SpaceWatch {
    pub(super) fn deadline(&self, config: &Config) -> Option<Duration> {
        if self.is_full || self.is_tight {
            return Some(self.next_time);
        }
        (config.clustered && config.reserve.is_some()).then(|| self.next_time + IDLE_CHECK_EVERY)
    }

    pub(super) fn check(&mut self, cx: &Context, now: Duration) {
        let Some(reserve) = &cx.config.reserve else { return };
        let written = cx.stats.bytes.load(Relaxed);
        if now < self.next_time && written < self.next_bytes && (self.is_full || !reserve.is_in_use()) {
            return;
        }
        // The last message has yet to be written to its block, and the next one to the WAL and to its block. On a small
        // volume, each can be larger than a segment. The WAL and the checkpoints need room beside them.
        let message = self.largest_commit.min(cx.settings.load().limits.payload_max as u64);
        let margin = 2 * cx.config.wal.segment_bytes + 3 * message;
        (self.next_time, self.next_bytes) = (now + CHECK_EVERY, written + margin / CHECKS_PER_MARGIN);
        let is_full = !reserve.refill(margin);
        cx.storage.space.set_floor(2 * margin);
        let free = cx.storage.space.measure(&*cx.config.disk, &cx.config.dir);
        let is_low = is_full || free < 2 * margin + cx.usage.used.get(Storage::File) / LOW_PART;
        // Each message is written to the WAL and to a block.
        let room = free.saturating_add(reserve.spendable_bytes()) / 2;
        cx.stats.bytes_max.store(written.saturating_add(room).max(1), Relaxed);
        cx.stats.volume_free.store(free, Relaxed);
        self.is_tight = free < margin + margin / 2;
        cx.usage.is_disk_full.store(is_full, Relaxed);
        cx.usage.is_disk_low.store(is_low, Relaxed);
        if is_low {
            cx.mailboxes.post_to_shards(|| ShardInput::LowOnSpace);
        }
        if std::mem::replace(&mut self.is_full, is_full) == is_full {
            return;
        }
        let dir = cx.config.dir.display();
        if is_full {
            tracing::error!(
                "JetStream volume of {dir} is full: file streams refuse messages until {margin} bytes are free \
                 beside the reserve; purge or delete streams, or enlarge the volume"
            );
            cx.mailboxes.shards[0].push(ShardInput::OutOfSpace);
        } else {
            tracing::info!("JetStream volume of {dir} has free space again");
        }
    }
}
