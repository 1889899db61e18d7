//! Combines the conditions of the areas, and derives the summaries `Ready`, `Stalled` and `Progressing`. Pure.

use crd::conditions::{ConditionType, Finding, Reason, Status, finding};
use crd::nats_cluster::status as report;

use super::backup::bootstrap;
use super::observed::Observed;
use super::outcome::Outcome;
use super::{config, membership, pki, rollout, storage, workload};
use crate::live::server::{Server, count};

/// All conditions after a reconcile, apart from those of the links and of lost data.
#[must_use]
pub fn findings(
    observed: &Observed<'_>,
    outcome: &Outcome,
    certificates: &[report::Certificate],
) -> Vec<Finding> {
    let available = rollout::conditions::available(observed);
    let jetstream = membership::conditions::jetstream_healthy(observed, &outcome.membership);
    let (mut progressing, mut stalled) = (progressing(observed, outcome), stalled(observed, outcome));
    if let Some((_, cause)) = rollout::conditions::pending_cause(observed) {
        for finding in [&mut progressing, &mut stalled] {
            finding.message.push_str(&format!("; {cause}"));
        }
    }
    let applied = config::conditions::applied(observed, &outcome.config, outcome.error.as_ref());
    let reconciled = match outcome.failure() {
        None => finding(ConditionType::Reconciled, true, Reason::Success, "the last reconcile succeeded"),
        Some((reason, message)) => finding(ConditionType::Reconciled, false, reason, message),
    };
    let validity = pki::conditions::certificates_valid(certificates, observed.now);
    let mut ready =
        ready(observed, outcome, (&available, &progressing, &applied, &stalled), jetstream.as_ref());
    // Existing connections outlive the certificate, so the servers still look healthy.
    if ready.reason == Reason::Ready && validity.reason == Reason::Expired {
        ready = finding(ConditionType::Ready, false, Reason::Degraded, &validity.message);
    }
    let mut all = vec![ready, reconciled, stalled, available, progressing];
    all.extend(applied);
    all.push(
        pki::peers::warning(observed.cluster)
            .filter(|_| validity.reason == Reason::Valid)
            .unwrap_or(validity),
    );
    all.extend(jetstream);
    all.extend(membership::conditions::fault_tolerant(observed));
    all.extend(membership::faults::clocks(observed));
    all.extend(membership::faults::disks(observed));
    all.extend(membership::faults::names(observed));
    all.extend(membership::faults::set_aside(observed));
    all.extend(storage::conditions::expanded(observed, &outcome.storage, outcome.error.is_some()));
    all.extend(paused(observed));
    all
}

/// The one word that `kubectl get` shows: the most specific problem, otherwise the current activity.
#[must_use]
pub fn phase(observed: &Observed<'_>, findings: &[Finding]) -> String {
    let reason = |type_: ConditionType, status: Status| {
        findings.iter().find(|found| found.type_ == type_ && found.status == status).map(|found| found.reason)
    };
    let failure =
        observed.live.servers.iter().find_map(|server| server.failure.as_deref()?.split(':').next());
    let before_pods =
        [reason(ConditionType::Paused, Status::True), reason(ConditionType::Reconciled, Status::False)];
    let after_pods = [
        rollout::conditions::pending_cause(observed).map(|(word, _)| word),
        reason(ConditionType::Stalled, Status::True),
        reason(ConditionType::JetStreamHealthy, Status::False).filter(|reason| *reason == Reason::QuorumLost),
        reason(ConditionType::ConfigApplied, Status::False)
            .filter(|reason| matches!(*reason, Reason::ReloadRejected | Reason::ZoneUnknown)),
        reason(ConditionType::Progressing, Status::True).filter(|reason| *reason != Reason::Recovering),
        reason(ConditionType::JetStreamHealthy, Status::False).filter(|reason| *reason == Reason::NoLeader),
        reason(ConditionType::Progressing, Status::True),
        reason(ConditionType::JetStreamHealthy, Status::False),
        reason(ConditionType::DataLost, Status::True).map(|_| Reason::DataLost),
        reason(ConditionType::CopiesReviewed, Status::False),
        reason(ConditionType::ClocksSynchronized, Status::False),
        reason(ConditionType::Ready, Status::False).filter(|reason| *reason == Reason::Restoring),
        reason(ConditionType::Ready, Status::True).filter(|reason| *reason == Reason::Hibernating),
        reason(ConditionType::Progressing, Status::False),
    ];
    let first = |reasons: &[Option<Reason>]| reasons.iter().flatten().next().map(|reason| reason.as_str());
    first(&before_pods).or(failure).or_else(|| first(&after_pods)).unwrap_or_default().to_owned()
}

