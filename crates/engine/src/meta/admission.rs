//! The meta leader admits servers, and keeps the catalogue's record of them current.

use super::Meta;
use super::peers::Peer;
use crate::catalogue::{Amnesia, Command, FORK_VERSION, Node, Server, ServerState, Servers};
use crate::frame::{Admission, Hello};

/// A removed server that keeps running rejoins after this many nanoseconds.
const READMIT_AFTER: i64 = 300_000_000_000;
/// Active servers per cluster.
const SERVERS_MAX: usize = 200;
/// Ticks for which an ended process may look online beside its successor.
const OVERLAP_TICKS: u64 = 50;

impl Meta {
    /// Whether a peer belongs to this cluster or may join it.
    fn is_applicant(&self, peer: &Peer) -> bool {
        let (hello, own) = (&peer.hello, self.identity.cluster);
        let may_join =
            hello.cluster == 0 && !hello.is_populated && hello.pinned_cluster.is_none_or(|id| id == own);
        peer.is_verified() && (hello.cluster == own || may_join && self.may_adopt(peer))
    }

    /// The node of a server and the node that it replaces, or why it cannot be a member.
    fn seat(&self, servers: &Servers, peer: &Peer) -> Result<(Node, Option<Node>), String> {
        let profile = &peer.hello.profile;
        let name = &profile.name;
        let is_older_twin = |other: &Peer| {
            other.hello.profile.store == profile.store
                && (other.first_tick, &other.contact.server_id) < (peer.first_tick, &peer.contact.server_id)
        };
        if profile.store == self.identity.store || self.peers.heard().any(is_older_twin) {
            return Err(
                "another running server has a copy of the same store; start this one with an empty store"
                    .to_owned(),
            );
        }
        let mut members = servers.iter().filter(|server| server.state != ServerState::Replaced);
        let known = servers.iter().find(|server| server.profile.store == profile.store);
        let namesake =
            members.find(|server| server.profile.name == *name && server.profile.store != profile.store);
        let is_running = |store| {
            store == self.identity.store || self.peers.heard().any(|own| own.hello.profile.store == store)
        };
        // Clusters are often named by the same scheme, and one must not take over the replicas of another.
        let is_elsewhere = |server: &Server| {
            let names = [&server.profile.cluster, &profile.cluster];
            let has_other_name = names[0] != names[1] && names.iter().all(|name| !name.is_empty());
            server.is_active() && (has_other_name || server.profile.is_extension != profile.is_extension)
        };
        let is_hub_namesake =
            |server: &Server| !server.profile.is_extension && server.profile.cluster == profile.cluster;
        let is_new_leaf = known.is_none() && profile.is_extension && peer.remote_cluster.is_some();
        let outdated = self.outdated_server().filter(|_| known.is_none() && peer.remote_cluster.is_some());
        let replaced = known.filter(|server| server.state == ServerState::Replaced);
        // A store that has run beside its replacement does not take over when that restarts.
        let has_overlapped = |server: &Server| {
            self.peers
                .last_heard
                .get(&server.node)
                .is_some_and(|tick| *tick > peer.first_tick + OVERLAP_TICKS)
        };
        let may_return = |own: &Server| match namesake {
            Some(other) => !is_running(other.profile.store) && !is_elsewhere(other) && !has_overlapped(other),
            // An earlier leader has begun to take it back.
            None => own.profile.boot == profile.boot,
        };
        if let Some(server) = replaced.filter(|server| may_return(server)) {
            Ok((server.node, namesake.map(|server| server.node)))
        } else if replaced.is_some() && namesake.is_some() {
            Err(format!(
                "another store has replaced this one as server {name:?}; to return to this one, stop that server \
                 and then restart this one. Otherwise move this store away and start with an empty one"
            ))
        } else if replaced.is_some() || known.is_none() && peer.hello.cluster != 0 {
            Err("the cluster has replaced or forgotten this store; move it away and start with an empty one"
                .to_owned())
        } else if let Some(Server { profile, .. }) = outdated {
            Err(format!("server {:?} does not support super-clusters; upgrade or remove it", profile.name))
        } else if is_new_leaf && servers.active().any(is_hub_namesake) {
            Err(format!("another cluster is named {:?}; give each cluster its own name", profile.cluster))
        } else if namesake
            .is_some_and(|own| known.is_some() || is_running(own.profile.store) || is_elsewhere(own))
        {
            Err(format!("another server is named {name:?}; give each server its own server_name"))
        } else if let Some(server) = known {
            Ok((server.node, None))
        } else if namesake.is_none() && servers.active().count() >= SERVERS_MAX {
            Err(format!("the cluster has reached its limit of {SERVERS_MAX} JetStream servers"))
        } else {
            Ok((servers.last_node + 1, namesake.map(|server| server.node)))
        }
    }

