//! INFO and CONNECT on gateway connections.

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::options::{Gateway, RouteUrl};
use protocol::client::encode;
use protocol::info::{ConnectOptions, Info};

use super::Running;
use crate::bus::{Bus, FRAME_VERSIONS};
use crate::peer::TRACING_PROTO;
use crate::transport::address::{self, with_default_port};

/// `gateway_cmd`: the INFO describes another cluster.
pub(super) const GOSSIP: u8 = 1;
/// `gateway_cmd`: all subscriptions of an account follow.
pub(super) const SWITCH_START: u8 = 2;
/// `gateway_cmd`: the account is now in interest-only mode.
pub(super) const SWITCH_COMPLETE: u8 = 3;

/// The `host:port` at which other clusters reach this server.
pub(super) fn advertised_address(options: &Gateway, local: SocketAddr) -> String {
    if let Some(advertise) = &options.advertise {
        return with_default_port(advertise, local.port());
    }
    if !local.ip().is_unspecified() {
        return address::with_port(&options.listen, local.port());
    }
    let interfaces = [true, false].into_iter().flat_map(address::interface_addresses).next();
    interfaces.map_or_else(
        || {
            tracing::warn!("No external address found for gateway {:?}; set gateway.advertise", options.name);
            address::with_port(&options.listen, local.port())
        },
        |ip| SocketAddr::new(ip, local.port()).to_string(),
    )
}

/// The gateway addresses of this cluster's servers, sorted.
pub(super) fn cluster_addresses(bus: &Bus) -> Vec<String> {
    let mut addresses = bus.links.gateway_addresses();
    addresses.extend(bus.gateways.own_address().map(ToOwned::to_owned));
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// This server's INFO line.
pub(super) fn own(running: &Running) -> Vec<u8> {
    let Running { bus, options, .. } = running;
    let template = bus.info();
    let address = bus.gateways.own_address().unwrap_or_default();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    encode::info(&Info {
        server_id: template.server_id,
        server_name: template.server_name,
        version: template.version,
        go: template.go,
        proto: TRACING_PROTO,
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().unwrap_or_default(),
        headers: template.headers,
        max_payload: template.max_payload,
        jetstream: template.jetstream,
        // A server without JetStream still belongs to its cluster's domain.
        domain: bus.options().jetstream.domain.clone().unwrap_or_default(),
        myelin_frames: Some(FRAME_VERSIONS),
        myelin_stamps: true,
        auth_required: !options.authorization.username.is_empty(),
        tls_required: options.tls.is_some(),
        tls_verify: options.tls.is_some(),
        gateway: options.name.clone(),
        gateway_url: address.to_owned(),
        gateway_urls: cluster_addresses(bus),
        gateway_nrp: true,
        gateway_iom: true,
        ..Info::default()
    })
}

/// The CONNECT line for a URL. A URL without credentials gets those of this gateway's `authorization`.
pub(super) fn connect(running: &Running, url: &RouteUrl, is_tls: bool) -> Vec<u8> {
    let own = &running.options.authorization;
    let (user, password) = match &url.username {
        Some(user) => (Some(user), url.password.as_ref()),
        None if own.username.is_empty() => (None, None),
        // A hash is not the password, and must not leave this server.
        None => (Some(&own.username), Some(&own.password).filter(|password| !password.is_bcrypt())),
    };
    protocol::peer::encode::connect(&ConnectOptions {
        verbose: false,
        pedantic: false,
        user: user.cloned(),
        pass: password.map(|password| password.expose().to_owned()),
        tls_required: is_tls,
        name: Some(running.bus.identity.id.clone()),
        gateway: Some(running.options.name.clone()),
        ..ConnectOptions::default()
    })
}

/// The INFO line that describes another cluster. On a route, `sender` must differ from this server's ID.
pub(super) fn gossip(sender: &str, cluster: &str, addresses: Vec<String>) -> Vec<u8> {
    encode::info(&Info {
        server_id: sender.to_owned(),
        gateway: cluster.to_owned(),
        gateway_urls: addresses,
        gateway_cmd: GOSSIP,
        ..Info::default()
    })
}

/// The INFO line of [`SWITCH_START`] or [`SWITCH_COMPLETE`].
pub(super) fn switch(own_cluster: &str, command: u8, account: &str) -> Vec<u8> {
    encode::info(&Info {
        gateway: own_cluster.to_owned(),
        gateway_cmd: command,
        gateway_cmd_payload: STANDARD.encode(account),
        ..Info::default()
    })
}

/// The account that a switch names.
pub(super) fn switched_account(info: &Info) -> Option<String> {
    let name = STANDARD.decode(&info.gateway_cmd_payload).ok()?;
    String::from_utf8(name).ok().filter(|name| !name.is_empty())
}
