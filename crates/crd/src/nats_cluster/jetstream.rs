//! Streams of a cluster: what JetStream may use, and where it is stored.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::common::{Duration, Size, optional_quantity, quantity, volume_size};

/// Size of a volume unless the cluster says.
pub const VOLUME_SIZE_DEFAULT: &str = "10Gi";

/// JetStream settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct JetStream {
    /// Enables JetStream.
    #[serde(default = "default_true")]
    pub enabled: bool,
    /// JetStream domain, which separates the JetStream APIs of connected clusters. A change restarts the servers;
    /// upgrade them first. Immutable with a gateway or a leafnode remote for the system account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub domain: Option<String>,
    /// Server tag prefix, such as `az:`. The replicas of a stream are placed on servers whose tags with this
    /// prefix differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[^\s\x00-\x1f]+$"))]
    pub unique_tag: Option<String>,
    /// Tags each server with its node's zone, for stream placement. Disabled if omitted. Adding or removing
    /// it restarts the pods. Requires the chart value rbac.scope=cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_tag: Option<ZoneTag>,
    /// Settings for streams with memory storage.
    #[serde(default)]
    pub memory_store: MemoryStore,
    /// Settings for streams with file storage.
    #[serde(default)]
    pub file_store: FileStore,
    /// Encryption at rest. Cannot be removed once set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Server-wide limits, checked when a stream or consumer is created or updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Maximum bytes in flight to replicas that are catching up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_outstanding_catchup: Option<Size>,
    /// Maximum number of queued JetStream API requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub request_queue_limit: Option<i32>,
    /// Moves replicas and leaders until the servers are evenly loaded. Enabled if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,
    /// When an upgrade is finalized. Until then, the servers can return to the previous image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Upgrade>,
}

impl Default for JetStream {
    fn default() -> Self {
        Self {
            enabled: true,
            domain: None,
            unique_tag: None,
            zone_tag: None,
            memory_store: MemoryStore::default(),
            file_store: FileStore::default(),
            encryption: None,
            limits: None,
            max_outstanding_catchup: None,
            request_queue_limit: None,
            rebalance: None,
            upgrade: None,
        }
    }
}

const fn default_true() -> bool {
    true
}

impl JetStream {
    /// The `unique_tag` option: `uniqueTag`, or else the zone tag's prefix.
    #[must_use]
    pub fn effective_unique_tag(&self) -> Option<&str> {
        let zone = self.zone_tag.as_ref().filter(|zone| zone.unique);
        self.unique_tag.as_deref().or_else(|| zone.map(|zone| zone.prefix.as_str()))
    }
}

/// Rebalancing settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebalance {
    /// Enables rebalancing.
    #[serde(default = "default_true")]
    pub enabled: bool,
    /// Starts no further move. The status still shows how many are pending.
    #[serde(default)]
    pub paused: bool,
    /// Pause between two moves, from 100ms to 1h. Defaults to 1s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Duration>,
    /// Average bytes that moves may copy per second. Defaults to 32Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_rate: Option<Size>,
}

/// Settings for the finalization of upgrades.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Upgrade {
    /// Keeps an upgrade from being finalized, whatever finalizeAfter says.
    #[serde(default)]
    pub hold: bool,
    /// How long every server must have run the new image. 0s finalizes as soon as all do. Defaults to 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalize_after: Option<Duration>,
}

/// Zone tag settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ZoneTag {
    /// Node label that holds the zone.
    #[serde(default = "default_topology_key")]
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: String,
    /// Prefix of the server tag. The zone is appended, as in `az:eu-west-1a`.
    #[serde(default = "default_zone_prefix")]
    #[schemars(length(min = 1, max = 32), regex(pattern = r"^[a-z0-9_:-]+$"))]
    pub prefix: String,
    /// Places each replica of a stream in a different zone, so a stream cannot have more replicas than there
    /// are zones. Ignored if jetstream.uniqueTag is set.
    #[serde(default = "default_true")]
    pub unique: bool,
}

fn default_topology_key() -> String {
    "topology.kubernetes.io/zone".to_owned()
}

