//! Where a new or reset consumer starts. That depends only on the store, so it is the same on every replica.

use std::sync::Arc;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use store::stream::{Error, StreamStore};

use super::definition::Definition;
use super::listing::Listing;
use super::progress::State;
use super::sequences::Sequences;
use super::settings::{filter_of, timestamp_of};
use super::update::Update;

/// The search for a consumer's start. The store must not change until [`Start::step`] has returned true.
#[derive(Debug)]
pub struct Start {
    /// The first sequence to deliver. `None` for the first one of the listing.
    sequence: Option<u64>,
    listing: Option<Listing>,
    /// The stream's last sequence.
    last: u64,
    /// Passes the jobs of a work queue that stay with other consumers.
    sweep: Option<Box<Update>>,
}

impl Start {
    /// Begins the search for a new consumer.
    pub fn new(store: &dyn StreamStore, config: &ConsumerConfig) -> Result<Self, Error> {
        let stored = store.state();
        let end = stored.last_sequence.saturating_add(1);
        let begin = stored.first_sequence.min(end);
        let sequence = match config.deliver_policy {
            DeliverPolicy::All => begin,
            DeliverPolicy::New => end,
            DeliverPolicy::Last => store.last(&filter_of(config), stored.last_sequence)?.unwrap_or(begin),
            // A start beyond the end waits for that sequence.
            DeliverPolicy::ByStartSequence => config.opt_start_seq.max(begin),
            DeliverPolicy::ByStartTime => {
                store.sequence_at(timestamp_of(config.opt_start_time))?.clamp(begin, end)
            }
            DeliverPolicy::LastPerSubject => {
                return Ok(Self::listed(store, Listing::new(&filter_of(config), 0..=u64::MAX)));
            }
        };
        Ok(Self { sequence: Some(sequence), listing: None, last: stored.last_sequence, sweep: None })
    }

    /// Begins the search for a new `last_per_subject` consumer with a listing that may have taken steps already.
    pub(crate) fn listed(store: &dyn StreamStore, listing: Listing) -> Self {
        Self { sequence: None, listing: Some(listing), last: store.state().last_sequence, sweep: None }
    }

    /// Begins the search for a reset to `sequence`. `last_per_subject` applies to the messages from before its creation.
    pub(crate) fn reset(
        store: &dyn StreamStore,
        consumer: &Definition,
        sequence: u64,
    ) -> Result<Self, Error> {
        let Definition { config, settings, created, .. } = consumer;
        let listing = match config.deliver_policy {
            DeliverPolicy::LastPerSubject => Some(Listing::new(
                &settings.filter,
                sequence..=store.sequence_at(*created)?.saturating_sub(1),
            )),
            _ => None,
        };
        Ok(Self { sequence: Some(sequence), listing, last: store.state().last_sequence, sweep: None })
    }

    /// Makes a work queue's consumer leave out these jobs.
    pub(crate) fn leave(&mut self, config: &Arc<ConsumerConfig>, jobs: Sequences) {
        if self.listing.is_none() && !jobs.is_empty() {
            self.sweep = Some(Update::of_new_worker(&self.state(), Arc::clone(config), jobs).into());
        }
    }

    /// Searches as far as the meter allows. Returns true when the start is found.
    pub fn step(&mut self, store: &dyn StreamStore) -> Result<bool, Error> {
        match &mut self.listing {
            Some(listing) => listing.step(store, store.meter().room_for_items()),
            None => self.sweep.as_mut().map_or(Ok(true), |sweep| sweep.step(store)),
        }
    }

    pub(crate) fn into_listing(self) -> Option<Listing> {
        self.listing
    }

    /// The state of a consumer that has delivered nothing.
    pub(crate) fn state(&self) -> State {
        let initial = self.listing.as_ref().and_then(|listing| listing.initial_values(self.last));
        let listed = initial.as_ref().and_then(|initial| initial.sequences.first());
        let first = self.sequence.or(listed).unwrap_or_else(|| self.last.saturating_add(1));
        let mut state = State::starting_at(first, initial);
        self.sweep.iter().for_each(|sweep| _ = sweep.refilter(&mut state));
        state
    }
}
