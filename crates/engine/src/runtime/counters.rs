//! The counters that the machines keep for monitoring.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::base::slow::SlowWatch;
use crate::peer::api_totals::ApiTotals;

/// Counters for monitoring.
#[derive(Debug, Default)]
pub struct Counters {
    /// API requests dropped because too many were waiting, or because they had waited too long.
    pub dropped_requests: AtomicU64,
    /// Turns that dropped a request without an answer or a reason, which is a bug. Needs debug assertions.
    pub dropped_replies: AtomicU64,
    /// Checkpoints written.
    pub checkpoints: AtomicU64,
    /// Slow checkpoints.
    pub slow_checkpoints: SlowWatch,
    /// Replicated streams that this server leads now.
    pub leaders: AtomicU64,
    /// Elections that this server has won in replicated groups.
    pub elections: AtomicU64,
    /// Stream snapshots installed.
    pub snapshots: AtomicU64,
    /// Damaged replicas repaired from peers.
    pub repairs: AtomicU64,
    /// Times that a replica's state differed from its leader's at the same log index.
    pub digest_mismatches: AtomicU64,
    /// Times that a replica was quarantined after a panic.
    pub quarantines: AtomicU64,
    /// Raft batches whose appends were dropped, because the receiving shard was too far behind.
    pub shed_batches: AtomicU64,
    /// Streams whose waiting pull requests this server has yet to pass to the next leader.
    pub handovers: AtomicU64,
    /// Has one more owner for each stream whose durables differ from the catalogue's record.
    pub(crate) unreported_durables: Arc<()>,
    /// Replica moves and handovers that this server has completed as the meta leader, to even out the servers.
    pub rebalance_moves: AtomicU64,
    /// Replicas that have moved to another shard.
    pub shard_moves: AtomicU64,
    pub(crate) stopped_leaders: AtomicU64,
    pub(crate) api_totals: ApiTotals,
}
