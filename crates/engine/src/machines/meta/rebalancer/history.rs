//! The moves that are not tried again for a while.
//!
//! The planner cannot cycle while sizes stay the same. This also covers streams that fill and drain, and leaders that
//! hand the leadership back.

use std::collections::BTreeMap;
use std::time::Duration;

use multiraft::{GroupId, NodeId};

use crate::planning::rebalancing::Kind;

const BAN_TIME: Duration = Duration::from_secs(3600);

/// Each move adds at most two entries, so the interval between moves bounds the size.
#[derive(Default)]
pub(super) struct History(BTreeMap<(GroupId, Kind, NodeId), Duration>);

impl History {
    /// Keeps a replica or the leadership of the stream from moving to `node`.
    pub(super) fn ban(&mut self, group: GroupId, kind: Kind, node: NodeId, now: Duration) {
        self.0.insert((group, kind, node), now + BAN_TIME);
    }

    pub(super) fn banned(&self, group: GroupId, kind: Kind) -> Vec<NodeId> {
        self.0
            .range((group, kind, NodeId(0))..=(group, kind, NodeId(u32::MAX)))
            .map(|((.., node), _)| *node)
            .collect()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, until| *until > now);
    }

    /// A server that has restarted needs its leaderships again.
    pub(super) fn forget_handovers(&mut self) {
        self.0.retain(|(_, kind, _), _| *kind != Kind::Leader);
    }
}
