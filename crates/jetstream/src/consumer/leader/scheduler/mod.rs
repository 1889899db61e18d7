//! Chooses the next job of a consumer with keys. The ordering key limits the jobs per key, and the fairness key decides
//! whose turn it is.
//!
//! Only the leader has a scheduler. It [reads](unread) the keys of the jobs in its state, and then follows each [`Change`].
//!
//! A parked job is either *ready* in its [share](share), or *held* in its [lane](lanes). A fair consumer parks its whole
//! backlog, and looks at a job's ordering key only at its turn. A held job becomes ready again when its lane has room, and
//! occupies the lane from then on.

mod backlogs;
mod lanes;
mod report;
mod share;
mod shares;
mod unread;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::consumer::OrderingKey;
use hashbrown::HashMap;
use store::Timestamp;
use store::stream::Message;

use self::backlogs::Arrivals;
pub(crate) use self::backlogs::Backlog;
use self::lanes::Lanes;
pub(super) use self::report::Availability;
pub(super) use self::shares::{Next, Offer};
use self::shares::{Policy, Shares};
pub(super) use self::unread::Unread;
use crate::consumer::state::displaced::Displaced;
use crate::consumer::state::job::{Change, JobState};
use crate::consumer::state::key::{Key, Keys, key_of, name_of};
use crate::consumer::state::replays::is_alias;
use crate::consumer::state::settings::{KEYS_MAX, Settings};
use crate::waiting::KEYED_BYTES;

/// What a job's keys are taken from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) subject: &'a [u8],
    pub(super) headers: &'a [u8],
}

impl<'a> From<&'a Message> for Source<'a> {
    fn from(message: &'a Message) -> Self {
        Self { subject: &message.subject, headers: &message.headers }
    }
}

#[derive(Debug)]
pub(super) struct Scheduler {
    ordering: Option<OrderingKey>,
    fairness: Option<OrderingKey>,
    /// The jobs that occupy their lane. A parked one is next in line, and an absent one is [displaced](Displaced).
    active: BTreeMap<u64, (Keys, JobState)>,
    /// The displaced jobs whose key is not known. Any new job could overtake them.
    keyless: BTreeSet<u64>,
    lanes: Lanes,
    shares: Shares,
    arrivals: Arrivals,
    pub(super) unread: Unread,
    /// The state has jobs whose message could not be read.
    has_gaps: bool,
}

impl Scheduler {
    /// One that has yet to read the keys, if the consumer needs one. No job was delivered after `drained_at`.
    pub(super) fn new(
        settings: &Settings,
        displaced: &Displaced,
        now: Timestamp,
        drained_at: Option<Timestamp>,
    ) -> Option<Box<Self>> {
        let mut scheduler = settings.parks().then(|| {
            Box::new(Self {
                ordering: settings.limits_keys().then(|| settings.ordering().clone()),
                fairness: settings.fairness.as_deref().cloned(),
                active: BTreeMap::new(),
                keyless: BTreeSet::new(),
                lanes: Lanes::new(settings.pending_per_key_max, settings.orders_by_header()),
                shares: Shares::new(now, drained_at),
                arrivals: Arrivals::new(now),
                unread: Unread::ALL,
                has_gaps: false,
            })
        })?;
        scheduler.set_limits(settings);
        displaced.sequences().for_each(|job| scheduler.displace(job, displaced.key(job)));
        Some(scheduler)
    }

    /// Takes over `max_ack_pending` and the key rules.
    pub(super) fn set_limits(&mut self, settings: &Settings) {
        let retrying_max = if self.fairness.is_some() { settings.pending_max } else { usize::MAX };
        self.shares.set_policy(Policy { retrying_max, rules: settings.rules.clone() });
    }

    /// The time at which its token buckets have begun empty.
    pub(super) fn drained_at(&self) -> Option<Timestamp> {
        self.shares.drained_at
    }

    /// The time that it was last told.
    pub(super) fn now(&self) -> Timestamp {
        self.shares.now
    }

    /// Must precede the changes of this time. Returns true if a key may start a job again.
    pub(super) fn advance(&mut self, now: Timestamp) -> bool {
        self.arrivals.advance(now);
        self.shares.advance(now)
    }

