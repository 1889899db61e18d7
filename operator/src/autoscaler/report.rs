//! Builds an autoscaler's status and events. Pure.

use std::time::Duration;

use api::duration::{short_text, uptime_text};
use crd::NatsAutoscaler;
use crd::conditions::{self, ConditionType, Finding, Reason, Status, finding};
use crd::nats_autoscaler::source::Source;
use crd::nats_autoscaler::status::{NatsAutoscalerStatus, RecentScale, SourceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::runtime::events::{Event, EventType};

use super::decide::{Cause, Decision, Known};
use super::memory::Memory;
use super::pods::Shortfall;
use super::target::Unscalable;
use crate::events;
use crate::sources::estimator::Obstacle;
use crate::sources::need::{Need, Useful};

/// How old a timestamp that changes with every poll may get before it alone causes a status write.
const TIMES_AGE_MAX: SignedDuration = SignedDuration::from_mins(10);

/// The results of one poll, as far as it got.
#[derive(Default)]
pub struct Outcome {
    /// The target's `spec.replicas`; `None` if it is missing or was not read.
    pub current: Option<i32>,
    /// Its pods that cannot work.
    pub shortfall: Shortfall,
    /// Why the target cannot be scaled: reason and message.
    pub unscalable: Option<Unscalable>,
    /// Another autoscaler of the same target.
    pub conflict: Option<String>,
    /// The result of each source.
    pub sources: Vec<Known>,
    /// The reason why one of them cannot be read.
    pub source_reason: Option<Reason>,
    /// The decision.
    pub decision: Option<Decision>,
    /// Why the pods could not be ranked for a scale-down.
    pub unranked: Option<String>,
    /// Whether the target was changed.
    pub scaled: bool,
    /// The reason and message of `Stalled`, if the user has to act.
    pub stalled: Option<(Reason, String)>,
    /// The reason and message of an error that ended the poll.
    pub failed: Option<(Reason, String)>,
}

/// The status after a poll, and the conditions that changed.
#[must_use]
pub fn build(
    object: &NatsAutoscaler,
    outcome: &Outcome,
    memory: Option<&Memory>,
    now: Timestamp,
) -> (NatsAutoscalerStatus, Vec<Finding>) {
    let old = object.status.clone().unwrap_or_default();
    let mut conditions = old.conditions.clone();
    let generation = object.metadata.generation.unwrap_or_default();
    let findings = findings(object, outcome);
    let transitions = conditions::merge(&mut conditions, &findings, generation, &Time(now));
    let sources =
        if outcome.sources.is_empty() { old.sources.clone() } else { sources(object, outcome, &old, now) };
    let status = NatsAutoscalerStatus {
        observed_generation: Some(generation),
        conditions,
        current_replicas: outcome.current.or(old.current_replicas).filter(|_| outcome.unscalable.is_none()),
        desired_replicas: outcome.decision.map(|decision| decision.desired).or(old.desired_replicas),
        wait: longest_wait(outcome),
        limited_by: limited_by(outcome).map(str::to_owned),
        message: message(outcome, &findings),
        sources,
        last_scale_time: if outcome.scaled { Some(Time(now)) } else { old.last_scale_time },
        recent_scales: memory.map_or(old.recent_scales, |memory| recent(memory, now)),
        last_active_time: memory
            .filter(|_| outcome.decision.is_some())
            .map(|memory| Time(memory.last_active))
            .or(old.last_active_time),
        last_handled_reconcile_at: object.annotation(crd::annotation::RECONCILE_AT).map(str::to_owned),
    };
    (status, transitions)
}

fn longest_wait(outcome: &Outcome) -> Option<String> {
    let seconds = outcome.sources.iter().filter_map(|known| known.need()?.wait).reduce(f64::max)?;
    Some(uptime_text(Duration::from_secs(seconds as u64)))
}

/// What keeps the replicas from following the load.
fn limited_by(outcome: &Outcome) -> Option<&'static str> {
    let decision = outcome.decision?;
    let fault = outcome.shortfall.fault();
    Some(match decision.reason {
        Cause::Paused => "Paused",
        _ if fault.is_some() => fault?.0,
        Cause::Hold | Cause::Fallback => "PartialReading",
        Cause::JobsRunning => "RunningJobs",
        Cause::HeldBack(Obstacle::Failing) => "FailingJobs",
        Cause::HeldBack(Obstacle::NoProgress) => "NoProgress",
        Cause::HeldBack(Obstacle::LongJobs) => "LongJobs",
        Cause::HeldBack(Obstacle::Bottleneck) => "Bottleneck",
        Cause::HeldBack(Obstacle::AckLimit) => "MaxAckPending",
        _ if outcome.shortfall.starting > 0 && decision.active => "PendingPods",
        _ if decision.desired != decision.wanted => "Behavior",
        Cause::LimitedByMaximum(_) => "MaxReplicas",
        Cause::LimitedByOrdering => "Ordering",
        Cause::AboveTarget | Cause::BelowTarget | Cause::WithinTolerance | Cause::Idle => return None,
    })
}

