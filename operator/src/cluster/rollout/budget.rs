//! The PodDisruptionBudget, which allows evictions only while the cluster can spare a server.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::State;
use crate::context::Context;
use crate::error::Error;
use crate::live::server::count;
use crate::objects::policies;

/// The budget for a cluster of `size` servers; `None` if it is turned off.
#[must_use]
pub fn plan(observed: &Observed<'_>, size: i32, is_shrinking: bool) -> Option<PodDisruptionBudget> {
    let (servers, revision) = (&observed.live.servers, observed.live.revision());
    let settled = count(servers, |server| server.is_ready() && revision.as_ref() == Some(&server.revision));
    let is_healthy = observed.raft.as_ref().is_none_or(|health| health.state == State::AllCurrent);
    let destroys_volume = servers.iter().any(|server| server.volume_deleted);
    // For a single server, a budget of zero would block node drains forever.
    let may_evict = !destroys_volume && (size <= 1 || (!is_shrinking && settled == size && is_healthy));
    policies::disruption_budget(observed.identity, observed.cluster, may_evict)
}

/// Writes or deletes the budget.
///
/// # Errors
/// If a request fails.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    budget: Option<&PodDisruptionBudget>,
) -> Result<(), Error> {
    let (writer, identity) = (&context.writer, observed.identity);
    match budget {
        Some(budget) => writer.apply(&identity.namespace, budget).await.map(drop),
        None => writer.delete::<PodDisruptionBudget>(identity, &identity.name).await,
    }
}
