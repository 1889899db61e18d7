//! What a server listens on, and the Service in front of it.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::{Duration, Empty, Size};

/// The client listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Clients {
    /// Client port.
    #[serde(default = "default_client_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// TLS for client connections. Disabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Confirms that passwords may cross the network in clear text. Required without tls if the Service is a load
    /// balancer or node port, or with externalAccess.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_tls: bool,
    /// Maximum number of client connections per server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_connections: Option<i64>,
    /// Maximum message size, in bytes or as a quantity such as 8Mi. At most 64Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_payload: Option<Size>,
    /// Maximum bytes buffered for a client before it is disconnected as a slow consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pending: Option<Size>,
    /// Maximum number of subscriptions per connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000_000))]
    pub max_subscriptions: Option<i64>,
    /// Maximum length of a protocol line, in bytes or as a quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_control_line: Option<Size>,
    /// How long a write to a client may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_deadline: Option<Duration>,
    /// Interval between pings to a client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ping_interval: Option<Duration>,
    /// Unanswered pings after which a client is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_pings_out: Option<i64>,
    /// Address advertised to clients, as `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub advertise: Option<String>,
    /// User assigned to clients that send no credentials. Requires auth.allowAnonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub no_auth_user: Option<String>,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            port: default_client_port(),
            tls: None,
            no_tls: false,
            max_connections: None,
            max_payload: None,
            max_pending: None,
            max_subscriptions: None,
            max_control_line: None,
            write_deadline: None,
            ping_interval: None,
            max_pings_out: None,
            advertise: None,
            no_auth_user: None,
        }
    }
}

const fn default_client_port() -> i32 {
    4222
}

/// A certificate in an existing Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Secret key that holds the certificate chain.
    #[serde(default = "default_cert_key")]
    #[schemars(length(min = 1, max = 253))]
    pub cert_key: String,
    /// Secret key that holds the private key.
    #[serde(default = "default_key_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key_key: String,
    /// Secret key that holds the CA certificates used to verify peers.
    #[serde(default = "default_ca_key")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_key: String,
}

fn default_cert_key() -> String {
    "tls.crt".to_owned()
}

fn default_key_key() -> String {
    "tls.key".to_owned()
}

pub(super) fn default_ca_key() -> String {
    "ca.crt".to_owned()
}

/// A certificate that the operator requests from cert-manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertManager {
    /// The issuer.
    pub issuer_ref: IssuerRef,
    /// Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
    /// externalAccess, and is not allowed for routes.
    #[serde(default)]
    pub public_names_only: bool,
    /// Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub common_name: Option<String>,
}

/// A cert-manager issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of the issuer. Defaults to cert-manager.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// The certificate settings that all listeners have.
#[derive(Clone, Copy, Debug, Default)]
pub struct CertificateSource<'a> {
    /// An existing Secret.
    pub secret: Option<&'a TlsSecret>,
    /// A cert-manager issuer. The built-in CA is used if there is neither.
    pub cert_manager: Option<&'a CertManager>,
    /// Additional names.
    pub dns_names: &'a [String],
}

/// TLS for client connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1")
    .message("name exactly one source of the certificate in clients.tls: builtin: {}, secret or certManager"))]
pub struct ClientTls {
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
    /// Requires a client certificate signed by the CA (mutual TLS).
    #[serde(default)]
    pub verify: bool,
    /// Secret with the operator's own client certificate, in tls.crt and tls.key. Needed with verify if the
    /// server certificate lacks the clientAuth usage or comes from another CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub operator_secret_name: Option<String>,
    /// How long a handshake may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// Performs the TLS handshake before the server sends INFO.
    #[serde(default)]
    pub handshake_first: bool,
}

/// Mutual TLS for routes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.builtin), has(self.secret), has(self.certManager), self.disabled].filter(x, x).size() == 1")
    .message("choose exactly one of builtin: {}, secret, certManager and disabled: true in routes.tls"))]
pub struct RouteTls {
    /// Uses a certificate from the operator's built-in CA. Write `builtin: {}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub builtin: Option<Empty>,
    /// Uses the certificate in a Secret. It needs both the serverAuth and clientAuth usages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<TlsSecret>,
    /// Requests a certificate from cert-manager. The issuer must fill ca.crt, as a CA issuer does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_manager: Option<CertManager>,
    /// Disables TLS on routes.
    #[serde(default)]
    pub disabled: bool,
}

