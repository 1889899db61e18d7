//! `BackupHealthy` and `status.backup`. Pure.
//!
//! An election, a planned operation and a first upload that makes progress raise no alarm.

use api::jetstream::backup::Info;
use crd::conditions::{ConditionType, Finding, Reason, Status, finding};
use crd::nats_backup::Phase;
use crd::nats_cluster::backup::BackupStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::cluster::observed::Observed;
use crate::connection::outage::PlannedOutage;
use crate::status_value::{count, whole_seconds};

/// The shortest time between two refreshes of the status. Each write triggers another reconcile.
const REFRESH: SignedDuration = SignedDuration::from_secs(20);
/// How long the servers may give no answer, or a first upload may make no progress.
const PATIENCE: SignedDuration = SignedDuration::from_mins(3);
/// The most server errors in the message.
const ERRORS_MAX: usize = 3;
const FORMER_IDS_MAX: usize = 32;

struct Input<'a> {
    answer: Result<&'a Info, &'a str>,
    old: &'a BackupStatus,
    previous: Option<&'a Condition>,
    outage: Option<PlannedOutage>,
    now: Timestamp,
}

/// The status and the condition; `None` without `spec.backup`.
#[must_use]
pub fn assess(observed: &Observed<'_>) -> Option<(BackupStatus, Finding)> {
    let cluster = observed.cluster;
    cluster.spec.backup.as_ref()?;
    let mut old = cluster.status.as_ref().and_then(|status| status.backup.clone()).unwrap_or_default();
    let bootstrap = cluster.status.as_ref().and_then(|status| status.bootstrap.as_ref());
    old.previous_cluster_id.take_if(|id| {
        bootstrap.is_some_and(|it| it.phase == Phase::Completed && it.source_cluster_id == *id)
    });
    Some(judge(&Input {
        answer: match &observed.backup {
            Some(answer) => answer.as_ref().map_err(String::as_str),
            None => Err("no server sees a meta leader"),
        },
        old: &old,
        previous: observed.previous_condition(ConditionType::BackupHealthy),
        outage: PlannedOutage::of(cluster, observed.now),
        now: observed.now,
    }))
}

fn judge(input: &Input<'_>) -> (BackupStatus, Finding) {
    let (old, now) = (input.old, input.now);
    let mut status = input.answer.map_or_else(|_| old.clone(), |info| read(info, old, now));
    let is_waiting = input.answer.map_or(true, |info| info.recoverable_until.is_none());
    let has_progressed = status.uploaded_bytes != old.uploaded_bytes;
    let since = old.waiting_since.clone().filter(|_| !has_progressed).unwrap_or(Time(now));
    let is_overdue = now.duration_since(since.0) > PATIENCE;
    status.waiting_since = (is_waiting && input.outage.is_none()).then_some(since);

    let found = condition(input, is_overdue);
    let is_same = input.previous.is_some_and(|it| it.reason == found.reason.as_str())
        && (&status.cluster_id, status.streams > 0, status.waiting_since.is_some())
            == (&old.cluster_id, old.streams > 0, old.waiting_since.is_some());
    let is_recent = old.updated_at.as_ref().is_some_and(|at| now.duration_since(at.0) < REFRESH);
    (if is_same && is_recent { old.clone() } else { status }, found)
}

fn read(info: &Info, old: &BackupStatus, now: Timestamp) -> BackupStatus {
    let cluster_id =
        Some(info.cluster_id.clone()).filter(|id| !id.is_empty()).or_else(|| old.cluster_id.clone());
    // A new stream hides the window until it has a restore point, but the earlier window remains restorable.
    let earlier = Some(old).filter(|old| old.cluster_id == cluster_id);
    // Rounded up, so that a restore to the time shown finds a point.
    let from = info.recoverable_from.map(|time| api::Time::from_unix_nanos(time.unix_nanos() + 999_999_999));
    let is_former = |id: &&String| Some(*id) != cluster_id.as_ref();
    let previous =
        if earlier.is_none() && old.streams > 0 { &old.cluster_id } else { &old.previous_cluster_id };
    let former = old.cluster_id.iter().chain(&old.former_cluster_ids).filter(is_former);
    BackupStatus {
        previous_cluster_id: previous.as_ref().filter(is_former).cloned(),
        former_cluster_ids: former.take(FORMER_IDS_MAX).cloned().collect(),
        recoverable_from: from.and_then(whole_seconds).or_else(|| earlier?.recoverable_from.clone()),
        recoverable_until: info
            .recoverable_until
            .and_then(whole_seconds)
            .or_else(|| earlier?.recoverable_until.clone()),
        cluster_id,
        streams: count(info.streams),
        streams_behind: count(info.streams_behind),
        uploaded_bytes: count(info.uploaded_bytes),
        updated_at: Some(Time(now)),
        waiting_since: None,
    }
}

