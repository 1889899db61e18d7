//! The meta leader admits servers, and keeps the catalogue's record of them current.

use multiraft::NodeId;

use super::context::Context;
use super::epochs::renew_memory_streams;
use super::healing::cancel_automatic_moves;
use super::leader::Leader;
use super::peers::{Peer, Peers};
use super::raft::MetaGroup;
use super::super_cluster::Links;
use super::upgrade;
use crate::catalogue::{Command, Server, ServerState, Servers};
use crate::peer::frame::{Admission, Hello};
use crate::storage::identity::Identity;

/// A removed server that keeps running rejoins after this many nanoseconds.
const READMIT_AFTER: i64 = 300_000_000_000;
/// Active servers per cluster.
const SERVERS_MAX: usize = 200;
/// Ticks for which an ended process may look online beside its successor.
const OVERLAP_TICKS: u64 = 50;

/// The node of a server, and the node that it replaces.
type Seat = (NodeId, Option<NodeId>);

/// The facts that decide whether a peer may be a member.
pub(super) struct Admissions<'a> {
    identity: &'a Identity,
    peers: &'a Peers,
    links: Links<'a>,
}

impl<'a> Admissions<'a> {
    pub(super) fn new(cx: &Context, identity: &'a Identity, meta: &'a MetaGroup, peers: &'a Peers) -> Self {
        let links = Links::new(peers, identity, &meta.catalogue, cx.ticks);
        Self { identity, peers, links }
    }

    /// Whether a peer belongs to this cluster or may join it.
    fn is_applicant(&self, peer: &Peer) -> bool {
        let (hello, own) = (&peer.hello, self.identity.cluster);
        let may_join =
            hello.cluster == 0 && !hello.is_populated && hello.pinned_cluster.is_none_or(|id| id == own);
        peer.is_verified() && (hello.cluster == own || may_join && self.links.may_adopt(peer))
    }

    /// The seat of a peer, or why it cannot be a member.
    fn seat(&self, servers: &Servers, peer: &Peer) -> Result<Seat, String> {
        let profile = &peer.hello.profile;
        let name = &profile.name;
        if let Some(refusal) = upgrade::refusal(profile, self.peers.required_version(servers)) {
            return Err(refusal);
        }
        let is_older_twin = |other: &Peer| {
            other.hello.profile.store == profile.store
                && (other.first_tick, &other.contact.server_id) < (peer.first_tick, &peer.contact.server_id)
        };
        if profile.store == self.identity.store || self.peers.heard().any(is_older_twin) {
            return Err(
                "another process with the same store is still connected, as for a moment after a crash. If both keep \
                 running, one has a copy of the store; stop that one, and move its copy away"
                    .to_owned(),
            );
        }
        let known = servers.iter().find(|server| server.profile.store == profile.store);
        let namesake = namesake(servers, &peer.hello);
        let is_running = |store| {
            store == self.identity.store || self.peers.heard().any(|own| own.hello.profile.store == store)
        };
        // Clusters are often named by the same scheme, and one must not take over the replicas of another.
        let is_elsewhere = |server: &Server| server.is_active() && server.profile.is_elsewhere(profile);
        let is_hub_namesake =
            |server: &Server| !server.profile.is_extension && server.profile.cluster == profile.cluster;
        let is_new_leaf = known.is_none() && profile.is_extension && peer.remote_cluster.is_some();
        let replaced = known.filter(|server| server.state == ServerState::Replaced);
        let may_return = |own: &Server| match namesake {
            Some(other) => {
                !is_running(other.profile.store)
                    && !is_elsewhere(other)
                    && !self.has_overlapped(peer, own, other)
            }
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
            Ok((NodeId(servers.last_node.0 + 1), namesake.map(|server| server.node)))
        }
    }

    /// Whether the process of a replaced store has run beside its replacement, even unheard. It then does not take over
    /// when the replacement restarts.
    fn has_overlapped(&self, peer: &Peer, record: &Server, replacement: &Server) -> bool {
        let last_heard = self.peers.last_heard.get(&replacement.node);
        record.profile.boot == peer.hello.profile.boot
            || last_heard.is_some_and(|tick| *tick > peer.start_tick + OVERLAP_TICKS)
    }

