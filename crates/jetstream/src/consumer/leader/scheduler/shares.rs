//! The jobs of each fairness key, and the order of their turns: the key with the fewest running jobs goes first, and among
//! those the one that has waited longest.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::jetstream::jobs::KeyJobs;
use hashbrown::HashMap;

use crate::consumer::state::job::JobState;
use crate::consumer::state::key::Key;
use crate::consumer::state::replays::ALIAS;
use crate::consumer::state::sequences::Sequences;

/// The keys that a report lists.
const LARGEST: usize = 10;
/// A key starts a job only while it has fewer than this many for each that `max_ack_pending` still allows.
const ATTEMPTS_PER_FREE: usize = 9;
/// The memory of a place in the order of turns.
const PLACE_BYTES: usize = 56;

/// The job for the next worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Retry(u64),
    Parked(u64, Key),
}

/// What a key would do with its turn. Under memory pressure, the later kinds stop first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Offer {
    Retry,
    First,
    /// A first delivery, although jobs of the key wait for their retry.
    FirstBesideRetries,
}

#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) name: Box<[u8]>,
    /// The parked jobs that are not known to wait for their ordering key, and the number of the others.
    pub(super) ready: Sequences,
    pub(super) held: usize,
    pub(super) due: Sequences,
    pub(super) running: usize,
    pub(super) unattended: usize,
    /// The delayed, due and given-up jobs.
    pub(super) retrying: usize,
    /// The attempts that have failed since a job was last finished.
    pub(super) failures: usize,
    /// The turn in which it last got a worker, or appeared.
    turn: u64,
}

/// A key's place in the order of turns: its offer, its running jobs, and its last turn.
type Place = (Offer, usize, u64, Key);

impl Share {
    fn place(&self, key: Key, retrying_max: usize) -> Option<Place> {
        let offer = match self.retrying {
            _ if !self.due.is_empty() => Offer::Retry,
            retrying if self.ready.is_empty() || retrying >= retrying_max => return None,
            0 => Offer::First,
            _ => Offer::FirstBesideRetries,
        };
        Some((offer, self.running, self.turn, key))
    }

    pub(super) fn waiting(&self) -> usize {
        self.ready.len() + self.held
    }

    fn len(&self) -> usize {
        self.waiting() + self.running + self.unattended + self.retrying
    }

    fn bytes(&self) -> usize {
        self.name.len() + self.ready.bytes() + self.due.bytes()
    }

    /// Adds a job to a state, or takes it out.
    pub(super) fn count(&mut self, job: u64, state: JobState, is_in: bool) {
        let toggle = |set: &mut Sequences| if is_in { set.insert(job) } else { set.remove(job) };
        let count = match state {
            JobState::Absent | JobState::Exhausted => return,
            JobState::Parked => {
                toggle(&mut self.ready);
                return;
            }
            JobState::Running => &mut self.running,
            JobState::Unattended => &mut self.unattended,
            JobState::Delayed | JobState::GivenUp => &mut self.retrying,
            JobState::Due => {
                toggle(&mut self.due);
                &mut self.retrying
            }
        };
        *count = if is_in { *count + 1 } else { *count - 1 };
    }

    pub(super) fn name(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }
}

/// A consumer without a fairness key has one share.
#[derive(Debug, Default)]
pub(super) struct Shares {
    /// A key with this many waiting retries starts no new job.
    pub(super) retrying_max: usize,
    pub(super) by_key: HashMap<Key, Share>,
    order: BTreeSet<Place>,
    /// The jobs that count against `max_ack_pending`: the running and the unattended ones.
    pub(super) in_attempt: usize,
    /// The ready and the held jobs.
    pub(super) waiting: usize,
    /// The number of keys with ready jobs.
    pub(super) backlogs: usize,
    turn: u64,
    share_bytes: usize,
}

impl Shares {
    pub(super) fn set_retrying_max(&mut self, retrying_max: usize) {
        self.retrying_max = retrying_max;
        self.order = self.by_key.iter().filter_map(|(key, share)| share.place(*key, retrying_max)).collect();
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_key.allocation_size() + self.order.len() * PLACE_BYTES + self.share_bytes
    }

    /// The highest offer that a key has.
    pub(super) fn last_offer(&self) -> Option<Offer> {
        self.order.last().map(|place| place.0)
    }

