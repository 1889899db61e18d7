//! The part of a consumer's health that only its leader knows: ages, the states of its jobs, and its workers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::duration::Nanos;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::health::ConsumerHealth;
use api::jetstream::jobs::{JobState, Jobs, KeyJobs};
use store::Timestamp;

use super::Leader;
use super::ages::OldestMessage;
use super::scheduler::{Availability, Offer, Scheduler};
use super::working::WorkingCopy;
use crate::consumer::context::{Context, Loss};
use crate::consumer::state::job::JobState as Phase;
use crate::consumer::state::progress::{Pending, State};
use crate::consumer::state::settings::keeps_messages;
use crate::problems::{ConsumerFacts, Outcomes, RecentOutcomes, Sample, Samples};

/// The pending messages that one report examines. It counts the others as unknown.
const EXAMINED_MAX: usize = 1 << 18;
/// The workers that one report lists.
const WORKERS_MAX: usize = 1000;
/// The keys that it lists.
const KEYS_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Statistics {
    /// Clients' acks that have committed in this term.
    finished: u64,
    /// The cancelled jobs that have yet to commit. They are logged as acks.
    pub(super) cancelled: u64,
    pub(super) naks: u64,
    pub(super) timed_out: u64,
    /// The attempts that workers have terminated with a dead letter.
    pub(super) terminated: u64,
    /// The jobs that were waiting for a retry when this leader began.
    pub(super) inherited_failures: u64,
    /// The events that the stream has not taken yet, in the order of [`Loss::ALL`].
    pub(super) losses: [u64; Loss::ALL.len()],
    oldest_pending: OldestMessage,
    /// The oldest running and the oldest retrying job, unless that is the oldest pending one.
    oldest_in_state: Option<Box<[OldestMessage; 2]>>,
    oldest_parked: OldestMessage,
    /// The two first jobs of [`Availability`], unless they are the oldest parked one.
    oldest_ready: Option<Box<[OldestMessage; 2]>>,
    pub(super) oldest_waiting: OldestMessage,
    /// The delivery count and time of the attempts that have reported progress, which restarts their ack wait.
    pub(super) delivered_at: BTreeMap<u64, (u32, Timestamp)>,
    samples: Samples,
    recent: RecentOutcomes,
}

/// The next initial value to deliver, or the first message after them. `None` for a consumer without initial values.
fn next_initial(state: &State) -> Option<u64> {
    let initial = state.initial.as_ref()?;
    Some(initial.sequences.after(state.delivered.stream).next().unwrap_or(initial.up_to + 1))
}

impl Leader {
    pub(crate) fn health(
        &mut self,
        ctx: &mut Context<'_>,
        info: &ConsumerInfo,
    ) -> (ConsumerHealth, ConsumerFacts) {
        self.working.advance(ctx.now());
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
            let from = next_initial(state).unwrap_or(0).max(self.cursor.searched() + 1);
            unread = statistics.oldest_waiting.age(ctx, &settings.filter, from);
        }
        let older = |one: Option<Nanos>, other: Option<Nanos>| Some(one?.max(other?));
        let undelivered = older(parked, unread);
        let waiting = JobState { count: info.num_pending, oldest: undelivered };
        let (scheduler, now) = (self.working.scheduler(), ctx.now());
        let Availability { held, held_due, first, first_released } = scheduler.map_or_else(
            || Availability { first: state.parked.first(), ..Availability::default() },
            Scheduler::availability,
        );
        let [ready, released] =
            [(0, first), (1, first_released.map(|(_, job)| job))].map(|(at, job)| match job {
                None => Some(Nanos::ZERO),
                job if job == state.parked.first() => parked,
                job => statistics.oldest_ready.get_or_insert_default()[at].age_of_held(ctx, state, job),
            });
        // The time for which a rule has held a job back says nothing about the workers.
        let released = released
            .map(|age| first_released.map_or(age, |(at, _)| age.min(now.saturating_since(at).into())));
        let oldest_waiting = older(older(ready, released), unread);
        let due =
            if info.paused { 0 } else { self.working.redeliveries().len().saturating_sub(held_due) as u64 };
        let available = match info.paused {
            true => JobState { count: 0, oldest: Some(Nanos::ZERO) },
            false => JobState {
                count: info.num_pending.saturating_sub(held as u64) + due,
                oldest: older(oldest_waiting, Some(longest_due(&self.working, now))),
            },
        };
        let recent = statistics.recent_outcomes(now);
        let jobs = Jobs {
            waiting,
            available: Some(available),
            due,
            recent_attempts: recent.attempts,
            recent_failures: recent.failed,
            ..statistics.jobs(ctx, state, pending)
        };
        let health = ConsumerHealth {
            oldest_unfinished: older(pending, undelivered),
            oldest_waiting,
            retrying: state.redelivered,
            finished: statistics.finished,
            jobs: Some(Box::new(jobs)),
            ..ConsumerHealth::default()
        };
        let sample = health.oldest_unfinished.map(|age| Sample { at: now, unfinished, age: age.duration() });
        let trend = sample.map(|sample| statistics.samples.observe(sample)).unwrap_or_default();
        (health, ConsumerFacts { undelivered, trend, recent_timeouts: recent.timed_out, ..self.facts(ctx) })
    }

    /// The facts that need no statistics.
    fn facts(&self, ctx: &Context<'_>) -> ConsumerFacts {
        let (state, settings) = (self.working.state(), &self.working.definition().settings);
        let (scheduler, oldest) = (self.working.scheduler(), state.pending.first_key_value());
        ConsumerFacts {
            lacks_memory: settings.is_fair() && self.pace.waits_to_park(),
            is_at_limit: match scheduler.filter(|_| settings.is_fair()) {
                Some(own) => {
                    own.free() == 0
                        || own.last_offer().is_some() && own.next(Offer::FirstBesideRetries).is_none()
                }
                None => state.pending.len() >= settings.pending_max,
            },
            keys: scheduler.map(Scheduler::key_facts).unwrap_or_default(),
            last_sequence: ctx.store.state().last_sequence,
            oldest_delivery: oldest
                .map(|(_, own)| (own.count, ctx.now().saturating_since(own.at)))
                .unwrap_or_default(),
            ack_wait: Nanos(oldest.and_then(|(_, own)| settings.wait(own.count)).unwrap_or(0)).duration(),
            is_retrying: oldest.is_some_and(|(job, own)| {
                matches!(state.state_of_pending(*job, own), Phase::Delayed | Phase::Due)
            }),
            holds_exhausted: state.exhausted.unacked() > 0,
            is_queue: keeps_messages(ctx),
            ..ConsumerFacts::default()
        }
    }

    /// Adds the workers and the largest keys.
    pub(crate) fn add_details(&mut self, jobs: &mut Jobs) {
        let (state, mut workers) = (self.working.state(), self.workers.describe());
        for (sequence, pending) in state.pending.iter().take(EXAMINED_MAX) {
            if let Some(worker) = workers.get_mut(&pending.holder).filter(|_| !state.is_given_up(*sequence)) {
                worker.running += 1;
            }
        }
        for pull in self.receivers.pulls.iter() {
            workers.entry(pull.holder).and_modify(|worker| worker.pulls += 1);
        }
        jobs.workers = workers.into_values().filter(|worker| worker.running + worker.pulls > 0).collect();
        jobs.workers.sort_unstable_by(|one, other| {
            (Reverse(one.running), &one.id).cmp(&(Reverse(other.running), &other.id))
        });
        jobs.workers.truncate(WORKERS_MAX);
        jobs.keys = self.largest_keys(KEYS_MAX);
    }

    /// The fairness keys with the most unfinished jobs.
    pub(crate) fn largest_keys(&self, count: usize) -> Vec<KeyJobs> {
        self.working.scheduler().map(|own| own.largest(count)).unwrap_or_default()
    }
}