    /// What the meta leader tells a peer about its membership. `servers` are the committed records.
    pub(super) fn answer(&self, servers: &Servers, peer: &Peer) -> Option<Result<Admission, String>> {
        if !self.is_applicant(peer) {
            return None;
        }
        let record = |(node, _)| servers.get(node).filter(|server| server.state != ServerState::Replaced);
        let server = self.seat(servers, peer).map(record).transpose()?;
        Some(server.map(|server| Admission {
            meta_replica: server.meta_replica,
            incarnation: server.profile.incarnation,
        }))
    }
}

/// Brings the records of this server, whose heartbeat is `own`, and of its peers up to date.
pub(super) fn admit_servers(
    leader: &mut Leader,
    cx: &Context,
    meta: &mut MetaGroup,
    identity: &Identity,
    peers: &Peers,
    own: &Hello,
) {
    // A returning store can be elected with its own replacement in its log, and then commits that.
    let servers = &leader.overlay().servers;
    let replacement = namesake(servers, own).filter(|_| servers.is_replaced(identity.node));
    let seat = (identity.node, replacement.map(|server| server.node));
    register(leader, cx, meta, own, seat);
    for peer in peers.all.values().filter(|peer| peer.is_online()) {
        let admissions = Admissions::new(cx, identity, meta, peers);
        if admissions.is_applicant(peer)
            && let Ok(seat @ (_, replaces)) = admissions.seat(&leader.overlay().servers, peer)
            // A process that has just ended still looks online, and must not replace its successor.
            && replaces.is_none_or(|old| peer.greeted_at == cx.now.monotonic && has_quorum_without(leader, meta, old))
        {
            register(leader, cx, meta, &peer.hello, seat);
        }
    }
}

/// The member that has the name of this heartbeat's server, and another store.
fn namesake<'a>(servers: &'a Servers, hello: &Hello) -> Option<&'a Server> {
    let mut members = servers.iter().filter(|server| server.state != ServerState::Replaced);
    members.find(|own| own.profile.name == hello.profile.name && own.profile.store != hello.profile.store)
}

/// A replacement that is proposed without a quorum commits when the replaced store returns, and takes the vote that
/// the meta group needs.
fn has_quorum_without(leader: &Leader, meta: &MetaGroup, old: NodeId) -> bool {
    let can_vote = |node| {
        node != old
            && !leader.overlay().servers.is_replaced(node)
            && leader.presence.offline_for(node).is_none()
    };
    let mut sets = meta.view().membership.into_iter().flat_map(|own| [&own.voters, &own.outgoing]);
    sets.all(|set| {
        set.is_empty() || 2 * set.iter().filter(|voter| can_vote(voter.node())).count() > set.len()
    })
}

fn register(leader: &mut Leader, cx: &Context, meta: &mut MetaGroup, hello: &Hello, (node, replaces): Seat) {
    let known = leader.overlay().servers.get(node);
    if known.is_some_and(|server| server.state == ServerState::Replaced) {
        return take_back(leader, meta, hello, (node, replaces));
    }
    let command = match known.filter(|server| server.profile == hello.profile) {
        None => {
            if known.is_some_and(|server| server.profile.boot != hello.profile.boot) {
                renew_memory_streams(leader, meta, node);
            }
            if let Some(old) = replaces {
                cancel_automatic_moves(leader, meta, old);
                tracing::warn!("JetStream: server {:?} has returned with an empty store", hello.profile.name);
            }
            registration(hello, (node, replaces))
        }
        Some(server) if hello.retired_meta_replica == Some(server.meta_replica) => {
            Command::ReplaceMetaReplica { node }
        }
        Some(server) => match server.state {
            ServerState::Removed(at) if cx.now.wall.0.saturating_sub(at) > READMIT_AFTER => {
                Command::ReadmitServer { node }
            }
            _ => return,
        },
    };
    leader.propose(meta, command);
}

/// Gives a replaced store the replicas of its replacement, under new ids. Its unreplicated streams then start
/// a new epoch from its own copies. The record becomes active last, so an interrupted attempt is repeated.
fn take_back(leader: &mut Leader, meta: &mut MetaGroup, hello: &Hello, (node, replaces): Seat) {
    tracing::warn!("JetStream: server {:?} has returned with an earlier store", hello.profile.name);
    let registration = registration(hello, (node, replaces));
    for command in [registration, Command::ReplaceMetaReplica { node }, Command::ReadmitServer { node }] {
        leader.propose(meta, command);
    }
}

pub(super) fn registration(hello: &Hello, (node, replaces): Seat) -> Command {
    Command::Register {
        node,
        profile: Box::new(hello.profile.clone()),
        amnesia: hello.amnesia.clone(),
        replaces,
        lineage: hello.lineage.clone(),
    }
}
