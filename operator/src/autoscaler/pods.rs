//! The pods of a target that cannot work, and why. They count neither as busy nor as idle, and raise no demand.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::ListParams;
use kube::{Api, Client};

use super::decide::{Cause, Decision};
use super::listing::Listing;
use super::plan::Limits;
use super::target::Target;
use crate::events::last_seen;
use crate::sources::estimator::Size;

/// Selects the pods that have not ended. Evicted ones stay listed until they are deleted, but their controller ignores
/// them.
pub const NOT_ENDED: &str = "status.phase!=Failed,status.phase!=Succeeded";
/// A container that has restarted repeatedly counts as crashing until it has run for this long.
const RECOVERY: SignedDuration = SignedDuration::from_secs(10);
/// How long a listing of events is shared. The API server reads all events of the namespace for it.
const REFUSALS_AGE_MAX: Duration = Duration::from_secs(2);

/// The latest errors in creating the pods of a namespace, by the name of their workload.
pub type Refusals = Listing<HashMap<String, String>>;

/// The pods that a target wants and that cannot work.
#[derive(Clone, Debug, Default)]
pub struct Shortfall {
    /// Those that are Pending or not ready, without crashing.
    pub starting: i32,
    /// Those with a container that keeps exiting.
    pub crashing: i32,
    /// The number that Kubernetes refuses to create, and its error.
    pub refused: Option<(i32, String)>,
}

impl Shortfall {
    /// Reads the pods from the API server's cache. Finds no shortfall if they cannot be listed.
    pub async fn read(
        client: &Client,
        (namespace, name): (&str, &str),
        target: &Target,
        refusals: &Refusals,
        now: Timestamp,
    ) -> Self {
        let Some(selector) = target.selector.as_deref().filter(|own| !own.is_empty() && target.wanted > 0)
        else {
            return Self::default();
        };
        let parameters = ListParams::default().labels(selector).fields(NOT_ENDED).match_any();
        let pods = Api::<Pod>::namespaced(client.clone(), namespace).list(&parameters).await;
        let Ok(mut pods) = pods.inspect_err(|error| tracing::warn!(%error, name, "cannot list the workers"))
        else {
            return Self::default();
        };
        pods.items.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        let count = |has: &dyn Fn(&Pod) -> bool| pods.iter().filter(|pod| has(pod)).count() as i32;
        let missing = target.wanted - count(&|_| true);
        let refusal = if missing > 0 { refusal(client, (namespace, name), refusals).await } else { None };
        Self {
            starting: count(&|pod| !is_ready(pod) && !is_crashing(pod, now)),
            crashing: count(&|pod| is_crashing(pod, now)),
            refused: refusal.map(|error| (missing, error)),
        }
    }

    /// The target's size without these pods.
    #[must_use]
    pub fn size(&self, target: &Target) -> Size {
        let started = (target.present - self.starting - self.crashing).clamp(0, target.wanted);
        Size { wanted: target.wanted, started }
    }

    /// Adds no replicas beyond the minimum while they would not run either. While most pods crash, the readings say little
    /// about the load, so none are removed as long as there is work.
    #[must_use]
    pub fn restrict(&self, decision: Decision, target: &Target, limits: Limits) -> Decision {
        let most_crash = self.crashing > self.size(target).started;
        let held = target.wanted.max(limits.min).min(limits.max);
        let desired = match decision.reason {
            Cause::Paused => decision.desired,
            _ if most_crash && decision.active => held,
            _ if most_crash || self.refused.is_some() => decision.desired.min(held),
            _ => decision.desired,
        };
        Decision { desired, ..decision }
    }

    /// The word for the `LIMIT` column and the text for `MESSAGE`, if pods crash or are refused.
    #[must_use]
    pub fn fault(&self) -> Option<(&'static str, String)> {
        Some(match (self.crashing, &self.refused) {
            (0, None) => return None,
            (0, Some((1, error))) => ("RefusedPods", format!("1 pod cannot be created: {error}")),
            (0, Some((pods, error))) => ("RefusedPods", format!("{pods} pods cannot be created: {error}")),
            (1, _) => ("CrashingPods", "1 pod is crashing: see its log".to_owned()),
            (pods, _) => ("CrashingPods", format!("{pods} pods are crashing: see their logs")),
        })
    }
}

/// Whether the pod has the condition `Ready`.
pub(super) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn is_crashing(pod: &Pod, now: Timestamp) -> bool {
    let Some(status) = &pod.status else { return false };
    let has_crashed = |container: &ContainerStatus| {
        let state = container.state.clone().unwrap_or_default();
        match (state.running, state.terminated) {
            (Some(running), _) => {
                container.restart_count > 1
                    && running.started_at.is_some_and(|at| now.duration_since(at.0) < RECOVERY)
            }
            // A finished init container is ready.
            (_, Some(_)) => !container.ready,
            _ => container.last_state.as_ref().is_some_and(|last| last.terminated.is_some()),
        }
    };
    status.container_statuses.iter().chain(&status.init_container_statuses).flatten().any(has_crashed)
}

/// The latest error of the target's controller in creating a pod.
async fn refusal(client: &Client, (namespace, name): (&str, &str), shared: &Refusals) -> Option<String> {
    let Ok(errors) = shared.get::<Infallible>(REFUSALS_AGE_MAX, refusals(client, namespace).map(Ok)).await;
    errors.get(name).cloned()
}

/// Finds none if the events cannot be listed.
async fn refusals(client: &Client, namespace: &str) -> HashMap<String, String> {
    let failures = ListParams::default().fields("reason=FailedCreate");
    let events = Api::<Event>::namespaced(client.clone(), namespace).list(&failures).await;
    let events = events.inspect_err(|error| tracing::debug!(%error, namespace, "cannot list events"));
    let (mut events, mut errors) = (events.map(|list| list.items).unwrap_or_default(), HashMap::new());
    events.sort_by_key(last_seen);
    for Event { regarding, note, .. } in events {
        let (Some(object), Some(note)) = (regarding, note) else { continue };
        let name = object.name.unwrap_or_default();
        // A Deployment's are in the events of its ReplicaSets, whose names add a hash to its own.
        let deployment = name.rsplit_once('-').filter(|_| object.kind.as_deref() == Some("ReplicaSet"));
        errors.extend(deployment.map(|(deployment, _)| (deployment.to_owned(), note.clone())));
        errors.insert(name, note);
    }
    errors
}
