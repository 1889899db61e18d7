//! The messages whose dead letter is not stored yet. The stream *holds* them: limits neither count nor remove them.
//!
//! Only applied commands change this set, so all replicas remove the same messages at the same log index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::HashMap;
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::rules::Rules;
use super::steps::Steps;
use crate::consumer::Applied;

/// The held messages of one stream, by sequence.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    messages: BTreeMap<u64, HeldMessage>,
    bytes: u64,
    releases: u64,
    prefix: HeldPrefix,
    subjects: HashMap<Bytes, HeldSubject>,
}

#[derive(Debug, Default)]
struct HeldSubject {
    messages: u64,
    prefix: HeldPrefix,
}

/// Remembers how far the oldest messages of a stream or subject are held, so that each publish to a full stream
/// does not walk over them again. It is a cache, and differs between replicas.
#[derive(Debug, Default)]
struct HeldPrefix {
    /// Every stored message up to this sequence is held or in `released`.
    end: u64,
    released: BTreeSet<u64>,
}

/// The result of the search for the oldest message that limits may remove.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Removable {
    Found(u64),
    None,
    /// The meter is spent. The next search continues where this one ended.
    Paused,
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
        self.subjects.get(subject).map_or(0, |held| held.messages)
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

    /// Finds the oldest message of a subject, or of the stream, that is not held. `first` is the oldest of all.
    #[inline]
    pub(super) fn first_removable(
        &mut self,
        store: &dyn StreamStore,
        subject: Option<&[u8]>,
        first: u64,
        steps: &mut Steps,
    ) -> Result<Removable, StoreError> {
        if !self.contains(first) {
            return Ok(Removable::Found(first));
        }
        let (prefix, filter) =
            match subject.and_then(|subject| Some((self.subjects.get_mut(subject)?, subject))) {
                Some((held, subject)) => (&mut held.prefix, Filter::one(subject)),
                None => (&mut self.prefix, Filter::All),
            };
        while let Some(&sequence) = prefix.released.first() {
            if store.subject_of(sequence)?.is_some() {
                return Ok(Removable::Found(sequence));
            }
            // It was lost to damage.
            prefix.released.pop_first();
        }
        while let Some(next) = store.next(&filter, first.max(prefix.end) + 1)? {
            if !self.messages.contains_key(&next.sequence) {
                return Ok(Removable::Found(next.sequence));
            }
            prefix.end = next.sequence;
            if !steps.take(store) {
                return Ok(Removable::Paused);
            }
        }
        Ok(Removable::None)
    }

    /// Holds a message for a consumer, if the store has it.
    pub(crate) fn hold(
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
        // A slice of the loaded record would keep its payload in memory.
        let subject = Bytes::copy_from_slice(&message.subject);
        let of_subject = self.subjects.entry(subject.clone()).or_default();
        of_subject.messages += 1;
        of_subject.prefix.released.remove(&sequence);
        self.prefix.released.remove(&sequence);
        let held = HeldMessage { subject, size, consumers: BTreeSet::from([consumer]) };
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
        self.forget(sequence, &subject);
        self.releases += 1;
        let of_subject = self.subjects.get_mut(&subject).map(|held| &mut held.prefix);
        for prefix in of_subject.into_iter().chain([&mut self.prefix]).filter(|prefix| sequence <= prefix.end)
        {
            prefix.released.insert(sequence);
        }
        Some(subject)
    }

    /// Forgets a message that has left the stream.
    #[inline]
    pub(super) fn forget(&mut self, sequence: u64, subject: &[u8]) {
        if self.is_empty() {
            return;
        }
        let message = self.messages.remove(&sequence);
        self.bytes -= message.as_ref().map_or(0, |message| message.size);
        self.prefix.released.remove(&sequence);
        if let Some(held) = self.subjects.get_mut(subject) {
            held.prefix.released.remove(&sequence);
            held.messages -= u64::from(message.is_some());
            if held.messages == 0 {
                self.subjects.remove(subject);
            }
        }
        if self.is_empty() {
            // An empty hash table would keep its capacity.
            (self.prefix, self.subjects) = Default::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use api::jetstream::stream::StreamConfig;
    use store::Timestamp;
    use store::disk::fault::FaultDisk;
    use store::stream::{Append, Cache, Expiry, FileOptions, FileStore, MemoryStore};

    use super::*;

    const SUBJECTS: [&[u8]; 3] = [b"a", b"b", b"c"];

    fn store_with(messages: u64) -> MemoryStore {
        let mut store = MemoryStore::new();
        for sequence in 1..=messages {
            let (subject, timestamp, expiry) =
                (SUBJECTS[sequence as usize % 3], Timestamp(1), Expiry::MaxAge);
            store
                .append(Append { sequence, timestamp, subject, headers: b"", payload: b"", expiry })
                .unwrap();
        }
        store
    }

    /// Searches 10 messages per step. Returns the result and the number of steps.
    fn search(
        held: &mut DeadLetters,
        store: &MemoryStore,
        subject: Option<&[u8]>,
        first: u64,
    ) -> (Option<u64>, u32) {
        let (mut steps, mut count) = (Steps::default(), 0);
        loop {
            store.meter().limit(10 * store::stream::Meter::ITEM);
            count += 1;
            match held.first_removable(store, subject, first, &mut steps).unwrap() {
                Removable::Found(sequence) => return (Some(sequence), count),
                Removable::None => return (None, count),
                Removable::Paused => {}
            }
        }
    }

    #[test]
    fn held_messages_are_passed_once_and_in_steps() {
        let (store, rules) = (store_with(1001), Rules::new(&StreamConfig::default()));
        let mut held = DeadLetters::default();
        (1..=1000).for_each(|sequence| held.hold(&store, &rules, 1, sequence).unwrap());
        assert_eq!(search(&mut held, &store, None, 1), (Some(1001), 91));
        assert_eq!(search(&mut held, &store, None, 1), (Some(1001), 1));
        held.release(1, 500);
        assert_eq!(search(&mut held, &store, None, 1), (Some(500), 1));
    }

    #[test]
    fn a_held_message_keeps_no_payload_in_memory() {
        let options = FileOptions::new(7, Arc::new(Cache::new(1 << 20)));
        let (mut store, _) =
            FileStore::open(Arc::new(FaultDisk::new(1)), Path::new("/stream"), options).unwrap();
        let (timestamp, payload, expiry) = (Timestamp(1), &vec![0; 100_000], Expiry::MaxAge);
        store
            .append(Append { sequence: 1, timestamp, subject: b"a", headers: b"", payload, expiry })
            .unwrap();
        let mut held = DeadLetters::default();
        held.hold(&store, &Rules::new(&StreamConfig::default()), 1, 1).unwrap();
        let subject = held.release(1, 1).unwrap().try_into_mut().expect("the subject has its own allocation");
        assert!(subject.capacity() < 100, "{}", subject.capacity());
    }

    #[test]
    fn the_last_release_frees_the_table_of_subjects() {
        let (store, rules) = (store_with(3), Rules::new(&StreamConfig::default()));
        let mut held = DeadLetters::default();
        (1..=3).for_each(|sequence| held.hold(&store, &rules, 1, sequence).unwrap());
        (1..=3).for_each(|sequence| drop(held.release(1, sequence)));
        assert_eq!(held.subjects.allocation_size(), 0);
    }

    #[test]
    fn the_cached_search_agrees_with_a_plain_one() {
        let (mut store, rules) = (store_with(60), Rules::new(&StreamConfig::default()));
        let (mut held, mut random) = (DeadLetters::default(), 1_u64);
        for _ in 0..3000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let sequence = (random >> 33) % 60 + 1;
            match (random >> 50) % 100 {
                0 => store
                    .remove(sequence, false)
                    .unwrap()
                    .into_iter()
                    .for_each(|old| held.forget(sequence, &old.subject)),
                1..=20 => drop(held.release(1, sequence)),
                _ => held.hold(&store, &rules, 1, sequence).unwrap(),
            }
            for subject in SUBJECTS.map(Some).into_iter().chain([None]) {
                let filter = subject.map_or(Filter::All, Filter::one);
                let stored = store.search(&filter, 1..=60, 60).unwrap().sequences;
                let Some(&first) = stored.first() else { continue };
                let (kept, free): (Vec<u64>, Vec<u64>) =
                    stored.iter().partition(|sequence| held.contains(**sequence));
                assert_eq!(search(&mut held, &store, subject, first).0, free.first().copied());
                assert_eq!(
                    subject.map_or(held.len() as u64, |subject| held.count_of_subject(subject)),
                    kept.len() as u64
                );
            }
        }
    }
}
