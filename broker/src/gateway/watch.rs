//! Follows changes of routes and gateways: dials each cluster that becomes known, and starts the [gossip](super::gossip).

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::gossip::{for_route, send};
use super::{Running, dial, info};

/// Runs until the task is aborted.
pub(super) async fn run(running: Arc<Running>) {
    let bus = &running.bus;
    let (mut routes, mut gateways) = (bus.links.changes(), bus.gateways.changes());
    let mut dialers = JoinSet::new();
    let mut addresses = info::cluster_addresses(bus);
    let mut told_routes = BTreeSet::new();
    loop {
        while dialers.try_join_next().is_some() {}
        let new = bus.gateways.directory().take_new();
        for cluster in new {
            dialers.spawn(dial::maintain(Arc::clone(&running), cluster));
        }
        let current = info::cluster_addresses(bus);
        if current != addresses {
            addresses = current;
            let line = info::own(&running);
            bus.gateways.inbounds().iter().for_each(|inbound| send(&inbound.link, &line));
        }
        let peers = bus.links.one_per_peer("");
        for route in peers.iter().filter(|route| !told_routes.contains(&route.id)) {
            for outbound in bus.gateways.outbounds() {
                send(route, &for_route(bus, &outbound.cluster));
            }
        }
        told_routes = peers.iter().map(|route| route.id).collect();
        tokio::select! {
            _ = routes.changed() => {}
            _ = gateways.changed() => {}
        }
    }
}
