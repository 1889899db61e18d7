//! `Consumer`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::key_rule::KeyRule;
use super::options::{AssetOptions, once_applied, once_created};
pub use super::parts::AckPolicy;
use super::span::Span;
use super::status::ConsumerStatus;

/// A durable consumer of a stream.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "jetstream.nats.io",
    version = "v1beta2",
    kind = "Consumer",
    plural = "consumers",
    singular = "consumer",
    shortname = "jsc",
    category = "nats",
    category = "jetstream",
    namespaced,
    status = "ConsumerStatus",
    derive = "PartialEq",
    doc = "A durable consumer of a stream.",
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type == 'Ready')].reason",
        description = "The current state of the consumer."
    ),
    printcolumn(
        name = "Stream",
        type_ = "string",
        json_path = ".spec.streamName",
        description = "The name of the JetStream Stream."
    ),
    printcolumn(
        name = "Consumer",
        type_ = "string",
        json_path = ".spec.durableName",
        description = "The name of the JetStream Consumer."
    ),
    printcolumn(
        name = "Ack Policy",
        type_ = "string",
        json_path = ".status.config.ackPolicy",
        description = "The ack policy."
    ),
    printcolumn(name = "Pending", type_ = "integer", json_path = ".status.state.pending"),
    printcolumn(name = "Ack Pending", type_ = "integer", json_path = ".status.state.ackPending"),
    printcolumn(name = "Problem", type_ = "string", json_path = ".status.state.problem"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.cluster.leader", priority = 1),
    validation = once_created("!has(oldSelf.spec.streamName) || (has(self.spec.streamName) && self.spec.streamName == oldSelf.spec.streamName)")
        .message("streamName cannot change: restore it, or create a new Consumer"),
    validation = once_created("!has(oldSelf.spec.durableName) || (has(self.spec.durableName) && self.spec.durableName == oldSelf.spec.durableName)")
        .message("durableName cannot change: restore it, or create a new Consumer"),
    validation = once_created("!has(oldSelf.spec.name) || (has(self.spec.name) && self.spec.name == oldSelf.spec.name)")
        .message("name cannot change: restore it, or create a new Consumer"),
    validation = once_applied("(has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || ((!has(self.spec.deliverPolicy) || !has(oldSelf.spec.deliverPolicy) || self.spec.deliverPolicy == oldSelf.spec.deliverPolicy) && (!has(self.spec.ackPolicy) || !has(oldSelf.spec.ackPolicy) || self.spec.ackPolicy == oldSelf.spec.ackPolicy || (self.spec.ackPolicy.startsWith('flow') && oldSelf.spec.ackPolicy.startsWith('flow'))) && (!has(self.spec.replayPolicy) || !has(oldSelf.spec.replayPolicy) || self.spec.replayPolicy == oldSelf.spec.replayPolicy) && (!has(self.spec.memStorage) || !has(oldSelf.spec.memStorage) || self.spec.memStorage == oldSelf.spec.memStorage))")
        .message("deliverPolicy, ackPolicy, replayPolicy and memStorage cannot change in place: restore them, or set updateStrategy to Recreate")
)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerSpec {
    /// Name of the stream. Immutable.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stream_name: String,
    /// Name of the consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1), regex(pattern = r"^[^.*>]+$"))]
    pub durable_name: String,
    /// Alias of durableName.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(regex(pattern = r"^[^.*>]*$"))]
    pub name: String,
    /// Free-form description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Where in the stream delivery starts.
    #[serde(default)]
    pub deliver_policy: DeliverPolicy,
    /// First sequence to deliver, with deliverPolicy byStartSequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub opt_start_seq: Option<i64>,
    /// Start time in RFC 3339 format, with deliverPolicy byStartTime.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub opt_start_time: String,
    /// Delivery subject of a push consumer. Omit it for a pull consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub deliver_subject: String,
    /// Queue group of a push consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub deliver_group: String,
    /// How messages are acknowledged: none, all (an ack covers earlier messages), explicit (each message) or
    /// flow_control. flowControl is an alias of flow_control. If omitted, a new consumer has explicit, and an existing one
    /// keeps its policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ack_policy: Option<AckPolicy>,
    /// How long to wait for an ack before redelivering. The default of 1ns, inherited from NACK, means 30s.
    #[serde(default = "unset_ack_wait")]
    pub ack_wait: Span,
    /// Maximum number of deliveries per message. -1 is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = -1))]
    pub max_deliver: Option<i64>,
    /// Ack wait for each successive delivery. Overrides ackWait, unless nakPolicy is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10_000))]
    pub backoff: Vec<Span>,
    /// Delivers only messages that match this subject.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub filter_subject: String,
    /// Delivers only messages that match one of these subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filter_subjects: Vec<String>,
    /// instant delivers as fast as possible. original keeps the intervals at which messages were published.
    #[serde(default)]
    pub replay_policy: ReplayPolicy,
    /// Percentage of acks to report as metric events.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sample_freq: String,
    /// Maximum number of waiting pull requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_waiting: Option<i64>,
    /// Maximum delivery rate of a push consumer, in bits per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit_bps: Option<i64>,
    /// Maximum number of unacknowledged messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ack_pending: Option<i64>,
    /// Enables flow control for a push consumer.
    #[serde(default)]
    pub flow_control: bool,
    /// Delivers headers without the payload.
    #[serde(default)]
    pub headers_only: bool,
    /// Idle heartbeat interval of a push consumer.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub heartbeat_interval: Span,
    /// Maximum batch size of a pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_request_batch: Option<i64>,
    /// Maximum expiry of a pull request.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub max_request_expires: Span,
    /// Maximum bytes of a pull request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_request_max_bytes: Option<i64>,
    /// Idle time after which the server deletes the consumer.
    #[serde(default, skip_serializing_if = "Span::is_empty")]
    pub inactive_threshold: Span,
    /// Pauses delivery until this time, in RFC 3339 format.
    #[serde(default)]
    pub pause_until: String,
    /// Priority policy for pull requests: none, overflow, pinned_client or prioritized.
    #[serde(default)]
    pub priority_policy: String,
    /// How long an idle client stays pinned.
    #[serde(default)]
    pub pinned_ttl: Span,
    /// Names of the priority groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub priority_groups: Vec<String>,
    /// Number of replicas. Inherited from the stream if 0 or omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
    /// Keeps the consumer's state in memory.
    #[serde(default)]
    pub mem_storage: bool,
    /// Subject that receives messages that the consumer gives up on. Requires Myelin servers and ackPolicy
    /// explicit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub dead_letter_subject: String,
    /// Messages with the same key are processed one at a time and in order: `subject`, subject tokens such as
    /// `tokens:2,3`, or a header such as `header:Order-Id`. Changing it needs updateStrategy Recreate. Requires
    /// Myelin servers and ackPolicy explicit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ordering_key: String,
    /// Shares the workers evenly between the values of this key: `subject`, or subject tokens such as `tokens:2`.
    /// Jobs that wait for a retry then hold up only their own key. Requires Myelin servers and ackPolicy explicit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fairness_key: String,
    /// Priorities, weights and limits for the values of fairnessKey. The first rule that matches a key applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    pub key_rules: Vec<KeyRule>,
    /// With `backoff`, a plain NAK waits for the attempt's backoff value, and ackWait bounds each attempt. Requires
    /// Myelin servers and ackPolicy explicit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nak_policy: Option<NakPolicy>,
    /// Maximum number of unacknowledged messages per subject, or per key with orderingKey, where it defaults
    /// to 1. Requires Myelin servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_ack_pending_per_subject: Option<i64>,
    /// How long a message may wait for a worker, such as 30s or 26h. Health checks, alerts and NatsAutoscalers use
    /// it. Requires Myelin servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Span>,
    /// Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// With updateStrategy Recreate, resumes after the ack floor instead of starting over.
    #[serde(default = "yes")]
    pub preserve_position: bool,
    /// Connection settings and management policies.
    #[serde(flatten)]
    pub options: AssetOptions,
}

