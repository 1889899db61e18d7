//! Chooses the cluster of a stream, and its servers there. All replicas of a stream are in one cluster.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Compression, Storage, StreamConfig};
use multiraft::NodeId;

use super::decide::Planner;
use crate::base::room::Footprint;
use crate::catalogue::{Asset, Assignment, Server};
use crate::directory::StreamEntry;
use crate::planning::location::Location;
use crate::planning::placement::{self, Candidate, Rules, Unplaced};

/// The cluster that the stream's placement names.
fn named_cluster(config: &StreamConfig) -> Option<&str> {
    config.placement.as_ref().map(|placement| placement.cluster.as_str()).filter(|name| !name.is_empty())
}

impl Planner<'_> {
    fn cluster_of(&self, node: NodeId) -> &str {
        // The view lacks a server whose admission has not committed yet.
        let admitted = self.catalogue.servers.get(node).filter(|_| !self.view.servers.contains_key(&node));
        let name = admitted.map(|server| server.profile.cluster.as_str()).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| self.view.cluster_of(node))
    }

    /// The cluster that a stream is in, or is moving to.
    pub(super) fn home(&self, asset: &Asset) -> &str {
        // The record of an offline server may be older than a change of its cluster's name.
        let node = asset.assignment.target_nodes().into_iter().min_by_key(|node| !self.view.is_online(*node));
        self.cluster_of(node.unwrap_or(self.view.node))
    }

    pub(super) fn lacks_disk(&self, config: &StreamConfig, node: NodeId) -> bool {
        config.storage == Storage::File
            && self.view.servers.get(&node).is_some_and(|server| server.disk.is_full)
    }

    pub(super) fn location(&self, server: &Server) -> Option<Location> {
        self.shared.settings.load().locations.get(&server.profile.name).map(|text| Location::parse(text))
    }

    pub(super) fn servers_in(&self, cluster: &str) -> impl Iterator<Item = &Server> {
        self.catalogue.servers.active().filter(move |server| self.cluster_of(server.node) == cluster)
    }

    fn entry(&self, asset: &Asset) -> Option<Arc<StreamEntry>> {
        self.shared.directory.entry(&asset.account)?.stream(asset.config.name.as_bytes())
    }

    /// What a new replica of the stream would take.
    pub(super) fn footprint(&self, asset: &Asset) -> Footprint {
        self.entry(asset).map(|entry| *entry.footprint.lock()).unwrap_or_default()
    }

    /// Extends `kept` to the stream's replica count, in the cluster that its placement names or else in `home`. The
    /// data of an `existing` stream has to fit on its new servers.
    pub(super) fn select(
        &self,
        existing: Option<&Asset>,
        config: &StreamConfig,
        mut kept: Vec<NodeId>,
        home: &str,
    ) -> Result<Vec<NodeId>, Unplaced> {
        // With links, an unknown cluster may be about to join.
        let may_exist = |name: &&str| self.shared.config.is_linked || self.servers_in(name).next().is_some();
        let cluster = named_cluster(config).filter(may_exist).unwrap_or(home);
        kept.retain(|node| self.cluster_of(*node) == cluster);
        let servers = self.servers_in(cluster);
        let usable =
            servers.filter(|server| kept.contains(&server.node) || !self.avoided.contains(&server.node));
        let footprint = existing.map(|asset| self.footprint(asset)).unwrap_or_default();
        let candidates = usable.map(|server| {
            let (node, load) = (server.node, self.catalogue.load(server.node));
            let live = self.view.servers.get(&node);
            let used = live.map_or(0, |live| {
                if config.storage == Storage::Memory { live.memory_used } else { live.storage_used }
            });
            let new =
                live.filter(|_| existing.is_some_and(|asset| asset.assignment.replica_on(node).is_none()));
            Candidate {
                node,
                tags: &server.profile.tags,
                location: self.location(server),
                is_online: live.is_some_and(|live| live.is_online && !live.is_leaving),
                lacks_disk: self.lacks_disk(config, node),
                available: server
                    .profile
                    .bytes_max(config.storage)
                    .saturating_sub(used.max(load.reserved(config.storage))),
                // The room includes the volume's free space, and the size of compressed files is not known.
                lacks_storage: new
                    .filter(|_| config.compression == Compression::None)
                    .is_some_and(|live| footprint.bytes > live.room.get(config.storage)),
                lacks_memory: new
                    .and_then(|live| live.memory_room)
                    .is_some_and(|room| footprint.memory_with_copies(config.storage) > room),
                load,
            }
        });
        let mut candidates: Vec<_> = candidates.collect();
        // Equally suitable servers take turns, also when each stream is deleted before the next is created.
        let turn = self.catalogue.groups_created().checked_rem(candidates.len() as u64).unwrap_or(0);
        candidates.rotate_left(turn as usize);
        let settings = self.shared.settings.load();
        let rules = Rules {
            cluster_name: cluster,
            unique_tag: settings.unique_tag.as_deref(),
            ha_assets_max: self.ha_assets_max,
        };
        placement::select(config, kept, candidates, &rules)
    }

    /// Servers in the oldest other cluster that can hold the stream, unless its placement names a cluster.
    /// Leafnodes take part only if the placement asks for a tag. The error adds each cluster's reasons to `unplaced`.
    pub(super) fn select_elsewhere(
        &self,
        existing: Option<&Asset>,
        config: &StreamConfig,
        home: &str,
        mut unplaced: Unplaced,
    ) -> Result<Vec<NodeId>, Unplaced> {
        if named_cluster(config).is_some() {
            return Err(unplaced);
        }
        let has_tags = config.placement.iter().flat_map(|own| &own.tags).any(|tag| !tag.starts_with('!'));
        let servers = &self.catalogue.servers;
        let mut tried = vec![home];
        for server in servers.electorate().into_iter().chain(servers.active().filter(|_| has_tags)) {
            let cluster = self.cluster_of(server.node);
            if !tried.contains(&cluster) {
                tried.push(cluster);
                match self.select(existing, config, Vec::new(), cluster) {
                    Ok(nodes) => return Ok(nodes),
                    Err(other) => unplaced.merge(other),
                }
            }
        }
        Err(unplaced)
    }

    /// The servers for a stream whose cluster has lost its last server.
    pub(super) fn select_refuge(&self, asset: &Asset) -> Option<Vec<NodeId>> {
        let home = self.home(asset);
        self.servers_in(home)
            .next()
            .is_none()
            .then(|| self.select_elsewhere(Some(asset), &asset.config, home, Unplaced::default()).ok())?
    }

    /// New servers for the streams that have replicas outside their cluster, as after the rescue of a move.
    pub(super) fn regroup(&self) -> Vec<(Arc<Asset>, Vec<NodeId>)> {
        if self.view.servers.values().all(|server| server.cluster == self.view.name) {
            return Vec::new();
        }
        let regroup = |asset: &Arc<Asset>| {
            let (config, nodes) = (&asset.config, asset.assignment.target_nodes());
            let home = named_cluster(config).unwrap_or_else(|| self.home(asset));
            let is_stray = |node: &NodeId| self.view.is_online(*node) && self.cluster_of(*node) != home;
            let nodes =
                nodes.iter().any(is_stray).then(|| self.select(Some(asset), config, nodes, home).ok())??;
            nodes.iter().all(|node| self.view.is_online(*node)).then(|| (Arc::clone(asset), nodes))
        };
        self.catalogue.all().filter(|asset| asset.assignment.is_settled).filter_map(regroup).collect()
    }

    /// The servers of a new stream, its first leader first. The default is the cluster of `origin`. With
    /// `may_wait`, the stream does not go elsewhere for a mere lack of servers there.
    pub(super) fn place_new(
        &self,
        config: &StreamConfig,
        origin: NodeId,
        may_wait: bool,
    ) -> Result<Vec<NodeId>, Unplaced> {
        if self.ignores_placement(config) {
            return Ok(vec![self.view.node]);
        }
        let home = self.cluster_of(origin);
        let mut nodes = match self.select(None, config, Vec::new(), home) {
            Err(unplaced) if may_wait && unplaced.lacks_servers => return Err(unplaced),
            selected => selected.or_else(|unplaced| self.select_elsewhere(None, config, home, unplaced))?,
        };
        nodes.sort_by_key(|node| {
            (!self.view.is_online(*node), self.lacks_disk(config, *node), self.catalogue.load(*node).founded)
        });
        Ok(nodes)
    }

    /// A lone JetStream server ignores placement, with routes or without, unless it names a linked cluster.
    fn ignores_placement(&self, config: &StreamConfig) -> bool {
        let is_alone = self.catalogue.servers.iter().count() <= 1;
        let is_elsewhere = named_cluster(config).is_some_and(|name| name != self.view.name);
        !self.shared.config.clustered
            || is_alone && config.num_replicas <= 1 && !(self.shared.config.is_linked && is_elsewhere)
    }

    /// The new assignment, if the update scales or moves the stream.
    pub(super) fn place_update(
        &self,
        asset: &Asset,
        config: &StreamConfig,
    ) -> Result<Option<Assignment>, ApiError> {
        if self.ignores_placement(config) {
            return Ok(None);
        }
        let (old, assignment) = (&asset.config, &asset.assignment);
        if !assignment.replicas.iter().any(|id| self.view.is_online(id.node())) {
            return Err(ErrorCode::STREAM_OFFLINE.into());
        }
        self.check_growth(asset, config)?;
        let is_scale = config.num_replicas != old.num_replicas;
        let is_move = config.placement.is_some() && config.placement != old.placement;
        let origin = assignment.requested_origin();
        let scaled_from = origin.filter(|origin| origin.num_replicas != old.num_replicas);
        if scaled_from.is_some_and(|origin| {
            (origin.num_replicas, &origin.placement) == (config.num_replicas, &config.placement)
        }) {
            return Ok(assignment.revert(|node| self.catalogue.servers.successor(node)));
        }
        // A scale may also have removed the placement.
        let is_moving = origin.map(|origin| origin.placement != old.placement && scaled_from.is_none());
        match (is_move, is_scale, is_moving) {
            (false, false, _) => return Ok(None),
            (true, true, _) => return Err(ErrorCode::STREAM_MOVE_AND_SCALE.into()),
            (_, _, Some(true)) => return Err(ErrorCode::STREAM_MOVE_IN_PROGRESS.into()),
            (true, _, Some(false)) => return Err(ErrorCode::STREAM_RECONFIGURE_IN_PROGRESS.into()),
            _ => {}
        }
        let mut kept = assignment.target_nodes();
        kept.retain(|node| {
            let server = self.catalogue.servers.get(*node).filter(|server| server.is_active());
            server.is_some_and(|server| {
                placement::matches_tags(config.placement.as_ref(), &server.profile.tags)
            })
        });
        let leader = self.entry(asset).and_then(|entry| entry.leader());
        let is_pending = |node: &NodeId| origin.is_some_and(|origin| !origin.nodes.contains(node));
        kept.sort_by_key(|node| (!self.view.is_online(*node), Some(*node) != leader, is_pending(node)));
        kept.truncate(usize::try_from(config.num_replicas).unwrap_or(1).max(1));
        let home = self.home(asset);
        let nodes = match self.select(Some(asset), config, kept, home) {
            Err(unplaced) if is_move => self.select_elsewhere(Some(asset), config, home, unplaced)?,
            selected => selected?,
        };
        let mut next = self.retarget(asset, &nodes);
        if is_move {
            // The new placement supersedes earlier requests.
            (next.vacated, next.requested_tags) = Default::default();
        }
        Ok(Some(next))
    }
}
