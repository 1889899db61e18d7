//! The part of a consumer's health that only its leader knows: ages, the states of its jobs, and its workers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::duration::Nanos;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::health::ConsumerHealth;
use api::jetstream::jobs::{JobState, Jobs};
use store::Timestamp;

use super::Leader;
use super::ages::OldestMessage;
use super::fairness::Fairness;
use crate::consumer::context::{Context, Loss};
use crate::consumer::state::progress::{Holder, Pending, State};
use crate::problems::{Outcomes, RecentOutcomes, Sample, Samples, Waits};

/// The pending messages that one report examines. It counts the others as unknown.
const EXAMINED_MAX: usize = 1 << 18;
/// The workers that one report lists.
const WORKERS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Statistics {
    /// Clients' acks that have committed in this term.
    pub(super) finished: u64,
    pub(super) naks: u64,
    pub(super) timed_out: u64,
    /// The events that the stream has not taken yet, in the order of [`Loss::ALL`].
    pub(super) losses: [u64; Loss::ALL.len()],
    oldest_pending: OldestMessage,
    /// The oldest running and the oldest retrying job, unless that is the oldest pending one.
    oldest_in_state: Option<Box<[OldestMessage; 2]>>,
    oldest_parked: OldestMessage,
    pub(super) oldest_waiting: OldestMessage,
    /// The delivery count and time of the attempts that have reported progress, which restarts their ack wait.
    pub(super) delivered_at: BTreeMap<u64, (u32, Timestamp)>,
    samples: Samples,
    recent: RecentOutcomes,
}

impl Leader {
    pub(crate) fn health(&mut self, ctx: &mut Context<'_>, info: &ConsumerInfo) -> (ConsumerHealth, Waits) {
        let (state, settings) = (self.working.state(), &self.working.definition().settings);
        let (unfinished, mut unused) = (info.num_pending + state.pending.len() as u64, Statistics::default());
        let statistics = match &mut self.statistics {
            None if unfinished == 0 => &mut unused,
            statistics => statistics.get_or_insert_default(),
        };
        let pending = statistics.oldest_pending.age_of_held(ctx, state, state.pending.keys().next().copied());
        let parked = statistics.oldest_parked.age_of_held(ctx, state, state.parked.first());
        let mut unread = Some(Nanos::ZERO);
        if info.num_pending > state.parked.len() as u64 {
            let initial = state
                .initial
                .as_ref()
                .map(|own| own.sequences.after(state.delivered.stream).next().unwrap_or(own.up_to + 1));
            let from = initial.unwrap_or(0).max(self.cursor.searched() + 1);
            unread = statistics.oldest_waiting.age(ctx, &settings.filter, from);
        }
        let older = |one: Option<Nanos>, other: Option<Nanos>| Some(one?.max(other?));
        let undelivered = older(parked, unread);
        let waiting = JobState { count: info.num_pending, oldest: undelivered };
        let health = ConsumerHealth {
            oldest_unfinished: older(pending, undelivered),
            oldest_waiting: if settings.limits_keys() && !settings.is_fair() { unread } else { undelivered },
            retrying: state.redelivered,
            finished: statistics.finished,
            jobs: Some(Box::new(Jobs { waiting, ..statistics.jobs(ctx, state, pending) })),
            ..ConsumerHealth::default()
        };
        let sample =
            health.oldest_unfinished.map(|age| Sample { at: ctx.now(), unfinished, age: age.duration() });
        let trend = sample.map(|sample| statistics.samples.observe(sample)).unwrap_or_default();
        let lacks_memory = settings.is_fair() && self.pace.waits_to_park();
        let stopped = self.working.fairness().map_or(0, Fairness::stopped);
        (health, Waits { undelivered, trend, lacks_memory, stopped })
    }

    /// Adds the workers and the largest keys.
    pub(crate) fn add_details(&mut self, jobs: &mut Jobs) {
        let (state, mut workers) = (self.working.state(), self.workers.describe());
        for (sequence, pending) in state.pending.iter().take(EXAMINED_MAX) {
            if let Some(worker) = workers.get_mut(&pending.holder).filter(|_| !state.is_given_up(*sequence)) {
                worker.running += 1;
            }
        }
        for holder in self.receivers.pulls().holders() {
            workers.entry(holder).and_modify(|worker| worker.pulls += 1);
        }
        jobs.workers = workers.into_values().filter(|worker| worker.running + worker.pulls > 0).collect();
        jobs.workers.sort_unstable_by(|one, other| {
            (Reverse(one.running), &one.id).cmp(&(Reverse(other.running), &other.id))
        });
        jobs.workers.truncate(WORKERS_MAX);
        jobs.keys = self.working.fairness().map(Fairness::largest).unwrap_or_default();
    }
}

impl Statistics {
    /// Must precede a progress report for this message.
    pub(super) fn note_progress(&mut self, state: &State, sequence: u64) {
        let Some(pending) = state.pending.get(&sequence) else { return };
        if self.delivered_at.len() > 2 * state.pending.len() {
            self.delivered_at.retain(|sequence, _| state.pending.contains_key(sequence));
        }
        self.delivered_at.insert(sequence, (pending.count, self.delivery_time(sequence, pending)));
    }

    fn delivery_time(&self, sequence: u64, pending: &Pending) -> Timestamp {
        self.delivered_at
            .get(&sequence)
            .filter(|(count, _)| *count == pending.count)
            .map_or(pending.at, |(_, at)| *at)
    }

    /// All but the waiting jobs. `first_age` is that of the first pending message.
    fn jobs(&mut self, ctx: &mut Context<'_>, state: &State, first_age: Option<Nanos>) -> Jobs {
        let (mut counts, mut firsts, mut given_up) = ([0; 2], [None; 2], 0);
        let (now, mut first_start) = (ctx.now(), ctx.now());
        for (sequence, pending) in state.pending.iter().take(EXAMINED_MAX) {
            if state.is_given_up(*sequence) {
                given_up += 1;
            } else if pending.holder != Holder::UNKNOWN {
                let at = usize::from(pending.holder == Holder::RETRY);
                counts[at] += 1;
                firsts[at].get_or_insert(*sequence);
                if pending.holder != Holder::RETRY {
                    first_start = first_start.min(self.delivery_time(*sequence, pending));
                }
            }
        }
        let [running, retrying] = [0, 1].map(|at| JobState {
            count: counts[at],
            oldest: match firsts[at] {
                None => Some(Nanos::ZERO),
                first if first.as_ref() == state.pending.keys().next() => first_age,
                first => self.oldest_in_state.get_or_insert_default()[at].age_of_held(ctx, state, first),
            },
        });
        let failed = self.naks + self.timed_out;
        let recent = self.recent.observe(now, Outcomes { attempts: failed + self.finished, failed });
        Jobs {
            running,
            retrying,
            given_up,
            unknown: state.pending.len() as u64 - running.count - retrying.count - given_up,
            longest_run: now.saturating_since(first_start).into(),
            naks: self.naks,
            timed_out: self.timed_out,
            recent_attempts: recent.attempts,
            recent_failures: recent.failed,
            ..Jobs::default()
        }
    }
}
