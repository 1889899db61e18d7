//! A meta group that cannot elect a leader, because half or more of its voters run with empty or old stores.
//!
//! The real stores may only be missing. So the group restarts by itself only if the other half is intact, which shares
//! a member with every majority. Otherwise, and with `cluster_id`, it waits for the stores or for an administrator.

use multiraft::{NodeId, PeerId};

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::catalogue::{Server, ServerState};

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
    (!names.is_empty() && 2 * names.len() >= voters.len() && !must_rescue(cx, member, peers)).then(|| {
        format!(
            "the stores of servers {} are missing, and may have the newest data; start these servers with their \
             volumes. Only if those are lost, request $JS.API.META.RESCUE, which can lose acknowledged messages",
            names.join(", ")
        )
    })
}

/// The same if voters have given up their votes, because their stores are old copies or damaged. Only a leader could
/// give them new ones.
pub(super) fn rollback_problem(cx: &Context, member: &Member, peers: &Peers) -> Option<String> {
    if member.leader.is_some() || peers.heard().any(|peer| peer.hello.leads_meta) {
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
             newest volumes. If this remains, request $JS.API.META.RESCUE, which can lose acknowledged messages",
            names.join(", ")
        )
    })
}

/// Whether such a group can restart from this server's catalogue without any loss.
pub(super) fn must_rescue(cx: &Context, member: &Member, peers: &Peers) -> bool {
    let Member { group, identity, .. } = member;
    let (view, servers) = (group.view(), &group.catalogue.servers);
    let Some(membership) = view.membership.filter(|_| view.leader().is_none()) else { return false };
    let electorate = servers.electorate();
    if cx.shared.settings.load().cluster_id.is_some()
        || group.is_catalogue_suspect
        || electorate.iter().all(|server| server.node != identity.node)
        || peers.heard().any(|peer| peer.hello.leads_meta || peer.hello.pinned_cluster.is_some())
    {
        return false;
    }
    let replaced = servers.iter().filter(|server| server.state == ServerState::Replaced);
    let mut lost = Vec::from_iter(replaced.map(|server| server.node));
    // A replica that has given up its id reports term zero.
    let mut intact = vec![identity.node];
    for server in electorate.into_iter().filter(|server| server.node != identity.node) {
        let Some(Peer { hello, .. }) = only_process(cx, peers, server) else { return false };
        if hello.profile.store == server.profile.store {
            if (hello.meta_log, server.node) > (group.log_end(), identity.node) {
                return false;
            }
            intact.extend((hello.meta_log.0 > 0).then_some(server.node));
        } else if hello.cluster == 0 && !hello.is_populated {
            lost.push(server.node);
        } else {
            return false;
        }
    }
    let has_half = |nodes: &[NodeId], voters: &[PeerId]| {
        2 * voters.iter().filter(|voter| nodes.contains(&voter.node())).count() >= voters.len()
    };
    let mut sets = [&membership.voters, &membership.outgoing].into_iter().filter(|voters| !voters.is_empty());
    sets.clone().any(|voters| has_half(&lost, voters)) && sets.all(|voters| has_half(&intact, voters))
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