fn condition(input: &Input<'_>, is_overdue: bool) -> Finding {
    let healthy = |status: Status, reason, message: &str| {
        finding(ConditionType::BackupHealthy, status, reason, message)
    };
    let was_healthy = input.previous.is_some_and(|it| it.status == "True");
    let is_clean =
        |info: &Info| info.errors.is_empty() && info.streams_behind == 0 && info.recoverable_until.is_some();
    match (input.answer, input.outage) {
        (_, Some(PlannedOutage::Hibernation)) => {
            healthy(Status::Unknown, Reason::Hibernating, "the cluster is hibernating")
        }
        (Ok(info), _) if is_clean(info) => {
            healthy(Status::True, Reason::UpToDate, "every stream is backed up")
        }
        (_, Some(PlannedOutage::Change)) => unchanged(input.previous),
        (Err(error), None) if is_overdue => healthy(
            Status::False,
            Reason::Unreachable,
            &format!("the servers do not report on the backup: {error}"),
        ),
        (Err(_), None) => unchanged(input.previous),
        (Ok(info), None) if !info.errors.is_empty() => healthy(
            Status::False,
            Reason::BackupFailing,
            &info.errors[..info.errors.len().min(ERRORS_MAX)].join("; "),
        ),
        (Ok(info), None) if info.recoverable_until.is_none() && !is_overdue => {
            let status = if was_healthy { Status::True } else { Status::Unknown };
            healthy(status, Reason::Uploading, "some streams are being uploaded for the first time")
        }
        (Ok(_), None) => healthy(
            Status::False,
            Reason::BackupLagging,
            "the uploads of some streams are behind: check that every stream has a leader, and the bucket's speed",
        ),
    }
}

/// The previous condition, while there is no verdict.
fn unchanged(previous: Option<&Condition>) -> Finding {
    let type_ = ConditionType::BackupHealthy;
    match previous.filter(|it| it.status != "Unknown").and_then(|it| Some((it, Reason::parse(&it.reason)?))) {
        Some((it, reason)) => finding(type_, it.status == "True", reason, &it.message),
        None => {
            finding(type_, Status::Unknown, Reason::Pending, "waiting for the servers' report on the backup")
        }
    }
}

#[cfg(test)]
mod tests {
    use crd::conditions;

    use super::*;

    /// A cluster's status over several reconciles.
    #[derive(Default)]
    struct History {
        status: BackupStatus,
        conditions: Vec<Condition>,
        outage: Option<PlannedOutage>,
    }

    impl History {
        fn step(&mut self, second: i64, answer: Result<&Info, &str>) -> (Status, Reason) {
            let now = Timestamp::from_second(second).unwrap();
            let (previous, outage) = (self.conditions.first(), self.outage);
            let (status, found) = judge(&Input { answer, old: &self.status, previous, outage, now });
            self.status = status;
            conditions::merge(&mut self.conditions, std::slice::from_ref(&found), 1, &Time(now));
            (found.status, found.reason)
        }
    }

    const HEALTHY: (Status, Reason) = (Status::True, Reason::UpToDate);

    fn current(second: i128) -> Info {
        let time = |nanos| Some(api::Time::from_unix_nanos(nanos));
        Info { recoverable_from: time(1), recoverable_until: time(second * 1_000_000_000), ..Info::default() }
    }

    fn uploading(uploaded_bytes: u64) -> Info {
        Info { streams_behind: 1, uploaded_bytes, ..Info::default() }
    }

    #[test]
    fn a_first_upload_raises_an_alarm_only_once_it_makes_no_progress() {
        let mut history = History::default();
        for second in (0..3600).step_by(5) {
            let info = uploading(u64::try_from(second).unwrap());
            assert_eq!(history.step(second, Ok(&info)), (Status::Unknown, Reason::Uploading));
        }
        assert_eq!(history.step(3700, Ok(&uploading(3600))).1, Reason::Uploading);
        assert_eq!(history.step(3900, Ok(&uploading(3600))), (Status::False, Reason::BackupLagging));
        assert_eq!(history.step(3901, Ok(&current(3900))), HEALTHY);
        assert_eq!(history.step(3930, Ok(&uploading(3600))), (Status::True, Reason::Uploading));
        assert_eq!(history.status.recoverable_until.unwrap().0.as_second(), 3900);
    }

    #[test]
    fn an_election_and_a_rollout_raise_no_alarm_but_a_lasting_silence_and_errors_do() {
        let mut history = History::default();
        let failing = Info { errors: vec!["denied".to_owned()], ..current(0) };
        assert_eq!(history.step(0, Ok(&current(0))), HEALTHY);
        assert_eq!(history.step(1, Err("timeout")), HEALTHY);
        history.outage = Some(PlannedOutage::Change);
        assert_eq!(history.step(600, Err("timeout")), HEALTHY);
        assert_eq!(history.step(900, Ok(&failing)), HEALTHY);
        history.outage = None;
        assert_eq!(history.step(901, Err("timeout")), HEALTHY);
        assert_eq!(history.step(1100, Err("timeout")), (Status::False, Reason::Unreachable));
        assert_eq!(history.step(1101, Ok(&failing)), (Status::False, Reason::BackupFailing));
        let behind = Info { streams_behind: 1, ..current(0) };
        assert_eq!(history.step(1102, Ok(&behind)), (Status::False, Reason::BackupLagging));
    }

    #[test]
    fn the_window_is_not_rewritten_at_every_reconcile() {
        let mut history = History::default();
        history.step(100, Ok(&current(100)));
        let first = history.status.clone();
        assert_eq!(first.recoverable_from.as_ref().unwrap().0.as_second(), 1);
        history.step(119, Ok(&current(119)));
        assert_eq!(history.status, first);
        history.step(120, Ok(&current(120)));
        assert_eq!(history.status.recoverable_until.unwrap().0.as_second(), 120);
    }
}
