//! Frames about continuous backup. A server without that feature ignores them.

use multiraft::GroupId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum BackupFrame {
    Poll(BackupPoll),
    Report(BackupReport),
    /// The sender has found that the bucket has lost objects, so the receiver should check its own.
    Loss,
    /// The sender writes to the bucket, or has found another writer's claim, so the meta leader should make a new one.
    RenewClaim,
}

/// A request for a report, from the meta leader or a server that stops. Times are Unix nanoseconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct BackupPoll {
    pub(crate) survey: u64,
    /// A new value other than zero asks for an upload of every stream now.
    pub(crate) flush: u64,
    /// The time of the oldest stream list.
    pub(crate) first_list: i64,
    /// A stream that was last saved before this time should be checked now.
    pub(crate) wanted: i64,
}

/// The uploads of the streams that a server leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BackupReport {
    pub(crate) survey: u64,
    /// The server's clock.
    pub(crate) time: i64,
    /// For each saved stream, the time before which its changes are saved, and whether that was after the flush.
    pub(crate) saved: Vec<(GroupId, i64, bool)>,
    /// The latest first restore point among the streams that are older than the oldest list.
    pub(crate) complete_from: Option<i64>,
    /// This meta leader has yet to list the streams as of the wanted time.
    #[serde(default)]
    pub(crate) is_listing: bool,
    /// The streams whose last upload has failed.
    #[serde(default)]
    pub(crate) failing: Vec<GroupId>,
    pub(crate) uploaded_bytes: u64,
    pub(crate) errors: Vec<String>,
}
