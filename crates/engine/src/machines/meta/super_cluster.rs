//! The rules for servers that are reached through gateways and leafnodes.
//!
//! Clusters joined by gateways are equals. A leafnode that extends its hub's domain is not: it never founds the
//! meta group or votes in it, and nothing that it reports makes the hub give way or stop serving.

use super::peers::{Peer, Peers};
use crate::base::host::{Extension, Gateway, GatewayState};
use crate::catalogue::Catalogue;
use crate::storage::identity::Identity;

/// Ticks for which a cluster is given time to show JetStream servers that its gateway server did not announce.
const DISCOVERY_TICKS: u64 = 20;

fn is_hub(peer: &Peer) -> bool {
    peer.remote_cluster.is_some() && !peer.hello.profile.is_extension
}

/// This server's position among the linked clusters.
pub(super) struct Links<'a> {
    peers: &'a Peers,
    cluster: u64,
    ticks: u64,
    /// It is a leafnode that extends its hub's domain.
    pub(super) is_extension: bool,
}

impl<'a> Links<'a> {
    pub(super) fn new(peers: &'a Peers, identity: &Identity, catalogue: &Catalogue, ticks: u64) -> Self {
        let is_extension = match peers.routes.extension {
            Extension::No => false,
            Extension::Yes => true,
            Extension::Undecided => {
                // The servers of one cluster have the same remotes, so a new one asks the members beside it.
                let own = catalogue.servers.get(identity.node).filter(|_| identity.cluster != 0);
                let member =
                    peers.heard().find(|peer| peer.remote_cluster.is_none() && peer.hello.cluster != 0);
                let profile = own.map(|server| &server.profile).or_else(|| Some(&member?.hello.profile));
                profile.map_or(identity.cluster == 0, |profile| profile.is_extension)
            }
        };
        Self { peers, cluster: identity.cluster, ticks, is_extension }
    }

    /// The cluster name for the catalogue. A generated name would split a cluster whenever it changes, so it is
    /// used only to tell a leafnode from its hub.
    pub(super) fn recorded_cluster_name(&self) -> String {
        let routes = &self.peers.routes;
        if routes.is_name_generated && !self.is_extension {
            String::new()
        } else {
            routes.cluster_name.clone()
        }
    }

    /// A gateway whose cluster may have a meta group that this server has not heard of.
    pub(super) fn awaited_gateway(&self) -> Option<&Gateway> {
        let routes = &self.peers.routes;
        routes.gateways.iter().find(|Gateway { name, state }| match state {
            GatewayState::Down => true,
            _ if routes.peers.iter().any(|peer| peer.remote_cluster.as_ref() == Some(name)) => false,
            GatewayState::SameDomain => true,
            GatewayState::Unrelated => {
                self.peers.gateway_since(name).is_none_or(|since| self.ticks < since + DISCOVERY_TICKS)
            }
        })
    }

    /// Whether this is an extending leafnode that hears no hub server of its own meta group.
    fn is_without_hub(&self) -> bool {
        let is_own_hub = |peer: &Peer| is_hub(peer) && peer.hello.cluster == self.cluster;
        self.is_extension && !self.peers.heard().any(is_own_hub)
    }

    /// Whether the peer is a hub with another meta group, which takes precedence even without streams.
    pub(super) fn is_foreign_hub(&self, peer: &Peer) -> bool {
        is_hub(peer) && ![0, self.cluster].contains(&peer.hello.cluster) && self.is_without_hub()
    }

    /// Whether an empty server of another cluster belongs with this meta group rather than with another one.
    pub(super) fn may_adopt(&self, peer: &Peer) -> bool {
        let is_rival_neighbour = |other: &Peer| {
            other.remote_cluster == peer.remote_cluster
                && other.hello.is_populated
                && other.hello.cluster != self.cluster
        };
        peer.remote_cluster.is_none() || !self.is_extension && !self.peers.heard().any(is_rival_neighbour)
    }

    /// Why this server waits for a gateway or a hub before it has a meta group.
    pub(super) fn link_wait(&self) -> Option<String> {
        if self.is_extension {
            return Some(
                "this server has a new store and a leafnode remote for the system account, and waits for the \
                 hub's meta leader; connect the remote, or set jetstream.extension_hint to no_extend to run \
                 JetStream independently"
                    .to_owned(),
            );
        }
        if let Some(peer) = self.peers.heard().find(|peer| peer.has_say() && peer.hello.profile.is_extension)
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
}
