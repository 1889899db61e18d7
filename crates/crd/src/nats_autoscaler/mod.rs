//! `NatsAutoscaler`: as many workers as there is work, judged by what the servers say.

mod error;
pub mod schedule;
pub mod source;
pub mod status;
pub mod validate;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Duration;
use schedule::Schedule;
use source::Source;
pub use status::NatsAutoscalerStatus;

/// Most replicas that may be asked for.
pub const REPLICAS_MAX: i32 = 10_000;

/// Scales a workload on NATS backlog or traffic.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsAutoscaler",
    plural = "natsautoscalers",
    shortname = "nas",
    category = "nats",
    namespaced,
    status = "NatsAutoscalerStatus",
    derive = "PartialEq",
    doc = "Scales a workload on NATS backlog or traffic.",
    printcolumn(name = "Target", type_ = "string", json_path = ".spec.scaleTargetRef.name"),
    printcolumn(name = "Min", type_ = "integer", json_path = ".spec.minReplicas"),
    printcolumn(name = "Max", type_ = "integer", json_path = ".spec.maxReplicas"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".status.currentReplicas"),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".status.desiredReplicas"),
    printcolumn(
        name = "Active",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Active")].status"#
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(name = "Wait", type_ = "string", json_path = ".status.wait"),
    printcolumn(name = "Limit", type_ = "string", json_path = ".status.limitedBy"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="ScalingActive")].reason"#,
        priority = 1
    ),
    validation = Rule::new("has(oldSelf.status) && !has(oldSelf.status.desiredReplicas) && has(oldSelf.status.conditions) || self.spec.scaleTargetRef == oldSelf.spec.scaleTargetRef")
        .message("scaleTargetRef cannot change once the target was found: restore the old value, or create a new NatsAutoscaler")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.minReplicas <= self.maxReplicas")
        .message("minReplicas must not be above maxReplicas"),
    validation = Rule::new("!has(self.idleReplicas) || self.idleReplicas <= self.minReplicas")
        .message("idleReplicas must not be above minReplicas"),
    validation = Rule::new("(self.minReplicas > 0 && (!has(self.idleReplicas) || self.idleReplicas > 0)) || self.sources.all(s, has(s.consumer) || has(s.workqueue) || (has(s.queueGroup) && has(s.queueGroup.activation)) || (has(s.service) && has(s.service.activation)))")
        .message("queue groups and services lose requests at zero replicas: set minReplicas and idleReplicas to 1 or more, or activation: NoResponders on each of them"),
    validation = Rule::new("self.pollInterval.matches('[hdw]') ? false : duration(self.pollInterval) >= duration('1s') && duration(self.pollInterval) <= duration('5m')")
        .message("pollInterval must be between 1s and 5m"),
    validation = Rule::new("self.activationInterval.matches('[hdw]') ? false : duration(self.activationInterval) >= duration('1s') && duration(self.activationInterval) <= duration('30s')")
        .message("activationInterval must be between 1s and 30s"),
    validation = Rule::new("!has(self.preferIdlePods) || !self.preferIdlePods || (self.scaleTargetRef.apiVersion == 'apps/v1' && self.scaleTargetRef.kind in ['Deployment', 'ReplicaSet'])")
        .message("preferIdlePods requires a Deployment or ReplicaSet as the target"),
    validation = Rule::new("!has(self.preferIdlePods) || !self.preferIdlePods || self.sources.exists(s, has(s.clusterRef))")
        .message("preferIdlePods reads connections through the system account, so it needs a source with a clusterRef"),
    validation = Rule::new("!has(self.schedule) || self.schedule.all(s, !has(s.maxReplicas) || !has(s.minReplicas) || s.minReplicas <= s.maxReplicas)")
        .message("schedule: minReplicas must not be above maxReplicas")
)]
pub struct NatsAutoscalerSpec {
    /// The workload to scale, in this namespace. Immutable once it was found.
    pub scale_target_ref: TargetRef,
    /// Minimum number of replicas while there is work.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 10_000))]
    pub min_replicas: i32,
    /// Maximum number of replicas.
    #[schemars(range(min = 1, max = 10_000))]
    pub max_replicas: i32,
    /// Number of replicas after cooldown has passed without work. Defaults to minReplicas. 0 scales to zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub idle_replicas: Option<i32>,
    /// Metric sources.
    #[schemars(length(min = 1, max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sources: Vec<Source>,
    /// How the sources' replica counts are combined: Max or Sum.
    #[serde(default)]
    pub combine: Combine,
    /// How often the sources are polled.
    #[serde(default = "default_poll_interval")]
    pub poll_interval: Duration,
    /// How often the sources are polled while the workload is idle.
    #[serde(default = "default_activation_interval")]
    pub activation_interval: Duration,
    /// Time without work before scaling to idleReplicas.
    #[serde(default = "default_cooldown")]
    pub cooldown: Duration,
    /// Limits on the rate of scaling.
    #[serde(default)]
    pub behavior: Behavior,
    /// Behavior while a source cannot be read.
    #[serde(default)]
    pub fallback: Fallback,
    /// Replica limits for recurring periods. The first active entry applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub schedule: Vec<Schedule>,
    /// Makes every scale-down remove the pods with the fewest bytes buffered at the servers first, and overwrite their
    /// own deletion costs. A client library's buffer is not visible. Pods without a JetStream job go first in any case.
    #[serde(default, skip_serializing_if = "is_false")]
    pub prefer_idle_pods: bool,
    /// Suspends autoscaling.
    #[serde(default, skip_serializing_if = "is_false")]
    pub paused: bool,
    /// Number of replicas while paused. Unchanged if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub paused_replicas: Option<i32>,
}

