//! `NatsCluster`: one routed cluster of servers.
//!
//! A field stands here only when the operator acts on it. What a later version will know is left out, so that
//! Kubernetes refuses it today.

pub mod auth;
pub mod backup;
mod error;
pub mod jetstream;
pub mod links;
pub mod listeners;
pub mod mqtt;
pub mod network;
pub mod overlay;
pub mod pod;
pub mod sizes;
pub mod status;
pub mod validate;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, PodSecurityContext, SecurityContext, Toleration, TopologySpreadConstraint,
};
use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::common::{Empty, Resources};
use crate::jetstream::account::AllowedNamespaces;
use crate::nats_backup::Phase;
use auth::Auth;
use backup::{Backup, Bootstrap};
use jetstream::{JetStream, Storage, ZoneTag};
use links::{Gateway, GatewayRemote, LeafnodeListener, LeafnodeRemote, Leafnodes, ListenerTls};
use listeners::{CaRotation, CertificateSource, Clients, Monitoring, Routes, Service};
use mqtt::Mqtt;
use network::{ExternalAccess, NetworkPolicy, WebSocket};
use pod::{DeletionPolicy, Disruption, Image, LameDuck, PodTemplate, ServiceAccount, Update};
pub use status::NatsClusterStatus;

/// Most servers in one cluster.
pub const REPLICAS_MAX: i32 = 35;

