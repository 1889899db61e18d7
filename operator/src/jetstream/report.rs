//! The conditions and events of JetStream resources. Pure.

use api::jetstream::account::AccountStats;
use api::jetstream::cluster::ClusterInfo;
use crd::conditions::{self, ConditionType, Finding, Reason, Status as ConditionStatus, finding};
use crd::jetstream::options::Mode;
use crd::jetstream::status::{Plan as Shown, Server};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType};

use super::asset::Found;
use super::full;
use super::plan::Step;
use crate::connection::problem::Problem;
use crate::events;
use crate::nats::session;

/// Changes shown in a plan.
const CHANGES_MAX: usize = 32;
/// A mirror or source is behind when it lacks more messages than this.
const LAG_MAX: u64 = 10_000;

/// The summary of a plan, for the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// One word for the status.
    pub action: &'static str,
    /// Its failure.
    pub reason: String,
    /// Fields that differ.
    pub changes: Vec<String>,
    /// Its result.
    pub outcome: Outcome,
    /// The applied step. It gets its own event, because the conditions may already say `InSync`.
    pub applied: Option<Applied>,
    /// A setting that the server accepts, but that cannot do what it says.
    pub mistake: Option<String>,
}

/// A step that was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Its reason, such as `Created` or `Updated`.
    pub name: Reason,
    /// Why, and what differed.
    pub note: String,
}

/// The result of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server matches the spec.
    InSync,
    /// It was written to the server.
    Done(Reason),
    /// A step is pending, but the resource is read-only.
    Held(Reason),
    /// The drift was left. False if the stream or consumer is missing.
    Left(bool),
    /// The user has to change something.
    Refused(Reason),
}

impl Decision {
    /// The decision for a plan that has not been applied.
    #[must_use]
    pub fn of<C>(plan: &super::plan::Plan<C>, exists: bool) -> Self {
        let outcome = match plan.step {
            Step::Nothing => Outcome::InSync,
            Step::Leave => Outcome::Left(exists),
            Step::Refuse(reason) => Outcome::Refused(reason),
            _ => Outcome::Held(Reason::WouldChange),
        };
        Self {
            action: plan.action(),
            reason: plan.reason.clone(),
            changes: plan.changes.iter().take(CHANGES_MAX).map(ToString::to_string).collect(),
            outcome,
            applied: None,
            mistake: None,
        }
    }

    /// The decision for a plan that was applied.
    #[must_use]
    pub fn done<C>(plan: &super::plan::Plan<C>, name: Reason) -> Self {
        let planned = Self::of(plan, true);
        let note = if name == Reason::Created { "created on the server".to_owned() } else { planned.text() };
        let applied = Applied { name, note };
        Self { outcome: Outcome::Done(name), applied: Some(applied), ..planned }
    }

    /// Takes over the plan for the server's response. If that is in sync, the status says so without another reconcile.
    pub fn settle<C>(&mut self, next: &super::plan::Plan<C>) {
        if matches!(next.step, Step::Nothing) {
            *self = Self { applied: self.applied.take(), ..Self::of(next, true) };
        }
    }

    /// The reason and the changed fields.
    fn text(&self) -> String {
        if self.changes.is_empty() {
            return self.reason.clone();
        }
        format!("{}: {}", self.reason, self.changes.join(", "))
    }

    /// The event for the applied step.
    #[must_use]
    pub fn event(&self) -> Option<Event> {
        let applied = self.applied.as_ref()?;
        let type_ =
            if applied.name == Reason::DriftCorrected { EventType::Warning } else { EventType::Normal };
        Some(events::event(type_, applied.name, ConditionType::Synced, applied.note.clone()))
    }

    /// The value of `status.plan`; `None` if nothing is pending.
    #[must_use]
    pub fn shown(&self) -> Option<Shown> {
        let nothing = matches!(self.outcome, Outcome::InSync | Outcome::Done(_));
        (!nothing).then(|| Shown {
            action: self.action.to_owned(),
            reason: self.reason.clone(),
            changes: self.changes.clone(),
        })
    }
}

