//! `/varz`: identity, options in effect and counters of the whole server.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use api::Time;
use api::duration::uptime_text;
use api::monitor::leafz::{DenyRules, LeafVarz, RemoteVarz};
use api::monitor::{ClusterVarz, GatewayVarz, KindCounts, MqttVarz, ProxiesVarz, Proxy, Varz, WebSocketVarz};
use config::options::{Address, Cluster, LeafRemote, Leafnodes, Options, RoutePool, Tls, WriteTimeout};

use super::{count, jsz, now, process, signed, subsz, time};
use crate::base::{Stats, clock};
use crate::bus::Bus;
use crate::report::Reporter;
use crate::transport::tls::Acceptor;

/// Time of a TLS handshake that is shown where no TLS is configured.
const TLS_TIMEOUT_DEFAULT: f64 = 2.0;

/// `/varz`.
pub fn varz(reporter: &Reporter) -> Varz {
    let options = reporter.bus.options();
    let info = reporter.bus.info();
    let figures = reporter.usage.figures();
    let (loaded, digest) = reporter.config_loaded();
    let cores = i32::try_from(process::cores()).unwrap_or(i32::MAX);
    let mut varz = Varz {
        server_id: reporter.bus.identity.id.clone(),
        server_name: reporter.bus.identity.name.clone(),
        version: info.version,
        proto: info.proto,
        go: info.go,
        host: info.host,
        port: i32::from(info.port),
        auth_required: info.auth_required || options.no_auth_user.is_some(),
        tls_required: info.tls_required,
        tls_verify: info.tls_verify,
        pinned_account_fails: reporter.client_service.pinned_account_fails(),
        tls_ocsp_peer_verify: options.tls.as_ref().is_some_and(|tls| tls.ocsp_peer.is_some()),
        ocsp_peer_cache: reporter.ocsp.cache_varz(),
        connect_urls: connect_urls(reporter, Bus::client_urls),
        ws_connect_urls: connect_urls(reporter, Bus::websocket_urls),
        websocket: websocket(reporter, &options),
        mqtt: mqtt(reporter, &options),
        cluster: cluster(reporter, &options),
        gateway: gateway(reporter, &options),
        leaf: leaf(reporter, &options.leafnodes),
        leafnodes: signed(reporter.bus.leafnodes.count() as u64),
        jetstream: jsz::varz(reporter),
        start: time(reporter.bus.identity.started_unix),
        now: now(),
        uptime: uptime_text(clock::now().saturating_duration_since(reporter.bus.identity.started)),
        mem: signed(figures.memory),
        cores,
        gomaxprocs: cores,
        cpu: figures.cpu,
        connections: signed(reporter.bus.clients.connections() as u64),
        routes: signed(reporter.bus.links.routes().len() as u64),
        remotes: signed(reporter.bus.links.peer_count() as u64),
        subscriptions: subsz::total(reporter),
        http_req_stats: reporter.requests.lock().iter().map(|(path, n)| ((*path).to_owned(), *n)).collect(),
        config_load_time: time(loaded),
        config_digest: digest.unwrap_or_default(),
        tags: tags(&options),
        feature_flags: feature_flags(&options),
        metadata: options.server_metadata.clone(),
        system_account: reporter
            .bus
            .accounts
            .system()
            .map(|account| account.name().to_owned())
            .unwrap_or_default(),
        tls_cert_not_after: not_after(reporter.client_service.tls().standard.as_ref()),
        ..Varz::default()
    };
    show_options(&mut varz, &options, reporter);
    show_trust(&mut varz, &options);
    show_counters(&mut varz, &reporter.bus.stats);
    varz
}

/// The feature flags that have an effect.
pub(crate) fn feature_flags(options: &Options) -> BTreeMap<String, bool> {
    [("js_ack_fc_v2".to_owned(), options.js_ack_fc_v2)].into()
}

fn show_trust(varz: &mut Varz, options: &Options) {
    let operators = &options.trust.operators;
    varz.trusted_operators_jwt = operators.iter().map(|operator| operator.jwt.clone()).collect();
    varz.trusted_operators_claim = operators.iter().map(|operator| operator.claims.to_json()).collect();
    let trusted: Vec<_> = options.trusted_proxies.iter().map(|key| Proxy { key: key.clone() }).collect();
    varz.proxies = (!trusted.is_empty()).then_some(ProxiesVarz { trusted });
}

