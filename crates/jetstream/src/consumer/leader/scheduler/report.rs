//! What consumer info, health and job requests say about the keys, and the comparison of a scheduler with the state.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::job_requests::{Hold, KeyReport, NOTABLE_OTHERS};
use api::jetstream::jobs::KeyJobs;
use store::Timestamp;

use super::share::Share;
use super::{Scheduler, Unread};
use crate::consumer::state::job::JobState;
use crate::consumer::state::key::Key;
use crate::consumer::state::progress::State;
use crate::consumer::state::sequences::Sequences;
use crate::consumer::state::settings::Settings;
use crate::problems::{KeyCount, KeyFacts};

/// Builds with debug assertions compare schedulers up to this size with the state in every turn.
const CHECKED_JOBS_MAX: usize = 500;

/// The jobs that a free worker could not get, and the first parked ones of the others.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    /// The parked jobs that their key holds up.
    pub(crate) held: usize,
    /// The due retries that their rule holds up.
    pub(crate) held_due: usize,
    /// Of the keys that no rule has held up.
    pub(crate) first: Option<u64>,
    /// Of the other keys, with the earliest time since which one has been free to go on.
    pub(crate) first_released: Option<(Timestamp, u64)>,
}

impl Scheduler {
    /// Completes `subjects_ack_pending`.
    pub(crate) fn describe(&self, settings: &Settings, consumer: &mut ConsumerInfo) {
        let Some(info) = &mut consumer.subjects_ack_pending else { return };
        if settings.is_fair() {
            info.held_back = self.lanes.held as u64;
        }
        let known = self.lanes.describe(info) as u64;
        // Each job whose key is not known yet may have one of its own.
        let unfinished = consumer.num_ack_pending as u64
            + if info.is_blocked { info.held_back } else { consumer.num_pending };
        let in_lanes =
            self.active.values().filter(|(_, state)| *state != JobState::Absent).count() + self.lanes.held;
        let parallelism = known + unfinished.saturating_sub(in_lanes as u64);
        info.parallelism = Some(parallelism.min(settings.pending_max as u64));
    }

    /// The fairness keys with the most unfinished jobs.
    pub(crate) fn largest(&self, count: usize) -> Vec<KeyJobs> {
        self.largest_of(count, |_| true).into_iter().map(Share::counts).collect()
    }

    fn largest_of(&self, count: usize, is_wanted: impl Fn(&Share) -> bool) -> Vec<&Share> {
        let shares = self.fair_shares().filter(|own| own.len() > 0 && is_wanted(own));
        super::first_by(shares, count, |own| (Reverse(own.len()), &own.name))
    }

    fn fair_shares(&self) -> impl Iterator<Item = &Share> + Clone {
        self.shares.by_key.values().filter(|_| self.fairness.is_some()).map(|share| &**share)
    }

    /// The parked and the due jobs of a key that only its rule holds back. Retries would go first.
    fn held_by_rule(&self, share: &Share) -> [usize; 2] {
        let policy = &self.shares.policy;
        let allowed = share.allowance(policy.rule_of(share), self.shares.now);
        let ready = if policy.is_stopped(share) { 0 } else { share.ready.len() };
        [
            ready.saturating_sub(allowed.saturating_sub(share.due.len())),
            share.due.len().saturating_sub(allowed),
        ]
    }

    pub(crate) fn availability(&self) -> Availability {
        let (mut all, policy) =
            (Availability { held: self.lanes.held, ..Availability::default() }, &self.shares.policy);
        for share in self.shares.by_key.values() {
            let [held, held_due] = self.held_by_rule(share);
            let stopped = if policy.is_stopped(share) { share.ready.len() } else { 0 };
            (all.held, all.held_due) = (all.held + held + stopped, all.held_due + held_due);
            let first = share.ready.first().filter(|_| held + stopped < share.ready.len());
            match (share.released_at, first) {
                (_, None) => {}
                (None, first) => all.first = all.first.into_iter().chain(first).min(),
                (Some(at), Some(first)) => {
                    let (earliest, lowest) = all.first_released.unwrap_or((at, first));
                    all.first_released = Some((earliest.min(at), lowest.min(first)));
                }
            }
        }
        all
    }

    /// Since when a due job has waited only for a worker, if that is later than `due_at`. `None` if its rule holds it back.
    pub(crate) fn available_since(&self, job: u64, due_at: Timestamp) -> Option<Timestamp> {
        let share = self.active.get(&job).and_then(|(keys, _)| self.shares.by_key.get(&keys.share));
        let Some(share) = share else { return Some(due_at) };
        share
            .hold(self.shares.policy.rule_of(share))
            .is_none()
            .then(|| share.released_at.unwrap_or(due_at).max(due_at))
    }

    /// The fairness keys that stand out.
    pub(crate) fn key_facts(&self) -> KeyFacts {
        let policy = &self.shares.policy;
        let most = |count: &dyn Fn(&Share) -> usize| {
            let shares = self.fair_shares().filter(|share| count(share) > 0);
            let first = shares.clone().max_by_key(|share| (count(share), &share.name))?;
            let (total, rule) = (shares.map(count).sum::<usize>() as u64, policy.rule_of(first).text.clone());
            Some(KeyCount { name: first.name(), count: count(first) as u64, total, rule })
        };
        KeyFacts {
            stopped: most(&|share| if policy.is_stopped(share) { share.waiting() } else { 0 }),
            failing: most(&|share| {
                if share.retrying() > 0 { share.attempts.failed_in_a_row as usize } else { 0 }
            }),
            busiest: most(&Share::in_attempt),
            limited: most(&|share| self.held_by_rule(share).iter().sum()),
        }
    }