/// The reasons not to write to the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOnly {
    /// The annotation that pauses.
    pub paused: bool,
    /// The annotation for a dry run.
    pub dry_run: bool,
    /// `mode: Observe`.
    pub observe: bool,
}

impl ReadOnly {
    /// Whether any of them applies.
    #[must_use]
    pub const fn any(self) -> bool {
        self.paused || self.dry_run || self.observe
    }

    /// Reads annotations and mode.
    #[must_use]
    pub fn of(annotation: impl Fn(&str) -> Option<String>, mode: Mode) -> Self {
        let set = |key: &str| annotation(key).as_deref() == Some("true");
        Self {
            paused: set(crd::annotation::PAUSED),
            dry_run: set(crd::annotation::DRY_RUN),
            observe: mode == Mode::Observe,
        }
    }
}

/// The value of `status.server`.
#[must_use]
pub fn server_status(server: &session::Server, api_level: i64) -> Server {
    let short = |text: &str| text.chars().filter(|c| !c.is_control()).take(100).collect();
    Server {
        name: short(&server.name),
        version: short(&server.version),
        api_level,
        cluster: short(&server.cluster),
    }
}

/// All conditions after a reconcile of an object that is not being deleted.
#[must_use]
pub fn findings(
    result: &Result<Decision, Problem>,
    found: Option<&Found>,
    account: Option<&AccountStats>,
    holds: ReadOnly,
    was_paused: bool,
) -> Vec<Finding> {
    let (mut ready, mut healthy) = (ready(result, found), healthy(result, found, account));
    // A consumer without a resource may be what fills the stream.
    if let (Reason::StreamFull, Ok(Decision { mistake: Some(mistake), .. })) = (healthy.reason, result) {
        healthy.message = format!("{}; {mistake}", healthy.message);
    }
    if ready.status == ConditionStatus::True
        && matches!(healthy.reason, Reason::StreamFull | Reason::ConsumerBlocked | Reason::NoLeader)
    {
        ready = finding(
            ConditionType::Ready,
            healthy.reason != Reason::NoLeader,
            healthy.reason,
            &healthy.message,
        );
    }
    let [reconciled, stalled] = match result {
        Ok(Decision { outcome: Outcome::Refused(reason), reason: text, .. }) => {
            progress(Some(&Problem::stalled(*reason, text)))
        }
        result => progress(result.as_ref().err()),
    };
    let mut all = vec![ready, reconciled, stalled, synced(result), healthy];
    if holds.paused {
        all.push(finding(
            ConditionType::Paused,
            true,
            Reason::Paused,
            "the annotation myelin.dev/paused is set: no changes are made",
        ));
    } else if was_paused {
        all.push(finding(ConditionType::Paused, false, Reason::Active, "reconciliation is active"));
    }
    all
}

/// The `MESSAGE` column: the first failed condition, or else the worst problem that the server reports.
#[must_use]
pub fn message(findings: &[Finding], found: Option<&Found>) -> String {
    use ConditionType::{DataLost, Healthy, Ready, SettingsPlausible};
    let causes = [(Ready, false), (DataLost, true), (Healthy, false), (SettingsPlausible, false)];
    let failed = causes.into_iter().find_map(|(type_, status)| {
        findings
            .iter()
            .find(|own| own.type_ == type_ && own.status == status.into() && own.reason != Reason::CatchingUp)
    });
    let text = failed.map(|own| &own.message).or_else(|| Some(&found?.worst_problem()?.detail));
    text.map(|text| conditions::column_text(text)).unwrap_or_default()
}

