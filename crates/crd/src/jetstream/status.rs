//! What the operator says about these kinds.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::parts::{AckPolicy, Retention, Storage};

/// Entries of a list in a status; the rest is left out.
pub const LIST_MAX: usize = 32;
/// Entries of `status.retained`.
pub const RETAINED_MAX: usize = 100;

/// Status fields common to all JetStream resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "readable")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The change that is pending or was not applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// Error of the last reconcile. Cleared on success.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_error: String,
    /// What needs attention. Absent if nothing does.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Hash of the configuration that was last applied.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_applied_hash: String,
    /// The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_handled_reconcile_at: Option<String>,
    /// The server that the operator is connected to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<Server>,
}

/// Conditions that another controller wrote in a form of its own are passed over rather than in the way.
fn readable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Condition>, D::Error> {
    let values: Vec<Value> = Option::deserialize(deserializer)?.unwrap_or_default();
    Ok(values.into_iter().filter_map(|value| serde_json::from_value(value).ok()).collect())
}

/// A pending change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// `Create`, `Update`, `Recreate`, `Adopt`, `Pause`, `Resume` or `None`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub action: String,
    /// Why the change is needed, or why it is not applied.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Differences, each as `field: current -> desired`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
}

/// The connected server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Server {
    /// Server name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Server version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// JetStream API level.
    #[serde(default)]
    pub api_level: i64,
    /// NATS cluster name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
}

/// The server's values of the settings that a spec can omit without resetting them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EffectiveConfig {
    /// Storage type of a stream or bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub storage: Option<Storage>,
    /// Number of replicas of a stream or bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
    /// Retention policy of a stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub retention: Option<Retention>,
    /// Number of revisions per key of a key-value bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<i64>,
    /// Ack policy of a consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub ack_policy: Option<AckPolicy>,
}

/// A stream or consumer whose resource was deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retained {
    /// Name of its account, if the operator knows it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// Name of the stream.
    #[serde(default)]
    pub stream: String,
    /// Name of the consumer. Absent for a stream.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub consumer: String,
    /// Number of messages that the stream stores, or that the consumer has not finished.
    #[serde(default)]
    pub messages: i64,
    /// What it holds or blocks.
    #[serde(default)]
    pub effect: String,
    /// The command that removes it.
    #[serde(default)]
    pub command: String,
}

impl Retained {
    /// Its account, stream and consumer.
    #[must_use]
    pub fn names(&self) -> (&str, &str, &str) {
        (&self.account, &self.stream, &self.consumer)
    }

    /// Whether two lists differ at most in their counts.
    #[must_use]
    pub fn have_same_names(one: &[Self], other: &[Self]) -> bool {
        one.iter().map(Self::names).eq(other.iter().map(Self::names))
    }
}

/// Replicas of a stream or consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replication {
    /// Name of the leader.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub leader: String,
    /// The followers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<Peer>,
}

/// A follower.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// Name of the server.
    #[serde(default)]
    pub name: String,
    /// Whether the replica is up to date.
    #[serde(default)]
    pub current: bool,
    /// Whether the server is offline.
    #[serde(default)]
    pub offline: bool,
    /// Number of log entries that the replica is behind.
    #[serde(default)]
    pub lag: i64,
}

/// Stream statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamState {
    /// Number of messages.
    #[serde(default)]
    pub messages: i64,
    /// Total size of the messages.
    #[serde(default)]
    pub bytes: i64,
    /// Sequence of the oldest message.
    #[serde(default)]
    pub first_seq: i64,
    /// Sequence of the newest message.
    #[serde(default)]
    pub last_seq: i64,
    /// Time of the oldest message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub first_time: String,
    /// Time of the newest message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_time: String,
    /// Number of distinct subjects.
    #[serde(default)]
    pub subjects: i64,
    /// Number of consumers.
    #[serde(default)]
    pub consumers: i64,
    /// Number of deleted messages between the oldest and the newest.
    #[serde(default)]
    pub deleted: i64,
    /// Number of messages lost to storage corruption.
    #[serde(default)]
    pub lost: i64,
    /// The id of the restore that created the stream, if one did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restore_id: String,
}

