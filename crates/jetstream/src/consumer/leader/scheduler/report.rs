//! What consumer info and health say about the keys, and the comparison of a scheduler with the state.

use std::collections::BTreeMap;

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::jobs::KeyJobs;

use super::shares::Share;
use super::{Scheduler, Unread};
use crate::consumer::state::job::JobState;
use crate::consumer::state::progress::State;
use crate::consumer::state::settings::Settings;
use crate::problems::{KeyCount, KeyFacts};

/// Builds with debug assertions compare schedulers up to this size with the state in every turn.
const CHECKED_JOBS_MAX: usize = 500;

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
    pub(crate) fn largest(&self) -> Vec<KeyJobs> {
        if self.fairness.is_some() { self.shares.largest() } else { Vec::new() }
    }

    /// The number of parked jobs that their key holds up, and the first of the others whose key is known.
    pub(crate) fn availability(&self) -> (usize, Option<u64>) {
        let (stopped, open): (Vec<_>, Vec<_>) =
            self.shares.by_key.values().partition(|share| self.is_stopped(share));
        let held = self.lanes.held + stopped.iter().map(|share| share.ready.len()).sum::<usize>();
        (held, open.iter().filter_map(|share| share.ready.first()).min())
    }

    fn is_stopped(&self, share: &Share) -> bool {
        share.retrying >= self.shares.retrying_max
    }

    /// The fairness keys that stand out.
    pub(crate) fn key_facts(&self) -> KeyFacts {
        let most = |count: &dyn Fn(&Share) -> usize| {
            let shares =
                self.shares.by_key.values().filter(|share| self.fairness.is_some() && count(share) > 0);
            let first = shares.clone().max_by_key(|share| (count(share), &share.name))?;
            let total = shares.map(count).sum::<usize>() as u64;
            Some(KeyCount { name: first.name(), count: count(first) as u64, total })
        };
        KeyFacts {
            stopped: most(&|share| if self.is_stopped(share) { share.waiting() } else { 0 }),
            failing: most(&|share| if share.retrying > 0 { share.failures } else { 0 }),
            busiest: most(&|share| share.running + share.unattended),
        }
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
        assert_eq!(self.shares.by_key.values().map(|share| share.held).sum::<usize>(), self.lanes.held);

        let (mut shares, mut lanes) = (BTreeMap::<_, Share>::new(), BTreeMap::<_, usize>::new());
        for (job, (keys, state)) in &self.active {
            shares.entry(keys.share).or_default().count(*job, *state, true);
            *lanes.entry(keys.lane).or_default() += 1;
        }
        let counts =
            |own: &Share| (own.running, own.unattended, own.retrying, Vec::from_iter(own.due.iter()));
        for (key, share) in &self.shares.by_key {
            assert_eq!(counts(share), counts(&shares.remove(key).unwrap_or_default()));
        }
        assert!(shares.values().all(|share| counts(share) == counts(&Share::default())));
        assert_eq!(lanes, self.lanes.by_key.iter().map(|(key, lane)| (*key, lane.occupied)).collect());
        assert!(self.lanes.by_key.iter().all(|(key, lane)| lane.held.is_empty() || self.lanes.is_busy(*key)));
    }
}
