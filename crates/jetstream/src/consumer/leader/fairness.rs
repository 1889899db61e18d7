//! Decides which fairness key gets the next worker: the one with the fewest running jobs, and among those the one that
//! has waited longest for its turn.
//!
//! A fair consumer parks its whole backlog, so the replicated state has one position like any other. Only the leader knows
//! which parked message has which key.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::consumer::OrderingKey;
use api::jetstream::jobs::KeyJobs;
use hashbrown::HashMap;

use super::unread::Unread;
use crate::consumer::state::key::{Key, key_of, name_of};
use crate::consumer::state::replays::is_alias;
use crate::consumer::state::sequences::Sequences;
use crate::consumer::state::settings::KEYS_MAX;

/// The keys that a report lists.
const LARGEST: usize = 10;

/// The state of a pending message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    /// An earlier leader has delivered it. It counts against the limit of running jobs, but not against its key, which
    /// would otherwise get no turn for a whole ack wait if the ack was lost with that leader.
    Inherited,
    /// It waits for the delay of its NAK, or for its dead letter.
    Delayed,
    /// Its retry waits for a worker.
    Due,
}

/// The job for the next worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Retry(u64),
    Parked(u64, Key),
}

/// The jobs of one key.
#[derive(Debug, Default)]
struct Share {
    name: Box<[u8]>,
    waiting: Sequences,
    due: BTreeSet<u64>,
    running: usize,
    inherited: usize,
    /// The delayed and the due jobs.
    retrying: usize,
    /// The turn in which it last got a worker, or appeared.
    turn: u64,
}

/// A key's place in the order of turns: its running jobs, and its last turn.
type Place = (usize, u64, Key);

impl Share {
    /// `None` if it has no job for a worker.
    fn place(&self, key: Key, retrying_max: usize) -> Option<Place> {
        let has_job = !self.due.is_empty() || !self.waiting.is_empty() && self.retrying < retrying_max;
        has_job.then_some((self.running, self.turn, key))
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.running + self.inherited + self.retrying
    }

    fn count(&mut self, phase: Phase) -> &mut usize {
        match phase {
            Phase::Running => &mut self.running,
            Phase::Inherited => &mut self.inherited,
            Phase::Delayed | Phase::Due => &mut self.retrying,
        }
    }
}

#[derive(Debug)]
pub(super) struct Fairness {
    form: OrderingKey,
    /// A key with this many waiting retries starts no new job.
    retrying_max: usize,
    shares: HashMap<Key, Share>,
    order: BTreeSet<Place>,
    pending: BTreeMap<u64, (Key, Phase)>,
    running: usize,
    /// The number of keys with waiting jobs.
    backlogs: usize,
    turn: u64,
    pub(super) unread: Unread,
}

impl Fairness {
    /// An index that has yet to be built.
    pub(super) fn new(form: OrderingKey, retrying_max: usize) -> Self {
        let (shares, order, pending) = Default::default();
        Self {
            form,
            retrying_max,
            shares,
            order,
            pending,
            running: 0,
            backlogs: 0,
            turn: 0,
            unread: Unread::ALL,
        }
    }

