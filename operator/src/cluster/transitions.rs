//! The events that follow from a change of a NatsCluster's status. Pure.

use crd::NatsClusterStatus;
use crd::conditions::{self, ConditionType, Finding, Reason, Status};
use crd::nats_backup::Phase;
use crd::nats_restore::Progress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType};

use super::links;
use crate::{events, restore};

/// The events for the conditions that `changed` between two statuses, and for the links.
#[must_use]
pub fn events(old: &NatsClusterStatus, new: &NatsClusterStatus, changed: &[Finding]) -> Vec<Event> {
    let progressing = conditions::reason(&new.conditions, ConditionType::Progressing);
    // The first configuration comes with the first start, not with a reload.
    let is_first_config = old.config.as_ref().is_none_or(|config| config.applied_hash.is_none());
    let is_quiet = |finding: &Finding| {
        is_expected(finding, progressing) || (finding.reason == Reason::Applied && is_first_config)
    };
    let changed = changed.iter().filter(|finding| !is_quiet(finding));
    let events =
        changed.filter_map(|finding| event(conditions::find(&old.conditions, finding.type_), finding));
    events
        .chain(data_loss(old, new))
        .chain(bootstrap_end(old, new))
        .chain(newer_backup(old, new))
        .chain(links::status::transitions(&old.links, &new.links))
        .collect()
}

/// A failed bootstrap is reported through `Stalled`.
fn bootstrap_end(old: &NatsClusterStatus, new: &NatsClusterStatus) -> Option<Event> {
    let progress = new
        .bootstrap
        .as_ref()
        .filter(|new| old.bootstrap.as_ref().is_none_or(|old| old.phase != new.phase))?;
    let (type_, reason) = match progress.phase {
        Phase::Completed if progress.streams_done < progress.streams => {
            (EventType::Warning, Reason::NotRestored.as_str())
        }
        Phase::Completed => (EventType::Normal, "Restored"),
        Phase::Skipped => (EventType::Warning, "BootstrapSkipped"),
        _ => return None,
    };
    Some(events::event(type_, reason, "Bootstrap", restore::describe(progress).1))
}

/// This is said as soon as it is known, because the restore may take long.
fn newer_backup(old: &NatsClusterStatus, new: &NatsClusterStatus) -> Option<Event> {
    let is_new =
        |new: &&Progress| old.bootstrap.as_ref().is_none_or(|old| old.newer_backup != new.newer_backup);
    let note = restore::describe_newer(new.bootstrap.as_ref().filter(is_new)?)?;
    Some(events::event(EventType::Warning, Reason::NewerBackupExists, "Bootstrap", note))
}

/// A second loss changes only the message of the condition.
fn data_loss(old: &NatsClusterStatus, new: &NatsClusterStatus) -> Option<Event> {
    let type_ = ConditionType::DataLost;
    let lost = conditions::find(&new.conditions, type_).filter(|it| it.status == "True")?;
    let is_new = conditions::find(&old.conditions, type_).is_none_or(|old| old.message != lost.message);
    is_new.then(|| events::event(EventType::Warning, Reason::StreamReset, type_, lost.message.clone()))
}

/// The event for a condition that changed from `old` to `finding`, if it deserves one.
fn event(old: Option<&Condition>, finding: &Finding) -> Option<Event> {
    let was = old.and_then(|condition| Reason::parse(&condition.reason));
    let warning = (EventType::Warning, finding.reason.as_str());
    let normal = |reason| (EventType::Normal, reason);
    let (type_, reason) = match (finding.type_, finding.status) {
        (ConditionType::Ready, Status::True) => normal("Ready"),
        (ConditionType::JetStreamHealthy, _) if finding.reason == Reason::CatchingUp => return None,
        (ConditionType::JetStreamHealthy, Status::True) if was == Some(Reason::CatchingUp) => return None,
        (ConditionType::Stalled, Status::True)
        | (
            ConditionType::CertificatesValid
            | ConditionType::JetStreamHealthy
            | ConditionType::FaultTolerant
            | ConditionType::ClocksSynchronized
            | ConditionType::ServerNamesUnique
            | ConditionType::BackupHealthy
            | ConditionType::CopiesReviewed
            | ConditionType::SettingsPlausible
            | ConditionType::DisksResponsive,
            Status::False,
        ) => warning,
        (ConditionType::JetStreamHealthy, Status::True) if old.is_some_and(|old| old.status == "False") => {
            normal("JetStreamHealthy")
        }
        (ConditionType::BackupHealthy, Status::True) if old.is_none_or(|old| old.status != "True") => {
            normal("BackupHealthy")
        }
        (ConditionType::StorageExpanded, _) => match (was, finding.reason) {
            (_, Reason::NotSupported | Reason::ShrinkRefused) => warning,
            (_, Reason::OtherStorageClass) => normal("OtherStorageClass"),
            (Some(Reason::Resizing | Reason::FileSystemPending), Reason::UpToDate) => {
                normal("VolumeExpanded")
            }
            _ => return None,
        },
        (ConditionType::ConfigApplied, _) => match finding.reason {
            Reason::Applied if old.is_some() => normal("ConfigReloaded"),
            Reason::ReloadRejected => warning,
            _ => return None,
        },
        (ConditionType::Progressing, _) => match (was, finding.reason) {
            (None, Reason::Creating) => normal("Created"),
            (_, Reason::RollingUpdate) => normal("RolloutStarted"),
            (Some(Reason::RollingUpdate | Reason::RolloutStalled), Reason::Idle) => normal("RolloutFinished"),
            (Some(Reason::ScalingUp), Reason::Idle) => normal("ScaledUp"),
            (Some(Reason::ScalingDown), Reason::Idle) => normal("ScaledDown"),
            (_, Reason::AwaitingApproval) => normal("AwaitingApproval"),
            _ => return None,
        },
        _ => return None,
    };
    Some(events::event(type_, reason, finding.type_, finding.message.clone()))
}

