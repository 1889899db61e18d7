//! The other JetStream servers, as their heartbeats describe them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use jetstream::ClusterVersion;
use multiraft::NodeId;

use super::context::Context;
use super::raft::MetaGroup;
use crate::base::clock::TICK;
use crate::base::host::{GatewayState, Routes};
use crate::base::room::Room;
use crate::catalogue::{Catalogue, ServerState, Servers};
use crate::peer::cluster::Contact;
use crate::peer::frame::{Hello, VERSION};
use crate::runtime::shared::Shared;
use crate::runtime::timeouts::ticks;
use crate::storage::identity::Identity;

/// One process of another JetStream server.
pub(super) struct Peer {
    pub(super) contact: Arc<Contact>,
    pub(super) hello: Hello,
    /// Its cluster, if it is reached through gateways or leafnodes.
    pub(super) remote_cluster: Option<String>,
    pub(super) first_tick: u64,
    /// The tick at which its process started, or zero if that was before this one.
    pub(super) start_tick: u64,
    pub(super) silent_ticks: u64,
    /// The silence after which it is offline. Fixed from then on, so that only a frame brings it back.
    silent_ticks_max: u64,
    /// The turn in which its last heartbeat arrived, by monotonic time.
    pub(super) greeted_at: Duration,
    /// Its room plus this server's usage at that time.
    pub(super) full_at: Room,
    /// This store has been checked against the peer's witness.
    pub(super) is_self_verified: bool,
    /// The peer has checked its store against this server's witness.
    pub(super) is_peer_verified: bool,
}

impl Peer {
    pub(super) fn is_heard(&self) -> bool {
        self.silent_ticks < self.silent_ticks_max
    }

    pub(super) fn is_online(&self) -> bool {
        self.is_heard() && self.hello.echo.is_some() && !self.hello.is_unavailable
    }

    pub(super) fn is_compatible(&self) -> bool {
        let (lowest, highest) = self.hello.profile.versions;
        (lowest..=highest).contains(&VERSION)
    }

    pub(super) fn is_verified(&self) -> bool {
        self.is_self_verified && self.is_peer_verified && self.is_compatible()
    }

    /// Whether it has a say in which meta group this server belongs to.
    pub(super) fn has_say(&self) -> bool {
        self.remote_cluster.is_none() || !self.hello.profile.is_extension
    }

    /// The facts whose change the cluster view has to show at once.
    pub(super) fn summary(&self) -> impl PartialEq + use<> {
        let Hello { cluster, founder, epoch, is_leaving, stopped_leaders, .. } = self.hello;
        let contact = (self.is_heard(), self.is_online(), self.is_verified());
        let replaced_in = self.hello.echo.as_ref().and_then(|echo| echo.replaced_in);
        (contact, cluster, founder, epoch, replaced_in, is_leaving, stopped_leaders)
    }

    /// Takes its newest heartbeat, whose frame had this WAL position.
    pub(super) fn greet(&mut self, cx: &Context, hello: Hello, position: u64) {
        self.silent_ticks_max = ticks(cx.shared.transport.silence_timeout(hello.node)).into();
        let used = &cx.shared.usage.used;
        self.full_at = Room::new(|storage| hello.room.get(storage).saturating_add(used.get(storage)));
        (self.hello, self.silent_ticks, self.greeted_at) = (hello, 0, cx.now.monotonic);
        if self.is_verified() {
            self.contact.position.fetch_max(position, Relaxed);
        }
    }
}

#[derive(Default)]
pub(super) struct Peers {
    /// By server id. Only reachable servers.
    pub(super) all: BTreeMap<Arc<str>, Peer>,
    pub(super) routes: Routes,
    /// The tick at which each gateway was first seen connected.
    gateways_since: BTreeMap<String, u64>,
    /// The tick at which each server was last online.
    pub(super) last_heard: BTreeMap<NodeId, u64>,
    /// Why the meta leader does not admit this server.
    pub(super) refusal: Option<String>,
    minimum_version: ClusterVersion,
}