/// Progress of a mirror or source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceState {
    /// Name of the origin stream.
    #[serde(default)]
    pub name: String,
    /// Number of messages not yet copied.
    #[serde(default)]
    pub lag: i64,
    /// Whether the origin was heard from in the last minute.
    #[serde(default)]
    pub active: bool,
    /// The last error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// Status of a Stream, KeyValue or ObjectStore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamStatus {
    /// What every status has.
    #[serde(flatten)]
    pub report: Report,
    /// Name of the stream on the server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stream_name: String,
    /// The first subjects of the stream, separated by commas, for `kubectl get`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subjects: String,
    /// Creation time on the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Time>,
    /// Stream statistics, refreshed about once a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StreamState>,
    /// Leader and replica health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Replication>,
    /// Progress of the mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<SourceState>,
    /// Progress of each source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourceState>,
    /// Bucket statistics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<BucketState>,
    /// The server's values of the settings that the spec can omit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<EffectiveConfig>,
    /// Up to 100 consumers of the stream whose resources were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<Retained>,
}

/// Bucket statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketState {
    /// Number of values, including old revisions.
    #[serde(default)]
    pub values: i64,
    /// Total size of the values.
    #[serde(default)]
    pub bytes: i64,
    /// Number of revisions kept per key.
    #[serde(default)]
    pub history: i64,
    /// Maximum age of a value. Empty if unlimited.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ttl: String,
}

/// Status of a Consumer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerStatus {
    /// What every status has.
    #[serde(flatten)]
    pub report: Report,
    /// Name of the stream.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stream_name: String,
    /// Name of the consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub consumer_name: String,
    /// Creation time on the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Time>,
    /// Delivery statistics, refreshed about once a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<ConsumerState>,
    /// Leader and replica health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Replication>,
    /// Sequence at which the consumer resumes after being recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume_at: Option<i64>,
    /// The server's values of the settings that the spec can omit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<EffectiveConfig>,
}

/// Delivery statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerState {
    /// Number of messages not yet delivered.
    #[serde(default)]
    pub pending: i64,
    /// Number of delivered, unacknowledged messages.
    #[serde(default)]
    pub ack_pending: i64,
    /// Number of unacknowledged messages that were redelivered.
    #[serde(default)]
    pub redelivered: i64,
    /// Number of waiting pull requests.
    #[serde(default)]
    pub waiting: i64,
    /// Last delivered stream sequence.
    #[serde(default)]
    pub delivered: i64,
    /// Stream sequence up to which all messages are acknowledged.
    #[serde(default)]
    pub ack_floor: i64,
    /// Whether delivery is paused.
    #[serde(default)]
    pub paused: bool,
    /// Whether the delivery subject has a subscriber.
    #[serde(default)]
    pub push_bound: bool,
    /// Id of the pinned client.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pinned_client: String,
    /// Kind of the worst problem that the server reports, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// Description of that problem.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem_detail: String,
}

/// Status of an Account.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccountStatus {
    /// What every status has.
    #[serde(flatten)]
    pub report: Report,
    /// JetStream usage and limits. A limit of -1 is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<AccountUsage>,
    /// Up to 32 resources that use this Account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependants: Vec<String>,
    /// Up to 100 streams and consumers of the account whose resources were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<Retained>,
}

/// JetStream usage and limits of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccountUsage {
    /// Bytes of streams in memory.
    #[serde(default)]
    pub memory: i64,
    /// Bytes of streams on disk.
    #[serde(default)]
    pub storage: i64,
    /// Number of streams.
    #[serde(default)]
    pub streams: i64,
    /// Number of consumers.
    #[serde(default)]
    pub consumers: i64,
    /// Memory storage limit in bytes.
    #[serde(default)]
    pub max_memory: i64,
    /// File storage limit in bytes.
    #[serde(default)]
    pub max_storage: i64,
    /// Maximum number of streams.
    #[serde(default)]
    pub max_streams: i64,
    /// Maximum number of consumers per stream.
    #[serde(default)]
    pub max_consumers: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_of_another_controller_are_not_in_the_way() {
        let status: StreamStatus = serde_json::from_str(
            r#"{"observedGeneration":2,"conditions":[
                {"type":"Ready","status":"True","reason":"Ready","message":"","lastTransitionTime":"2024-01-02T03:04:05.123456789Z"},
                {"type":"Odd","status":"True"}]}"#,
        )
        .unwrap();
        assert_eq!(status.report.observed_generation, Some(2));
        assert_eq!(status.report.conditions.len(), 1);
        assert!(serde_json::from_str::<StreamStatus>(r#"{"conditions":null}"#).is_ok());
    }
}
