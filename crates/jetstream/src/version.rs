//! The cluster version, which decides the commands, options and file formats that a server may use.
//!
//! It governs only what is proposed and written. Reading and applying never depend on it, because a follower may
//! learn of a new version later than its leader.

use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::staging;
use api::jetstream::stream::{DIRECT_GETS, StreamConfig};
use serde::{Deserialize, Serialize};

/// The number of a set of commands, options and file formats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// Replication within one cluster.
    pub const V1: Self = Self(1);
    /// Adds super-clusters.
    pub const V2: Self = Self(2);
    /// Adds flow control, digests, handovers with consumer state, rebalancing and ordering keys.
    pub const V3: Self = Self(3);
    /// The first version that becomes active only by finalization.
    pub const V4: Self = Self(4);
    /// The highest version that this release supports.
    pub const LATEST: Self = Self::V4;

    /// Refuses the consumer options that a server of this version would drop or ignore.
    pub(crate) fn check_consumer(self, config: &ConsumerConfig) -> Result<(), ApiError> {
        if !config.ordering_key.is_empty() {
            self.require(Self::V3, "ordering_key")?;
        }
        config.metadata_option().map_or(Ok(()), |key| self.require(Self::V3, key))
    }

    /// Refuses the stream options that a server of this version would drop or ignore.
    pub fn check_stream(self, config: &StreamConfig) -> Result<(), ApiError> {
        if staging::is_staged(config) {
            self.require(Self::V2, "migration")?;
        }
        if config.has_replica_reads() {
            self.require(Self::V3, DIRECT_GETS)?;
        }
        Ok(())
    }

    /// Refuses a feature that needs a later version than this one.
    pub fn require(self, needed: Self, feature: &str) -> Result<(), ApiError> {
        if self >= needed {
            return Ok(());
        }
        let error = ErrorCode::FEATURE_NOT_SUPPORTED.because(feature);
        let finalize = if needed >= Self::V4 { " and finalize the upgrade" } else { "" };
        let description = format!(
            "{}: it needs cluster version {needed}, and {self} is active; upgrade all servers{finalize}",
            error.description
        );
        Err(ApiError { description, ..error })
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// A server's copy of the active version, shared between its threads.
#[derive(Debug)]
pub struct ActiveVersion(AtomicU8);

impl Default for ActiveVersion {
    fn default() -> Self {
        Self(ClusterVersion::LATEST.0.into())
    }
}

impl ActiveVersion {
    /// The current value.
    pub fn get(&self) -> ClusterVersion {
        ClusterVersion(self.0.load(SeqCst))
    }

    /// Replaces the value.
    pub fn set(&self, version: ClusterVersion) {
        self.0.store(version.0, SeqCst);
    }
}
