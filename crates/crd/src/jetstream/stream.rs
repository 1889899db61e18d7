//! `Stream`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::options::{AssetOptions, once_applied, once_created};
pub use super::parts::Retention;
use super::parts::{Placement, Republish, Source, Storage, SubjectTransform};
use super::span::{Sequence, Span};
use super::status::StreamStatus;
use crate::common::Size;

/// A JetStream stream.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "jetstream.nats.io",
    version = "v1beta2",
    kind = "Stream",
    plural = "streams",
    singular = "stream",
    shortname = "jss",
    category = "nats",
    category = "jetstream",
    namespaced,
    status = "StreamStatus",
    derive = "PartialEq",
    doc = "A stream on a NATS server.",
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type == 'Ready')].reason",
        description = "The current state of the stream."
    ),
    printcolumn(
        name = "Stream Name",
        type_ = "string",
        json_path = ".spec.name",
        description = "The name of the JetStream Stream."
    ),
    printcolumn(
        name = "Subjects",
        type_ = "string",
        json_path = ".status.subjects",
        description = "The subjects this Stream produces."
    ),
    printcolumn(name = "Messages", type_ = "integer", json_path = ".status.state.messages"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.state.bytes"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Consumers", type_ = "integer", json_path = ".status.state.consumers", priority = 1),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.cluster.leader", priority = 1),
    printcolumn(name = "Retention", type_ = "string", json_path = ".status.config.retention", priority = 1),
    printcolumn(name = "Storage", type_ = "string", json_path = ".status.config.storage", priority = 1),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".status.config.replicas", priority = 1),
    validation = once_created("!has(oldSelf.spec.name) || (has(self.spec.name) && self.spec.name == oldSelf.spec.name)")
        .message("name cannot change: restore the old name, or create a new Stream"),
    validation = once_applied("!has(oldSelf.spec.sealed) || !oldSelf.spec.sealed || (has(self.spec.sealed) && self.spec.sealed)")
        .message("a sealed stream cannot be unsealed: restore sealed, or create a new Stream"),
    validation = once_applied("(has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || !has(self.spec.storage) || !has(oldSelf.spec.storage) || self.spec.storage == oldSelf.spec.storage")
        .message("storage cannot change in place: restore it, or set updateStrategy to Recreate, which loses the messages")
)]
#[serde(rename_all = "camelCase")]
pub struct StreamSpec {
    /// Name of the stream on the server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1), regex(pattern = r"^[^.*>]*$"))]
    pub name: String,
    /// Free-form description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Subjects to store. Defaults to the stream name unless mirror or sources is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    /// When messages are removed: limits (only by limits), interest (once all consumers have acknowledged) or
    /// workqueue (once acknowledged). If omitted, a new stream has limits, and an existing one keeps its policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Maximum number of consumers. -1 is unlimited.
    #[serde(default = "unlimited")]
    #[schemars(range(min = -1))]
    pub max_consumers: i64,
    /// Maximum number of messages. -1 is unlimited.
    #[serde(default = "unlimited")]
    #[schemars(range(min = -1))]
    pub max_msgs: i64,
    /// Maximum size, in bytes or as a quantity such as 10Gi. -1 is unlimited.
    #[serde(default = "unlimited_size")]
    pub max_bytes: Size,
    /// When the stream is full, old removes the oldest messages and new rejects new ones.
    #[serde(default)]
    pub discard: Discard,
    /// Rejects new messages on a subject that has reached maxMsgsPerSubject. Requires discard: new.
    #[serde(default)]
    pub discard_per_subject: bool,
    /// Maximum age of a message. Unlimited if empty.
    #[serde(default)]
    pub max_age: Span,
    /// Maximum number of messages per subject. 0 is unlimited.
    #[serde(default)]
    pub max_msgs_per_subject: i64,
    /// Maximum message size in bytes. -1 is unlimited.
    #[serde(default = "unlimited")]
    #[schemars(range(min = -1))]
    pub max_msg_size: i64,
    /// Storage type: file or memory. If omitted, a new stream is in files, and an existing one keeps its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Number of replicas, from 1 to 5. Can be changed in place. If omitted, a new stream gets one for each server, up to
    /// three, and an existing one keeps its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub replicas: Option<i64>,
    /// Disables publish acknowledgements.
    #[serde(default)]
    pub no_ack: bool,
    /// How long message ids are kept for deduplication. Defaults to 2m, or maxAge if that is shorter.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub duplicate_window: Span,
    /// Constraints on the servers that hold the replicas. Changing them moves the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Stream to mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Source>,
    /// Streams to copy messages from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<Source>,
    /// Makes an existing stream permanently read-only.
    #[serde(default)]
    pub sealed: bool,
    /// Forbids deleting individual messages.
    #[serde(default)]
    pub deny_delete: bool,
    /// Forbids purging the stream.
    #[serde(default)]
    pub deny_purge: bool,
    /// Allows the Nats-Rollup header, which removes earlier messages.
    #[serde(default)]
    pub allow_rollup: bool,
    /// Compression of stored messages: none or s2.
    #[serde(default)]
    pub compression: Compression,
    /// Sequence of the first message. Applies only at creation.
    #[serde(default)]
    pub first_sequence: Sequence,
    /// Rewrites subjects before messages are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_transform: Option<SubjectTransform>,
    /// Republishes stored messages to another subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub republish: Option<Republish>,
    /// Enables direct get requests.
    #[serde(default)]
    pub allow_direct: bool,
    /// Lets this mirror answer direct get requests for its origin.
    #[serde(default)]
    pub mirror_direct: bool,
    /// Allows per-message TTLs with the Nats-TTL header.
    #[serde(default)]
    pub allow_msg_ttl: bool,
    /// How long a delete marker remains after the last message of a subject expires.
    #[serde(default)]
    pub subject_delete_marker_ttl: Span,
    /// Makes each subject a counter.
    #[serde(default)]
    pub allow_msg_counter: bool,
    /// Allows atomic batch publishing.
    #[serde(default)]
    pub allow_atomic_publish: bool,
    /// Alias of allowBatched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_batch_publish: bool,
    /// Allows fast batch publishing, where one ack covers several messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_batched: bool,
    /// Allows scheduled messages.
    #[serde(default)]
    pub allow_msg_schedules: bool,
    /// default, or async to acknowledge messages before they are written.
    #[serde(default)]
    pub persist_mode: String,
    /// Defaults and limits for the stream's consumers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_limits: Option<ConsumerLimits>,
    /// Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems,
    /// myelin.dev/accepted-loss and myelin.dev/direct-gets: with the value replicas, followers answer direct gets too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Connection settings and management policies.
    #[serde(flatten)]
    pub options: AssetOptions,
}

