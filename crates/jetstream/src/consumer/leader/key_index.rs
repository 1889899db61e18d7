//! The pending and parked messages of a consumer, by ordering key.
//!
//! After a leader change, a consumer looks up the keys of its unacknowledged and held-back messages before it delivers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::consumer::BusyKey;
use hashbrown::HashMap;

use crate::consumer::state::key::Key;
use crate::consumer::state::replays::original;

/// Keys that consumer info lists.
const BUSIEST: usize = 5;

#[derive(Debug, Default)]
struct Queue {
    pending: usize,
    /// Those of the pending messages that have left the stream.
    displaced: usize,
    parked: BTreeSet<u64>,
}

/// Only the leader has it, and builds it from the state.
#[derive(Debug)]
pub(super) struct KeyIndex {
    /// Pending messages per key.
    limit: usize,
    /// The headers of a removed message cannot be read, so each key is remembered.
    keys: BTreeMap<u64, Key>,
    queues: HashMap<Key, Queue>,
    /// Parked messages whose key is below the limit again.
    freed: BTreeSet<u64>,
    /// Displaced messages whose key is not known.
    unknown: BTreeSet<u64>,
    /// The other displaced messages.
    displaced: BTreeSet<u64>,
    /// While the index is being built, the sequence from which messages are still missing.
    unread: Option<u64>,
}

impl KeyIndex {
    /// An index that has yet to be built.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            keys: BTreeMap::new(),
            queues: HashMap::new(),
            freed: BTreeSet::new(),
            unknown: BTreeSet::new(),
            displaced: BTreeSet::new(),
            unread: Some(0),
        }
    }

    pub(super) fn unread(&self) -> Option<u64> {
        self.unread
    }

    /// Adds the next message of the state. One that no longer exists has no key.
    pub(super) fn build(&mut self, sequence: u64, key: Option<Key>, is_parked: bool) {
        match key {
            Some(key) if is_parked => self.park(sequence, key),
            Some(key) => self.deliver(sequence, key),
            None => {}
        }
        self.unread = Some(sequence.saturating_add(1));
    }

    pub(super) fn finish_building(&mut self) {
        self.unread = None;
        self.freed = self.queues.values().flat_map(|queue| queue.deliverable(self.limit)).collect();
    }

    /// The first parked message that may be delivered.
    pub(super) fn freed(&self) -> Option<u64> {
        self.freed.first().copied()
    }

    /// Whether a message must be parked. It never overtakes a parked one of its key.
    pub(super) fn must_park(&self, sequence: u64, key: Key) -> bool {
        let is_full = |queue: &Queue| queue.pending >= self.limit || !queue.parked.is_empty();
        !self.freed.contains(&sequence) && self.queues.get(&key).is_some_and(is_full)
    }

    pub(super) fn park(&mut self, sequence: u64, key: Key) {
        self.keys.insert(sequence, key);
        self.queues.entry(key).or_default().parked.insert(sequence);
    }

    /// Parks a message that may be deliverable at once, in place of a later one of its key.
    pub(super) fn insert(&mut self, sequence: u64, key: Key) {
        self.keys.insert(sequence, key);
        let queue = self.queues.entry(key).or_default();
        queue.parked.insert(sequence);
        let room = self.limit.saturating_sub(queue.pending);
        self.freed.insert(sequence);
        if let Some(beyond) = queue.parked.iter().nth(room) {
            self.freed.remove(&sequence.max(*beyond));
        }
    }

    /// A new or a parked message has become pending.
    pub(super) fn deliver(&mut self, sequence: u64, key: Key) {
        self.keys.insert(sequence, key);
        self.freed.remove(&sequence);
        let queue = self.queues.entry(key).or_default();
        queue.parked.remove(&sequence);
        queue.pending += 1;
    }

    /// A message is neither pending nor parked any more.
    pub(super) fn remove(&mut self, sequence: u64) {
        self.unknown.remove(&sequence);
        let Some(key) = self.keys.remove(&sequence) else { return };
        let Some(queue) = self.queues.get_mut(&key) else { return };
        self.freed.remove(&sequence);
        if !queue.parked.remove(&sequence) {
            queue.pending -= 1;
            queue.displaced -= usize::from(self.displaced.remove(&sequence));
        }
        self.freed.extend(queue.deliverable(self.limit));
        if queue.pending == 0 && queue.parked.is_empty() {
            self.queues.remove(&key);
        }
    }

    /// Notes a displaced message. If its key is unknown, any new message could overtake it.
    pub(super) fn add_displaced(&mut self, sequence: u64, key: Option<Key>) {
        if let Some(key) = key.filter(|_| !self.keys.contains_key(&sequence)) {
            self.deliver(sequence, key);
        }
        match self.keys.get(&sequence).and_then(|key| self.queues.get_mut(key)) {
            Some(queue) => queue.displaced += usize::from(self.displaced.insert(sequence)),
            None => _ = self.unknown.insert(sequence),
        }
    }

    pub(super) fn has_unknown_keys(&self) -> bool {
        !self.unknown.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.len() * crate::waiting::KEYED_BYTES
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
            Some(BusyKey {
                held_back: queue.parked.len() as u64,
                first_seq: original(*queue.parked.first()?),
            })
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

impl Queue {
    /// The parked messages for which the limit leaves room.
    fn deliverable(&self, limit: usize) -> impl Iterator<Item = u64> {
        self.parked.iter().copied().take(limit.saturating_sub(self.pending))
    }
}
