//! Decides whether this server founds or leaves a cluster, and describes the conflicts that need an administrator.
//!
//! One server founds a cluster alone, and all others join it as learners. A populated store always founds, so
//! a standalone server grows into a cluster with its data. Clusters never merge, but one without streams gives
//! way to another. So does the [survivor of an ephemeral one](super::wiped_majority::gives_way).
//!
//! A gateway that announces no Myelin JetStream in this domain gets 2 s to show one. An empty leafnode that
//! may extend its hub's domain founds a cluster only once the hub turns out to have another domain or to be
//! nats-server. A replaced store gives up its routes when its replacement restarts.

use std::cmp::Reverse;

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use super::super_cluster::Links;
use crate::peer::frame::{Hello, VERSION};
use crate::planning::quorum::Reach;
use crate::storage::identity::Identity;

/// Ticks for which a server waits for peers that its routes do not name, or for a route that may be its own. Longer
/// than the interval at which the members of an existing cluster redial a lost server.
const FOUNDING_TICKS: u64 = 15;
/// Ticks after which a server without a cluster reports what it is waiting for.
const REPORT_TICKS: u64 = 2 * FOUNDING_TICKS;

pub(super) enum Step {
    Found,
    /// Leave a cluster that has no streams, for another one.
    Abandon,
    /// Record that the cluster has other members.
    NotePeers,
}

/// The facts that decide which cluster this server belongs to.
pub(super) struct Formation<'a> {
    pub(super) links: Links<'a>,
    identity: &'a Identity,
    peers: &'a Peers,
    is_populated: bool,
    /// The configured `cluster_id`.
    pinned: Option<u64>,
    is_clustered: bool,
    ticks: u64,
}

impl<'a> Formation<'a> {
    pub(super) fn new(cx: &Context, member: &'a Member, peers: &'a Peers) -> Self {
        Self {
            links: Links::new(peers, &member.identity, &member.group.catalogue, cx.ticks),
            identity: &member.identity,
            peers,
            is_populated: member.is_populated(),
            pinned: cx.shared.settings.load().cluster_id,
            is_clustered: cx.shared.config.clustered,
            ticks: cx.ticks,
        }
    }

    /// The store that should found a cluster of empty servers.
    pub(super) fn founder(&self) -> u64 {
        let deciders = self.peers.heard().filter(|peer| peer.has_say());
        deciders.map(|peer| peer.hello.profile.store).fold(self.identity.store, u64::min)
    }

    pub(super) fn next_step(&self) -> Option<Step> {
        let own = self.identity.cluster;
        if own == 0 {
            return (self.pinned.is_none() && (self.is_populated || self.may_found())).then_some(Step::Found);
        }
        let members = || self.peers.heard().filter(|peer| peer.hello.cluster == own);
        let is_dispensable = !self.is_populated && !members().any(|peer| peer.hello.is_populated);
        let has_members = members().next().is_some();
        let is_preferred = |peer: &Peer| {
            let other = &peer.hello;
            peer.has_say()
                && ![0, own].contains(&other.cluster)
                && (other.is_populated || other.pinned_cluster.is_some() || other.cluster < own)
        };
        let has_rival = match self.pinned {
            Some(id) => id != own,
            None => self.peers.heard().any(|peer| is_preferred(peer) || self.links.is_foreign_hub(peer)),
        };
        if is_dispensable && has_rival {
            return Some(Step::Abandon);
        }
        (has_members && !self.identity.has_peers).then_some(Step::NotePeers)
    }

    /// Whether another cluster with streams is reachable and takes precedence. If both served, a publish could
    /// get two acknowledgements. A hub wins against its leafnodes. Otherwise a pinned cluster wins, then the larger
    /// one, then the lower id.
    pub(super) fn is_outranked(&self, own: &Hello) -> bool {
        let rank = |cluster| {
            let all = self.peers.heard().map(|peer| &peer.hello).chain([own]);
            let mut members = Vec::from_iter(all.filter(|hello| hello.cluster == cluster));
            let has_hub = members.iter().any(|hello| !hello.profile.is_extension);
            members.retain(|hello| !has_hub || !hello.profile.is_extension);
            let is_pinned = members.iter().any(|hello| hello.pinned_cluster == Some(cluster));
            // The recorded size does not change when a server stops, so a restart does not swap the roles.
            let size = members.iter().map(|hello| hello.electorate).fold(members.len(), usize::max);
            (has_hub, is_pinned, size, Reverse(cluster))
        };
        let is_winner = |peer: &Peer| {
            peer.has_say()
                && peer.hello.is_populated
                && ![0, own.cluster].contains(&peer.hello.cluster)
                && rank(peer.hello.cluster) > rank(own.cluster)
        };
        own.is_populated && self.peers.heard().any(|peer| is_winner(peer) || self.links.is_foreign_hub(peer))
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let own = self.identity.cluster;
        let pinned = self.pinned.filter(|_| self.is_clustered);
        let mut problems: Vec<String> =
            self.peers.refusal.iter().cloned().chain(self.hub_conflict()).collect();
        if let Some(pinned) = pinned.filter(|pinned| *pinned != own && self.is_populated) {
            problems.push(format!(
                "cluster_id is {pinned:016x}, but this store has streams and belongs to cluster {own:016x}; \
                 correct or remove the option"
            ));
        }
        for routed in self.peers.routes.peers.iter().filter(|routed| !routed.speaks_frames) {
            problems.push(format!(
                "server {:?} has JetStream enabled in this domain but does not speak Myelin's replication \
                 protocol; disable JetStream on it, give it another domain, or upgrade it",
                routed.name
            ));
        }
        let expected = pinned.filter(|_| own == 0).unwrap_or(own);
        for peer in self.peers.heard() {
            let Hello { cluster, ref profile, is_populated, .. } = peer.hello;
            let (name, (lowest, highest)) = (&profile.name, profile.versions);
            if !peer.is_compatible() {
                problems.push(format!(
                    "server {name:?} speaks replication protocol versions {lowest} to {highest}, and this server \
                     version {VERSION}; upgrade the older one"
                ));
            } else if is_populated && expected != 0 && cluster != 0 && cluster != expected {
                problems.push(format!(
                    "server {name:?} has streams of cluster {cluster:016x}, and this server belongs to cluster \
                     {expected:016x}; clusters never merge, and only one serves. Start the other with its own \
                     JetStream domain, back up its streams and empty its stores"
                ));
            }
        }
        problems.extend(self.formation_problem());
        problems
    }

