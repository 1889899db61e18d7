//! The conditions that depend on the pods. Pure.

use crd::annotation;
use crd::conditions::{ConditionType, Finding, Reason, finding};

use super::plan::Step;
use crate::cluster::observed::Observed;
use crate::cluster::observed::health::State;
use crate::live::pvc;
use crate::live::server::{Server, count};

/// `Stalled`, if a new pod does not start.
#[must_use]
pub fn stalled(step: Option<&Step>) -> Option<Finding> {
    let Step::Stalled { pod, problem } = step? else { return None };
    let message = format!("{pod} does not become ready: {problem}; the other servers are left unchanged");
    Some(finding(ConditionType::Stalled, true, Reason::RolloutStalled, message))
}

/// `Stalled`, if a pod outlives its grace period. Kubernetes does not replace it before its kubelet answers.
#[must_use]
pub fn unresponsive_node(observed: &Observed<'_>) -> Option<Finding> {
    let server = observed
        .live
        .servers
        .iter()
        .find(|it| it.stop_deadline.is_some_and(|time| observed.is_overdue(time)))?;
    let (pod, node) = (&server.pod, server.node.as_ref()?);
    let message = format!(
        "{pod} is still terminating after its grace period, because node {node} has not confirmed its end: bring the \
         node back or, only if it is shut down, run: kubectl taint node {node} \
         node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
    );
    Some(finding(ConditionType::Stalled, true, Reason::NodeUnresponsive, message))
}

/// `Progressing`, unless another area has something to report.
#[must_use]
pub fn progressing(observed: &Observed<'_>, step: Option<&Step>, revision: Option<&String>) -> Finding {
    let ready = count(&observed.live.servers, Server::is_ready);
    let servers = format!("{ready} of {} servers are ready", observed.cluster.desired_replicas());
    let (status, reason, message) = match step {
        Some(Step::Stalled { pod, problem }) => {
            (false, Reason::RolloutStalled, format!("{pod} does not become ready: {problem}"))
        }
        Some(Step::Approve { pod }) => {
            let message =
                format!("set the annotation {}: {pod} to replace the next pod", annotation::FORCE_ROLLOUT);
            (false, Reason::AwaitingApproval, message)
        }
        Some(Step::Restart { pod, .. }) => (true, Reason::RollingUpdate, format!("replacing {pod}")),
        Some(Step::Wait { waiting_for }) if let Some(operation) = operation(observed, revision) => {
            (true, operation, format!("waiting for {waiting_for}; {servers}"))
        }
        Some(Step::Wait { .. } | Step::Done) | None => {
            (false, Reason::Idle, format!("{servers}, no operation is in progress"))
        }
    };
    finding(ConditionType::Progressing, status, reason, message)
}

/// The operation that a wait for a pod belongs to. It lasts until the last pod is ready.
fn operation(observed: &Observed<'_>, revision: Option<&String>) -> Option<Reason> {
    let (live, desired) = (&observed.live, observed.cluster.desired_replicas());
    if revision.is_some_and(|revision| live.servers.iter().any(|server| server.revision != *revision)) {
        return Some(Reason::RollingUpdate);
    }
    Some(match observed.previous(ConditionType::Progressing) {
        Some(Reason::RollingUpdate | Reason::RolloutStalled) => Reason::RollingUpdate,
        None | Some(Reason::Creating) => Reason::Creating,
        Some(Reason::ScalingDown) if count(&live.servers, |_| true) >= desired => Reason::ScalingDown,
        Some(Reason::ScalingUp) => Reason::ScalingUp,
        Some(_) if live.size() < desired => Reason::ScalingUp,
        Some(_) if observed.raft.as_ref().is_some_and(|it| it.state == State::CatchingUp) => return None,
        Some(_) => Reason::Recovering,
    })
}

/// `Available`.
#[must_use]
pub fn available(observed: &Observed<'_>) -> Finding {
    let ready = count(&observed.live.servers, Server::is_ready);
    let message = format!("{ready} of {} servers are ready", observed.cluster.desired_replicas());
    if ready == 0 {
        return finding(ConditionType::Available, false, Reason::NoServers, message);
    }
    finding(ConditionType::Available, true, Reason::ServersReady, message)
}

/// Why a pod has not started, as one word and as a message.
#[must_use]
pub fn pending_cause(observed: &Observed<'_>) -> Option<(Reason, String)> {
    // The storage area reports this cause, with its remedy.
    if observed.live.claims.iter().any(|claim| claim.missing_node.is_some()) {
        return None;
    }
    if let Some(rejection) = &observed.rejection {
        return Some((Reason::FailedCreate, rejection.clone()));
    }
    observed.live.servers.iter().filter(|server| !server.is_ready() && !server.stopping).find_map(|server| {
        let claim = observed
            .live
            .claims
            .iter()
            .find(|claim| claim.ordinal() == Some(server.ordinal) && claim.phase != pvc::State::Bound);
        let volume = claim.map(|claim| {
            let class = claim.class.as_deref().unwrap_or("none");
            format!("PVC {} is {} (storage class: {class})", claim.name, claim.state().as_str())
        });
        let pod = server
            .unschedulable
            .as_ref()
            .map(|text| format!("pod {} cannot be scheduled: {text}", server.pod));
        match (pod, volume) {
            (Some(pod), Some(volume)) => Some((Reason::Unschedulable, format!("{volume}; {pod}"))),
            (Some(pod), None) => Some((Reason::Unschedulable, pod)),
            (None, volume) => volume.map(|volume| (Reason::VolumePending, volume)),
        }
    })
}
