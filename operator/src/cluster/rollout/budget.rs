//! The PodDisruptionBudgets, which allow evictions only while the cluster can spare a server.
//!
//! A pod is ready before it has its data, and a budget stays open while the operator is down. So the budget of a
//! replicated cluster counts only the pods that the operator has labelled. Kubernetes still expects as many as the
//! StatefulSet has, so the first eviction uses the budget up until the operator has checked the replacement.

use crd::nats_cluster::pod::DisruptionMode;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::State;
use crate::context::Context;
use crate::error::Error;
use crate::live::server::count;
use crate::objects::policies;

/// A budget's status goes stale when a pod stops matching its selector. Changing this annotation triggers a recount.
const CAUGHT_UP_PODS: &str = "myelin.dev/caught-up-pods";

/// The budgets that should exist.
pub struct Plan {
    main: Option<Box<PodDisruptionBudget>>,
    catching_up: Option<Box<PodDisruptionBudget>>,
    has_caught_up: bool,
}

/// The budgets for a cluster of `size` servers.
#[must_use]
pub fn plan(observed: &Observed<'_>, size: i32, is_shrinking: bool) -> Plan {
    let (servers, revision) = (&observed.live.servers, observed.live.revision());
    let settled = count(servers, |server| server.is_ready() && revision.as_ref() == Some(&server.revision));
    let is_healthy = observed.raft.as_ref().is_none_or(|health| health.state == State::AllCurrent);
    let destroys_volume = servers.iter().any(|server| server.volume_deleted);
    // For a single server, a budget of zero would block node drains forever.
    let may_evict = !destroys_volume && (size <= 1 || (!is_shrinking && settled == size && is_healthy));
    let mut main = policies::disruption_budget(observed.identity, observed.cluster, may_evict).map(Box::new);
    let is_split = size > 1
        && observed.raft.is_some()
        && observed.cluster.spec.disruption.mode == DisruptionMode::Managed;
    let catching_up = main.as_mut().filter(|_| is_split).map(|main| {
        let mut rest = Box::new(policies::split_off_new_pods(observed.identity, main));
        let left = servers.iter().filter(|server| may_evict || server.has_caught_up);
        let uids = Vec::from_iter(left.map(|server| server.uid.as_str())).join(",");
        rest.metadata.annotations.get_or_insert_default().insert(CAUGHT_UP_PODS.to_owned(), uids);
        rest
    });
    Plan { main, catching_up, has_caught_up: is_split && may_evict }
}

/// Labels the pods, and writes or deletes the budgets, in an order that leaves no pod without one.
///
/// # Errors
/// If a request fails.
pub async fn apply(context: &Context, observed: &Observed<'_>, plan: &Plan) -> Result<(), Error> {
    let (writer, identity) = (&context.writer, observed.identity);
    for server in observed.live.servers.iter().filter(|server| plan.has_caught_up && !server.has_caught_up) {
        writer.label_pod(&identity.namespace, &server.pod, &server.uid, (crd::CAUGHT_UP_LABEL, true)).await?;
    }
    for budget in plan.catching_up.iter().chain(&plan.main) {
        writer.apply(&identity.namespace, budget.as_ref()).await?;
    }
    for (budget, name) in [(&plan.catching_up, &identity.catch_up_budget()), (&plan.main, &identity.name)] {
        if budget.is_none() {
            writer.delete::<PodDisruptionBudget>(identity, name).await?;
        }
    }
    Ok(())
}
