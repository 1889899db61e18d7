//! Gateways and leafnodes: the links from a cluster to other clusters.

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::listeners::{CertManager, CertificateSource, RouteAuthRef, Service, TlsSecret};
use crate::common::Empty;
use crate::jetstream::account::AllowedNamespaces;
use crate::reference::Reference;

/// The port of a gateway listener, and of a gateway URL without one.
pub const GATEWAY_PORT: u16 = 7222;
/// The port of a leafnode listener, and of a leafnode URL without one.
pub const LEAFNODE_PORT: u16 = 7422;

/// The gateway listener and the other clusters of the super-cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!(has(self.tls) && self.noTls)")
        .message("set gateway.tls or gateway.noTls, but not both"),
    validation = Rule::new("!self.noTls || has(self.authSecretRef)")
        .message("without TLS, any server could join and read every account: set gateway.authSecretRef, or remove gateway.noTls"),
    validation = Rule::new("!self.noTls || !has(self.remotes) || self.remotes.all(r, !has(r.caSecretRef))")
        .message("caSecretRef of a gateway remote has no effect without TLS: remove it, or remove gateway.noTls")
)]
pub struct Gateway {
    /// Gateway port.
    #[serde(default = "default_gateway_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// Mutual TLS for gateways. Uses the built-in CA if omitted. The certificate needs the serverAuth and clientAuth
    /// usages, and its Secret needs the CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ListenerTls>,
    /// Disables TLS on gateways. Requires authSecretRef.
    #[serde(default)]
    pub no_tls: bool,
    /// User and password that other clusters must present, and that this cluster presents to them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_secret_ref: Option<RouteAuthRef>,
    /// Rejects clusters that are not listed in remotes.
    #[serde(default = "default_true")]
    pub reject_unknown: bool,
    /// Address advertised to other clusters, as `host:port`. Defaults to the gateway Service. A host name is added
    /// to a builtin or certManager certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255), regex(pattern = r"^([a-z0-9.-]+|\[[0-9a-f:]+\]):[0-9]{1,5}$"))]
    pub advertise: Option<String>,
    /// The Service `<name>-gateway`.
    #[serde(default)]
    pub service: Service,
    /// Peers that the NetworkPolicy admits to the gateway port, in addition to the pods of each clusterRef.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub allow_from: Vec<NetworkPolicyPeer>,
    /// The other clusters. An entry with this cluster's own name is ignored. Adding or removing one, or changing
    /// its credentials, restarts the servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub remotes: Vec<GatewayRemote>,
}

/// Another cluster of the super-cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.clusterRef) != has(self.urls)")
        .message("set exactly one of clusterRef and urls in a gateway remote"),
    validation = Rule::new("has(self.clusterRef) || !has(self.port)")
        .message("port applies to a clusterRef: put the port into each of urls"),
    validation = Rule::new("!has(self.clusterRef) || !has(self.caSecretRef)")
        .message("a clusterRef brings the CA of that cluster: remove caSecretRef")
)]
pub struct GatewayRemote {
    /// The NATS cluster name of the remote. For a NatsCluster, that is its clusterName or metadata.name.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub name: String,
    /// A NatsCluster, which must list this cluster by clusterRef too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<Reference>,
    /// The gateway port of that NatsCluster. Defaults to this cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<i32>,
    /// Gateway addresses, as `nats://host:7222`, without credentials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(
            length(max = 300),
            regex(pattern = r"^(nats|tls)://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?$")
        )
    )]
    pub urls: Vec<String>,
    /// The CA of the remote, if it differs from this cluster's. Every certificate that it signs can connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<CaRef>,
    /// User and password for this remote. Defaults to gateway.authSecretRef.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_secret_ref: Option<RouteAuthRef>,
}

/// Leafnode connections, accepted and outgoing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Leafnodes {
    /// Accepts leafnodes, which log in as users of the cluster's accounts. No port is opened if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listener: Option<LeafnodeListener>,
    /// Hubs that every server connects to. Changes need no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub remotes: Vec<LeafnodeRemote>,
}

/// The leafnode listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!(has(self.tls) && self.noTls)")
    .message("set leafnodes.listener.tls or leafnodes.listener.noTls, but not both"))]
