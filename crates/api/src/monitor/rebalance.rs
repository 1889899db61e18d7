//! The progress of automatic rebalancing, in `meta_cluster` of `/jsz`. A Myelin extension.

use serde::{Deserialize, Serialize};

use crate::optional::is_zero;

/// The progress of rebalancing in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebalanceInfo {
    /// What the meta leader is doing.
    pub state: RebalanceState,
    /// Why it is waiting.
    #[serde(skip_serializing_if = "is_zero")]
    pub reason: String,
    /// Estimate of the replica moves and leader handovers that remain, including the current one.
    pub pending_moves: u64,
    /// Estimate of the bytes that these moves copy.
    pub pending_bytes: u64,
    /// Moves and handovers since the meta leader was elected.
    pub completed_moves: u64,
    /// The move in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<RebalanceMove>,
}

/// The state of rebalancing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebalanceState {
    /// The servers are within the tolerance, or no allowed move gets them closer to it.
    Balanced,
    /// A move is in progress, or the next one is about to start.
    Moving,
    /// The configuration has paused it.
    Paused,
    /// A condition of the cluster prevents moves. Also stands for the states of later releases.
    #[default]
    #[serde(other)]
    Waiting,
}

/// The move of one replica, or the handover of one leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebalanceMove {
    /// The stream's account.
    pub account: String,
    /// The stream's name.
    pub stream: String,
    /// Name of the server that it leaves.
    pub from: String,
    /// Name of the server that it moves to.
    pub to: String,
    /// Only the leadership moves.
    pub leader_only: bool,
}
