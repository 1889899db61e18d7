//! Identifiers and the records of a Raft log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Bytes counted for an entry in addition to its payload.
pub(crate) const ENTRY_OVERHEAD: u64 = 64;

const _: () = assert!(ENTRY_OVERHEAD >= size_of::<Entry>() as u64);

/// A server's number within its cluster. Never reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u32);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A replica of one group. Never zero and never reused: a replica that lost state returns under a new id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub u64);

impl PeerId {
    /// The replica with this serial number on `node`.
    #[must_use]
    pub const fn new(node: NodeId, serial: u32) -> Self {
        Self((serial as u64) << 32 | node.0 as u64)
    }

    /// The server that hosts the replica.
    #[must_use]
    pub const fn node(self) -> NodeId {
        NodeId(self.0 as u32)
    }

    /// Distinguishes successive replicas on one server.
    #[must_use]
    pub const fn serial(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// A Raft group. The number is the same on every member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(pub u64);

/// Sixteen hexadecimal digits, as in the names of files.
impl std::fmt::Display for GroupId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A position in a Raft log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// Starts at 1; 0 is the position before the first entry.
    pub index: u64,
    /// Term of the entry at `index`; 0 at index 0.
    pub term: u64,
}

/// One entry of a Raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// Starts at 1, without gaps.
    pub index: u64,
    /// Term of the leader that appended it.
    pub term: u64,
    /// The proposal. Empty in a new leader's first entry, which is persisted but not handed out.
    pub payload: Bytes,
    /// The payload is an encoded [`crate::Membership`]. Such an entry is persisted but not handed out.
    pub is_membership: bool,
}

impl Entry {
    /// Bytes counted against limits.
    pub(crate) fn cost(&self) -> u64 {
        self.payload.len() as u64 + ENTRY_OVERHEAD
    }

    /// Whether the entry is for the owner's state machine.
    pub(crate) fn is_command(&self) -> bool {
        !self.is_membership && !self.payload.is_empty()
    }
}

/// The term and vote that a replica must not forget.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HardState {
    /// The highest term the replica has seen.
    pub term: u64,
    /// Its vote in that term.
    pub vote: Option<PeerId>,
    /// A lower bound of the commit index. It covers only entries of earlier writes.
    pub commit: u64,
}
