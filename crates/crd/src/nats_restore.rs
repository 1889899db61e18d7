//! `NatsRestore`: brings streams back from a cluster's bucket. A cluster's bootstrap shares its fields.

#![expect(clippy::duplicated_attributes, reason = "printer columns share the names of their attributes")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::nats_backup::{LocalCluster, Phase};

/// Restores streams from a NatsCluster's bucket, once. It never deletes or overwrites a stream.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "myelin.dev",
    version = "v1alpha1",
    kind = "NatsRestore",
    plural = "natsrestores",
    category = "nats",
    namespaced,
    status = "NatsRestoreStatus",
    derive = "PartialEq",
    doc = "Restores streams from a NatsCluster's bucket, once. It never deletes or overwrites a stream.",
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
    printcolumn(name = "Restored", type_ = "integer", json_path = ".status.streamsDone"),
    printcolumn(name = "Streams", type_ = "integer", json_path = ".status.streams"),
    printcolumn(name = "Time", type_ = "string", json_path = ".status.time"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].message"#
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self == oldSelf").message("a NatsRestore cannot change: delete it and create another"))]
pub struct NatsRestoreSpec {
    /// The NatsCluster to restore into, which must have spec.backup.
    pub cluster_ref: LocalCluster,
    /// What to restore.
    #[serde(flatten)]
    pub selection: Selection,
}

/// The backup and the streams to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.time) || !has(self.backupName)").message("set only one of time and backupName"))]
pub struct Selection {
    /// Uses the newest restore points at or before this time, such as `2026-12-26T14:03:00Z`. Defaults to the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40), extend("format" = "date-time"))]
    pub time: Option<String>,
    /// Uses the backup that a NatsBackup of this name made, instead of a time. That resource need not exist any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[A-Za-z0-9._-]+$"))]
    pub backup_name: Option<String>,
    /// The status.backup.clusterId of the cluster that wrote the backup. Defaults to this cluster, and in a bootstrap
    /// to the only other cluster under backup.url.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 16), regex(pattern = r"^([0-9a-f]{16})?$"))]
    pub source_cluster_id: String,
    /// The streams to restore. Defaults to all that existed at the time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub streams: Vec<SelectedStream>,
}

/// A stream to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct SelectedStream {
    /// The NATS account: one of auth.accounts, the status.accountName of a NatsAccount, an account's public key in
    /// mode Jwt, or `$G` in modes None and Token.
    #[schemars(length(min = 1, max = 255))]
    pub account: String,
    /// The stream's name in the backup. That of a KV bucket or object store is `KV_<name>` or `OBJ_<name>`.
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[^\s.*>/\\]+$"))]
    pub name: String,
    /// Restores only the messages, into a new stream of this name without the original's subjects, sources,
    /// consumers or maxAge.
    #[serde(rename = "as", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[^\s.*>/\\]+$"))]
    pub copy_as: Option<String>,
}

/// Observed state of the restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NatsRestoreStatus {
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Status conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The progress.
    #[serde(flatten)]
    pub progress: Progress,
}

/// The progress of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Pending, Running, Waiting, Completed or Failed. A bootstrap is Skipped if the cluster is not new.
    #[serde(default)]
    pub phase: Phase,
    /// The cause of a delay or failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The value of `_myelin.restore` in the metadata of the restored streams.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The cluster whose backup is read.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source_cluster_id: String,
    /// The time up to which restore points are used. For the latest state, it is the start of the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The time of the newest restore point that is used, if the servers report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_time: Option<String>,
    /// The backup of another cluster under backup.url that is newer than that of a bootstrap's source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_backup: Option<NewerBackup>,
    /// Number of streams to restore.
    #[serde(default)]
    pub streams: i64,
    /// How many of them are restored.
    #[serde(default)]
    pub streams_done: i64,
    /// The stream in progress, as `account/name`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub current: String,
    /// How much of that stream has been read, in percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_percent: Option<i64>,
    /// The first 100 streams that exist and have to be deleted before they can be restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub existing: Vec<String>,
    /// The first 100 streams that existed at the time but had no restore point yet. They are not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub skipped: Vec<String>,
    /// Up to 100 streams that a bootstrap left out although they have restore points. A resource does not
    /// create them empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub omitted: Vec<OmittedStream>,
    /// Whether that list is incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omitted_more: bool,
    /// When this progress last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Time>,
}

/// A backup that was not restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewerBackup {
    /// The cluster that wrote it.
    pub source_cluster_id: String,
    /// The time of its newest restore point.
    pub time: String,
}

/// The last restore point of a stream that was not restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OmittedStream {
    /// The NATS account.
    pub account: String,
    /// The stream's name.
    pub name: String,
    /// The cluster whose backup has the point.
    pub source_cluster_id: String,
    /// The point's time.
    pub time: String,
}

impl NatsRestore {
    /// The phase in the status.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.status.as_ref().map(|status| status.progress.phase).unwrap_or_default()
    }

    /// Whether the restore may yet create this stream. An unknown `account` matches any.
    #[must_use]
    pub fn wants(&self, account: Option<&str>, stream: &str) -> bool {
        let streams = &self.spec.selection.streams;
        let creates = |it: &SelectedStream| {
            account.is_none_or(|account| account == it.account)
                && it.copy_as.as_ref().unwrap_or(&it.name) == stream
        };
        !self.phase().is_final() && (streams.is_empty() || streams.iter().any(creates))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unfinished_restore_wants_the_streams_that_it_creates() {
        let streams =
            json!([{ "account": "A", "name": "a" }, { "account": "A", "name": "b", "as": "b-copy" }]);
        let spec = json!({ "clusterRef": { "name": "demo" }, "streams": streams });
        let mut restore = NatsRestore::new("r", serde_json::from_value(spec).unwrap());
        assert!(restore.wants(Some("A"), "a") && restore.wants(None, "a") && restore.wants(None, "b-copy"));
        assert!(!restore.wants(Some("B"), "a") && !restore.wants(Some("A"), "b"));
        restore.spec.selection.streams.clear();
        assert!(restore.wants(Some("B"), "any"));
        restore.status.get_or_insert_default().progress.phase = Phase::Failed;
        assert!(!restore.wants(Some("B"), "any"));
    }
}