fn default_zone_prefix() -> String {
    "az:".to_owned()
}

/// Memory storage settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemoryStore {
    /// Total size of memory streams per server, at most 75% of the memory limit. Defaults to 25% of the
    /// limit, or 256Mi without one. 0 disables memory streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<Size>,
}

/// File storage settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FileStore {
    /// Total size of file streams per server, at most 95% of the volume. Defaults to 85% of the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<Size>,
    /// `always` (the default) syncs a message to disk before acknowledging it. With a duration, a machine
    /// crash can lose the messages of that interval. Replicated streams always sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_interval: Option<SyncInterval>,
}

/// `always`, or a duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SyncInterval(pub String);

impl SyncInterval {
    /// The duration; `None` for `always`.
    #[must_use]
    pub fn duration(&self) -> Option<Duration> {
        (self.0 != "always").then(|| Duration(self.0.clone()))
    }
}

impl JsonSchema for SyncInterval {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "SyncInterval".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "maxLength": 32,
            "pattern": r"^(always|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+)$",
        })
    }
}

/// Cipher of encryption at rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Cipher {
    /// ChaCha20-Poly1305.
    #[default]
    Chacha,
    /// AES-GCM.
    Aes,
}

impl Cipher {
    /// The word that servers know.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Chacha => "chacha",
            Self::Aes => "aes",
        }
    }
}

/// Encryption at rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// Cipher: chacha (ChaCha20-Poly1305) or aes (AES-GCM).
    #[serde(default)]
    pub cipher: Cipher,
    /// The Secret that holds the key.
    pub key_secret_ref: KeyRef,
    /// The Secret that holds the previous key, during a key rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_key_secret_ref: Option<KeyRef>,
}

/// One key of a Secret in the namespace of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key inside the Secret.
    #[serde(default = "default_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_key() -> String {
    "key".to_owned()
}

/// Limits of streams and consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum number of unacknowledged messages per consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub max_ack_pending: Option<i32>,
    /// Maximum number of replicated streams per server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_ha_assets: Option<i32>,
    /// Maximum batch size of a pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub max_request_batch: Option<i32>,
    /// Consumer limit for streams that do not set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub default_max_consumers: Option<i32>,
    /// Longest duplicate window of a stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate_window: Option<Duration>,
    /// Limits of atomic batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<BatchLimits>,
}

/// Limits of atomic batches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BatchLimits {
    /// Maximum number of open batches per stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_inflight_per_stream: Option<i32>,
    /// Maximum number of open batches per server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_inflight_total: Option<i32>,
    /// Maximum number of messages in a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_messages: Option<i32>,
    /// Idle time after which an open batch is abandoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
}

/// JetStream limits of an account. Omitted fields are unlimited.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccountJetStream {
    /// Whether the account may have streams.
    #[serde(default = "default_true")]
    pub enabled: bool,
    /// Maximum total size of memory streams. Every replica counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_memory: Option<Size>,
    /// Maximum total size of file streams. Every replica counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_file: Option<Size>,
    /// Maximum number of streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_streams: Option<i32>,
    /// Maximum number of consumers per stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_consumers: Option<i32>,
    /// Maximum number of unacknowledged messages per consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub max_ack_pending: Option<i32>,
    /// Maximum size of one memory stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_max_stream_bytes: Option<Size>,
    /// Maximum size of one file stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_max_stream_bytes: Option<Size>,
    /// Requires every stream to set maxBytes.
    #[serde(default, skip_serializing_if = "is_false")]
    pub max_bytes_required: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// Storage for JetStream data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!(has(self.volume) && has(self.ephemeral))")
    .message("choose one of storage.volume and storage.ephemeral"))]
pub struct Storage {
    /// A PVC for each server. Defaults to 10Gi unless ephemeral is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
    /// Uses an emptyDir instead of a PVC. A server's data is lost with its pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ephemeral: Option<Ephemeral>,
    /// Whether PVCs are kept when their server is removed.
    #[serde(default)]
    pub retention: Retention,
    /// Replaces a local volume whose Node has been deleted for this long, if all its streams have a current
    /// majority on other servers. If omitted, the operator waits for you.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_after_node_loss: Option<Duration>,
}

