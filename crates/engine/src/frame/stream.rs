//! Frames that the replicas of one stream exchange outside Raft.

use serde::{Deserialize, Serialize};

use crate::catalogue::ReplicaId;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StreamFrame {
    /// Asks for a snapshot. The data describes what the replica already has.
    Fetch { replica: ReplicaId, session: u64 },
    /// The data is one chunk of the snapshot. The first chunk names its place in the log.
    Chunk { session: u64, number: u64, point: Option<SnapshotPoint> },
    /// All chunks before `next` are installed.
    ChunkAck { session: u64, next: u64 },
    /// Asks for messages that are unreadable on the sender.
    RepairRequest { epoch: u32, first: u64, last: u64 },
    /// The data is those messages.
    Repair { epoch: u32 },
    /// The leader's state digest, for a follower at the same index to compare.
    Digest { epoch: u32, index: u64, digest: u64 },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotPoint {
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// An encoded `multiraft::Membership`.
    pub(crate) membership: Vec<u8>,
}
