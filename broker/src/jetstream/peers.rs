//! Describes this server's routes, gateways and leafnode remotes to the engine.

use config::options::{CONFIG_HASH, Options};
use engine::{Extension, Gateway, GatewayState, RoutedPeer, Routes};

use super::tunnel::{TunnelDriver, cluster_name};
use crate::base::clock;
use crate::bus::{Bus, PeerInfo, extension};

pub(super) fn routes(bus: &Bus, tunnel: Option<&TunnelDriver>) -> Routes {
    let options = bus.options();
    // Counted first, so that every reached server is among the peers.
    let (reached, own, configured) = bus.links.configured_routes();
    // The servers of one cluster stay together while a rollout changes their domain.
    let is_member = |peer: &PeerInfo| bus.links.has_same_cluster_id(&peer.server_id);
    let routed = bus.links.peers().into_iter().filter(|peer| is_in_domain(&options, peer) || is_member(peer));
    let routed = routed.map(|peer| RoutedPeer {
        server_id: peer.server_id.into(),
        name: peer.name,
        speaks_frames: peer.speaks_frames,
        remote_cluster: None,
    });
    // Listed before the remotes are read, so that a hub's servers never appear without the extension.
    let remote = tunnel.map(TunnelDriver::peers).unwrap_or_default();
    let peers =
        routed.chain(remote.into_iter().filter(|peer| !bus.links.is_connected(&peer.server_id))).collect();
    // The engine starts before the routes are dialled.
    let is_dialling =
        configured > 0 || options.cluster.as_ref().is_none_or(|cluster| cluster.routes.is_empty());
    // The operator lists every server. If that is only this one, it is a cluster of one, and not a seed.
    let is_alone = own == configured && options.server_metadata.contains_key(CONFIG_HASH);
    Routes {
        cluster_name: cluster_name(bus),
        is_name_generated: options.cluster.is_some() && bus.links.name().dynamic,
        peers,
        configured: if is_dialling { configured - own } else { 1 },
        reached,
        own: if is_alone { 0 } else { own },
        gateways: if tunnel.is_some() { gateways(bus, &options) } else { Vec::new() },
        extension: extension(bus, &options),
        unlinked_accounts: unlinked_accounts(bus),
    }
}

fn is_in_domain(options: &Options, peer: &PeerInfo) -> bool {
    peer.jetstream && peer.domain == options.jetstream.domain
}

fn gateways(bus: &Bus, options: &Options) -> Vec<Gateway> {
    let Some(own) = &options.gateway else { return Vec::new() };
    let connected = bus.gateways.peers();
    let configured = own.remotes.iter().map(|remote| &remote.name);
    let mut names: Vec<_> = configured.chain(connected.iter().map(|(name, _)| name)).collect();
    names.sort_unstable();
    names.dedup();
    let describe = |name: &String| {
        let state = match connected.iter().find(|(cluster, _)| cluster == name) {
            None => GatewayState::Down,
            Some((_, peer)) if is_in_domain(options, peer) && peer.speaks_frames => GatewayState::SameDomain,
            Some(_) => GatewayState::Unrelated,
        };
        Gateway { name: name.clone(), state }
    };
    names.into_iter().filter(|name| **name != own.name).map(describe).collect()
}

fn extension(bus: &Bus, options: &Options) -> Extension {
    if !extension::is_wanted(options) {
        return Extension::No;
    }
    let mut remotes = bus.leafnodes.remotes();
    remotes.retain(|remote| options.system_account_name() == Some(&remote.account));
    if remotes.iter().any(|remote| remote.is_extended == Some(true)) {
        Extension::Yes
    } else if remotes.is_empty() || remotes.iter().any(|remote| remote.is_extended.is_none()) {
        // The list is empty until the remotes are first dialled.
        Extension::Undecided
    } else {
        Extension::No
    }
}

fn unlinked_accounts(bus: &Bus) -> Vec<String> {
    let mut remotes = bus.leafnodes.remotes();
    remotes.retain(|remote| {
        remote
            .down_since
            .zip(remote.migrate_after)
            .is_some_and(|(since, delay)| clock::now().duration_since(since) >= delay)
    });
    remotes.into_iter().map(|remote| remote.account).collect()
}
