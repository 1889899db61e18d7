//! The pending and parked messages of a consumer, by ordering key.
//!
//! After a leader change, a consumer looks up the keys of its unacknowledged and held-back messages before it delivers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::consumer::BusyKey;
use hashbrown::HashMap;

use super::unread::Unread;
use crate::consumer::state::key::Key;
use crate::consumer::state::replays::original;
use crate::consumer::state::sequences::Sequences;
use crate::consumer::state::settings::{KEYS_MAX, Settings};

/// Keys that consumer info lists.
const BUSIEST: usize = 5;

#[derive(Debug, Default)]
struct Queue {
    pending: usize,
    /// Those of the pending messages that have left the stream.
    displaced: usize,
    parked: Sequences,
}

/// Only the leader has it, and builds it from the state.
#[derive(Debug)]
pub(super) struct KeyIndex {
    /// Pending messages per key.
    limit: usize,
    pending: BTreeMap<u64, Key>,
    /// The keys of the parked messages, if they are headers. Those of a removed message cannot be read.
    headers: Option<BTreeMap<u64, Key>>,
    queues: HashMap<Key, Queue>,
    /// The number of parked messages, and of their keys.
    parked: usize,
    parked_keys: usize,
    /// Parked messages whose key is below the limit again.
    freed: BTreeMap<u64, Key>,
    /// Those that a fair consumer has yet to queue for their turn.
    newly_freed: Option<Vec<u64>>,
    /// Displaced messages whose key is not known.
    unknown: BTreeSet<u64>,
    /// The other displaced messages.
    displaced: BTreeSet<u64>,
    pub(super) unread: Unread,
}

