//! Tells the Raft groups which servers are up.

use std::collections::BTreeMap;

use multiraft::NodeId;

use super::raft::MetaGroup;
use crate::runtime::input::{PeerEvent, ShardInput};
use crate::runtime::shared::Shared;

/// A server's boot and `stopped_leaders`, or `None` if it is down.
pub(super) type State = Option<(u64, u64)>;

#[derive(Default)]
pub(super) struct Liveness {
    /// What Raft was last told about each server.
    reported: BTreeMap<NodeId, State>,
}

impl Liveness {
    pub(super) fn report(&mut self, shared: &Shared, group: &mut MetaGroup, node: NodeId, state: State) {
        let events: &[PeerEvent] = match (self.reported.insert(node, state), state) {
            (Some(before), _) if before == state => &[],
            (_, None) => &[PeerEvent::Down],
            (Some(Some((before, _))), Some((boot, _))) if before == boot => &[PeerEvent::StoppedLeader],
            (Some(Some(_)), Some(_)) => &[PeerEvent::Down, PeerEvent::Up],
            (_, Some(_)) => &[PeerEvent::Up],
        };
        for event in events {
            event.apply(&mut group.raft, node);
            shared.mailboxes.post_to_shards(|| ShardInput::Peer(node, *event));
        }
    }
}
