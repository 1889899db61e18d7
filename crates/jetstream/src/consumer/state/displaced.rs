//! Pending messages that left the stream while a worker had them. Each occupies its ordering key until the worker
//! answers or its ack wait ends.
//!
//! Replicas derive them from the log, so that a new leader knows them. Checkpoints and digests leave them out.
//! A header key is gone with its message, and an unfiltered purge reports no subjects. A new leader does not know
//! such a key, so all new messages wait for it.

use api::jetstream::consumer::OrderingKey;
use store::Timestamp;

use super::agenda::Agenda;
use super::command::{Operation, Operations};
use super::key::{Key, key_of};
use super::progress::{Pending, State};
use super::settings::Settings;

/// Further messages free their keys at once.
const DISPLACED_MAX: usize = 65_536;

#[derive(Debug, Clone, Default)]
pub(crate) struct Displaced(Agenda<Wait>);

/// The ack wait of one message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Wait {
    end: Timestamp,
    length: i64,
    key: Option<Key>,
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
        let has_room = self.0.len() < DISPLACED_MAX;
        let Some(length) = settings.wait(pending.count).filter(|_| settings.limits_keys() && has_room) else {
            return false;
        };
        let key = match settings.ordering() {
            OrderingKey::Header(_) => None,
            ordering => subject.map(|subject| key_of(ordering, subject, b"")),
        };
        self.0.set(sequence, Wait { end: Timestamp(pending.at.0.saturating_add(length)), length, key });
        true
    }

    #[inline]
    pub(crate) fn contains(&self, sequence: u64) -> bool {
        self.0.get(sequence).is_some()
    }

    /// Returns false if the message was not in the set.
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        self.0.remove(sequence)
    }

    /// Restarts a message's ack wait. Returns false if it is not in the set.
    pub(crate) fn postpone(&mut self, sequence: u64, start: Timestamp) -> bool {
        let Some(wait) = self.0.get(sequence) else { return false };
        self.0.set(sequence, Wait { end: Timestamp(start.0.saturating_add(wait.length)), ..wait });
        true
    }

    /// Starts a message's ack wait now, if the delay of a NAK has moved it into the future.
    pub(crate) fn cancel_delay(&mut self, sequence: u64, now: Timestamp) {
        if self.0.get(sequence).is_some_and(|wait| wait.end.0 > now.0.saturating_add(wait.length)) {
            self.postpone(sequence, now);
        }
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.0.iter()
    }

    /// A message's key, if it is known.
    pub(crate) fn key(&self, sequence: u64) -> Option<Key> {
        self.0.get(sequence)?.key
    }

    /// The ack wait that ends first, with its sequence.
    pub(crate) fn first(&self) -> Option<(Timestamp, u64)> {
        self.0.first().map(|(wait, sequence)| (wait.end, sequence))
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
