//! `NatsBackup`: backs up a cluster's streams now, and keeps that state under a name.

#![expect(clippy::duplicated_attributes, reason = "printer columns share the names of their attributes")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Duration;

/// A named backup of all streams of a NatsCluster. It stays in the bucket if this resource is deleted.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsBackup",
    plural = "natsbackups",
    category = "nats",
    namespaced,
    status = "NatsBackupStatus",
    derive = "PartialEq",
    doc = "A named backup of all streams of a NatsCluster. It stays in the bucket if this resource is deleted.",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Time", type_ = "string", json_path = ".status.time"),
    printcolumn(name = "Kept Until", type_ = "string", json_path = ".status.keptUntil"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].message"#
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self == oldSelf").message("a NatsBackup cannot change: create one with another name"))]
pub struct NatsBackupSpec {
    /// The NatsCluster, which must have spec.backup.
    pub cluster_ref: LocalCluster,
    /// How long the backup is kept. The cluster's backup.retention is the default and the minimum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_for: Option<Duration>,
}

/// A NatsCluster in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct LocalCluster {
    /// Name of the NatsCluster, in this namespace.
    #[schemars(length(min = 1, max = 40), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
}

/// The stage of a backup or restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// The servers have not accepted it yet.
    #[default]
    Pending,
    /// In progress.
    Running,
    /// A restore waits until existing streams are deleted.
    Waiting,
    /// Finished.
    Completed,
    /// Ended with an error.
    Failed,
    /// A bootstrap was not run, because the cluster is not new.
    Skipped,
}

impl Phase {
    /// Whether it has ended.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Failed | Self::Skipped)
    }
}

/// Observed state of the backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsBackupStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Pending, Running, Completed or Failed.
    #[serde(default)]
    pub phase: Phase,
    /// The cluster's directory under backup.url. Another cluster restores from it with sourceClusterId.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The time of the completed backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// When it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Time>,
}
