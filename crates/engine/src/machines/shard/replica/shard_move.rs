//! A replica's side of a move between shards: it takes its part of the shard's totals and agenda along.

use super::condition::StoreCondition;
use super::{Replica, Stage};
use crate::base::clock::time_without_step;
use crate::base::host::Now;
use crate::machines::shard::context::Context;

/// Handling a message costs about as much as copying this many bytes.
const MESSAGE_WORK: u64 = 512;

impl Replica {
    /// Counts an input, an entry or an effect towards the replica's part of the shard's load.
    #[inline]
    pub(in crate::machines::shard) fn count_work(&mut self, bytes: usize) {
        self.work += MESSAGE_WORK + bytes as u64;
    }

    /// Whether it leads or follows with an intact store.
    pub(in crate::machines::shard) fn is_steady(&self) -> bool {
        matches!(self.stage(), Stage::Leading | Stage::Following)
            && self.condition == StoreCondition::Intact
            && !self.is_recovering
            && !self.is_touched
    }

    pub(in crate::machines::shard) fn leave_shard(&mut self, cx: &mut Context) {
        cx.jobs -= usize::from(self.is_checkpointing());
        cx.agenda.move_deadline(self.group, self.deadline.take(), None);
        cx.agenda.forget(self.group);
        cx.admission.waiting.retain(|group| *group != self.group);
        if let Some(leader) = self.role.leader() {
            cx.admission.uncommitted_bytes -= leader.uncommitted_bytes;
            cx.admission.backlog_bytes -= leader.backlog.bytes();
            cx.retained_bytes -= leader.retained.bytes();
        }
    }

    /// The end of this turn restores its timers and its unfinished work.
    pub(in crate::machines::shard) fn join_shard(&mut self, cx: &mut Context, left_at: Now) {
        self.work = 0;
        cx.jobs += usize::from(self.is_checkpointing());
        if let Some(leader) = self.role.leader() {
            cx.admission.uncommitted_bytes += leader.uncommitted_bytes;
            cx.admission.backlog_bytes += leader.backlog.bytes();
            cx.retained_bytes += leader.retained.bytes();
            cx.admission.waiting.extend(self.has_backlog().then_some(self.group));
            cx.agenda.unchecked.extend(leader.comparison.is_queued.then_some(self.group));
            cx.agenda.usage.extend(cx.shared.config.clustered.then_some(self.group));
        }
        self.touch(cx);
        // This shard may have seen a clock step or a WAL failure that the other one had not.
        let now = cx.now;
        if let Some(time) = time_without_step(left_at, now).filter(|_| self.stream.is_leading()) {
            self.drive(cx, |stream, _, _| stream.handle_clock_step(time, now.wall));
        }
        if let Some(failure) = cx.wal.failure().filter(|_| self.is_durable() || self.is_replicated()).cloned()
        {
            self.fail(cx, &failure);
        }
    }
}
