//! Makes the direct gets of a replicated leader linearizable.
//!
//! The stream executes a get at once, in order with the client's other input. The answer then waits until a quorum has
//! confirmed the leadership in a round that began after the get arrived, so no other leader can have acknowledged a write
//! before that. All gets that arrive during one round share the next. No clock is involved.
//!
//! The answers have a queue of their own, so acks and deliveries do not wait behind them.

use api::error::jetstream::ErrorCode;
use jetstream::effect::Effect;
use jetstream::stream::Input;

use super::Clients;
use super::read_barriers::ReadBarriers;
use crate::base::message::Inbound;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::runtime::input::ClientInput;

#[derive(Default)]
pub(super) struct CurrentGets {
    /// The barrier of the latest get, until it has passed. Without one, no answer waits.
    awaited: Option<u64>,
    answers: ReadBarriers,
}

impl CurrentGets {
    pub(super) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.answers.is_full()
    }

    /// Returns the answer unless it has to wait.
    pub(super) fn hold(&mut self, local: &Local, answer: Effect) -> Option<Effect> {
        let Some(token) = self.awaited else { return Some(answer) };
        self.answers.hold(token, answer, &local.account.limits.load());
        None
    }

    /// Takes the next answer that has waited for a barrier up to `token`.
    pub(super) fn release(&mut self, token: u64) -> Option<Effect> {
        self.awaited.take_if(|awaited| *awaited <= token);
        self.answers.release(token)
    }
}

impl Clients {
    /// Asks for a quorum check on behalf of a get that has just arrived.
    pub(crate) fn confirm_get(&mut self, local: &Local, cx: &mut Context) {
        let token = self.requests.next_token();
        cx.raft.read_barrier(local.group, token);
        self.gets.awaited = Some(token);
    }

    /// Fails the gets of a leader that stops serving before its check has ended, whether they are answered yet or not.
    pub(crate) fn refuse_unconfirmed_gets(&mut self, local: &mut Local, cx: &mut Context) {
        if self.gets.awaited.take().is_none() {
            return;
        }
        local.step(cx, Input::Unconfirmed);
        let held = std::iter::from_fn(|| self.gets.answers.release(u64::MAX));
        for effect in held.chain(std::mem::take(&mut local.effects.queue)) {
            if let Effect::GetAnswer(answer) = effect {
                let get = Inbound { reply: Some(answer.subject).into(), ..Inbound::default() };
                local.refuse(cx, ClientInput::DirectGet(get), ErrorCode::CLUSTER_NOT_LEADER);
            } else {
                local.effects.push(effect);
            }
        }
    }
}

/// Whether this replica may answer a direct get only as a confirmed leader.
pub(in crate::machines::shard::replica) fn needs_confirmation(local: &Local) -> bool {
    local.is_replicated() && !local.asset.config.has_replica_reads()
}
