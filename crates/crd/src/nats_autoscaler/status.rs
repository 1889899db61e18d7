//! What the operator reports about an autoscaler.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Observed state of the autoscaler.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsAutoscalerStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Current number of replicas of the workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_replicas: Option<i32>,
    /// Desired number of replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub desired_replicas: Option<i32>,
    /// How long the oldest message has waited for a worker. Only consumers and work queues on Myelin report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// What keeps the replicas from following the load, such as `MaxReplicas` or `FailingJobs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_by: Option<String>,
    /// What needs attention. Absent if nothing does.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The latest reading of each source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sources: Vec<SourceStatus>,
    /// When the number of replicas was last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_scale_time: Option<Time>,
    /// Recent scaling events, oldest first. They keep the rate limits valid across operator restarts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub recent_scales: Vec<RecentScale>,
    /// When a source last had work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_active_time: Option<Time>,
    /// The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_handled_reconcile_at: Option<String>,
}

/// A scaling event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecentScale {
    /// Time of the change.
    pub time: Time,
    /// Change in replicas. Negative for a scale-down.
    pub by: i32,
}

/// The latest reading of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceStatus {
    /// Description of the source.
    pub name: String,
    /// Metric value, in messages, bytes or percent depending on the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// Incoming messages or requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<i64>,
    /// Measured messages per second per replica. Omitted if it rounds to zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_rate: Option<i64>,
    /// Measured time that one replica needs per message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_per_message: Option<String>,
    /// Number of replicas that this source recommends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub desired: Option<i32>,
    /// Number of replicas beyond which the consumer's ordering keys or `max_ack_pending` leave additional ones
    /// idle. `max_ack_pending` caps `desired` only with `startWithin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub useful_replicas: Option<i32>,
    /// When the source was last read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_read: Option<Time>,
    /// Why the source cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