/// The `MESSAGE` column: why the cluster is not Ready, or else the problem that its `phase` names, or a likely mistake.
#[must_use]
pub fn message(findings: &[Finding], phase: &str) -> String {
    let failed = |type_| findings.iter().find(|it| it.type_ == type_ && it.status != Status::True);
    let is_named = |it: &&Finding| match it.type_ {
        ConditionType::Progressing => false,
        ConditionType::DataLost => phase == Reason::DataLost.as_str(),
        _ => it.status == Status::False && it.reason.as_str() == phase,
    };
    let cause = failed(ConditionType::Ready).or_else(|| findings.iter().find(is_named));
    let cause = cause.or_else(|| failed(ConditionType::SettingsPlausible));
    cause.map(|it| crd::conditions::column_text(&it.message)).unwrap_or_default()
}

fn paused(observed: &Observed<'_>) -> Option<Finding> {
    if observed.cluster.paused() {
        let message = "the annotation myelin.dev/paused is set: no changes are made";
        return Some(finding(ConditionType::Paused, true, Reason::Paused, message));
    }
    observed.previous(ConditionType::Paused)?;
    Some(finding(ConditionType::Paused, false, Reason::Active, "reconciliation is active"))
}

fn stalled(observed: &Observed<'_>, outcome: &Outcome) -> Finding {
    let blocker = match &outcome.error {
        Some(error) => error.stalled_reason().map(|reason| {
            finding(
                ConditionType::Stalled,
                true,
                reason,
                format!("{error}; the running servers are left unchanged"),
            )
        }),
        None => membership::conditions::stalled(observed, &outcome.membership),
    };
    let blocker = blocker.or_else(|| rollout::conditions::unresponsive_node(observed));
    let blocker = blocker.or_else(|| storage::node_loss::stalled(observed));
    let blocker = blocker.or_else(|| rollout::conditions::stalled(outcome.rollout.as_ref()));
    let blocker = blocker.or_else(|| {
        let error = outcome.held_back.as_ref()?;
        let message =
            format!("{error}; the listener, user or backup that needs it keeps its earlier settings, and other changes are applied");
        Some(finding(ConditionType::Stalled, true, error.stalled_reason()?, message))
    });
    blocker.or_else(|| bootstrap::stalled(observed, outcome.bootstrap.as_ref())).unwrap_or_else(|| {
        finding(ConditionType::Stalled, false, Reason::Progressing, "reconciliation is not blocked")
    })
}

fn progressing(observed: &Observed<'_>, outcome: &Outcome) -> Finding {
    if outcome.error.is_some() || outcome.is_workload_refused() || observed.cluster.paused() {
        return interrupted(observed.previous(ConditionType::Progressing));
    }
    storage::conditions::progressing(&outcome.storage)
        .or_else(|| membership::conditions::progressing(observed, &outcome.membership))
        .filter(|_| !outcome.is_rollout_blocked())
        .or_else(|| membership::conditions::stopping(observed, &outcome.membership))
        .or_else(|| workload::progressing(&outcome.workload))
        .unwrap_or_else(|| {
            let revision = outcome.workload.revision.as_ref();
            rollout::conditions::progressing(observed, outcome.rollout.as_ref(), revision)
        })
}