    fn hub_conflict(&self) -> Option<String> {
        (self.is_populated && self.peers.heard().any(|peer| self.links.is_foreign_hub(peer))).then(|| {
            "this leafnode has streams of its own and cannot extend its hub's domain, so it serves none; give \
             it its own JetStream domain, or set jetstream.extension_hint to no_extend"
                .to_owned()
        })
    }

    /// Why this server has neither founded nor joined a cluster, if that needs an administrator.
    fn formation_problem(&self) -> Option<String> {
        if self.identity.cluster != 0 || self.ticks < REPORT_TICKS {
            return None;
        }
        let routes = &self.peers.routes;
        match self.pinned {
            Some(id) if !self.is_populated && self.peers.heard().all(|peer| peer.hello.cluster != id) => {
                Some(format!(
                    "cluster_id is {id:016x}, but no server of that cluster is connected; start one or correct \
                     cluster.routes, or remove cluster_id to create a new cluster"
                ))
            }
            None if !self.has_routes() && routes.configured == 0 && routes.peers.is_empty() => Some(
                "this server has a new store, and its configured routes lead only to itself, so it cannot rule out an \
                 existing cluster; start another JetStream server, or remove cluster.routes if this is the only one"
                    .to_owned(),
            ),
            None if !self.has_routes() && self.peers.heard().all(|peer| peer.hello.cluster == 0) => {
                Some(format!(
                    "this server has a new store and reaches {} of its {} configured routes, which is too few to \
                 create a cluster or to rule out an existing one; start the other servers, or correct or \
                 remove their entries in cluster.routes",
                    routes.reached, routes.configured
                ))
            }
            None if self.peers.refusal.is_none() && !self.peers.heard().any(|peer| peer.hello.leads_meta) => {
                self.links.link_wait().or_else(|| self.peer_wait())
            }
            _ => None,
        }
    }

    /// Names a peer that keeps this server from founding a cluster.
    fn peer_wait(&self) -> Option<String> {
        let peer = self.peers.heard().find(|peer| peer.has_say() && peer.hello.lacks_connections)?;
        self.peers.heard().all(|peer| peer.hello.cluster == 0).then(|| {
            format!(
                "this server has a new store, and creates no cluster until server {:?} reaches its configured \
                 routes and gateways; start the missing servers, or correct that server's configuration",
                peer.hello.profile.name
            )
        })
    }

    fn has_routes(&self) -> bool {
        let routes = &self.peers.routes;
        let reach = Reach {
            routes: routes.configured,
            reached: routes.reached,
            own_routes: routes.own,
            peers: routes.peers.iter().filter(|peer| peer.remote_cluster.is_none()).count(),
            hears_empty_server: self.peers.heard().any(|peer| peer.hello.cluster == 0),
            has_waited: self.ticks >= FOUNDING_TICKS,
        };
        reach.is_complete()
    }

    /// Whether this server reaches enough others to rule out an existing cluster.
    pub(super) fn has_connections(&self) -> bool {
        self.has_routes() && self.links.awaited_gateway().is_none()
    }

    fn may_found(&self) -> bool {
        let agrees = |peer: &Peer| {
            let hello = &peer.hello;
            hello.cluster == 0
                && hello.pinned_cluster.is_none()
                && !hello.is_populated
                && !hello.profile.is_extension
                && hello.founder == self.identity.store
                && !hello.lacks_connections
        };
        let mut peers = self.peers.routes.peers.iter().map(|routed| self.peers.all.get(&routed.server_id));
        !self.links.is_extension
            && self.has_connections()
            && peers.all(|peer| peer.is_some_and(|peer| !peer.has_say() || agrees(peer)))
    }
}
