//! Lets consumers deliver, and holds output back until a quorum has confirmed the leadership.

use jetstream::consumer::Budget;
use jetstream::effect::Effect;

use super::Clients;
use super::read_barriers::{ReadBarriers, is_output};
use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::stage::Stage;

/// What one stream may deliver per turn, so that other streams of the shard are not starved.
const BUDGET: Budget = Budget { messages: 2048, bytes: 4 << 20 };

impl Clients {
    pub(crate) fn deliver(&self, local: &mut Local, cx: &mut Context) {
        let may_deliver = cx.phase == Phase::Running
            && !matches!(local.stage(), Stage::Draining { .. })
            && !self.is_output_held_up();
        // A memory stream commits at once, and returns here within the same turn.
        let has_budget = may_deliver && !cx.agenda.unfinished.contains(&local.group);
        let mut budget = if has_budget { BUDGET } else { Budget { messages: 0, bytes: 0 } };
        let has_more = local.call(cx, |stream, outside, effects| stream.turn(outside, effects, &mut budget));
        if has_more && may_deliver {
            cx.agenda.unfinished.insert(local.group);
        }
        cx.wal.is_awaited |= std::mem::take(&mut local.effects.awaited);
    }

    pub(crate) fn is_output_held_up(&self) -> bool {
        self.barriers.is_full()
    }

    /// The read barrier that the queued output has to wait for. Answers that depend on a replicated leader's state
    /// get a new one.
    pub(crate) fn barrier(&mut self, local: &mut Local, cx: &mut Context) -> Option<u64> {
        let is_flagged = std::mem::take(&mut local.effects.needs_barrier);
        if local.is_replicated() && local.stream.is_leading() && (is_flagged || self.has_reply(local)) {
            let token = self.requests.next_token();
            cx.raft.read_barrier(local.group, token);
            return Some(token);
        }
        self.barriers.last_token()
    }

    pub(crate) fn has_reply(&self, local: &Local) -> bool {
        self.requests.has_responders()
            && local.effects.queue.iter().any(|effect| matches!(effect, Effect::Reply(..)))
    }

    /// Returns the effect unless it has to wait for `barrier`.
    #[inline]
    pub(crate) fn hold(&mut self, local: &Local, barrier: Option<u64>, effect: Effect) -> Option<Effect> {
        let Some(token) = barrier.filter(|_| is_output(&effect)) else { return Some(effect) };
        // An earlier effect may have ended the leadership, and the barrier then never passes.
        if local.stage().is_leader() {
            self.barriers.hold(token, effect, &local.account.limits.load());
        }
        None
    }

    /// Takes the next effect that has waited for a barrier up to `token`.
    pub(crate) fn release(&mut self, token: u64) -> Option<Effect> {
        self.barriers.release(token)
    }

    /// Drops the output that no quorum has confirmed, when the stream stops serving.
    pub(crate) fn drop_unconfirmed(&mut self, local: &mut Local) {
        self.barriers = ReadBarriers::default();
        if local.is_replicated() && local.effects.needs_barrier {
            local.effects.queue.retain(|effect| !is_output(effect));
        }
    }
}