/// `Progressing` after a reconcile that planned nothing. The previous operation still describes the servers.
fn interrupted(previous: Option<Reason>) -> Finding {
    let message = "interrupted; see the Reconciled and Paused conditions";
    match previous {
        Some(
            reason @ (Reason::RollingUpdate
            | Reason::ScalingUp
            | Reason::ScalingDown
            | Reason::RecreatingStatefulSet),
        ) => finding(ConditionType::Progressing, true, reason, message),
        None | Some(Reason::Creating) => finding(ConditionType::Progressing, true, Reason::Creating, message),
        Some(Reason::RolloutStalled) => {
            finding(ConditionType::Progressing, false, Reason::RolloutStalled, message)
        }
        _ => finding(ConditionType::Progressing, false, Reason::Idle, "no operation is in progress"),
    }
}

fn ready(
    observed: &Observed<'_>,
    outcome: &Outcome,
    (available, progressing, applied, stalled): (&Finding, &Finding, &Option<Finding>, &Finding),
    jetstream: Option<&Finding>,
) -> Finding {
    if observed.cluster.paused() {
        return finding(ConditionType::Ready, Status::Unknown, Reason::Paused, "reconciliation is paused");
    }
    if observed.cluster.spec.hibernate && outcome.error.is_none() && observed.live.servers.is_empty() {
        return finding(ConditionType::Ready, true, Reason::Hibernating, "the cluster is hibernating");
    }
    if stalled.status == Status::True {
        return finding(ConditionType::Ready, false, Reason::Failed, stalled.message.clone());
    }
    if let Some((_, message)) = outcome.failure() {
        return finding(ConditionType::Ready, false, Reason::Degraded, message);
    }
    let is_outage = |reason| {
        reason == Reason::QuorumLost
            || (reason == Reason::NoLeader && progressing.reason == Reason::Recovering)
    };
    if let Some(lost) = jetstream.filter(|found| is_outage(found.reason)) {
        return finding(ConditionType::Ready, false, Reason::Degraded, lost.message.clone());
    }
    if progressing.status == Status::True || progressing.reason != Reason::Idle {
        return finding(ConditionType::Ready, false, Reason::Progressing, progressing.message.clone());
    }
    match applied {
        Some(applied) if applied.status == Status::True => {}
        Some(applied) if applied.reason == Reason::ReloadRejected => {
            return finding(ConditionType::Ready, false, Reason::Degraded, applied.message.clone());
        }
        Some(applied) => {
            return finding(ConditionType::Ready, false, Reason::Progressing, applied.message.clone());
        }
        None => {
            return finding(
                ConditionType::Ready,
                false,
                Reason::Progressing,
                "there is no configuration yet",
            );
        }
    }
    let wanted = observed.cluster.desired_replicas();
    if count(&observed.live.servers, Server::is_ready) != wanted {
        return finding(ConditionType::Ready, false, Reason::Degraded, available.message.clone());
    }
    if let Some(message) = membership::conditions::full_volume(observed) {
        return finding(ConditionType::Ready, false, Reason::Degraded, message);
    }
    // These servers still work with a nearly full store, while replicas catch up, or while a linked cluster is down.
    if let Some(unhealthy) = jetstream.filter(|found| {
        found.status == Status::False
            && !matches!(found.reason, Reason::StorageLow | Reason::QuorumAtRisk | Reason::CatchingUp)
    }) {
        return finding(ConditionType::Ready, false, Reason::Degraded, unhealthy.message.clone());
    }
    let message = format!("{wanted} of {wanted} servers are ready and run the configuration");
    bootstrap::not_ready(observed, outcome.bootstrap.as_ref())
        .unwrap_or_else(|| finding(ConditionType::Ready, true, Reason::Ready, message))
}

#[cfg(test)]
mod tests {
    use api::monitor::JetStreamFault;
    use crd::NatsCluster;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::cluster::config::Wanted;
    use crate::cluster::config::reload::Progress;
    use crate::cluster::rollout::plan::Step;
    use crate::error::Error;
    use crate::live::resources::Resources;
    use crate::nats::system::{JetStreamReport, Report};
    use crate::objects::identity::Identity;

