//! Finds where newly configured sources continue: after the newest stored message that came from each.
//!
//! One backward pass serves all new sources. It reads the whole stream if one of them has no message, so it runs in
//! steps.

use api::jetstream::stream::{StreamConfig, StreamSource};
use codec::header;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::steps::{Progress, Steps};
use crate::source::index_name;
use crate::source::mark::{self, Mark, Positions};

/// Sequences that one index search covers.
const WINDOW: u64 = 1024;
/// The cost of an index search, in the unit of the meter.
const SEARCH_COST: u64 = 512;
/// Bytes of messages that are read in that unit. A step then reads about 512 KiB, usually from disk,
/// and another stream's publish needs several turns of the shard.
const BYTES_PER_UNIT: u64 = 16;

/// A search for the positions of new sources. The store must not change until it is done.
#[derive(Debug)]
pub(super) struct SourceScan {
    /// The sources without a position, by index name, with the subjects that their messages can have.
    missing: Vec<(Box<str>, Filter)>,
    /// The union of those subjects.
    filter: Filter,
    /// The sequences of the current window that are still to be read, ascending.
    candidates: Vec<u64>,
    /// The last sequence before that window.
    up_to: u64,
}

impl SourceScan {
    /// Gives `positions` the configured sources, and starts the search for the new ones.
    pub(super) fn new(config: &StreamConfig, positions: &mut Positions) -> Self {
        let indexes: Vec<Box<str>> = config.sources.iter().map(|source| index_name(source).into()).collect();
        let new = if indexes.is_empty() && positions.is_empty() {
            Vec::new()
        } else {
            positions.configure(&indexes)
        };
        let sources = indexes.into_iter().zip(&config.sources).filter(|(index, _)| new.contains(index));
        let missing: Vec<_> = sources.map(|(index, source)| (index, stored_filter(config, source))).collect();
        Self { filter: union(&missing), missing, candidates: Vec::new(), up_to: u64::MAX }
    }

    /// Continues as far as the meter allows, and records the positions that it finds.
    pub(super) fn step(
        &mut self,
        store: &dyn StreamStore,
        positions: &mut Positions,
        steps: &mut Steps,
    ) -> Result<Progress, StoreError> {
        while !self.missing.is_empty() {
            if !steps.take(store) {
                return Ok(Progress::Paused);
            }
            if let Some(sequence) = self.candidates.pop() {
                store.meter().spend(self.examine(store, positions, sequence)? / BYTES_PER_UNIT);
            } else if let Some(last) = store.last(&Filter::All, self.up_to)? {
                self.search_window(store, last)?;
                store.meter().spend(SEARCH_COST);
            } else {
                break;
            }
        }
        Ok(Progress::Done)
    }

    /// Lists the matching messages of the window that ends at `last`.
    fn search_window(&mut self, store: &dyn StreamStore, last: u64) -> Result<(), StoreError> {
        self.up_to = last.saturating_sub(WINDOW);
        let mut next = Some(self.up_to + 1);
        while let Some(from) = next {
            let found = store.search(&self.filter, from..=last, WINDOW as usize)?;
            self.candidates.extend(found.sequences);
            next = found.next;
        }
        Ok(())
    }

    /// Takes a position from a message if it is the newest of a missing source. Returns the bytes read.
    fn examine(
        &mut self,
        store: &dyn StreamStore,
        positions: &mut Positions,
        sequence: u64,
    ) -> Result<u64, StoreError> {
        let Some(message) = store.load(sequence)? else { return Ok(0) };
        if let Some(mark) = header::find(&message.headers, mark::SOURCE).and_then(Mark::parse)
            && let Some(at) = self
                .missing
                .iter()
                .position(|(index, filter)| mark.is_of(index) && filter.matches(&message.subject))
        {
            positions.set(&self.missing.swap_remove(at).0, mark.into());
            // The narrower filter takes effect at once.
            (self.filter, self.up_to) = (union(&self.missing), sequence - 1);
            self.candidates.clear();
        }
        Ok((message.headers.len() + message.payload.len()) as u64)
    }
}

/// The subjects that messages of a source can have in this stream.
fn stored_filter(config: &StreamConfig, source: &StreamSource) -> Filter {
    let is_transformed = !source.subject_transforms.is_empty() || config.subject_transform.is_some();
    if is_transformed || source.filter_subject.is_empty() {
        Filter::All
    } else {
        Filter::one(source.filter_subject.as_bytes())
    }
}

fn union(sources: &[(Box<str>, Filter)]) -> Filter {
    let patterns = sources.iter().map(|(_, filter)| match filter {
        Filter::All => None,
        Filter::Any(patterns) => Some(&patterns[0]),
    });
    patterns.collect::<Option<_>>().filter(|_| !sources.is_empty()).map_or(Filter::All, Filter::Any)
}