/// A cluster of NATS servers.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsCluster",
    plural = "natsclusters",
    shortname = "nc",
    category = "nats",
    namespaced,
    status = "NatsClusterStatus",
    derive = "PartialEq",
    derive = "Default",
    doc = "A cluster of NATS servers.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(name = "Running", type_ = "integer", json_path = ".status.readyReplicas", description = "servers that are ready"),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas", description = "desired number of servers"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version.current"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Config", type_ = "string", json_path = ".status.config.appliedHash", priority = 1),
    printcolumn(name = "Image", type_ = "string", json_path = ".status.image.desired", priority = 1),
    printcolumn(name = "JetStream", type_ = "string", json_path = r#".status.conditions[?(@.type=="JetStreamHealthy")].reason"#, priority = 1),
    printcolumn(name = "Backup", type_ = "string", json_path = r#".status.conditions[?(@.type=="BackupHealthy")].reason"#, priority = 1),
    printcolumn(name = "Meta Leader", type_ = "string", json_path = ".status.metaGroup.leader", priority = 1),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.metaGroup) || (has(self.spec.serverNamePrefix) ? self.spec.serverNamePrefix : '') == (has(oldSelf.spec.serverNamePrefix) ? oldSelf.spec.serverNamePrefix : '')")
        .message("serverNamePrefix cannot change in a replicated JetStream cluster, because members are identified by name: restore the old value"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.metaGroup) || !has(self.spec.jetstream) || !has(oldSelf.spec.jetstream) || (has(self.spec.jetstream.domain) ? self.spec.jetstream.domain : '') == (has(oldSelf.spec.jetstream.domain) ? oldSelf.spec.jetstream.domain : '') || !(has(oldSelf.spec.gateway) || has(oldSelf.spec.leafnodes) && has(oldSelf.spec.leafnodes.remotes) && oldSelf.spec.leafnodes.remotes.exists(r, has(r.account) && r.account == oldSelf.spec.auth.systemAccount))")
        .message("jetstream.domain cannot change in a cluster with a gateway or a leafnode remote for the system account, because it would leave their meta group: restore the old value"),
    validation = no_volume_shrinks()
        .message("a volume cannot shrink: set storage.volume.size to the size of the PVCs or more (10Gi when it is unset)"),
    validation = Rule::new("!has(oldSelf.spec.jetstream) || !has(oldSelf.spec.jetstream.encryption) || !has(self.spec.jetstream) || has(self.spec.jetstream.encryption) || has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.type == 'Stalled' && c.status == 'True') && (!has(oldSelf.status.config) || has(oldSelf.status.config.encrypted) && !oldSelf.status.config.encrypted)")
        .message("jetstream.encryption cannot be removed, because the stored data would become unreadable: restore it"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && size(self.metadata.name) <= 40")
        .message("choose a metadata.name of at most 40 lower-case letters, digits and dashes that starts with a letter: Services and pods are named after it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.clusterName) == has(oldSelf.clusterName) && (!has(self.clusterName) || self.clusterName == oldSelf.clusterName)")
        .message("clusterName cannot change once the cluster exists: restore the old value, or create a new NatsCluster"),
    validation = Rule::new("self.clients.port != self.routes.port && self.clients.port != self.monitoring.port && self.routes.port != self.monitoring.port")
        .message("give clients.port, routes.port and monitoring.port three different numbers"),
    validation = Rule::new("self.auth.mode != 'Config' || has(self.allowedNamespaces) || (has(self.auth.accounts) && self.auth.accounts.exists(a, has(a.users) && size(a.users) > 0))")
        .message("no client could connect: add an account with a user to auth.accounts, set allowedNamespaces to use only NatsAccounts, or disable authentication with auth.mode None and auth.allowAnonymous true"),
    validation = Rule::new("!has(self.websocket) || !(self.websocket.port in [self.clients.port, self.routes.port, self.monitoring.port])")
        .message("give websocket.port a number that no other listener uses"),
    validation = Rule::new("!has(self.websocket) || !has(self.websocket.nodePort) || self.service.type != 'ClusterIP'")
        .message("websocket.nodePort needs service.type NodePort or LoadBalancer"),
    validation = Rule::new("!has(self.gateway) || !(self.gateway.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0])")
        .message("give gateway.port a number that no other listener uses"),
    validation = Rule::new("!has(self.mqtt) || !(self.mqtt.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0, has(self.gateway) ? self.gateway.port : 0])")
        .message("give mqtt.port a number that no other listener uses"),
    validation = Rule::new("!has(self.leafnodes) || !has(self.leafnodes.listener) || !(self.leafnodes.listener.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0, has(self.gateway) ? self.gateway.port : 0, has(self.mqtt) ? self.mqtt.port : 0])")
        .message("give leafnodes.listener.port a number that no other listener uses"),
    validation = Rule::new("!has(self.leafnodes) || !has(self.leafnodes.listener) || (self.auth.mode != 'None' && !has(self.clients.noAuthUser)) || self.leafnodes.listener.allowAnonymous || (has(self.leafnodes.listener.tls) && self.leafnodes.listener.tls.verify && !has(self.websocket))")
        .message("leafnodes could connect without credentials, as clients can: set leafnodes.listener.tls.verify and no websocket, or confirm with leafnodes.listener.allowAnonymous"),
    validation = Rule::new("!has(self.leafnodes) || !has(self.leafnodes.remotes) || self.auth.mode in ['None', 'Token'] || self.leafnodes.remotes.all(r, has(r.account))")
        .message("set account in each of leafnodes.remotes to the local account that it connects"),
    validation = Rule::new("!has(self.mqtt) || (has(self.jetstream) && self.jetstream.enabled)")
        .message("MQTT stores its sessions in JetStream: set jetstream: {}, or remove mqtt"),
    validation = Rule::new("!has(self.mqtt) || (self.auth.mode != 'None' && !has(self.clients.noAuthUser)) || self.mqtt.allowAnonymous || has(self.mqtt.noAuthUser) || (has(self.mqtt.tls) && self.mqtt.tls.verify && !has(self.websocket))")
        .message("MQTT clients could connect without credentials: set mqtt.tls.verify and no websocket, or confirm with mqtt.allowAnonymous"),
    validation = Rule::new("!has(self.mqtt) || !has(self.mqtt.streamReplicas) || self.mqtt.streamReplicas <= self.replicas")
        .message("mqtt.streamReplicas exceeds the number of servers: lower it, or raise replicas"),
    validation = Rule::new("!has(self.mqtt) || !has(self.mqtt.noAuthUser) || self.auth.allowAnonymous")
        .message("mqtt.noAuthUser lets clients in without a password: set auth.allowAnonymous to true as well, or remove noAuthUser"),
    validation = Rule::new("!has(self.backup) || (has(self.jetstream) && self.jetstream.enabled)")
        .message("backup copies JetStream's streams: set jetstream: {}, or remove backup"),
    validation = Rule::new("!has(self.backup) || has(self.backup.keySecretRef) || !has(self.jetstream) || !has(self.jetstream.encryption)")
        .message("the store is encrypted, so its backup must be too: set backup.keySecretRef"),
    validation = Rule::new("!has(self.bootstrap) || has(self.backup)")
        .message("bootstrap.restore reads the bucket in backup.url: set backup, or remove bootstrap"),
    validation = Rule::new("!has(self.console) || has(self.websocket) || !has(self.clients.tls) || !self.clients.tls.verify")
        .message("the console would log in without the certificate that clients.tls.verify requires: confirm with a websocket section, or remove console"),
    validation = Rule::new("!has(self.console) || has(self.websocket) || !(8080 in [self.clients.port, self.routes.port, self.monitoring.port, has(self.gateway) ? self.gateway.port : 0, has(self.mqtt) ? self.mqtt.port : 0, has(self.leafnodes) && has(self.leafnodes.listener) ? self.leafnodes.listener.port : 0])")
        .message("the console needs port 8080: give the other listener another number, or set websocket.port"),
    validation = Rule::new("!has(self.externalAccess) || !has(self.clients.advertise)")
        .message("externalAccess gives each server its own advertised address: remove clients.advertise"),
    validation = stays_encrypted("clients", "has(self.externalAccess) || self.service.type != 'ClusterIP'")
        .message("client passwords would leave the cluster in clear text: set clients.tls, or confirm with clients.noTls"),
    validation = stays_encrypted("mqtt", "has(self.mqtt) && self.mqtt.service.type != 'ClusterIP'")
        .message("MQTT passwords would leave the cluster in clear text: set mqtt.tls, or confirm with mqtt.noTls"),
    validation = Rule::new("!has(self.clients.noAuthUser) || self.auth.allowAnonymous")
        .message("clients.noAuthUser lets clients in without a password: set auth.allowAnonymous to true as well, or remove noAuthUser"),
    validation = Rule::new("!has(oldSelf.jetstream) || !has(self.jetstream) || has(self.storage.ephemeral) == has(oldSelf.storage.ephemeral)")
        .message("storage cannot change between volume and ephemeral while JetStream is configured, because messages would be lost: remove jetstream first, or create a new NatsCluster")
)]
pub struct NatsClusterSpec {
    /// Number of servers. Use 3 or 5 for replicated streams. With JetStream, lowering it first moves streams
    /// off the departing servers, and is blocked if they would not fit.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 35))]
    #[x_kube(validation = Rule::new("self != 0").message("to stop all servers and keep their data, set hibernate to true and leave replicas as it is"))]
    pub replicas: i32,

