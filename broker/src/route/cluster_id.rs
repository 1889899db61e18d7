//! Keeps routed peers in other JetStream domains informed of this server's cluster id.
//!
//! Such servers exchange no frames unless their INFO names the same cluster. A server that joins a cluster after its
//! routes have opened therefore has to send INFO again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::client::encode;

use super::info::for_route;
use crate::bus::Slot;
use crate::route::RouteService;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the task is aborted.
pub(super) async fn announce(service: Arc<RouteService>) {
    let links = &service.bus.links;
    // The id that was last sent, by connection.
    let mut sent = HashMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (id, options) = (links.cluster_id(), service.bus.options());
        let mut peers = links.peers();
        peers.retain(|peer| peer.jetstream && peer.speaks_frames && peer.domain != options.jetstream.domain);
        let before = std::mem::take(&mut sent);
        for link in peers.iter().filter_map(|peer| links.get(&peer.server_id, &Slot::Pool(0))) {
            sent.insert(link.id, id);
            if before.get(&link.id) != Some(&id) {
                link.out.append(&encode::info(&for_route(&service, &link.agreement.slot)));
                link.out.flush();
                links.notify_peer_changed(&link.agreement.peer_id);
            }
        }
    }
}
