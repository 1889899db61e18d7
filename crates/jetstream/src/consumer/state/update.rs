//! Changes of a consumer's configuration, which include pausing it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use store::stream::{Error as StoreError, Filter, Matches, Meter, StreamStore};

use super::progress::State;
use super::sequence_set::SequenceSet;
use super::sequences::Sequences;
use super::settings::filter_of;

/// A configuration change that is being applied. The store and the consumer's committed state must not change until
/// [`Update::step`] has returned true.
#[derive(Debug)]
pub struct Update {
    config: Arc<ConsumerConfig>,
    refilter: Option<Refilter>,
    widening: Option<Widening>,
}

/// Finds the messages among a fair consumer's waiting jobs that only its new filter matches. Its position is already
/// behind them, although a consumer in stream order would still reach them.
#[derive(Debug)]
struct Widening {
    old: Filter,
    new: Filter,
    unsearched: RangeInclusive<u64>,
    found: Sequences,
}

impl Widening {
    /// The most messages of one search.
    const SEARCH_MAX: u64 = 512;

    fn step(&mut self, store: &dyn StreamStore) -> Result<bool, StoreError> {
        while !self.unsearched.is_empty() {
            let (max, last) = (Self::SEARCH_MAX.min(store.meter().room_for_items()), *self.unsearched.end());
            let Matches { sequences, next } =
                store.search(&self.new, self.unsearched.clone(), max as usize)?;
            for sequence in sequences {
                if store.subject_of(sequence)?.is_some_and(|subject| !self.old.matches(&subject)) {
                    self.found.insert(sequence);
                }
            }
            self.unsearched = next.unwrap_or(last + 1)..=last;
            store.meter().spend(max * Meter::ITEM);
            if store.is_step_spent() {
                break;
            }
        }
        Ok(self.unsearched.is_empty())
    }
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
        let has_new_filter = present.filters() != config.filters();
        let first_waiting =
            state.parked.first().filter(|_| has_new_filter && !present.fairness_key.is_empty());
        let widening = first_waiting.map(|first| Widening {
            old: filter_of(present),
            new: filter_of(&config),
            unsearched: first..=state.delivered.stream,
            found: Sequences::default(),
        });
        let initial = state.initial.as_ref().filter(|_| has_new_filter);
        let refilter = initial.map(|initial| Refilter {
            filter: filter_of(&config),
            kept: initial.sequences.clone(),
            checked_up_to: 0,
        });
        Self { config, refilter, widening }
    }

    /// Checks messages until the meter is spent. Returns true when none is left.
    pub fn step(&mut self, store: &dyn StreamStore) -> Result<bool, StoreError> {
        // A fair consumer has no initial values.
        if let Some(widening) = &mut self.widening {
            return widening.step(store);
        }
        let Some(Refilter { filter, kept, checked_up_to }) = &mut self.refilter else { return Ok(true) };
        loop {
            let Some(sequence) = kept.after(*checked_up_to).next() else { return Ok(true) };
            if !store.subject_of(sequence)?.is_some_and(|subject| filter.matches(&subject)) {
                kept.remove(sequence);
            }
            *checked_up_to = sequence;
            store.meter().spend(Meter::ITEM);
            if store.is_step_spent() {
                return Ok(false);
            }
        }
    }

    pub(crate) fn config(&self) -> &Arc<ConsumerConfig> {
        &self.config
    }

    /// Whether [`Self::refilter`] may park messages.
    pub(crate) fn adds_jobs(&self) -> bool {
        self.widening.as_ref().is_some_and(|own| !own.found.is_empty())
    }

    /// Drops the initial values that the new filter excludes, and parks the passed messages that it adds.
    pub(crate) fn refilter(&self, state: &mut State) {
        if let Some(Widening { found, .. }) = &self.widening {
            // An earlier filter may have matched them too.
            let is_new = |own: &u64| !state.pending.contains_key(own) && !state.exhausted.contains_key(own);
            state.parked.extend(found.range(0..=u64::MAX).filter(is_new));
        }
        if let (Some(initial), Some(refilter)) = (&mut state.initial, &self.refilter) {
            // The working state may have delivered some of them.
            let done = initial.sequences.first().map_or(u64::MAX, |first| first - 1);
            initial.sequences.clone_from(&refilter.kept);
            initial.sequences.remove_up_to(done);
        }
    }
}