    /// NATS cluster name. Defaults to metadata.name. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub cluster_name: Option<String>,

    /// Server image. Defaults to the chart value defaults.natsImage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,

    /// Prefix added to the pod name to form the server name. Immutable in a replicated JetStream cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 32), regex(pattern = r"^[A-Za-z0-9_-]*$"))]
    pub server_name_prefix: String,

    /// Client listener and per-connection limits.
    #[serde(default)]
    pub clients: Clients,

    /// Connections between the servers of the cluster.
    #[serde(default)]
    pub routes: Routes,

    /// WebSocket listener. Disabled if omitted. It also serves leafnodes and MQTT if their listeners are enabled,
    /// and their tls and allowFrom do not apply to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub websocket: Option<WebSocket>,

    /// Serves the web console at /console/ on the WebSocket listener. Without websocket, it listens on port 8080 of
    /// each pod's loopback address, for `kubectl port-forward`. Write `console: {}`. A change restarts the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<Empty>,

    /// MQTT listener. Requires JetStream. Disabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<Box<Mqtt>>,

    /// Joins other clusters in a super-cluster, which shares all accounts. Clusters with the same JetStream domain
    /// also share one meta group. Disabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Box<Gateway>>,

    /// Leafnode listener and remotes. Each leafnode connection joins one account to a hub. Adding or
    /// removing this section restarts the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leafnodes: Option<Box<Leafnodes>>,

