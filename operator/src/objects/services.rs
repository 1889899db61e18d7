//! The Services and the ServiceAccount of a cluster.

use crd::NatsCluster;
use crd::nats_account::Key;
use crd::nats_cluster::listeners::{self, ServiceType, TrafficPolicy};
use k8s_openapi::api::core::v1::{Service, ServiceAccount, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::files::{GATEWAY, LEAFNODES, MQTT};
use super::identity::Identity;

/// Names of the ports, in pods and in Services.
pub const CLIENT_PORT: &str = "client";
/// Port of routes.
pub const CLUSTER_PORT: &str = "cluster";
/// Port of health and metrics.
pub const MONITOR_PORT: &str = "monitor";
/// Port of WebSocket clients.
pub const WEBSOCKET_PORT: &str = "websocket";
/// Label on the per-server Services of external access.
pub const EXTERNAL_LABEL: &str = "myelin.dev/external";

/// Label on the Service of a gateway, leafnode, MQTT or monitoring listener: the listener's name.
pub const LISTENER_LABEL: &str = "myelin.dev/listener";

/// A listener with a Service of its own, so that exposing the client port does not expose it too.
pub struct Dedicated<'a> {
    /// The name of the listener and of its port.
    pub name: &'static str,
    /// Its port.
    pub port: i32,
    /// The settings of its Service.
    pub service: &'a listeners::Service,
    /// The address that the spec advertises for it.
    pub advertise: Option<&'a str>,
}

/// The enabled gateway, leafnode and MQTT listeners.
pub fn dedicated(cluster: &NatsCluster) -> impl Iterator<Item = Dedicated<'_>> {
    let spec = &cluster.spec;
    let gateway = spec.gateway.as_ref().map(|it| (GATEWAY, it.port, &it.service, it.advertise.as_deref()));
    let leafnodes =
        spec.leafnode_listener().map(|it| (LEAFNODES, it.port, &it.service, it.advertise.as_deref()));
    let mqtt = spec.mqtt.as_ref().map(|it| (MQTT, it.port, &it.service, None));
    let enabled = [gateway, leafnodes, mqtt].into_iter().flatten();
    enabled.map(|(name, port, service, advertise)| Dedicated { name, port, service, advertise })
}

/// The name of a dedicated listener's Service.
#[must_use]
pub fn listener_service(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}")
}

/// The host name of that Service.
#[must_use]
pub fn listener_host(cluster: &Key, listener: &str) -> String {
    format!("{}.{}.svc", listener_service(&cluster.name, listener), cluster.namespace)
}

fn port(name: &str, number: i32, protocol: &str) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: number,
        protocol: Some("TCP".to_owned()),
        app_protocol: Some(protocol.to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}