/// Carries `DataLost` over from the `old` conditions, until the user has `acknowledged` it with the time at which it
/// was set. Meanwhile it is also the reason of `Ready`, which `kubectl get` shows.
pub fn keep_data_loss(findings: &mut Vec<Finding>, old: &[Condition], acknowledged: Option<&str>) {
    let Some(old) = conditions::find(old, ConditionType::DataLost) else { return };
    let is_open =
        old.status == "True" && acknowledged != Some(&old.last_transition_time.0.as_second().to_string());
    let Some(reason) = Reason::parse(&old.reason).filter(|_| is_open) else {
        findings.push(finding(
            ConditionType::DataLost,
            false,
            Reason::Acknowledged,
            "the last loss was acknowledged",
        ));
        return;
    };
    let is_ready = |it: &&mut Finding| it.type_ == ConditionType::Ready && it.status == ConditionStatus::True;
    if let Some(ready) = findings.iter_mut().find(is_ready) {
        *ready = finding(ConditionType::Ready, true, Reason::DataLost, &old.message);
    }
    findings.push(finding(ConditionType::DataLost, true, reason, &old.message));
}

/// `Ready`, as in NACK. Its reason is the `STATE` column.
fn ready(result: &Result<Decision, Problem>, found: Option<&Found>) -> Finding {
    match result {
        Err(Problem::Transient {
            reason: reason @ (Reason::Restoring | Reason::ClusterNotReady),
            message,
        }) => finding(ConditionType::Ready, false, *reason, message),
        Err(problem) => finding(ConditionType::Ready, false, Reason::Errored, problem.to_string()),
        Ok(decision) => match &decision.outcome {
            Outcome::Refused(_) | Outcome::Left(false) => {
                finding(ConditionType::Ready, false, Reason::Errored, decision.reason.clone())
            }
            Outcome::Held(_) if found.is_none() => finding(
                ConditionType::Ready,
                false,
                Reason::Pending,
                format!("{}: not applied because of pause, dry run or Observe mode", decision.reason),
            ),
            Outcome::Done(Reason::Recreated) => {
                finding(ConditionType::Ready, false, Reason::Progressing, decision.reason.clone())
            }
            Outcome::Held(_) => finding(
                ConditionType::Ready,
                true,
                Reason::Ready,
                "exists on the server; see status.plan for pending changes",
            ),
            Outcome::Left(true) => {
                finding(ConditionType::Ready, true, Reason::Ready, decision.reason.clone())
            }
            Outcome::InSync | Outcome::Done(_) => finding(
                ConditionType::Ready,
                true,
                Reason::Ready,
                "exists on the server and matches the spec",
            ),
        },
    }
}

/// `Reconciled` and `Stalled`, after a reconcile that this problem has ended, if any.
pub(super) fn progress(problem: Option<&Problem>) -> [Finding; 2] {
    use ConditionType::{Reconciled, Stalled};
    let Some(problem) = problem else {
        let stalled = finding(Stalled, false, Reason::Progressing, "reconciliation is not blocked");
        return [finding(Reconciled, true, Reason::Success, "the last reconcile succeeded"), stalled];
    };
    let stalled = match problem.stalled_reason() {
        Some(reason) => finding(Stalled, true, reason, problem.to_string()),
        None => finding(Stalled, false, Reason::Progressing, format!("{problem}; retrying")),
    };
    [finding(Reconciled, false, problem.reason(), problem.to_string()), stalled]
}

fn synced(result: &Result<Decision, Problem>) -> Finding {
    let Ok(decision) = result else {
        let reason = match result {
            Err(Problem::Transient { reason: Reason::StreamNotFound, .. }) => Reason::StreamNotFound,
            _ => Reason::Unknown,
        };
        return finding(
            ConditionType::Synced,
            ConditionStatus::Unknown,
            reason,
            "the last reconcile could not compare the server with the spec",
        );
    };
    let text = decision.text();
    match &decision.outcome {
        Outcome::InSync => finding(ConditionType::Synced, true, Reason::InSync, text),
        Outcome::Done(Reason::Recreated) => finding(ConditionType::Synced, false, Reason::Recreated, text),
        Outcome::Done(reason) => finding(ConditionType::Synced, true, *reason, text),
        Outcome::Held(reason) | Outcome::Refused(reason) => {
            finding(ConditionType::Synced, false, *reason, text)
        }
        Outcome::Left(_) => finding(ConditionType::Synced, false, Reason::DriftIgnored, text),
    }
}

