//! The conditions of accounts and users.

use crd::conditions::{self, ConditionType, Finding, Reason, Status, finding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::ResourceExt;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::events::{Event, EventType};
use serde_json::json;

use super::failure::Failure;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::kubernetes::renames;
use crate::kubernetes::writer::Object;
use crate::settings::Settings;

/// Sets `Ready` and `Stalled`. Returns the events for their transitions.
pub fn merge(
    settings: &Settings,
    object: &impl ResourceExt,
    conditions: &mut Vec<Condition>,
    failure: Option<&Failure>,
    now: Timestamp,
) -> Vec<Event> {
    let ready = match failure {
        None => finding(ConditionType::Ready, true, Reason::Ready, "the servers run this configuration"),
        Some(failure) => finding(ConditionType::Ready, false, failure.reason, &failure.message),
    };
    let stalled = match failure.filter(|failure| failure.is_stalled()) {
        None => finding(ConditionType::Stalled, false, Reason::Progressing, "reconciliation is not blocked"),
        Some(failure) => finding(ConditionType::Stalled, true, failure.reason, &failure.message),
    };
    let (mut findings, generation) = ([ready, stalled], object.meta().generation.unwrap_or_default());
    renames::defer_stall(settings, object, (conditions, &mut findings), now);
    let changed = conditions::merge(conditions, &findings, generation, &Time(now));
    let event = |finding: &Finding| {
        let type_ =
            if finding.type_ == ConditionType::Ready { EventType::Normal } else { EventType::Warning };
        events::event(type_, finding.reason, finding.type_, finding.message.clone())
    };
    changed.iter().filter(|finding| finding.status == Status::True).map(event).collect()
}

/// Reports a failure and leaves the rest of the status alone. Writes nothing if the object has changed since it
/// was read, because its cluster may have reported on it meanwhile.
///
/// # Errors
/// If the API server refuses.
pub async fn fail<K: Object>(
    context: &Context,
    object: &K,
    old: &[Condition],
    failure: &Failure,
) -> Result<(), Error> {
    let generation = object.meta().generation.unwrap_or_default();
    let mut conditions = old.to_vec();
    let events = merge(&context.settings, object, &mut conditions, Some(failure), Timestamp::now());
    if conditions == old {
        return Ok(());
    }
    let change = json!({
        "metadata": { "resourceVersion": object.resource_version() },
        "status": { "observedGeneration": generation, "conditions": conditions, "appliedHash": null },
    });
    let namespace = object.namespace().unwrap_or_default();
    let api: Api<DynamicObject> =
        Api::namespaced_with(context.client.clone(), &namespace, &ApiResource::erase::<K>(&()));
    context.writer.merge_status(&api, &object.name_any(), &change).await?;
    for event in &events {
        events::publish(context, object, event).await;
    }
    Ok(())
}

/// Logs an error that concerns one object, so that the others go on.
///
/// # Errors
/// If a test stopped the operator.
pub fn contain(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error @ Error::Stopped(_)) => return Err(error),
        Err(error) => tracing::warn!(%error, "failed to update a NatsAccount or NatsUser"),
        Ok(()) => {}
    }
    Ok(())
}
