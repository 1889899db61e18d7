//! Founding, joining and rescuing a cluster.
//!
//! One server founds a cluster alone, and all others join it as learners. A populated store always founds, so
//! a standalone server grows into a cluster with its data. Clusters never merge, but one without streams gives
//! way to another.

use std::cmp::Reverse;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use multiraft::HardState;

use super::peers::Peer;
use super::{GROUP, Meta};
use crate::catalogue::{Catalogue, Command};
use crate::frame::{Admission, Hello};
use crate::identity::Identity;
use crate::raft_log::is_command;

/// Ticks after which a majority of the configured servers is enough to found a cluster. Longer than the
/// interval at which the members of an existing cluster redial a lost server.
const FOUNDING_TICKS: u64 = 15;
/// Ticks after which a server without a cluster reports what it is waiting for.
const REPORT_TICKS: u64 = 2 * FOUNDING_TICKS;

impl Meta {
    pub(super) fn is_populated(&self) -> bool {
        self.catalogue.is_populated()
            || !self.orphans.is_empty()
            || self.leader.as_ref().is_some_and(|leader| leader.overlay.is_populated())
    }

    /// The store that should found a cluster of empty servers.
    pub(super) fn founder(&self) -> u64 {
        let deciders = self.peers.heard().filter(|peer| Self::has_say(peer));
        deciders.map(|peer| peer.hello.profile.store).fold(self.identity.store, u64::min)
    }

    pub(super) fn form_cluster(&mut self) {
        let pinned = self.shared.settings.load().cluster_id;
        let own = self.identity.cluster;
        if own == 0 {
            if pinned.is_none() && (self.is_populated() || self.may_found()) {
                self.found();
            }
            return;
        }
        let members = || self.peers.heard().filter(|peer| peer.hello.cluster == own);
        let is_dispensable = !self.is_populated() && !members().any(|peer| peer.hello.is_populated);
        let has_members = members().next().is_some();
        let is_preferred = |peer: &Peer| {
            let other = &peer.hello;
            Self::has_say(peer)
                && ![0, own].contains(&other.cluster)
                && (other.is_populated || other.pinned_cluster.is_some() || other.cluster < own)
        };
        let has_rival = match pinned {
            Some(id) => id != own,
            None => self.peers.heard().any(|peer| is_preferred(peer) || self.is_foreign_hub(peer)),
        };
        if is_dispensable && has_rival {
            self.abandon();
        } else if has_members && !std::mem::replace(&mut self.identity.has_peers, true) {
            self.identity.has_peers = self.save_identity();
        }
    }

    /// Whether another cluster with streams is reachable and takes precedence. If both served, a publish could
    /// get two acknowledgements. A hub wins against its leafnodes. Otherwise a pinned cluster wins, then the larger
    /// one, then the lower id.
    pub(super) fn is_outranked(&self) -> bool {
        let own = self.hello();
        let rank = |cluster| {
            let all = self.peers.heard().map(|peer| &peer.hello).chain([&own]);
            let mut members = Vec::from_iter(all.filter(|hello| hello.cluster == cluster));
            let has_hub = members.iter().any(|hello| !hello.profile.is_extension);
            members.retain(|hello| !has_hub || !hello.profile.is_extension);
            let is_pinned = members.iter().any(|hello| hello.pinned_cluster == Some(cluster));
            // The recorded size does not change when a server stops, so a restart does not swap the roles.
            let size = members.iter().map(|hello| hello.electorate).fold(members.len(), usize::max);
            (has_hub, is_pinned, size, Reverse(cluster))
        };
        let is_winner = |peer: &Peer| {
            Self::has_say(peer)
                && peer.hello.is_populated
                && ![0, own.cluster].contains(&peer.hello.cluster)
                && rank(peer.hello.cluster) > rank(own.cluster)
        };
        own.is_populated && self.peers.heard().any(|peer| is_winner(peer) || self.is_foreign_hub(peer))
    }

    /// Why this server has neither founded nor joined a cluster, if that needs an administrator.
    pub(super) fn formation_problem(&self) -> Option<String> {
        if self.identity.cluster != 0 || self.ticks < REPORT_TICKS {
            return None;
        }
        let routes = &self.peers.routes;
        match self.shared.settings.load().cluster_id {
            Some(id) if !self.is_populated() && self.peers.heard().all(|peer| peer.hello.cluster != id) => {
                Some(format!(
                    "cluster_id is {id:016x}, but no server of that cluster is connected; start one or correct \
                     cluster.routes, or remove cluster_id to create a new cluster"
                ))
            }
            None if !self.has_routes() && self.peers.heard().all(|peer| peer.hello.cluster == 0) => {
                Some(format!(
                    "this server has a new store and reaches {} of its {} configured routes, which is too few to \
                 create a cluster or to rule out an existing one; start the other servers, or correct or \
                 remove their entries in cluster.routes",
                    routes.reached, routes.configured
                ))
            }
            None if self.peers.refusal.is_none() && !self.peers.heard().any(|peer| peer.hello.leads_meta) => {
                self.link_wait()
            }
            _ => None,
        }
    }

    /// Whether enough of the configured servers are connected to found a cluster.
    fn has_routes(&self) -> bool {
        let routes = &self.peers.routes;
        let has_peers = routes.peers.iter().any(|peer| peer.remote_cluster.is_none());
        let is_complete = routes.reached >= routes.configured && (routes.configured > 0 || has_peers);
        let is_majority = 2 * (routes.reached + 1) > routes.configured + 1;
        is_complete || is_majority && self.ticks >= FOUNDING_TICKS
    }

