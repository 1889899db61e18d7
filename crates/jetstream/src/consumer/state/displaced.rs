//! Pending messages that left the stream while a worker had them. Each occupies its ordering key until the worker
//! answers or its ack wait ends.
//!
//! Replicas derive them from the log, so that a new leader knows them. Checkpoints and digests leave them out.
//! A new leader cannot read their keys, so all new messages wait for them.

use std::collections::{BTreeMap, BTreeSet};

use store::Timestamp;

use super::command::{Operation, Operations};
use super::progress::{Pending, State};
use super::settings::Settings;

/// Further messages free their keys at once.
const DISPLACED_MAX: usize = 65_536;

/// An empty set holds no memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Displaced(Option<Box<Waits>>);

#[derive(Debug, Clone, Default)]
struct Waits {
    /// The end and length of each message's ack wait.
    by_sequence: BTreeMap<u64, (Timestamp, i64)>,
    by_end: BTreeSet<(Timestamp, u64)>,
}

impl Displaced {
    /// Adds a removed message. Returns false if it occupies no key.
    pub(crate) fn insert(&mut self, settings: &Settings, sequence: u64, pending: Pending) -> bool {
        let has_room = self.0.as_ref().is_none_or(|waits| waits.by_end.len() < DISPLACED_MAX);
        let wait = settings.wait(pending.count).filter(|_| settings.limits_keys() && has_room);
        wait.inspect(|wait| self.start_wait(sequence, pending.at, *wait)).is_some()
    }

    fn start_wait(&mut self, sequence: u64, at: Timestamp, wait: i64) {
        self.remove(sequence);
        let (waits, end) = (self.0.get_or_insert_default(), Timestamp(at.0.saturating_add(wait)));
        waits.by_sequence.insert(sequence, (end, wait));
        waits.by_end.insert((end, sequence));
    }

    /// Returns the length of the message's ack wait, if it was in the set.
    pub(crate) fn remove(&mut self, sequence: u64) -> Option<i64> {
        let waits = self.0.as_mut()?;
        let (end, wait) = waits.by_sequence.remove(&sequence)?;
        waits.by_end.remove(&(end, sequence));
        self.0.take_if(|waits| waits.by_end.is_empty());
        Some(wait)
    }

    /// Restarts a message's ack wait. Returns false if it is not in the set.
    pub(crate) fn postpone(&mut self, sequence: u64, at: Timestamp) -> bool {
        self.remove(sequence).inspect(|wait| self.start_wait(sequence, at, *wait)).is_some()
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|waits| waits.by_sequence.keys().copied())
    }

    /// The ack wait that ends first, with its sequence.
    pub(crate) fn first(&self) -> Option<(Timestamp, u64)> {
        self.0.as_ref()?.by_end.first().copied()
    }

    /// Follows a command that has been applied to `state`.
    pub(crate) fn observe(&mut self, settings: &Settings, state: &State, operations: Operations<'_>) {
        let at = operations.at;
        for operation in operations.flatten() {
            match operation {
                // The removal may precede the delivery in the log.
                Operation::Delivered { first, count, position } => {
                    for sequence in (first..first + count).filter(|own| !state.pending.contains_key(own)) {
                        self.insert(settings, sequence, Pending { position, at, count: 1 });
                    }
                }
                Operation::Redelivered { sequence, .. } => _ = self.postpone(sequence, at),
                Operation::Postponed { sequence, at } => _ = self.postpone(sequence, at),
                Operation::Acked { first, count } => {
                    (first..first + count).for_each(|own| _ = self.remove(own))
                }
                Operation::Exhausted { sequence } | Operation::DeadLettered { sequence } => {
                    _ = self.remove(sequence)
                }
                _ => {}
            }
        }
        // A leader of an earlier release does not log the end of these waits.
        while let Some((_, sequence)) = self.first().filter(|(end, _)| *end <= at) {
            self.remove(sequence);
        }
    }
}
