//! Stops a server that the cluster may have continued without.
//!
//! The servers that a new epoch has given up may return together. They are still a majority of the old groups, and the
//! other side may have no leader that could tell them otherwise. So every heartbeat names its sender's epoch, and says
//! whether the receiver's store is replaced. A server that has heard either serves nothing until it has rejoined.

use std::collections::BTreeMap;
use std::time::Duration;

use super::context::Context;
use super::member::Member;
use super::peers::{Peer, Peers};
use crate::base::clock::TICK;
use crate::catalogue::Server;
use crate::planning::quorum::PeerCatalogue;
use crate::runtime::input::ShardInput;

/// Ticks for which a server waits to hear every other one, once its recovery lets it open routes.
const LISTENING_TICKS: u64 = 15;
/// The shortest pause in which a server can be replaced.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(3);

/// What the other servers of this cluster have said about their catalogues.
#[derive(Default)]
pub(super) struct HeardEpochs {
    /// The last word of each server that was ahead of this one, by name. It outlasts the routes, which a server closes
    /// to a replaced store.
    later: BTreeMap<String, PeerCatalogue>,
    /// The tick at which the routes could open, or a pause ended.
    listens_since: Option<u64>,
    /// Set by a pause. Heartbeats that arrive earlier may have waited in their sockets.
    fresh_from: Option<Duration>,
    /// Since then, this server has heard every other one or has waited long enough.
    has_listened: bool,
}

fn supersedes(heard: &PeerCatalogue, member: &Member) -> bool {
    let own = &member.group.catalogue;
    heard.supersedes(own.epoch(), own.servers.version)
}

impl HeardEpochs {
    pub(super) fn hear(&mut self, member: &Member, peer: &Peer) {
        let hello = &peer.hello;
        let heard = PeerCatalogue {
            epoch: hello.epoch.unwrap_or(0),
            replaced_in: hello.echo.as_ref().and_then(|echo| echo.replaced_in),
        };
        if peer.has_say() && hello.cluster == member.identity.cluster && supersedes(&heard, member) {
            self.later.insert(hello.profile.name.clone(), heard);
        } else {
            self.later.remove(&hello.profile.name);
        }
    }

    /// Forgets the servers that are no longer heard, because this one has taken a place in a new epoch.
    pub(super) fn reset(&mut self, member: &Member, peers: &Peers) {
        self.later.clear();
        peers.heard().for_each(|peer| self.hear(member, peer));
    }

    /// Waits for the other servers again, after a pause. The streams keep serving, so that they lose no message, but
    /// store none meanwhile.
    pub(super) fn listen_again(&mut self, cx: &mut Context) {
        if self.has_listened || self.fresh_from.is_some() {
            self.fresh_from = Some(cx.now.monotonic + TICK);
            cx.cluster.set_holds_messages(true);
        }
        (self.listens_since, self.has_listened, cx.has_news) = (None, false, true);
    }

    /// The servers whose catalogues supersede this one's.
    fn later_servers(&self, member: &Member) -> impl Iterator<Item = (&str, &PeerCatalogue)> {
        let later = self.later.iter().filter(|(_, heard)| supersedes(heard, member));
        later.map(|(name, heard)| (name.as_str(), heard))
    }

    pub(super) fn is_superseded(&self, member: &Member) -> bool {
        self.later_servers(member).next().is_some()
    }

    /// Ends the wait after a start or a pause, if it is time.
    pub(super) fn listen(&mut self, cx: &Context, member: &Member, peers: &Peers) {
        self.listens_since = self.listens_since.or_else(|| cx.shared.health.is_serving().then_some(cx.ticks));
        let is_heard = |server: &Server| {
            let mut fresh = peers.heard().filter(|peer| Some(peer.greeted_at) >= self.fresh_from);
            // A heartbeat speaks about this store only once its sender has heard it.
            server.node == member.identity.node
                || fresh
                    .any(|peer| peer.hello.profile.name == server.profile.name && peer.hello.echo.is_some())
        };
        self.has_listened = self.has_listened
            || !member.identity.has_peers
            || self.listens_since.is_some_and(|since| cx.ticks >= since + LISTENING_TICKS)
            || member.group.catalogue.servers.electorate().into_iter().all(is_heard);
        if self.has_listened && !self.is_superseded(member) && cx.cluster.set_holds_messages(false) {
            cx.shared.mailboxes.post_to_shards(|| ShardInput::ServingChanged);
        }
    }

    /// Whether this server must not serve, because it is superseded, or has just started and may be about to hear so.
    pub(super) fn fences(&self, member: &Member) -> bool {
        !self.has_listened && self.fresh_from.is_none() || self.is_superseded(member)
    }

    /// What an administrator has to do, unless a leader that knows more is about to answer this server.
    pub(super) fn problem(&self, member: &Member, peers: &Peers) -> Option<String> {
        let (name, heard) = self.later_servers(member).next()?;
        let leads = |name| peers.heard().any(|peer| peer.hello.leads_meta && peer.hello.profile.name == name);
        let has_leader = self.later_servers(member).any(|(name, _)| leads(name));
        let cause = if heard.epoch > member.group.catalogue.epoch() {
            "the cluster was rescued without this server"
        } else {
            "the cluster has replaced the store of this server"
        };
        (!has_leader && peers.refusal.is_none()).then(|| {
            format!(
                "{cause}, which serves nothing until it has rejoined; see /healthz?details=true of server {name:?}. If \
                 that server is gone for good, restart this one"
            )
        })
    }
}
