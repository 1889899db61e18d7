//! Decides whether the meta group rescues itself, after half or more of its voters have returned with empty stores.
//!
//! Those voters are gone for good, so the group can never elect a leader. Every other server has to be connected,
//! because a missing one may have the best catalogue. With `cluster_id`, an administrator decides instead.

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::catalogue::{Server, ServerState};

/// Ticks for which all servers have to be connected.
const CONNECTED_TICKS: u64 = 30;

/// Whether this server has the best catalogue of such a group.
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
    for server in electorate.into_iter().filter(|server| server.node != identity.node) {
        let Some(Peer { hello, .. }) = only_process(cx, peers, server) else { return false };
        if hello.profile.store == server.profile.store {
            if (hello.meta_log, server.node) > (group.log_end(), identity.node) {
                return false;
            }
        } else if hello.cluster == 0 && !hello.is_populated {
            lost.push(server.node);
        } else {
            return false;
        }
    }
    [&membership.voters, &membership.outgoing].into_iter().any(|voters| {
        let lost = voters.iter().filter(|voter| lost.contains(&voter.node())).count();
        lost > 0 && 2 * lost >= voters.len()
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
