//! Stops a server whose catalogue a rescue has left behind.
//!
//! The servers that a rescue has given up may return together. They are still a majority of the old groups, and the
//! rescued side may have no leader that could tell them otherwise. So every heartbeat names its sender's epoch, and a
//! server that has heard of a later one serves nothing: the cluster would set aside whatever it acknowledged.

use std::collections::BTreeMap;

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::catalogue::Server;

/// Ticks for which a server waits to hear every other one, once its recovery lets it open routes.
const LISTENING_TICKS: u64 = 15;

/// What the other servers of this cluster have said about their epochs.
#[derive(Default)]
pub(super) struct HeardEpochs {
    /// The last epoch of each server that was ahead of this one, by name. It outlasts the routes, which a server closes
    /// to a replaced store.
    later: BTreeMap<String, u32>,
    /// The tick at which the routes could open.
    listens_since: Option<u64>,
    /// Since its start, this server has heard every other one or has waited long enough.
    has_listened: bool,
}

impl HeardEpochs {
    pub(super) fn hear(&mut self, member: &Member, peer: &Peer) {
        let name = &peer.hello.profile.name;
        let is_comparable = peer.has_say() && peer.hello.cluster == member.identity.cluster;
        match peer.hello.epoch.filter(|epoch| is_comparable && *epoch > member.group.catalogue.epoch()) {
            Some(epoch) => _ = self.later.insert(name.clone(), epoch),
            None => _ = self.later.remove(name),
        }
    }

    /// Forgets the servers that are no longer heard, because this one has taken a place in a new epoch.
    pub(super) fn reset(&mut self, member: &Member, peers: &Peers) {
        self.later.clear();
        peers.heard().for_each(|peer| self.hear(member, peer));
    }

    /// A server with a later epoch than this one's catalogue.
    pub(super) fn later_server(&self, member: &Member) -> Option<&str> {
        let own = member.group.catalogue.epoch();
        self.later.iter().find(|(_, epoch)| **epoch > own).map(|(name, _)| name.as_str())
    }

    /// Ends the wait after a start, if it is time.
    pub(super) fn listen(&mut self, cx: &Context, member: &Member, peers: &Peers) {
        self.listens_since = self.listens_since.or_else(|| cx.shared.health.is_serving().then_some(cx.ticks));
        let is_heard = |server: &Server| {
            server.node == member.identity.node
                || peers.heard().any(|peer| peer.hello.profile.name == server.profile.name)
        };
        self.has_listened = self.has_listened
            || !member.identity.has_peers
            || self.listens_since.is_some_and(|since| cx.ticks >= since + LISTENING_TICKS)
            || member.group.catalogue.servers.electorate().into_iter().all(is_heard);
    }

    /// Whether this server must not serve, because it has heard of a later epoch or may be about to.
    pub(super) fn fences(&self, member: &Member) -> bool {
        !self.has_listened || self.later_server(member).is_some()
    }

    /// What an administrator has to do, unless a leader of the later epoch is about to answer this server.
    pub(super) fn problem(&self, member: &Member, peers: &Peers) -> Option<String> {
        let (name, own) = (self.later_server(member)?, Some(member.group.catalogue.epoch()));
        let has_leader = peers.heard().any(|peer| peer.hello.leads_meta && peer.hello.epoch > own);
        (!has_leader).then(|| {
            format!(
                "the cluster was rescued without this server, which serves nothing until it has rejoined; see \
                 /healthz?details=true of server {name:?}. If that server is gone for good, restart this one"
            )
        })
    }
}