impl Storage {
    /// The volume of each server; `None` when storage is ephemeral.
    #[must_use]
    pub fn wanted_volume(&self) -> Option<Volume> {
        match (&self.volume, &self.ephemeral) {
            (_, Some(_)) => None,
            (Some(volume), None) => Some(volume.clone()),
            (None, None) => Some(Volume::default()),
        }
    }
}

/// A PVC access mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AccessMode {
    /// One node.
    #[default]
    ReadWriteOnce,
    /// One pod.
    ReadWriteOncePod,
    /// Any node.
    ReadWriteMany,
}

impl AccessMode {
    /// The word that Kubernetes uses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ReadWriteOnce => "ReadWriteOnce",
            Self::ReadWriteOncePod => "ReadWriteOncePod",
            Self::ReadWriteMany => "ReadWriteMany",
        }
    }
}

/// PVC settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Size of each PVC. It can be increased if the storage class allows expansion, but never decreased.
    #[serde(default = "default_size", deserialize_with = "quantity")]
    #[schemars(schema_with = "volume_size")]
    pub size: String,
    /// Storage class. The Kubernetes default if omitted. A bound PVC keeps its class until you delete it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Access modes of the PVCs.
    #[serde(default = "default_access_modes")]
    #[schemars(length(min = 1, max = 3))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub access_modes: Vec<AccessMode>,
    /// Labels for the PVCs. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Annotations for the PVCs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
}

impl Default for Volume {
    fn default() -> Self {
        Self {
            size: default_size(),
            storage_class_name: None,
            access_modes: default_access_modes(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        }
    }
}

fn default_size() -> String {
    VOLUME_SIZE_DEFAULT.to_owned()
}

fn default_access_modes() -> Vec<AccessMode> {
    vec![AccessMode::ReadWriteOnce]
}

/// What ephemeral space is made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Medium {
    /// The disk of the node.
    #[default]
    Disk,
    /// Memory, which counts against the memory limit of the server.
    Memory,
}

/// Settings of the emptyDir volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Ephemeral {
    /// Disk or Memory. Memory counts against the server's memory limit.
    #[serde(default)]
    pub medium: Medium,
    /// Size limit of the emptyDir. If omitted, JetStream uses up to 75% of the node's free space.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "optional_quantity")]
    #[schemars(schema_with = "volume_size")]
    pub size_limit: Option<String>,
}

/// What becomes of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum VolumeRetention {
    /// It stays.
    #[default]
    Retain,
    /// It goes too.
    Delete,
}

impl VolumeRetention {
    /// The word that Kubernetes uses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retain => "Retain",
            Self::Delete => "Delete",
        }
    }
}

/// PVC retention policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Retain or Delete the PVCs, the CA and the credentials when the NatsCluster is deleted.
    #[serde(default)]
    pub when_deleted: VolumeRetention,
    /// Retain or Delete a server's PVC when it is scaled away. Hibernation always retains PVCs.
    #[serde(default)]
    pub when_scaled: VolumeRetention,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_of_the_default_size_is_wanted_unless_space_is_ephemeral() {
        let storage = |json: &str| serde_json::from_str::<Storage>(json).unwrap().wanted_volume();
        assert_eq!(storage("{}").unwrap().size, VOLUME_SIZE_DEFAULT);
        assert_eq!(storage(r#"{"volume": {"size": "1Gi"}}"#).unwrap().size, "1Gi");
        assert_eq!(storage(r#"{"ephemeral": {}}"#), None);
    }

    #[test]
    fn the_section_alone_switches_jetstream_on() {
        assert!(serde_json::from_str::<JetStream>("{}").unwrap().enabled);
        assert_eq!(SyncInterval("always".to_owned()).duration(), None);
        assert_eq!(SyncInterval("2s".to_owned()).duration(), Some(Duration("2s".to_owned())));
    }
}