/// Advertised client URLs. Empty without peers.
fn connect_urls(reporter: &Reporter, urls: fn(&Bus) -> Vec<String>) -> Vec<String> {
    if reporter.bus.links.peer_count() == 0 { Vec::new() } else { urls(&reporter.bus) }
}

/// Tags as they are compared: in lower case.
pub(crate) fn tags(options: &Options) -> Vec<String> {
    let mut seen = std::collections::HashSet::new();
    options
        .server_tags
        .iter()
        .map(|tag| tag.trim().to_lowercase())
        .filter(|tag| !tag.is_empty() && seen.insert(tag.clone()))
        .collect()
}

fn show_options(varz: &mut Varz, options: &Options, reporter: &Reporter) {
    let limits = &options.limits;
    varz.max_connections = i64::from(limits.max_connections);
    varz.max_subscriptions = limits.max_subscriptions.map(i64::from).unwrap_or_default();
    varz.ping_interval = limits.ping_interval;
    varz.ping_max = i64::from(limits.ping_max);
    varz.max_control_line = i64::from(limits.max_control_line);
    varz.max_payload = i64::from(limits.max_payload);
    varz.max_pending = signed(limits.max_pending);
    varz.write_deadline = limits.write_deadline;
    varz.write_timeout = write_timeout(limits.write_timeout).to_owned();
    varz.auth_timeout = options.auth_timeout().as_secs_f64();
    varz.tls_timeout = tls_timeout(options.tls.as_ref());
    let monitoring = &options.monitoring;
    let port = reporter.http_address.get().map(|address| i32::from(address.port())).unwrap_or_default();
    let configured = monitoring.http.as_ref().or(monitoring.https.as_ref());
    varz.http_host = configured.map(|address: &Address| address.host.clone()).unwrap_or_default();
    varz.http_base_path = monitoring.http_base_path.trim_end_matches('/').to_owned();
    if monitoring.http.is_some() {
        varz.http_port = port;
    } else {
        varz.https_port = port;
    }
}

fn show_counters(varz: &mut Varz, stats: &Stats) {
    let get = |counter: &AtomicU64| signed(counter.load(Relaxed));
    varz.total_connections = stats.total_connections.load(Relaxed);
    varz.in_msgs = get(&stats.in_messages);
    varz.in_bytes = get(&stats.in_bytes);
    varz.in_client_msgs = get(&stats.in_client_messages);
    varz.in_client_bytes = get(&stats.in_client_bytes);
    varz.out_msgs = get(&stats.out_messages);
    varz.out_bytes = get(&stats.out_bytes);
    varz.out_client_msgs = get(&stats.out_client_messages);
    varz.out_client_bytes = get(&stats.out_client_bytes);
    varz.slow_consumer_stats = slow_consumers(stats);
    varz.stale_connection_stats = stale_connections(stats);
    varz.slow_consumers = total(varz.slow_consumer_stats);
    varz.stale_connections = total(varz.stale_connection_stats);
    varz.stalled_clients = get(&stats.stalled_clients);
}

/// Connections closed for being too slow, by kind.
pub(super) fn slow_consumers(stats: &Stats) -> KindCounts {
    let (clients, routes) = (stats.slow_clients.load(Relaxed), stats.slow_routes.load(Relaxed));
    let (gateways, leafs) = (stats.slow_gateways.load(Relaxed), stats.slow_leafnodes.load(Relaxed));
    KindCounts { clients, routes, gateways, leafs }
}

/// Connections closed for not answering PING, by kind.
pub(super) fn stale_connections(stats: &Stats) -> KindCounts {
    let (clients, routes) = (stats.stale_connections.load(Relaxed), stats.stale_routes.load(Relaxed));
    let (gateways, leafs) = (stats.stale_gateways.load(Relaxed), stats.stale_leafnodes.load(Relaxed));
    KindCounts { clients, routes, gateways, leafs }
}

/// Sum over the kinds that there are.
pub(super) fn total(counts: KindCounts) -> i64 {
    signed(
        [counts.routes, counts.gateways, counts.leafs].into_iter().fold(counts.clients, u64::saturating_add),
    )
}

