//! Lets consumers deliver, and holds output back until a quorum has confirmed the leadership.

use jetstream::Token;
use jetstream::effect::Effect;

use super::Clients;
use super::read_barriers::{ReadBarriers, is_output};
use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;

impl Clients {
    pub(crate) fn deliver(&self, local: &mut Local, cx: &mut Context) {
        let may_deliver = cx.phase == Phase::Running
            && !matches!(local.stage(), Stage::Draining { .. })
            && !self.is_output_held_up();
        // A memory stream commits at once, and returns here within the same turn.
        let may_send = may_deliver && !cx.agenda.unfinished.contains(&local.group);
        let has_more = local.call(cx, |stream, outside, effects| stream.poll(outside, effects, may_send));
        if has_more && may_deliver {
            cx.agenda.unfinished.insert(local.group);
        }
        cx.wal.is_awaited |= std::mem::take(&mut local.effects.awaited);
    }

    pub(crate) fn is_output_held_up(&self) -> bool {
        self.barriers.is_full() || self.gets.is_full()
    }

    /// The read barrier that the queued output has to wait for. Answers that depend on a replicated leader's state
    /// get a new one, unless a commit has confirmed the leadership since their requests arrived.
    pub(crate) fn barrier(&mut self, local: &mut Local, cx: &mut Context) -> Option<u64> {
        let is_flagged = std::mem::take(&mut local.effects.needs_barrier);
        let has_unconfirmed_reply =
            || self.replies(local).any(|token| !self.barriers.is_confirmed_for(token));
        if local.is_replicated() && local.stream.is_leading() && (is_flagged || has_unconfirmed_reply()) {
            let token = self.requests.next_token();
            cx.raft.read_barrier(local.group, token);
            return Some(token);
        }
        self.barriers.last_token()
    }

    pub(crate) fn has_reply(&self, local: &Local) -> bool {
        self.replies(local).next().is_some()
    }

    /// The requests whose answers are queued.
    fn replies<'a>(&self, local: &'a Local) -> impl Iterator<Item = u64> + use<'a> {
        let effects = self.has_requests().then_some(&local.effects.queue).into_iter().flatten();
        effects.filter_map(|effect| match effect {
            Effect::Reply(Token::Reply(token), _) => Some(*token),
            _ => None,
        })
    }

    /// Whether the stream has taken requests that it has not answered.
    pub(crate) fn has_requests(&self) -> bool {
        self.requests.has_responders()
    }

    /// Notes the index of an entry that was proposed after all requests so far.
    pub(crate) fn entry_proposed(&mut self, index: u64) {
        self.barriers.entry_proposed(index, self.requests.last_token());
    }

    pub(crate) fn entry_committed(&mut self, index: u64) {
        self.barriers.entry_committed(index);
    }

    /// Returns the effect unless it has to wait for `barrier`, or for the check of a direct get.
    #[inline]
    pub(crate) fn hold(&mut self, local: &Local, barrier: Option<u64>, effect: Effect) -> Option<Effect> {
        if matches!(effect, Effect::GetAnswer(_)) {
            return self.gets.hold(local, effect);
        }
        let Some(token) = barrier.filter(|_| is_output(&effect)) else { return Some(effect) };
        // An earlier effect may have ended the leadership, and the barrier then never passes.
        if local.stage().is_leader() {
            self.barriers.hold(token, effect, &local.account.limits.load());
        }
        None
    }

    /// Takes the next effect that has waited for a barrier up to `token`.
    pub(crate) fn release(&mut self, token: u64) -> Option<Effect> {
        self.barriers.release(token).or_else(|| self.gets.release(token))
    }

    /// Drops the output that no quorum has confirmed, when the stream stops serving.
    pub(crate) fn drop_unconfirmed(&mut self, local: &mut Local) {
        self.barriers = ReadBarriers::default();
        if local.is_replicated() && local.effects.needs_barrier {
            local.effects.queue.retain(|effect| !is_output(effect));
        }
    }
}
