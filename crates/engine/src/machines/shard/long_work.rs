//! Continues the work that runs in steps, such as a purge or an install.
//!
//! A turn has room for a few whole steps, however many streams have such work. They take turns, and new input is handled in between.

use multiraft::GroupId;

use super::context::Phase;
use super::replica::Replica;
use super::replicas::Replicas;
use super::snapshots::catch_up;
use super::snapshots::snapshot_source;

/// A stream that has work left after its step has used all of it.
const WHOLE_STEPS_PER_TURN: usize = 2;

#[derive(Default)]
pub(super) struct LongWork {
    /// The stream that had the last step.
    last: Option<GroupId>,
}

impl LongWork {
    pub(super) fn advance(&mut self, replicas: &mut Replicas) {
        let applying = &replicas.cx.agenda.applying;
        let mut order = Vec::from_iter(applying.iter().copied());
        let first = order.partition_point(|group| Some(*group) <= self.last);
        order.rotate_left(first);
        let mut whole_steps = 0;
        for group in order {
            self.last = Some(group);
            whole_steps += usize::from(take_step(replicas, group));
            if whole_steps == WHOLE_STEPS_PER_TURN {
                return;
            }
        }
    }
}

/// Returns true if the stream has work left.
fn take_step(replicas: &mut Replicas, group: GroupId) -> bool {
    replicas.cx.agenda.applying.remove(&group);
    replicas.with(group, Replica::continue_applying);
    if replicas.cx.phase == Phase::Running {
        catch_up::advance(replicas, group);
        snapshot_source::resume(replicas, group);
    }
    replicas.cx.agenda.applying.contains(&group)
        || replicas.get(group).is_some_and(|replica| replica.local.stream.is_applying())
}