fn healthy(
    result: &Result<Decision, Problem>,
    found: Option<&Found>,
    account: Option<&AccountStats>,
) -> Finding {
    let cluster = match found {
        None => {
            let reason = match result {
                Err(Problem::Transient { reason: Reason::StreamNotFound, .. }) => Reason::StreamNotFound,
                _ => Reason::Unknown,
            };
            return finding(
                ConditionType::Healthy,
                ConditionStatus::Unknown,
                reason,
                "not observed in the last reconcile",
            );
        }
        Some(found) if is_leaderless(found) => {
            return finding(ConditionType::Healthy, false, Reason::NoLeader, "the Raft group has no leader");
        }
        Some(Found::Stream(info)) => {
            if let Some(message) = full::describe(info, account) {
                return finding(ConditionType::Healthy, false, Reason::StreamFull, message);
            }
            let origins = info.mirror.iter().chain(&info.sources);
            if let Some(late) = origins.clone().find(|origin| origin.lag > LAG_MAX || origin.error.is_some())
            {
                let why = late.error.as_ref().map_or_else(
                    || format!("{} messages behind", late.lag),
                    |error| error.description.clone(),
                );
                let name: String = late.name.chars().take(100).collect();
                return finding(
                    ConditionType::Healthy,
                    false,
                    Reason::MirrorLagging,
                    format!("from `{name}`: {why}"),
                );
            }
            info.cluster.as_ref()
        }
        Some(Found::Consumer(info)) => {
            if info.subjects_ack_pending.as_ref().is_some_and(|keys| keys.is_blocked) {
                let message = "too many messages wait for busy keys, so all other keys wait too: process or remove them";
                return finding(ConditionType::Healthy, false, Reason::ConsumerBlocked, message);
            }
            if info.paused {
                return finding(
                    ConditionType::Healthy,
                    true,
                    Reason::Paused,
                    "delivery is paused until pauseUntil",
                );
            }
            info.cluster.as_ref()
        }
    };
    replicas_healthy(cluster)
}

fn is_leaderless(found: &Found) -> bool {
    let cluster = match found {
        Found::Stream(info) => info.cluster.as_ref(),
        Found::Consumer(info) => info.cluster.as_ref(),
    };
    cluster.is_some_and(|it| it.leader.is_empty() && !it.replicas.is_empty())
}

fn replicas_healthy(cluster: Option<&ClusterInfo>) -> Finding {
    if let Some((cluster, desired)) = cluster.and_then(|it| Some((it, it.desired.as_ref()?))) {
        let followers = cluster.replicas.iter().filter(|peer| peer.current && !peer.offline).count();
        if !cluster.leader.is_empty() && followers + 1 >= desired.replicas.len() {
            let message = "replicas are being moved or removed, and enough are current";
            return finding(ConditionType::Healthy, true, Reason::Moving, message);
        }
        return finding(
            ConditionType::Healthy,
            false,
            Reason::ReplicasLagging,
            "replicas are being added, removed or moved",
        );
    }
    let Some(cluster) = cluster.filter(|cluster| !cluster.replicas.is_empty()) else {
        return finding(ConditionType::Healthy, true, Reason::Healthy, "available");
    };
    let late = cluster.replicas.iter().filter(|peer| peer.offline || peer.pending || !peer.current);
    let late: Vec<String> = late.take(CHANGES_MAX).map(|peer| format!("{:.100}", peer.name)).collect();
    if !late.is_empty() {
        return finding(
            ConditionType::Healthy,
            false,
            Reason::ReplicasLagging,
            format!("replicas offline or catching up: {}", late.join(", ")),
        );
    }
    finding(ConditionType::Healthy, true, Reason::Healthy, "all replicas are current")
}

/// The conditions of a resource whose deletion is blocked.
#[must_use]
pub fn deleting(problem: &Problem) -> Vec<Finding> {
    let [reconciled, stalled] = progress(Some(problem));
    vec![finding(ConditionType::Ready, false, Reason::Deleting, problem.to_string()), reconciled, stalled]
}

