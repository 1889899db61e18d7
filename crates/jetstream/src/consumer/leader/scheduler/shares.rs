//! The order in which fairness keys get their turns.
//!
//! Among the keys that their rules let start a job, the highest priority goes first, and then the fewest running jobs per
//! weight. Ties go to the key that has waited longest. Whole jobs cannot express every ratio of weights, so if there are weights,
//! ties first go to the key that has had the least of the workers' time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::jetstream::consumer::KeyRule;
use hashbrown::HashMap;
use store::Timestamp;

use super::share::Share;
use crate::consumer::state::job::JobState;
use crate::consumer::state::key::Key;
use crate::consumer::state::replays::ALIAS;
use crate::consumer::state::rules::Rules;

/// A key starts a job only while it has fewer than this many for each that `max_ack_pending` still allows.
const ATTEMPTS_PER_FREE: usize = 9;
/// The memory of a place in the order of turns, of a timer, and of a key's entry in the names.
const PLACE_BYTES: usize = 48;
const TIMER_BYTES: usize = 32;
const NAME_BYTES: usize = 48;
/// The nanoseconds in a unit of [`Share::usage`]. With it, the usage lasts for millennia of work.
const USAGE_NANOS: u128 = 64;

static NO_RULE: KeyRule = KeyRule::DEFAULT;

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

const OFFERS: [Offer; 3] = [Offer::Retry, Offer::First, Offer::FirstBesideRetries];

/// A key's place in the order of turns. The lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    priority: Reverse<i16>,
    running_per_weight: u32,
    usage: u64,
    turn: u64,
    key: Key,
}

/// Everything besides a share that decides its place.
#[derive(Debug, Default)]
pub(super) struct Policy {
    /// A key with this many waiting retries starts no new job.
    pub(super) retrying_max: usize,
    pub(super) rules: Option<Arc<Rules>>,
}

impl Policy {
    pub(super) fn all(&self) -> &[KeyRule] {
        self.rules.as_ref().map_or(&[], |rules| rules.list.all())
    }

    /// The position of the first rule that matches a key.
    pub(super) fn position(&self, name: &[u8]) -> Option<u16> {
        Some(self.rules.as_ref()?.list.position(name)? as u16)
    }

    pub(super) fn rule_at(&self, position: Option<u16>) -> &KeyRule {
        position.map_or(&NO_RULE, |at| &self.all()[usize::from(at)])
    }

    pub(super) fn rule_of(&self, share: &Share) -> &KeyRule {
        self.rule_at(share.rule)
    }

    fn assign(&self, share: &mut Share) {
        share.rule = self.position(&share.name);
        share.is_named = share.rule.is_some() && self.rule_of(share).is_literal();
    }

    pub(super) fn is_stopped(&self, share: &Share) -> bool {
        share.retrying() >= self.retrying_max
    }

    /// What a share would offer if its rule did not hold it up.
    fn offer(&self, share: &Share) -> Option<Offer> {
        match share.retrying() {
            _ if !share.due.is_empty() => Some(Offer::Retry),
            _ if share.ready.is_empty() || self.is_stopped(share) => None,
            0 => Some(Offer::First),
            _ => Some(Offer::FirstBesideRetries),
        }
    }

    fn place(&self, key: Key, share: &Share) -> Option<(Offer, Place)> {
        let (rule, &Share { running, usage, turn, .. }) = (self.rule_of(share), share);
        let offer = self.offer(share).filter(|_| share.hold(rule).is_none())?;
        let (priority, running_per_weight) = (Reverse(rule.priority), running / rule.weight);
        Some((offer, Place { priority, running_per_weight, usage, turn, key }))
    }
}

