//! `KeyValue` and `ObjectStore`: streams that hold a bucket.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::options::{AssetOptions, once_applied, once_created};
use super::parts::{Placement, Republish, Source, Storage};
use super::span::{NanosOrSpan, Span};
use super::status::StreamStatus;
use crate::common::Size;

/// A JetStream key-value bucket.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "jetstream.nats.io",
    version = "v1beta2",
    kind = "KeyValue",
    plural = "keyvalues",
    singular = "keyvalue",
    shortname = "kv",
    category = "nats",
    category = "jetstream",
    namespaced,
    status = "StreamStatus",
    derive = "PartialEq",
    doc = "A JetStream key-value bucket.",
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type == 'Ready')].reason",
        description = "The current state of the KV Store."
    ),
    printcolumn(
        name = "KV Store Name",
        type_ = "string",
        json_path = ".spec.bucket",
        description = "The name of the KV Store."
    ),
    printcolumn(name = "Values", type_ = "integer", json_path = ".status.bucket.values"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.bucket.bytes"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.cluster.leader", priority = 1),
    validation = once_created("!has(oldSelf.spec.bucket) || (has(self.spec.bucket) && self.spec.bucket == oldSelf.spec.bucket)")
        .message("bucket cannot change: restore the old name, or create a new KeyValue"),
    validation = once_applied("(has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || !has(self.spec.storage) || !has(oldSelf.spec.storage) || self.spec.storage == oldSelf.spec.storage")
        .message("storage cannot change in place: restore it, or set updateStrategy to Recreate, which loses the values")
)]
#[serde(rename_all = "camelCase")]
pub struct KeyValueSpec {
    /// Name of the bucket.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub bucket: String,
    /// Free-form description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Maximum size of a value in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_value_size: Option<i64>,
    /// Number of revisions kept per key, from 1 to 64. If omitted, a new bucket keeps one, and an existing one keeps
    /// its setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<i64>,
    /// Maximum age of a value. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub ttl: Span,
    /// Alias of ttl.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub max_age: Span,
    /// How long a delete marker remains after a key expires, as a duration or in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_marker_ttl: Option<NanosOrSpan>,
    /// Maximum size of the bucket, in bytes or as a quantity such as 10Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<Size>,
    /// Storage type: file or memory. If omitted, a new bucket is in files, and an existing one keeps its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Number of replicas, from 1 to 5. Can be changed in place. If omitted, a new bucket gets one for each server, up to
    /// three, and an existing one keeps its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 5))]
    pub replicas: Option<i64>,
    /// Constraints on the servers that hold the replicas. Changing them moves the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Republishes every change to another subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub republish: Option<Republish>,
    /// Bucket to mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Source>,
    /// Compresses stored data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compression: bool,
    /// Buckets to copy values from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<Source>,
    /// Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems,
    /// myelin.dev/accepted-loss and myelin.dev/direct-gets: with the value replicas, followers answer direct gets too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Connection settings and management policies.
    #[serde(flatten)]
    pub options: AssetOptions,
}

/// A JetStream object store bucket.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "jetstream.nats.io",
    version = "v1beta2",
    kind = "ObjectStore",
    plural = "objectstores",
    singular = "objectstore",
    shortname = "obj",
    category = "nats",
    category = "jetstream",
    namespaced,
    status = "StreamStatus",
    derive = "PartialEq",
    doc = "A JetStream object store bucket.",
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type == 'Ready')].reason",
        description = "The current state of the Object Store."
    ),
    printcolumn(
        name = "Object Store Name",
        type_ = "string",
        json_path = ".spec.bucket",
        description = "The name of the Object Store."
    ),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.bucket.bytes"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.cluster.leader", priority = 1),
    validation = once_created("!has(oldSelf.spec.bucket) || (has(self.spec.bucket) && self.spec.bucket == oldSelf.spec.bucket)")
        .message("bucket cannot change: restore the old name, or create a new ObjectStore"),
    validation = once_applied("(has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || !has(self.spec.storage) || !has(oldSelf.spec.storage) || self.spec.storage == oldSelf.spec.storage")
        .message("storage cannot change in place: restore it, or set updateStrategy to Recreate, which loses the objects")
)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStoreSpec {
    /// Name of the bucket.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub bucket: String,
    /// Free-form description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Maximum age of an object. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub ttl: Span,
    /// Maximum size of the bucket, in bytes or as a quantity such as 10Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<Size>,
    /// Storage type: file or memory. If omitted, a new bucket is in files, and an existing one keeps its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Number of replicas, from 1 to 5. Can be changed in place. If omitted, a new bucket gets one for each server, up to
    /// three, and an existing one keeps its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 5))]
    pub replicas: Option<i64>,
    /// Constraints on the servers that hold the replicas. Changing them moves the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Compresses stored data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compression: bool,
    /// Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Connection settings and management policies.
    #[serde(flatten)]
    pub options: AssetOptions,
}
