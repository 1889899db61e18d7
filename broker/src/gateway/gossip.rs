//! Spreads the addresses of clusters.
//!
//! | Event | Gossip |
//! |---|---|
//! | An inbound connection opens | It is told all other known clusters. |
//! | An outbound connection opens | The route peers and the inbound connections are told that cluster. |
//! | An outbound connection lists new addresses | The route peers are told them. |
//! | A route peer joins | It is told all connected clusters. |
//! | This cluster's addresses change | All inbound connections get a new INFO. |

use super::info;
use crate::bus::{Bus, Link};

/// Tells the route peers about a cluster.
pub(super) fn tell_routes(bus: &Bus, cluster: &str) {
    let line = for_route(bus, cluster);
    bus.links.one_per_peer("").iter().for_each(|route| send(route, &line));
}

/// Tells the inbound connections of other clusters about a cluster. Otherwise two clusters that join through
/// different servers at the same moment would never meet.
pub(super) fn tell_inbounds(bus: &Bus, cluster: &str) {
    let addresses = bus.gateways.directory().addresses(cluster);
    let line = info::gossip(&bus.identity.id, cluster, addresses);
    for inbound in bus.gateways.inbounds().iter().filter(|inbound| inbound.cluster != cluster) {
        send(&inbound.link, &line);
    }
}

/// Tells a new inbound connection about all clusters but its own.
pub(super) fn tell_inbound(bus: &Bus, link: &Link, its_cluster: &str) {
    let directory = bus.gateways.directory();
    let others = directory.names().into_iter().filter(|name| name != its_cluster);
    let lines: Vec<_> =
        others.flat_map(|name| info::gossip(&bus.identity.id, &name, directory.addresses(&name))).collect();
    drop(directory);
    send(link, &lines);
}

/// The line that tells a route peer about a cluster.
pub(super) fn for_route(bus: &Bus, cluster: &str) -> Vec<u8> {
    // With this server's own ID, nats-server would take the line for an update of the route.
    let addresses = bus.gateways.directory().addresses(cluster);
    info::gossip(&format!("GW{}", bus.identity.id), cluster, addresses)
}

/// Writes a line at once.
pub(super) fn send(link: &Link, line: &[u8]) {
    link.out.append(line);
    link.out.flush();
}
