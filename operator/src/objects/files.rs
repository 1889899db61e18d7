//! The paths of the configuration and certificates in a pod, and the Secrets that they come from.

use config::lang::Value;
use crd::NatsCluster;
use crd::nats_cluster::listeners::CertificateSource;
use k8s_openapi::api::core::v1::PodSpec;

use super::identity::Identity;

/// Folder with everything a server reads.
pub const FOLDER: &str = "/etc/nats";
/// The configuration file.
pub const CONFIG_PATH: &str = "/etc/nats/nats.conf";
/// The per-server file that the configuration includes when zone tags are enabled.
pub const SERVER_CONFIG: &str = "server.conf";
/// Listener of clients, in names of Secrets and folders.
pub const CLIENTS: &str = "clients";
/// Listener of routes.
pub const ROUTES: &str = "routes";
/// Listener of WebSocket clients.
pub const WEBSOCKET: &str = "websocket";
/// The gateway listener.
pub const GATEWAY: &str = "gateway";
/// The leafnode listener.
pub const LEAFNODES: &str = "leafnodes";
/// The MQTT listener.
pub const MQTT: &str = "mqtt";
/// Every listener that can have a certificate.
pub const LISTENERS: [&str; 6] = [CLIENTS, ROUTES, WEBSOCKET, GATEWAY, LEAFNODES, MQTT];
/// The keys that sign ServiceAccount tokens: the key in the configuration Secret, and the file below [`FOLDER`].
pub const TOKEN_KEYS: &str = "jwks.json";

/// The certificate of one listener: which Secret, and which of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The listener that presents it.
    pub listener: &'static str,
    /// Secret that holds it.
    pub secret: String,
    /// Whether the operator issues it.
    pub builtin: bool,
    /// Key of the certificate chain.
    pub cert_key: String,
    /// Key of the private key.
    pub key_key: String,
    /// The key of the CA that verifies peers; `None` without verification.
    pub ca_key: Option<String>,
}

impl TlsFiles {
    /// Keys of the Secret and the files they become below [`FOLDER`].
    #[must_use]
    pub fn items(&self) -> Vec<(String, String)> {
        let mut items =
            vec![(self.cert_key.clone(), self.file("tls.crt")), (self.key_key.clone(), self.file("tls.key"))];
        if let Some(ca_key) = &self.ca_key {
            items.push((ca_key.clone(), self.file("ca.crt")));
        }
        items
    }

    /// Full path of one of the files.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        format!("{FOLDER}/{}", self.file(name))
    }

    /// The `tls` block that names the files.
    #[must_use]
    pub fn block(&self) -> Value {
        let mut tls = Value::from([("cert_file", self.path("tls.crt")), ("key_file", self.path("tls.key"))]);
        if self.ca_key.is_some() {
            tls.insert("ca_file", self.path("ca.crt"));
        }
        tls
    }

    /// The same, requiring client certificates if there is a CA to verify them.
    #[must_use]
    pub fn listener_block(&self) -> Value {
        let mut tls = self.block();
        if self.ca_key.is_some() {
            tls.insert("verify", true);
        }
        tls
    }

    fn file(&self, name: &str) -> String {
        file(self.listener, name)
    }
}

/// The certificate of a listener, if it uses TLS.
#[must_use]
pub fn find<'a>(tls: &'a [TlsFiles], listener: &str) -> Option<&'a TlsFiles> {
    tls.iter().find(|files| files.listener == listener)
}

/// The listeners that use TLS, in a fixed order, with the source of each certificate.
pub fn sources(cluster: &NatsCluster) -> impl Iterator<Item = (&'static str, CertificateSource<'_>)> {
    let spec = &cluster.spec;
    [
        (CLIENTS, spec.client_certificate()),
        (ROUTES, spec.route_certificate()),
        (WEBSOCKET, spec.websocket_certificate()),
        (GATEWAY, spec.gateway_certificate()),
        (LEAFNODES, spec.leafnode_certificate()),
        (MQTT, spec.mqtt_certificate()),
    ]
    .into_iter()
    .filter_map(|(listener, source)| Some((listener, source?)))
}

