//! The owner's knowledge of the links to other servers: whether they have room, and how slow they are.

use crate::types::{GroupId, NodeId};

/// Lets a node adapt to slow links. Its answers affect only timing, never safety.
pub trait Network {
    /// Whether `group` may send an append of `bytes` to `node` in this turn. After a refusal, the owner calls
    /// [`crate::Node::resume`] when there is room. The group also asks again at every tick.
    fn admit(&self, node: NodeId, group: GroupId, bytes: u64) -> bool;

    /// Like [`Self::admit`], for an append that is sent in a later turn, because its entries have to be read first.
    fn reserve(&self, node: NodeId, group: GroupId, bytes: u64) -> bool;

    /// A lower limit than [`crate::Limits::append_bytes_max`] for the next append to `node`, if its link is congested.
    fn append_bytes_max(&self, _node: NodeId) -> Option<u64> {
        None
    }

    /// Whether the server's disk is full, so that its new replicas cannot catch up.
    fn is_full(&self, _node: NodeId) -> bool {
        false
    }

    /// The servers that need longer timeouts than [`crate::NodeConfig`] gives. Called once per tick.
    fn slow_peers(&self) -> Vec<SlowPeer>;
}

/// The timeouts for one server. A value below the node's own has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlowPeer {
    /// The server.
    pub node: NodeId,
    /// The shortest election timeout of groups that depend on this server.
    pub election_ticks: u32,
    /// Ticks without a response for which a leader still counts a follower on this server towards its quorum.
    pub response_ticks: u32,
    /// The round trip, which spaces the quick elections after a leader's failure.
    pub round_trip_ticks: u32,
    /// Added to elections and transfers, which wait for this server's disk.
    pub sync_ticks: u32,
}

/// Links that always have room and never delay a message.
pub(crate) struct Unlimited;

impl Network for Unlimited {
    fn admit(&self, _: NodeId, _: GroupId, _: u64) -> bool {
        true
    }

    fn reserve(&self, _: NodeId, _: GroupId, _: u64) -> bool {
        true
    }

    fn slow_peers(&self) -> Vec<SlowPeer> {
        Vec::new()
    }
}