/// The event for a changed condition, if it deserves one.
#[must_use]
pub fn event_of(old: Option<&Condition>, changed: &Finding) -> Option<Event> {
    let holds = changed.status == ConditionStatus::True;
    let event =
        |type_, reason: Reason| Some(events::event(type_, reason, changed.type_, changed.message.clone()));
    match (changed.type_, changed.reason) {
        (ConditionType::Stalled, reason) if holds => event(EventType::Warning, reason),
        (
            ConditionType::Reconciled,
            reason @ (Reason::Unreachable | Reason::Timeout | Reason::NatsError | Reason::StreamNotFound),
        ) => event(EventType::Warning, reason),
        (ConditionType::Synced, reason @ (Reason::DriftIgnored | Reason::WouldChange)) => {
            event(EventType::Normal, reason)
        }
        (
            ConditionType::Healthy,
            reason @ (Reason::NoLeader
            | Reason::ReplicasLagging
            | Reason::MirrorLagging
            | Reason::StreamFull
            | Reason::ConsumerBlocked),
        ) => event(EventType::Warning, reason),
        (_, reason @ Reason::LikelyMistake) => event(EventType::Warning, reason),
        (ConditionType::Connected, Reason::LoginOk) if old.is_some() => {
            event(EventType::Normal, Reason::Connected)
        }
        _ => None,
    }
}

/// The result label of the drift metric for an event. Creating a stream that existed before counts as corrected drift.
#[must_use]
pub fn drift_of(event: &str, existed: bool) -> Option<&'static str> {
    match Reason::parse(event)? {
        Reason::DriftCorrected => Some("corrected"),
        Reason::Created if existed => Some("corrected"),
        Reason::DriftIgnored => Some("ignored"),
        _ => None,
    }
}

/// The warning that a consumer was gone from the server, and its position with it.
#[must_use]
pub fn vanished_consumer_event() -> Event {
    let text = "the consumer was gone from the server and starts again as deliverPolicy says, so it may skip or repeat messages";
    events::event(EventType::Warning, Reason::ConsumerVanished, ConditionType::Synced, text.to_owned())
}

/// The warning that another controller writes the same status.
#[must_use]
pub fn other_controller_event(other: &str) -> Event {
    let text = format!(
        "`{other}` also writes the status of this resource: scale one of the two controllers to zero"
    );
    events::event(EventType::Warning, "AnotherController", "Report", text)
}

/// Merges findings into conditions, and returns the events that follow.
pub fn merge(
    conditions: &mut Vec<Condition>,
    findings: &[Finding],
    generation: i64,
    now: k8s_openapi::jiff::Timestamp,
) -> Vec<Event> {
    let old = conditions.clone();
    // The API server stores whole seconds, and the cached status must equal the stored one.
    let now = k8s_openapi::jiff::Timestamp::from_second(now.as_second()).unwrap_or(now);
    let changed = conditions::merge(
        conditions,
        findings,
        generation,
        &k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now),
    );
    changed.iter().filter_map(|finding| event_of(conditions::find(&old, finding.type_), finding)).collect()
}

#[cfg(test)]
mod tests {
    use api::jetstream::cluster::{DesiredClusterInfo, PeerInfo};
    use api::jetstream::stream::{StreamInfo, StreamSourceInfo};

    use super::*;
    use crate::jetstream::compare::Change;
    use crate::jetstream::plan::Plan;

    fn decision(outcome: Outcome) -> Result<Decision, Problem> {
        Ok(Decision {
            action: "Update",
            reason: "why".to_owned(),
            changes: vec!["a: 1 -> 2".to_owned()],
            outcome,
            applied: None,
            mistake: None,
        })
    }

    fn words(result: &Result<Decision, Problem>, found: Option<&Found>) -> Vec<String> {
        findings(result, found, None, ReadOnly::default(), false)
            .iter()
            .map(|finding| {
                format!("{} {} {}", finding.type_.as_str(), finding.status.as_str(), finding.reason.as_str())
            })
            .collect()
    }

    fn stream(change: impl FnOnce(&mut StreamInfo)) -> Found {
        let mut info = StreamInfo::default();
        change(&mut info);
        Found::Stream(Box::new(info))
    }