    pub(super) fn set_retrying_max(&mut self, retrying_max: usize) {
        self.retrying_max = retrying_max;
        self.order = self.shares.iter().filter_map(|(key, share)| share.place(*key, retrying_max)).collect();
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// Whether no further key may have waiting jobs.
    pub(super) fn is_full(&self) -> bool {
        self.backlogs >= KEYS_MAX
    }

    /// The waiting jobs of the keys that start none, because too many of theirs wait for a retry.
    pub(super) fn stopped(&self) -> u64 {
        if self.pending.len() - self.running < self.retrying_max {
            return 0;
        }
        let stopped = self.shares.values().filter(|share| share.retrying >= self.retrying_max);
        stopped.map(|share| share.waiting.len() as u64).sum()
    }

    pub(super) fn next(&self) -> Option<Next> {
        let (.., key) = self.order.first()?;
        let share = self.shares.get(key)?;
        let retry = share.due.first().map(|sequence| Next::Retry(*sequence));
        retry.or_else(|| Some(Next::Parked(share.waiting.first()?, *key)))
    }

    pub(super) fn key(&self, sequence: u64, subject: &[u8]) -> Key {
        if is_alias(sequence) { Key::REPLAYS } else { key_of(&self.form, subject, b"") }
    }

    /// The key of a job that is about to be added.
    fn open(&mut self, sequence: u64, subject: &[u8]) -> Key {
        let key = self.key(sequence, subject);
        self.shares.entry(key).or_insert_with(|| {
            self.turn += 1;
            let name = if is_alias(sequence) { Box::default() } else { name_of(&self.form, subject) };
            Share { name, turn: self.turn, ..Share::default() }
        });
        key
    }

    pub(super) fn add_waiting(&mut self, sequence: u64, subject: &[u8]) {
        let key = self.open(sequence, subject);
        self.change(key, |share| _ = share.waiting.insert(sequence));
    }

    pub(super) fn remove_waiting(&mut self, sequence: u64, key: Key) {
        self.change(key, |share| _ = share.waiting.remove(sequence));
    }

    /// Adds a pending message, which may have been waiting.
    pub(super) fn add_pending(&mut self, sequence: u64, subject: &[u8], phase: Phase) {
        let key = self.open(sequence, subject);
        let before = self.pending.insert(sequence, (key, phase));
        self.shift(sequence, key, before.map(|(_, phase)| phase), Some(phase));
    }

    /// Follows a message that was added as pending. `None` means that it is finished.
    pub(super) fn set_phase(&mut self, sequence: u64, phase: Option<Phase>) {
        let Some((key, own)) = self.pending.get_mut(&sequence) else { return };
        let (key, before) = (*key, *own);
        match phase {
            Some(phase) if phase == before => return,
            Some(phase) => *own = phase,
            None => _ = self.pending.remove(&sequence),
        }
        self.shift(sequence, key, Some(before), phase);
    }

    fn shift(&mut self, sequence: u64, key: Key, from: Option<Phase>, to: Option<Phase>) {
        let [was_running, is_running] =
            [from, to].map(|phase| matches!(phase, Some(Phase::Running | Phase::Inherited)));
        self.running = self.running + usize::from(is_running) - usize::from(was_running);
        self.turn += 1;
        let turn = self.turn;
        self.change(key, |share| {
            match from {
                Some(phase) => *share.count(phase) -= 1,
                None => _ = share.waiting.remove(sequence),
            }
            if let Some(phase) = to {
                *share.count(phase) += 1;
            }
            if to == Some(Phase::Due) {
                share.due.insert(sequence);
            } else if from == Some(Phase::Due) {
                share.due.remove(&sequence);
            }
            if to == Some(Phase::Running) {
                share.turn = turn;
            }
        });
    }

    /// All messages up to this one left the stream.
    pub(super) fn purge(&mut self, up_to: u64) {
        while let Some(&first) = self.pending.keys().next().filter(|first| **first <= up_to) {
            self.set_phase(first, None);
        }
        let purged =
            self.shares.iter().filter(|(_, own)| own.waiting.first().is_some_and(|first| first <= up_to));
        for key in Vec::from_iter(purged.map(|(key, _)| *key)) {
            self.change(key, |share| share.waiting.remove_up_to(up_to));
        }
    }

    /// Changes a share, and keeps the order of turns in step.
    fn change(&mut self, key: Key, change: impl FnOnce(&mut Share)) {
        let Some(share) = self.shares.get_mut(&key) else { return };
        let (before, had_backlog) = (share.place(key, self.retrying_max), !share.waiting.is_empty());
        change(share);
        let after = share.place(key, self.retrying_max);
        if before != after {
            before.iter().for_each(|place| _ = self.order.remove(place));
            self.order.extend(after);
        }
        self.backlogs = self.backlogs + usize::from(!share.waiting.is_empty()) - usize::from(had_backlog);
        if share.len() == 0 {
            self.shares.remove(&key);
            if self.shares.capacity() > 4 * self.shares.len().max(4) {
                self.shares.shrink_to(2 * self.shares.len());
            }
        }
    }

    /// The keys with the most unfinished jobs.
    pub(super) fn largest(&self) -> Vec<KeyJobs> {
        fn order(share: &Share) -> (Reverse<usize>, &[u8]) {
            (Reverse(share.len()), &share.name)
        }
        let mut shares = Vec::from_iter(self.shares.values());
        if shares.len() > LARGEST {
            shares.select_nth_unstable_by_key(LARGEST, |share| order(share));
            shares.truncate(LARGEST);
        }
        shares.sort_unstable_by_key(|share| order(share));
        let describe = |share: &Share| KeyJobs {
            key: String::from_utf8_lossy(&share.name).into_owned(),
            waiting: share.waiting.len() as u64,
            running: (share.running + share.inherited) as u64,
            retrying: share.retrying as u64,
        };
        shares.into_iter().map(describe).collect()
    }
}
