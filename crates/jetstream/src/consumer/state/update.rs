//! Changes of a consumer's configuration, which include pausing it.

use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::progress::State;
use super::sequence_set::SequenceSet;
use super::settings::filter_of;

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
    kept: SequenceSet,
    checked_up_to: u64,
}

impl Update {
    pub(crate) fn new(present: &ConsumerConfig, state: &State, config: Arc<ConsumerConfig>) -> Self {
        let initial = state.initial.as_ref().filter(|_| present.filters() != config.filters());
        let refilter = initial.map(|initial| Refilter {
            filter: filter_of(&config),
            kept: initial.sequences.clone(),
            checked_up_to: 0,
        });
        Self { config, refilter }
    }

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

    pub(crate) fn config(&self) -> &Arc<ConsumerConfig> {
        &self.config
    }

    /// Drops the initial values that the new filter excludes.
    pub(crate) fn refilter(&self, state: &mut State) {
        if let (Some(initial), Some(refilter)) = (&mut state.initial, &self.refilter) {
            // The working state may have delivered some of them.
            let done = initial.sequences.first().map_or(u64::MAX, |first| first - 1);
            initial.sequences.clone_from(&refilter.kept);
            initial.sequences.remove_up_to(done);
        }
    }
}