    /// Replacement of the built-in CA, which starts a year before it expires or when the annotation
    /// `myelin.dev/rotate-ca-at` changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_rotation: Option<CaRotation>,

    /// HTTP monitoring endpoint.
    #[serde(default)]
    pub monitoring: Monitoring,

    /// JetStream settings. JetStream is disabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jetstream: Option<JetStream>,

    /// Storage for JetStream data.
    #[serde(default)]
    pub storage: Storage,

    /// Continuous backup of the file streams to S3-compatible storage. Adding or removing this section restarts the
    /// servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<Backup>>,

    /// Fills a new cluster from a backup. Its client Services and streams wait until that completes. It is skipped if
    /// the cluster has run before, or starts on existing volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Box<Bootstrap>>,

    /// Authentication, accounts and users.
    #[serde(default)]
    pub auth: Auth,

    /// Other namespaces that may create NatsAccounts on this cluster, which gives no access to auth.accounts. In the
    /// auth modes None, Token and Jwt, they may create streams and autoscalers in any account. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_namespaces: Option<AllowedNamespaces>,

    /// The Service for client connections.
    #[serde(default)]
    pub service: Service,

    /// A LoadBalancer Service for each server. Clients learn all their addresses from any one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_access: Option<ExternalAccess>,

    /// Restricts connections to all ports of the server pods. If omitted, only the monitoring port is restricted, or
    /// nothing if another NetworkPolicy selects the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicy>,

    /// Labels for the objects that the operator creates. An object's own labels take precedence. A change restarts
    /// the servers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub common_labels: BTreeMap<String, String>,

    /// Labels, annotations and a PodSpec overlay for the pods. A change restarts the servers.
    #[serde(default, skip_serializing_if = "PodTemplate::is_empty")]
    pub pod_template: PodTemplate,

    /// CPU and memory of each server. If omitted, requests and limits are 1 CPU and 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Affinity rules of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "within_its_types::<Option<Affinity>>")]
    pub affinity: Option<Affinity>,

    /// Node selector of the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub node_selector: BTreeMap<String, String>,

    /// Tolerations of the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub tolerations: Vec<Toleration>,

    /// Topology spread constraints of the pods. By default, pods are spread over nodes and zones where
    /// possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "within_its_types::<Option<Vec<TopologySpreadConstraint>>>", length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,

    /// Priority class of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,

    /// Runtime class of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub runtime_class_name: Option<String>,

    /// How long a pod may take to stop. Defaults to lameDuck.duration plus 30 seconds, and at least 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub termination_grace_period_seconds: Option<i64>,

    /// Service account of the pods. Its token is never mounted.
    #[serde(default)]
    pub service_account: ServiceAccount,

    /// Replaces the restricted security context of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_security_context: Option<PodSecurityContext>,

    /// Replaces the restricted security context of the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<SecurityContext>,

    /// PodDisruptionBudget settings.
    #[serde(default)]
    pub disruption: Disruption,

    /// How pods are restarted when a change cannot be reloaded.
    #[serde(default)]
    pub update: Update,

    /// How a stopping server drains its clients.
    #[serde(default)]
    pub lame_duck: LameDuck,

    /// Server options that have no field here, merged over the generated configuration. Sizes may be written
    /// as 64MB or 64Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::common::free_form")]
    pub additional_config: Option<Map<String, Value>>,

    /// Lets additionalConfig replace options that the operator sets.
    #[serde(default, skip_serializing_if = "is_false")]
    pub allow_overrides: bool,