/// The `MESSAGE` column: the first thing that a person should correct.
fn message(outcome: &Outcome, findings: &[Finding]) -> String {
    let has_failed = |own: &&Finding| {
        matches!(own.type_, ConditionType::Ready | ConditionType::MetricsAvailable)
            && own.status == Status::False
    };
    let prefetched = outcome.sources.iter().find_map(|known| known.need()?.prefetched);
    let failure = findings.iter().find(has_failed).map(|own| own.message.clone());
    // A source may be missing because its workers crash, or the other way round.
    let faults = Vec::from_iter(failure.into_iter().chain(outcome.shortfall.fault().map(|(_, text)| text)));
    match (outcome.shortfall.starting, prefetched) {
        _ if !faults.is_empty() => conditions::column_text(&faults.join("; ")),
        (1, _) => "1 pod is Pending or not ready: if that lasts, see its events".to_owned(),
        (pods @ 2.., _) => format!("{pods} pods are Pending or not ready: if that lasts, see their events"),
        (_, Some(jobs)) => format!(
            "one worker holds {jobs} jobs while another has none: fetch only what can begin at once, as with PullMaxMessages(1)"
        ),
        _ => String::new(),
    }
}

fn recent(memory: &Memory, now: Timestamp) -> Vec<RecentScale> {
    // The API server stores whole seconds, so a fraction would differ at every comparison.
    let whole = |at: Timestamp| Timestamp::from_second(at.as_second()).unwrap_or(at);
    memory.recent(now).map(|(at, by)| RecentScale { time: Time(whole(at)), by }).collect()
}

/// Whether a status equals the old one, ignoring poll timestamps until the old ones are outdated.
#[must_use]
pub fn is_equivalent(old: Option<&NatsAutoscalerStatus>, new: &NatsAutoscalerStatus) -> bool {
    let Some(old) = old else { return false };
    let settle = |old: Option<&Time>, new: &mut Option<Time>| {
        if let (Some(old), Some(fresh)) = (old, new.as_ref())
            && fresh.0.duration_since(old.0) < TIMES_AGE_MAX
        {
            *new = Some(old.clone());
        }
    };
    let mut new = new.clone();
    settle(old.last_active_time.as_ref(), &mut new.last_active_time);
    for (old, new) in old.sources.iter().zip(&mut new.sources) {
        settle(old.last_read.as_ref(), &mut new.last_read);
    }
    *old == new
}

/// Whether the last poll found no work.
fn was_idle(status: Option<&NatsAutoscalerStatus>) -> bool {
    let active = status.and_then(|own| conditions::find(&own.conditions, ConditionType::Active));
    active.is_some_and(|own| own.status == "False")
}

