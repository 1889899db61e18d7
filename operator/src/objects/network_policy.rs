//! The NetworkPolicy of the server pods. It restricts ingress only.
//!
//! Ports are named, so the policy fits old and new pods while a rollout changes a port number.

use crd::NatsCluster;
use crd::jetstream::account::{AllowedNamespaces, From};
use crd::nats_cluster::listeners::ServiceType;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::files::{GATEWAY, LEAFNODES, MQTT};
use super::identity::{Identity, Labels};
use super::services::{CLIENT_PORT, CLUSTER_PORT, MONITOR_PORT, WEBSOCKET_PORT};

/// The NetworkPolicy. Unless the spec asks for more, it closes only the monitoring port, which has no login.
#[must_use]
pub fn build(identity: &Identity, cluster: &NatsCluster, operator_namespace: &str) -> NetworkPolicy {
    let spec = &cluster.spec;
    let operator_labels = [("app.kubernetes.io/name".to_owned(), "myelin-operator".to_owned())];
    let operator = NetworkPolicyPeer {
        pod_selector: Some(matching(operator_labels.into())),
        ..namespace(operator_namespace)
    };
    let mut monitoring = vec![namespace(&identity.namespace), operator.clone()];
    let client_ports =
        [CLIENT_PORT].into_iter().chain(spec.websocket.as_ref().map(|_| WEBSOCKET_PORT)).map(named);
    let listeners = listener_rules(identity, cluster);
    let mut rules = Vec::new();
    if let Some(settings) = &spec.network_policy {
        let own =
            NetworkPolicyPeer { pod_selector: Some(matching(identity.selector())), ..Default::default() };
        monitoring.extend(settings.monitoring_from.clone());
        rules.extend([
            (vec![named(CLUSTER_PORT)], Some([vec![own], settings.routes_from.clone()].concat())),
            (vec![named(CLIENT_PORT)], Some(vec![operator])),
            (
                client_ports.collect(),
                settings.clients_from.clone().or_else(|| default_clients(identity, cluster)),
            ),
            (vec![named(MONITOR_PORT)], Some(monitoring)),
        ]);
        rules.extend(listeners.map(|(name, from)| (vec![named(name)], from)));
    } else {
        // The ranges cover sidecars and additionalConfig. The names are for network plugins without ranges.
        let known =
            client_ports.chain([CLUSTER_PORT].into_iter().chain(listeners.map(|(name, _)| name)).map(named));
        let open = known.chain(all_except(spec.monitoring.port)).collect();
        rules.extend([(open, None), (vec![named(MONITOR_PORT)], Some(monitoring))]);
    }
    // To Kubernetes, a rule with an empty list of peers admits everyone.
    rules.retain(|(_, from)| from.as_ref().is_none_or(|peers| !peers.is_empty()));
    let ingress =
        rules.into_iter().map(|(ports, from)| NetworkPolicyIngressRule { from, ports: Some(ports) });
    NetworkPolicy {
        metadata: identity.owned(identity.name.clone()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(matching(identity.selector())),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(ingress.collect()),
            egress: None,
        }),
    }
}

fn named(port: &str) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::String(port.to_owned())),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    }
}

/// Every port but one of TCP.
fn all_except(port: i32) -> impl Iterator<Item = NetworkPolicyPort> {
    let ranges = [("TCP", 1, port - 1), ("TCP", port + 1, 65_535), ("UDP", 1, 65_535)];
    ranges.into_iter().filter(|(_, first, last)| first <= last).map(|(protocol, first, last)| {
        NetworkPolicyPort {
            port: Some(IntOrString::Int(first)),
            protocol: Some(protocol.to_owned()),
            end_port: Some(last),
        }
    })
}

/// The peers of each dedicated listener; `None` admits every address.
fn listener_rules(
    identity: &Identity,
    cluster: &NatsCluster,
) -> impl Iterator<Item = (&'static str, Option<Vec<NetworkPolicyPeer>>)> {
    let spec = &cluster.spec;
    let gateway = spec.gateway.as_ref().map(|gateway| {
        let keys = cluster.gateway_remotes().filter_map(|it| Some(it.cluster_ref.as_ref()?.resolve(cluster)));
        let pods = keys.map(|key| NetworkPolicyPeer {
            pod_selector: Some(matching(Identity::selector_of(&key.name))),
            ..namespace(&key.namespace)
        });
        (GATEWAY, Some(pods.chain(gateway.allow_from.clone()).collect()))
    });
    let default = |type_, grant| (type_ == ServiceType::ClusterIP).then(|| granted(identity, grant));
    let leafnodes = spec.leafnode_listener().map(|it| {
        (
            LEAFNODES,
            it.allow_from.clone().or_else(|| default(it.service.type_, it.allowed_namespaces.as_ref())),
        )
    });
    let mqtt = spec.mqtt.as_ref().map(|it| {
        (MQTT, it.allow_from.clone().or_else(|| default(it.service.type_, spec.allowed_namespaces.as_ref())))
    });
    [gateway, leafnodes, mqtt].into_iter().flatten()
}

/// The namespaces that may use the cluster; `None`, which admits every address, if it is exposed.
fn default_clients(identity: &Identity, cluster: &NatsCluster) -> Option<Vec<NetworkPolicyPeer>> {
    if cluster.spec.external_access.is_some() || cluster.spec.service.type_ != ServiceType::ClusterIP {
        return None;
    }
    Some(granted(identity, cluster.spec.allowed_namespaces.as_ref()))
}

/// The cluster's namespace and those of a grant.
fn granted(identity: &Identity, grant: Option<&AllowedNamespaces>) -> Vec<NetworkPolicyPeer> {
    let grant = grant.cloned().unwrap_or_default();
    let selector = match grant.from {
        From::Same => None,
        From::All => Some(LabelSelector::default()),
        From::Selector => grant.selector,
    };
    let selected = selector
        .map(|selector| NetworkPolicyPeer { namespace_selector: Some(selector), ..Default::default() });
    let names = [&identity.namespace].into_iter().chain(&grant.names);
    names.map(|name| namespace(name)).chain(selected).collect()
}

fn namespace(name: &str) -> NetworkPolicyPeer {
    let labels = [("kubernetes.io/metadata.name".to_owned(), name.to_owned())];
    NetworkPolicyPeer { namespace_selector: Some(matching(labels.into())), ..Default::default() }
}

fn matching(labels: Labels) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}
