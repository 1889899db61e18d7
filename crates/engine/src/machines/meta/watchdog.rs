//! Notices when this server's WAL or one of its shards stops making progress.

use std::sync::atomic::Ordering::Relaxed;

use crate::runtime::shared::Shared;

/// Ticks that one WAL write may take before the server withdraws from Raft.
const STALL_TICKS: u64 = 100;
/// Ticks without a maintenance round after which a shard counts as blocked. A round is due every ten.
const BLOCKED_TICKS: u64 = 20;

pub(super) struct Watchdog {
    /// The numbers of the running WAL write and of the oldest running sync of blocks, and for how many ticks each has run.
    writes: [(u64, u64); 2],
    /// `ShardLoad::rounds` of each shard, and for how many ticks it has not changed.
    shard_rounds: Vec<(u64, u64)>,
}

impl Watchdog {
    pub(super) fn new(shared: &Shared) -> Self {
        Self { writes: Default::default(), shard_rounds: vec![(0, 0); shared.mailboxes.shards.len()] }
    }

    pub(super) fn is_wal_stalled(&self) -> bool {
        self.writes.iter().any(|(_, ticks)| *ticks >= STALL_TICKS)
    }

    pub(super) fn tick(&mut self, shared: &Shared) {
        let was_stalled = self.is_wal_stalled();
        let wal_write = Some(shared.wal.activity.load(Relaxed)).filter(|activity| activity % 2 == 1);
        let running = [wal_write.unwrap_or(0), shared.wal.oldest_block_sync.load(Relaxed)];
        for ((before, ticks), number) in self.writes.iter_mut().zip(running) {
            *ticks = if std::mem::replace(before, number) == number && number > 0 { *ticks + 1 } else { 0 };
        }
        if self.is_wal_stalled() && !was_stalled {
            tracing::warn!(
                "JetStream: a WAL write has taken 10s; other servers take over until the disk responds"
            );
        }
        self.watch_shards(shared);
    }

    /// Hibernating followers trust their leader while its server sends heartbeats. If its shard is blocked,
    /// they have to wake up and find that out.
    fn watch_shards(&mut self, shared: &Shared) {
        for (load, (rounds, ticks)) in shared.mailboxes.shards.loads.iter().zip(&mut self.shard_rounds) {
            let before = std::mem::replace(rounds, load.rounds.load(Relaxed));
            *ticks = if *rounds == before { *ticks + 1 } else { 0 };
            if *ticks == BLOCKED_TICKS && shared.counters.leaders.load(Relaxed) > 0 {
                tracing::warn!(
                    "JetStream: a shard has been blocked for over 1s; other servers may take over its streams"
                );
                shared.counters.stopped_leaders.fetch_add(1, Relaxed);
            }
        }
    }
}
