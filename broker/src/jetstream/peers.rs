//! Describes this server's routes, gateways and leafnode remotes to the engine.

use config::options::Options;
use engine::{RoutedPeer, Routes};

use super::tunnel::{TunnelDriver, cluster_name};
use crate::bus::{Bus, PeerInfo};

pub(super) fn routes(bus: &Bus, tunnel: Option<&TunnelDriver>) -> Routes {
    let options = bus.options();
    // Counted first, so that every reached server is among the peers.
    let (reached, own, configured) = bus.links.configured_routes();
    let routed = bus.links.peers().into_iter().filter(|peer| is_in_domain(&options, peer));
    let routed = routed.map(|peer| RoutedPeer {
        server_id: peer.server_id.into(),
        name: peer.name,
        speaks_frames: peer.frame_version.is_some(),
        remote_cluster: None,
    });
    // Listed before the remotes are read, so that a hub's servers never appear without the extension.
    let remote = tunnel.map(TunnelDriver::peers).unwrap_or_default();
    let peers =
        routed.chain(remote.into_iter().filter(|peer| !bus.links.is_connected(&peer.server_id))).collect();
    // The engine starts before the routes are dialled.
    let is_dialling =
        configured > 0 || options.cluster.as_ref().is_none_or(|cluster| cluster.routes.is_empty());
    Routes {
        cluster_name: cluster_name(bus),
        is_name_generated: options.cluster.is_some() && bus.links.name().dynamic,
        peers,
        configured: if is_dialling { configured - own } else { 1 },
        reached,
        ..Routes::default()
    }
}

fn is_in_domain(options: &Options, peer: &PeerInfo) -> bool {
    peer.jetstream && peer.domain == options.jetstream.domain
}