    /// The name of the first key from `start` on.
    pub(crate) fn name_from(&self, start: Bound<&[u8]>) -> Option<Arc<[u8]>> {
        self.shares.names.range::<[u8], _>((start, Bound::Unbounded)).next().cloned()
    }

    /// The names of the keys that have a rule of their own, and of the largest others.
    pub(crate) fn notable(&self) -> Vec<Arc<[u8]>> {
        let others = self.largest_of(NOTABLE_OTHERS, |share| !share.is_named);
        let named = self.fair_shares().filter(|share| share.is_named);
        named.chain(others).map(|share| Arc::clone(&share.name)).collect()
    }

    /// Describes a key without its ages, and returns its first waiting and its first pending job for those. `None` if it has
    /// neither jobs nor a rule of its own.
    pub(crate) fn report(&self, name: &[u8]) -> Option<(KeyReport, [Option<u64>; 2])> {
        let share =
            self.shares.by_key.get(&Key::of_name(name)).filter(|own| own.len() > 0 || own.is_named)?;
        let (recent_attempts, recent_failures) = share.attempts.recent();
        let next = share.due.first().or_else(|| share.ready.first()).or_else(|| share.held.first());
        let report = KeyReport {
            jobs: share.counts(),
            attempts: share.attempts.ended,
            failures: share.attempts.failed,
            recent_attempts,
            recent_failures,
            rule: self.shares.policy.rule_of(share).text.clone(),
            held_by: next.and_then(|job| self.hold_in(share, job)),
            ..KeyReport::default()
        };
        Some((
            report,
            [share.ready.first().into_iter().chain(share.held.first()).min(), share.pending.first()],
        ))
    }

    /// What keeps a parked or due job from starting.
    pub(crate) fn hold_of(&self, job: u64, subject: &[u8]) -> Option<Hold> {
        self.hold_in(self.shares.by_key.get(&self.share_of(subject))?, job)
    }

    fn hold_in(&self, share: &Share, job: u64) -> Option<Hold> {
        let policy = &self.shares.policy;
        if share.held.contains(job) {
            return Some(Hold::Order);
        }
        let is_stopped = policy.is_stopped(share) && !share.due.contains(job);
        share.hold(policy.rule_of(share)).or_else(|| is_stopped.then_some(Hold::Retries))
    }

    /// The first parked and the first pending job of a key from this one on.
    pub(crate) fn jobs_from(&self, name: &[u8], from: u64) -> [Option<u64>; 2] {
        let Some(share) = self.shares.by_key.get(&Key::of_name(name)) else { return [None; 2] };
        let first = |jobs: &Sequences| jobs.range(from..=u64::MAX).next();
        [first(&share.ready).into_iter().chain(first(&share.held)).min(), first(&share.pending)]
    }

    /// Panics unless it has the jobs of the state, and counts them as one that has just read them would.
    pub(crate) fn assert_follows(&self, state: &State) {
        if self.unread != Unread::Nothing
            || self.has_gaps
            || state.pending.len() + state.parked.len() > CHECKED_JOBS_MAX
        {
            return;
        }
        let active = self.active.iter().map(|(job, (_, state))| (*job, *state));
        let pending = state.pending.iter().map(|(job, own)| (*job, state.state_of_pending(*job, own)));
        assert_eq!(Vec::from_iter(active.filter(|(_, state)| state.is_pending())), Vec::from_iter(pending));

        let ready = self.shares.by_key.values().flat_map(|share| share.ready.iter());
        let mut parked =
            Vec::from_iter(ready.chain(self.lanes.by_key.values().flat_map(|lane| lane.held.iter())));
        parked.sort_unstable();
        assert_eq!(parked, Vec::from_iter(state.parked.iter()));
        assert_eq!(self.shares.by_key.values().map(|share| share.held.len()).sum::<usize>(), self.lanes.held);
        assert_eq!(self.shares.names.len(), self.shares.by_key.len());

        let (mut shares, mut lanes) = (BTreeMap::<_, Share>::new(), BTreeMap::<_, usize>::new());
        for (job, (keys, state)) in &self.active {
            shares.entry(keys.share).or_default().shift(*job, JobState::Absent, *state);
            *lanes.entry(keys.lane).or_default() += 1;
        }
        let counts = |own: &Share| (own.running, own.unattended, own.pending.clone(), own.due.clone());
        for (key, share) in &self.shares.by_key {
            assert_eq!(counts(share), counts(&shares.remove(key).unwrap_or_default()));
        }
        assert!(shares.values().all(|share| counts(share) == counts(&Share::default())));
        assert_eq!(lanes, self.lanes.by_key.iter().map(|(key, lane)| (*key, lane.occupied)).collect());
        assert!(self.lanes.by_key.iter().all(|(key, lane)| lane.held.is_empty() || self.lanes.is_busy(*key)));
    }
}