    /// Stops all servers and keeps their volumes and other objects.
    #[serde(default, skip_serializing_if = "is_false")]
    pub hibernate: bool,

    /// Retain keeps the CA and the credentials even if storage.retention.whenDeleted is Delete. Delete is the same
    /// as no value, and deletes no volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,

    /// Waits for the Secrets `<name>-operator` and `<name>-ca` instead of generating them. Supply them from a secret
    /// store, so that a rebuilt cluster has the same NatsUser credentials and CA.
    #[serde(default, skip_serializing_if = "is_false")]
    pub supplied_secrets: bool,
}

/// Schema of a type of Kubernetes with the bounds of its numbers: the API server lets any through where only a format is said, and one object
/// that cannot be read hides all others.
fn within_its_types<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    fn bound(schema: &mut Value) {
        match schema {
            Value::Object(members) => {
                if members.get("format").is_some_and(|format| format == "int32") {
                    members.entry("minimum").or_insert(i32::MIN.into());
                    members.entry("maximum").or_insert(i32::MAX.into());
                }
                members.values_mut().for_each(bound);
            }
            Value::Array(parts) => parts.iter_mut().for_each(bound),
            _ => {}
        }
    }
    let mut schema = T::json_schema(generator).to_value();
    bound(&mut schema);
    Schema::try_from(schema).unwrap_or_default()
}

const fn default_replicas() -> i32 {
    3
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// Refuses an update that exposes a listener without `tls` or `noTls`. A rule for creation too would block every update
/// of a cluster that is already exposed, so [`validate::validate_new`] checks new ones.
fn stays_encrypted(listener: &str, is_exposed: &str) -> kube::core::Rule {
    let new = format!(
        "({is_exposed}) && !has(self.{listener}.tls) && !(has(self.{listener}.noTls) && self.{listener}.noTls)"
    );
    kube::core::Rule::new(format!("!({new}) || {}", new.replace("self.", "oldSelf.")))
}

/// Refuses to lower the size below that of a bound PVC. A size that never took effect can be corrected.
fn no_volume_shrinks() -> kube::core::Rule {
    let size = |object: &str| {
        let volume = format!("{object}.spec.storage.volume");
        format!(
            "(!has({volume}) ? quantity('10Gi') : type({volume}.size) == int ? quantity('0').add(int({volume}.size)) : quantity({volume}.size))"
        )
    };
    let (new, old) = (size("self"), size("oldSelf"));
    kube::core::Rule::new(format!(
        "!has(oldSelf.spec.jetstream) || !has(self.spec.jetstream) || has(self.spec.storage.ephemeral) \
         || has(oldSelf.spec.storage.ephemeral) || !has(oldSelf.status) || !has(oldSelf.status.volumes) \
         || {new}.compareTo({old}) >= 0 || !oldSelf.status.volumes.exists(v, has(v.requested) && has(v.capacity) \
         && {new}.isLessThan(quantity(v.requested)) && {new}.isLessThan(quantity(v.capacity)))"
    ))
}

impl NatsClusterSpec {
    /// The certificate of the client listener; `None` without TLS.
    #[must_use]
    pub fn client_certificate(&self) -> Option<CertificateSource<'_>> {
        let tls = self.clients.tls.as_ref()?;
        let (secret, cert_manager) = (tls.secret.as_ref(), tls.cert_manager.as_ref());
        Some(CertificateSource { secret, cert_manager, dns_names: &tls.dns_names })
    }

    /// The certificate of the route listener; `None` without TLS.
    #[must_use]
    pub fn route_certificate(&self) -> Option<CertificateSource<'_>> {
        let Some(tls) = &self.routes.tls else { return Some(CertificateSource::default()) };
        let (secret, cert_manager) = (tls.secret.as_ref(), tls.cert_manager.as_ref());
        (!tls.disabled).then_some(CertificateSource { secret, cert_manager, dns_names: &[] })
    }

    /// The certificate of the WebSocket listener; `None` without TLS.
    #[must_use]
    pub fn websocket_certificate(&self) -> Option<CertificateSource<'_>> {
        let tls = self.websocket.as_ref()?.tls.as_ref()?;
        let (secret, cert_manager) = (tls.secret.as_ref(), tls.cert_manager.as_ref());
        Some(CertificateSource { secret, cert_manager, dns_names: &tls.dns_names })
    }

    /// The certificate of the gateway listener; `None` without TLS.
    #[must_use]
    pub fn gateway_certificate(&self) -> Option<CertificateSource<'_>> {
        let gateway = self.gateway.as_ref().filter(|gateway| !gateway.no_tls)?;
        Some(gateway.tls.as_ref().map(ListenerTls::source).unwrap_or_default())
    }

    /// The certificate of the leafnode listener; `None` without TLS.
    #[must_use]
    pub fn leafnode_certificate(&self) -> Option<CertificateSource<'_>> {
        let listener = self.leafnode_listener().filter(|listener| !listener.no_tls)?;
        Some(listener.tls.as_ref().map(ListenerTls::source).unwrap_or_default())
    }

    /// The certificate of the MQTT listener; `None` without TLS.
    #[must_use]
    pub fn mqtt_certificate(&self) -> Option<CertificateSource<'_>> {
        self.mqtt.as_ref()?.tls.as_ref().map(ListenerTls::source)
    }

    /// The leafnode listener, if there is one.
    #[must_use]
    pub fn leafnode_listener(&self) -> Option<&LeafnodeListener> {
        self.leafnodes.as_ref()?.listener.as_ref()
    }

    /// Whether leafnodes may be able to log in. With overrides, `additionalConfig` can open their port too.
    #[must_use]
    pub fn may_accept_leafnodes(&self) -> bool {
        let mut options = self.additional_config.iter().flat_map(Map::keys);
        self.leafnode_listener().is_some()
            || (self.allow_overrides && options.any(|key| key.to_ascii_lowercase().starts_with("leaf")))
    }

    /// The hubs that the servers connect to.
    #[must_use]
    pub fn leafnode_remotes(&self) -> &[LeafnodeRemote] {
        self.leafnodes.as_ref().map_or(&[], |leafnodes| &leafnodes.remotes)
    }

    /// Whether the servers may be connected to those of other clusters.
    #[must_use]
    pub const fn is_linked(&self) -> bool {
        self.gateway.is_some() || self.leafnodes.is_some()
    }
}

