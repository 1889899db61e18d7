//! The jobs of each ordering key. So many of them occupy its *lane* at a time, and the others are held back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::jetstream::consumer::{BusyKey, SubjectsAckPending};
use hashbrown::HashMap;

use crate::consumer::state::key::{Key, Keys};
use crate::consumer::state::replays::original;
use crate::consumer::state::sequences::Sequences;
use crate::consumer::state::settings::KEYS_MAX;
use crate::waiting::KEYED_BYTES;

/// Keys that consumer info lists.
const BUSIEST: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// Its jobs that are pending, displaced, or next in line.
    pub(super) occupied: usize,
    /// The pending ones among them.
    pub(super) pending: usize,
    /// The job that was the last to occupy it.
    pub(super) latest: u64,
    pub(super) held: Sequences,
    /// The fairness key of the held jobs, unless the ordering key is a header.
    share: Key,
}

#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// `max_ack_pending_per_subject`.
    limit: usize,
    pub(super) by_key: HashMap<Key, Lane>,
    /// The keys of the held jobs, if the ordering key is a header. That of a removed message cannot be read.
    headers: Option<BTreeMap<u64, Keys>>,
    /// The number of held jobs, and of their lanes.
    pub(super) held: usize,
    holding: usize,
    held_bytes: usize,
}

impl Lanes {
    pub(super) fn new(limit: usize, is_by_header: bool) -> Self {
        Self { limit, headers: is_by_header.then(BTreeMap::new), ..Self::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_key.allocation_size()
            + self.held_bytes
            + self.headers.as_ref().map_or(0, BTreeMap::len) * KEYED_BYTES
    }

    /// Whether it holds no more jobs back. A new leader has to read each header from its message.
    pub(super) fn is_full(&self) -> bool {
        (if self.headers.is_some() { self.held } else { self.holding }) >= KEYS_MAX
    }

    pub(super) fn is_busy(&self, key: Key) -> bool {
        self.by_key.get(&key).is_some_and(|lane| lane.occupied >= self.limit)
    }

    /// Changes a lane, and keeps the totals in step.
    pub(super) fn change<R>(&mut self, key: Key, change: impl FnOnce(&mut Lane) -> R) -> R {
        let lane = self.by_key.entry(key).or_default();
        let totals = |own: &Lane| [own.held.len(), usize::from(!own.held.is_empty()), own.held.bytes()];
        let (before, result) = (totals(lane), change(lane));
        let is_empty = lane.occupied == 0 && lane.held.is_empty();
        let after = if is_empty { [0; 3] } else { totals(lane) };
        for (at, total) in [&mut self.held, &mut self.holding, &mut self.held_bytes].into_iter().enumerate() {
            *total = *total + after[at] - before[at];
        }
        if is_empty {
            self.by_key.remove(&key);
            super::shrink(&mut self.by_key);
        }
        result
    }

    pub(super) fn hold(&mut self, job: u64, keys: Keys) {
        self.headers.iter_mut().for_each(|headers| _ = headers.insert(job, keys));
        self.change(keys.lane, |lane| {
            lane.share = keys.share;
            lane.held.insert(job);
        });
    }

    /// Takes a job out of the held ones, and returns its keys. `lane` may be wrong if it is a header.
    pub(super) fn take(&mut self, job: u64, lane: Key) -> Option<Keys> {
        let tagged = self.headers.as_mut().and_then(|headers| headers.remove(&job));
        let lane = tagged.map_or(lane, |keys| keys.lane);
        let share = self.change(lane, |own| own.held.remove(job).then_some(own.share))?;
        tagged.or(Some(Keys { lane, share }))
    }

    /// Takes the first held job of a lane that has room.
    pub(super) fn take_next(&mut self, lane: Key) -> Option<(u64, Keys)> {
        let job = self.by_key.get(&lane).filter(|own| own.occupied < self.limit)?.held.first()?;
        Some((job, self.take(job, lane)?))
    }

    /// Drops the held jobs up to this one.
    pub(super) fn purge(&mut self, up_to: u64) {
        let purged =
            self.by_key.iter().filter(|(_, own)| own.held.first().is_some_and(|first| first <= up_to));
        for key in Vec::from_iter(purged.map(|(key, _)| *key)) {
            self.change(key, |lane| lane.held.remove_up_to(up_to));
        }
        self.headers.iter_mut().for_each(|headers| headers.extract_if(..=up_to, |_, _| true).for_each(drop));
    }

    /// Adds the keys with pending jobs and the busiest ones. Returns how many of its jobs could be pending at once.
    pub(super) fn describe(&self, info: &mut SubjectsAckPending) -> usize {
        let describe = |lane: &Lane| {
            Some(BusyKey { held_back: lane.held.len() as u64, first_seq: original(lane.held.first()?) })
        };
        let lanes = self.by_key.values();
        info.busiest = super::first_by(lanes.clone().filter_map(describe), BUSIEST, |key| {
            (Reverse(key.held_back), key.first_seq)
        });
        info.subjects = lanes.clone().filter(|lane| lane.pending > 0).count() as u64;
        info.is_blocked |= self.is_full();
        lanes.map(|lane| (lane.occupied + lane.held.len()).min(self.limit)).sum()
    }
}
