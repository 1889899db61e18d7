//! Keeps resources from warning while their NatsCluster stops servers on purpose.
//!
//! Their conditions stay false, with a reason that has no event. If the outage outlasts the operation, the reason changes
//! and the warning follows.

use crd::conditions::{ConditionType, Finding, Reason};
use k8s_openapi::jiff::Timestamp;

use super::index::ObjectKey;
use super::state::State;
use crate::connection::outage::PlannedOutage;

/// Changes the reasons of an outage that an operation explains. The reconcile that found it began at `started`.
pub(super) async fn excuse(state: &State, key: &ObjectKey, findings: &mut [Finding], started: Timestamp) {
    let (is_failed, is_degraded) = (findings.iter().any(is_failure), findings.iter().any(is_degradation));
    if !is_failed && !is_degraded {
        return;
    }
    let Some(cluster) = state.cluster_of(key).await else { return };
    let Some(outage) = PlannedOutage::of(&cluster, started) else { return };
    for finding in findings {
        if is_degradation(finding) {
            finding.reason = Reason::CatchingUp;
        } else if is_failure(finding) || (is_failed && finding.reason == Reason::Errored) {
            finding.reason = outage.reason();
            finding.message = outage.explain(&finding.message);
        }
    }
}

fn is_failure(finding: &Finding) -> bool {
    finding.type_ == ConditionType::Reconciled && PlannedOutage::can_cause(finding.reason)
}

fn is_degradation(finding: &Finding) -> bool {
    matches!(finding.reason, Reason::NoLeader | Reason::ReplicasLagging)
}