impl NatsCluster {
    /// Whether this is a new JetStream cluster that some of its servers have yet to join.
    #[must_use]
    pub fn is_forming(&self) -> bool {
        use crate::conditions::{ConditionType, Reason, reason};
        let progressing =
            self.status.as_ref().and_then(|status| reason(&status.conditions, ConditionType::Progressing));
        self.jetstream().is_some()
            && self.spec.replicas > 1
            && matches!(progressing, None | Some(Reason::Creating))
    }

    /// Whether clients and streams have to wait for `spec.bootstrap`.
    #[must_use]
    pub fn is_bootstrapping(&self) -> bool {
        let is_unfinished = |status: &NatsClusterStatus| match &status.bootstrap {
            Some(progress) => !matches!(progress.phase, Phase::Completed | Phase::Skipped),
            // A cluster that was configured without a bootstrap is not new.
            None => status.config.is_none(),
        };
        self.spec.bootstrap.is_some() && self.status.as_ref().is_none_or(is_unfinished)
    }

    /// The gateway remotes, without an entry for the cluster itself.
    pub fn gateway_remotes(&self) -> impl Iterator<Item = &GatewayRemote> {
        let own = crate::reference::Key::of(self);
        // A namesake in another namespace is kept, so that the status reports the clash.
        let is_own = move |remote: &GatewayRemote| {
            remote.name == self.cluster_name()
                && remote.cluster_ref.as_ref().is_none_or(|it| it.resolve(self) == own)
        };
        self.spec.gateway.iter().flat_map(|gateway| &gateway.remotes).filter(move |remote| !is_own(remote))
    }