pub struct LeafnodeListener {
    /// Leafnode port.
    #[serde(default = "default_leafnode_port")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: i32,
    /// TLS for leafnode connections. Uses the built-in CA if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ListenerTls>,
    /// Disables TLS. Passwords then cross the network in clear text.
    #[serde(default)]
    pub no_tls: bool,
    /// Confirms that leafnodes may connect without credentials. Required with auth.mode None or clients.noAuthUser,
    /// unless tls.verify is set and websocket is not.
    #[serde(default)]
    pub allow_anonymous: bool,
    /// Other namespaces whose NatsClusters may name this one in a clusterRef. They get its address and CA, and
    /// still need a user. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_namespaces: Option<AllowedNamespaces>,
    /// Address advertised to leafnodes, as `host:port`. None if omitted. A host name is added to a builtin or
    /// certManager certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255), regex(pattern = r"^([a-z0-9.-]+|\[[0-9a-f:]+\]):[0-9]{1,5}$"))]
    pub advertise: Option<String>,
    /// The Service `<name>-leafnodes`.
    #[serde(default)]
    pub service: Service,
    /// Peers that the NetworkPolicy admits to the leafnode port. Defaults to this namespace and allowedNamespaces,
    /// or to every address if the Service is a load balancer or node port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub allow_from: Option<Vec<NetworkPolicyPeer>>,
}

/// A hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.clusterRef) != has(self.urls)")
        .message("set exactly one of clusterRef and urls in a leafnode remote"),
    validation = Rule::new("!has(self.clusterRef) || !has(self.caSecretRef)")
        .message("a clusterRef brings the CA of that cluster: remove caSecretRef"),
    validation = Rule::new("[has(self.authSecretRef), has(self.credentialsSecretRef), has(self.nkeySecretRef)].filter(x, x).size() <= 1")
        .message("set at most one of authSecretRef, credentialsSecretRef and nkeySecretRef in a leafnode remote")
)]
pub struct LeafnodeRemote {
    /// Name of the link in the status and in events.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub name: String,
    /// A NatsCluster with a leafnode listener. In another namespace, it must list this one in
    /// leafnodes.listener.allowedNamespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ref: Option<Reference>,
    /// Addresses of the hub, as `nats-leaf://`, `tls://`, `ws://` or `wss://` URLs without credentials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(
            length(max = 512),
            regex(
                pattern = r"^(nats|nats-leaf|tls|ws|wss)://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$"
            )
        )
    )]
    pub urls: Vec<String>,
    /// The local account to connect, by its name in NATS; in auth.mode Jwt, its public key. Required unless
    /// auth.mode is None or Token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub account: Option<String>,
    /// User and password on the hub. The Secret of a NatsUser has these keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_secret_ref: Option<RouteAuthRef>,
    /// A credentials file with a user JWT and its seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<KeyRef>,
    /// The NKey seed of a user on the hub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nkey_secret_ref: Option<KeyRef>,
    /// The CA of the hub. With it, the link uses TLS. Defaults to the CAs of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<CaRef>,
    /// Secret with a client certificate, in tls.crt and tls.key. With it, the link uses TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub certificate_secret_name: Option<String>,
    /// Performs the TLS handshake before the hub sends INFO.
    #[serde(default)]
    pub handshake_first: bool,
    /// Subjects that are not accepted from the hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub deny_imports: Vec<String>,
    /// Subjects that are not sent to the hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub deny_exports: Vec<String>,
    /// Keeps the stamps of the hub's messages. Otherwise they name this link as their publisher.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trust_stamps: bool,
}

/// TLS of a gateway, leafnode or MQTT listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1")
    .message("name exactly one source of the certificate: builtin: {}, secret or certManager"))]
pub struct ListenerTls {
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
    /// Requires a client certificate signed by the CA (mutual TLS). Gateways always do.
    #[serde(default)]
    pub verify: bool,
}

impl ListenerTls {
    /// Where the certificate comes from.
    #[must_use]
    pub fn source(&self) -> CertificateSource<'_> {
        let (secret, cert_manager) = (self.secret.as_ref(), self.cert_manager.as_ref());
        CertificateSource { secret, cert_manager, dns_names: &self.dns_names }
    }
}

/// CA certificates in a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Secret key that holds the certificates.
    #[serde(default = "super::listeners::default_ca_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// One key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key inside the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_gateway_port() -> i32 {
    GATEWAY_PORT.into()
}

fn default_leafnode_port() -> i32 {
    LEAFNODE_PORT.into()
}

const fn default_true() -> bool {
    true
}

/// The host of an advertised `host:port`, unless it is an IP address.
#[must_use]
pub fn advertised_name(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    host.ends_with(|last: char| last.is_ascii_lowercase()).then_some(host)
}
