//! Keeps resources from warning while their NatsCluster stops servers on purpose.
//!
//! Their conditions stay false, with a reason that has no event. If the outage outlasts the operation, the reason changes
//! and the warning follows.

use crd::NatsCluster;
use crd::conditions::{self, ConditionType, Finding, Reason};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::index::ObjectKey;
use super::state::State;

/// How long after an operation connections may still be recovering from it.
const SETTLE_TIME: SignedDuration = SignedDuration::from_secs(10);

/// Changes the reasons of an outage that an operation explains. The reconcile that found it began at `started`.
pub(super) async fn excuse(state: &State, key: &ObjectKey, findings: &mut [Finding], started: Timestamp) {
    let (is_failed, is_degraded) = (findings.iter().any(is_failure), findings.iter().any(is_degradation));
    if !is_failed && !is_degraded {
        return;
    }
    let Some(cluster) = state.cluster_of(key).await else { return };
    let (reason, activity) = if cluster.spec.hibernate {
        (Reason::Hibernating, "hibernating")
    } else if is_in_progress(&cluster) || has_just_ended(&cluster, started) {
        (Reason::ClusterNotReady, "starting or stopping servers")
    } else {
        return;
    };
    for finding in findings {
        if is_degradation(finding) {
            finding.reason = Reason::CatchingUp;
        } else if is_failure(finding) || (is_failed && finding.reason == Reason::Errored) {
            finding.reason = reason;
            finding.message.insert_str(0, &format!("the NatsCluster is {activity}: "));
        }
    }
}

/// Whether the cluster is being created, rolled, scaled or woken, and is not stuck.
pub(super) fn is_in_progress(cluster: &NatsCluster) -> bool {
    let Some(all) = cluster.status.as_ref().map(|status| &status.conditions) else { return true };
    let is_stalled = conditions::find(all, ConditionType::Stalled).is_some_and(|it| it.status == "True");
    let is_waking = conditions::reason(all, ConditionType::Ready) == Some(Reason::Hibernating);
    let is_changing = matches!(
        conditions::reason(all, ConditionType::Progressing),
        Some(Reason::Creating | Reason::RollingUpdate | Reason::ScalingUp | Reason::ScalingDown)
    );
    (is_waking || is_changing) && !is_stalled
}

fn has_just_ended(cluster: &NatsCluster, started: Timestamp) -> bool {
    let progressing =
        cluster.status.as_ref().and_then(|it| conditions::find(&it.conditions, ConditionType::Progressing));
    progressing.is_some_and(|it| {
        it.reason == Reason::Idle.as_str() && started.duration_since(it.last_transition_time.0) < SETTLE_TIME
    })
}

fn is_failure(finding: &Finding) -> bool {
    finding.type_ == ConditionType::Reconciled
        && matches!(finding.reason, Reason::Unreachable | Reason::Timeout | Reason::NatsError)
}

fn is_degradation(finding: &Finding) -> bool {
    matches!(finding.reason, Reason::NoLeader | Reason::ReplicasLagging)
}