    fn server(ordinal: i32, revision: &str) -> Server {
        Server {
            pod: format!("demo-{ordinal}"),
            ordinal,
            revision: revision.to_owned(),
            ready_since: Some(Timestamp::UNIX_EPOCH),
            report: Some(Report { jetstream: Some(JetStreamReport::default()), ..Report::default() }),
            ..Server::default()
        }
    }

    /// The outcome for a cluster that needs no change.
    fn done() -> Outcome {
        Outcome {
            config: config::Outcome {
                wanted: Some(Wanted::default()),
                reload: Some(Progress::Applied),
                ..Default::default()
            },
            workload: workload::Outcome { revision: Some("new".to_owned()), ..Default::default() },
            rollout: Some(Step::Done),
            ..Outcome::default()
        }
    }

    /// The conditions of a cluster of two servers. `before` is the previous reason of `Progressing`.
    fn reasons(before: Option<&str>, servers: Vec<Server>, outcome: Outcome) -> Vec<(String, String)> {
        let previous = before.map(|reason| json!({ "type": "Progressing", "reason": reason }));
        let cluster: NatsCluster = serde_json::from_value(json!({
            "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsCluster",
            "metadata": { "name": "demo", "namespace": "ns", "uid": "u" }, "spec": { "replicas": 2, "jetstream": {} },
        }))
        .unwrap();
        let conditions = previous.into_iter().map(|mut condition| {
            condition["lastTransitionTime"] = json!(Timestamp::UNIX_EPOCH.to_string());
            serde_json::from_value(condition).unwrap()
        });
        let status = crd::NatsClusterStatus { conditions: conditions.collect(), ..Default::default() };
        let cluster = NatsCluster { status: Some(status), ..cluster };
        let identity = Identity::of(&cluster).unwrap();
        let live = Resources { servers, ..Resources::default() };
        let findings =
            findings(&Observed::new(&cluster, &identity, live, Timestamp::UNIX_EPOCH), &outcome, &[]);
        let word = |finding: &Finding| format!("{} {}", finding.status.as_str(), finding.reason.as_str());
        findings.iter().map(|finding| (finding.type_.as_str().to_owned(), word(finding))).collect()
    }

    fn expect(before: Option<&str>, servers: Vec<Server>, outcome: Outcome, expected: &[(&str, &str)]) {
        let found = reasons(before, servers, outcome);
        for (type_, word) in expected {
            let said = found.iter().find(|(found, _)| found == type_).map(|(_, word)| word.as_str());
            assert_eq!(said, Some(*word), "{type_} in {found:?}");
        }
    }

    fn waiting() -> Outcome {
        Outcome { rollout: Some(Step::Wait { waiting_for: "something".to_owned() }), ..done() }
    }

    #[test]
    fn an_expired_certificate_ends_ready() {
        let metadata = json!({ "name": "demo", "namespace": "ns", "uid": "u" });
        let cluster: NatsCluster =
            serde_json::from_value(json!({ "metadata": metadata, "spec": { "replicas": 1 } })).unwrap();
        let identity = Identity::of(&cluster).unwrap();
        let certificate =
            json!([{ "listener": "clients", "secret": "tls", "notAfter": "1970-01-01T00:01:00Z" }]);
        let certificates: Vec<_> = serde_json::from_value(certificate).unwrap();
        for (second, reason) in [(59, Reason::Ready), (60, Reason::Degraded)] {
            let live = Resources { servers: vec![server(0, "new")], ..Resources::default() };
            let observed = Observed::new(&cluster, &identity, live, Timestamp::from_second(second).unwrap());
            assert_eq!(findings(&observed, &done(), &certificates)[0].reason, reason);
        }
    }

