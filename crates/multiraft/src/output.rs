//! A node's requests to its owner, and its reports about a group.

use bytes::Bytes;

use crate::membership::Membership;
use crate::types::{Entry, GroupId, HardState, NodeId, PeerId, Position};

/// Names one [`Output::Persist`]. Grows from one to the next within a node, whatever their groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What a member does in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Obeys a leader, or waits for one.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads, and has handed out everything that was committed before its term.
    Leader,
}

/// Something that the owner of a node has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write `hard_state`, `reset`, `entries` and `membership` in this order, sync, and call
    /// [`crate::Node::persisted`]. A group's writes must stay in order; a crash may keep any prefix of them.
    Persist {
        /// The group.
        group: GroupId,
        /// What to confirm it with.
        ticket: Ticket,
        /// To be appended, without gaps. The first may have the index of an earlier entry: then that one and all behind it are void.
        entries: Vec<Entry>,
        /// Replaces the last one. There whenever term or vote changed.
        hard_state: Option<HardState>,
        /// Discard all entries; the log continues after this position.
        reset: Option<Position>,
        /// Replaces the last one.
        membership: Option<Membership>,
    },
    /// Send these bytes to the peer: everything of this turn in one batch. They may be lost, doubled, late and out of order.
    Send {
        /// The receiver.
        node: NodeId,
        /// For [`crate::Node::step`] of the receiver.
        bytes: Bytes,
    },
    /// Apply these.
    Committed {
        /// The group.
        group: GroupId,
        /// Entries with a payload, in order. May be empty.
        entries: Vec<Entry>,
        /// Index up to which everything has been handed out with this, entries of Raft itself included. The applied index of a checkpoint made
        /// now.
        through: u64,
        /// Term of the entry at `through`.
        term: u64,
    },
    /// The role, the term or the leader changed.
    Role {
        /// The group.
        group: GroupId,
        /// What this member is now.
        role: Role,
        /// The term.
        term: u64,
        /// Who leads, if known. This server if `role` is [`Role::Leader`].
        leader: Option<PeerId>,
    },
    /// A member lags behind what is in memory: read these entries from the log and call [`crate::Node::supply_entries`], also when they could
    /// not be read. Asked once until then.
    NeedEntries {
        /// The group.
        group: GroupId,
        /// The first index wanted.
        first: u64,
        /// The last index of use. Fewer may be supplied.
        last: u64,
        /// Bytes of payloads that are of use; one entry always is.
        bytes_max: u64,
    },
    /// This replica is a joiner, is held, or is behind the start of the leader's log. Fetch a snapshot and call
    /// [`crate::Node::restore`]. Repeats until then.
    NeedSnapshot {
        /// The group.
        group: GroupId,
        /// The leader.
        from: PeerId,
    },
    /// A new membership took effect; see [`crate::Node::membership`].
    Membership {
        /// The group.
        group: GroupId,
    },
    /// All read barriers up to `token` have passed.
    ReadReady {
        /// The group.
        group: GroupId,
        /// The token given to [`crate::Node::read_barrier`].
        token: u64,
    },
    /// A replica lost entries that it had acknowledged, and must be replaced under a new id. It abstains until
    /// then. The leader and the replica both report this, repeatedly.
    Forgot {
        /// The group.
        group: GroupId,
        /// The replica.
        peer: PeerId,
    },
}

impl Output {
    /// The group this is about; none for a batch to a peer.
    #[must_use]
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Self::Send { .. } => None,
            Self::Persist { group, .. }
            | Self::Committed { group, .. }
            | Self::Role { group, .. }
            | Self::Membership { group }
            | Self::ReadReady { group, .. }
            | Self::Forgot { group, .. }
            | Self::NeedEntries { group, .. }
            | Self::NeedSnapshot { group, .. } => Some(*group),
        }
    }
}

/// How a group stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// As the last [`Output::Role`] said or will say at the next poll.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// Who leads, if known.
    pub leader: Option<PeerId>,
    /// Index of the first entry that the log has to keep.
    pub first: u64,
    /// Index of the last entry, persisted or not.
    pub last: u64,
    /// Index up to which entries are committed.
    pub commit: u64,
    /// Index up to which entries were handed out.
    pub applied: u64,
    /// Bytes of payloads proposed and not yet handed out.
    pub inflight_bytes: u64,
    /// Whether the group has stopped being ticked until something happens to it.
    pub hibernates: bool,
    /// Term of the entry at `last`.
    pub last_term: u64,
    /// This replica's vote in `term`.
    pub vote: Option<PeerId>,
    /// Whether this leader is handing over, and therefore refuses proposals.
    pub is_transferring: bool,
    /// The highest commit index known from any leader. It may exceed `last`.
    pub leader_commit: u64,
    /// Whether this replica is held, and its longer log keeps the only other voter of a set from being elected.
    pub blocks_election: bool,
}

/// A leader's view of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The member.
    pub peer: PeerId,
    /// The highest index that it has confirmed as durable in this term.
    pub matched: u64,
    /// Whether it is an old or a new voter.
    pub is_voter: bool,
    /// Whether it is waiting for a snapshot or installing one.
    pub needs_snapshot: bool,
}

/// Why a payload was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another member leads, or none.
    #[error("this peer does not lead the group; leader: {}", .leader.map_or(0, |peer| peer.0))]
    NotLeader {
        /// Who leads, if known.
        leader: Option<PeerId>,
    },
    /// Too much is in flight. Some of it is committed later, and then there is room.
    #[error("{inflight_bytes} bytes are in flight, limit {limit}")]
    Busy {
        /// Bytes in flight.
        inflight_bytes: u64,
        /// How many may be.
        limit: u64,
    },
    /// There is no such group here.
    #[error("no such group")]
    UnknownGroup,
}
