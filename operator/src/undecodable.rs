//! Keeps a stored object that cannot be decoded from affecting the others of its kind.
//!
//! Changing a CRD does not revalidate stored objects, so one written under another schema can hold values that
//! this operator does not know. Such an object gets an error status and is otherwise left alone.

use std::sync::Arc;

use crd::conditions::{self, ConditionType, Reason, finding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject};
use kube::core::DeserializeGuard;
use kube::core::error_boundary::InvalidObject;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::context::Context;
use crate::error::{Error, with_deadline};
use crate::kubernetes::writer::Object;

/// Reconciles a decoded object, or reports why it could not be decoded.
pub async fn reconcile<K: Object, F: Future<Output = Result<Action, Error>>>(
    object: Arc<DeserializeGuard<K>>,
    context: Arc<Context>,
    decoded: impl FnOnce(Arc<K>) -> F,
) -> Result<Action, Error> {
    match &object.0 {
        Ok(object) => decoded(Arc::new(object.clone())).await,
        Err(invalid) => {
            with_deadline(Box::pin(report(&context, &ApiResource::erase::<K>(&()), invalid))).await
        }
    }
}

async fn report(context: &Context, resource: &ApiResource, invalid: &InvalidObject) -> Result<Action, Error> {
    let namespace = invalid.metadata.namespace.as_deref().ok_or(Error::Incomplete("namespace"))?;
    let name = invalid.metadata.name.as_deref().ok_or(Error::Incomplete("name"))?;
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), namespace, resource);
    let is_ours = |live: &DynamicObject| {
        context.settings.manages(live) && live.metadata.generation == invalid.metadata.generation
    };
    let Some(live) = api.get_opt(name).await?.filter(is_ours) else { return Ok(Action::await_change()) };
    let message = format!("the resource cannot be decoded: {:.500}; correct that value", invalid.error);
    let not_ready = if resource.group == crd::GROUP { Reason::Failed } else { Reason::Errored };
    let findings = [
        finding(ConditionType::Ready, false, not_ready, &message),
        finding(ConditionType::Reconciled, false, Reason::InvalidSpec, &message),
        finding(ConditionType::Stalled, true, Reason::InvalidSpec, &message),
    ];
    let old: Vec<Condition> =
        serde_json::from_value(live.data["status"]["conditions"].clone()).unwrap_or_default();
    let mut new = old.clone();
    let generation = live.metadata.generation.unwrap_or_default();
    conditions::merge(&mut new, &findings, generation, &Time(Timestamp::now()));
    if new != old {
        tracing::warn!(kind = resource.kind, namespace, name, "{message}");
        let change = json!({
            "metadata": { "resourceVersion": live.resource_version() },
            "status": { "observedGeneration": generation, "conditions": new },
        });
        context.writer.merge_status(&api, name, &change).await?;
    }
    Ok(Action::await_change())
}
