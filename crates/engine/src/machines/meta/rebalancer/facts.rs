//! What the meta leader knows about the servers of a cluster, and whether their state allows a move.

use multiraft::NodeId;
use std::sync::Arc;
use std::time::Duration;
use store::Timestamp;

use api::jetstream::stream::Storage;
use api::monitor::RebalanceMove;

use super::super::decide::Planner;
use super::super::presence::Presence;
use crate::base::settings::RebalanceSettings;
use crate::catalogue::{Asset, Server};
use crate::peer::cluster::ServerView;
use crate::planning::placement::{self, EXCLUDE_TAG};
use crate::planning::rebalancing::{self, Kind, Move};

/// How long all servers of a cluster have to be online before a move starts.
const ONLINE_MIN: Duration = Duration::from_secs(5);
/// How long a server that has replaced another store has to run before it gets more file streams.
const REPLACEMENT_UPTIME_MIN: Duration = Duration::from_secs(24 * 3600);

pub(in crate::machines::meta) struct Facts<'a> {
    pub(in crate::machines::meta) planner: Planner<'a>,
    pub(in crate::machines::meta) presence: &'a Presence,
    /// The monotonic time.
    pub(in crate::machines::meta) now: Duration,
    pub(in crate::machines::meta) tick: u64,
}

impl Facts<'_> {
    /// The slowest settings among the cluster's servers, or the reason why the cluster has to wait.
    pub(super) fn settings(&self, cluster: &str) -> Result<RebalanceSettings, String> {
        let mut slowest =
            RebalanceSettings { is_paused: false, interval: Duration::ZERO, rate_max: u64::MAX };
        let mut newcomer = None;
        for server in self.planner.servers_in(cluster) {
            let name = &server.profile.name;
            let live = self.live(server).ok_or_else(|| format!("server {name:?} is offline"))?;
            if live.is_leaving {
                return Err(format!("server {name:?} is shutting down"));
            }
            let offer = live
                .rebalancing
                .ok_or_else(|| format!("server {name:?} does not have rebalancing enabled"))?;
            if self.presence.online_for(server.node).is_none_or(|time| time < ONLINE_MIN) {
                newcomer = Some(name);
            }
            slowest.is_paused |= offer.settings.is_paused;
            slowest.interval = slowest.interval.max(offer.settings.interval);
            slowest.rate_max = slowest.rate_max.min(offer.settings.rate_max.max(1));
        }
        newcomer.map_or(Ok(slowest), |name| {
            Err(format!("server {name:?} has only just connected to the meta leader"))
        })
    }

    /// Whether any online server of the cluster has rebalancing paused.
    pub(super) fn is_paused(&self, cluster: &str) -> bool {
        let mut offers = self.planner.servers_in(cluster).filter_map(|server| self.live(server)?.rebalancing);
        offers.any(|offer| offer.settings.is_paused)
    }

    /// The servers that may only be running without their volumes. Their stores go away when the volumes return.
    pub(super) fn recent_replacements(&self, cluster: &str) -> Vec<NodeId> {
        let (servers, now) = (&self.planner.catalogue.servers, self.planner.shared.now().wall);
        let is_recent =
            |own: &Server| now.saturating_since(Timestamp(own.profile.started)) < REPLACEMENT_UPTIME_MIN;
        let recent =
            self.planner.servers_in(cluster).filter(|own| servers.is_replacement(own) && is_recent(own));
        recent.map(|server| server.node).collect()
    }

    pub(super) fn live(&self, server: &Server) -> Option<&ServerView> {
        self.planner.view.servers.get(&server.node).filter(|live| live.is_online)
    }

    pub(super) fn streams_in(&self, cluster: &str) -> impl Iterator<Item = &Arc<Asset>> {
        let view = &self.planner.view;
        self.planner.catalogue.all().filter(move |asset| view.cluster_of_stream(&asset.assignment) == cluster)
    }

    /// The servers among which the cluster's load is evened out, and whether replicas must be in different zones.
    pub(super) fn participants(&self, cluster: &str) -> (Vec<rebalancing::Server<'_>>, bool) {
        let planner = &self.planner;
        let takes_part = |server: &&Server| {
            let is_excluded = server.profile.tags.iter().any(|tag| tag == EXCLUDE_TAG);
            !is_excluded && !server.is_evacuated
        };
        let servers = planner.servers_in(cluster).filter(takes_part);
        let servers: Vec<_> = servers.filter_map(|server| Some((server, self.live(server)?))).collect();
        let best_disk =
            servers.iter().map(|(_, live)| live.disk).min_by_key(|disk| (disk.is_full, disk.sync_micros));
        let prefix = planner.shared.settings.load().unique_tag.clone();
        let mut participants = Vec::new();
        for (server, live) in servers {
            let (profile, load) = (&server.profile, planner.catalogue.load(server.node));
            let unreserved = |storage| profile.bytes_max(storage).saturating_sub(load.reserved(storage));
            let ha_assets_max = planner.ha_assets_max.filter(|max| *max > 0).map_or(u64::MAX, u64::from);
            participants.push(rebalancing::Server {
                node: server.node,
                tags: &profile.tags,
                location: planner.location(server),
                // The meta leader may be in another cluster, which has no zones.
                zone: match &prefix {
                    Some(prefix) => placement::zone(&profile.tags, prefix),
                    None => Some(profile.zone.as_str()).filter(|zone| !zone.is_empty()),
                },
                unlinked_accounts: &live.unlinked_accounts,
                has_bad_disk: live.disk.is_full
                    || best_disk.is_some_and(|best| live.disk.is_much_worse_than(best)),
                room: live.rebalancing.map_or([0; 2], |offer| [offer.file_room, offer.memory_room]),
                memory_room: live.memory_room.unwrap_or(u64::MAX),
                unreserved: [Storage::File, Storage::Memory].map(unreserved),
                ha_assets_room: ha_assets_max.saturating_sub(load.replicated.unsigned_abs()),
            });
        }
        let has_zones = prefix.is_some() || participants.iter().any(|server| server.zone.is_some());
        (participants, has_zones)
    }

    pub(super) fn describe(&self, asset: &Asset, planned: &Move) -> RebalanceMove {
        RebalanceMove {
            account: asset.account.to_string(),
            stream: asset.config.name.clone(),
            from: self.planner.view.server_name(planned.from).to_owned(),
            to: self.planner.view.server_name(planned.to).to_owned(),
            leader_only: planned.kind == Kind::Leader,
        }
    }
}
