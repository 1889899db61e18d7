//! Pending messages that left the stream while a worker had them. Each occupies its ordering key until the worker
//! answers or its ack wait ends.
//!
//! Replicas derive them from the log, so that a new leader knows them. Checkpoints and digests leave them out.
//! A header key is gone with its message, and an unfiltered purge reports no subjects. A new leader does not know
//! such a key, so all new messages wait for it.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::consumer::OrderingKey;
use store::Timestamp;

use super::command::{Operation, Operations};
use super::key::{Key, key_of};
use super::progress::{Pending, State};
use super::settings::Settings;

/// Further messages free their keys at once.
const DISPLACED_MAX: usize = 65_536;

/// An empty set holds no memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Displaced(Option<Box<Waits>>);

#[derive(Debug, Clone, Default)]
struct Waits {
    by_sequence: BTreeMap<u64, Wait>,
    by_end: BTreeSet<(Timestamp, u64)>,
}

/// The ack wait of one message.
#[derive(Debug, Clone, Copy)]
struct Wait {
    start: Timestamp,
    length: i64,
    key: Option<Key>,
}

impl Wait {
    fn end(self) -> Timestamp {
        Timestamp(self.start.0.saturating_add(self.length))
    }
}

impl Displaced {
    /// Adds a removed message, with its subject if that is known. Returns false if it occupies no key.
    pub(crate) fn insert(
        &mut self,
        settings: &Settings,
        sequence: u64,
        subject: Option<&[u8]>,
        pending: Pending,
    ) -> bool {
        let has_room = self.0.as_ref().is_none_or(|waits| waits.by_end.len() < DISPLACED_MAX);
        let Some(length) = settings.wait(pending.count).filter(|_| settings.limits_keys() && has_room) else {
            return false;
        };
        let key = match settings.ordering() {
            OrderingKey::Header(_) => None,
            ordering => subject.map(|subject| key_of(ordering, subject, b"")),
        };
        self.set(sequence, Wait { start: pending.at, length, key });
        true
    }

    #[inline]
    pub(crate) fn contains(&self, sequence: u64) -> bool {
        self.get(sequence).is_some()
    }

    fn get(&self, sequence: u64) -> Option<Wait> {
        self.0.as_ref()?.by_sequence.get(&sequence).copied()
    }

    fn set(&mut self, sequence: u64, wait: Wait) {
        self.remove(sequence);
        let waits = self.0.get_or_insert_default();
        waits.by_sequence.insert(sequence, wait);
        waits.by_end.insert((wait.end(), sequence));
    }

    /// Returns false if the message was not in the set.
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        let Some(waits) = self.0.as_mut() else { return false };
        let Some(wait) = waits.by_sequence.remove(&sequence) else { return false };
        waits.by_end.remove(&(wait.end(), sequence));
        self.0.take_if(|waits| waits.by_end.is_empty());
        true
    }

    /// Restarts a message's ack wait. Returns false if it is not in the set.
    pub(crate) fn postpone(&mut self, sequence: u64, start: Timestamp) -> bool {
        self.get(sequence).inspect(|wait| self.set(sequence, Wait { start, ..*wait })).is_some()
    }

    /// Starts a message's ack wait now, if the delay of a NAK has moved it into the future.
    pub(crate) fn cancel_delay(&mut self, sequence: u64, now: Timestamp) {
        if self.get(sequence).is_some_and(|wait| wait.start > now) {
            self.postpone(sequence, now);
        }
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|waits| waits.by_sequence.keys().copied())
    }

    /// A message's key, if it is known.
    pub(crate) fn key(&self, sequence: u64) -> Option<Key> {
        self.get(sequence)?.key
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
                        self.insert(settings, sequence, None, Pending::new(position, at, 1));
                    }
                }
                Operation::Redelivered { sequence, .. } => _ = self.postpone(sequence, at),
                Operation::Postponed { sequence, at } | Operation::Naked { sequence, at } => {
                    _ = self.postpone(sequence, at)
                }
                Operation::Acked { first, count } => {
                    (first..first + count).for_each(|own| _ = self.remove(own))
                }
                Operation::Exhausted { sequence } | Operation::DeadLettered { sequence } => {
                    _ = self.remove(sequence)
                }
                _ => {}
            }
        }
    }
}
