//! The types and reasons of conditions. A variant's name is its string in the API, so it must never change.

/// Defines an enum whose variants convert to and from their own names.
macro_rules! names {
    ($(#[$meta:meta])* $name:ident { $($variant:ident,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = concat!("`", stringify!($variant), "`")] $variant,)*
        }

        impl $name {
            /// Every variant.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The string in the API.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }

            /// The variant for a string; `None` for one that another version or controller wrote.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|name| name.as_str() == text)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }
    };
}

names! {
    /// The type of a condition.
    ConditionType {
        Ready, Reconciled, Stalled, Paused, Available, Progressing, ConfigApplied, CertificatesValid,
        JetStreamHealthy, StorageExpanded, LinksConnected, Synced, Healthy, Connected, ScalingActive,
        MetricsAvailable, Active, DataLost, FaultTolerant, ClocksSynchronized,
        DisksResponsive, BackupHealthy, ServerNamesUnique, CopiesReviewed, SettingsPlausible,
    }
}

names! {
    /// The reason of a condition. `docs/guides/troubleshooting.md` explains each one.
    Reason {
        // All kinds
        Ready, Success, Progressing, Paused, Active, Failed, Degraded, Errored, Deleting, InvalidSpec,
        ApiError, Conflict, Timeout, Unknown, Unreachable, OwnedByOther, Protected, LimitsExceeded,
        Plausible, LikelyMistake,
        // References
        SecretMissing, SecretInvalid, ConfigMapMissing, ClusterMissing, ClusterNotReady, AccountMissing,
        AccountNotReady, GrantMissing, UnsupportedAuthMode,
        // NatsCluster configuration and certificates
        Applied, RenderFailed, ReloadPending, ReloadRejected, RestartRequired, ZoneUnknown, HubPending,
        CertManagerMissing, CertificatePending, Valid, Missing, Expired, ExpiringSoon, SharedCa,
        // NatsCluster pods and volumes
        ServersReady, NoServers, Idle, Hibernating, Creating, RollingUpdate, RolloutStalled,
        AwaitingApproval, ScalingUp, ScalingDown, Recovering, RecreatingStatefulSet, FailedCreate,
        Unschedulable, UpToDate, VolumePending, Resizing, FileSystemPending, NotSupported, ShrinkRefused,
        NodeUnresponsive, NodeLost, OtherStorageClass,
        // NatsCluster JetStream
        AllCurrent, Disabled, NotEnabled, Unhealthy, StorageLow, GroupsLagging, QuorumAtRisk,
        MetaGroupDrift, MetaLeaderMissing, QuorumLost, DataLost, ScaleDownBlocked,
        TwoServers, EnoughServers, StreamQuarantined, ClockSkew, SlowDisk, CatchingUp, DuplicateServer,
        CopySetAside, SharedNode, SharedZone,
        // Backup and restore
        Uploading, BackupFailing, BackupLagging, BackupNotConfigured, Restoring, StreamExists, Completed,
        RestoreFailed, NotRestored, NewerBackupExists,
        // NatsCluster links
        Connected, PartiallyConnected, Disconnected, Incompatible, NoLinks,
        // Connections to NATS
        LoginOk, LoginRefused, PermissionDenied, FilePathNotAllowed, TooManyConnections, Busy, NatsError,
        Refused,
        // Streams, consumers and buckets
        InSync, Created, Adopted, Updated, Recreated, DriftCorrected, DriftIgnored, WouldChange, Pending,
        ImmutableChange, ServerTooOld, StreamNotFound, ConsumerNotFound, Healthy, NoLeader, ReplicasLagging,
        MirrorLagging, Moving, StreamFull, ConsumerVanished, ConsumerBlocked,
        StreamVanished, StreamReset, Acknowledged, NotRecreated, AwaitingHandover,
        // NatsAutoscaler
        AboveTarget, BelowTarget, WithinTolerance, ScaledToZero, Hold, Fallback, Read, Measuring, Work,
        NoWork, Conflicted, TargetMissing, TargetNotScalable, TargetForbidden, NoSelector, SourceMissing,
        SourceStale, ActivationUnsupported, LimitedByOrdering, HeldBack, JobsRunning,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUIDE: &str = include_str!("../../../../docs/guides/troubleshooting.md");

    /// Container states that the `STATUS` column copies from Kubernetes.
    const POD_STATES: [&str; 9] = [
        "ErrImagePull",
        "ImagePullBackOff",
        "ErrImageNeverPull",
        "InvalidImageName",
        "CreateContainerConfigError",
        "CreateContainerError",
        "RunContainerError",
        "CrashLoopBackOff",
        "OOMKilled",
    ];

    #[test]
    fn the_troubleshooting_guide_has_a_row_for_every_reason_and_no_other() {
        let cells = GUIDE.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
        let documented: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        let missing: Vec<_> =
            Reason::ALL.iter().filter(|reason| !documented.contains(&reason.as_str())).collect();
        assert!(missing.is_empty(), "reasons without a row: {missing:?}");
        for word in documented {
            assert!(Reason::parse(word).is_some() || POD_STATES.contains(&word), "`{word}` is not a reason");
        }
    }
}