/// Whether a finding is a normal stage of a planned operation, which deserves no warning. An operation that does not
/// finish sets `Stalled`.
fn is_expected(finding: &Finding, progressing: Option<Reason>) -> bool {
    let is_planned = matches!(
        progressing,
        Some(Reason::Creating | Reason::RollingUpdate | Reason::ScalingUp | Reason::ScalingDown)
    );
    match finding.reason {
        Reason::MetaLeaderMissing
        | Reason::NoLeader
        | Reason::GroupsLagging
        | Reason::QuorumAtRisk
        | Reason::NotEnabled => is_planned,
        Reason::Unhealthy => progressing == Some(Reason::Creating),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crd::conditions::ConditionType::{ConfigApplied, JetStreamHealthy, Progressing, Stalled};
    use crd::conditions::finding;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn servers_that_are_still_joining_cause_no_warning_during_planned_operations() {
        let is_quiet = |reason, progressing| {
            is_expected(&finding(JetStreamHealthy, false, reason, ""), Some(progressing))
        };
        assert!(
            is_quiet(Reason::Unhealthy, Reason::Creating)
                && is_quiet(Reason::GroupsLagging, Reason::Creating)
        );
        assert!(
            !is_quiet(Reason::QuorumLost, Reason::Creating)
                && !is_quiet(Reason::GroupsLagging, Reason::Recovering)
        );
        assert!(is_quiet(Reason::QuorumAtRisk, Reason::RollingUpdate));
        assert!(!is_quiet(Reason::Unhealthy, Reason::RollingUpdate));
    }

    #[test]
    fn a_newer_backup_gets_one_warning() {
        let status = |bootstrap| NatsClusterStatus {
            bootstrap: Some(serde_json::from_value(bootstrap).unwrap()),
            ..NatsClusterStatus::default()
        };
        let plain = status(serde_json::json!({ "phase": "Running" }));
        let stale = status(
            serde_json::json!({ "phase": "Running", "newerBackup": { "sourceClusterId": "b2", "time": "t" } }),
        );
        let reasons =
            |old, new| Vec::from_iter(events(old, new, &[]).into_iter().map(|it| (it.type_, it.reason)));
        assert_eq!(reasons(&plain, &stale), [(EventType::Warning, "NewerBackupExists".to_owned())]);
        assert_eq!((reasons(&stale, &stale), reasons(&plain, &plain)), (Vec::new(), Vec::new()));
    }

    #[test]
    fn each_transition_has_its_event() {
        for (type_, old, status, reason, expected) in [
            (Progressing, Some(Reason::RollingUpdate), false, Reason::Idle, Some("RolloutFinished")),
            (Progressing, Some(Reason::ScalingDown), false, Reason::Idle, Some("ScaledDown")),
            (Progressing, Some(Reason::Creating), false, Reason::Idle, None),
            (Progressing, None, true, Reason::Creating, Some("Created")),
            (Stalled, None, true, Reason::InvalidSpec, Some("InvalidSpec")),
            (Stalled, Some(Reason::InvalidSpec), false, Reason::Progressing, None),
            (ConditionType::ClocksSynchronized, None, false, Reason::ClockSkew, Some("ClockSkew")),
            (ConditionType::DisksResponsive, None, false, Reason::SlowDisk, Some("SlowDisk")),
            (ConditionType::DisksResponsive, Some(Reason::SlowDisk), true, Reason::Healthy, None),
            (JetStreamHealthy, None, false, Reason::StreamQuarantined, Some("StreamQuarantined")),
            (JetStreamHealthy, Some(Reason::AllCurrent), false, Reason::CatchingUp, None),
            (JetStreamHealthy, Some(Reason::CatchingUp), false, Reason::QuorumAtRisk, Some("QuorumAtRisk")),
            (ConfigApplied, None, true, Reason::Applied, None),
            (ConfigApplied, Some(Reason::ReloadPending), true, Reason::Applied, Some("ConfigReloaded")),
        ] {
            let mut before = Vec::new();
            let old = old.map(|reason| finding(type_, true, reason, ""));
            conditions::merge(&mut before, old.as_slice(), 1, &Time(Timestamp::UNIX_EPOCH));
            let event = event(before.first(), &finding(type_, status, reason, ""));
            assert_eq!(event.map(|event| event.reason).as_deref(), expected, "{old:?} to {reason:?}");
        }
    }
}
