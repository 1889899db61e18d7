//! INFO and CONNECT for routes.

use std::net::SocketAddr;

use config::options::RouteUrl;
use protocol::info::{ConnectOptions, Info, SubjectPermission};

use crate::bus::{FRAME_VERSIONS, Nonce, Slot};
use crate::peer::TRACING_PROTO;
use crate::route::RouteService;
use crate::transport::address::with_default_port;
use crate::transport::compression::mode_name;

/// The pool index that names [`Slot::Replication`].
pub(super) const REPLICATION_POOL_INDEX: i32 = -1;

/// INFO of this server for a connection at `slot`.
pub(super) fn for_route(service: &RouteService, slot: &Slot) -> Info {
    let options = service.bus.options();
    let routes = &service.bus.links;
    let name = routes.name();
    let template = service.bus.info();
    let mut info = Info {
        server_id: template.server_id,
        server_name: template.server_name,
        version: template.version,
        go: template.go,
        proto: TRACING_PROTO,
        headers: template.headers,
        max_payload: template.max_payload,
        jetstream: template.jetstream,
        domain: template.domain,
        myelin_frames: Some(FRAME_VERSIONS),
        myelin_workers: true,
        myelin_stamps: true,
        myelin_cluster_id: routes.cluster_id(),
        cluster: name.name,
        cluster_dynamic: name.dynamic,
        lnoc: true,
        lnocu: true,
        ln: true,
        nonce: Nonce::random().to_string(),
        gateway_url: service.bus.gateways.own_address().unwrap_or_default().to_owned(),
        leafnode_urls: service.bus.leafnodes.own_url().into_iter().collect(),
        ldm: service.bus.life() == crate::base::Life::LameDuck,
        ..Info::default()
    };
    if let Some(address) = service.address() {
        info.host = address.ip().to_canonical().to_string();
        info.port = address.port();
    }
    let Some(cluster) = &options.cluster else { return info };
    info.compression = mode_name(cluster.compression).to_owned();
    info.auth_required = !cluster.authorization.username.is_empty();
    info.tls_required = cluster.tls.is_some();
    info.tls_verify = cluster.tls.is_some();
    if !cluster.no_advertise {
        info.connect_urls = service.bus.own_client_urls();
        info.ws_connect_urls = service.bus.own_websocket_urls();
    }
    if let Some(advertise) = &cluster.advertise {
        info.ip = format!("nats-route://{}/", with_default_port(advertise, info.port));
    }
    if let Some(permissions) = &cluster.permissions {
        info.import = advertised(&permissions.import);
        info.export = advertised(&permissions.export);
    }
    let layout = routes.wanted_layout(&options);
    info.route_pool_size = layout.pool.and_then(|size| i32::try_from(size).ok()).unwrap_or(0);
    match slot {
        Slot::Pool(index) => info.route_pool_idx = i32::try_from(*index).unwrap_or(i32::MAX),
        Slot::Account(name) => info.route_account = name.clone(),
        Slot::Replication => info.route_pool_idx = REPLICATION_POOL_INDEX,
    }
    info
}

/// Converts permissions for INFO. `None` if unrestricted.
fn advertised(rules: &config::options::SubjectPermission) -> Option<SubjectPermission> {
    let texts =
        |rules: &[config::options::SubjectRule]| rules.iter().map(|rule| rule.subject.clone()).collect();
    let advertised = SubjectPermission {
        allow: texts(rules.allow.as_deref().unwrap_or_default()),
        deny: texts(&rules.deny),
    };
    (!advertised.allow.is_empty() || !advertised.deny.is_empty()).then_some(advertised)
}

/// CONNECT of a connection that this server dials.
pub(super) fn connect(service: &RouteService, url: &RouteUrl) -> ConnectOptions {
    let name = service.bus.links.name();
    let options = service.bus.options();
    let own = options.cluster.as_ref().map(|cluster| &cluster.authorization);
    // A peer learnt from another peer has no credentials in its address: the cluster's own serve.
    let user =
        url.username.clone().or_else(|| own.map(|own| own.username.clone())).filter(|user| !user.is_empty());
    let pass = match (&url.password, &options.cluster) {
        (Some(password), _) => Some(password),
        (None, Some(cluster)) if url.username.is_none() && user.is_some() => {
            // A hash is no password, but a configured route of the same user has one.
            let mut routes = cluster.routes.iter().filter(|route| route.username == user);
            Some(&cluster.authorization.password)
                .filter(|own| !own.is_bcrypt())
                .or_else(|| routes.find_map(|route| route.password.as_ref()))
        }
        _ => None,
    };
    let pass = pass.map(|password| password.expose().to_owned());
    ConnectOptions {
        echo: true,
        verbose: false,
        pedantic: false,
        user,
        pass,
        tls_required: options.cluster.as_ref().is_some_and(|cluster| cluster.tls.is_some()),
        headers: service.bus.info().headers,
        name: Some(service.bus.identity.id.clone()),
        cluster: Some(name.name),
        cluster_dynamic: name.dynamic,
        lnoc: true,
        lnocu: true,
        ..ConnectOptions::default()
    }
}

/// The peer's route URL: the advertised one, or one built from its remote address.
pub(super) fn route_address(info: &Info, peer: SocketAddr) -> String {
    if info.ip.is_empty() {
        format!("nats-route://{}/", SocketAddr::new(peer.ip(), info.port))
    } else {
        info.ip.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_reached_where_it_says_or_where_it_is_seen() {
        let peer: SocketAddr = "10.1.2.3:40000".parse().unwrap();
        let mut info = Info { port: 6222, ..Info::default() };
        assert_eq!(route_address(&info, peer), "nats-route://10.1.2.3:6222/");
        info.ip = "nats-route://host:7/".into();
        assert_eq!(route_address(&info, peer), "nats-route://host:7/");
    }
}
