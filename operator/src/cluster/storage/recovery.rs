//! Recreates a pod with a new PVC when the old one cannot be used any more.

use crd::nats_cluster::jetstream::Volume;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::runtime::events::EventType;

use super::node_loss::{self, NodeLoss, Verdict};
use crate::cluster::observed::Observed;
use crate::cluster::observed::health::Health;
use crate::cluster::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::live::pvc::{self, Pvc};
use crate::live::server::Server;

/// The next step for a PVC that cannot be used any more.
#[derive(Debug)]
pub enum Recovery<'a> {
    /// Delete the PVC and the pod, for the given reason. The StatefulSet recreates both.
    Replace(&'a Server, &'a Pvc, &'static str),
    /// Replacement is not safe yet. The text completes "waiting for ...".
    Wait(String),
}

/// The next step, if a PVC has to be replaced.
#[must_use]
pub fn plan<'a>(observed: &'a Observed<'_>) -> Option<Recovery<'a>> {
    next(&observed.live.servers, &observed.live.claims, &observed.volume()?, observed.raft.as_ref())
        .or_else(|| after_node_loss(observed))
}

/// The next step for a volume whose node is gone.
fn after_node_loss<'a>(observed: &'a Observed<'_>) -> Option<Recovery<'a>> {
    let NodeLoss { server, claim, verdict } = node_loss::find(observed)?;
    match verdict {
        Verdict::Replace => Some(Recovery::Replace(server, claim, "its node no longer exists")),
        Verdict::Wait => Some(Recovery::Wait(format!(
            "node {} to return, until storage.replaceAfterNodeLoss has passed and PVC {} is replaced",
            claim.missing_node.as_ref()?,
            claim.name
        ))),
        Verdict::Ask(_) => None,
    }
}

/// Takes the step and returns its description for the status; `None` if it was refused.
///
/// # Errors
/// If a deletion fails.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    step: &Recovery<'_>,
    refusals: &mut Refusals,
) -> Result<Option<String>, Error> {
    match step {
        Recovery::Wait(waiting_for) => Ok(Some(format!("waiting for {waiting_for}"))),
        Recovery::Replace(Server { pod, uid, .. }, claim, reason) => {
            let (writer, namespace) = (&context.writer, &observed.identity.namespace);
            let result = writer.delete_claim(namespace, &claim.name, &claim.version).await;
            if refusals.tolerate::<PersistentVolumeClaim, _>(&claim.name, result)?.is_none()
                || refusals.tolerate::<Pod, _>(pod, writer.delete_pod(namespace, pod, uid).await)?.is_none()
            {
                return Ok(None);
            }
            let note = format!("replacing PVC {} and pod {pod}: {reason}", claim.name);
            let kind = (EventType::Warning, "VolumeReplaced");
            events::publish_for_pod(context, observed.cluster, pod, kind, note.clone()).await;
            Ok(Some(note))
        }
    }
}

/// Finds the next PVC to replace. `volume` is from the spec; `health` is `None` for a single
/// server, whose bound volume is never replaced because it holds the only copy.
#[must_use]
pub fn next<'a>(
    servers: &'a [Server],
    claims: &'a [Pvc],
    volume: &Volume,
    health: Option<&Health>,
) -> Option<Recovery<'a>> {
    let class = volume.storage_class_name.as_deref();
    let steps = servers.iter().filter(|server| !server.stopping).filter_map(|server| {
        let claim = claims.iter().find(|claim| claim.ordinal() == Some(server.ordinal))?;
        if claim.is_unbound() {
            let outdated = claim.requested_class.as_deref().map_or_else(
                || class.is_some() && claim.class.as_deref() != class,
                |requested| requested != class.unwrap_or_default(),
            );
            return (outdated || claim.is_oversized(volume)).then_some(Recovery::Replace(
                server,
                claim,
                "it never bound, and its storage class or size has changed",
            ));
        }
        let Some(health) = health.filter(|health| health.span > 1) else {
            return server.volume_deleted.then(|| {
                Recovery::Wait(format!(
                    "pod {} to be deleted: PVC {} is terminating and its data goes with the pod, so back up the \
                     streams first",
                    server.pod, claim.name
                ))
            });
        };
        bound(server, claim, health)
    });
    steps.min_by_key(|step| matches!(step, Recovery::Wait(_)))
}

fn bound<'a>(server: &'a Server, claim: &'a Pvc, health: &Health) -> Option<Recovery<'a>> {
    let is_gone = claim.phase == pvc::State::Lost && !server.is_ready();
    let reason = if claim.deleting {
        "it was deleted"
    } else if is_gone {
        "its PersistentVolume is gone"
    } else {
        return None;
    };
    let wait = |text: String| Some(Recovery::Wait(format!("{text} before PVC {} is replaced", claim.name)));
    // A volume that is gone needs only a meta leader: other servers may be unhealthy until it is replaced.
    // Removed servers do not wait for each other, since only a new volume lets them rejoin at once.
    let is_member = |name: &str| health.meta.members.iter().any(|member| member == name);
    let matters =
        |name: &str| !is_gone && name != server.name && (is_member(name) || is_member(&server.name));
    if let Some(obstacle) = health.obstacle_among(matters) {
        return wait(obstacle);
    }
    // A deleted PVC keeps its data until the pod is gone, so unreplicated streams can still be saved.
    if claim.phase != pvc::State::Lost && is_member(&server.name) {
        if let Some(obstacle) = health.wipe_obstacle() {
            return wait(obstacle);
        }
        let Some(groups) = server.jetstream().and_then(|jetstream| jetstream.groups.as_ref()) else {
            return wait(format!("pod {} to list its streams, or to be deleted,", server.pod));
        };
        if let Some(group) = groups.iter().find(|group| group.members.len() < 3) {
            return wait(format!(
                "stream {} to have 3 replicas, or pod {} to be deleted,",
                group.name, server.pod
            ));
        }
        if health.span < 3 {
            return wait("the cluster to have 3 servers".to_owned());
        }
    }
    Some(Recovery::Replace(server, claim, reason))
}
