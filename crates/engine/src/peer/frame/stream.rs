//! Frames that the replicas of one stream exchange outside Raft.

use multiraft::NodeId;
use serde::{Deserialize, Serialize};

use crate::base::room::Footprint;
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
    /// Compares the replicas.
    Check(DigestFrame),
    /// Passes clients to the next leader.
    Handover(HandoverFrame),
    /// A stepdown request has chosen the receiver as the leader of `term`.
    Placed { term: u64 },
    /// The meta leader asks for a handover, to even out leaders.
    Rebalance {
        to: NodeId,
        #[serde(default)]
        only_if_idle: bool,
    },
    /// A direct get that a follower passes to its leader. The data is subject, reply subject and body, and `lengths`
    /// are those of the first two.
    DirectGet { lengths: [usize; 2] },
    /// The leader of a mirror says whether it answers direct gets for its origin.
    MirrorState { is_current: bool },
    /// The data is reply subjects of pull requests.
    Inboxes(InboxesFrame),
}

/// Adds to the reply subjects that a follower has from the leader of `term`, or replaces them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct InboxesFrame {
    pub(crate) term: u64,
    pub(crate) replaces: bool,
}

/// The frames that move waiting pull requests to the leader of `term`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HandoverFrame {
    /// The data is an encoded `jetstream::consumer::Handover`.
    Offer {
        term: u64,
    },
    Answer {
        term: u64,
        is_imported: bool,
    },
    /// A message that has reached the former leader since the offer.
    Relay(RelayFrame),
}

/// Describes the data of a relayed message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum RelayFrame {
    /// The lengths of subject, reply subject and headers. The body follows them.
    Pull { lengths: [usize; 3] },
    /// The tokens are the delivery count, the stream sequence and the consumer sequence. The body follows the
    /// reply subject.
    Ack {
        consumer: u64,
        tokens: [u64; 3],
        #[serde(default)]
        timestamp: u64,
        reply_length: Option<usize>,
    },
}

/// The frames of a digest check.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum DigestFrame {
    Request(Check),
    /// Without a result, the replica was past the index or could not read its data.
    Answer {
        check: Check,
        replica: ReplicaId,
        result: Option<Checked>,
    },
    /// The leader has found that this replica's copy is wrong.
    Diverged {
        replica: ReplicaId,
    },
}

/// What the replicas of a stream compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    /// The version of the digest.
    pub(crate) version: u8,
    pub(crate) epoch: u32,
    /// The log index whose state is compared.
    pub(crate) index: u64,
    /// The first sequences of the two ranges of messages.
    pub(crate) newest_from: u64,
    pub(crate) sweep_from: Option<u64>,
}

/// One replica's result of a check.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) digest: u64,
    /// Where the sweep continues. `None` at the end of the stream.
    pub(crate) sweep_next: Option<u64>,
    /// The rounds that the next check should wait, for the time that this one took.
    pub(crate) pause_rounds: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotPoint {
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// An encoded `multiraft::Membership`.
    pub(crate) membership: Vec<u8>,
    pub(crate) footprint: Footprint,
}