    /// The conditions of a reconcile must contain all of these.
    fn expect(result: Result<Decision, Problem>, found: Option<&Found>, expected: &[&str]) {
        let found = words(&result, found);
        for word in expected {
            assert!(found.iter().any(|have| have == word), "{word} in {found:?}");
        }
    }

    #[test]
    fn the_status_tells_what_came_of_a_decision() {
        let there = stream(|_| {});
        let some = Some(&there);
        let fine = &["Ready True Ready", "Reconciled True Success", "Stalled False Progressing"];
        for (outcome, synced) in [
            (Outcome::InSync, "Synced True InSync"),
            (Outcome::Done(Reason::Created), "Synced True Created"),
            (Outcome::Held(Reason::WouldChange), "Synced False WouldChange"),
            (Outcome::Left(true), "Synced False DriftIgnored"),
        ] {
            expect(decision(outcome.clone()), some, fine);
            expect(decision(outcome), some, &[synced, "Healthy True Healthy"]);
        }
        expect(
            decision(Outcome::Held(Reason::WouldChange)),
            None,
            &["Ready False Pending", "Healthy Unknown Unknown"],
        );
        expect(decision(Outcome::Left(false)), None, &["Ready False Errored", "Synced False DriftIgnored"]);
        expect(
            decision(Outcome::Done(Reason::Recreated)),
            None,
            &["Ready False Progressing", "Synced False Recreated"],
        );
        let refused =
            &["Ready False Errored", "Stalled True ImmutableChange", "Reconciled False ImmutableChange"];
        expect(decision(Outcome::Refused(Reason::ImmutableChange)), some, refused);
    }

    #[test]
    fn a_blocked_consumer_shows_in_the_state_column() {
        use api::jetstream::consumer::{ConsumerInfo, SubjectsAckPending};
        let subjects_ack_pending = Some(SubjectsAckPending { is_blocked: true, ..Default::default() });
        let found = Found::Consumer(Box::new(ConsumerInfo { subjects_ack_pending, ..Default::default() }));
        expect(
            decision(Outcome::InSync),
            Some(&found),
            &["Ready True ConsumerBlocked", "Healthy False ConsumerBlocked"],
        );
    }

    #[test]
    fn the_status_tells_why_a_pass_ended_early() {
        let problem = |problem: Problem| Err(problem);
        let away = &["Ready False Errored", "Reconciled False Unreachable", "Stalled False Progressing"];
        expect(problem(Problem::transient(Reason::Unreachable, "x")), None, away);
        expect(problem(Problem::transient(Reason::Unreachable, "x")), None, &["Synced Unknown Unknown"]);
        let wrong = &["Ready False Errored", "Stalled True InvalidSpec", "Reconciled False InvalidSpec"];
        expect(problem(Problem::stalled(Reason::InvalidSpec, "x")), None, wrong);
        let waits =
            &["Synced Unknown StreamNotFound", "Healthy Unknown StreamNotFound", "Stalled False Progressing"];
        expect(problem(Problem::transient(Reason::StreamNotFound, "x")), None, waits);
    }

    #[test]
    fn health_is_that_of_replicas_and_origins() {
        let reason = |found: Found| healthy(&decision(Outcome::InSync), Some(&found), None).reason;
        let peer = |current, offline| PeerInfo { current, offline, ..PeerInfo::default() };
        let cluster = |leader: &str, peers: Vec<PeerInfo>| {
            Some(ClusterInfo { leader: leader.to_owned(), replicas: peers, ..ClusterInfo::default() })
        };
        assert_eq!(reason(stream(|_| {})), Reason::Healthy);
        assert_eq!(
            reason(stream(|info| info.cluster = cluster("a", vec![peer(true, false)]))),
            Reason::Healthy
        );
        assert_eq!(
            reason(stream(|info| info.cluster = cluster("", vec![peer(true, false)]))),
            Reason::NoLeader
        );
        assert_eq!(
            reason(stream(|info| info.cluster = cluster("a", vec![peer(true, true)]))),
            Reason::ReplicasLagging
        );
        assert_eq!(
            reason(stream(|info| info.cluster = cluster("a", vec![peer(false, false)]))),
            Reason::ReplicasLagging
        );
        let changing = |wanted: usize| {
            let desired =
                Some(DesiredClusterInfo { replicas: vec![Default::default(); wanted], ..Default::default() });
            let cluster = cluster("a", vec![peer(false, false)]).map(|it| ClusterInfo { desired, ..it });
            reason(stream(|info| info.cluster = cluster))
        };
        assert_eq!((changing(1), changing(2)), (Reason::Moving, Reason::ReplicasLagging));
        let late = StreamSourceInfo { lag: LAG_MAX + 1, ..StreamSourceInfo::default() };
        assert_eq!(reason(stream(|info| info.mirror = Some(late))), Reason::MirrorLagging);
    }

