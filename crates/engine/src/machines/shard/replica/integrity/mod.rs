//! Finds out whether a replica's copy is wrong, and repairs unreadable messages.

mod comparison;
mod digest;
mod last_copy;
mod prefetch;
mod repair;

use jetstream::stream::transfer;
use multiraft::NodeId;

use super::local::Local;
use super::local::stage::Stage;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::peer::frame::Check;
use comparison::Comparison;
use last_copy::LastCopy;
use prefetch::Prefetch;
pub(in crate::machines::shard) use repair::serve_repair;

#[derive(Default)]
pub(in crate::machines::shard) struct Integrity {
    /// Only a leader compares.
    comparison: Comparison,
    pending_check: Option<Box<PendingCheck>>,
    prefetch: Option<Box<Prefetch>>,
    /// Repair requests sent for the current damage.
    repair_attempts: u32,
    last_copy: LastCopy,
}

/// A check whose index the replica has not applied yet, or whose messages are being loaded.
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

    /// Whether a scale-down to this copy alone waits for its verification.
    pub(super) fn holds_scale_down(&self) -> bool {
        self.last_copy.is_pending()
    }

    /// Begins or continues that verification. A repair is durable only after its checkpoint.
    pub(super) fn verify_last_copy(&mut self, local: &mut Local, cx: &mut Context, is_checkpointing: bool) {
        let is_busy = self.is_repairing() || is_checkpointing;
        self.last_copy.advance(local, cx, is_busy);
    }

    /// Continues the verifications that have waited for the disk.
    pub(crate) fn read_done(&mut self, local: &mut Local, cx: &mut Context) {
        if self.holds_scale_down() {
            cx.agenda.applying.insert(local.group);
        }
        self.continue_prefetch(local, cx);
    }

    /// Accepts the copy as it is, in a rescue.
    pub(super) fn write_off_damage(&mut self, local: &mut Local) {
        transfer::write_off_damage(&mut local.stream);
        self.repair_attempts = 0;
    }

    pub(super) fn stage_changed(&mut self, stage: Stage) {
        if !stage.applies() {
            (self.pending_check, self.prefetch) = (None, None);
        }
        if !stage.is_leader() {
            self.comparison = Comparison::default();
        }
    }

    pub(super) fn join_shard(&self, local: &Local, cx: &mut Context) {
        cx.agenda.unchecked.extend(self.comparison.is_queued.then_some(local.group));
    }
}