    /// The job of the key whose turn it is, among the offers up to `allowed`, if `free` more jobs may run.
    pub(super) fn next(&self, allowed: Offer, free: usize) -> Option<Next> {
        let first_with = |offer: Offer| {
            let places = self.order.range((offer, 0, 0, Key::NONE)..).take_while(|place| place.0 == offer);
            let mut shares = places.filter_map(|place| Some((place, self.by_key.get(&place.3)?)));
            shares
                .find(|(_, share)| share.running + share.unattended < free.saturating_mul(ATTEMPTS_PER_FREE))
        };
        let offers = [Offer::Retry, Offer::First, Offer::FirstBesideRetries].into_iter();
        let firsts = offers.filter(|offer| *offer <= allowed && free > 0).filter_map(first_with);
        let (&(.., key), share) = firsts.min_by_key(|((_, running, turn, _), _)| (running, turn))?;
        // A replayed job has had its wait.
        let parked = || share.ready.range(ALIAS..=u64::MAX).next().or_else(|| share.ready.first());
        share.due.first().map(Next::Retry).or_else(|| Some(Next::Parked(parked()?, key)))
    }

    /// Must precede the first job of a key.
    pub(super) fn open(&mut self, key: Key, name: impl FnOnce() -> Box<[u8]>) {
        self.by_key.entry(key).or_insert_with(|| {
            self.turn += 1;
            let share = Share { name: name(), turn: self.turn, ..Share::default() };
            self.share_bytes += share.bytes();
            share
        });
    }

    /// Follows a job's change of state.
    pub(super) fn shift(&mut self, key: Key, job: u64, from: JobState, to: JobState) {
        self.turn += 1;
        let turn = self.turn;
        self.change(key, |share| {
            share.count(job, from, false);
            share.count(job, to, true);
            let has_failed = |state: JobState| state.is_pending() && !state.is_in_attempt();
            match to {
                JobState::Running => share.turn = turn,
                JobState::Absent if from.is_in_attempt() => share.failures = 0,
                _ => share.failures += usize::from(has_failed(to) && !has_failed(from)),
            }
        });
    }

    /// Changes a share, and keeps the order of turns and the totals in step.
    pub(super) fn change<R>(&mut self, key: Key, change: impl FnOnce(&mut Share) -> R) -> Option<R> {
        let (share, retrying_max) = (self.by_key.get_mut(&key)?, self.retrying_max);
        let totals = |own: &Share| {
            [own.running + own.unattended, own.waiting(), usize::from(!own.ready.is_empty()), own.bytes()]
        };
        let (place, before) = (share.place(key, retrying_max), totals(share));
        let result = change(share);
        if place != share.place(key, retrying_max) {
            place.iter().for_each(|place| _ = self.order.remove(place));
            self.order.extend(share.place(key, retrying_max));
        }
        let after = if share.len() == 0 { [0; 4] } else { totals(share) };
        for (at, total) in
            [&mut self.in_attempt, &mut self.waiting, &mut self.backlogs, &mut self.share_bytes]
                .into_iter()
                .enumerate()
        {
            *total = *total + after[at] - before[at];
        }
        if share.len() == 0 {
            self.by_key.remove(&key);
            super::shrink(&mut self.by_key);
        }
        Some(result)
    }

    /// Drops the ready jobs up to this one.
    pub(super) fn purge(&mut self, up_to: u64) {
        let purged =
            self.by_key.iter().filter(|(_, own)| own.ready.first().is_some_and(|first| first <= up_to));
        for key in Vec::from_iter(purged.map(|(key, _)| *key)) {
            self.change(key, |share| share.ready.remove_up_to(up_to));
        }
    }

    /// The keys with the most unfinished jobs.
    pub(super) fn largest(&self) -> Vec<KeyJobs> {
        let shares = super::first_by(self.by_key.values(), LARGEST, |own| (Reverse(own.len()), &own.name));
        let describe = |share: &Share| KeyJobs {
            key: share.name(),
            waiting: share.waiting() as u64,
            running: share.running as u64,
            retrying: share.retrying as u64,
            unknown: share.unattended as u64,
        };
        shares.into_iter().map(describe).collect()
    }
}