/// Restores the history from the status after a restart.
#[must_use]
pub fn restore(status: Option<&NatsAutoscalerStatus>, now: Timestamp, replicas: i32) -> Memory {
    let Some(status) = status else { return Memory::new(now, replicas, None) };
    // During work this time is written only occasionally, so it is exact only in an idle status.
    let last_active = status.last_active_time.as_ref().filter(|_| was_idle(Some(status))).map(|time| time.0);
    Memory::new(now, replicas, last_active)
        .with_changes(status.recent_scales.iter().map(|change| (change.time.0, change.by)))
}

#[expect(clippy::cast_possible_truncation, reason = "rates and replicas are far below the largest number")]
fn sources(
    object: &NatsAutoscaler,
    outcome: &Outcome,
    old: &NatsAutoscalerStatus,
    now: Timestamp,
) -> Vec<SourceStatus> {
    let whole = |rate: Option<f64>| rate.map(|rate| rate.round() as i64);
    let entry = |(at, source): (usize, &Source)| {
        let name = source.describe();
        match outcome.sources.get(at) {
            Some(known @ (Known::Need(need) | Known::Partial(need, _))) => SourceStatus {
                name,
                value: Some(need.value),
                rate: whole(need.rate),
                service_rate: whole(need.job_time.map(f64::recip)).filter(|rate| *rate > 0),
                time_per_message: need
                    .job_time
                    .map(|time| short_text(Duration::from_millis((time * 1e3).ceil() as u64))),
                useful_replicas: need.useful.map(Useful::replicas),
                desired: Some(need.capped().ceil() as i32),
                last_read: Some(Time(now)),
                error: known.problem().cloned(),
            },
            // The last values stay, with their time.
            Some(Known::Unknown(_, problem)) => SourceStatus {
                error: Some(problem.clone()),
                ..old
                    .sources
                    .get(at)
                    .filter(|before| before.name == name)
                    .cloned()
                    .unwrap_or_else(|| SourceStatus { name, ..SourceStatus::default() })
            },
            None => SourceStatus { name, ..SourceStatus::default() },
        }
    };
    object.spec.sources.iter().enumerate().map(entry).collect()
}

/// All conditions after a poll.
fn findings(object: &NatsAutoscaler, outcome: &Outcome) -> Vec<Finding> {
    let scaling = scaling(object, outcome);
    let metrics = metrics(outcome);
    let stalled = match &outcome.stalled {
        Some((reason, message)) => finding(ConditionType::Stalled, true, *reason, message.clone()),
        None => finding(ConditionType::Stalled, false, Reason::Progressing, "reconciliation is not blocked"),
    };
    let reconciled = match (&outcome.stalled, &outcome.failed) {
        (None, None) => finding(ConditionType::Reconciled, true, Reason::Success, "the last poll succeeded"),
        (Some((reason, message)), _) | (None, Some((reason, message))) => {
            finding(ConditionType::Reconciled, false, *reason, message.clone())
        }
    };
    let ready = ready(object, outcome, &scaling, metrics.as_ref());
    let mut all = vec![ready, reconciled, stalled, scaling];
    all.extend(metrics);
    all.extend(active(object, outcome));
    all
}

fn ready(
    object: &NatsAutoscaler,
    outcome: &Outcome,
    scaling: &Finding,
    metrics: Option<&Finding>,
) -> Finding {
    if let Some((_, message)) = &outcome.stalled {
        return finding(ConditionType::Ready, false, Reason::Failed, message.clone());
    }
    if let Some((_, message)) = &outcome.failed {
        return finding(ConditionType::Ready, false, Reason::Degraded, message.clone());
    }
    if object.paused() || object.spec.paused {
        return finding(ConditionType::Ready, true, Reason::Paused, scaling.message.clone());
    }
    if scaling.status != Status::True {
        return finding(ConditionType::Ready, false, Reason::Degraded, scaling.message.clone());
    }
    // A partial reading can still scale up, so a server that is down does not fail the application's deployment.
    let is_blind = outcome.sources.iter().any(|source| source.need().is_none());
    match metrics.filter(|metrics| is_blind && metrics.status == Status::False) {
        Some(metrics) => finding(ConditionType::Ready, false, Reason::Degraded, metrics.message.clone()),
        None => finding(ConditionType::Ready, true, Reason::Ready, scaling.message.clone()),
    }
}

