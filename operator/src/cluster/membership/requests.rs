//! Sends membership changes and rescue requests to the servers.

use api::Time;
use api::jetstream::request::ServerRescue;
use crd::annotation;
use kube::runtime::events::EventType;
use serde_json::json;

use super::Outcome;
use super::changes::Change;
use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::live::pvc::Pvc;
use crate::nats::client::Target;
use crate::nats::system;

fn target(observed: &Observed<'_>, name: &str) -> Option<Target> {
    let access = observed.access().ok()??;
    access.target(observed.live.servers.iter().find(|server| server.name == name)?)
}

/// Sends the planned membership change to the meta leader. A refusal is shown in the status and retried.
pub(super) async fn change_membership(
    context: &Context,
    observed: &Observed<'_>,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let (subject, request) = match &outcome.change {
        // After a temporary evacuation, rebalancing fills the server again if the scale-down is cancelled.
        Some(Change::Evacuate { server, .. }) => {
            (system::EVACUATE, json!({ "peer": server, "temporary": true }))
        }
        Some(Change::StepDown(to)) => (system::STEP_DOWN, json!({ "placement": { "preferred": to } })),
        Some(Change::Remove(server)) => (system::REMOVE, json!({ "peer": server })),
        _ => return Ok(()),
    };
    // Any server forwards the request to a leader in another cluster.
    let target = observed.raft.as_ref().and_then(|health| {
        let others = health.survivors.iter().filter(|_| health.is_shared);
        health.meta.leader.iter().chain(others).find_map(|name| target(observed, name))
    });
    let Some(target) = target else { return Ok(()) };
    context.writer.checkpoint()?;
    if let Err(error) = system::administer(&target, subject, &request).await {
        tracing::warn!(cluster = observed.identity.name, subject, %error, "membership request failed");
        outcome.request_error = Some(format!("{subject} failed: {error}"));
        return Ok(());
    }
    let scaling = observed.cluster.status.as_ref().and_then(|status| status.scaling.as_ref());
    match &outcome.change {
        Some(Change::Evacuate { server, remaining })
            if scaling.is_none_or(|scaling| scaling.remaining_streams.is_none()) =>
        {
            let note = format!("moving {remaining} streams off {server}");
            events::publish_for_pod(
                context,
                observed.cluster,
                pod_of(observed, server),
                (EventType::Normal, "EvacuatingPeer"),
                note,
            )
            .await;
        }
        Some(Change::Remove(server)) => {
            let note = format!("removed {server} from the meta group");
            events::publish_for_pod(
                context,
                observed.cluster,
                pod_of(observed, server),
                (EventType::Normal, "PeerRemoved"),
                note,
            )
            .await;
        }
        _ => {}
    }
    Ok(())
}

fn pod_of<'a>(observed: &Observed<'_>, server: &'a str) -> &'a str {
    server.strip_prefix(&observed.cluster.spec.server_name_prefix).unwrap_or(server)
}

/// Lets unreplicated streams continue whose PVC was deleted. The meta leader refuses if the missing store has run since
/// the present PVC was created, because that volume may then only be unmounted.
pub(super) async fn give_up_deleted_volumes(context: &Context, observed: &Observed<'_>) -> Result<(), Error> {
    if observed.raft.as_ref().is_none_or(|health| health.meta.leader.is_none()) {
        return Ok(());
    }
    for server in &observed.live.servers {
        let has_leaderless =
            server.faults().and_then(|faults| faults.leaderless.as_ref()).is_some_and(|it| !it.is_empty());
        let claim = observed.live.claims.iter().find(|claim| claim.ordinal() == Some(server.ordinal));
        let Some((claim, created)) = claim.filter(|_| has_leaderless).and_then(|it| Some((it, it.created?)))
        else {
            continue;
        };
        let Some(target) = target(observed, &server.name) else { continue };
        // Only the status can tell that a restored snapshot is on a new PVC.
        let volume_created =
            (!is_replaced(observed, claim)).then(|| Time::from_unix_nanos(created.as_nanosecond()));
        let request = json!(ServerRescue { server: server.name.clone(), volume_created });
        context.writer.checkpoint()?;
        if let Err(error) = system::administer(&target, system::RESCUE_STORE, &request).await {
            // The condition `Stalled` names the streams that keep waiting.
            tracing::debug!(cluster = observed.identity.name, server.name, %error, "no store was given up");
        }
    }
    Ok(())
}

/// Whether the status records unreplicated streams on an earlier PVC of this name.
fn is_replaced(observed: &Observed<'_>, claim: &Pvc) -> bool {
    let mut volumes = observed.cluster.status.iter().flat_map(|status| &status.volumes);
    let record = volumes.find(|it| it.claim == claim.name).and_then(|it| it.unreplicated.as_ref());
    record.zip(claim.created).is_some_and(|(record, created)| record.claim_created.0 != created)
}

/// Lowers the meta group's quorum to the surviving servers, if the user authorized that for this outage.
pub(super) async fn rescue(
    context: &Context,
    observed: &Observed<'_>,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some((health, token)) =
        observed.raft.as_ref().zip(observed.cluster.annotation(annotation::UNSAFE_META_RESCUE))
    else {
        return Ok(());
    };
    let Some(survivor) = health.survivors.first().filter(|_| health.rescue_token().as_deref() == Some(token))
    else {
        return Ok(());
    };
    let Some(target) = target(observed, survivor) else { return Ok(()) };
    let quorum = health.rescue_quorum();
    context.writer.checkpoint()?;
    tracing::warn!(cluster = observed.identity.name, quorum, "requesting a meta group rescue");
    if let Err(error) = system::administer(&target, system::RESCUE, &json!({ "quorum_needed": quorum })).await
    {
        outcome.request_error = Some(format!("the rescue request failed: {error}"));
    }
    let note = format!("requested a meta group quorum of {quorum}, as the annotation authorizes");
    events::publish_for_pod(
        context,
        observed.cluster,
        pod_of(observed, survivor),
        (EventType::Warning, "MetaRescue"),
        note,
    )
    .await;
    Ok(())
}
