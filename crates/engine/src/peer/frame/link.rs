//! Frames that control the flow between two servers.

use multiraft::GroupId;
use serde::{Deserialize, Serialize};

/// Frames that keep their order while they wait for a link. Flows share the link equally.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Flow {
    /// The appends of a group.
    Log(GroupId),
    /// The snapshots and repairs of a group.
    Transfer(GroupId),
}

impl Flow {
    pub(crate) fn group(self) -> GroupId {
        let (Self::Log(group) | Self::Transfer(group)) = self;
        group
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LinkFrame {
    /// The data is a part of a frame.
    Fragment(Fragment),
    /// Follows bulk data on its connection, and asks for a [`Self::MarkAck`] with the same number.
    Mark(u64),
    /// A periodic mark that also describes its sender.
    Status(u64, LinkStatus),
    /// Everything that was sent before this mark has arrived or is lost.
    MarkAck(u64),
}

/// The place of a fragment in its frame.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Fragment<F = Flow> {
    pub(crate) flow: F,
    /// Tells the frames of a flow apart.
    pub(crate) frame: u64,
    pub(crate) offset: usize,
    pub(crate) total: usize,
}

/// The work that a server has for the receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LinkStatus {
    /// Frames are queued.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_backlog: bool,
    /// A shard is late in handling Raft messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_busy: bool,
    /// The groups whose snapshot or repair is queued, or waits for room in the queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) transfers: Vec<GroupId>,
}