/// A consumer without a fairness key has one share.
#[derive(Debug, Default)]
pub(super) struct Shares {
    pub(super) policy: Policy,
    pub(super) by_key: HashMap<Key, Box<Share>>,
    pub(super) names: BTreeSet<Arc<[u8]>>,
    /// The keys that may start a job, for each [`Offer`].
    orders: [BTreeSet<Place>; 3],
    /// The keys that wait for their token bucket.
    timers: BTreeSet<(Timestamp, Key)>,
    /// For each priority, the usage of the key that has last got a worker. A key that returns begins there.
    usage_floors: BTreeMap<i16, u64>,
    /// The jobs that count against `max_ack_pending`: the running and the unattended ones.
    pub(super) in_attempt: usize,
    /// The ready and the held jobs.
    pub(super) waiting: usize,
    /// The number of keys with ready jobs.
    pub(super) backlogs: usize,
    share_bytes: usize,
    turn: u64,
    pub(super) now: Timestamp,
    /// The last delivery that it has not seen, which may have emptied any token bucket.
    pub(super) drained_at: Option<Timestamp>,
}

impl Shares {
    pub(super) fn new(now: Timestamp, drained_at: Option<Timestamp>) -> Self {
        Self { now, drained_at, ..Self::default() }
    }

    /// Keeps the jobs and the token buckets. All keys begin with the same usage.
    pub(super) fn set_policy(&mut self, policy: Policy) {
        (self.policy, self.orders, self.usage_floors) = (policy, Default::default(), BTreeMap::new());
        for key in Vec::from_iter(self.by_key.keys().copied()) {
            if let Some(share) = self.by_key.get_mut(&key) {
                self.policy.assign(share);
                (share.usage, share.used_at) = (0, self.now);
                if let Some((offer, place)) = self.policy.place(key, share) {
                    self.orders[offer as usize].insert(place);
                }
            }
            self.change(key, |_| ());
        }
        let named = self.policy.all().iter().filter(|rule| rule.is_literal());
        for name in Vec::from_iter(named.map(|rule| rule.pattern.clone())) {
            self.open(Key::of_name(name.as_bytes()), || name.as_bytes().into());
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let entries = self.offers() * PLACE_BYTES + self.timers.len() * TIMER_BYTES;
        let keys = self.by_key.allocation_size() + self.by_key.len() * (size_of::<Share>() + NAME_BYTES);
        keys + entries + self.share_bytes
    }

    fn offers(&self) -> usize {
        self.orders.iter().map(BTreeSet::len).sum()
    }

    pub(super) fn first_timer(&self) -> Option<Timestamp> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns true if a key has got a token.
    pub(super) fn advance(&mut self, now: Timestamp) -> bool {
        let offers = self.offers();
        self.now = now;
        while let Some((_, key)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.change(key, |_| ());
        }
        self.offers() > offers
    }

    /// The highest offer that a key has.
    pub(super) fn last_offer(&self) -> Option<Offer> {
        OFFERS.into_iter().rfind(|offer| !self.orders[*offer as usize].is_empty())
    }

    /// The job of the key whose turn it is, among the offers up to `allowed`, if `free` more jobs may run.
    pub(super) fn next(&self, allowed: Offer, free: usize) -> Option<Next> {
        let firsts = self.orders[..=allowed as usize].iter().filter(|_| free > 0).filter_map(|order| {
            let mut shares = order.iter().filter_map(|place| Some((place, self.by_key.get(&place.key)?)));
            shares.find(|(_, share)| share.in_attempt() < free.saturating_mul(ATTEMPTS_PER_FREE))
        });
        let (place, share) = firsts.min_by_key(|(place, _)| *place)?;
        // A replayed job has had its wait.
        let parked = || share.ready.first_from(ALIAS).or_else(|| share.ready.first());
        share.due.first().map(Next::Retry).or_else(|| Some(Next::Parked(parked()?, place.key)))
    }

    /// Must precede the first job of a key.
    pub(super) fn open(&mut self, key: Key, name: impl FnOnce() -> Arc<[u8]>) {
        self.by_key.entry(key).or_insert_with(|| {
            self.turn += 1;
            let mut share = Share { name: name(), turn: self.turn, ..Share::default() };
            self.policy.assign(&mut share);
            if let Some((at, rate)) = self.drained_at.zip(self.policy.rule_of(&share).rate) {
                share.refilled_at = at.saturating_add(rate.interval * rate.burst);
            }
            self.names.insert(Arc::clone(&share.name));
            self.share_bytes += share.bytes();
            Box::new(share)
        });
    }

    /// Follows a job's change of state.
    pub(super) fn shift(&mut self, key: Key, job: u64, from: JobState, to: JobState) {
        self.turn += 1;
        let (turn, now) = (self.turn, self.now);
        let has_weights = self.policy.rules.as_ref().is_some_and(|rules| rules.has_weights);
        let started = self.change_under_rule(key, |share, rule| {
            if has_weights {
                let time = now.saturating_since(std::mem::replace(&mut share.used_at, now)).as_nanos();
                let used = time * u128::from(share.running) / (u128::from(rule.weight) * USAGE_NANOS);
                share.usage = share.usage.saturating_add(used as u64);
            }
            share.shift(job, from, to);
            let has_failed = |state: JobState| state.is_pending() && !state.is_in_attempt();
            match to {
                JobState::Running => {
                    share.turn = turn;
                    rule.rate.into_iter().for_each(|rate| share.pay(rate, now));
                    return has_weights.then_some((rule.priority, share.usage));
                }
                JobState::Absent if from.is_in_attempt() => share.attempts.note(false),
                _ if has_failed(to) && !has_failed(from) => share.attempts.note(true),
                _ => {}
            }
            None
        });
        self.usage_floors.extend(started.flatten());
    }

    pub(super) fn change<R>(&mut self, key: Key, change: impl FnOnce(&mut Share) -> R) -> Option<R> {
        self.change_under_rule(key, |share, _| change(share))
    }

    /// Changes a share, and keeps the order of turns, the timers and the totals in step.
    fn change_under_rule<R>(
        &mut self,
        key: Key,
        change: impl FnOnce(&mut Share, &KeyRule) -> R,
    ) -> Option<R> {
        let (share, policy) = (self.by_key.get_mut(&key)?, &self.policy);
        let totals =
            |own: &Share| [own.in_attempt(), own.waiting(), usize::from(!own.ready.is_empty()), own.bytes()];
        let (rule, place, before) = (policy.rule_of(share), policy.place(key, share), totals(share));
        let was_held = share.hold(rule).is_some();
        let result = change(share, rule);
        let timer = share.refill(rule, self.now);
        if timer != share.timer {
            share.timer.into_iter().for_each(|at| _ = self.timers.remove(&(at, key)));
            self.timers.extend(timer.map(|at| (at, key)));
            share.timer = timer;
        }
        let released_at = if was_held { Some(self.now) } else { share.released_at };
        share.released_at = released_at.filter(|_| policy.offer(share).is_some());
        if place.is_none() {
            share.usage = share.usage.max(self.usage_floors.get(&rule.priority).copied().unwrap_or(0));
        }
        let new_place = policy.place(key, share);
        if place != new_place {
            place.into_iter().for_each(|(offer, place)| _ = self.orders[offer as usize].remove(&place));
            new_place.into_iter().for_each(|(offer, place)| _ = self.orders[offer as usize].insert(place));
        }
        let is_unused = share.len() == 0 && timer.is_none() && !share.is_named;
        let after = if is_unused { [0; 4] } else { totals(share) };
        for (at, total) in
            [&mut self.in_attempt, &mut self.waiting, &mut self.backlogs, &mut self.share_bytes]
                .into_iter()
                .enumerate()
        {
            *total = *total + after[at] - before[at];
        }
        if is_unused {
            self.names.remove(&share.name);
            self.by_key.remove(&key);
            super::shrink(&mut self.by_key);
        }
        Some(result)
    }

    /// Drops the parked jobs up to this one.
    pub(super) fn purge(&mut self, up_to: u64) {
        let is_hit =
            |own: &Share| own.ready.first().into_iter().chain(own.held.first()).any(|first| first <= up_to);
        let purged = self.by_key.iter().filter(|(_, own)| is_hit(own));
        for key in Vec::from_iter(purged.map(|(key, _)| *key)) {
            self.change(key, |share| (share.ready.remove_up_to(up_to), share.held.remove_up_to(up_to)));
        }
    }
}
