//! Continuous backup to object storage, and the restore that fills a new cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::error::SpecError;
use super::jetstream::KeyRef;
use crate::common::{Duration, Empty};
use crate::jetstream::account::CaFrom;
use crate::nats_restore::Selection;

/// The key of the access key id in the credentials Secret.
pub const ACCESS_KEY_ID: &str = "ACCESS_KEY_ID";
/// The key of the secret access key.
pub const SECRET_ACCESS_KEY: &str = "SECRET_ACCESS_KEY";
/// The key of the optional session token.
pub const SESSION_TOKEN: &str = "SESSION_TOKEN";

const HOUR_SECONDS: u64 = 3600;

/// Continuous backup of the file streams to S3-compatible storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.credentials) != has(self.workloadIdentity)")
    .message("set exactly one of backup.credentials and backup.workloadIdentity"))]
pub struct Backup {
    /// The bucket and an optional prefix, as `s3://bucket/prefix`. The bucket must exist.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^s3://[^/@:?# ]+(/[^?#]*)?$')")
        .message("write backup.url as s3://bucket/prefix, and put the server's address in backup.endpoint"))]
    pub url: String,
    /// The URL of the S3 server. Defaults to AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^@?#]*)?$')")
        .message("write backup.endpoint as https://host or http://host:port, without credentials"))]
    pub endpoint: Option<String>,
    /// Puts the bucket's name in front of the endpoint's host instead of in the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// The encryption header of uploads, for a bucket policy that demands one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["AES256", "aws:kms", "aws:kms:dsse"]))]
    pub server_side_encryption: Option<String>,
    /// The KMS key for serverSideEncryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
    /// The bucket's region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,
    /// The CA certificates that verify the endpoint, if the public ones do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_from: Option<CaFrom>,
    /// Static credentials. A change of their Secret is reloaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
    /// Uses the pods' web identity, which the platform provides in AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE,
    /// or EKS Pod Identity. Write `workloadIdentity: {}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload_identity: Option<Empty>,
    /// The keys that encrypt the backup: one per line, newest first. Required with jetstream.encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret_ref: Option<KeyRef>,
    /// The time between two restore points of a changing stream, from 10s to 24h.
    #[serde(default = "default_interval")]
    pub interval: Duration,
    /// How long restore points are kept: at least 1h, and at least two intervals.
    #[serde(default = "default_retention")]
    pub retention: Duration,
    /// Streams to leave out, as `account/stream`. `*` matches any characters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 512)))]
    pub exclude: Vec<String>,
}

fn default_interval() -> Duration {
    Duration("1m".to_owned())
}

fn default_retention() -> Duration {
    Duration("7d".to_owned())
}

/// Static credentials for the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// A Secret with the keys ACCESS_KEY_ID and SECRET_ACCESS_KEY, and optionally SESSION_TOKEN.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// The initial data of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Restores streams from backup.url. `restore: {}` selects the latest state of the only other cluster there.
    pub restore: Selection,
    /// Restores from the cluster that wrote to backup.url last, and starts empty if there is none. No other live
    /// cluster may use that URL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_newest: bool,
}

/// The state of the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// This cluster's directory under backup.url. Another cluster restores from it with sourceClusterId.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The clusterId before all volumes were lost, unless a bootstrap has restored that backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_cluster_id: Option<String>,
    /// Up to 32 earlier values of clusterId, newest first. They identify lost volumes that return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_cluster_ids: Vec<String>,
    /// The earliest time that every stream can be restored to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recoverable_from: Option<Time>,
    /// Every change before this time is in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recoverable_until: Option<Time>,
    /// Number of streams that are backed up.
    #[serde(default)]
    pub streams: i64,
    /// How many of them have no restore point yet, or are more than two intervals and a minute behind.
    #[serde(default)]
    pub streams_behind: i64,
    /// Bytes that the servers have uploaded since they started.
    #[serde(default)]
    pub uploaded_bytes: i64,
    /// When these values were read. They are refreshed about every 30 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Time>,
    /// Since when the operator has been waiting for an answer, or for a first upload to make progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<Time>,
}

impl Backup {
    /// Checks the durations, which CEL cannot parse if they have days.
    pub(super) fn validate(&self) -> Result<(), SpecError> {
        let parse =
            |field, text: &Duration| text.parse().map_err(|source| SpecError::Duration { field, source });
        let interval = parse("backup.interval", &self.interval)?;
        let retention = parse("backup.retention", &self.retention)?;
        if !(10..=24 * HOUR_SECONDS).contains(&interval.as_secs()) {
            return Err(SpecError::BackupInterval { text: self.interval.0.clone() });
        }
        if retention.as_secs() < HOUR_SECONDS || retention < 2 * interval {
            return Err(SpecError::BackupRetention { text: self.retention.0.clone() });
        }
        Ok(())
    }
}
