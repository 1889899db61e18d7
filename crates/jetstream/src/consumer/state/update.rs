//! Changes of a consumer's configuration, which include pausing it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::jetstream::consumer::{AckPolicy, ConsumerConfig};
use store::stream::{Error as StoreError, Filter, Matches, Meter, StreamStore};

use super::passed::{Advance, Passed};
use super::progress::State;
use super::sequences::Sequences;
use super::settings::filter_of;

/// A configuration change that is being applied. The store and the consumer's committed state must not change until
/// [`Update::step`] has returned true.
#[derive(Debug)]
pub struct Update {
    config: Arc<ConsumerConfig>,
    refilter: Option<Refilter>,
    sweep: Option<Sweep>,
}

/// Finds the passed messages that the new filter adds or drops.
///
/// A job of a work queue stays with the consumer that has delivered it. The position passes the last such job of the new filter,
/// and parks the others before it.
#[derive(Debug)]
struct Sweep {
    /// `None` for a new consumer.
    old: Option<Filter>,
    new: Filter,
    /// Filters with the sequences that are left. The first is the new one, for the messages after `position`.
    searches: Vec<(Filter, RangeInclusive<u64>)>,
    /// The jobs that this consumer or another has taken. They may have left the stream.
    unchecked: Vec<Sequences>,
    parked: Sequences,
    taken: Sequences,
    reach: u64,
    position: u64,
    new_position: u64,
    added: Sequences,
    dropped: Sequences,
}

impl Sweep {
    /// The most messages of one search.
    const SEARCH_MAX: u64 = 512;

    fn of_new_consumer(state: &State, config: &ConsumerConfig) -> Self {
        let position = state.delivered.stream;
        Self {
            old: None,
            new: filter_of(config),
            searches: vec![(filter_of(config), position + 1..=position)],
            unchecked: Vec::new(),
            parked: state.parked.clone(),
            taken: Sequences::default(),
            reach: position,
            position,
            new_position: position,
            added: Sequences::default(),
            dropped: Sequences::default(),
        }
    }

    fn new(present: &ConsumerConfig, state: &State, config: &ConsumerConfig) -> Option<Self> {
        let (last, first_parked) = (state.delivered.stream, state.parked.first());
        let (reach, taken) = match &state.passed {
            Some(passed) if config.ack_policy == AckPolicy::Explicit => (passed.reach, passed.taken.clone()),
            // The rule of logs from before cluster version 7, which only adds jobs.
            None if !present.fairness_key.is_empty() => (first_parked? - 1, Sequences::default()),
            _ => return None,
        };
        let added = only_in(config, present).map(|filter| (filter, reach + 1..=last));
        let first = first_parked.unwrap_or(u64::MAX).min(reach + 1);
        let dropped =
            only_in(present, config).filter(|_| state.passed.is_some()).map(|filter| (filter, first..=last));
        let (old, unchecked) = (Some(filter_of(present)), vec![taken.clone()]);
        let mut sweep = Self { old, unchecked, taken, reach, ..Self::of_new_consumer(state, config) };
        sweep.searches.extend(added.into_iter().chain(dropped));
        Some(sweep)
    }

    /// Returns true when nothing is left.
    fn step(&mut self, store: &dyn StreamStore) -> Result<bool, StoreError> {
        if let Some(jobs) = self.unchecked.last_mut() {
            match jobs.first() {
                Some(job) => {
                    jobs.remove(job);
                    self.check_taken(job, store.subject_of(job)?.as_deref());
                }
                None => _ = self.unchecked.pop(),
            }
            store.meter().spend(Meter::ITEM);
        } else if let Some((filter, range)) = self.searches.last_mut().filter(|(_, range)| !range.is_empty())
        {
            let (max, last) = (Self::SEARCH_MAX.min(store.meter().room_for_items()), *range.end());
            let Matches { sequences, next } = store.search(filter, range.clone(), max as usize)?;
            *range = next.unwrap_or(last + 1)..=last;
            for sequence in sequences {
                store.subject_of(sequence)?.inspect(|subject| self.examine(sequence, subject));
            }
            store.meter().spend(max * Meter::ITEM);
        } else {
            self.searches.pop();
        }
        Ok(self.searches.is_empty())
    }

    /// Whether the old and the new filter match.
    fn matches(&self, subject: &[u8]) -> (bool, bool) {
        (self.old.as_ref().is_some_and(|old| old.matches(subject)), self.new.matches(subject))
    }

