//! What the operator reports about a cluster.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::BackupStatus;
use crate::nats_restore::Progress;

/// Observed state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsClusterStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// One-word summary: the most specific problem, otherwise the current activity.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub phase: String,
    /// The cause of a problem, for the MESSAGE column.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Number of pods.
    #[serde(default)]
    pub replicas: i32,
    /// Number of ready pods.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Label selector of the pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub selector: String,
    /// NATS cluster name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// Running versions of Myelin.
    #[serde(default)]
    pub version: Versions,
    /// Desired and running images.
    #[serde(default)]
    pub image: Images,
    /// Client and monitoring URLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<Endpoints>,
    /// The servers, by ordinal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 70))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub servers: Vec<Server>,
    /// JetStream usage, summed over all servers. Sizes are rounded down to 1% of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jetstream: Option<JetStreamStatus>,
    /// State of JetStream replication. Absent for a single server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_group: Option<MetaGroup>,
    /// Progress of rebalancing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<RebalanceStatus>,
    /// The cluster version, and whether the servers can return to the previous image. Absent while no server reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,
    /// The recoverable window of spec.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Progress of spec.bootstrap.restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Progress>,
    /// The gateways and leafnode remotes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub links: Vec<Link>,
    /// The servers' PVCs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 70))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["claim".into()]))]
    pub volumes: Vec<Volume>,
    /// The rollout in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// The scaling operation in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Scaling>,
    /// State of the server configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<ConfigStatus>,
    /// Certificates in use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["listener".into()]))]
    pub certificates: Vec<Certificate>,
    /// The step of a running replacement of the built-in CA: Announcing or Switching.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_rotation: Option<String>,
    /// The NatsAccounts in the configuration: `<namespace>/<name>` by NATS account name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accounts: BTreeMap<String, String>,
    /// Up to 100 streams and consumers whose resources were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<crate::jetstream::status::Retained>,
    /// In a cluster of several servers, up to 100 streams that have messages and only one copy, as `account/stream`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreplicated_streams: Vec<String>,
    /// The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_handled_reconcile_at: Option<String>,
}

/// Running versions of Myelin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Versions {
    /// Comma-separated list of the running versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub current: String,
    /// Number of servers by version.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub running: BTreeMap<String, i32>,
}

/// Images that are wanted and that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Images {
    /// Image that every server should run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub desired: String,
    /// Images that servers run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 35))]
    pub running: Vec<String>,
}

/// Client and monitoring URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Endpoints {
    /// Client URL inside the Kubernetes cluster.
    pub client: String,
    /// Monitoring URL inside the Kubernetes cluster.
    pub monitoring: String,
    /// WebSocket URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub websocket: Option<String>,
    /// Gateway URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Leafnode URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leafnodes: Option<String>,
    /// MQTT URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<String>,
    /// Client URLs of the load balancer, and of each server with externalAccess.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub external: Vec<String>,
}

/// A gateway or a leafnode remote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Link {
    /// Gateway or Leafnode.
    #[serde(rename = "type")]
    pub type_: LinkType,
    /// Name of the remote.
    pub name: String,
    /// Connected, PartiallyConnected, Disconnected, NoServers, or the reason why the remote cannot be used.
    pub state: String,
    /// Number of this cluster's servers that are connected to the remote.
    pub connected_servers: i32,
    /// Details of the state.
    pub message: String,
}

/// The kind of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LinkType {
    /// An entry of gateway.remotes.
    Gateway,
    /// An entry of leafnodes.remotes.
    Leafnode,
}

/// One server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Server {
    /// Name of the server.
    pub name: String,
    /// StatefulSet ordinal.
    pub ordinal: i32,
    /// Name of the pod.
    pub pod: String,
    /// Node of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Zone of the node, with jetstream.zoneTag or more than two JetStream servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// When the container was last killed for exceeding its memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_oom_kill: Option<Time>,
    /// Server id. Changes at every restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_id: Option<String>,
    /// The server's version of Myelin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether the pod is ready.
    #[serde(default)]
    pub ready: bool,
    /// Whether the pod is terminating.
    #[serde(default)]
    pub lame_duck: bool,
    /// When the pod started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// Hash of the configuration that the server is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_hash: Option<String>,
    /// Approximate number of client connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<i64>,
    /// Number of route connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<i64>,
}