    /// What the meta leader tells a peer about its membership. Only committed records count.
    pub(super) fn admission(&self, peer: &Peer) -> Option<Result<Admission, String>> {
        self.leader.as_ref().filter(|_| self.is_applicant(peer))?;
        let servers = &self.catalogue.servers;
        let record = |(node, _)| servers.get(node).filter(|server| server.state != ServerState::Replaced);
        let server = self.seat(servers, peer).map(record).transpose()?;
        Some(server.map(|server| Admission {
            meta_replica: server.meta_replica,
            incarnation: server.profile.incarnation,
        }))
    }

    pub(super) fn admit_servers(&mut self) {
        if self.leader.is_none() {
            return;
        }
        self.register(&self.hello(), self.identity.node, None);
        for id in self.peers.all.keys().cloned().collect::<Vec<_>>() {
            let (Some(leader), peer) = (&self.leader, &self.peers.all[&id]) else { return };
            if peer.is_online()
                && self.is_applicant(peer)
                && let Ok((node, replaces)) = self.seat(&leader.overlay.servers, peer)
                // A process that has just ended still looks online, and must not replace its successor.
                && (replaces.is_none() || peer.greeted_at == self.now.monotonic)
            {
                self.register(&peer.hello.clone(), node, replaces);
            }
        }
    }

    fn register(&mut self, hello: &Hello, node: Node, replaces: Option<Node>) {
        let Some(leader) = &self.leader else { return };
        let known = leader.overlay.servers.get(node);
        if known.is_some_and(|server| server.state == ServerState::Replaced) {
            return self.take_back(hello, node, replaces);
        }
        let command = match known.filter(|server| server.profile == hello.profile) {
            None => {
                if known.is_some_and(|server| server.profile.boot != hello.profile.boot) {
                    self.renew_memory_streams(node);
                }
                if replaces.is_some() {
                    tracing::warn!(
                        "JetStream: server {:?} has returned with an empty store",
                        hello.profile.name
                    );
                }
                self.registration(hello, node, replaces)
            }
            Some(server) if hello.retired_meta_replica == Some(server.meta_replica) => {
                Command::ReplaceMetaReplica { node }
            }
            Some(server) => match server.state {
                ServerState::Removed(at) if self.now.wall.0.saturating_sub(at) > READMIT_AFTER => {
                    Command::ReadmitServer { node }
                }
                _ => return,
            },
        };
        self.propose(command);
    }

    /// Gives a replaced store the replicas of its replacement, under new ids. Its unreplicated streams then start
    /// a new epoch from its own copies. The record becomes active last, so an interrupted attempt is repeated.
    fn take_back(&mut self, hello: &Hello, node: Node, replaces: Option<Node>) {
        tracing::warn!("JetStream: server {:?} has returned with an earlier store", hello.profile.name);
        let registration = self.registration(hello, node, replaces);
        for command in [registration, Command::ReplaceMetaReplica { node }, Command::ReadmitServer { node }] {
            self.propose(command);
        }
    }

    pub(super) fn registration(&self, hello: &Hello, node: Node, replaces: Option<Node>) -> Command {
        let is_forked = hello.amnesia.is_forked && self.server_below(FORK_VERSION).is_none();
        Command::Register {
            node,
            profile: Box::new(hello.profile.clone()),
            amnesia: Amnesia { is_forked, ..hello.amnesia.clone() },
            replaces,
            lineage: hello.lineage.clone(),
        }
    }
}
