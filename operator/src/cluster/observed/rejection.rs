//! Why the StatefulSet controller cannot create a pod: a ResourceQuota, Pod Security or an admission webhook.
//!
//! Kubernetes reports this only in events of the StatefulSet.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::error::describe;
use crate::events::last_seen;
use crate::live::server::Server;

const FAILED_CREATE: &str = "FailedCreate";
const SUCCESSFUL_CREATE: &str = "SuccessfulCreate";

/// The controller's error, if a pod is missing because of it. Events are best effort, so a failure to read them
/// does not fail the reconcile.
pub async fn cause(client: &Client, set: Option<&StatefulSet>, servers: &[Server]) -> Option<String> {
    let set = set?;
    let replicas = set.spec.replicas?;
    if (0..replicas).all(|ordinal| servers.iter().any(|server| server.ordinal == ordinal)) {
        return None;
    }
    let events: Api<Event> = Api::namespaced(client.clone(), &set.namespace()?);
    match events.list(&ListParams::default().fields(&format!("regarding.uid={}", set.uid()?))).await {
        Ok(events) => current_failure(&events.items, servers),
        Err(error) => {
            tracing::debug!(error = describe(&error), "cannot list the events of the StatefulSet");
            None
        }
    }
}

/// The latest failure, unless a pod was created after it. Pods count too, because the controller drops events when
/// it has recorded many.
fn current_failure(events: &[Event], servers: &[Server]) -> Option<String> {
    let with_reason = |reason| events.iter().filter(move |event| event.reason.as_deref() == Some(reason));
    let failure = with_reason(FAILED_CREATE).max_by_key(|event| last_seen(event))?;
    let pods = servers.iter().map(|server| server.created);
    let created = with_reason(SUCCESSFUL_CREATE).map(last_seen).chain(pods).max().flatten();
    failure.note.clone().filter(|_| last_seen(failure) >= created)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn only_the_latest_failure_counts_and_only_until_a_pod_is_created() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let event = |reason: &str, second| Event {
            reason: Some(reason.to_owned()),
            note: Some(format!("at {second}")),
            deprecated_last_timestamp: Some(Time(time(second))),
            ..Event::default()
        };
        let pod = |second| [Server { created: Some(time(second)), ..Server::default() }];
        let failures = [event(FAILED_CREATE, 20), event(FAILED_CREATE, 10), event(SUCCESSFUL_CREATE, 15)];
        assert_eq!(current_failure(&failures, &pod(20)).as_deref(), Some("at 20"));
        assert_eq!(current_failure(&failures, &pod(21)), None);
        assert_eq!(current_failure(&failures[1..], &[]), None);
        assert_eq!(current_failure(&[], &[]), None);
    }
}