/// Where a consumer begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum DeliverPolicy {
    /// At the oldest message.
    #[default]
    All,
    /// At the newest.
    Last,
    /// After the newest.
    New,
    /// At a sequence.
    ByStartSequence,
    /// At a time.
    ByStartTime,
    /// With the newest message of each subject.
    LastPerSubject,
}

/// What a NAK without a delay waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NakPolicy {
    /// The backoff value of its attempt.
    Backoff,
}

/// How fast messages are delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReplayPolicy {
    /// As fast as they are taken.
    #[default]
    Instant,
    /// With the pauses they came with.
    Original,
}

/// What the schema of older manifests puts in when nothing is said.
fn unset_ack_wait() -> Span {
    Span::from("1ns")
}

const fn yes() -> bool {
    true
}

impl ConsumerSpec {
    /// Name of the consumer on the server.
    #[must_use]
    pub fn consumer_name(&self) -> &str {
        if self.durable_name.is_empty() { &self.name } else { &self.durable_name }
    }
}

impl Default for ConsumerSpec {
    /// What the API server makes of a spec that says nothing.
    fn default() -> Self {
        Self {
            stream_name: String::new(),
            durable_name: String::new(),
            name: String::new(),
            description: String::new(),
            deliver_policy: DeliverPolicy::default(),
            opt_start_seq: None,
            opt_start_time: String::new(),
            deliver_subject: String::new(),
            deliver_group: String::new(),
            ack_policy: None,
            ack_wait: unset_ack_wait(),
            max_deliver: None,
            backoff: Vec::new(),
            filter_subject: String::new(),
            filter_subjects: Vec::new(),
            replay_policy: ReplayPolicy::default(),
            sample_freq: String::new(),
            max_waiting: None,
            rate_limit_bps: None,
            max_ack_pending: None,
            flow_control: false,
            headers_only: false,
            heartbeat_interval: Span::default(),
            max_request_batch: None,
            max_request_expires: Span::default(),
            max_request_max_bytes: None,
            inactive_threshold: Span::default(),
            pause_until: String::new(),
            priority_policy: String::new(),
            pinned_ttl: Span::default(),
            priority_groups: Vec::new(),
            replicas: None,
            mem_storage: false,
            dead_letter_subject: String::new(),
            ordering_key: String::new(),
            fairness_key: String::new(),
            key_rules: Vec::new(),
            nak_policy: None,
            deadline: None,
            max_ack_pending_per_subject: None,
            metadata: BTreeMap::new(),
            preserve_position: true,
            options: AssetOptions::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_that_says_nothing_has_the_defaults() {
        let spec: ConsumerSpec = serde_json::from_str("{}").unwrap();
        assert_eq!(spec, ConsumerSpec::default());
    }
}
