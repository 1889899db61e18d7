//! The messages whose dead letter is not stored yet. The stream *holds* them: limits neither count nor remove them.
//!
//! Only applied commands change this set, so all replicas remove the same messages at the same log index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::rules::Rules;
use crate::consumer::Applied;

/// The held messages of one stream, by sequence.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    messages: BTreeMap<u64, HeldMessage>,
    bytes: u64,
    releases: u64,
}

#[derive(Debug)]
struct HeldMessage {
    subject: Bytes,
    size: u64,
    /// The consumers that still have to store a dead letter for it.
    consumers: BTreeSet<u64>,
}

impl DeadLetters {
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(crate) fn contains(&self, sequence: u64) -> bool {
        self.messages.contains_key(&sequence)
    }

    /// The stored size of all held messages.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A counter that grows whenever a message becomes removable again.
    pub(crate) fn releases(&self) -> u64 {
        self.releases
    }

    /// Whether a consumer other than `except` holds the message.
    pub(super) fn is_held(&self, sequence: u64, except: Option<u64>) -> bool {
        let message = self.messages.get(&sequence);
        message.is_some_and(|message| message.consumers.iter().any(|holder| Some(*holder) != except))
    }

    pub(super) fn count_of_subject(&self, subject: &[u8]) -> u64 {
        self.messages.values().filter(|message| message.subject == subject).count() as u64
    }

    /// The messages that a consumer holds.
    pub(super) fn held_by(&self, consumer: u64) -> Vec<u64> {
        let held = self.messages.iter().filter(|(_, message)| message.consumers.contains(&consumer));
        held.map(|(sequence, _)| *sequence).collect()
    }

    /// The held messages that a consumer's command has finished with.
    pub(super) fn finished_by(&self, applied: &Applied) -> Vec<u64> {
        if self.is_empty() {
            return Vec::new();
        }
        let acked = applied.acked.iter().flat_map(|range| self.messages.range(range.clone()));
        applied.exhausted.iter().chain(acked.map(|(sequence, _)| sequence)).copied().collect()
    }

    /// The first matching message from `from` on that is not held. `from` itself must match.
    #[inline]
    pub(super) fn first_removable(
        &self,
        store: &dyn StreamStore,
        filter: &Filter,
        from: u64,
    ) -> Result<Option<u64>, StoreError> {
        let mut sequence = from;
        while self.contains(sequence) {
            let Some(next) = store.next(filter, sequence + 1)? else { return Ok(None) };
            sequence = next.sequence;
        }
        Ok(Some(sequence))
    }

    /// Holds a message for a consumer, if the store has it.
    pub(super) fn hold(
        &mut self,
        store: &dyn StreamStore,
        rules: &Rules,
        consumer: u64,
        sequence: u64,
    ) -> Result<(), StoreError> {
        if let Some(held) = self.messages.get_mut(&sequence) {
            held.consumers.insert(consumer);
            return Ok(());
        }
        let Some(message) = store.load(sequence)? else { return Ok(()) };
        let size = rules.stored_size(&message.subject, &message.headers, &message.payload);
        self.bytes += size;
        let held = HeldMessage { subject: message.subject, size, consumers: BTreeSet::from([consumer]) };
        self.messages.insert(sequence, held);
        Ok(())
    }

    /// Ends a consumer's hold. Returns the message's subject if that was the last one.
    pub(super) fn release(&mut self, consumer: u64, sequence: u64) -> Option<Bytes> {
        let message = self.messages.get_mut(&sequence)?;
        if !message.consumers.remove(&consumer) || !message.consumers.is_empty() {
            return None;
        }
        let subject = message.subject.clone();
        self.forget(sequence);
        self.releases += 1;
        Some(subject)
    }

    /// Forgets a message that has left the stream.
    #[inline]
    pub(super) fn forget(&mut self, sequence: u64) {
        if let Some(message) = self.messages.remove(&sequence) {
            self.bytes -= message.size;
        }
    }
}