/// How long the first available retry has waited for a worker.
fn longest_due(working: &WorkingCopy, now: Timestamp) -> Nanos {
    let since = working.redeliveries().iter().take(EXAMINED_MAX).find_map(|job| {
        let pending = working.state().pending.get(&job)?;
        let due_at = working.definition().settings.due(pending).unwrap_or(pending.at);
        working.scheduler().map_or(Some(due_at), |own| own.available_since(job, due_at))
    });
    now.saturating_since(since.unwrap_or(now)).into()
}

impl Statistics {
    /// Counts committed acks.
    #[inline]
    pub(super) fn note_finished(&mut self, acks: u64) {
        self.finished += acks.saturating_sub(self.cancelled);
        self.cancelled = self.cancelled.saturating_sub(acks);
    }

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

    fn recent_outcomes(&mut self, now: Timestamp) -> Outcomes {
        let failed = self.naks + self.timed_out + self.terminated + self.inherited_failures;
        let attempts = failed + self.finished;
        self.recent.observe(now, Outcomes { attempts, failed, timed_out: self.timed_out })
    }

    /// The pending jobs. `first_age` is that of the first pending message.
    fn jobs(&mut self, ctx: &mut Context<'_>, state: &State, first_age: Option<Nanos>) -> Jobs {
        let (mut counts, mut firsts, mut given_up) = ([0; 2], [None; 2], 0);
        let (now, mut first_start) = (ctx.now(), ctx.now());
        for (sequence, pending) in state.pending.iter().take(EXAMINED_MAX) {
            let at = match state.state_of_pending(*sequence, pending) {
                Phase::Running => {
                    first_start = first_start.min(self.delivery_time(*sequence, pending));
                    0
                }
                Phase::Delayed | Phase::Due => 1,
                other => {
                    given_up += u64::from(other == Phase::GivenUp);
                    continue;
                }
            };
            counts[at] += 1;
            firsts[at].get_or_insert(*sequence);
        }
        let [running, retrying] = [0, 1].map(|at| JobState {
            count: counts[at],
            oldest: match firsts[at] {
                None => Some(Nanos::ZERO),
                first if first.as_ref() == state.pending.keys().next() => first_age,
                first => self.oldest_in_state.get_or_insert_default()[at].age_of_held(ctx, state, first),
            },
        });

        Jobs {
            running,
            retrying,
            given_up,
            unknown: state.pending.len() as u64 - running.count - retrying.count - given_up,
            longest_run: now.saturating_since(first_start).into(),
            naks: self.naks,
            timed_out: self.timed_out,
            ..Jobs::default()
        }
    }
}