const fn one() -> i32 {
    1
}

fn default_poll_interval() -> Duration {
    Duration::seconds(5)
}

fn default_activation_interval() -> Duration {
    Duration::seconds(2)
}

fn default_cooldown() -> Duration {
    Duration::seconds(300)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// The workload to scale.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TargetRef {
    /// API group and version of the workload.
    #[serde(default = "apps")]
    #[schemars(
        length(max = 253),
        regex(pattern = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?v[0-9]+((alpha|beta)[0-9]+)?$")
    )]
    pub api_version: String,
    /// Kind of the workload. It needs a scale subresource; custom kinds must be listed in the chart value
    /// autoscaler.targets.
    #[schemars(length(max = 63), regex(pattern = r"^[A-Z][A-Za-z0-9]*$"))]
    pub kind: String,
    /// Name of the workload.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

fn apps() -> String {
    "apps/v1".to_owned()
}

impl TargetRef {
    /// API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        group(&self.api_version)
    }

    /// Whether another reference means the same object, perhaps in another version of the API.
    #[must_use]
    pub fn is(&self, api_version: &str, kind: &str, name: &str) -> bool {
        (self.group(), self.kind.as_str(), self.name.as_str()) == (group(api_version), kind, name)
    }
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// How several sources make one number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Combine {
    /// The largest.
    #[default]
    Max,
    /// Their sum: one worker serves one source at a time.
    Sum,
}

/// Limits on the rate of scaling.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Behavior {
    /// Scale-up rules. By default, immediate and limited to 4 pods or 100% per 15s, whichever is more.
    #[serde(default = "default_up")]
    pub scale_up: Rules,
    /// Scale-down rules. By default, stabilized over 300s and limited to 50% per 60s.
    #[serde(default = "default_down")]
    pub scale_down: Rules,
    /// Deviation from the target, in percent, that causes no scaling.
    #[serde(default = "default_tolerance")]
    #[schemars(range(min = 0, max = 100))]
    pub tolerance_percent: i32,
}

impl Default for Behavior {
    fn default() -> Self {
        Self { scale_up: default_up(), scale_down: default_down(), tolerance_percent: default_tolerance() }
    }
}

const fn default_tolerance() -> i32 {
    10
}

fn default_up() -> Rules {
    let policy = |type_, value| Policy { type_, value, period: Duration::seconds(15) };
    Rules {
        stabilization_window: Duration::seconds(0),
        policies: vec![policy(PolicyType::Pods, 4), policy(PolicyType::Percent, 100)],
        select: Select::Max,
    }
}

fn default_down() -> Rules {
    Rules {
        stabilization_window: Duration::seconds(300),
        policies: vec![Policy { type_: PolicyType::Percent, value: 50, period: Duration::seconds(60) }],
        select: Select::Max,
    }
}

