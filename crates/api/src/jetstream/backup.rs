//! Continuous backup to object storage: the system account's `$JS.API.BACKUP.*` requests, a Myelin extension.
//!
//! The meta leader answers. `CREATE` and `RESTORE` answer within seconds with their progress, and the caller
//! repeats the same request until the state is final. Repeating is safe, also after a leader change.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::body::Body;
use crate::duration::Nanos;
use crate::optional::is_zero;
use crate::time::Time;

/// The subject that answers with [`Info`]. The request is empty.
pub const INFO: &str = "$JS.API.BACKUP.INFO";
/// The subject for [`Create`].
pub const CREATE: &str = "$JS.API.BACKUP.CREATE";
/// The subject for [`Restore`].
pub const RESTORE: &str = "$JS.API.BACKUP.RESTORE";

/// The longest backup name or restore id, in bytes.
pub const NAME_BYTES_MAX: usize = 253;
/// The most entries in each list of a response.
pub const LISTED_MAX: usize = 100;
/// Callers refuse to restore to a time further ahead than this, which is typically in the wrong time zone.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Whether the text can be a backup name or restore id: letters, digits, `-`, `_` and `.`.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The state of the whole cluster's backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Info {
    /// The cluster's directory under the backup URL: 16 hex digits.
    pub cluster_id: String,
    /// The time between two restore points of a changing stream.
    pub interval: Nanos,
    /// How long restore points are kept.
    pub retention: Nanos,
    /// The earliest time that every stream can be restored to. Absent together with `recoverable_until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recoverable_from: Option<Time>,
    /// Every change before this time is in the bucket. Absent until every stream has a restore point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recoverable_until: Option<Time>,
    /// File streams that are not excluded.
    pub streams: u64,
    /// How many of them have no restore point yet, or are more than two intervals and a minute behind.
    pub streams_behind: u64,
    /// Bytes that the servers have uploaded since they started. It grows while a long upload makes progress.
    pub uploaded_bytes: u64,
    /// The current failures, each with its remedy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
}

/// One server's part of the backup, for monitoring.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerStatus {
    /// The configured interval.
    pub interval: Nanos,
    /// The streams that this server uploads, as their leader.
    pub streams: u64,
    /// The longest time for which one of them may have had changes that are not in the bucket.
    pub age: Nanos,
    /// Bytes uploaded since the start.
    pub uploaded_bytes: u64,
    /// Requests to the bucket since the start.
    pub requests: u64,
    /// How many of them failed.
    pub failed_requests: u64,
    /// One current failure, with its remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The progress of a backup or restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// In progress. Failures that may pass are retried, and shown in `message`.
    #[default]
    Running,
    /// Only streams that already exist are left. Each is restored once it has been deleted.
    Waiting,
    /// Finished.
    Completed,
    /// Ended for the reason in `message`. The next request starts it again.
    Failed,
}

/// Backs up every stream now, and keeps that state under a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Create {
    /// The backup's name. If the bucket has a backup of this name, the request reports that one.
    pub name: String,
    /// How long the backup is kept. At least the retention.
    #[serde(skip_serializing_if = "is_zero")]
    pub keep_for: Nanos,
}

/// The response to [`Create`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Created {
    /// `Running` or `Completed`.
    pub state: State,
    /// The cluster's directory under the backup URL.
    pub cluster_id: String,
    /// The streams in the backup. Zero if the backup was there already.
    pub streams: u64,
    /// How many of them are in the bucket.
    pub streams_done: u64,
    /// The time of a completed backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// When it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Time>,
    /// The failure that delays it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Restores streams. It stops if the request is not repeated for five minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restore {
    /// Identifies this restore. A stream whose metadata has this id counts as restored.
    pub id: String,
    /// The newest restore points at or before this time are used. By default the newest of all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The name of a backup, instead of a time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup: String,
    /// The cluster whose backup is read. By default this one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_cluster_id: String,
    /// Changes that default to the only other cluster under the backup URL.
    #[serde(skip_serializing_if = "is_zero")]
    pub bootstrap: bool,
    /// With `bootstrap`: the other cluster that wrote last. If there is none, the restore completes without streams.
    #[serde(skip_serializing_if = "is_zero")]
    pub newest: bool,
    /// By default all streams that existed at the time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<StreamSelection>,
    /// Stops the restore. Streams that are complete remain.
    #[serde(skip_serializing_if = "is_zero")]
    pub cancel: bool,
}

/// A stream to restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamSelection {
    /// Its account.
    pub account: String,
    /// Its name in the backup.
    pub name: String,
    /// Restores only the messages, into a stream of this name that has no input, consumers or `max_age`.
    #[serde(rename = "as", skip_serializing_if = "String::is_empty")]
    pub copy_as: String,
}

/// The response to [`Restore`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restored {
    /// The progress.
    pub state: State,
    /// The cluster whose backup is read, once that is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_cluster_id: String,
    /// The time that is restored. A caller that named neither a time nor a backup should send it from now on, so
    /// that a new meta leader continues with the same one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The time of the newest restore point that is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_time: Option<Time>,
    /// For a bootstrap from a named cluster, the one that has written to the same URL since.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub newer_cluster_id: String,
    /// The time of its last write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_time: Option<Time>,
    /// The streams to restore.
    pub streams: u64,
    /// How many of them are restored.
    pub streams_done: u64,
    /// The stream in progress, as `account/name`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub current: String,
    /// The size of its messages in the bucket, before compression.
    pub bytes: u64,
    /// How much of that has been read.
    pub bytes_done: u64,
    /// The streams that exist and have to be deleted first, as `account/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub existing: Vec<String>,
    /// Streams that existed at the time but had no restore point yet, as `account/name`. They are not restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
    /// The streams that a bootstrap leaves out although they have restore points, the last saved first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<Omitted>,
    /// Whether there are more of them, or some whose names cannot be read.
    #[serde(skip_serializing_if = "is_zero")]
    pub omitted_more: bool,
    /// Why it has failed or is delayed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The last restore point of a stream that was not restored, typically because it had been deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Omitted {
    /// The stream's account.
    pub account: String,
    /// The stream's name.
    pub name: String,
    /// The cluster whose backup has the point.
    pub source_cluster_id: String,
    /// The point's time.
    pub time: Time,
}

impl Body for Info {
    const TYPE: &'static str = "dev.myelin.api.v1.backup_info_response";
}

impl Body for Created {
    const TYPE: &'static str = "dev.myelin.api.v1.backup_create_response";
}

impl Body for Restored {
    const TYPE: &'static str = "dev.myelin.api.v1.backup_restore_response";
}
