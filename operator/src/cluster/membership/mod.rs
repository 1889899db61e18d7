//! The size of the cluster and the members of its meta group.

pub mod capacity;
pub mod changes;
pub mod conditions;
pub mod faults;
pub mod outage;
mod requests;
pub mod scale;
mod spread;
#[cfg(test)]
mod tests;
pub mod upgrade;

use changes::Change;
use scale::Scale;

use super::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::live::pvc::Pvc;

/// The next step towards the desired size.
pub struct Plan {
    /// The number of servers that is safe now.
    pub size: i32,
    /// The membership change that leads further.
    pub change: Option<Change>,
}

/// What a reconcile did about the cluster's size.
#[derive(Default)]
pub struct Outcome {
    /// The pending change of JetStream membership.
    pub change: Option<Change>,
    /// The pod that is being scaled away.
    pub leaving: Option<String>,
    /// The error of a membership or rescue request.
    pub request_error: Option<String>,
}

/// Plans the next step.
#[must_use]
pub fn plan(observed: &Observed<'_>) -> Plan {
    let (wanted, live) = (observed.cluster.desired_replicas(), &observed.live);
    let Some(health) = &observed.raft else { return Plan { size: wanted, change: None } };
    let (size, change) = changes::next(&changes::Input {
        wanted,
        current: live.size(),
        volumes: live.claims.iter().filter_map(Pvc::ordinal).max().map_or(0, |highest| highest + 1),
        servers: &live.servers,
        health,
        unique_tag: observed.cluster.jetstream().and_then(|jetstream| jetstream.effective_unique_tag()),
    });
    Plan { size, change }
}

impl Plan {
    /// The number of servers that the configuration has routes to.
    #[must_use]
    pub fn routed_servers(&self, observed: &Observed<'_>) -> i32 {
        // A founding server must not wait for routes to pods that will only be created once it has founded.
        let is_founding = self.change == Some(Change::Bootstrap);
        let planned = if is_founding { self.size } else { observed.cluster.spec.replicas.max(self.size) };
        scale::known_servers(planned, observed.live.replicas(), &observed.live.servers)
    }

    /// Keeps a lone server alone until it runs the configuration `hash`, which pins the cluster id. Before that, a new
    /// pod on the same node could mount the kubelet's cached, unpinned configuration.
    #[must_use]
    pub fn once_pinned(self, observed: &Observed<'_>, hash: &str) -> Self {
        let is_pinned = observed.live.servers.iter().any(|server| server.runs(hash));
        let is_alone = observed
            .raft
            .as_ref()
            .is_some_and(|health| health.meta.size <= 1 || health.is_shared && health.span <= 1);
        if is_alone && observed.live.size() == 1 && self.size > 1 && !is_pinned {
            return Self { size: 1, change: Some(Change::Bootstrap) };
        }
        self
    }

    /// The next size of the StatefulSet.
    #[must_use]
    pub fn scale(&self, observed: &Observed<'_>) -> Scale {
        scale::next(&observed.identity.name, self.size, observed.live.replicas(), &observed.live.servers)
    }

    /// Whether a server is being evacuated, removed or stopped.
    #[must_use]
    pub fn is_shrinking(&self, observed: &Observed<'_>) -> bool {
        self.scale(observed).leaving.is_some()
            || matches!(self.change, Some(Change::Evacuate { .. } | Change::StepDown(_) | Change::Remove(_)))
    }
}

/// Sends an authorized rescue and the planned change to the servers. A refusal is recorded in `outcome` and retried.
///
/// # Errors
/// If a test stopped the operator.
pub async fn apply(context: &Context, observed: &Observed<'_>, outcome: &mut Outcome) -> Result<(), Error> {
    requests::rescue(context, observed, outcome).await?;
    requests::give_up_deleted_volumes(context, observed).await?;
    requests::change_membership(context, observed, outcome).await
}
