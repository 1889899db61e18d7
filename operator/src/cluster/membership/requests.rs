//! Observes a replicated JetStream cluster and carries out the decisions of [`super::raft`].

use crd::annotation;
use kube::runtime::events::EventType;
use serde_json::json;

use super::changes::{self, Change};
use crate::cluster::observed::health::{self, Health};
use crate::cluster::pass::{Outcome, Pass};
use crate::cluster::storage::expansion::Claim;
use crate::cluster::storage::recovery::{self, Recovery};
use crate::error::Error;
use crate::live::resources::{Access, Observed};
use crate::live::server::Server;
use crate::nats::client::Target;
use crate::nats::system;

/// Raft health; `None` without JetStream and for a cluster that is and stays a single server.
#[must_use]
pub fn assess(pass: &Pass<'_>, observed: &Observed) -> Option<Health> {
    let cluster = pass.cluster;
    cluster.jetstream()?;
    let prefix = format!("{}{}-", cluster.spec.server_name_prefix, pass.identity.name);
    let recorded = cluster.status.as_ref().and_then(|status| status.meta_group.clone()).unwrap_or_default();
    let replicas = observed.size();
    let has_peers = observed.servers.iter().filter_map(Server::meta).any(|meta| meta.cluster_size > 1)
        || (cluster.spec.is_linked() && recorded.size > 1);
    if !has_peers && cluster.spec.replicas.max(replicas).max(health::span(&prefix, &recorded.members)) <= 1 {
        return None;
    }
    // Ephemeral storage has no volume that could be restored, so it needs no confirmation.
    let may_reset = cluster.spec.storage.ephemeral.is_some()
        || cluster.annotation(annotation::RESET_JETSTREAM) == recorded.cluster_id.as_deref();
    let servers = &observed.servers;
    Some(Health::assess(&health::Input {
        prefix: &prefix,
        replicas,
        servers,
        recorded: &recorded,
        may_reset,
        linked_as: cluster.spec.is_linked().then(|| cluster.cluster_name()),
        foreign_leader: observed.foreign_leader.as_ref(),
        now: pass.now,
    }))
}

/// The size that is safe now, and the membership change that leads further.
#[must_use]
pub fn plan(pass: &Pass<'_>, observed: &Observed) -> (i32, Option<Change>) {
    let wanted = pass.cluster.desired_replicas();
    let Some(health) = &observed.raft else { return (wanted, None) };
    changes::next(&changes::Input {
        wanted,
        current: observed.size(),
        volumes: observed.claims.iter().filter_map(Claim::ordinal).max().map_or(0, |highest| highest + 1),
        servers: &observed.servers,
        health,
        unique_tag: pass.cluster.jetstream().and_then(|jetstream| jetstream.effective_unique_tag()),
    })
}

fn target(pass: &Pass<'_>, observed: &Observed, name: &str) -> Option<Target> {
    let access = Access::new(pass.identity, pass.cluster, observed).ok()??;
    access.target(observed.servers.iter().find(|server| server.name == name)?)
}

/// Sends the planned membership change to the meta leader. A refusal is shown in the status and retried.
pub async fn change_membership(
    pass: &Pass<'_>,
    observed: &Observed,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let (subject, request) = match &outcome.membership {
        Some(Change::Evacuate { server, .. }) => (system::EVACUATE, json!({ "peer": server })),
        Some(Change::StepDown(to)) => (system::STEP_DOWN, json!({ "placement": { "preferred": to } })),
        Some(Change::Remove(server)) => (system::REMOVE, json!({ "peer": server })),
        _ => return Ok(()),
    };
    // Any server forwards the request to a leader in another cluster.
    let target = observed.raft.as_ref().and_then(|health| {
        let others = health.survivors.iter().filter(|_| health.is_shared);
        health.meta.leader.iter().chain(others).find_map(|name| target(pass, observed, name))
    });
    let Some(target) = target else { return Ok(()) };
    pass.context.writer.checkpoint()?;
    if let Err(error) = system::administer(&target, subject, &request).await {
        tracing::warn!(cluster = pass.identity.name, subject, %error, "membership request failed");
        outcome.request_error = Some(format!("{subject} failed: {error}"));
        return Ok(());
    }
    let scaling = pass.cluster.status.as_ref().and_then(|status| status.scaling.as_ref());
    match &outcome.membership {
        Some(Change::Evacuate { server, remaining })
            if scaling.is_none_or(|scaling| scaling.remaining_streams.is_none()) =>
        {
            let note = format!("moving {remaining} streams off {server}");
            pass.pod_event(EventType::Normal, "EvacuatingPeer", pod_of(pass, server), note).await;
        }
        Some(Change::Remove(server)) => {
            let note = format!("removed {server} from the meta group");
            pass.pod_event(EventType::Normal, "PeerRemoved", pod_of(pass, server), note).await;
        }
        _ => {}
    }
    Ok(())
}

fn pod_of<'a>(pass: &Pass<'_>, server: &'a str) -> &'a str {
    server.strip_prefix(&pass.cluster.spec.server_name_prefix).unwrap_or(server)
}

/// Lowers the meta group's quorum to the surviving servers, if the user authorized that for this outage.
pub async fn rescue(pass: &Pass<'_>, observed: &Observed, outcome: &mut Outcome) -> Result<(), Error> {
    let Some((health, token)) =
        observed.raft.as_ref().zip(pass.cluster.annotation(annotation::UNSAFE_META_RESCUE))
    else {
        return Ok(());
    };
    let Some(survivor) = health.survivors.first().filter(|_| health.rescue_token().as_deref() == Some(token))
    else {
        return Ok(());
    };
    let Some(target) = target(pass, observed, survivor) else { return Ok(()) };
    let quorum = health.rescue_quorum();
    pass.context.writer.checkpoint()?;
    tracing::warn!(cluster = pass.identity.name, quorum, "requesting a meta group rescue");
    if let Err(error) = system::administer(&target, system::RESCUE, &json!({ "quorum_needed": quorum })).await
    {
        outcome.request_error = Some(format!("the rescue request failed: {error}"));
    }
    let note = format!("requested a meta group quorum of {quorum}, as the annotation authorizes");
    pass.pod_event(EventType::Warning, "MetaRescue", pod_of(pass, survivor), note).await;
    Ok(())
}

/// Replaces one unusable PVC along with its pod. Returns whether it did.
pub async fn recover_volume(
    pass: &Pass<'_>,
    observed: &Observed,
    outcome: &mut Outcome,
) -> Result<bool, Error> {
    // The new PVC comes from the StatefulSet's template, which must be up to date first.
    let Some(volume) = pass.volume().filter(|_| outcome.revision.is_some()) else { return Ok(false) };
    let class = volume.storage_class_name.as_deref();
    match recovery::next(&observed.servers, &observed.claims, class, observed.raft.as_ref()) {
        None => Ok(false),
        Some(Recovery::Wait(waiting_for)) => {
            outcome.recovering = Some(format!("waiting for {waiting_for}"));
            Ok(false)
        }
        Some(Recovery::Replace(Server { pod, uid, .. }, claim, reason)) => {
            let (writer, namespace) = (&pass.context.writer, &pass.identity.namespace);
            writer.delete_claim(namespace, &claim.name, &claim.version).await?;
            writer.delete_pod(namespace, pod, uid).await?;
            let note = format!("replacing PVC {} and pod {pod}: {reason}", claim.name);
            pass.pod_event(EventType::Warning, "VolumeReplaced", pod, note.clone()).await;
            outcome.recovering = Some(note);
            Ok(true)
        }
    }
}
