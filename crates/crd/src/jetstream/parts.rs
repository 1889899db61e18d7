//! Sections that several kinds have.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Storage type: file or memory. If omitted, a new stream or bucket is in files, and an existing one keeps its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Storage {
    /// On disk.
    File,
    /// In memory.
    Memory,
}

/// When messages are removed: limits (only by limits), interest (once all consumers have acknowledged) or
/// workqueue (once acknowledged). If omitted, a new stream has limits, and an existing one keeps its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Retention {
    /// Only the limits.
    Limits,
    /// Acknowledgement by every consumer.
    Interest,
    /// Acknowledgement by the one consumer.
    WorkQueue,
}

/// How messages are acknowledged: none, all (an ack covers earlier messages), explicit (each message) or
/// flow_control. flowControl is an alias of flow_control. If omitted, a new consumer has explicit, and an existing one
/// keeps its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AckPolicy {
    /// Not at all.
    None,
    /// With all before.
    All,
    /// One by one.
    Explicit,
    /// With all before, by the answers to flow control.
    FlowControl,
    /// The same as flowControl, as NACK spells it.
    #[serde(rename = "flow_control")]
    FlowControlSnake,
}

/// Placement constraints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Name of the NATS cluster to place replicas in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Tags that a server must have to hold a replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// A stream to copy messages from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// Name of the stream.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// First sequence to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_start_seq: Option<i64>,
    /// Time of the first message to copy, in RFC 3339 format.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub opt_start_time: String,
    /// Copies only messages that match this subject.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub filter_subject: String,
    /// JetStream API prefix of a stream in another account or domain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub external_api_prefix: String,
    /// Delivery subject prefix for a stream in another account or domain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub external_deliver_prefix: String,
    /// Subject filters and the transforms applied to matching messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subject_transforms: Vec<SubjectTransform>,
    /// Existing consumer to read through.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<SourceConsumer>,
}

/// An existing consumer used by a mirror or source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceConsumer {
    /// Name of the consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Delivery subject of the consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub deliver_subject: String,
}

/// A subject transform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubjectTransform {
    /// Subjects to match.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Destination subject pattern.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub dest: String,
}

/// Republish settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Republish {
    /// Subjects to republish.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// Destination subject pattern.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub destination: String,
    /// Republishes headers without the payload.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub headers_only: bool,
    /// Alias of headersOnly.
    #[serde(default, rename = "headers_only", skip_serializing_if = "std::ops::Not::not")]
    pub headers_only_snake: bool,
}