/// Defaults and limits for consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerLimits {
    /// Maximum idle time before a consumer is deleted.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub inactive_threshold: Span,
    /// Maximum number of unacknowledged messages per consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ack_pending: Option<i64>,
}

/// What a full stream does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Discard {
    /// Makes room.
    #[default]
    Old,
    /// Refuses.
    New,
}

/// How blocks are packed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// Nothing was said: as they are.
    #[default]
    #[serde(rename = "")]
    Unset,
    /// As they are.
    None,
    /// With S2.
    S2,
}

const fn unlimited() -> i64 {
    -1
}

const fn unlimited_size() -> Size {
    Size::Bytes(-1)
}

impl Default for StreamSpec {
    /// What the API server makes of a spec that says nothing.
    fn default() -> Self {
        Self {
            name: String::new(),
            description: String::new(),
            subjects: Vec::new(),
            retention: None,
            max_consumers: -1,
            max_msgs: -1,
            max_bytes: unlimited_size(),
            discard: Discard::default(),
            discard_per_subject: false,
            max_age: Span::default(),
            max_msgs_per_subject: 0,
            max_msg_size: -1,
            storage: None,
            replicas: None,
            no_ack: false,
            duplicate_window: Span::default(),
            placement: None,
            mirror: None,
            sources: Vec::new(),
            sealed: false,
            deny_delete: false,
            deny_purge: false,
            allow_rollup: false,
            compression: Compression::default(),
            first_sequence: Sequence::default(),
            subject_transform: None,
            republish: None,
            allow_direct: false,
            mirror_direct: false,
            allow_msg_ttl: false,
            subject_delete_marker_ttl: Span::default(),
            allow_msg_counter: false,
            allow_atomic_publish: false,
            allow_batch_publish: false,
            allow_batched: false,
            allow_msg_schedules: false,
            persist_mode: String::new(),
            consumer_limits: None,
            metadata: BTreeMap::new(),
            options: AssetOptions::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_that_says_nothing_has_the_defaults() {
        let spec: StreamSpec = serde_json::from_str("{}").unwrap();
        assert_eq!(spec, StreamSpec::default());
    }
}