/// Certificates that the servers of a cluster need, in a fixed order.
#[must_use]
pub fn tls(identity: &Identity, cluster: &NatsCluster) -> Vec<TlsFiles> {
    // Without verification the CA is not needed, and a Secret need not hold one.
    sources(cluster).map(|(name, source)| listener(identity, name, source, verifies(cluster, name))).collect()
}

/// Whether a listener with TLS requires a certificate from its peers.
#[must_use]
pub fn verifies(cluster: &NatsCluster, listener: &str) -> bool {
    let spec = &cluster.spec;
    match listener {
        ROUTES | GATEWAY => true,
        CLIENTS => spec.clients.tls.as_ref().is_some_and(|tls| tls.verify),
        LEAFNODES => spec.leafnode_listener().and_then(|it| it.tls.as_ref()).is_some_and(|tls| tls.verify),
        MQTT => spec.mqtt.as_ref().and_then(|it| it.tls.as_ref()).is_some_and(|tls| tls.verify),
        _ => false,
    }
}

/// Whether a gateway's certificate must name the Service of a remote. This does not depend on the cluster's own
/// clients, because it trusts the remotes' CAs too. The servers behind `urls` may have names that are not listed.
#[must_use]
pub fn checks_gateway_names(cluster: &NatsCluster) -> bool {
    cluster.spec.gateway.as_ref().is_some_and(|gateway| gateway.reject_unknown)
        && cluster.gateway_remotes().all(|remote| remote.cluster_ref.is_some())
}

/// The certificate and key that a pod mounts for a listener. The CA is omitted.
#[must_use]
pub fn mounted(pod: &PodSpec, listener: &'static str) -> Option<TlsFiles> {
    let projections = pod.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
    projections.flat_map(|projection| projection.sources.iter().flatten()).find_map(|source| {
        let secret = source.secret.as_ref()?;
        let key = |name: &str| {
            let item = secret.items.iter().flatten().find(|item| item.path == file(listener, name))?;
            Some(item.key.clone())
        };
        Some(TlsFiles {
            listener,
            secret: secret.name.clone(),
            builtin: false,
            cert_key: key("tls.crt")?,
            key_key: key("tls.key")?,
            ca_key: None,
        })
    })
}

fn file(listener: &str, name: &str) -> String {
    format!("tls/{listener}/{name}")
}

fn listener(
    identity: &Identity,
    listener: &'static str,
    source: CertificateSource<'_>,
    verify: bool,
) -> TlsFiles {
    match source.secret {
        Some(secret) => TlsFiles {
            listener,
            secret: secret.name.clone(),
            builtin: false,
            cert_key: secret.cert_key.clone(),
            key_key: secret.key_key.clone(),
            ca_key: verify.then(|| secret.ca_key.clone()),
        },
        None => TlsFiles {
            listener,
            secret: match source.cert_manager {
                Some(_) => identity.managed_certificate(listener),
                None => identity.certificate(listener),
            },
            builtin: source.cert_manager.is_none(),
            cert_key: "tls.crt".to_owned(),
            key_key: "tls.key".to_owned(),
            ca_key: verify.then(|| "ca.crt".to_owned()),
        },
    }
}

/// Whether pods mount the whole configuration Secret. The files of remotes and of the backup come and go, and listing
/// them would restart the pods at every change.
#[must_use]
pub const fn mounts_all_keys(cluster: &NatsCluster) -> bool {
    cluster.spec.is_linked() || cluster.spec.backup.is_some()
}

/// Describes the mounted files. A change of this text needs new pods.
#[must_use]
pub fn layout(tls: &[TlsFiles]) -> String {
    tls.iter()
        .map(|files| {
            let items: Vec<String> =
                files.items().into_iter().map(|(key, path)| format!("{key}>{path}")).collect();
            format!("{}:{}:{}", files.listener, files.secret, items.join(","))
        })
        .collect::<Vec<_>>()
        .join(";")
}
