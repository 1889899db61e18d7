//! Changes of a consumer's configuration, which include pausing it.

use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use bytes::Bytes;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::sequence_list::SequenceList;
use super::settings::{Settings, filter_of};
use super::{Consumer, Context};
use crate::effect::Effect;

/// A configuration change that is being applied. The store and the consumer's committed state must not change until
/// [`Update::step`] has returned true.
#[derive(Debug)]
pub struct Update {
    config: Arc<ConsumerConfig>,
    refilter: Option<Refilter>,
}

/// Checks the undelivered messages of a `last_per_subject` consumer against a new filter.
#[derive(Debug)]
struct Refilter {
    filter: Filter,
    kept: SequenceList,
    checked_up_to: u64,
}

impl Update {
    /// Spends one unit of `allowance` for each message that it checks. Returns true when none is left.
    pub fn step(&mut self, store: &dyn StreamStore, allowance: &mut u64) -> Result<bool, StoreError> {
        let Some(Refilter { filter, kept, checked_up_to }) = &mut self.refilter else { return Ok(true) };
        loop {
            let Some(sequence) = kept.after(*checked_up_to).next() else { return Ok(true) };
            let Some(rest) = allowance.checked_sub(1) else { return Ok(false) };
            if !store.subject_of(sequence)?.is_some_and(|subject| filter.matches(&subject)) {
                kept.remove(sequence);
            }
            (*allowance, *checked_up_to) = (rest, sequence);
        }
    }
}

impl Consumer {
    /// A configuration has been proposed. If it has another filter, new deliveries stop until it is applied: the old
    /// filter would skip messages that, by the order of the log, the new one has to deliver.
    pub fn announce(&mut self, config: &ConsumerConfig) {
        if let Some(leader) = &mut self.leader {
            leader.refiltering |= self.config.filters() != config.filters();
        }
    }

    /// Begins to apply a configuration in steps. Nothing changes before `finish_update`.
    pub fn begin_update(&self, config: Arc<ConsumerConfig>) -> Update {
        let initial = self.committed().initial.as_ref().filter(|_| self.config.filters() != config.filters());
        let refilter = initial.map(|initial| Refilter {
            filter: filter_of(&config),
            kept: initial.sequences.clone(),
            checked_up_to: 0,
        });
        Update { config, refilter }
    }

    /// Applies a configuration whose steps have been taken.
    pub fn finish_update(&mut self, ctx: &mut Context<'_>, update: Update) {
        let before = std::mem::replace(&mut self.config, update.config);
        self.settings = Settings::new(&self.config);
        self.change_states(|state| {
            if let (Some(initial), Some(refilter)) = (&mut state.initial, &update.refilter) {
                // The working state may have delivered some of them.
                let done = initial.sequences.first().map_or(u64::MAX, |first| first - 1);
                initial.sequences.clone_from(&refilter.kept);
                initial.sequences.remove_up_to(done);
            }
        });
        if before.filters() != self.config.filters() {
            (self.activity.skipped, self.activity.purged_floor) = (0, 0);
        }
        let now = ctx.now();
        let Some(leader) = &mut self.leader else { return };
        leader.deadlines.rebuild(&self.state, &self.settings);
        leader.keys = None;
        (leader.refiltering, leader.ready) = (false, true);
        if before.filters() != self.config.filters() {
            // Messages that the old filter skipped after the last delivery may match now. A new leader would find
            // them too.
            leader.next = self.state.delivered.stream.saturating_add(1);
        }
        let is_redirected = before.deliver_subject != self.config.deliver_subject;
        if is_redirected {
            ctx.effects.push(Effect::Unwatch(Bytes::copy_from_slice(before.deliver_subject.as_bytes())));
            self.start_push(ctx, now);
            self.requeue_pending();
        }
        self.recount();
        self.send_dead_letters(ctx, now);
        if is_redirected || before.inactive_threshold != self.config.inactive_threshold {
            self.arm_inactive(ctx, now);
        }
        if before.pause_until != self.config.pause_until {
            self.set_pause(now);
            self.advise_paused(ctx, now);
        }
    }
}
