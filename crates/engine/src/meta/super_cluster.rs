//! The rules for servers that are reached through gateways and leafnodes.
//!
//! Clusters joined by gateways are equals. A leafnode that extends its hub's domain is not: it never founds the
//! meta group or votes in it, and nothing that it reports makes the hub give way or stop serving.

use super::Meta;
use super::peers::Peer;
use crate::catalogue::{Server, ServerState};
use crate::frame::SUPER_CLUSTER_VERSION;
use crate::host::{Extension, Gateway, GatewayState};

/// Ticks for which a cluster is given time to show JetStream servers that its gateway server did not announce.
const DISCOVERY_TICKS: u64 = 20;

fn is_hub(peer: &Peer) -> bool {
    peer.remote_cluster.is_some() && !peer.hello.profile.is_extension
}

impl Meta {
    pub(super) fn is_extension(&self) -> bool {
        match self.peers.routes.extension {
            Extension::No => false,
            Extension::Yes => true,
            Extension::Undecided => {
                let own = self.catalogue.servers.get(self.identity.node);
                self.identity.cluster == 0 || own.is_some_and(|server| server.profile.is_extension)
            }
        }
    }

    /// The cluster name for the catalogue. A generated name would split a cluster whenever it changes, so it is
    /// used only to tell a leafnode from its hub.
    pub(super) fn recorded_cluster_name(&self) -> String {
        let routes = &self.peers.routes;
        if routes.is_name_generated && !self.is_extension() {
            String::new()
        } else {
            routes.cluster_name.clone()
        }
    }

    pub(super) fn note_gateways(&mut self) {
        let connected = self.peers.routes.gateways.iter().filter(|own| own.state != GatewayState::Down);
        let since = |name: &String| self.peers.gateways_since.get(name).copied().unwrap_or(self.ticks);
        self.peers.gateways_since = connected.map(|own| (own.name.clone(), since(&own.name))).collect();
    }

    /// A gateway whose cluster may have a meta group that this server has not heard of.
    pub(super) fn awaited_gateway(&self) -> Option<&Gateway> {
        let routes = &self.peers.routes;
        routes.gateways.iter().find(|Gateway { name, state }| match state {
            GatewayState::Down => true,
            _ if routes.peers.iter().any(|peer| peer.remote_cluster.as_ref() == Some(name)) => false,
            GatewayState::SameDomain => true,
            GatewayState::Unrelated => {
                self.peers.gateways_since.get(name).is_none_or(|since| self.ticks < since + DISCOVERY_TICKS)
            }
        })
    }

    /// Whether this is an extending leafnode that hears no hub server of its own meta group.
    fn is_without_hub(&self) -> bool {
        let is_own_hub = |peer: &Peer| is_hub(peer) && peer.hello.cluster == self.identity.cluster;
        self.is_extension() && !self.peers.heard().any(is_own_hub)
    }

    /// Whether the peer is a hub with another meta group, which takes precedence even without streams.
    pub(super) fn is_foreign_hub(&self, peer: &Peer) -> bool {
        is_hub(peer) && ![0, self.identity.cluster].contains(&peer.hello.cluster) && self.is_without_hub()
    }

    /// Whether the peer has a say in which meta group this server belongs to.
    pub(super) fn has_say(peer: &Peer) -> bool {
        peer.remote_cluster.is_none() || !peer.hello.profile.is_extension
    }

    /// Whether an empty server of another cluster belongs with this meta group rather than with another one.
    pub(super) fn may_adopt(&self, peer: &Peer) -> bool {
        let is_rival_neighbour = |other: &Peer| {
            other.remote_cluster == peer.remote_cluster
                && other.hello.is_populated
                && other.hello.cluster != self.identity.cluster
        };
        peer.remote_cluster.is_none() || !self.is_extension() && !self.peers.heard().any(is_rival_neighbour)
    }

    /// A member that would ignore what the catalogue says about clusters and leafnodes.
    pub(super) fn outdated_server(&self) -> Option<&Server> {
        self.server_below(SUPER_CLUSTER_VERSION)
    }

    /// A member that cannot apply the catalogue commands of a protocol version.
    pub(super) fn server_below(&self, version: u8) -> Option<&Server> {
        let is_member = |server: &&Server| match server.state {
            ServerState::Active => true,
            ServerState::Removed(_) => self.shared.cluster.load().is_online(server.node),
            ServerState::Replaced => false,
        };
        let catalogue = self.leader.as_ref().map_or(&self.catalogue, |leader| &leader.overlay);
        let mut members = self.catalogue.servers.iter().chain(catalogue.servers.iter()).filter(is_member);
        members.find(|server| server.profile.versions.1 < version)
    }

    /// Why this server waits for a gateway or a hub before it has a meta group.
    pub(super) fn link_wait(&self) -> Option<String> {
        if self.is_extension() {
            return Some(
                "this server has a new store and a leafnode remote for the system account, and waits for the \
                 hub's meta leader; connect the remote, or set jetstream.extension_hint to no_extend to run \
                 JetStream independently"
                    .to_owned(),
            );
        }
        if let Some(peer) =
            self.peers.heard().find(|peer| Self::has_say(peer) && peer.hello.profile.is_extension)
        {
            return Some(format!(
                "server {:?} of this cluster extends a hub's domain; give this server the same leafnode remotes",
                peer.hello.profile.name
            ));
        }
        let Gateway { name, state } = self.awaited_gateway()?;
        Some(match state {
            GatewayState::Down => format!(
                "this server has a new store and no connection to gateway {name:?}, which may already have \
                 streams; start that cluster, or correct or remove its entry in gateway.gateways"
            ),
            _ => format!(
                "gateway {name:?} is connected, but none of its JetStream servers has answered yet; if this \
                 lasts, check that it can connect back to this cluster and has the same system account"
            ),
        })
    }

    pub(super) fn hub_conflict(&self) -> Option<String> {
        (self.is_populated() && self.peers.heard().any(|peer| self.is_foreign_hub(peer))).then(|| {
            "this leafnode has streams of its own and cannot extend its hub's domain, so it serves none; give \
             it its own JetStream domain, or set jetstream.extension_hint to no_extend"
                .to_owned()
        })
    }
}