    /// The audience of ServiceAccount tokens; `None` unless that login is enabled.
    #[must_use]
    pub fn token_audience(&self) -> Option<String> {
        let login = self.spec.auth.service_accounts.as_ref()?;
        Some(login.audience.clone().unwrap_or_else(|| self.service_host()))
    }

    /// The client URL inside the Kubernetes cluster.
    #[must_use]
    pub fn client_url(&self) -> String {
        let scheme = if self.spec.clients.tls.is_some() { "tls" } else { "nats" };
        format!("{scheme}://{}:{}", self.service_host(), self.spec.clients.port)
    }

    /// The host name of the client Service.
    #[must_use]
    pub fn service_host(&self) -> String {
        format!("{}.{}.svc", self.name_any(), self.namespace().unwrap_or_default())
    }

    /// Name that the servers give each other.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        self.spec.cluster_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }

    /// Number of servers that should run.
    #[must_use]
    pub const fn desired_replicas(&self) -> i32 {
        if self.spec.hibernate { 0 } else { self.spec.replicas }
    }

    /// The settings of JetStream; `None` when servers keep no streams.
    #[must_use]
    pub fn jetstream(&self) -> Option<&JetStream> {
        self.spec.jetstream.as_ref().filter(|jetstream| jetstream.enabled)
    }

    /// The zone tag settings, if zone tags are enabled.
    #[must_use]
    pub fn zone_tag(&self) -> Option<&ZoneTag> {
        self.jetstream()?.zone_tag.as_ref()
    }

    /// The name of the Secret with the operator's client certificate, if the spec has one.
    #[must_use]
    pub fn operator_certificate(&self) -> Option<&str> {
        self.spec.clients.tls.as_ref()?.operator_secret_name.as_deref()
    }

    /// An annotation of the object.
    #[must_use]
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// Whether a person asked for status only.
    #[must_use]
    pub fn paused(&self) -> bool {
        self.annotation(crate::annotation::PAUSED) == Some("true")
    }
}

#[cfg(test)]
mod tests {
    use kube::CustomResourceExt;

    use super::*;

    #[test]
    fn an_empty_spec_has_the_documented_defaults() {
        let spec: NatsClusterSpec = serde_json::from_str("{}").unwrap();
        assert_eq!(spec.replicas, 3);
        assert_eq!(spec.clients.port, 4222);
        assert_eq!(spec.routes.port, 6222);
        assert_eq!(spec.monitoring.port, 8222);
        assert!(!spec.auth.allow_anonymous);
    }

    #[test]
    fn the_schema_has_defaults_for_sections_and_refuses_unknown_fields() {
        let crd = serde_json::to_value(NatsCluster::crd()).unwrap();
        let spec = crd.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec").unwrap();
        assert_eq!(spec.pointer("/properties/clients/default/port"), Some(&4222.into()));
        assert_eq!(
            spec.pointer("/properties/replicas/maximum").and_then(Value::as_f64),
            Some(f64::from(REPLICAS_MAX))
        );
        // Only the free-form configuration, the pod overlay and the amounts of requests and limits have no type.
        assert_eq!(count(&crd, "x-kubernetes-preserve-unknown-fields"), 4);
    }

    fn count(value: &Value, key: &str) -> usize {
        match value {
            Value::Object(map) => {
                map.iter().map(|(name, inner)| usize::from(name == key) + count(inner, key)).sum()
            }
            Value::Array(items) => items.iter().map(|inner| count(inner, key)).sum(),
            _ => 0,
        }
    }

    #[test]
    fn a_hibernating_cluster_wants_no_servers() {
        let mut cluster = NatsCluster::new("demo", NatsClusterSpec { replicas: 3, ..Default::default() });
        assert_eq!(cluster.desired_replicas(), 3);
        cluster.spec.hibernate = true;
        assert_eq!(cluster.desired_replicas(), 0);
        assert_eq!(cluster.cluster_name(), "demo");
    }
}