    /// When [`Self::advance`] is due.
    pub(super) fn first_timeout(&self) -> Option<Timestamp> {
        let counting = self.arrivals.next_tick().filter(|_| self.limits_backlogs());
        self.shares.first_timer().into_iter().chain(counting).min()
    }

    /// Its memory for the pending jobs, and for all keys and the parked jobs.
    pub(super) fn bytes(&self) -> [usize; 2] {
        let keys = self.lanes.bytes() + self.shares.bytes() + self.arrivals.bytes();
        [self.active.len() * KEYED_BYTES, size_of::<Self>() + keys]
    }

    /// The parked jobs that it knows.
    pub(super) fn waiting(&self) -> usize {
        self.shares.waiting
    }

    /// Whether it takes no further key with parked jobs.
    pub(super) fn is_full(&self) -> bool {
        if self.fairness.is_some() { self.shares.backlogs >= KEYS_MAX } else { self.lanes.is_full() }
    }

    pub(super) fn has_full_lanes(&self) -> bool {
        self.lanes.is_full()
    }

    pub(super) fn has_keyless_jobs(&self) -> bool {
        !self.keyless.is_empty()
    }

    /// The highest offer that a key has.
    pub(super) fn last_offer(&self) -> Option<Offer> {
        self.shares.last_offer()
    }

    /// How many more jobs may run.
    pub(super) fn free(&self) -> usize {
        self.shares.policy.retrying_max.saturating_sub(self.shares.in_attempt)
    }

    /// The job of the key whose turn it is, among the offers up to `allowed`.
    pub(super) fn next(&self, allowed: Offer) -> Option<Next> {
        self.shares.next(allowed, self.free())
    }