/// `ScalingActive`, with the reason for the number of replicas.
fn scaling(object: &NatsAutoscaler, outcome: &Outcome) -> Finding {
    let condition = |status: bool, reason, message: String| {
        finding(ConditionType::ScalingActive, status, reason, message)
    };
    let target = &object.spec.scale_target_ref;
    let name = format!("{} `{}`", target.kind, target.name);
    if let Some((reason, message)) = &outcome.unscalable {
        return condition(false, *reason, message.clone());
    }
    if let Some(other) = &outcome.conflict {
        return condition(
            false,
            Reason::Conflicted,
            format!("{other} also scales {name}: remove one of the two"),
        );
    }
    if object.paused() {
        return condition(
            false,
            Reason::Paused,
            "the annotation myelin.dev/paused is set: no changes are made".to_owned(),
        );
    }
    let Some(decision) = outcome.decision else {
        let why = outcome.stalled.as_ref().or(outcome.failed.as_ref());
        return condition(
            false,
            Reason::Failed,
            why.map_or_else(String::new, |(_, message)| message.clone()),
        );
    };
    let current = outcome.current.unwrap_or(0);
    let detail;
    let (reason, text) = match decision.reason {
        Cause::Paused => return condition(false, Reason::Paused, "spec.paused is set".to_owned()),
        Cause::Hold => (Reason::Hold, "a source cannot be read in full, so scale-down is suspended"),
        Cause::Fallback => (Reason::Fallback, "a source keeps failing, so fallback.replicas is the minimum"),
        Cause::AboveTarget => (Reason::AboveTarget, "load is above the target"),
        Cause::LimitedByMaximum(needed) => {
            detail = format!("the load needs {needed} replicas, but maxReplicas is {}", decision.wanted);
            (Reason::AboveTarget, detail.as_str())
        }
        Cause::BelowTarget => (Reason::BelowTarget, "load is below the target"),
        Cause::WithinTolerance => (Reason::WithinTolerance, "no scaling needed"),
        Cause::LimitedByOrdering => {
            (Reason::LimitedByOrdering, "the ordering keys cannot occupy more replicas")
        }
        Cause::HeldBack(obstacle) => (Reason::HeldBack, obstacle.describe()),
        Cause::JobsRunning => {
            detail = format!(
                "scale-down waits for workers that have a job, or whose job may outlast terminationGracePeriodSeconds{}",
                unranked(outcome)
            );
            (Reason::JobsRunning, detail.as_str())
        }
        Cause::Idle if decision.desired == 0 => {
            detail = format!("there is no work{}", expiry_warning(outcome).unwrap_or_default());
            (Reason::ScaledToZero, detail.as_str())
        }
        Cause::Idle => (Reason::Idle, "there is no work"),
    };
    condition(
        true,
        reason,
        format!("{text}: current {current}, recommended {}, desired {}", decision.wanted, decision.desired),
    )
}

/// The warning for a consumer that does not outlast a time without workers.
fn expiry_warning(outcome: &Outcome) -> Option<String> {
    let threshold = short_text(outcome.sources.iter().find_map(|known| known.need()?.inactive_threshold)?);
    Some(format!(
        ", and without workers the consumer expires after {threshold} and loses its position; remove its inactive threshold, \
         or set idleReplicas to 1"
    ))
}

/// `MetricsAvailable`; `None` before the first poll.
fn metrics(outcome: &Outcome) -> Option<Finding> {
    if outcome.sources.is_empty() {
        return None;
    }
    let unknown = outcome.sources.iter().find_map(Known::problem);
    Some(match (unknown, outcome.source_reason) {
        (None, _) => finding(ConditionType::MetricsAvailable, true, Reason::Read, "every source was read"),
        (Some(problem), Some(reason)) => {
            finding(ConditionType::MetricsAvailable, false, reason, problem.clone())
        }
        // A rate needs two polls, which is no failure.
        (Some(problem), None) => {
            finding(ConditionType::MetricsAvailable, Status::Unknown, Reason::Measuring, problem.clone())
        }
    })
}