    #[test]
    fn a_cluster_is_ready_when_all_servers_are_and_run_the_configuration() {
        let servers = || vec![server(0, "new"), server(1, "new")];
        expect(
            Some("Creating"),
            servers(),
            done(),
            &[("Ready", "True Ready"), ("Progressing", "False Idle"), ("ConfigApplied", "True Applied")],
        );
        let pending = Outcome {
            config: config::Outcome {
                reload: Some(Progress::Reload { pod: "demo-0".to_owned() }),
                ..done().config
            },
            ..done()
        };
        expect(
            None,
            servers(),
            pending,
            &[("Ready", "False Progressing"), ("ConfigApplied", "False ReloadPending")],
        );
        let refused = Outcome {
            config: config::Outcome {
                refused: Some(("demo-0".to_owned(), "no".to_owned())),
                ..done().config
            },
            ..done()
        };
        expect(
            None,
            servers(),
            refused,
            &[
                ("Ready", "False Degraded"),
                ("ConfigApplied", "False ReloadRejected"),
                ("Stalled", "False Progressing"),
            ],
        );
        let unready = vec![server(0, "new"), Server { ready_since: None, ..server(1, "new") }];
        expect(None, unready, done(), &[("Ready", "False Degraded"), ("Available", "True ServersReady")]);
        expect(None, Vec::new(), waiting(), &[("Available", "False NoServers")]);
    }

    #[test]
    fn the_file_system_counts_even_below_the_storage_limit() {
        let servers = |is_volume_full| {
            let jetstream = JetStreamReport {
                storage: (283, 913),
                is_volume_low: true,
                is_volume_full,
                ..Default::default()
            };
            let report = Some(Report { jetstream: Some(jetstream), ..Report::default() });
            vec![server(0, "new"), Server { report, ..server(1, "new") }]
        };
        expect(
            None,
            servers(false),
            done(),
            &[("JetStreamHealthy", "False StorageLow"), ("Ready", "True Ready")],
        );
        expect(
            None,
            servers(true),
            done(),
            &[("JetStreamHealthy", "False StorageLow"), ("Ready", "False Degraded")],
        );
    }

    #[test]
    fn a_server_that_has_just_started_is_unhealthy_only_with_a_lasting_fault() {
        let (account, stream) = ("A", "S");
        for (fault, ready_seconds, expected) in [
            (JetStreamFault::MetaLeaderless, 1, "False CatchingUp"),
            (JetStreamFault::MetaBehind, 1, "False CatchingUp"),
            (JetStreamFault::StreamBehind { account, stream, reason: "no leader" }, 1, "False CatchingUp"),
            (JetStreamFault::StreamLost { account, stream }, 1, "False Unhealthy"),
            (JetStreamFault::MetaLeaderless, 30, "False Unhealthy"),
        ] {
            let jetstream =
                Some(JetStreamReport { health_error: Some(fault.to_string()), ..Default::default() });
            let started = Server {
                report: Some(Report { jetstream, ..Report::default() }),
                ready_since: Some(Timestamp::from_second(-ready_seconds).unwrap()),
                ..server(0, "new")
            };
            expect(None, vec![started], waiting(), &[("JetStreamHealthy", expected)]);
        }
    }

    #[test]
    fn a_full_memory_store_is_reported() {
        let jetstream = Some(JetStreamReport { memory: (990, 1000), ..Default::default() });
        let full = Server { report: Some(Report { jetstream, ..Report::default() }), ..server(1, "new") };
        expect(None, vec![server(0, "new"), full], done(), &[("JetStreamHealthy", "False StorageLow")]);
    }

