//! Kubernetes events. Publishing is best effort and never fails a reconcile.

use crd::conditions::Reason;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource};

use crate::context::Context;
use crate::error::describe;

/// The longest note that the API server accepts.
const NOTE_BYTES_MAX: usize = 1024;
/// Transient while linked clusters are created or restarted. Its note is part of a condition's message.
pub const LINK_DOWN: &str = "LinkDown";
/// The reasons that normal operations pass through. They deserve a warning only if they last.
const TRANSIENT: &[Reason] = &[
    // A node is drained, or a pod is deleted.
    Reason::QuorumAtRisk,
    Reason::GroupsLagging,
    Reason::MetaLeaderMissing,
    Reason::Unhealthy,
    Reason::NoLeader,
    Reason::ReplicasLagging,
    Reason::Unreachable,
    Reason::Timeout,
    Reason::NatsError,
    Reason::SourceStale,
    // Manifests are applied, renamed or deleted together, in any order.
    Reason::ClusterMissing,
    Reason::AccountMissing,
    Reason::AccountNotReady,
    Reason::LoginRefused,
    Reason::GrantMissing,
    Reason::ConfigMapMissing,
    Reason::SecretMissing,
    Reason::TargetMissing,
    Reason::SourceMissing,
    Reason::StreamNotFound,
    Reason::MirrorLagging,
    Reason::OwnedByOther,
    Reason::LikelyMistake,
];

/// Builds an event, truncating its note if necessary.
#[must_use]
pub fn event(type_: EventType, reason: impl AsRef<str>, action: impl AsRef<str>, mut note: String) -> Event {
    note.truncate(note.floor_char_boundary(NOTE_BYTES_MAX));
    let (reason, action) = (reason.as_ref().to_owned(), action.as_ref().to_owned());
    Event { type_, reason, note: Some(note), action, secondary: None }
}

/// Publishes an event on `object`, and logs a failure.
///
/// The recorder counts events with the same reason and reference as repetitions, and keeps only the first note. With the
/// resource version in the reference, an event is a repetition only while the object has not changed.
pub async fn publish(context: &Context, object: &impl Resource<DynamicType = ()>, event: &Event) {
    let resource_version = object.meta().resource_version.clone();
    let reference = ObjectReference { resource_version, ..object.object_ref(&()) };
    publish_as(context, &context.recorder, &reference, event).await;
}

/// The same through another recorder. A transient reason gets a Normal event, and its warning if it lasts.
/// A restart of the operator in between drops that warning.
pub async fn publish_as(context: &Context, recorder: &Recorder, object: &ObjectReference, event: &Event) {
    let delay = context.settings.warning_delay;
    let is_transient =
        event.reason == LINK_DOWN || TRANSIENT.iter().any(|reason| reason.as_str() == event.reason);
    if event.type_ == EventType::Normal || !is_transient || delay.is_zero() {
        return send(recorder, object, event).await;
    }
    let mut event =
        self::event(EventType::Normal, &event.reason, &event.action, event.note.clone().unwrap_or_default());
    let began = Timestamp::now();
    send(recorder, object, &event).await;
    let (client, recorder, object) = (context.client.clone(), recorder.clone(), object.clone());
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        let has_lasted = |it: &Condition| {
            let is_same = it.reason == event.reason
                || event.reason == LINK_DOWN
                    && event.note.as_ref().is_some_and(|note| it.message.contains(note));
            is_same && it.last_transition_time.0 <= began
        };
        if conditions(client, &object).await.is_none_or(|all| all.iter().any(has_lasted)) {
            event.type_ = EventType::Warning;
            send(&recorder, &object, &event).await;
        }
    });
}

async fn send(recorder: &Recorder, object: &ObjectReference, event: &Event) {
    if let Err(error) = recorder.publish(event, object).await {
        tracing::warn!(error = describe(&error), reason = event.reason, "failed to publish an event");
    }
}

/// The current conditions of an object, of which a deleted one has none; `None` if they cannot be read.
async fn conditions(client: Client, object: &ObjectReference) -> Option<Vec<Condition>> {
    let (group, version) = object.api_version.as_ref()?.split_once('/')?;
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, object.kind.as_ref()?));
    let api = Api::<DynamicObject>::namespaced_with(client, object.namespace.as_ref()?, &kind);
    match api.get_opt(object.name.as_ref()?).await.ok()?.filter(|found| found.metadata.uid == object.uid) {
        Some(found) => serde_json::from_value(found.data["status"]["conditions"].clone()).ok(),
        None => Some(Vec::new()),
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

/// When an event last occurred.
pub(crate) fn last_seen(event: &k8s_openapi::api::events::v1::Event) -> Option<Timestamp> {
    let series = event.series.as_ref().map(|series| series.last_observed_time.0);
    let first = event.event_time.as_ref().map(|time| time.0);
    series.or(first).max(event.deprecated_last_timestamp.as_ref().map(|time| time.0))
}
