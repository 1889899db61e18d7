//! Output of a replicated leader that waits until a quorum has confirmed the leadership.
//!
//! A leader may have been deposed without knowing it. Answers that depend on its state therefore wait for a read
//! barrier, and later output waits behind them to keep its order. The commit of an entry that was proposed after a
//! request arrived proves as much as a barrier, so the answer to a change needs none.

use std::collections::VecDeque;

use budget::Queue;
use jetstream::effect::Effect;
use jetstream::limits::Limits;

/// Deliveries and reads pause while this much output waits.
const HELD_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct ReadBarriers {
    /// Each effect with the token of the barrier that it waits for. Tokens never decrease.
    held: Queue<(u64, Effect)>,
    /// The queues of the account were full. Only a release ends this, because that also wakes the stream.
    is_over_share: bool,
    /// Indexes of uncommitted entries, each with the token of the last request that arrived before it was proposed.
    confirming: VecDeque<(u64, u64)>,
    /// The token of the last request that arrived before a committed entry was proposed.
    confirmed: u64,
}

impl ReadBarriers {
    pub(super) fn entry_proposed(&mut self, index: u64, last_token: u64) {
        self.confirming.push_back((index, last_token));
    }

    pub(super) fn entry_committed(&mut self, index: u64) {
        while let Some((_, token)) = self.confirming.pop_front_if(|(own, _)| *own <= index) {
            self.confirmed = token;
        }
    }

    /// Whether a quorum has confirmed the leadership since this request arrived.
    pub(super) fn is_confirmed_for(&self, token: u64) -> bool {
        token <= self.confirmed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.held.bytes() >= HELD_BYTES_MAX || self.is_over_share
    }

    /// The barrier that new output has to wait for.
    pub(super) fn last_token(&self) -> Option<u64> {
        self.held.iter().next_back().map(|(token, _)| *token)
    }

    pub(super) fn hold(&mut self, token: u64, effect: Effect, limits: &Limits) {
        let bytes = effect.size();
        self.is_over_share |= !limits.may_queue(self.held.bytes(), bytes);
        self.held.push_back((token, effect), bytes, limits.queues());
    }

    /// Takes the next effect whose barrier is at most `token`.
    pub(super) fn release(&mut self, token: u64) -> Option<Effect> {
        self.held.iter().next().filter(|(own, _)| *own <= token)?;
        self.is_over_share = false;
        self.held.pop_front().map(|(_, effect)| effect)
    }
}

/// Whether clients see the effect.
pub(super) fn is_output(effect: &Effect) -> bool {
    matches!(effect, Effect::Send(_) | Effect::Deliver(_) | Effect::Reply(..) | Effect::Advise(_))
}
