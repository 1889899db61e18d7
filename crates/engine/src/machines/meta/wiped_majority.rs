//! A meta group that cannot elect a leader, because half or more of its voters run with empty or old stores.
//!
//! The real stores may only be missing. So the group restarts by itself only if the other half is intact, which shares
//! a member with every majority, if this server has [witnessed](super::last_contacts) their end, or if they cannot
//! return. Otherwise it waits for the stores or for an administrator. With `cluster_id` it always does, unless the
//! stores cannot return.

use multiraft::{NodeId, PeerId};

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::catalogue::{Catalogue, Server, ServerState};
use crate::peer::frame::Hello;

/// Ticks for which all servers have to be connected.
const CONNECTED_TICKS: u64 = 30;

/// What an administrator has to do about such a group.
pub(super) fn problem(cx: &Context, member: &Member, peers: &Peers) -> Option<String> {
    let (view, servers) = (member.group.view(), &member.group.catalogue.servers);
    let voters = &view.membership.filter(|_| view.leader().is_none())?.voters;
    let is_empty = |server: &&Server| {
        only_process(cx, peers, server).is_some_and(|peer| {
            peer.hello.profile.store != server.profile.store || server.state == ServerState::Replaced
        })
    };
    let empty = voters.iter().filter_map(|voter| servers.get(voter.node())).filter(is_empty);
    let names = Vec::from_iter(empty.map(|server| server.profile.name.as_str()));
    (!names.is_empty() && 2 * names.len() >= voters.len() && rescue_reason(cx, member, peers).is_none()).then(|| {
        format!(
            "the stores of servers {} are missing, and may have the newest data; start these servers with their \
             volumes. Only if those are lost, request $JS.API.META.RESCUE, which can lose acknowledged messages. \
             Without a system user, see `myelin request --help`",
            names.join(", ")
        )
    })
}

/// The same if voters have given up their votes, because their stores are old copies or damaged. Only a leader could
/// give them new ones.
pub(super) fn rollback_problem(cx: &Context, member: &Member, peers: &Peers) -> Option<String> {
    if member.leader.is_some() || peers.has_meta_leader(member.group.catalogue.epoch()) {
        return None;
    }
    let has_retired = |server: &Server| match only_process(cx, peers, server) {
        Some(peer) => peer.hello.retired_meta_replica.is_some(),
        None => server.node == member.identity.node && member.identity.is_meta_retired,
    };
    let is_empty = |server: &Server| {
        only_process(cx, peers, server).is_some_and(|peer| peer.hello.profile.store != server.profile.store)
    };
    let voters = member.group.catalogue.servers.electorate();
    let lost = voters.iter().filter(|server| has_retired(server) || is_empty(server));
    let names = Vec::from_iter(lost.map(|server| server.profile.name.as_str()));
    (voters.iter().any(|server| has_retired(server)) && 2 * names.len() >= voters.len()).then(|| {
        format!(
            "the stores of servers {} lack data that they had synced, and cannot vote; start all servers with their \
             newest volumes. If this remains, request $JS.API.META.RESCUE, which can lose acknowledged messages. \
             Without a system user, see `myelin request --help`",
            names.join(", ")
        )
    })
}

/// Why such a group may restart from this server's catalogue, as a line for the server log.
pub(super) fn rescue_reason(cx: &Context, member: &Member, peers: &Peers) -> Option<&'static str> {
    let (view, servers) = (member.group.view(), &member.group.catalogue.servers);
    let membership = view.membership.filter(|_| view.leader().is_none())?;
    if member.group.is_catalogue_suspect || peers.has_meta_leader(member.group.catalogue.epoch()) {
        return None;
    }
    let Stores { intact, lost } = Stores::survey(cx, member, peers)?;
    let has_half = |nodes: &[NodeId], voters: &[PeerId]| {
        2 * voters.iter().filter(|voter| nodes.contains(&voter.node())).count() >= voters.len()
    };
    let sets = [&membership.voters, &membership.outgoing].into_iter().filter(|voters| !voters.is_empty());
    if !sets.clone().any(|voters| has_half(&lost, voters)) {
        return None;
    }
    let mut others = sets.clone().flatten().map(|voter| voter.node()).filter(|node| !intact.contains(node));
    let settings = cx.shared.settings.load();
    let is_pinned =
        settings.cluster_id.is_some() || peers.heard().any(|peer| peer.hello.pinned_cluster.is_some());
    let cannot_return = |node| {
        let replacement = servers.get(node).and_then(|server| only_process(cx, peers, server));
        settings.is_ephemeral
            && lost.contains(&node)
            && replacement.is_some_and(|peer| peer.hello.is_ephemeral)
    };
    let witnessed = peers.last_contacts.witnessed(servers);
    if !is_pinned && sets.clone().all(|voters| has_half(&intact, voters)) {
        Some(
            "half of the meta group's voters have returned with empty stores; the others have the whole catalogue",
        )
    } else if others.clone().all(cannot_return) {
        Some(
            "the meta group has lost its majority with their ephemeral stores; changes that only those had are lost",
        )
    } else if !is_pinned && member.group.was_current() && others.all(|node| witnessed.contains(&node)) {
        Some(
            "most of the meta group's voters have returned with empty stores; this server was in contact until they \
             went, so only changes of their last moments may be lost",
        )
    } else {
        None
    }
}

/// The stores of the servers that may vote.
struct Stores {
    intact: Vec<NodeId>,
    /// Their servers run with empty stores, or with those that an earlier rescue has given up.
    lost: Vec<NodeId>,
}

impl Stores {
    /// `None` unless all those servers are online, and this is the one with the longest log.
    fn survey(cx: &Context, Member { group, identity, .. }: &Member, peers: &Peers) -> Option<Self> {
        let servers = &group.catalogue.servers;
        let (own, others): (Vec<_>, Vec<_>) =
            servers.electorate().into_iter().partition(|server| server.node == identity.node);
        let replaced = servers.iter().filter(|server| server.state == ServerState::Replaced);
        let mut stores =
            Self { intact: vec![own.first()?.node], lost: replaced.map(|server| server.node).collect() };
        for server in others {
            let hello = &only_process(cx, peers, server)?.hello;
            if hello.profile.store == server.profile.store {
                if (hello.meta_log, server.node) > (group.log_end(), identity.node) {
                    return None;
                }
                // A replica that has given up its id reports term zero.
                stores.intact.extend((hello.meta_log.0 > 0).then_some(server.node));
            } else if hello.cluster == 0 && !hello.is_populated || has_returned(&group.catalogue, hello) {
                stores.lost.push(server.node);
            } else {
                return None;
            }
        }
        Some(stores)
    }
}

/// Whether the sender has started again on a store that was replaced, and has missed a rescue.
fn has_returned(catalogue: &Catalogue, hello: &Hello) -> bool {
    hello.is_before(catalogue.epoch())
        && catalogue.servers.iter().any(|Server { state, profile, .. }| {
            *state == ServerState::Replaced
                && profile.store == hello.profile.store
                && profile.boot != hello.profile.boot
        })
}

/// The process that runs under a server's name in its cluster, if there is just one and it has been connected for
/// a while.
fn only_process<'a>(cx: &Context, peers: &'a Peers, server: &Server) -> Option<&'a Peer> {
    let mut named = peers.heard().filter(|peer| {
        peer.hello.profile.name == server.profile.name && !server.profile.is_elsewhere(&peer.hello.profile)
    });
    let peer = named.next().filter(|_| named.next().is_none())?;
    (peer.is_online() && peer.is_verified() && cx.ticks >= peer.first_tick + CONNECTED_TICKS).then_some(peer)
}