fn cluster(reporter: &Reporter, options: &Options) -> ClusterVarz {
    let Some(cluster) = &options.cluster else { return ClusterVarz::default() };
    let bound = reporter.route_service.address().map(|address| i32::from(address.port()));
    ClusterVarz {
        name: reporter.bus.links.cluster_name(),
        addr: cluster.listen.as_ref().map(|address| address.host.clone()).unwrap_or_default(),
        cluster_port: bound.unwrap_or_default(),
        auth_timeout: cluster.auth_timeout().as_secs_f64(),
        urls: cluster.routes.iter().map(config::options::RouteUrl::authority).collect(),
        tls_timeout: tls_timeout(cluster.tls.as_ref()),
        tls_required: cluster.tls.is_some(),
        tls_verify: cluster.tls.is_some(),
        pool_size: pool_size(cluster),
        write_deadline: cluster.write_deadline.unwrap_or(Duration::ZERO),
        write_timeout: write_timeout(cluster.write_timeout).to_owned(),
        tls_cert_not_after: not_after(
            reporter.route_service.tls().as_ref().as_ref().map(|tls| &tls.acceptor),
        ),
    }
}

fn gateway(reporter: &Reporter, options: &Options) -> GatewayVarz {
    let Some(gateway) = &options.gateway else { return GatewayVarz::default() };
    GatewayVarz {
        tls_timeout: tls_timeout(gateway.tls.as_ref()),
        write_timeout: write_timeout(gateway.write_timeout).to_owned(),
        tls_cert_not_after: not_after(reporter.gateway_service.tls().acceptor.as_ref()),
        ..super::gatewayz::settings(reporter, gateway)
    }
}

fn websocket(reporter: &Reporter, options: &Options) -> WebSocketVarz {
    let Some(websocket) = &options.websocket else { return WebSocketVarz::default() };
    WebSocketVarz {
        host: websocket.listen.host.clone(),
        port: reporter.bus.websocket_address.get().map_or(0, |address| i32::from(address.port())),
        advertise: websocket.advertise.clone().unwrap_or_default(),
        no_auth_user: websocket.no_auth_user.clone().unwrap_or_default(),
        jwt_cookie: websocket.cookies.jwt.clone().unwrap_or_default(),
        handshake_timeout: websocket.handshake_timeout.unwrap_or_default(),
        auth_timeout: websocket.auth_timeout.unwrap_or_default().as_secs_f64(),
        no_tls: websocket.no_tls,
        tls_map: websocket.tls.as_ref().is_some_and(|tls| tls.map),
        tls_pinned_certs: websocket.tls.iter().flat_map(|tls| &tls.pinned_certs).cloned().collect(),
        same_origin: websocket.same_origin,
        allowed_origins: websocket.allowed_origins.iter().map(ToString::to_string).collect(),
        compression: websocket.compression,
        tls_ocsp_peer_verify: websocket.tls.as_ref().is_some_and(|tls| tls.verify && tls.ocsp_peer.is_some()),
        tls_cert_not_after: not_after(reporter.client_service.tls().websocket.as_ref()),
    }
}

fn mqtt(reporter: &Reporter, options: &Options) -> MqttVarz {
    let Some(mqtt) = &options.mqtt else { return MqttVarz::default() };
    MqttVarz {
        host: mqtt.listen.host.clone(),
        port: reporter.client_service.mqtt_address().map_or(0, |address| i32::from(address.port())),
        no_auth_user: mqtt.no_auth_user.clone().unwrap_or_default(),
        auth_timeout: mqtt.auth_timeout.unwrap_or_default().as_secs_f64(),
        tls_map: mqtt.tls.as_ref().is_some_and(|tls| tls.map),
        tls_timeout: tls_timeout(mqtt.tls.as_ref()),
        tls_pinned_certs: mqtt.tls.iter().flat_map(|tls| &tls.pinned_certs).cloned().collect(),
        js_domain: mqtt.js_domain.clone().unwrap_or_default(),
        ack_wait: mqtt.ack_wait,
        max_ack_pending: mqtt.max_ack_pending.into(),
        tls_ocsp_peer_verify: mqtt.tls.as_ref().is_some_and(|tls| tls.verify && tls.ocsp_peer.is_some()),
        tls_cert_not_after: not_after(reporter.client_service.tls().mqtt.as_ref()),
    }
}

