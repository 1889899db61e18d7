//! A replica's side of a move between shards: it takes its part of the shard's totals and agenda along.

use crate::base::clock::time_without_step;
use crate::base::host::Now;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use jetstream::stream::Input;

impl Replica {
    pub(crate) fn leave_shard(&mut self, cx: &mut Context) {
        cx.jobs -= usize::from(self.checkpoints.is_running());
        self.local.set_deadline(cx, None);
        cx.agenda.forget(self.local.group);
        self.log.leave_shard(cx);
    }

    /// The end of this turn restores its timers and its unfinished work.
    pub(crate) fn join_shard(&mut self, cx: &mut Context, left_at: Now) {
        self.local.work = 0;
        cx.jobs += usize::from(self.checkpoints.is_running());
        self.log.join_shard(cx);
        self.clients.waiting.join_shard(cx, &self.local.entry);
        self.integrity.join_shard(&self.local, cx);
        if self.local.stage().is_leader() {
            cx.agenda.usage.extend(cx.shared.config.clustered.then_some(self.local.group));
        }
        self.local.touch(cx);
        // This shard may have seen a clock step or a WAL failure that the other one had not.
        let now = cx.now;
        if let Some(time) = time_without_step(left_at, now).filter(|_| self.local.stream.is_leading()) {
            self.local.step(cx, Input::ClockStep(time, now.wall));
        }
        if let Some(failure) =
            cx.wal.failure().filter(|_| self.local.is_durable() || self.local.is_replicated()).cloned()
        {
            self.fail(cx, &failure);
        }
    }
}
