//! Applies a reloaded `cluster` block to routes.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use config::options::{Cluster, Options, RouteUrl, Tls};
use protocol::client::encode;
use protocol::error::CloseReason;

use super::{RouteTls, compression, dial, info, permissions};
use crate::bus::ClusterName;
use crate::route::RouteService;
use crate::transport::tls::warn_if_insecure;

/// Closes, renegotiates and dials routes as the new options require.
pub(super) async fn apply(service: &Arc<RouteService>, old: &Options, new: &Options, tls: Option<RouteTls>) {
    let routes = &service.bus.links;
    service.set_tls(Arc::new(tls));
    let none = Cluster::default();
    let (from, to) = (old.cluster.as_ref().unwrap_or(&none), new.cluster.as_ref().unwrap_or(&none));
    if from.tls != to.tls {
        warn_if_insecure("routes", &to.tls);
    }
    let (removed, added) = (without(&from.routes, &to.routes), without(&to.routes, &from.routes));
    routes.set_configured(to.routes.iter().map(RouteUrl::authority));
    for url in &removed {
        service.stop_dialling(&url.authority());
    }
    if !removed.is_empty() {
        close_configured(service, &removed).await;
    }
    if needs_renegotiation(from, to) {
        // Reconnecting renegotiates the changed parameters.
        routes.close_all(CloseReason::RouteRemoved);
    } else if advertised_addresses_changed(old, new) {
        announce(service);
    }
    for link in routes.all() {
        compression::reload(&link, from.compression, to);
        if from.permissions != to.permissions {
            permissions::reload(service, &link);
        }
    }
    if let Some(name) = to.name.as_ref().filter(|name| from.name.as_ref() != Some(*name)) {
        service.adopt_name(ClusterName { name: name.clone(), dynamic: false });
    }
    for url in added {
        dial::start(service, dial::Target::configured(url));
    }
}

/// Addresses of `urls` that `others` does not have.
fn without(urls: &[RouteUrl], others: &[RouteUrl]) -> Vec<RouteUrl> {
    urls.iter().filter(|url| !others.contains(url)).cloned().collect()
}

/// Whether a parameter of the handshake changed.
fn needs_renegotiation(old: &Cluster, new: &Cluster) -> bool {
    let credentials =
        |cluster: &Cluster| (cluster.authorization.username.clone(), cluster.authorization.password.clone());
    old.pool != new.pool
        || old.pinned_accounts != new.pinned_accounts
        || credentials(old) != credentials(new)
        || old.tls.is_some() != new.tls.is_some()
        || old.tls.as_ref().zip(new.tls.as_ref()).is_some_and(|(old, new)| unpins_a_key(old, new))
}

/// Whether a key that was accepted before is now refused. An empty list accepts all.
fn unpins_a_key(old: &Tls, new: &Tls) -> bool {
    let (old, new) = (&old.pinned_certs, &new.pinned_certs);
    !new.is_empty() && (old.is_empty() || !old.is_subset(new))
}

fn advertised_addresses_changed(old: &Options, new: &Options) -> bool {
    let advertised = |options: &Options| {
        let cluster = options.cluster.as_ref();
        (
            options.listen.client_advertise.clone(),
            cluster.and_then(|cluster| cluster.advertise.clone()),
            cluster.is_some_and(|cluster| cluster.no_advertise),
        )
    };
    advertised(old) != advertised(new)
}

/// Sends the new advertised addresses to peers and clients.
fn announce(service: &Arc<RouteService>) {
    for route in service.bus.links.one_per_peer("") {
        let info = info::for_route(service, &route.agreement.slot);
        route.out.append(&encode::info(&info));
        route.out.flush();
    }
    service.bus.announce_info();
}

/// Closes the connections that were dialled to addresses which are no longer configured.
async fn close_configured(service: &Arc<RouteService>, removed: &[RouteUrl]) {
    let mut addresses: HashSet<SocketAddr> = HashSet::new();
    for url in removed {
        match tokio::net::lookup_host((url.host.as_str(), url.port)).await {
            Ok(found) => addresses.extend(found),
            Err(error) => {
                tracing::warn!("Route {url} is no longer dialled, but has no address to close: {error}")
            }
        }
    }
    for route in service.bus.links.all() {
        if route.solicited && addresses.contains(&route.peer) {
            route.out.finish(b"", CloseReason::RouteRemoved);
        }
    }
}