/// A user name and password in a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteAuthRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Secret key that holds the user name.
    #[serde(default = "default_username_key")]
    #[schemars(length(min = 1, max = 253))]
    pub username_key: String,
    /// Secret key that holds the password.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub password_key: String,
}

fn default_username_key() -> String {
    "username".to_owned()
}

fn default_password_key() -> String {
    "password".to_owned()
}

/// Replacement of the built-in CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaRotation {
    /// Minimum duration of each rotation step, Announcing and Switching. Clients must load the new CA bundle
    /// during the first. Defaults to 24h, or to 0s if only routes use the built-in CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Duration>,
}

/// The route listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Routes {
    /// Route port.
    #[serde(default = "default_route_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// Mutual TLS for routes. Uses the built-in CA if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<RouteTls>,
    /// Number of route connections between two servers. -1 disables pooling.
    #[serde(default = "default_pool_size")]
    #[schemars(range(min = -1, max = 64))]
    #[x_kube(validation = Rule::new("self != 0").message("set routes.poolSize to the number of connections between two servers, or to -1 for one without pooling"))]
    pub pool_size: i32,
    /// Accounts that get a route connection of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 64)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub accounts: Vec<String>,
    /// Does not advertise the other servers' addresses to clients. Ignored with externalAccess.
    #[serde(default = "default_no_advertise")]
    pub no_advertise: bool,
    /// User and password that servers use with each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_secret_ref: Option<RouteAuthRef>,
    /// Generates a route password if authSecretRef is omitted. Defaults to true unless routes use the built-in CA
    /// and no listener verifies client certificates with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generate_password: Option<bool>,
    /// URLs of additional servers, as `nats-route://host:port`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 512), regex(pattern = r"^(nats-route|nats|tls)://.+$"))
    )]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub extra_routes: Vec<String>,
    /// Appends the Kubernetes cluster domain to route host names.
    #[serde(default)]
    pub use_fqdn: bool,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            port: default_route_port(),
            tls: None,
            pool_size: default_pool_size(),
            accounts: Vec::new(),
            no_advertise: default_no_advertise(),
            auth_secret_ref: None,
            generate_password: None,
            extra_routes: Vec::new(),
            use_fqdn: false,
        }
    }
}

impl Routes {
    /// Whether the operator generates the route password. By default it does unless the CA is the cluster's own, because
    /// only then a route certificate proves membership.
    #[must_use]
    pub fn generates_password(&self) -> bool {
        let has_own_ca = self.tls.as_ref().is_none_or(|tls| tls.builtin.is_some());
        self.auth_secret_ref.is_none() && self.generate_password.unwrap_or(!has_own_ca)
    }
}

const fn default_route_port() -> i32 {
    6222
}

const fn default_pool_size() -> i32 {
    3
}

const fn default_no_advertise() -> bool {
    true
}

/// The HTTP monitoring endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Port for /healthz, /metrics, /varz and the other monitoring endpoints.
    #[serde(default = "default_monitoring_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// The Service `<name>-monitoring`. None if omitted. The port has no authentication, and admits only the
    /// peers in networkPolicy.monitoringFrom from outside the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
}

impl Default for Monitoring {
    fn default() -> Self {
        Self { port: default_monitoring_port(), service: None }
    }
}

const fn default_monitoring_port() -> i32 {
    8222
}

/// Kind of the client Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Reachable inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Reachable on a port of every node.
    NodePort,
    /// Reachable through a load balancer.
    LoadBalancer,
}

/// External traffic policy. Requires type NodePort or LoadBalancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// Any pod.
    Cluster,
    /// Pods of the node that received it.
    Local,
}

/// The Service for client connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.loadBalancerClass) || self.type == 'LoadBalancer'")
        .message("service.loadBalancerClass needs service.type LoadBalancer"),
    validation = Rule::new("!has(self.loadBalancerSourceRanges) || self.type == 'LoadBalancer'")
        .message("service.loadBalancerSourceRanges needs service.type LoadBalancer"),
    validation = Rule::new("!has(self.nodePort) || self.type != 'ClusterIP'")
        .message("service.nodePort needs service.type NodePort or LoadBalancer"),
    validation = Rule::new("!has(self.externalTrafficPolicy) || self.type != 'ClusterIP'")
        .message("service.externalTrafficPolicy needs service.type NodePort or LoadBalancer")
)]
pub struct Service {
    /// Service type.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// Labels for the Service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Annotations for the Service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// Load balancer class. Requires type LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// External traffic policy. Requires type NodePort or LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
}