    /// The fairness key of a subject, if the consumer has one.
    pub(super) fn name_of<'a>(&self, subject: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        self.fairness.as_ref().map(|form| name_of(form, subject))
    }

    fn lane_of(&self, Source { subject, headers }: Source<'_>) -> Key {
        self.ordering.as_ref().map_or(Key::NONE, |form| key_of(form, subject, headers))
    }

    fn share_of(&self, subject: &[u8]) -> Key {
        self.name_of(subject).map_or(Key::NONE, |name| Key::of_name(&name))
    }

    fn keys(&self, source: Source<'_>) -> Keys {
        Keys { lane: self.lane_of(source), share: self.share_of(source.subject) }
    }

    /// Whether an undelivered job has to wait for its ordering key.
    pub(super) fn must_hold(&self, message: &Message) -> bool {
        self.ordering.is_some()
            && !self.active.contains_key(&message.sequence)
            && self.lanes.is_busy(self.lane_of(message.into()))
    }

    /// Follows a change of the state. `source` is needed if the job was absent or parked.
    pub(super) fn follow(&mut self, Change { job, from, to }: Change, source: Option<Source<'_>>) {
        match (self.active.get(&job), source) {
            (Some((_, JobState::Absent)), _) | (None, None) => {}
            (Some(_), _) => self.shift(job, to.is_pending().then_some(to)),
            (None, Some(source)) => {
                let keys = self.keys(source);
                if to.is_pending() || to == JobState::Parked && self.unread > Unread::Parked(job) {
                    self.add(job, to, keys, source.subject);
                }
                if from == JobState::Parked {
                    self.remove_parked(job, keys);
                }
            }
        }
    }

    /// Adds the next unread job. `source` is `None` if its message is missing.
    pub(super) fn add_unread(&mut self, job: u64, state: JobState, source: Option<Source<'_>>) {
        self.has_gaps |= source.is_none_or(|own| own.subject.is_empty());
        if let Some(source) = source.filter(|_| !self.active.contains_key(&job)) {
            self.add(job, state, self.keys(source), source.subject);
        }
        self.unread.pass(job);
    }

    fn add(&mut self, job: u64, state: JobState, keys: Keys, subject: &[u8]) {
        let name = || self.fairness.as_ref().map(|form| name_of(form, subject).into()).unwrap_or_default();
        self.shares.open(keys.share, name);
        if state == JobState::Parked && self.fairness.is_none() && self.lanes.is_busy(keys.lane) {
            self.hold_with(job, keys);
            return self.put_in_order(job, keys.lane);
        }
        self.shares.shift(keys.share, job, JobState::Absent, state);
        if state.is_pending() || self.fairness.is_none() {
            self.occupy(job, keys, state);
        }
    }

    /// Replays come in any order. A later replayed job that is only next in line goes back behind this one.
    fn put_in_order(&mut self, job: u64, lane: Key) {
        let latest = self.lanes.by_key.get(&lane).map_or(0, |own| own.latest);
        if is_alias(job)
            && latest > job
            && let Some(&(keys, JobState::Parked)) = self.active.get(&latest)
        {
            self.shift(latest, None);
            self.hold_with(latest, keys);
        }
    }

    fn occupy(&mut self, job: u64, keys: Keys, state: JobState) {
        self.active.insert(job, (keys, state));
        self.lanes.change(keys.lane, |lane| {
            (lane.occupied, lane.latest) = (lane.occupied + 1, job);
            lane.pending += usize::from(state.is_pending());
        });
    }

    /// Changes the state of an active job. With `None`, it leaves its lane to the next.
    fn shift(&mut self, job: u64, to: Option<JobState>) {
        let Some((keys, state)) = self.active.get_mut(&job) else { return };
        let (keys, from) = (*keys, std::mem::replace(state, to.unwrap_or(JobState::Absent)));
        self.shares.shift(keys.share, job, from, *state);
        self.lanes.change(keys.lane, |lane| {
            lane.occupied -= usize::from(to.is_none());
            lane.pending = lane.pending + usize::from(state.is_pending()) - usize::from(from.is_pending());
        });
        if to.is_none() {
            self.active.remove(&job);
            while let Some((next, keys)) = self.lanes.take_next(keys.lane) {
                self.shares.change(keys.share, |share| (share.held.remove(next), share.ready.insert(next)));
                self.occupy(next, keys, JobState::Parked);
            }
        }
    }

    /// Holds a ready job back until its lane has room.
    pub(super) fn hold(&mut self, message: &Message) {
        self.hold_with(message.sequence, self.keys(message.into()));
    }

    fn hold_with(&mut self, job: u64, keys: Keys) {
        self.shares.change(keys.share, |share| (share.held.insert(job), share.ready.remove(job)));
        self.lanes.hold(job, keys);
    }

    /// Removes a parked job that is not active.
    fn remove_parked(&mut self, job: u64, keys: Keys) {
        if self.shares.change(keys.share, |share| share.ready.remove(job)) == Some(false)
            && let Some(keys) = self.lanes.take(job, keys.lane)
        {
            self.shares.change(keys.share, |share| share.held.remove(job));
        }
    }

    /// Leaves out a ready job whose message is missing.
    pub(super) fn skip(&mut self, job: u64, share: Key) {
        self.has_gaps = true;
        self.shift(job, None);
        self.shares.change(share, |share| share.ready.remove(job));
    }

    /// Lets a job that leaves the stream occupy its lane until [`Self::release`].
    pub(super) fn displace(&mut self, job: u64, lane: Option<Key>) {
        match lane {
            _ if self.active.contains_key(&job) => self.shift(job, Some(JobState::Absent)),
            Some(lane) => self.occupy(job, Keys { lane, share: Key::NONE }, JobState::Absent),
            None => _ = self.keyless.insert(job),
        }
    }

    pub(super) fn release(&mut self, job: u64) {
        self.keyless.remove(&job);
        self.shift(job, None);
    }

    /// All messages up to this one have left the stream.
    pub(super) fn purge(&mut self, up_to: u64) {
        self.note_read(up_to, false);
        self.lanes.purge(up_to);
        let active = self.active.range(..=up_to).filter(|(_, (_, state))| *state != JobState::Absent);
        Vec::from_iter(active.map(|(job, _)| *job)).into_iter().for_each(|job| self.shift(job, None));
        self.shares.purge(up_to);
    }
}

/// Gives back the memory of a table that has become much smaller.
fn shrink<V>(table: &mut HashMap<Key, V>) {
    if table.capacity() > 4 * table.len().max(4) {
        table.shrink_to(2 * table.len());
    }
}

/// The first `count` items in this order.
fn first_by<T, K: Ord>(items: impl Iterator<Item = T>, count: usize, order: impl Fn(&T) -> K) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    if items.len() > count {
        items.select_nth_unstable_by_key(count, &order);
        items.truncate(count);
    }
    items.sort_unstable_by_key(order);
    items
}
