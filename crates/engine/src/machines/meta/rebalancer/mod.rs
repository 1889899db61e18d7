//! The meta leader's driver of automatic rebalancing. Each cluster of a super-cluster is evened out on its own.
//!
//! The driver keeps nothing that a successor needs. A move is an ordinary assignment in the catalogue, and a new meta
//! leader waits for it and then plans from the layout that it finds.
//!
//! - An imbalance has to last for 5 s, and byte differences below 1 MiB start no move.
//! - A file stream that the loss of a store has emptied or set back is not moved, since the volume may
//!   return.
//! - A move is cancelled if its destination fills up. It finishes even if rebalancing is disabled.
//! - A request overrides a running move. Until its placement changes, a stream keeps to the tags of a move
//!   request, and avoids a server that a request took it off or cancelled its move to.

mod cluster;
mod facts;
mod history;
mod idle_leaders;
mod survey;

use std::collections::{BTreeMap, BTreeSet};

use api::monitor::RebalanceInfo;
use multiraft::NodeId;

use crate::peer::cluster::ClusterView;
use crate::peer::frame::StreamSample;
pub(super) use cluster::Action;
use cluster::ClusterDriver;
pub(super) use facts::Facts;
use idle_leaders::IdleLeaders;

#[derive(Default)]
pub(super) struct Rebalancer {
    /// The clusters in which a server has rebalancing enabled.
    clusters: BTreeMap<String, ClusterDriver>,
    /// All clusters.
    idle_leaders: BTreeMap<String, IdleLeaders>,
}

impl Rebalancer {
    pub(super) fn tick(&mut self, facts: &Facts<'_>) -> Vec<Action> {
        let servers = facts.planner.view.servers.values();
        let enabled: BTreeSet<_> =
            servers.filter(|own| own.rebalancing.is_some()).map(|own| &own.cluster).collect();
        self.clusters.retain(|name, _| enabled.contains(name));
        let mut actions = Vec::new();
        for name in enabled {
            actions.extend(self.clusters.entry(name.clone()).or_default().tick(facts, name));
        }
        let all = BTreeSet::from_iter(facts.planner.view.servers.values().map(|own| &own.cluster));
        self.idle_leaders.retain(|name, _| all.contains(name));
        for name in all {
            actions.extend(self.idle_leaders.entry(name.clone()).or_default().tick(facts, name));
        }
        actions
    }

    pub(super) fn receive(
        &mut self,
        view: &ClusterView,
        round: u64,
        leader: NodeId,
        samples: Vec<StreamSample>,
    ) {
        if let Some(cluster) = self.clusters.get_mut(view.cluster_of(leader)) {
            cluster.receive(round, leader, &samples);
        }
        if let Some(cluster) = self.idle_leaders.get_mut(view.cluster_of(leader)) {
            cluster.receive(round, leader, &samples);
        }
    }

    pub(super) fn progress(&self, cluster: &str) -> Option<&RebalanceInfo> {
        self.clusters.get(cluster).map(ClusterDriver::progress)
    }
}
