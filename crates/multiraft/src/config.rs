//! Timing and limits of a node.

use crate::network::{Network, SlowPeer, Unlimited};
use crate::types::{NodeId, PeerId};

/// Limits of a node, per group unless stated otherwise. A single entry may exceed any byte limit.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Bytes proposed and not yet handed out as committed.
    pub inflight_bytes_max: u64,
    /// Bytes of cached entries that every follower has been sent. Unapplied entries always stay in memory.
    pub tail_bytes_max: u64,
    /// Bytes of all cached entries of the node. The groups that are awake get equal shares.
    pub cache_bytes_max: u64,
    /// Bytes of entries in one append message.
    pub append_bytes_max: u64,
    /// Unacknowledged append messages per follower.
    pub appends_max: usize,
    /// Unacknowledged bytes of entries per follower.
    pub window_bytes_max: u64,
    /// Bytes of entries in one `Committed`.
    pub committed_bytes_max: u64,
    /// Size at which a batch for one server, across all groups, is closed.
    pub batch_bytes_max: usize,
    /// Elections that the node starts per tick after a server went down.
    pub elections_per_tick: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            inflight_bytes_max: 16 << 20,
            tail_bytes_max: 1 << 20,
            cache_bytes_max: 32 << 20,
            append_bytes_max: 1 << 20,
            appends_max: 64,
            window_bytes_max: 4 << 20,
            committed_bytes_max: 4 << 20,
            batch_bytes_max: 1 << 20,
            elections_per_tick: 512,
        }
    }
}

/// Settings of a node.
#[derive(Debug, Clone, Copy)]
pub struct NodeConfig {
    /// Shortest election timeout. Each timeout is drawn between this and twice this.
    pub election_ticks: u32,
    /// Ticks between a leader's heartbeats. Below `election_ticks`.
    pub heartbeat_ticks: u32,
    /// Ticks that the owner has to hand over a leader that is being removed. Then Raft chooses a successor.
    pub handover_ticks: u32,
    /// Seeds the election timeouts. Servers may share a seed.
    pub seed: u64,
    /// Limits.
    pub limits: Limits,
}

impl NodeConfig {
    /// The defaults: an election after 10 to 20 ticks and a heartbeat every 2.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { election_ticks: 10, heartbeat_ticks: 2, handover_ticks: 0, seed, limits: Limits::default() }
    }
}

/// State that all groups of a node read.
pub(crate) struct Shared {
    pub(crate) config: NodeConfig,
    /// Servers that the owner reported down.
    pub(crate) down: Vec<NodeId>,
    pub(crate) network: Box<dyn Network>,
    /// The network's report at the last tick.
    pub(crate) slow_peers: Vec<SlowPeer>,
    /// Bytes of entries that each group may cache now.
    pub(crate) tail_bytes: u64,
    /// Discards the log lines of raft-rs; the owner logs role changes itself.
    pub(crate) logger: slog::Logger,
}

impl Shared {
    pub(crate) fn new(config: NodeConfig) -> Self {
        Self {
            config,
            down: Vec::new(),
            network: Box::new(Unlimited),
            slow_peers: Vec::new(),
            tail_bytes: config.limits.tail_bytes_max,
            logger: slog::Logger::root(slog::Discard, slog::o!()),
        }
    }

    pub(crate) fn is_down(&self, peer: PeerId) -> bool {
        self.down.contains(&peer.node())
    }

    /// The shortest election timeout of a replica that waits for `peer`.
    pub(crate) fn election_ticks(&self, peer: PeerId) -> u32 {
        self.slow_peer(peer).map_or(0, |slow| slow.election_ticks).max(self.config.election_ticks)
    }

    /// The shortest timeout of an election or a transfer in which `peer` takes part.
    pub(crate) fn vote_ticks(&self, peer: PeerId) -> u32 {
        self.election_ticks(peer).saturating_add(self.slow_peer(peer).map_or(0, |slow| slow.sync_ticks))
    }

    /// The time that `peer` needs for the two rounds of an election, if that is more than a few ticks.
    pub(crate) fn ballot_ticks(&self, peer: PeerId) -> u32 {
        self.slow_peer(peer)
            .map_or(0, |slow| slow.round_trip_ticks.saturating_mul(5).saturating_add(2 * slow.sync_ticks) / 2)
    }

    /// Ticks without a response after which a follower no longer counts towards its leader's quorum.
    pub(crate) fn response_ticks(&self, peer: PeerId) -> u32 {
        let reported = self.slow_peer(peer).map_or(0, |slow| slow.response_ticks);
        reported.max(self.election_ticks(peer).saturating_mul(2))
    }

    /// A server that is down is not waited for, however slow it was.
    fn slow_peer(&self, peer: PeerId) -> Option<&SlowPeer> {
        self.slow_peers.iter().find(|slow| slow.node == peer.node() && !self.is_down(peer))
    }
}
