//! The results of one reconcile, by area, as far as it got.

use crd::nats_restore::Progress;

use super::rollout::plan::Step;
use super::{config, membership, rebalance, storage, tenancy, workload};
use crate::error::Error;

/// The input of the status, next to what was observed.
#[derive(Default)]
pub struct Outcome {
    /// The PVCs.
    pub storage: storage::Outcome,
    /// The configuration.
    pub config: config::Outcome,
    /// The size and the meta group.
    pub membership: membership::Outcome,
    /// Whether the servers rebalance.
    pub rebalance: Option<rebalance::Plan>,
    /// The StatefulSet.
    pub workload: workload::Outcome,
    /// The rollout step.
    pub rollout: Option<Step>,
    /// The accounts and users.
    pub tenancy: tenancy::Outcome,
    /// The progress of the bootstrap.
    pub bootstrap: Option<Progress>,
    /// Why a listener, a user or the backup keeps its earlier settings.
    pub held_back: Option<Error>,
    /// Why the reconcile ended early.
    pub error: Option<Error>,
}

impl Outcome {
    /// Whether the rollout cannot continue without the user.
    #[must_use]
    pub const fn is_rollout_blocked(&self) -> bool {
        matches!(self.rollout, Some(Step::Stalled { .. } | Step::Approve { .. }))
    }
}
