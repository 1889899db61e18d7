//! Decides how replicas leave a server on request.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::StreamConfig;
use multiraft::NodeId;

use super::decide::{Decision, Evacuation, Planner, assign};
use crate::catalogue::{Asset, Assignment, Rescue};

/// A stream keeps this many replicas, even on an evacuated server.
const COPIES_MIN: usize = 2;

/// The stream's target without `node`.
fn others(asset: &Asset, node: NodeId) -> Vec<NodeId> {
    asset.assignment.target_nodes().into_iter().filter(|own| *own != node).collect()
}

impl Planner<'_> {
    pub(super) fn evacuate_server(mut self, name: &str, is_temporary: bool) -> Result<Decision, ApiError> {
        let node = self.active_server(name)?;
        self.avoided.push(node);
        // Each move counts towards the load that the next one sees.
        let mut scratch = self.catalogue.clone();
        let mut commands = Vec::new();
        for asset in self.catalogue.all().filter(|asset| asset.assignment.removable_nodes().contains(&node)) {
            let planner = Planner {
                catalogue: &scratch,
                view: Arc::clone(&self.view),
                avoided: [&self.avoided[..], &asset.assignment.evacuated].concat(),
                ha_assets_max: None,
                ..self
            };
            let moved = planner.move_off(asset, &asset.config, node);
            match moved.or_else(|error| planner.shrink(asset, node).ok_or(error)) {
                Ok(next) => {
                    let command = assign(asset, next);
                    scratch.apply(command.clone());
                    commands.push(command);
                }
                Err(error) => tracing::warn!(
                    "JetStream stream '{} > {}' stays on the evacuated server {name:?}: {error}",
                    asset.account,
                    asset.config.name
                ),
            }
        }
        Ok(Decision { commands, evacuated: Some(Evacuation { node, is_temporary }), ..Decision::default() })
    }

    /// Gives up the replica on `node` without a replacement. Not while another server is offline: that one may be
    /// the replacement, or be needed for the smaller quorum.
    fn shrink(&self, asset: &Asset, node: NodeId) -> Option<Assignment> {
        let (kept, mut servers) = (others(asset, node), self.servers_in(self.home(asset)));
        let are_online = servers.all(|server| server.node == node || self.view.is_online(server.node));
        (kept.len() >= COPIES_MIN && are_online).then(|| {
            let mut next = self.retarget(asset, &kept);
            next.evacuated.push(node);
            next
        })
    }

    /// Replaces the replica on `node`, which must be in `avoided`, with one on an online server.
    pub(super) fn move_off(
        &self,
        asset: &Asset,
        config: &StreamConfig,
        node: NodeId,
    ) -> Result<Assignment, ApiError> {
        let kept = others(asset, node);
        let nodes = self.select(Some(asset), config, kept.clone(), self.home(asset))?;
        if !nodes.iter().all(|node| kept.contains(node) || self.view.is_online(*node)) {
            return Err(ErrorCode::CLUSTER_NO_PEERS.because("no suitable peers for placement, peer offline"));
        }
        Ok(self.retarget(asset, &nodes))
    }

    pub(super) fn evacuate_peer(&mut self, asset: &Arc<Asset>, peer: &str) -> Result<Decision, ApiError> {
        let node = self.server(peer).map(|server| server.node);
        let node = node
            .filter(|node| asset.assignment.removable_nodes().contains(node))
            .ok_or(ErrorCode::CLUSTER_PEER_NOT_MEMBER)?;
        Ok(Decision::of(asset, assign(asset, self.replace_peer(asset, node)?)))
    }

    /// A stream without a quorum starts a new epoch once its last offline replica has been removed.
    pub(super) fn remove_peer(&mut self, asset: &Arc<Asset>, peer: &str) -> Result<Decision, ApiError> {
        let old = &asset.assignment;
        let is_lost = |node: &NodeId| {
            old.replica_on(*node).is_some() && !self.view.is_online(*node) && self.view.has_only_minority(old)
        };
        let Some(node) = self.server(peer).map(|server| server.node).filter(is_lost) else {
            return self.evacuate_peer(asset, peer);
        };
        let target = old.target_nodes();
        let mut next = match target.contains(&node) {
            true => self.replace_peer(asset, node)?,
            false => self.retarget(asset, &target),
        };
        next.replicas.retain(|id| id.node() != node);
        if next.rescue == Rescue::No {
            next.rescue = Rescue::IfMajorityLost;
        }
        Ok(Decision::of(asset, assign(asset, next)))
    }

    fn replace_peer(&mut self, asset: &Asset, node: NodeId) -> Result<Assignment, ErrorCode> {
        self.avoided.push(node);
        self.ha_assets_max = None;
        let next = self.move_off(asset, &asset.config, node).map_err(|_| ErrorCode::PEER_REMAP)?;
        Ok(self.vacate(next, node))
    }
}