    /// Whether this server reaches enough others to rule out an existing cluster.
    pub(super) fn has_connections(&self) -> bool {
        self.has_routes() && self.awaited_gateway().is_none()
    }

    fn may_found(&self) -> bool {
        let agrees = |peer: &Peer| {
            let hello = &peer.hello;
            hello.cluster == 0
                && hello.pinned_cluster.is_none()
                && !hello.is_populated
                && !hello.profile.is_extension
                && hello.founder == self.identity.store
                && !(hello.lacks_connections && peer.remote_cluster.is_some())
        };
        let mut peers = self.peers.routes.peers.iter().map(|routed| self.peers.all.get(&routed.server_id));
        !self.is_extension()
            && self.has_connections()
            && peers.all(|peer| peer.is_some_and(|peer| !Self::has_say(peer) || agrees(peer)))
    }

    /// Makes `next` this server's identity if it can be saved.
    fn change_identity(&mut self, next: Identity) -> bool {
        let previous = std::mem::replace(&mut self.identity, next);
        let is_saved = self.save_identity();
        if !is_saved {
            self.identity = previous;
        }
        is_saved
    }

    fn found(&mut self) {
        let mut next = self.identity.clone();
        next.cluster = self.shared.host.random().max(1);
        if !self.change_identity(next) {
            return;
        }
        tracing::info!("JetStream is creating cluster {:016x}", self.identity.cluster);
        if self.unstarted.is_some() {
            self.resume();
        } else {
            self.start_alone(self.applied.term + 1);
        }
    }

    /// Leaves a cluster that has no streams, to join another.
    fn abandon(&mut self) {
        if !self.drop_catalogue() {
            return;
        }
        tracing::info!(
            "JetStream is leaving cluster {:016x}, which has no streams, for another one",
            self.identity.cluster
        );
        self.identity = Identity::standalone(self.shared.host.random(), self.identity.boot);
        self.is_recorded = false;
        self.peers.all.clear();
    }

    fn drop_catalogue(&mut self) -> bool {
        // The file may still list streams that the log has deleted.
        if self.catalogue.applied > 0 && !self.write_catalogue(&self.catalogue.encode(None)) {
            return false;
        }
        self.stop_raft();
        (self.catalogue, self.unstarted) = (Catalogue::default(), None);
        self.is_catalogue_suspect = false;
        self.reconcile_all();
        true
    }

    /// Acts on what a meta leader's heartbeat says about this server.
    pub(super) fn accept_admission(&mut self, leader: &Hello) {
        let Some(admission) = leader.echo.as_ref().and_then(|echo| echo.admission.clone()) else { return };
        // A deposed leader may still send a refusal, which no later heartbeat would withdraw.
        self.peers.refusal = admission.as_ref().err().filter(|_| self.leader.is_none()).cloned();
        let Ok(Admission { meta_replica, incarnation }) = admission else { return };
        let is_joining = self.identity.cluster == 0 && !self.is_populated();
        let is_renewed = self.identity.cluster == leader.cluster && meta_replica > self.identity.meta_replica;
        if !(is_joining || is_renewed) || incarnation != self.identity.incarnation {
            return;
        }
        // The old log is about to go, so the file has to hold everything that was acted on.
        let is_prepared = if is_joining {
            self.drop_catalogue()
        } else {
            self.write_catalogue(&self.catalogue.encode(None))
        };
        let mut next = self.identity.clone();
        (next.cluster, next.node, next.meta_replica) = (leader.cluster, meta_replica.node(), meta_replica);
        (next.is_meta_retired, next.has_peers) = (false, true);
        if is_prepared && self.change_identity(next) {
            tracing::info!(
                "JetStream is joining cluster {:016x} through server {:?}",
                leader.cluster,
                leader.profile.name
            );
            self.start_empty(HardState::default());
        }
    }

    /// Restarts the meta group from this server's log. Changes that only lost servers had are gone.
    pub(super) fn rescue(&mut self) -> Result<(), ApiError> {
        let refuse = |reason: &str| ErrorCode::CLUSTER_RESCUE.because(reason);
        self.drain_raft();
        let (status, node) = (self.raft.status(GROUP), self.identity.node);
        if status.is_some_and(|status| status.leader.is_some()) {
            return Err(refuse("a meta leader is known"));
        }
        let mut catalogue = self.catalogue.clone();
        for entry in self.raft.unapplied(GROUP).iter().filter(|entry| entry.index > self.catalogue.applied) {
            if is_command(entry) {
                catalogue.apply(Command::decode(&entry.payload).map_err(|error| refuse(&error.to_string()))?);
            }
            catalogue.applied = entry.index;
        }
        if self.identity.cluster == 0 || !catalogue.servers.is_active(node) {
            return Err(refuse("this server is not a member of the meta group"));
        }
        catalogue.apply(self.registration(&self.hello(), node, None));
        catalogue.rescue();
        let mut next = self.identity.clone();
        next.meta_replica = catalogue.servers.get(node).map(|server| server.meta_replica).unwrap_or_default();
        next.is_meta_retired = false;
        let unwritable = || refuse("the store cannot be written; see the server log");
        if !self.write_catalogue(&self.catalogue.encode(None)) || !self.change_identity(next) {
            return Err(unwritable());
        }
        self.stop_raft();
        let previous = std::mem::replace(&mut self.catalogue, catalogue);
        if !self.start_alone(status.map_or(0, |status| status.term) + 1) {
            self.catalogue = previous;
            return Err(unwritable());
        }
        self.is_catalogue_suspect = false;
        tracing::warn!("JetStream meta group was rescued: it continues from this server's catalogue");
        self.reconcile_all();
        Ok(())
    }
}
