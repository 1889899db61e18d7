//! Output of a replicated leader that waits until a quorum has confirmed the leadership.
//!
//! A leader may have been deposed without knowing it. Answers that depend on its state therefore wait for a read
//! barrier, and later output waits behind them to keep its order.

use std::collections::VecDeque;

use jetstream::effect::Effect;

/// Deliveries and reads pause while this much output waits.
const HELD_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct ReadBarriers {
    /// Each effect with the token of the barrier that it waits for. Tokens never decrease.
    held: VecDeque<(u64, Effect)>,
    bytes: usize,
}

impl ReadBarriers {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= HELD_BYTES_MAX
    }

    /// The barrier that new output has to wait for.
    pub(super) fn last_token(&self) -> Option<u64> {
        self.held.back().map(|(token, _)| *token)
    }

    pub(super) fn hold(&mut self, token: u64, effect: Effect) {
        self.bytes += effect.size();
        self.held.push_back((token, effect));
    }

    /// Takes the next effect whose barrier is at most `token`.
    pub(super) fn release(&mut self, token: u64) -> Option<Effect> {
        let Some((_, effect)) = self.held.pop_front_if(|(own, _)| *own <= token) else {
            self.held.shrink_to(2 * self.held.len());
            return None;
        };
        self.bytes -= effect.size();
        Some(effect)
    }
}

/// Whether clients see the effect.
pub(super) fn is_output(effect: &Effect) -> bool {
    matches!(effect, Effect::Send(_) | Effect::Deliver(_) | Effect::Reply(..) | Effect::Advise(_))
}