    #[test]
    fn one_event_for_each_transition() {
        let mut conditions = Vec::new();
        let now = k8s_openapi::jiff::Timestamp::UNIX_EPOCH;
        let mut reconcile = |result: &Result<Decision, Problem>| -> Vec<String> {
            let findings = findings(result, None, None, ReadOnly::default(), false);
            merge(&mut conditions, &findings, 1, now).into_iter().map(|event| event.reason).collect()
        };
        assert!(reconcile(&decision(Outcome::InSync)).is_empty());
        assert_eq!(reconcile(&decision(Outcome::Held(Reason::WouldChange))), ["WouldChange"]);
        assert_eq!(reconcile(&Err(Problem::stalled(Reason::GrantMissing, "x"))), ["GrantMissing"]);
        assert!(reconcile(&Err(Problem::stalled(Reason::GrantMissing, "x"))).is_empty());
        assert_eq!(reconcile(&Err(Problem::transient(Reason::Unreachable, "x"))), ["Unreachable"]);
    }

    #[test]
    fn a_step_has_its_event_and_what_is_left_to_do_its_condition() {
        let plan = |step: Step<()>, reason: &str, changes: &[&str]| {
            let changes = changes.iter().map(|field| Change {
                field: (*field).to_owned(),
                present: 1.into(),
                wanted: 2.into(),
            });
            Plan { step, reason: reason.to_owned(), changes: changes.collect(), adopts: false }
        };
        let update = plan(Step::Update(Box::new(())), "the spec changed", &["a"]);
        let mut decision = Decision::done(&update, Reason::Updated);
        let event = decision.event().unwrap();
        assert_eq!(
            (event.reason.as_str(), event.note.as_deref()),
            ("Updated", Some("the spec changed: a: 1 -> 2"))
        );

        decision.settle(&plan(Step::Update(Box::new(())), "more", &["b"]));
        assert_eq!((&decision.outcome, decision.changes.len()), (&Outcome::Done(Reason::Updated), 1));
        decision.settle(&plan(Step::Nothing, "the server matches the spec", &[]));
        let settled = Decision::of(&plan(Step::Nothing, "the server matches the spec", &[]), true);
        assert_eq!(
            Decision { applied: None, ..decision.clone() },
            settled,
            "as a later pass would report it"
        );
        assert_eq!(decision.event().unwrap().note, event.note);
        assert!(settled.event().is_none());
    }

    #[test]
    fn plans_are_shown_while_they_are_not_carried_out() {
        assert!(decision(Outcome::InSync).unwrap().shown().is_none());
        assert!(decision(Outcome::Done(Reason::Updated)).unwrap().shown().is_none());
        let shown = decision(Outcome::Held(Reason::WouldChange)).unwrap().shown().unwrap();
        assert_eq!((shown.action.as_str(), shown.changes.len()), ("Update", 1));
    }

    #[test]
    fn annotations_and_mode_hold_writes_up() {
        let with =
            |key: &'static str| ReadOnly::of(|asked| (asked == key).then(|| "true".to_owned()), Mode::Manage);
        assert!(with(crd::annotation::PAUSED).paused && with(crd::annotation::DRY_RUN).dry_run);
        assert!(!with("other").any());
        assert!(ReadOnly::of(|_| None, Mode::Observe).any());
    }
}
