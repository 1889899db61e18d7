//! The WebSocket listener, access from outside Kubernetes and the NetworkPolicy.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::listeners::{CertManager, TlsSecret, TrafficPolicy};
use crate::common::{Duration, Empty};

/// The WebSocket listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.tls) != self.noTls")
    .message("set websocket.tls, or set websocket.noTls to true if an Ingress terminates TLS, but not both"))]
pub struct WebSocket {
    /// WebSocket port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// Fixed node port on the client Service. Requires service.type NodePort or LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// TLS for WebSocket connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<WebSocketTls>,
    /// Serves unencrypted WebSocket, for use behind a proxy that terminates TLS.
    #[serde(default)]
    pub no_tls: bool,
    /// Requires a browser's Origin header to match the Host header.
    #[serde(default)]
    pub same_origin: bool,
    /// Origins that browsers may connect from, such as `https://app.example.com`. If omitted, pages of other origins
    /// need credentials of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 512)))]
    pub allowed_origins: Vec<String>,
    /// Offers per-message compression.
    #[serde(default)]
    pub compression: bool,
    /// Name of the cookie that holds a user JWT. Requires auth.mode Jwt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub jwt_cookie: Option<String>,
    /// How long the HTTP upgrade may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handshake_timeout: Option<Duration>,
    /// Address advertised to WebSocket clients, as `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub advertise: Option<String>,
}

/// The default WebSocket port, which the console uses on loopback if there is no WebSocket listener.
pub const WEBSOCKET_PORT_DEFAULT: i32 = 8080;

const fn default_port() -> i32 {
    WEBSOCKET_PORT_DEFAULT
}

/// TLS for WebSocket connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1")
    .message("name exactly one source of the certificate in websocket.tls: builtin: {}, secret or certManager"))]
pub struct WebSocketTls {
    /// Uses a certificate from the operator's built-in CA. Write `builtin: {}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub builtin: Option<Empty>,
    /// Uses the certificate in a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<TlsSecret>,
    /// Requests a certificate from cert-manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_manager: Option<CertManager>,
    /// Additional names for a builtin or certManager certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(length(min = 1, max = 253), regex(pattern = r"^(\*\.)?[a-z0-9.-]*[a-z]$"))
    )]
    pub dns_names: Vec<String>,
}

/// A load balancer and a DNS name for each server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalAccess {
    /// Each server advertises `<pod>.<domain>` to clients. Its Service is annotated with that name for
    /// ExternalDNS.
    #[schemars(length(min = 1, max = 200), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z]$"))]
    pub domain: String,
    /// Annotations for each Service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Load balancer class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// CIDRs that the load balancer admits. All if omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// External traffic policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
}

/// Who may connect to the server pods. The operator and the cluster's own servers always may.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicy {
    /// Peers that may use the client and WebSocket ports. Defaults to this namespace and allowedNamespaces, or to
    /// every address if the cluster has a load balancer or node port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub clients_from: Option<Vec<NetworkPolicyPeer>>,
    /// Peers that may use the monitoring port besides this namespace and the operator, such as Prometheus.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub monitoring_from: Vec<NetworkPolicyPeer>,
    /// Additional peers that may use the route port, for routes.extraRoutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub routes_from: Vec<NetworkPolicyPeer>,
}