    #[test]
    fn quarantines_clock_skew_and_slow_disks_are_reported() {
        use api::monitor::ServerFaults;
        let servers = |faults: ServerFaults| {
            let jetstream = Some(JetStreamReport { faults: Some(faults), ..Default::default() });
            vec![
                server(0, "new"),
                Server { report: Some(Report { jetstream, ..Report::default() }), ..server(1, "new") },
            ]
        };
        let quarantined = ServerFaults { quarantined: vec!["APP/orders".to_owned()], ..Default::default() };
        let expected = [("JetStreamHealthy", "False StreamQuarantined"), ("Ready", "False Degraded")];
        expect(None, servers(quarantined), done(), &expected);
        let duplicate = ServerFaults { duplicate_servers: vec!["demo-2".to_owned()], ..Default::default() };
        let expected = [("ServerNamesUnique", "False DuplicateServer"), ("Ready", "True Ready")];
        expect(None, servers(duplicate), done(), &expected);
        let kept = ServerFaults { set_aside: vec!["APP/orders".to_owned()], ..Default::default() };
        expect(
            None,
            servers(kept),
            done(),
            &[("CopiesReviewed", "False CopySetAside"), ("Ready", "True Ready")],
        );
        let slow = ServerFaults { clock_skew_millis: -1001, slow_disk: true, ..Default::default() };
        let expected = [
            ("ClocksSynchronized", "False ClockSkew"),
            ("DisksResponsive", "False SlowDisk"),
            ("Ready", "True Ready"),
        ];
        expect(None, servers(slow), done(), &expected);
        let found =
            reasons(None, servers(ServerFaults { clock_skew_millis: 1000, ..Default::default() }), done());
        assert!(found.iter().all(|(type_, _)| type_ != "ClocksSynchronized" && type_ != "DisksResponsive"));
    }

    #[test]
    fn progressing_names_the_operation() {
        let (old, new) = (|| vec![server(0, "old"), server(1, "new")], || vec![server(0, "new")]);
        expect(None, Vec::new(), waiting(), &[("Progressing", "True Creating")]);
        expect(
            Some("Idle"),
            old(),
            waiting(),
            &[("Progressing", "True RollingUpdate"), ("Ready", "False Progressing")],
        );
        // The last new pod of a rollout starts: nothing is outdated any more, but it is still the rollout.
        expect(Some("RollingUpdate"), new(), waiting(), &[("Progressing", "True RollingUpdate")]);
        expect(Some("Idle"), new(), waiting(), &[("Progressing", "True ScalingUp")]);
        let both = || vec![server(0, "new"), Server { ready_since: None, ..server(1, "new") }];
        expect(Some("Idle"), both(), waiting(), &[("Progressing", "True Recovering")]);
        let leaving = Outcome {
            membership: membership::Outcome { leaving: Some("demo-2".to_owned()), ..Default::default() },
            ..done()
        };
        expect(Some("Idle"), both(), leaving, &[("Progressing", "True ScalingDown")]);
        let approve = Outcome { rollout: Some(Step::Approve { pod: "demo-1".to_owned() }), ..done() };
        expect(
            Some("Idle"),
            old(),
            approve,
            &[("Progressing", "False AwaitingApproval"), ("Ready", "False Progressing")],
        );
    }

    #[test]
    fn errors_that_need_the_user_set_stalled() {
        let servers = || vec![server(0, "new"), server(1, "new")];
        let wrong = Outcome { error: Some(Error::Config("colour".to_owned())), ..Outcome::default() };
        expect(
            None,
            servers(),
            wrong,
            &[
                ("Stalled", "True InvalidSpec"),
                ("Reconciled", "False InvalidSpec"),
                ("ConfigApplied", "False RenderFailed"),
                ("Ready", "False Failed"),
                ("Available", "True ServersReady"),
            ],
        );
        let step = Step::Stalled { pod: "demo-1".to_owned(), problem: "ErrImagePull".to_owned() };
        let broken = Outcome { rollout: Some(step), ..done() };
        expect(
            None,
            servers(),
            broken,
            &[("Stalled", "True RolloutStalled"), ("Progressing", "False RolloutStalled")],
        );
        let transient = Outcome { error: Some(Error::Certificate("x".to_owned())), ..Outcome::default() };
        expect(None, servers(), transient, &[("Stalled", "False Progressing"), ("Ready", "False Degraded")]);
    }
}