/// `Active`; `None` without a decision.
fn active(object: &NatsAutoscaler, outcome: &Outcome) -> Option<Finding> {
    let decision = outcome.decision?;
    if decision.active {
        return Some(finding(ConditionType::Active, true, Reason::Work, work(object, outcome)));
    }
    if matches!(decision.reason, Cause::Hold | Cause::Fallback) {
        return Some(finding(
            ConditionType::Active,
            Status::Unknown,
            Reason::Unknown,
            "a source cannot be read",
        ));
    }
    Some(finding(ConditionType::Active, false, Reason::NoWork, "there is no work"))
}

/// Describes the source with the highest demand.
fn work(object: &NatsAutoscaler, outcome: &Outcome) -> String {
    let needs = object
        .spec
        .sources
        .iter()
        .zip(&outcome.sources)
        .filter_map(|(source, known)| Some((source, known.need()?)));
    let most = needs.max_by(|(_, one), (_, other)| one.capped().total_cmp(&other.capped()));
    most.map_or_else(String::new, |(source, need)| describe(source, need))
}

fn describe(source: &Source, need: &Need) -> String {
    let rate = need.rate.map_or_else(String::new, |rate| format!(", {rate:.1} per second"));
    let bound = match need.useful {
        Some(Useful::AckPending(useful)) => {
            format!("; max_ack_pending is reached, so more than {useful} replicas get no more messages")
        }
        Some(Useful::Ordering(useful)) if need.capped() < need.replicas => {
            format!("; ordering limits the useful replicas to {useful}")
        }
        _ => String::new(),
    };
    let load = match need.backlog {
        Some((waiting, 0)) => format!("{waiting} waiting"),
        Some((waiting, in_flight)) => format!("{waiting} waiting, {in_flight} unacknowledged"),
        None if need.step.is_some() => format!("{} slow consumers", need.value),
        None if source.service.is_some() => format!("{}% busy", need.value),
        None => format!("{} bytes buffered at the servers", need.value),
    };
    format!("{load}{rate}{bound}")
}

/// The event for a change of the replicas.
#[must_use]
pub fn scaled(object: &NatsAutoscaler, outcome: &Outcome) -> Option<Event> {
    let (current, decision) = (outcome.current?, outcome.decision?);
    let reason = if decision.desired > current { "ScaledUp" } else { "ScaledDown" };
    let target = &object.spec.scale_target_ref;
    let mut note = format!(
        "{} {} from {current} to {}: {}",
        target.kind,
        target.name,
        decision.desired,
        if decision.active { work(object, outcome) } else { "no work".to_owned() }
    );
    note.push_str(&unranked(outcome));
    Some(events::event(EventType::Normal, reason, "Scale", note))
}

/// The end of a message, if the idle pods are not known.
fn unranked(outcome: &Outcome) -> String {
    outcome
        .unranked
        .as_ref()
        .map(|problem| format!("; cannot determine the idle pods: {problem}"))
        .unwrap_or_default()
}

