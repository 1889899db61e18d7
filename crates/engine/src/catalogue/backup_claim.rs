//! The directory that the cluster backs up to, and its claim to it. See [`backup::Claim`].

use backup::Claim;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupClaim {
    pub(crate) claim: Claim,
    /// `None` while the cluster uses the directory of its own id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) moved: Option<BackupMove>,
}

/// The last time that the cluster left a directory to another writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupMove {
    /// The cluster ids of the two directories.
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// The other writer was there when the server started, so it may be this cluster before a rollback.
    pub(crate) may_be_rollback: bool,
}

impl BackupClaim {
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Takes a claim only in place of the one that its proposer has seen.
    pub(super) fn replace(&mut self, next: Self) {
        if next.claim.serial == self.claim.serial + 1 {
            *self = next;
        }
    }
}