impl KeyIndex {
    /// An index that has yet to be built.
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            limit: settings.pending_per_key_max,
            pending: BTreeMap::new(),
            headers: settings.orders_by_header().then(BTreeMap::new),
            queues: HashMap::new(),
            parked: 0,
            parked_keys: 0,
            freed: BTreeMap::new(),
            newly_freed: settings.is_fair().then(Vec::new),
            unknown: BTreeSet::new(),
            displaced: BTreeSet::new(),
            unread: Unread::ALL,
        }
    }

    /// The first parked message that may be delivered.
    pub(super) fn freed(&self) -> Option<u64> {
        self.freed.keys().next().copied()
    }

    pub(super) fn take_newly_freed(&mut self) -> Vec<u64> {
        self.newly_freed.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn parked(&self) -> usize {
        self.parked
    }

    /// Whether it takes no more parked messages.
    pub(super) fn is_full(&self, parked_max: usize) -> bool {
        self.parked >= parked_max || self.parked_keys >= KEYS_MAX
    }

    /// Whether a message must be parked. It never overtakes a parked one of its key.
    pub(super) fn must_park(&self, sequence: u64, key: Key) -> bool {
        self.queues.get(&key).is_some_and(|queue| {
            queue.pending >= self.limit || !queue.parked.is_empty() && !self.freed.contains_key(&sequence)
        })
    }

    /// Parks a message. If it is deliverable at once, that may be in place of a later one of its key.
    pub(super) fn park(&mut self, sequence: u64, key: Key) {
        self.headers.iter_mut().for_each(|headers| _ = headers.insert(sequence, key));
        self.freed.remove(&sequence);
        let queue = self.queues.entry(key).or_default();
        self.parked_keys += usize::from(queue.parked.is_empty());
        self.parked += usize::from(queue.parked.insert(sequence));
        let room = self.limit.saturating_sub(queue.pending);
        let beyond = (room < queue.parked.len()).then(|| queue.parked.iter().nth(room)).flatten();
        if room > 0 && beyond.is_none_or(|beyond| sequence < beyond) {
            beyond.iter().for_each(|beyond| _ = self.freed.remove(beyond));
            self.freed.insert(sequence, key);
            self.newly_freed.iter_mut().for_each(|own| own.push(sequence));
        }
    }

    /// A new or a parked message has become pending.
    pub(super) fn deliver(&mut self, sequence: u64, key: Key) {
        self.pending.insert(sequence, key);
        self.queues.entry(key).or_default().pending += 1;
        if self.parked > 0 {
            self.unpark(sequence, key);
        }
    }

    fn unpark(&mut self, sequence: u64, key: Key) {
        self.freed.remove(&sequence);
        self.headers.iter_mut().for_each(|headers| _ = headers.remove(&sequence));
        if let Some(queue) = self.queues.get_mut(&key)
            && queue.parked.remove(sequence)
        {
            self.parked -= 1;
            self.parked_keys -= usize::from(queue.parked.is_empty());
        }
    }

    /// A message is no longer pending.
    pub(super) fn remove_pending(&mut self, sequence: u64) {
        self.unknown.remove(&sequence);
        let Some(key) = self.pending.remove(&sequence) else { return };
        let Some(queue) = self.queues.get_mut(&key) else { return };
        queue.pending -= 1;
        queue.displaced -= usize::from(self.displaced.remove(&sequence));
        self.free(key);
    }

    /// A parked message is gone. Its key is needed unless that is a header, or the message was freed.
    pub(super) fn remove_parked(&mut self, sequence: u64, key: Option<Key>) {
        let known = self.headers.as_ref().unwrap_or(&self.freed).get(&sequence).copied();
        if let Some(key) = key.or(known) {
            self.unpark(sequence, key);
            self.free(key);
        }
    }

    pub(super) fn remove_parked_up_to(&mut self, last: u64) {
        for known in self.headers.iter_mut().chain([&mut self.freed]) {
            known.extract_if(..=last, |_, _| true).for_each(drop);
        }
        let mut purged = Vec::new();
        for (key, Queue { parked, .. }) in &mut self.queues {
            if parked.first().is_some_and(|first| first <= last) {
                self.parked -= parked.len();
                parked.remove_up_to(last);
                self.parked += parked.len();
                self.parked_keys -= usize::from(parked.is_empty());
                purged.push(*key);
            }
        }
        // The order in which they are freed must not depend on that of the hash table.
        purged.sort_unstable();
        purged.into_iter().for_each(|key| self.free(key));
    }

    /// Frees the parked messages for which a key has room, or drops its empty queue.
    fn free(&mut self, key: Key) {
        let Some(queue) = self.queues.get(&key) else { return };
        for sequence in queue.parked.iter().take(self.limit.saturating_sub(queue.pending)) {
            if self.freed.insert(sequence, key).is_none() {
                self.newly_freed.iter_mut().for_each(|own| own.push(sequence));
            }
        }
        if queue.pending == 0 && queue.parked.is_empty() {
            self.queues.remove(&key);
        }
    }

    /// Notes a displaced message. If its key is unknown, any new message could overtake it.
    pub(super) fn add_displaced(&mut self, sequence: u64, key: Option<Key>) {
        if let Some(key) = key.filter(|_| !self.pending.contains_key(&sequence)) {
            self.deliver(sequence, key);
        }
        match self.pending.get(&sequence).and_then(|key| self.queues.get_mut(key)) {
            Some(queue) => queue.displaced += usize::from(self.displaced.insert(sequence)),
            None => _ = self.unknown.insert(sequence),
        }
    }

    pub(super) fn has_unknown_keys(&self) -> bool {
        !self.unknown.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len() + self.parked
    }

    /// The number of keys with pending messages in the stream.
    pub(super) fn keys_pending(&self) -> usize {
        self.queues.values().filter(|queue| queue.pending > queue.displaced).count()
    }

    /// How many of its messages could be pending at once.
    pub(super) fn parallelism(&self) -> usize {
        self.queues.values().map(|queue| (queue.pending + queue.parked.len()).min(self.limit)).sum()
    }

    /// The keys with the most parked messages.
    pub(super) fn busiest(&self) -> Vec<BusyKey> {
        let describe = |queue: &Queue| {
            Some(BusyKey { held_back: queue.parked.len() as u64, first_seq: original(queue.parked.first()?) })
        };
        let order = |key: &BusyKey| (Reverse(key.held_back), key.first_seq);
        let mut keys = Vec::from_iter(self.queues.values().filter_map(describe));
        if keys.len() > BUSIEST {
            keys.select_nth_unstable_by_key(BUSIEST, order);
            keys.truncate(BUSIEST);
        }
        keys.sort_unstable_by_key(order);
        keys
    }
}