/// The event for a changed condition, if it deserves one.
#[must_use]
pub fn of_transition(old: Option<&Condition>, finding: &Finding) -> Option<Event> {
    let (type_, reason) = match (finding.type_, finding.status) {
        (ConditionType::Stalled, Status::True) => (EventType::Warning, finding.reason.as_str()),
        (ConditionType::ScalingActive, Status::False)
            if matches!(
                finding.reason,
                Reason::TargetMissing
                    | Reason::TargetNotScalable
                    | Reason::TargetForbidden
                    | Reason::Conflicted
            ) =>
        {
            (EventType::Warning, finding.reason.as_str())
        }
        // The NatsCluster warns of its own problems, and may have stopped servers on purpose.
        (ConditionType::MetricsAvailable, Status::False)
            if matches!(finding.reason, Reason::ClusterNotReady | Reason::Hibernating) =>
        {
            (EventType::Normal, finding.reason.as_str())
        }
        (ConditionType::MetricsAvailable, Status::False) => (EventType::Warning, finding.reason.as_str()),
        (ConditionType::MetricsAvailable, Status::True) if old.is_some_and(|old| old.status == "False") => {
            (EventType::Normal, "MetricsAvailable")
        }
        _ => return None,
    };
    Some(events::event(type_, reason, finding.type_, finding.message.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::autoscaler::decide::decide;
    use crate::autoscaler::plan::Plan;

    fn at(second: i64) -> Option<Time> {
        Some(Time(Timestamp::from_second(second).unwrap()))
    }

    fn status(value: i64, second: i64) -> NatsAutoscalerStatus {
        let source = SourceStatus { value: Some(value), last_read: at(second), ..SourceStatus::default() };
        NatsAutoscalerStatus {
            current_replicas: Some(3),
            sources: vec![source],
            last_active_time: at(second),
            ..NatsAutoscalerStatus::default()
        }
    }

    #[test]
    fn poll_times_alone_change_the_status_only_when_outdated() {
        let old = status(7, 0);
        assert!(!is_equivalent(None, &old));
        assert!(is_equivalent(Some(&old), &status(7, 599)));
        assert!(!is_equivalent(Some(&old), &status(7, 600)), "a reader sees that it is still read");
        assert!(!is_equivalent(Some(&old), &status(8, 1)));
        let unread = SourceStatus { error: Some("e".to_owned()), ..old.sources[0].clone() };
        assert!(!is_equivalent(Some(&old), &NatsAutoscalerStatus { sources: vec![unread], ..old.clone() }));
    }

    #[test]
    fn the_status_shows_the_wait_the_job_time_and_the_limit() {
        let spec = serde_json::json!({"scaleTargetRef": {"kind": "Deployment", "name": "w"}, "maxReplicas": 10,
            "sources": [{"consumer": {"stream": "S", "consumer": "c", "startWithin": "30s"}}]});
        let object = NatsAutoscaler::new("w", serde_json::from_value(spec).unwrap());
        let (plan, now) = (Plan::of(&object.spec).unwrap(), Timestamp::UNIX_EPOCH);
        let poll = |replicas, obstacle| {
            let measured =
                Need { backlog: Some((2, 6)), wait: Some(75.5), job_time: Some(2.5), ..Need::default() };
            let sources = vec![Known::Need(Need { replicas, obstacle, active: true, ..measured })];
            let decision = Some(decide(&plan, now, 10, &sources, &mut Memory::new(now, 10, None)));
            build(&object, &Outcome { current: Some(10), sources, decision, ..Outcome::default() }, None, now)
                .0
        };
        let capped = poll(16.0, None);
        let message = |type_| &conditions::find(&capped.conditions, type_).unwrap().message;
        assert!(message("ScalingActive").starts_with("the load needs 16 replicas, but maxReplicas is 10"));
        assert_eq!(message("Active"), "2 waiting, 6 unacknowledged");
        assert_eq!(
            (capped.wait.as_deref(), capped.limited_by.as_deref()),
            (Some("1m15s"), Some("MaxReplicas"))
        );
        let source = &capped.sources[0];
        assert_eq!((source.service_rate, source.time_per_message.as_deref()), (None, Some("2.5s")));
        assert_eq!(poll(10.0, Some(Obstacle::Failing)).limited_by.as_deref(), Some("FailingJobs"));
        assert_eq!(poll(2.0, None).limited_by.as_deref(), Some("Behavior"));
        assert_eq!(poll(10.0, None).limited_by, None);
    }

    #[test]
    fn recent_scales_have_whole_seconds() {
        let now = Timestamp::from_millisecond(90_500).unwrap();
        let memory =
            Memory::new(now, 1, None).with_changes([(Timestamp::from_millisecond(80_999).unwrap(), 2)]);
        assert_eq!(recent(&memory, now), [RecentScale { time: at(80).unwrap(), by: 2 }]);
    }
}