/// The headless Service. It includes unready pods, because servers must find each other to become ready.
#[must_use]
pub fn headless(identity: &Identity, cluster: &NatsCluster) -> Service {
    let spec = &cluster.spec;
    Service {
        metadata: identity.owned(identity.headless()),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(identity.selector()),
            ports: Some(
                [
                    port(CLIENT_PORT, spec.clients.port, client_protocol(cluster)),
                    port(CLUSTER_PORT, spec.routes.port, "tcp"),
                    port(MONITOR_PORT, spec.monitoring.port, "http"),
                ]
                .into_iter()
                .chain(websocket_port(cluster))
                .chain(dedicated(cluster).map(|it| port(it.name, it.port, "tcp")))
                .collect(),
            ),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// The client Service, which has ready pods only.
#[must_use]
pub fn client(identity: &Identity, cluster: &NatsCluster) -> Service {
    let client = port(CLIENT_PORT, cluster.spec.clients.port, client_protocol(cluster));
    let node_port = cluster.spec.websocket.as_ref().and_then(|websocket| websocket.node_port);
    let websocket = websocket_port(cluster).map(|port| ServicePort { node_port, ..port });
    let ports = [client].into_iter().chain(websocket).collect();
    balanced(identity, identity.name.clone(), &cluster.spec.service, ports)
}

/// The Service of each dedicated listener, and that of the monitoring port if the spec asks for one.
#[must_use]
pub fn listeners(identity: &Identity, cluster: &NatsCluster) -> Vec<Service> {
    let service = |listener: &str, settings, port| {
        let mut service =
            balanced(identity, listener_service(&identity.name, listener), settings, vec![port]);
        service
            .metadata
            .labels
            .get_or_insert_default()
            .insert(LISTENER_LABEL.to_owned(), listener.to_owned());
        service
    };
    let listeners::Monitoring { port: number, service: settings } = &cluster.spec.monitoring;
    let monitoring =
        settings.as_ref().map(|it| service("monitoring", it, port(MONITOR_PORT, *number, "http")));
    dedicated(cluster)
        .map(|it| service(it.name, it.service, port(it.name, it.port, "tcp")))
        .chain(monitoring)
        .collect()
}

/// A Service in front of all ready pods. The node port of `settings` is that of the first port.
fn balanced(
    identity: &Identity,
    name: String,
    settings: &listeners::Service,
    mut ports: Vec<ServicePort>,
) -> Service {
    let mut metadata = identity.owned(name);
    metadata.labels = Some(identity.labels(&settings.labels));
    ports[0].node_port = settings.node_port;
    if !settings.annotations.is_empty() {
        metadata.annotations = Some(settings.annotations.clone());
    }
    let type_ = match settings.type_ {
        ServiceType::ClusterIP => "ClusterIP",
        ServiceType::NodePort => "NodePort",
        ServiceType::LoadBalancer => "LoadBalancer",
    };
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(type_.to_owned()),
            selector: Some(identity.selector()),
            load_balancer_class: settings.load_balancer_class.clone(),
            load_balancer_source_ranges: source_ranges(&settings.load_balancer_source_ranges),
            external_traffic_policy: settings.external_traffic_policy.map(traffic_policy),
            ports: Some(ports),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// A LoadBalancer Service for each of `servers` pods, if external access is enabled.
#[must_use]
pub fn external(identity: &Identity, cluster: &NatsCluster, servers: i32) -> Vec<Service> {
    let Some(settings) = &cluster.spec.external_access else { return Vec::new() };
    let service = |pod: String| {
        let mut metadata = identity.owned(format!("{pod}-external"));
        metadata.labels.get_or_insert_default().insert(EXTERNAL_LABEL.to_owned(), "true".to_owned());
        let host = format!("{pod}.{}", settings.domain);
        let annotations = metadata.annotations.insert(settings.annotations.clone());
        annotations.insert("external-dns.alpha.kubernetes.io/hostname".to_owned(), host);
        let mut selector = identity.selector();
        selector.insert("statefulset.kubernetes.io/pod-name".to_owned(), pod);
        let spec = ServiceSpec {
            type_: Some("LoadBalancer".to_owned()),
            selector: Some(selector),
            load_balancer_class: settings.load_balancer_class.clone(),
            external_traffic_policy: settings.external_traffic_policy.map(traffic_policy),
            load_balancer_source_ranges: source_ranges(&settings.load_balancer_source_ranges),
            ports: Some(vec![port(CLIENT_PORT, cluster.spec.clients.port, client_protocol(cluster))]),
            ..ServiceSpec::default()
        };
        Service { metadata, spec: Some(spec), ..Service::default() }
    };
    (0..servers).map(|ordinal| service(identity.pod(ordinal))).collect()
}

fn source_ranges(ranges: &[String]) -> Option<Vec<String>> {
    (!ranges.is_empty()).then(|| ranges.to_vec())
}

fn traffic_policy(policy: TrafficPolicy) -> String {
    match policy {
        TrafficPolicy::Cluster => "Cluster".to_owned(),
        TrafficPolicy::Local => "Local".to_owned(),
    }
}

fn websocket_port(cluster: &NatsCluster) -> Option<ServicePort> {
    let settings = cluster.spec.websocket.as_ref()?;
    let protocol = if settings.tls.is_some() { "kubernetes.io/wss" } else { "kubernetes.io/ws" };
    Some(port(WEBSOCKET_PORT, settings.port, protocol))
}

fn client_protocol(cluster: &NatsCluster) -> &'static str {
    if cluster.spec.clients.tls.as_ref().is_some_and(|tls| tls.handshake_first) { "tls" } else { "tcp" }
}

/// The pods' ServiceAccount, unless the spec names an existing one.
#[must_use]
pub fn service_account(identity: &Identity, cluster: &NatsCluster) -> Option<ServiceAccount> {
    let settings = &cluster.spec.service_account;
    if !settings.create {
        return None;
    }
    let mut metadata = identity.owned(service_account_name(identity, cluster));
    if !settings.annotations.is_empty() {
        metadata.annotations = Some(settings.annotations.clone());
    }
    Some(ServiceAccount {
        metadata,
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    })
}

/// Name of the pods' ServiceAccount.
#[must_use]
pub fn service_account_name(identity: &Identity, cluster: &NatsCluster) -> String {
    cluster.spec.service_account.name.clone().unwrap_or_else(|| identity.name.clone())
}
