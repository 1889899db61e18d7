//! Kubernetes events. Publishing is best effort and never fails a reconcile.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::runtime::events::{Event, EventType};

use crate::context::Context;
use crate::error::describe;

/// The longest note that the API server accepts.
const NOTE_BYTES_MAX: usize = 1024;

/// Builds an event, truncating its note if necessary.
#[must_use]
pub fn event(type_: EventType, reason: impl AsRef<str>, action: impl AsRef<str>, mut note: String) -> Event {
    note.truncate(note.floor_char_boundary(NOTE_BYTES_MAX));
    let (reason, action) = (reason.as_ref().to_owned(), action.as_ref().to_owned());
    Event { type_, reason, note: Some(note), action, secondary: None }
}

/// Publishes an event on `object`, and logs a failure.
pub async fn publish(context: &Context, object: &impl Resource<DynamicType = ()>, event: &Event) {
    if let Err(error) = context.recorder.publish(event, &object.object_ref(&())).await {
        tracing::warn!(error = describe(&error), reason = event.reason, "failed to publish an event");
    }
}

/// Publishes an event on `owner` about one of its pods. Naming the pod keeps events about different pods from being
/// merged.
pub async fn publish_for_pod(
    context: &Context,
    owner: &impl Resource<DynamicType = ()>,
    pod: &str,
    (type_, reason): (EventType, &str),
    note: String,
) {
    let secondary = Some(ObjectReference {
        kind: Some("Pod".to_owned()),
        api_version: Some("v1".to_owned()),
        namespace: owner.meta().namespace.clone(),
        name: Some(pod.to_owned()),
        ..ObjectReference::default()
    });
    publish(context, owner, &Event { secondary, ..event(type_, reason, "Rollout", note) }).await;
}
