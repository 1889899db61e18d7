//! The state of a shard's snapshot transfers. `catch_up` drives the receiving side, `snapshot_source` the other.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use jetstream::stream::transfer::Export;
use multiraft::{GroupId, NodeId};

use crate::base::room::Footprint;
use crate::catalogue::ReplicaId;
use crate::peer::frame::SnapshotPoint;
use crate::runtime::reservations::Reservation;

/// Unacknowledged chunks per session.
pub(crate) const WINDOW_CHUNKS: u64 = 8;

/// The snapshots that the shard receives.
#[derive(Default)]
pub(crate) struct CatchUps {
    pub(crate) sessions: BTreeMap<GroupId, CatchUp>,
    /// Groups that wait for a session, and the leader of each.
    pub(crate) queue: VecDeque<GroupId>,
    pub(crate) leaders: BTreeMap<GroupId, NodeId>,
    /// For each group, the sessions in a row that were given up for lack of progress.
    pub(crate) stalls: BTreeMap<GroupId, u32>,
    /// The groups whose last snapshot did not fit, with its size and the monotonic time of that attempt.
    pub(crate) without_room: BTreeMap<GroupId, (Footprint, Duration)>,
}

pub(crate) struct CatchUp {
    pub(crate) id: u64,
    pub(crate) leader: NodeId,
    pub(crate) point: Option<SnapshotPoint>,
    /// Present once the point is known.
    pub(crate) reservation: Option<Reservation>,
    /// The next chunk to install.
    pub(crate) next: u64,
    /// Chunks that arrived early, at most one window.
    pub(crate) received: BTreeMap<u64, Bytes>,
    /// All chunks are installed, and the checkpoint is running.
    pub(crate) is_complete: bool,
    /// The leader has been asked for the snapshot.
    pub(crate) is_requested: bool,
    /// Ticks since the session last made progress or had a reason to wait.
    pub(crate) idle_ticks: u32,
    /// Ticks for which it has waited for this server's disk.
    pub(crate) disk_ticks: u32,
}

impl CatchUps {
    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.sessions.contains_key(&group) || self.leaders.contains_key(&group)
    }

    pub(crate) fn cancel(&mut self, group: GroupId) {
        self.sessions.remove(&group);
        self.leaders.remove(&group);
        self.stalls.remove(&group);
        self.without_room.remove(&group);
    }
}

/// The snapshots that the shard sends: at most one per group and peer.
#[derive(Default)]
pub(crate) struct Exports {
    pub(crate) sending: BTreeMap<(GroupId, NodeId), Sending>,
    /// The index and the idle ticks of each session. They outlive it, while the receiver checkpoints.
    pub(crate) pins: BTreeMap<(GroupId, NodeId), (u64, u32)>,
    /// The latest request of each peer whose stream is in the middle of a long command.
    pub(crate) waiting: BTreeMap<(GroupId, NodeId), Fetch>,
}

/// A request for a snapshot.
pub(crate) struct Fetch {
    pub(crate) to: ReplicaId,
    pub(crate) id: u64,
    /// What the receiver already has.
    pub(crate) basis: Bytes,
}

pub(crate) struct Sending {
    pub(crate) id: u64,
    /// Identifies the pinned state. A repeated request can pin another one under the same id.
    pub(crate) pin: u64,
    /// `None` while a reader thread has it.
    pub(crate) export: Option<Export>,
    /// Sent with the first chunk.
    pub(crate) point: Option<SnapshotPoint>,
    /// Has been read, and waits for room on the link.
    pub(crate) next: Option<Next>,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
}

pub(crate) enum Next {
    Chunk(Bytes),
    End,
}

impl Exports {
    pub(crate) fn is_empty(&self) -> bool {
        self.pins.is_empty()
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.pins.keys().chain(self.sending.keys()).chain(self.waiting.keys()).any(|(own, _)| *own == group)
    }

    /// The indexes after which receivers will need the group's log.
    pub(crate) fn pinned(&self, group: GroupId) -> impl Iterator<Item = u64> {
        self.pins.range((group, NodeId(0))..=(group, NodeId(u32::MAX))).map(|(_, (index, _))| *index)
    }

    pub(crate) fn cancel(&mut self, group: GroupId) {
        self.sending.retain(|(own, _), _| *own != group);
        self.waiting.retain(|(own, _), _| *own != group);
    }
}
