//! The cluster version, which decides the commands, options and file formats that a server may use.
//!
//! It governs only what is proposed and written. Reading and applying never depend on it, because a follower may
//! learn of a new version later than its leader. Other code names a [`Feature`], never a number.

use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{ConsumerConfig, Extension};
use api::jetstream::staging;
use api::jetstream::stream::{DIRECT_GETS, StreamConfig};
use serde::{Deserialize, Serialize};

/// The number of a set of commands, options and file formats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

/// Declares each feature once, with its version and the text that the manual shows for it.
macro_rules! features {
    ($($version:literal: { $(#[doc = $text:literal] $name:ident,)+ })+) => {
        /// A command, option, frame or file format that the first release with replication does not have.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($(#[doc = $text] $name,)+)+
        }

        impl Feature {
            #[cfg(test)]
            const DESCRIBED: &[(Self, &str)] = &[$($((Self::$name, $text),)+)+];

            /// The first version that has it.
            pub const fn since(self) -> ClusterVersion {
                match self {
                    $($(Self::$name)|+ => ClusterVersion($version),)+
                }
            }
        }
    };
}

// A released version never changes. A new feature belongs to the version after the last released one.
features! {
    2: {
        /// Super-clusters
        SuperClusters,
        /// `myelin migrate`
        Migration,
    }
    3: {
        /// Ordering keys
        OrderingKeys,
        /// Options in the `myelin.dev/` metadata of streams and consumers
        MetadataOptions,
        /// Direct gets on replicas
        ReplicaReads,
        /// Flow control between servers
        FlowControl,
        /// Rebalancing
        Rebalancing,
        /// Digest checks
        DigestChecks,
        /// Fork detection
        ForkDetection,
        /// Replacing offline meta voters
        VoterRanking,
        /// An answer to `META.RESCUE` from every server
        RescueAnswers,
        /// API requests and counts that are shared between servers
        ApiSharing,
        /// Carrying pull requests and consumer positions through a leader change
        Handovers,
        /// Cancelling a schedule with a message on its subject
        ScheduleCancellation,
        /// Removing the dead letters of a deleted consumer from an interest stream
        UnneededRemoval,
        /// Continuous backup
        ContinuousBackup,
    }
    4: {
        /// Saved stream histories
        Histories,
        /// Saved start positions of sources
        SourceStarts,
        /// Work queues that keep a job for a mirror or source
        LastAckRemoval,
        /// Consumer updates and resets that remove no message
        ConsumerSeek,
        /// Saved health counts and replay progress
        Notes,
        /// Saved records of lost messages
        LossRecords,
        /// Writing the messages of busy streams once
        WriteOnce,
        /// Importing unacknowledged messages
        PendingImport,
        /// Timestamps in the ids of dead letters
        DeadLetterTimestamps,
        /// `PROBLEMS` requests that carry their permissions between servers
        ForwardedScopes,
        /// Escaped MQTT topics and shared MQTT consumers
        MqttEscapes,
    }
    5: {
        /// Saving the last message that a mirror or source has received
        Receipts,
        /// Durable consumers that return with a stream that restarts empty
        DurableRecords,
        /// Deleting the consumer of a removed mirror or source, with the finished jobs that it held, until that succeeds
        ReaderCleanup,
        /// A subject index on disk for large streams, and smaller block indexes
        SubjectRuns,
        /// Restore points that list only their changes
        BackupBases,
        /// Checkpoints that save only the changed schedules
        SchedulePages,
        /// Snapshots that name the latest erased messages
        ErasureLists,
        /// Sources that keep their consumer when another source of the same name is added or removed
        SourceNames,
        /// Signed dead letters, and replaying them to one consumer
        Replays,
        /// The `deadline` of consumers
        Deadlines,
        /// Counts of terminated messages
        TerminationCounts,
        /// Permission checks of both forms of a dead-letter subject, so that an update may change just one
        ChangedForms,
        /// Stream updates that change nothing and write no log entry
        UnchangedUpdates,
        /// Carrying the client of an imported pull request through a leader change
        PullRequesters,
    }
    6: {
        /// Fairness keys
        FairnessKeys,
        /// Holding back more than 65,536 messages for their keys, and dropping those that a new filter excludes
        LargeBacklogs,
        /// Jobs that are still known to wait for a retry after a leader change
        RetryStates,
        /// Counts of the jobs and dead letters that leave a stream without a consumer
        UnprocessedCounts,
    }
    7: {
        /// Schedules that an interest stream keeps without a consumer
        KeptSchedules,
        /// Dead letters that only a stream which checks them can confirm
        CheckedLetters,
        /// Backups that notice a second writer
        BackupClaims,
        /// Checkpoints that name the subjects of lost messages
        LostSubjects,
        /// Records of where a memory stream's log ended at a clean stop
        FinalLogs,
        /// Records of whether a server was offline at its removal
        OfflineRemovals,
    }
}

/// The feature that a consumer option needs; `None` if the first release with replication has it.
/// A new option needs a new feature, or older servers would drop it during an upgrade.
fn feature_of(extension: Extension) -> Option<Feature> {
    match extension {
        Extension::DeadLetterSubject | Extension::AckPendingPerSubject => None,
        Extension::OrderingKey => Some(Feature::OrderingKeys),
        Extension::Deadline => Some(Feature::Deadlines),
        Extension::FairnessKey => Some(Feature::FairnessKeys),
    }
}

impl ClusterVersion {
    /// The last version that becomes active as soon as all servers support it. Later ones need a finalization.
    pub const UNFINALIZED_MAX: Self = Self(3);
    /// The highest version that this release supports.
    pub const LATEST: Self = Self(7);

    /// Whether every server of this version has the feature.
    #[inline]
    pub const fn allows(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// In builds with debug assertions, checks that a server of this version can read what is about to be written.
    /// Versions without a finalization can go down at any moment, so their features are not checked.
    #[inline]
    #[track_caller]
    pub fn debug_assert_allows(self, feature: Option<Feature>) {
        debug_assert!(
            feature.is_none_or(|feature| self.max(Self::UNFINALIZED_MAX).allows(feature)),
            "{feature:?} is used at cluster version {self}"
        );
    }

    /// Refuses the consumer options that a server of this version would drop or ignore.
    pub(crate) fn check_consumer(self, config: &ConsumerConfig) -> Result<(), ApiError> {
        for extension in Extension::ALL {
            if let Some(feature) = feature_of(extension).filter(|_| extension.is_requested(config)) {
                self.require(
                    feature,
                    if extension.is_set(config) { extension.field() } else { extension.key() },
                )?;
            }
        }
        let strict = Extension::ALL.into_iter().filter(|own| !own.has_lenient_key());
        let key = strict.map(Extension::key).find(|key| config.metadata.contains_key(*key));
        key.map_or(Ok(()), |key| self.require(Feature::MetadataOptions, key))
    }

    /// Unsets the options that this version lacks. After [`Self::check_consumer`], only a lenient key can have set one.
    pub(crate) fn limit_consumer(self, config: &mut ConsumerConfig) {
        for extension in Extension::ALL {
            if feature_of(extension).is_some_and(|feature| !self.allows(feature)) {
                extension.clear(config);
            }
        }
    }

    /// Refuses the stream options that a server of this version would drop or ignore.
    pub fn check_stream(self, config: &StreamConfig) -> Result<(), ApiError> {
        if staging::is_staged(config) {
            self.require(Feature::Migration, "migration")?;
        }
        if config.has_replica_reads() {
            self.require(Feature::ReplicaReads, DIRECT_GETS)?;
        }
        Ok(())
    }

    /// Refuses a request that needs a later version than this one. `request` names it in the error.
    pub fn require(self, feature: Feature, request: &str) -> Result<(), ApiError> {
        if self.allows(feature) {
            return Ok(());
        }
        let (error, needed) = (ErrorCode::FEATURE_NOT_SUPPORTED.because(request), feature.since());
        let finalize = if needed > Self::UNFINALIZED_MAX { " and finalize the upgrade" } else { "" };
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

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "../../docs/reference/releases.md";
    const HEADING: &str = "| Version | Features |\n|---|---|\n";
    /// Each released version with its number of features. A release adds its own.
    const RELEASED: [(u8, usize); 5] = [(2, 2), (3, 14), (4, 11), (5, 14), (6, 4)];

    /// `UPDATE=1` rewrites the table.
    #[test]
    fn the_manual_lists_every_feature() {
        let row = |version| {
            let own = Feature::DESCRIBED.iter().filter(|(feature, _)| feature.since().0 == version);
            format!("| {version} | {} |\n", Vec::from_iter(own.map(|(_, text)| text.trim())).join("<br>"))
        };
        let table = String::from_iter((2..=ClusterVersion::LATEST.0).map(row));
        let page = std::fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(HEADING).unwrap();
        let expected = format!("{before}{HEADING}{table}{}", &rest[rest.find("\n\n").unwrap() + 1..]);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(PAGE, &expected).unwrap();
        } else {
            assert!(
                page == expected,
                "run `UPDATE=1 cargo test --lib lists_every_feature`; the rows are\n{table}"
            );
        }
    }

    #[test]
    fn released_versions_keep_their_features() {
        for (version, features) in RELEASED {
            let count = Feature::DESCRIBED.iter().filter(|(own, _)| own.since().0 == version).count();
            assert_eq!(count, features, "version {version} is released; add the feature to a later one");
        }
    }

    #[test]
    fn each_later_consumer_option_has_a_feature_of_its_own() {
        let mut taken = vec![];
        for extension in Extension::ALL {
            if matches!(extension, Extension::DeadLetterSubject | Extension::AckPendingPerSubject) {
                continue;
            }
            let feature = feature_of(extension);
            let is_released = |own: Feature| RELEASED.iter().any(|(version, _)| own.since().0 == *version);
            let is_new = |own: Feature| {
                matches!(extension, Extension::OrderingKey | Extension::Deadline | Extension::FairnessKey)
                    || !is_released(own)
            };
            assert!(
                feature.is_some_and(is_new) && !taken.contains(&feature),
                "add a feature for {} to `features!`, and return it from `feature_of`",
                extension.field()
            );
            taken.push(feature);
        }
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic = "Notes) is used at cluster version 3"]
    fn a_feature_before_its_finalization_is_a_bug() {
        ClusterVersion(4).debug_assert_allows(Some(Feature::Notes));
        ClusterVersion(2).debug_assert_allows(Some(Feature::Handovers));
        ClusterVersion(3).debug_assert_allows(Some(Feature::Notes));
    }
}
