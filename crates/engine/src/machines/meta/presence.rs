//! How long each server has been online or offline, as one meta leader has seen it.
//!
//! The times start with the leadership. What a server saw before may only reflect that it was cut off itself.

use std::collections::BTreeMap;
use std::time::Duration;

use multiraft::NodeId;

use crate::peer::cluster::ClusterView;

#[derive(Default)]
pub(super) struct Presence {
    /// Whether each server is online, and since when.
    servers: BTreeMap<NodeId, (bool, Duration)>,
    now: Duration,
}

impl Presence {
    pub(super) fn observe(&mut self, view: &ClusterView, now: Duration) {
        self.now = now;
        self.servers.retain(|node, (is_online, _)| {
            view.servers.get(node).is_some_and(|server| server.is_online == *is_online)
        });
        for (node, server) in &view.servers {
            self.servers.entry(*node).or_insert((server.is_online, now));
        }
    }

    /// `None` if the server is offline or unknown.
    pub(super) fn online_for(&self, node: NodeId) -> Option<Duration> {
        self.servers.get(&node).filter(|(is_online, _)| *is_online).map(|(_, since)| self.now - *since)
    }

    /// The monotonic time at which the server went offline. `None` if it is online or unknown.
    pub(super) fn offline_since(&self, node: NodeId) -> Option<Duration> {
        self.servers.get(&node).filter(|(is_online, _)| !*is_online).map(|(_, since)| *since)
    }

    /// `None` if the server is online or unknown.
    pub(super) fn offline_for(&self, node: NodeId) -> Option<Duration> {
        self.offline_since(node).map(|since| self.now - since)
    }
}
