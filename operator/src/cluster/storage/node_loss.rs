//! Decides what happens to a local volume whose Node has been deleted. Pure.
//!
//! The node could still return with its disk, so the volume is given up only if nothing depends on it.

use crd::conditions::{ConditionType, Finding, Reason, finding};
use crd::nats_cluster::status::Volume;
use k8s_openapi::jiff::Timestamp;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::{Health, NAMES_MAX};
use crate::live::pvc::Pvc;
use crate::live::server::Server;

/// A server that cannot start, because its volume is on a node that no longer exists.
pub struct NodeLoss<'a> {
    /// The server, whose pod is pending.
    pub server: &'a Server,
    /// Its PVC.
    pub claim: &'a Pvc,
    /// What to do.
    pub verdict: Verdict,
}

/// The next step for such a volume.
pub enum Verdict {
    /// `storage.replaceAfterNodeLoss` has passed.
    Replace,
    /// It has not.
    Wait,
    /// A person has to decide, and may have to weigh this risk.
    Ask(Option<String>),
}

/// The first server that has lost its node.
#[must_use]
pub fn find<'a>(observed: &'a Observed<'_>) -> Option<NodeLoss<'a>> {
    let live = &observed.live;
    let (claim, since) =
        live.claims.iter().find_map(|claim| Some((claim, missing_since(observed, claim)?)))?;
    let server = live.servers.iter().find(|server| Some(server.ordinal) == claim.ordinal())?;
    let risk = risk(&server.name, recorded(observed, claim), &live.servers, observed.raft.as_ref());
    let delay = observed.cluster.spec.storage.replace_after_node_loss.as_ref().and_then(|it| it.parse().ok());
    let verdict = match delay.filter(|_| risk.is_none()) {
        Some(delay) if since.checked_add(delay).is_ok_and(|due| due <= observed.now) => Verdict::Replace,
        Some(_) => Verdict::Wait,
        None => Verdict::Ask(risk),
    };
    Some(NodeLoss { server, claim, verdict })
}

/// Since when every reconcile has missed the PVC's node.
#[must_use]
pub fn missing_since(observed: &Observed<'_>, claim: &Pvc) -> Option<Timestamp> {
    claim.missing_node.as_ref()?;
    Some(
        recorded(observed, claim)
            .and_then(|it| it.node_missing_since.as_ref())
            .map_or(observed.now, |time| time.0),
    )
}

fn recorded<'a>(observed: &Observed<'a>, claim: &Pvc) -> Option<&'a Volume> {
    observed.cluster.status.as_ref()?.volumes.iter().find(|volume| volume.claim == claim.name)
}

/// Why the volume of the server `lost` may have the only copy of a message. Missing information is a risk.
#[must_use]
pub fn risk(
    lost: &str,
    volume: Option<&Volume>,
    servers: &[Server],
    health: Option<&Health>,
) -> Option<String> {
    let Some(health) = health else { return Some("it has the only copy of every stream".to_owned()) };
    let others = || servers.iter().filter(|server| server.name != lost);
    let stopped =
        others().filter_map(|server| server.faults()?.leaderless.as_ref()).find(|it| !it.is_empty());
    if let Some(streams) = stopped {
        return Some(format!(
            "these streams have no majority without it: {}",
            streams[..streams.len().min(NAMES_MAX)].join(", ")
        ));
    }
    if let Some(obstacle) = health.obstacle(Some(lost)).or_else(|| health.wipe_obstacle()) {
        return Some(format!("the cluster is also waiting for {obstacle}"));
    }
    // Only a server that counts it as offline lists the streams that depend on it.
    let is_witness = |server: &Server| {
        server.faults().is_some_and(|faults| faults.leaderless.is_some())
            && server.meta().is_some_and(|meta| meta.replicas.iter().any(|it| it.name == lost && it.offline))
    };
    if !others().any(is_witness) {
        return Some(format!("{lost} may still be running"));
    }
    volume.is_some_and(|it| it.has_set_aside_copies).then(|| "it has copies that were set aside".to_owned())
}

/// `Stalled`, unless the operator will replace the volume itself.
#[must_use]
pub fn stalled(observed: &Observed<'_>) -> Option<Finding> {
    let NodeLoss { server, claim, verdict: Verdict::Ask(risk) } = find(observed)? else { return None };
    let stake = risk.map_or_else(
        || "All its streams have a current majority on other servers".to_owned(),
        |risk| format!("Giving it up can lose acknowledged messages, because {risk}"),
    );
    // The StatefulSet controller does not watch PVCs, so only the deletion of the pod makes it create a new one at once.
    let message = format!(
        "the volume of {} is on node {}, which no longer exists. {stake}. Bring the node back, or continue with an \
         empty volume: kubectl -n {} delete pvc/{} pod/{}",
        server.pod,
        claim.missing_node.as_ref()?,
        observed.identity.namespace,
        claim.name,
        server.pod
    );
    Some(finding(ConditionType::Stalled, true, Reason::NodeLost, message))
}
