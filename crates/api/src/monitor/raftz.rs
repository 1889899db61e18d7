//! `/raftz`: the Raft groups of one server.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::jetstream::stream::StreamState;
use crate::optional::is_zero;
use crate::query::Query;
use crate::time::Time;

/// Groups by account and group name.
pub type Raftz = BTreeMap<String, BTreeMap<String, RaftzGroup>>;

/// This server's replica of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftzGroup {
    /// Peer ID of this server.
    pub id: String,
    /// `LEADER`, `FOLLOWER`, `CANDIDATE` or `CLOSED`.
    pub state: String,
    /// Number of replicas.
    pub size: usize,
    /// Votes needed to commit.
    pub quorum_needed: usize,
    /// Commit index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Whether the replica is behind its leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub catching_up: bool,
    /// Peer ID of the leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub leader: String,
    /// When this server became the leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub leader_since: Option<Time>,
    /// Whether the group has had a leader.
    pub ever_had_leader: bool,
    /// Current term.
    pub term: u64,
    /// Peer ID that this replica voted for in the current term.
    #[serde(skip_serializing_if = "is_zero")]
    pub voted_for: String,
    /// Term of the last log entry.
    pub pterm: u64,
    /// Index of the last log entry.
    pub pindex: u64,
    /// Whether the group's traffic belongs to the system account.
    pub system_account: bool,
    /// The name of that account.
    #[serde(skip_serializing_if = "is_zero")]
    pub traffic_account: String,
    /// Index range and size of the Raft log.
    pub wal: StreamState,
    /// The other replicas by peer ID.
    pub peers: BTreeMap<String, RaftzPeer>,
}

/// Another replica of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftzPeer {
    /// Server name.
    pub name: String,
    /// Whether its membership is committed.
    pub known: bool,
    /// Highest committed index that it has. Only the leader reports it.
    #[serde(skip_serializing_if = "is_zero")]
    pub last_replicated_index: u64,
    /// Time since its server was last heard from.
    #[serde(skip_serializing_if = "is_zero")]
    pub last_seen: String,
}

/// Filters of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftzOptions {
    /// The account. Empty means the system account, which holds the meta group.
    pub account: String,
    /// The group name. Empty means all.
    pub group: String,
}

impl RaftzOptions {
    /// Reads the options from a query.
    pub fn from_query(query: &Query<'_>) -> Self {
        Self { account: query.text("acc").to_owned(), group: query.text("group").to_owned() }
    }
}
