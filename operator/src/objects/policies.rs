//! The PodDisruptionBudgets.

use crd::nats_cluster::pod::DisruptionMode;
use crd::{CAUGHT_UP_LABEL, NatsCluster};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::identity::Identity;

/// The PodDisruptionBudget, unless it is turned off. `may_evict` says whether the cluster can spare a server.
#[must_use]
pub fn disruption_budget(
    identity: &Identity,
    cluster: &NatsCluster,
    may_evict: bool,
) -> Option<PodDisruptionBudget> {
    let settings = &cluster.spec.disruption;
    let max_unavailable = match settings.mode {
        DisruptionMode::Off => return None,
        DisruptionMode::Static => settings.max_unavailable,
        // Two evictions at once would take the quorum of a stream with three replicas.
        DisruptionMode::Managed if may_evict && cluster.jetstream().is_some() => {
            settings.max_unavailable.min(1)
        }
        DisruptionMode::Managed if may_evict => settings.max_unavailable,
        DisruptionMode::Managed => 0,
    };
    Some(budget(identity, identity.name.clone(), max_unavailable))
}

/// Restricts `main` to the pods that have caught up, and returns a budget that protects all others. A pod must not
/// match two budgets.
#[must_use]
pub fn split_off_new_pods(identity: &Identity, main: &mut PodDisruptionBudget) -> PodDisruptionBudget {
    let mut rest = budget(identity, identity.catch_up_budget(), 0);
    for (budget, operator) in [(main, "Exists"), (&mut rest, "DoesNotExist")] {
        let (key, operator) = (CAUGHT_UP_LABEL.to_owned(), operator.to_owned());
        let selector = budget.spec.get_or_insert_default().selector.get_or_insert_default();
        selector.match_expressions = Some(vec![LabelSelectorRequirement { key, operator, values: None }]);
    }
    rest
}

fn budget(identity: &Identity, name: String, max_unavailable: i32) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata: identity.owned(name),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(max_unavailable)),
            selector: Some(LabelSelector {
                match_labels: Some(identity.selector()),
                ..LabelSelector::default()
            }),
            // A pod that never becomes ready must not block a drain.
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