impl Peers {
    pub(super) fn new(shared: &Shared) -> Self {
        Self {
            routes: if shared.config.clustered { shared.host.routes() } else { Routes::default() },
            minimum_version: shared.config.supported_version.minimum(),
            ..Self::default()
        }
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = &Peer> {
        self.all.values().filter(|peer| peer.is_heard())
    }

    /// Whether a peer leads the meta group in this epoch or a later one.
    pub(super) fn has_meta_leader(&self, epoch: u32) -> bool {
        self.heard().any(|peer| peer.hello.leads_meta && !peer.hello.is_before(epoch))
    }

    pub(super) fn gateway_since(&self, name: &str) -> Option<u64> {
        self.gateways_since.get(name).copied()
    }

    /// The cluster version that a peer has to support to be a member.
    pub(super) fn required_version(&self, servers: &Servers) -> ClusterVersion {
        servers.finalized.unwrap_or_default().max(self.minimum_version)
    }

    /// The peer process that speaks for each node. Of two with the same store, the first one heard stays.
    pub(super) fn members(&self, identity: &Identity, group: &MetaGroup) -> BTreeMap<NodeId, &Peer> {
        let catalogue = &group.catalogue;
        let is_member = |peer: &&Peer| {
            let Hello { cluster, node, ref profile, meta_log: (_, last_index), .. } = peer.hello;
            // Entries that this server lacks may have taken the store back, and it may even be the leader.
            let may_have_returned = !group.is_current()
                && last_index > catalogue.applied
                && !peer.hello.is_before(catalogue.epoch());
            let record = catalogue.servers.get(node).filter(|server| server.profile.store == profile.store);
            identity.has_peers
                && peer.is_verified()
                && cluster == identity.cluster
                && node != identity.node
                && profile.version() >= self.required_version(&catalogue.servers)
                && record.is_none_or(|server| server.state != ServerState::Replaced || may_have_returned)
        };
        let mut members: Vec<&Peer> = self.all.values().filter(is_member).collect();
        members.sort_by_key(|peer| (!peer.is_heard(), peer.first_tick));
        members.into_iter().rev().map(|peer| (peer.hello.node, peer)).collect()
    }

    /// The server ids of the processes that run on a replaced store.
    pub(super) fn replaced(&self, catalogue: &Catalogue) -> Vec<Arc<str>> {
        let records = || catalogue.servers.iter().filter(|server| server.state == ServerState::Replaced);
        let peers =
            self.heard().filter(|peer| records().any(|own| own.profile.store == peer.hello.profile.store));
        peers.map(|peer| Arc::clone(&peer.contact.server_id)).collect()
    }

    pub(super) fn refresh_routes(&mut self, cx: &mut Context) {
        self.routes = cx.shared.host.routes();
        self.all.retain(|id, _| self.routes.peers.iter().any(|peer| peer.server_id == *id));
        let connected = self.routes.gateways.iter().filter(|own| own.state != GatewayState::Down);
        let since = |name: &str| self.gateway_since(name).unwrap_or(cx.ticks);
        self.gateways_since = connected.map(|own| (own.name.clone(), since(&own.name))).collect();
        cx.has_news = true;
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        for peer in self.all.values_mut() {
            peer.silent_ticks =
                if peer.contact.is_heard.swap(false, Relaxed) { 0 } else { peer.silent_ticks + 1 };
            if peer.silent_ticks < peer.silent_ticks_max {
                let ticks_max = ticks(cx.shared.transport.silence_timeout(peer.hello.node)).into();
                peer.silent_ticks_max = peer.silent_ticks.max(ticks_max);
            }
            cx.has_news |= peer.silent_ticks == peer.silent_ticks_max;
        }
    }

    /// Takes the sender of a heartbeat out of `all`, or creates it. Returns `None` if the heartbeat is outdated or
    /// its sender is no longer reachable.
    pub(super) fn take_sender(&mut self, server_id: &Arc<str>, hello: &Hello, tick: u64) -> Option<Peer> {
        let routed = self.routes.peers.iter().find(|peer| peer.server_id == *server_id)?;
        if self.all.get(server_id).is_some_and(|peer| peer.hello.sequence >= hello.sequence) {
            return None;
        }
        let known = self.all.remove(server_id).filter(|peer| peer.hello.profile.store == hello.profile.store);
        let peer = known.unwrap_or_else(|| Peer {
            contact: Arc::new(Contact {
                server_id: Arc::clone(server_id),
                is_heard: false.into(),
                position: 0.into(),
            }),
            hello: Hello::default(),
            remote_cluster: None,
            first_tick: tick,
            start_tick: tick.saturating_sub((hello.uptime.as_millis() / TICK.as_millis()) as u64),
            silent_ticks: 1,
            silent_ticks_max: 1,
            greeted_at: Duration::ZERO,
            full_at: Room::default(),
            is_self_verified: false,
            is_peer_verified: false,
        });
        Some(Peer { remote_cluster: routed.remote_cluster.clone(), ..peer })
    }
}
