//! Tells the consumers about many removed messages, in batches that fit into a step.
//!
//! A batch costs a visit of each consumer, and more for each message that a consumer holds. So the first batch is small, and
//! its cost sets the size of the next one.

use smallvec::SmallVec;
use store::stream::Removed;

use super::{Env, ReplicatedState};
use crate::consumer::RemoveReason;

const BATCH_MIN: usize = 32;

/// Removed messages in ascending order, of which the consumers do not know yet.
pub(super) struct RemovalBatch {
    /// A publish to a full stream displaces one or two, which must need no allocation.
    removed: SmallVec<Removed, 2>,
    len_max: usize,
    reason: RemoveReason,
}

impl RemovalBatch {
    pub(super) fn new(reason: RemoveReason) -> Self {
        Self { removed: SmallVec::new(), len_max: BATCH_MIN, reason }
    }

    /// Returns false if the step has ended.
    pub(super) fn push(&mut self, state: &mut ReplicatedState, env: &mut Env<'_>, removed: Removed) -> bool {
        self.removed.push(removed);
        if self.removed.len() < self.len_max {
            return true;
        }
        let (count, before) = (self.removed.len() as u64, state.store.meter().spent());
        self.flush(state, env);
        let meter = state.store.meter();
        let affordable = meter.left_in_step().saturating_mul(count).checked_div(meter.spent() - before);
        self.len_max = affordable.and_then(|own| own.try_into().ok()).unwrap_or(usize::MAX).max(BATCH_MIN);
        !meter.is_step_spent()
    }

    pub(super) fn flush(&mut self, state: &mut ReplicatedState, env: &mut Env<'_>) {
        state.count_unprocessed(&self.removed, self.reason);
        let (consumers, mut ctx) = state.consumers_mut(env);
        consumers.removed_many(&mut ctx, &self.removed, self.reason);
        self.removed.clear();
    }
}