    fn check_taken(&mut self, job: u64, subject: Option<&[u8]>) {
        match subject.map(|subject| self.matches(subject)) {
            None => _ = self.taken.remove(job),
            Some((false, true)) => {
                self.taken.insert(job);
                self.new_position = self.new_position.max(job);
                self.searches[0].1 = self.position + 1..=self.new_position;
            }
            Some(_) => {}
        }
    }

    fn examine(&mut self, job: u64, subject: &[u8]) {
        match self.matches(subject) {
            (true, true) if job > self.position => _ = self.added.insert(job),
            (false, true) if job > self.reach && !self.taken.contains(job) => _ = self.added.insert(job),
            (true, false) if self.parked.contains(job) => _ = self.dropped.insert(job),
            (true, false) if job > self.reach => _ = self.taken.insert(job),
            _ => {}
        }
    }
}

/// A filter for at least the messages that `one` matches and `other` does not. `None` if there are none.
fn only_in(one: &ConsumerConfig, other: &ConsumerConfig) -> Option<Filter> {
    let others = BTreeSet::from_iter(other.filters());
    let own = Vec::from_iter(one.filters().iter().filter(|pattern| !others.contains(pattern)));
    match (filter_of(one), filter_of(other)) {
        (_, Filter::All) => None,
        (Filter::All, _) => Some(Filter::All),
        _ => (!own.is_empty()).then(|| Filter::Any(own.into_iter().collect())),
    }
}

/// Checks the undelivered messages of a `last_per_subject` consumer against a new filter.
#[derive(Debug)]
struct Refilter {
    filter: Filter,
    kept: Sequences,
    checked_up_to: u64,
}

impl Update {
    /// `listed` is the state that has the initial values.
    pub(crate) fn new(
        present: &ConsumerConfig,
        committed: &State,
        listed: &State,
        config: Arc<ConsumerConfig>,
    ) -> Self {
        let has_new_filter = present.filters() != config.filters();
        let sweep = has_new_filter.then(|| Sweep::new(present, committed, &config)).flatten();
        let initial = listed.initial.as_ref().filter(|_| has_new_filter);
        let refilter = initial.map(|initial| Refilter {
            filter: filter_of(&config),
            kept: initial.sequences.clone(),
            checked_up_to: 0,
        });
        Self { config, refilter, sweep }
    }

    /// The filter of a work queue's consumer that has delivered nothing, and leaves out these jobs.
    pub(super) fn of_new_worker(state: &State, config: Arc<ConsumerConfig>, jobs: Sequences) -> Self {
        let sweep = Sweep { unchecked: vec![jobs], ..Sweep::of_new_consumer(state, &config) };
        Self { config, refilter: None, sweep: Some(sweep) }
    }

    /// Leaves out these jobs of a work queue. It has to precede the steps.
    pub(crate) fn leave(&mut self, jobs: Sequences) {
        if let Some(sweep) = &mut self.sweep {
            sweep.unchecked.push(jobs);
        }
    }

    /// Checks messages until the meter is spent. Returns true when none is left.
    pub fn step(&mut self, store: &dyn StreamStore) -> Result<bool, StoreError> {
        while let Some(sweep) = &mut self.sweep
            && !sweep.step(store)?
        {
            if store.is_step_spent() {
                return Ok(false);
            }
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

    /// Makes the initial values and the parked jobs those of the new filter. Returns true if it has changed the latter.
    pub(crate) fn refilter(&self, state: &mut State) -> bool {
        if let (Some(initial), Some(refilter)) = (&mut state.initial, &self.refilter) {
            // The working state may have delivered some of them.
            let done = initial.sequences.first().map_or(u64::MAX, |first| first - 1);
            initial.sequences.clone_from(&refilter.kept);
            initial.sequences.remove_up_to(done);
        }
        let Some(Sweep { added, dropped, taken, position, new_position, .. }) = &self.sweep else {
            return false;
        };
        if new_position > position {
            state.pass(*new_position);
        }
        if !taken.is_empty() {
            state.passed.get_or_insert_with(|| Box::new(Passed::new(0, Advance::Never)));
        }
        dropped.iter().for_each(|job| _ = state.parked.remove(job));
        let is_new = |job: &u64| !state.pending.contains_key(job) && !state.exhausted.contains_key(job);
        state.parked.extend(added.iter().filter(is_new));
        if let Some(passed) = &mut state.passed {
            passed.taken.clone_from(taken);
            if !dropped.is_empty() && passed.advance == Advance::Always {
                passed.advance = Advance::WhenDrained;
            }
        }
        !added.is_empty() || !dropped.is_empty()
    }
}