/// A rollout in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Target StatefulSet revision.
    pub revision: String,
    /// Number of pods on that revision.
    pub updated: i32,
    /// Pod that is being replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// What the next step waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// When the rollout began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Why the rollout is stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// A scaling operation in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Scaling {
    /// Number of servers at the start.
    pub from: i32,
    /// Target number of servers.
    pub to: i32,
    /// Pod that is being removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<String>,
    /// Number of streams still to be moved off that pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_streams: Option<i64>,
}

/// State of the server configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigStatus {
    /// Hash of the configuration that servers should run.
    pub hash: String,
    /// Hash of the last configuration that every server confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_hash: Option<String>,
    /// Changed options that require a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub restart_fields: Vec<String>,
    /// When a server last reloaded its configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reload: Option<Time>,
    /// Why a server refused a configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reload_error: Option<String>,
    /// When the configuration became pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_since: Option<Time>,
    /// Whether a configuration with jetstream.encryption has ever been written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
}

/// A certificate in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// Listener that uses the certificate: clients, routes, websocket, gateway, leafnodes or mqtt.
    pub listener: String,
    /// Secret that holds the certificate.
    pub secret: String,
    /// Start of the validity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Time>,
    /// Expiry time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Time>,
}

/// JetStream usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct JetStreamStatus {
    /// Number of streams.
    #[serde(default)]
    pub streams: i64,
    /// Number of consumers.
    #[serde(default)]
    pub consumers: i64,
    /// File storage usage.
    #[serde(default)]
    pub storage: Usage,
    /// Memory storage usage.
    #[serde(default)]
    pub memory: Usage,
}

/// Bytes in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Bytes that are used.
    #[serde(default)]
    pub used: i64,
    /// Bytes that may be used.
    #[serde(default)]
    pub limit: i64,
}

/// The PVC of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Name of the PVC.
    pub claim: String,
    /// Requested size.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 64))]
    pub requested: String,
    /// Actual size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub capacity: Option<String>,
    /// `Bound`, `Pending`, `Resizing`, `FileSystemPending` or `Lost`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// The streams whose messages are on this volume only. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreplicated: Option<Unreplicated>,
    /// The streams whose messages were lost when the PVC was replaced. Absent once the loss is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Loss>,
    /// Whether its server last reported copies that were set aside.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_set_aside_copies: bool,
    /// When the operator found that the only node that can mount it has been deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_missing_since: Option<Time>,
}

/// The non-empty streams that had their only replica on a replaced PVC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// Name of the server.
    pub server: String,
    /// Number of these streams.
    pub count: i64,
    /// The first five, as account/stream.
    #[schemars(length(max = 5))]
    pub streams: Vec<String>,
    /// When the new PVC was created.
    pub time: Time,
}

/// The non-empty streams with one replica on a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Unreplicated {
    /// Number of these streams.
    pub count: i64,
    /// The first five, as account/stream.
    #[schemars(length(max = 5))]
    pub streams: Vec<String>,
    /// When the PVC that held them was created.
    pub claim_created: Time,
}

/// Progress of rebalancing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceStatus {
    /// Balanced, Moving, Waiting, Paused or Disabled.
    #[serde(default)]
    pub state: String,
    /// The move in progress, or why there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Estimate of the replica moves and leader handovers that remain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_moves: Option<i64>,
}

/// State of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The active cluster version.
    #[serde(default)]
    pub cluster_version: i32,
    /// The highest version that a running server supports.
    #[serde(default)]
    pub supported_version: i32,
    /// Waiting for a server, Pending until finalizeAfter has passed, Held, or Finalized.
    #[serde(default)]
    pub state: String,
    /// Why the upgrade is not finalized.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// State of JetStream replication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetaGroup {
    /// JetStream cluster id. It is pinned in the configuration, so empty servers cannot found another cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Name of the meta leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// When the operator first found no meta leader. Absent while there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaderless_since: Option<Time>,
    /// Number of servers in the meta group.
    #[serde(default)]
    pub size: i64,
    /// Names of the members, as last reported by a meta leader. Includes those of linked clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The members that belong to other NATS clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked_members: Vec<String>,
    /// Up to 20 degraded Raft groups, as account/stream, that one more failure would stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups_at_risk: Vec<String>,
    /// Up to 20 streams, as account/stream, that have no leader and so refuse messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaderless_streams: Vec<String>,
    /// Rescue and reset annotation values that are ignored, because they were already set while the cluster had a leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub outdated_annotations: Vec<String>,
}
