//! The cluster version and the state of an upgrade, in `/jsz`. A Myelin extension.

use serde::{Deserialize, Serialize};

use crate::optional::is_zero;

/// The state of an upgrade, as one server sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeInfo {
    /// The active cluster version.
    pub cluster_version: u8,
    /// The highest version that this server supports.
    pub supported_version: u8,
    /// How far the upgrade is.
    pub state: UpgradeState,
    /// Why it is not finalized.
    #[serde(skip_serializing_if = "is_zero")]
    pub reason: String,
}

/// How far an upgrade is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeState {
    /// The supported version is active, and no server can return to an older release.
    Finalized,
    /// All servers are upgraded, and finalization follows after the configured time.
    Pending,
    /// All servers are upgraded, and only a request finalizes.
    Held,
    /// A server is offline or runs an older release.
    #[default]
    #[serde(other)]
    Waiting,
}
