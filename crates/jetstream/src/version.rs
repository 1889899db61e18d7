//! The cluster version, which decides the commands, options and file formats that a server may use.
//!
//! It governs only what is proposed and written. Reading and applying never depend on it, because a follower may
//! learn of a new version later than its leader. Other code names a [`Feature`], never a number.
//!
//! A server opens no stream below its [minimum](ClusterVersion::minimum), so only the latest version has features.

use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use api::ApiError;
use api::error::jetstream::ErrorCode;
use serde::{Deserialize, Serialize};

/// The number of a set of commands, options and file formats. It is zero for a store that was never finalized.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

/// A command, option, frame or file format that the last release does not have. This release has none so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Lets the tests trigger the checks.
    #[cfg(test)]
    Example,
}

impl Feature {
    /// The first version that has it. A released version never gains a feature.
    pub const fn since(self) -> ClusterVersion {
        ClusterVersion::LATEST
    }
}

impl ClusterVersion {
    /// The highest version that this release supports.
    pub const LATEST: Self = Self(8);
    /// The release whose highest version is the minimum of this one.
    pub const LAST_RELEASE: &str = "0.2.0 (ea42f0d)";

    /// The lowest version at which a server that supports this one opens its streams.
    pub const fn minimum(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Whether every server of this version has the feature.
    #[inline]
    pub const fn allows(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// In builds with debug assertions, checks that a server of this version can read what is about to be written.
    #[inline]
    #[track_caller]
    pub fn debug_assert_allows(self, feature: Option<Feature>) {
        debug_assert!(
            feature.is_none_or(|feature| self.allows(feature)),
            "{feature:?} is used at cluster version {self}"
        );
    }

    /// Refuses a request that needs a later version than this one. `request` names it in the error.
    pub fn require(self, feature: Feature, request: &str) -> Result<(), ApiError> {
        if self.allows(feature) {
            return Ok(());
        }
        let (error, needed) = (ErrorCode::FEATURE_NOT_SUPPORTED.because(request), feature.since());
        let description = format!(
            "{}: it needs cluster version {needed}, and {self} is active; upgrade all servers and finalize the upgrade",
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

#[cfg(test)]
mod tests {
    use api::jetstream::consumer::Extension;

    use super::*;

    #[test]
    fn every_consumer_option_is_of_the_last_release_or_has_a_feature() {
        assert_eq!(
            Extension::ALL.len(),
            7,
            "the last release would drop a new option; add a `Feature`, and require it in `admit_consumer`"
        );
    }

    #[test]
    fn a_request_before_the_finalization_is_refused_with_both_versions() {
        let (latest, minimum) = (ClusterVersion::LATEST, ClusterVersion::LATEST.minimum());
        latest.require(Feature::Example, "a request").unwrap();
        let error = minimum.require(Feature::Example, "a request").unwrap_err();
        assert_eq!(error.err_code, 20_005);
        let versions = format!("it needs cluster version {latest}, and {minimum} is active");
        assert!(error.description.contains(&versions), "{}", error.description);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic = "Example) is used at cluster version 7"]
    fn a_feature_before_its_finalization_is_a_bug() {
        ClusterVersion(8).debug_assert_allows(Some(Feature::Example));
        ClusterVersion(7).debug_assert_allows(Some(Feature::Example));
    }
}
