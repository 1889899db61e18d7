//! The INFO that this server sends on leafnode connections.

use std::net::SocketAddr;
use std::sync::Arc;

use config::options::{Address, Leafnodes};
use protocol::client::encode;
use protocol::info::Info;

use super::{LeafService, urls};
use crate::bus::{Bus, extension};
use crate::peer::TRACING_PROTO;
use crate::transport::address::{interface_addresses, with_default_port};

/// The host and port under which leafnodes reach the listener.
pub(super) fn advertised(options: &Leafnodes, configured: &Address, bound: SocketAddr) -> (String, u16) {
    let named = options.advertise.as_deref().map(|advertise| with_default_port(advertise, bound.port()));
    named.as_deref().and_then(urls::split).unwrap_or_else(|| {
        let interface =
            bound.ip().is_unspecified().then(|| interface_addresses(bound.is_ipv4()).into_iter().next());
        (interface.flatten().map_or_else(|| configured.host.clone(), |ip| ip.to_string()), bound.port())
    })
}

/// The cluster name that leafnode peers see. As in nats-server, a standalone server with remotes uses its
/// configured server name.
pub fn cluster_name(bus: &Bus) -> String {
    let options = bus.options();
    let own = || options.server_name.clone().filter(|_| !options.leafnodes.remotes.is_empty());
    bus.cluster_name().or_else(|| options.cluster_name().map(str::to_owned)).or_else(own).unwrap_or_default()
}

/// The fields that all connections share.
pub(super) fn common(service: &LeafService) -> Info {
    let (bus, options) = (&service.bus, service.bus.options());
    let Info { server_id, server_name, version, go, headers, max_payload, jetstream, api_lvl, .. } =
        bus.info();
    let (host, port) =
        service.listener.get().map(|(_, host, port)| (host.clone(), *port)).unwrap_or_default();
    let tls = options.leafnodes.tls.as_ref();
    Info {
        server_id,
        server_name,
        version,
        proto: TRACING_PROTO,
        go,
        ip: if host.is_empty() { String::new() } else { config::options::authority(&host, port) },
        host,
        port,
        headers,
        auth_required: true,
        tls_required: tls.is_some(),
        tls_verify: tls.is_some_and(|tls| tls.verify),
        max_payload,
        jetstream,
        api_lvl,
        cluster: cluster_name(bus),
        domain: options.jetstream.domain.clone().unwrap_or_default(),
        leafnode_urls: bus.leafnode_urls(),
        ws_connect_urls: websocket_urls(bus),
        info_on_connect: true,
        myelin_extend: extension::is_offered(&options),
        ..Info::default()
    }
}

/// Encodes the first INFO. It has `leafnode_urls` even if no address is advertised, because nats-server before 2.15
/// takes a listener without that field for a client port.
pub(super) fn greeting(mut info: Info) -> Vec<u8> {
    let urls = std::mem::take(&mut info.leafnode_urls);
    let mut json = serde_json::json!(info);
    json["leafnode_urls"] = urls.into();
    format!("INFO {json} \r\n").into_bytes()
}

fn websocket_urls(bus: &Bus) -> Vec<String> {
    let mut urls = if bus.options().leafnodes.no_advertise { Vec::new() } else { bus.websocket_urls() };
    urls.sort_unstable();
    urls
}

/// Tells accepted leafnodes about the listeners of servers that join or leave the cluster.
pub(super) async fn announce_urls(service: Arc<LeafService>) {
    let mut changes = service.bus.links.changes();
    let mut announced = common(&service);
    while changes.changed().await.is_ok() {
        let info = common(&service);
        if (&info.leafnode_urls, &info.ws_connect_urls)
            == (&announced.leafnode_urls, &announced.ws_connect_urls)
        {
            continue;
        }
        let line = encode::info(&info);
        for leaf in service.bus.leafnodes.all().iter().filter(|leaf| !leaf.link.solicited) {
            leaf.link.out.append(&line);
            leaf.link.out.flush();
            tokio::task::coop::consume_budget().await;
        }
        announced = info;
    }
}
