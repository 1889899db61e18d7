//! The PodDisruptionBudgets, which allow evictions only while the cluster can spare a server.
//!
//! A pod is ready before it has its data, and platforms reject `maxUnavailable: 0`. So a replicated cluster has two
//! budgets of one pod each: for the pods that the operator has labelled, and for the others. Kubernetes expects as many
//! pods in each as the StatefulSet has, so neither allows an eviction while the pods are divided between them. A new pod
//! has no label, which stops evictions even while the operator is down.

use crd::CAUGHT_UP_LABEL;
use crd::nats_cluster::pod::DisruptionMode;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde_json::json;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::State;
use crate::cluster::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::live::server::{Server, count};
use crate::objects::policies;

/// A budget's status goes stale when a pod stops matching its selector. Changing this annotation triggers a recount.
const RECOUNT_AT: &str = "myelin.dev/recount-at";

/// The budgets that should exist.
pub struct Plan {
    main: Option<Box<PodDisruptionBudget>>,
    catching_up: Option<Box<PodDisruptionBudget>>,
    /// The ordinal of the one pod that stays without the label, to stop evictions.
    unlabelled: Option<i32>,
}

/// The budgets for a cluster of `size` servers.
#[must_use]
pub fn plan(observed: &Observed<'_>, size: i32, is_shrinking: bool) -> Plan {
    let Observed { cluster, identity, .. } = *observed;
    let (servers, revision) = (&observed.live.servers, observed.live.revision());
    let settled = count(servers, |server| server.is_ready() && revision.as_ref() == Some(&server.revision));
    let is_healthy = observed.raft.as_ref().is_none_or(|health| health.state == State::AllCurrent);
    let destroys_volume = servers.iter().any(|server| server.volume_deleted);
    let may_evict = !destroys_volume && !is_shrinking && settled == size && is_healthy;
    let is_split =
        size > 1 && observed.raft.is_some() && cluster.spec.disruption.mode == DisruptionMode::Managed;
    let limit = if destroys_volume && (!is_split || observed.live.size() <= 1) {
        0
    } else if may_evict && cluster.jetstream().is_none() {
        i32::MAX
    } else {
        // An unavailable pod uses this up. Two evictions would take the quorum of a stream with three replicas.
        1
    };
    let mut main = policies::disruption_budget(identity, cluster, limit).map(Box::new);
    let catching_up =
        main.as_mut().filter(|_| is_split).map(|main| Box::new(policies::split_off_new_pods(identity, main)));
    Plan { main, catching_up, unlabelled: (!may_evict).then(|| least_settled(observed, size)) }
}

/// Of the ordinals that scaling neither adds nor removes: one without a pod, else without the label, else with a fault.
fn least_settled(observed: &Observed<'_>, size: i32) -> i32 {
    let standing = |ordinal: &i32| {
        let server = observed.live.servers.iter().find(|it| it.ordinal == *ordinal && !it.stopping)?;
        let is_faulty = observed.raft.as_ref().is_some_and(|health| health.is_faulty(&server.name));
        Some((server.has_caught_up, server.is_ready() && !server.volume_deleted && !is_faulty))
    };
    (0..size.min(observed.live.size()).min(observed.cluster.spec.replicas)).min_by_key(standing).unwrap_or(0)
}

/// Labels the pods, and writes or deletes the budgets, in an order that leaves no pod without one.
///
/// # Errors
/// If a request fails.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    plan: &Plan,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    let (writer, identity, servers) = (&context.writer, observed.identity, &observed.live.servers);
    let is_in_main = |server: &Server| plan.unlabelled != Some(server.ordinal);
    for server in servers.iter().filter(|it| plan.catching_up.is_some() && !it.stopping) {
        if server.has_caught_up != is_in_main(server) {
            let label = (CAUGHT_UP_LABEL, is_in_main(server).then_some(true));
            let result = writer.label_pod(&identity.namespace, &server.pod, &server.uid, label).await;
            refusals.tolerate::<Pod, _>(&server.pod, result)?;
        }
    }
    for (budget, is_main) in [(&plan.catching_up, false), (&plan.main, true)] {
        let Some(budget) = budget else { continue };
        let Some(live) = refusals.apply(writer, &identity.namespace, budget.as_ref()).await? else {
            return Ok(());
        };
        let selected = count(servers, |server| is_in_main(server) == is_main);
        if plan.catching_up.is_some()
            && live.status.is_some_and(|it| it.current_healthy.unwrap_or(0) > selected)
        {
            let change = json!({ "metadata": { "annotations": { RECOUNT_AT: observed.now.to_string() } } });
            let name = budget.name_any();
            let result = writer.merge::<PodDisruptionBudget>(&identity.namespace, &name, &change).await;
            refusals.tolerate::<PodDisruptionBudget, _>(&name, result)?;
        }
    }
    for (budget, name) in [(&plan.catching_up, &identity.catch_up_budget()), (&plan.main, &identity.name)] {
        if budget.is_none() {
            refusals.delete::<PodDisruptionBudget>(writer, identity, name).await?;
        }
    }
    Ok(())
}
