//! Finds out whether a replica's copy is wrong, and repairs unreadable messages.

mod comparison;
mod digest;
mod repair;

use multiraft::NodeId;

use super::condition::StoreCondition;
use super::local::Local;
use super::stage::Stage;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::peer::frame::Check;
use comparison::Comparison;
pub(in crate::machines::shard) use repair::serve_repair;

#[derive(Default)]
pub(in crate::machines::shard) struct Integrity {
    /// Only a leader compares.
    comparison: Comparison,
    pending_check: Option<Box<PendingCheck>>,
    /// Repair requests sent for the current damage.
    repair_attempts: u32,
}

/// A check whose index the replica has not applied yet.
struct PendingCheck {
    check: Check,
    leader: NodeId,
}

impl Integrity {
    /// The followers whose copy differs from this leader's.
    pub(super) fn differing_replicas(&self) -> &[ReplicaId] {
        self.comparison.differing()
    }

    pub(super) fn repair_attempts(&self) -> u32 {
        self.repair_attempts
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.repair_attempts > 0
    }

    /// Accepts the copy as it is, in a rescue.
    pub(super) fn write_off_damage(&mut self, local: &mut Local) {
        local.condition.enter(StoreCondition::Intact);
        local.stream.write_off_damage();
        self.repair_attempts = 0;
    }

    pub(super) fn stage_changed(&mut self, stage: Stage) {
        if !stage.applies() {
            self.pending_check = None;
        }
        if !stage.is_leader() {
            self.comparison = Comparison::default();
        }
    }

    pub(super) fn join_shard(&self, local: &Local, cx: &mut Context) {
        cx.agenda.unchecked.extend(self.comparison.is_queued.then_some(local.group));
    }
}
