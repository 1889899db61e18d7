//! A stream's budget for one turn of its shard, and the work at the end of that turn.
//!
//! All work is charged to the store's [`Meter`](store::stream::Meter), and the budget is `ServerLimits::turn_work`. The
//! log has one such budget and the clients have another, so neither can hold up the other. Work that has reached its
//! limit pauses, and [`Stream::poll`] asks for another turn. Outside these calls, as in a restore, the meter has no limit.

use super::Stream;
use super::context::Context;
use crate::effect::{Effect, Effects};
use crate::outside::Outside;

/// Each kind of waiting work gets one part in this many of a budget even if the clients' is spent, so none starves another.
const RESERVED_PART: u64 = 8;

/// The work since the last [`Stream::poll`].
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Turn {
    /// For applying entries.
    pub(super) log: u64,
    /// For input, reads and deliveries.
    pub(super) clients: u64,
}

impl Stream {
    /// Ends a turn: continues the waiting reads and the deliveries, and proposes the consumers' changes. Without
    /// `may_send`, gets and deliveries stay as they are. Returns true if there is more to do.
    pub fn poll(&mut self, outside: &mut dyn Outside, effects: &mut Effects, may_send: bool) -> bool {
        let mut spent = std::mem::take(&mut self.turn).clients;
        self.settle(outside);
        if self.failure().is_some() {
            return false;
        }
        maintain(self, outside, effects);
        let (budget, mut has_more) = (outside.limits().server.turn_work, false);
        let Self { state, health, leader, gets, .. } = self;
        let ctx = &mut Context::new(state, health, outside, effects);
        let mut run = |is_allowed: bool, work: &mut dyn FnMut(&mut Context<'_>) -> bool| {
            let (meter, share) =
                (ctx.state.store.meter(), budget.saturating_sub(spent).max(budget.div_ceil(RESERVED_PART)));
            let before = meter.spent();
            meter.limit(if is_allowed { share } else { 0 });
            has_more |= work(ctx);
            spent += ctx.state.store.meter().spent() - before;
        };
        if let Some(leader) = leader.as_mut().filter(|leader| leader.has_waiting_reads()) {
            run(may_send, &mut |ctx| leader.continue_reads(ctx, gets));
            run(true, &mut |ctx| leader.continue_watchers(ctx, gets));
            run(true, &mut |ctx| leader.continue_descriptions(ctx));
            run(true, &mut |ctx| leader.continue_job_queries(ctx));
        }
        if !gets.is_empty() {
            run(may_send, &mut |ctx| gets.send_singles(&ctx.state, ctx.env.effects));
            run(may_send, &mut |ctx| {
                gets.send_batches(&ctx.state, ctx.env.outside.limits(), ctx.env.effects)
            });
        }
        if let Some(leader) = leader {
            run(may_send, &mut |ctx| leader.turn(ctx));
            if leader.has_waiting_input() {
                run(true, &mut |ctx| leader.retry_after_count(ctx, gets));
            }
        }
        self.state.store.meter().end_turn();
        self.state.store.end_reads();
        has_more
    }

    /// Runs `work` with a limit on the meter, and returns how much it has spent.
    #[inline]
    pub(super) fn metered(&mut self, limit: u64, work: impl FnOnce(&mut Self)) -> u64 {
        let meter = self.state.store.meter();
        let before = meter.spent();
        meter.limit(limit);
        work(self);
        let meter = self.state.store.meter();
        meter.limit(u64::MAX);
        meter.spent() - before
    }
}

/// Reports the damage that the turn has met, and asks for a checkpoint if one is due.
fn maintain(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects) {
    for damage in stream.state.store.take_damage() {
        stream.state.last_values.clear();
        stream.health.note_lost(damage.sequences.clone(), stream.state().last_sequence);
        effects.push(Effect::Damaged(damage));
    }
    if stream.health.last_loss.becomes_due(&*stream.state.store) {
        stream.record_losses();
    }
    stream.state.store.plan_indexing();
    if stream.state.checkpoints.watch_garbage(&*stream.state.store, stream.state.facts.now(outside)) {
        effects.push(Effect::Checkpoint);
    }
}
