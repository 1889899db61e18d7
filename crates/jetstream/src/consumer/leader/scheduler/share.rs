//! The jobs of one fairness key, and what it has used of its rule.

use std::sync::Arc;

use api::jetstream::consumer::{KeyRule, Rate};
use api::jetstream::job_requests::Hold;
use api::jetstream::jobs::KeyJobs;
use store::Timestamp;

use crate::consumer::state::job::JobState;
use crate::consumer::state::sequences::Sequences;

/// The attempts that a key's failure rate covers.
const RECENT_ATTEMPTS: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) name: Arc<[u8]>,
    /// The position of its rule.
    pub(super) rule: Option<u16>,
    /// A rule names it, so it stays without jobs.
    pub(super) is_named: bool,
    /// The parked jobs that are not known to wait for their ordering key, and the others.
    pub(super) ready: Sequences,
    pub(super) held: Sequences,
    /// The pending jobs, and the due ones among them.
    pub(super) pending: Sequences,
    pub(super) due: Sequences,
    pub(super) running: u32,
    pub(super) unattended: u32,
    /// The accepted publishes that the consumer has yet to park. Only a key with a `backlog` counts them.
    pub(super) arriving: u32,
    pub(super) attempts: Attempts,
    /// The turn in which it last got a worker, or appeared.
    pub(super) turn: u64,
    /// The workers' time that it has had up to `used_at`, divided by its weight. Only differences matter.
    pub(super) usage: u64,
    pub(super) used_at: Timestamp,
    /// When its token bucket is full again.
    pub(super) refilled_at: Timestamp,
    /// Its token bucket is empty.
    pub(super) is_throttled: bool,
    /// Its entry in the timers.
    pub(super) timer: Option<Timestamp>,
    /// When its rule last held it up, if it has had jobs to offer ever since.
    pub(super) released_at: Option<Timestamp>,
}

/// The outcomes of a key's attempts.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub(super) ended: u64,
    pub(super) failed: u64,
    pub(super) failed_in_a_row: u64,
    /// One bit for each, with the newest lowest. A set one has failed.
    history: u64,
}

impl Attempts {
    pub(super) fn note(&mut self, has_failed: bool) {
        self.ended += 1;
        self.failed += u64::from(has_failed);
        self.failed_in_a_row = if has_failed { self.failed_in_a_row + 1 } else { 0 };
        self.history = (self.history << 1 | u64::from(has_failed)) & ((1 << RECENT_ATTEMPTS) - 1);
    }

    /// The number of recent attempts, and of the failed ones among them.
    pub(super) fn recent(&self) -> (u64, u64) {
        (self.ended.min(RECENT_ATTEMPTS), self.history.count_ones().into())
    }
}

impl Share {
    pub(super) fn name(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }

    pub(super) fn waiting(&self) -> usize {
        self.ready.len() + self.held.len()
    }

    /// The running and the unattended jobs.
    pub(super) fn in_attempt(&self) -> usize {
        (self.running + self.unattended) as usize
    }

    /// The delayed, due and given-up jobs.
    pub(super) fn retrying(&self) -> usize {
        self.pending.len() - self.in_attempt()
    }

    /// Its unfinished jobs.
    pub(super) fn len(&self) -> usize {
        self.waiting() + self.pending.len() + self.arriving as usize
    }

    pub(super) fn bytes(&self) -> usize {
        let sets = [&self.ready, &self.held, &self.pending, &self.due];
        self.name.len() + sets.into_iter().map(Sequences::bytes).sum::<usize>()
    }

    pub(super) fn counts(&self) -> KeyJobs {
        KeyJobs {
            key: self.name(),
            waiting: self.waiting() as u64,
            running: self.running.into(),
            retrying: self.retrying() as u64,
            unknown: self.unattended.into(),
        }
    }

    /// Follows a job's change of state.
    pub(super) fn shift(&mut self, job: u64, from: JobState, to: JobState) {
        let follow =
            |set: &mut Sequences, is_member: fn(JobState) -> bool| match (is_member(from), is_member(to)) {
                (false, true) => _ = set.insert(job),
                (true, false) => _ = set.remove(job),
                _ => {}
            };
        follow(&mut self.ready, |state| state == JobState::Parked);
        follow(&mut self.pending, JobState::is_pending);
        follow(&mut self.due, |state| state == JobState::Due);
        for (count, state) in
            [(&mut self.running, JobState::Running), (&mut self.unattended, JobState::Unattended)]
        {
            *count = *count + u32::from(to == state) - u32::from(from == state);
        }
    }

    /// The setting of its rule that allows no further attempt now.
    pub(super) fn hold(&self, rule: &KeyRule) -> Option<Hold> {
        if rule.running.is_some_and(|max| self.running + self.unattended >= max) {
            Some(Hold::Running)
        } else {
            self.is_throttled.then_some(Hold::Rate)
        }
    }

    /// How many attempts its rule would let start now.
    pub(super) fn allowance(&self, rule: &KeyRule, now: Timestamp) -> usize {
        let slots = rule.running.map(|max| max.saturating_sub(self.running + self.unattended));
        let tokens = rule.rate.map(|Rate { interval, burst }| {
            let missing = self.refilled_at.saturating_since(now).as_nanos().div_ceil(interval.as_nanos());
            u128::from(burst).saturating_sub(missing) as u32
        });
        slots.into_iter().chain(tokens).min().map_or(usize::MAX, |allowed| allowed as usize)
    }

    /// Takes a token for an attempt.
    pub(super) fn pay(&mut self, rate: Rate, now: Timestamp) {
        self.refilled_at = self.refilled_at.max(now).saturating_add(rate.interval);
    }

    /// Brings its token bucket up to this time, and returns when that has to be repeated.
    pub(super) fn refill(&mut self, rule: &KeyRule, now: Timestamp) -> Option<Timestamp> {
        let Some(Rate { interval, burst }) = rule.rate else {
            (self.refilled_at, self.is_throttled) = Default::default();
            return None;
        };
        // A bucket is never less than empty, whatever an earlier rule allowed or the clock did.
        self.refilled_at = self.refilled_at.min(now.saturating_add(interval * burst));
        let wait = self.refilled_at.saturating_since(now).saturating_sub(interval * (burst - 1));
        self.is_throttled = !wait.is_zero();
        if self.is_throttled {
            Some(now.saturating_add(wait))
        } else {
            // A key that was forgotten earlier would return with a full bucket.
            Some(self.refilled_at).filter(|at| self.len() == 0 && *at > now)
        }
    }
}