/// When the certificate in use expires.
fn not_after(acceptor: Option<&Acceptor>) -> Time {
    let seconds = acceptor.and_then(Acceptor::not_after);
    seconds.map(|seconds| Time::from_unix_nanos(i128::from(seconds) * 1_000_000_000)).unwrap_or_default()
}

fn pool_size(cluster: &Cluster) -> i32 {
    match cluster.pool {
        RoutePool::Disabled => -1,
        RoutePool::Size(size) => i32::try_from(size.get()).unwrap_or(i32::MAX),
    }
}

fn tls_timeout(tls: Option<&Tls>) -> f64 {
    tls.map_or(TLS_TIMEOUT_DEFAULT, |tls| tls.timeout.as_secs_f64())
}

fn write_timeout(policy: WriteTimeout) -> &'static str {
    match policy {
        WriteTimeout::Default => "",
        WriteTimeout::Close => "close",
        WriteTimeout::Retry => "retry",
    }
}

/// Accounts that have connections or streams; the system account always counts, because the server itself is
/// in it.
pub(super) fn active_accounts(reporter: &Reporter) -> i64 {
    let jetstream = reporter.jetstream.get();
    let has_streams = |name: &str| {
        let entry = jetstream.and_then(|jetstream| jetstream.engine().directory().account(name));
        entry.is_some_and(|entry| !entry.streams.read().is_empty())
    };
    let all = reporter.bus.accounts.all();
    let active = all
        .iter()
        .filter(|account| account.is_system() || account.connections() > 0 || has_streams(account.name()));
    i64::from(count(active.count()))
}

/// The `leaf` block.
fn leaf(reporter: &Reporter, options: &Leafnodes) -> LeafVarz {
    let remotes = options.remotes.iter().map(leaf_remote).collect();
    let Some(listen) = &options.listen else {
        return LeafVarz { remotes, ..LeafVarz::default() };
    };
    let (service, tls) = (&reporter.leaf_service, options.tls.as_ref());
    LeafVarz {
        host: listen.host.clone(),
        port: service.address().map_or(0, |address| i32::from(address.port())),
        auth_timeout: options.auth_timeout().as_secs_f64(),
        tls_timeout: tls_timeout(tls),
        tls_required: tls.is_some(),
        tls_verify: tls.is_some_and(|tls| tls.verify),
        remotes,
        tls_ocsp_peer_verify: tls.is_some_and(|tls| tls.verify && tls.ocsp_peer.is_some()),
        write_deadline: options.write_deadline.unwrap_or_default(),
        write_timeout: write_timeout(options.write_timeout).to_owned(),
        tls_cert_not_after: not_after(service.settings().acceptor.as_ref()),
    }
}

fn leaf_remote(remote: &LeafRemote) -> RemoteVarz {
    RemoteVarz {
        local_account: remote.account.clone(),
        tls_timeout: remote.tls.as_ref().map_or(0.0, |tls| tls.timeout.as_secs_f64()),
        urls: remote.urls.iter().map(|url| url.address.authority()).collect(),
        deny: DenyRules { exports: remote.deny_exports.clone(), imports: remote.deny_imports.clone() },
        tls_ocsp_peer_verify: remote.tls.as_ref().is_some_and(|tls| tls.ocsp_peer.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_compared_in_lower_case() {
        let options =
            Options { server_tags: vec!["AZ:A".into(), " ssd ".into(), "az:a".into()], ..Options::default() };
        assert_eq!(tags(&options), ["az:a", "ssd"]);
    }

    #[test]
    fn a_pool_that_is_off_is_written_as_the_configuration_writes_it() {
        let cluster = Cluster { pool: RoutePool::Disabled, ..Cluster::default() };
        assert_eq!((pool_size(&cluster), pool_size(&Cluster::default())), (-1, 3));
    }

    #[test]
    fn counters_are_summed_over_kinds() {
        let stats = Stats::default();
        stats.slow_clients.store(2, Relaxed);
        stats.slow_routes.store(1, Relaxed);
        stats.stale_connections.store(4, Relaxed);
        stats.in_bytes.store(u64::MAX, Relaxed);
        let mut varz = Varz::default();
        show_counters(&mut varz, &stats);
        assert_eq!((varz.slow_consumers, varz.stale_connections, varz.in_bytes), (3, 4, i64::MAX));
        assert_eq!(varz.slow_consumer_stats.routes, 1);
    }
}