/// Scaling rules for one direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.stabilizationWindow.matches('[dw]') ? false : duration(self.stabilizationWindow) <= duration('1h')")
    .message("stabilizationWindow must be at most 1h"))]
pub struct Rules {
    /// The most conservative recommendation within this window is used.
    #[serde(default = "no_time")]
    pub stabilization_window: Duration,
    /// Rate limits. Unlimited if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub policies: Vec<Policy>,
    /// Max applies the policy that allows the largest change, Min the smallest. Disabled prevents scaling in
    /// this direction.
    #[serde(default)]
    pub select: Select,
}

fn no_time() -> Duration {
    Duration::seconds(0)
}

/// Which policy counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Select {
    /// The one that allows the largest change.
    #[default]
    Max,
    /// The one that allows the smallest change.
    Min,
    /// None: no change in this direction.
    Disabled,
}

/// A rate limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.period.matches('[hdw]') ? false : duration(self.period) >= duration('1s') && duration(self.period) <= duration('30m')")
    .message("period must be between 1s and 30m"))]
pub struct Policy {
    /// Unit of value: Pods, or Percent of the replicas at the start of the period.
    #[serde(rename = "type")]
    pub type_: PolicyType,
    /// Maximum change per period.
    #[schemars(range(min = 1, max = 10_000))]
    pub value: i32,
    /// Length of the period, from 1s to 30m.
    pub period: Duration,
}

/// Unit of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PolicyType {
    /// Pods.
    Pods,
    /// Percent of what there was at the beginning of the period.
    Percent,
}

/// Behavior while a source cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fallback {
    /// Number of consecutive failed polls before the fallback applies.
    #[serde(default = "default_failures")]
    #[schemars(range(min = 1, max = 1_000))]
    pub after_failures: i32,
    /// Minimum number of replicas during the fallback. Without it, the current number is kept. minReplicas applies in any case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub replicas: Option<i32>,
}

impl Default for Fallback {
    fn default() -> Self {
        Self { after_failures: default_failures(), replicas: None }
    }
}

const fn default_failures() -> i32 {
    3
}

impl NatsAutoscaler {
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
    use super::*;

    #[test]
    fn a_short_spec_has_the_documented_defaults() {
        let spec: NatsAutoscalerSpec = serde_json::from_value(serde_json::json!({
            "scaleTargetRef": {"kind": "Deployment", "name": "workers"}, "maxReplicas": 10,
            "sources": [{"clusterRef": {"name": "nats"},
                         "consumer": {"stream": "ORDERS", "consumer": "workers", "backlogPerReplica": {"target": 100}}}],
        }))
        .unwrap();
        assert_eq!((spec.min_replicas, spec.idle_replicas), (1, None));
        assert_eq!(spec.poll_interval, Duration::seconds(5));
        assert_eq!(spec.behavior.scale_up.policies.len(), 2);
        assert_eq!(spec.behavior.scale_down.stabilization_window, Duration::seconds(300));
        assert_eq!(spec.fallback, Fallback { after_failures: 3, replicas: None });
        assert_eq!(validate::validate(&spec), Ok(()));
    }

    #[test]
    fn only_like_needs_are_added_up() {
        let spec = |second: serde_json::Value| -> NatsAutoscalerSpec {
            serde_json::from_value(serde_json::json!({
                "scaleTargetRef": {"kind": "Deployment", "name": "workers"}, "maxReplicas": 10, "combine": "Sum",
                "sources": [{"clusterRef": {"name": "nats"}, "workqueue": {"stream": "A", "target": 1}}, second],
            }))
            .unwrap()
        };
        let like =
            serde_json::json!({"clusterRef": {"name": "nats"}, "workqueue": {"stream": "B", "target": 9}});
        assert_eq!(validate::validate(&spec(like)), Ok(()));
        let unlike = serde_json::json!({"clusterRef": {"name": "nats"},
            "consumer": {"stream": "B", "consumer": "c", "drainTime": {}}});
        assert_eq!(
            validate::validate(&spec(unlike.clone())),
            Err(validate::SpecError::Unlike { one: "workqueue", other: "consumer.drainTime" })
        );
        assert_eq!(validate::validate(&NatsAutoscalerSpec { combine: Combine::Max, ..spec(unlike) }), Ok(()));
    }
}
