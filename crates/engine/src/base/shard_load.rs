//! How far a shard is behind, as other threads see it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Raft limits the bytes in flight per group. These counters limit their sum over a shard's groups.
#[derive(Debug, Default)]
pub(crate) struct ShardLoad {
    /// Bytes of Raft batches that the shard has not finished handling.
    queued: AtomicU64,
    /// Bytes that it has handed to the WAL and that are not synced yet.
    unsynced: AtomicU64,
    /// Turns in which it has handled Raft batches.
    turns: AtomicU64,
    /// Maintenance rounds so far. The count stands still while the shard's thread is blocked.
    pub(crate) rounds: AtomicU64,
    /// Time spent in turns, without the WAL writes that it did itself.
    pub(crate) busy_nanos: AtomicU64,
    /// The times that replicas have come or gone.
    pub(crate) moves: AtomicU64,
}

impl ShardLoad {
    pub(crate) fn bytes(&self) -> u64 {
        self.queued.load(Relaxed) + self.unsynced.load(Relaxed)
    }

    pub(crate) fn has_queued(&self) -> bool {
        self.queued.load(Relaxed) > 0
    }

    pub(crate) fn turns(&self) -> u64 {
        self.turns.load(Relaxed)
    }

    pub(crate) fn enqueue(&self, bytes: usize) {
        self.queued.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn finish_turn(&self, handled: usize, unsynced: u64) {
        self.unsynced.store(unsynced, Relaxed);
        if handled > 0 {
            self.queued.fetch_sub(handled as u64, Relaxed);
            self.turns.fetch_add(1, Relaxed);
        }
    }
}
