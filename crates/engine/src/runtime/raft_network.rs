//! Tells a Raft node which links have room, and which servers are slow.

use std::sync::Arc;
use std::time::Duration;

use multiraft::{GroupId, Network, NodeId, SlowPeer};

use crate::base::settings::ELECTION_TIMEOUT_DEFAULT;
use crate::catalogue::META_GROUP;
use crate::peer::frame::Flow;
use crate::runtime::timeouts::ticks;
use crate::runtime::transport::Transport;

/// For this long a leader waits for a follower whose server is online and reports a late shard.
const BUSY_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) struct RaftNetwork(pub(crate) Arc<Transport>);

/// The meta group does not ask for room. It is a single group, so Raft's own window bounds its appends.
impl Network for RaftNetwork {
    fn admit(&self, node: NodeId, group: GroupId, bytes: u64) -> bool {
        group == META_GROUP || self.0.admit(node, Flow::Log(group), bytes as usize)
    }

    fn reserve(&self, node: NodeId, group: GroupId, bytes: u64) -> bool {
        group == META_GROUP || self.0.reserve(node, Flow::Log(group), bytes as usize)
    }

    fn append_bytes_max(&self, node: NodeId) -> Option<u64> {
        self.0.links.frame_bytes_max(node).map(|bytes| bytes as u64)
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.0.cluster.load().servers.get(&node).is_some_and(|server| server.disk.is_full)
    }

    fn slow_peers(&self) -> Vec<SlowPeer> {
        let view = self.0.cluster.load();
        let peers = view.servers.keys().map(|node| {
            let is_busy = self.0.is_peer_busy(*node);
            SlowPeer {
                node: *node,
                election_ticks: ticks(self.0.election_timeout(*node)),
                response_ticks: if is_busy { ticks(BUSY_PATIENCE) } else { 0 },
                round_trip_ticks: self.0.links.get(*node).map_or(0, |link| ticks(link.round_trip())),
                sync_ticks: ticks(self.0.election_sync_time(*node)),
            }
        });
        let default = ticks(ELECTION_TIMEOUT_DEFAULT);
        peers
            .filter(|peer| {
                peer.election_ticks > default
                    || peer.response_ticks + peer.round_trip_ticks + peer.sync_ticks > 0
            })
            .collect()
    }
}
