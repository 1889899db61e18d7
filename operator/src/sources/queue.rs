//! The numbers of a consumer that describe its jobs. Pure.

use std::time::Duration;

use api::Time;
use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::jobs::Jobs;

/// A worker with fewer jobs may well be running them all.
const PREFETCHED_MIN: u64 = 10;
/// A buffer that empties within this time delays no job much.
const PREFETCHED_AGE_MIN: Duration = Duration::from_secs(5);

/// A consumer at one poll, in messages.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Queue {
    /// Undelivered, and available to a free worker.
    pub waiting: f64,
    /// The age of the oldest of them in seconds, if the server reports it.
    pub age: Option<f64>,
    /// Undelivered, and held back by their key.
    pub held_back: f64,
    /// Undelivered, and not available to a worker for another reason, such as the failures of their fairness key.
    pub stopped: f64,
    /// It has a fairness key, so failing jobs use up only their own key's turns.
    pub is_fair: bool,
    /// Unacknowledged.
    pub in_flight: f64,
    /// Those of them that workers have, if the server tells them from those that wait for a retry.
    pub running: Option<RunningJobs>,
    /// The unacknowledged messages that were redelivered.
    pub retrying: f64,
    /// The same from a server that reports no health, where it includes exhausted messages.
    pub redelivered: f64,
    /// The consumer sequence of the last delivery.
    pub delivered: u64,
    /// The time of the last delivery, delayed NAK or progress report.
    pub active_at: Option<Time>,
    /// The consumer sequence up to which all are acknowledged; `None` while retries or ordering keys hold it back,
    /// or while it passes over replayed dead letters.
    pub ack_floor: Option<u64>,
    /// Open pull requests.
    pub pulls: f64,
    /// A counter, which restarts with a new leader.
    pub finished: f64,
    /// A counter of exhausted messages and dead letters.
    pub given_up: f64,
    /// `max_ack_pending` is reached.
    pub is_at_limit: bool,
    /// The consumer's deadline in seconds.
    pub deadline: Option<f64>,
    /// The consumer is deleted after this time without a pull or a subscriber.
    pub inactive_threshold: Option<Duration>,
    /// There is no `max_deliver`.
    pub retries_forever: bool,
    /// An upper bound for the messages that have reached `max_deliver` and are still in the stream.
    pub exhausted: f64,
    /// The jobs of a worker that seems to have fetched more than it can begin.
    pub prefetched: Option<u64>,
}

/// The jobs that workers have, or may have since before a leader change.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RunningJobs {
    /// Their number.
    pub count: f64,
    /// The most seconds for which one has been running; infinite if the server does not know.
    pub longest: f64,
}

impl Queue {
    /// nats-server reports no health, so there every attempt counts as a finished job. So it does without explicit acks.
    #[must_use]
    pub fn of(info: &ConsumerInfo) -> Self {
        let (health, in_flight) = (info.health.as_deref(), info.num_ack_pending.unsigned_abs());
        let held_back = info.subjects_ack_pending.as_ref().map_or(0, |keys| keys.held_back);
        let repeated = health.map_or_else(|| info.num_redelivered.unsigned_abs(), |own| own.retrying);
        let is_replaying = info.dead_letters.as_ref().is_some_and(|own| own.replaying > 0);
        let config = info.config.as_ref();
        let counts_acks = config.is_none_or(|own| own.ack_policy == AckPolicy::Explicit);
        let jobs = health.and_then(|own| own.jobs.as_deref());
        let running = jobs.map(|own| RunningJobs {
            count: (own.running.count + own.unknown) as f64,
            longest: if own.unknown > 0 { f64::INFINITY } else { own.longest_run.duration().as_secs_f64() },
        });
        let is_fair = config.is_some_and(|own| !own.fairness_key.is_empty());
        // One fairness key leaves a tenth of the limit to the others.
        let limited =
            running.filter(|_| is_fair).map_or(info.num_ack_pending, |own| own.count as i64 * 10 / 9);
        // nats-server does not report the available jobs.
        let (undelivered, available) = (
            info.num_pending.saturating_sub(held_back),
            jobs.and_then(|own| Some((own.available?, own.due))),
        );
        let waiting =
            available.map_or(undelivered, |(own, due)| own.count.saturating_sub(due).min(undelivered));
        let age = available.map_or_else(|| health?.oldest_waiting, |(own, _)| own.oldest);
        Self {
            running,
            prefetched: jobs.and_then(prefetched),
            waiting: waiting as f64,
            stopped: (undelivered - waiting) as f64,
            is_fair,
            age: age.map(|age| age.duration().as_secs_f64()),
            held_back: held_back as f64,
            in_flight: in_flight as f64,
            retrying: health.map_or(0, |own| own.retrying) as f64,
            redelivered: if health.is_none() { repeated as f64 } else { 0.0 },
            delivered: info.delivered.consumer_seq,
            active_at: info.delivered.last_active,
            ack_floor: (repeated == 0 && held_back == 0 && !is_replaying)
                .then_some(info.ack_floor.consumer_seq),
            pulls: info.num_waiting as f64,
            finished: health
                .filter(|_| counts_acks)
                .map_or_else(|| info.delivered.consumer_seq.saturating_sub(in_flight), |own| own.finished)
                as f64,
            given_up: health.map_or(0, |own| own.exhausted.count.saturating_add(own.dead_lettered.count))
                as f64,
            is_at_limit: config.is_some_and(|own| (1..=limited).contains(&own.max_ack_pending)),
            deadline: config.map(|own| own.deadline.duration().as_secs_f64()).filter(|own| *own > 0.0),
            inactive_threshold: config
                .map(|own| own.inactive_threshold.duration())
                .filter(|own| !own.is_zero()),
            retries_forever: config.is_some_and(|own| own.max_deliver <= 0),
            exhausted: health.map_or(0, |own| own.exhausted.count).max(info.num_redelivered.unsigned_abs())
                as f64,
        }
    }

    /// The most jobs that workers can have.
    #[must_use]
    pub fn running_max(&self) -> f64 {
        self.running.map_or(self.in_flight, |own| own.count)
    }

    /// Those of them that were delivered once.
    #[must_use]
    pub fn first_attempts(&self) -> f64 {
        (self.in_flight - self.later_attempts()).min(self.running_max())
    }

    /// The unacknowledged messages that were delivered more than once.
    #[must_use]
    pub fn later_attempts(&self) -> f64 {
        self.retrying.max(self.redelivered).min(self.in_flight)
    }

    /// The first deliveries since an earlier poll.
    #[must_use]
    pub fn started_since(&self, before: &Self) -> f64 {
        let started = |own: &Self| own.in_flight + own.finished + own.given_up;
        started(self) - started(before)
    }

    /// The redeliveries since an earlier poll.
    #[must_use]
    pub fn retried_since(&self, before: &Self) -> f64 {
        (self.delivered.saturating_sub(before.delivered) as f64 - self.started_since(before)).max(0.0)
    }

    /// How many of these workers have stopped asking for messages because they may have one.
    #[must_use]
    pub fn without_pull(&self, workers: f64) -> f64 {
        (workers - self.pulls).clamp(0.0, self.running_max())
    }

    /// Whether a worker has reported progress since an earlier poll. A delivery in between hides the report.
    #[must_use]
    pub fn has_progress_since(&self, before: &Self) -> bool {
        self.delivered == before.delivered && self.active_at > before.active_at
    }

    /// How many of a work queue's `messages` can still be delivered. Those that have no consumer yet count too.
    #[must_use]
    pub fn deliverable(&self, messages: f64) -> f64 {
        (messages - self.exhausted - self.stopped)
            .max(self.waiting + self.held_back + self.in_flight)
            .min(messages)
    }

    /// Two consumers together, whose ack floors cannot be compared.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            waiting: self.waiting + other.waiting,
            age: self.age.zip(other.age).map(|(one, other)| one.max(other)),
            held_back: self.held_back + other.held_back,
            stopped: self.stopped + other.stopped,
            is_fair: self.is_fair && other.is_fair,
            delivered: self.delivered.wrapping_add(other.delivered),
            active_at: self.active_at.max(other.active_at),
            exhausted: self.exhausted + other.exhausted,
            in_flight: self.in_flight + other.in_flight,
            running: self.running.zip(other.running).map(|(one, other)| RunningJobs {
                count: one.count + other.count,
                longest: one.longest.max(other.longest),
            }),
            retrying: self.retrying + other.retrying,
            redelivered: self.redelivered + other.redelivered,
            pulls: self.pulls + other.pulls,
            finished: self.finished + other.finished,
            given_up: self.given_up + other.given_up,
            retries_forever: self.retries_forever || other.retries_forever,
            ..Self::default()
        }
    }
}

/// The jobs of the busiest worker, if it has held many for a while and another worker has none.
fn prefetched(jobs: &Jobs) -> Option<u64> {
    let (busiest, idlest) = (jobs.workers.first()?.running, jobs.workers.last()?.running);
    (busiest >= PREFETCHED_MIN && idlest == 0 && jobs.longest_run.duration() >= PREFETCHED_AGE_MIN)
        .then_some(busiest)
}

#[cfg(test)]
mod tests {
    use api::duration::Nanos;
    use api::jetstream::jobs::Worker;

    use super::*;

    #[test]
    fn jobs_count_as_prefetched_only_if_they_are_many_and_old_and_a_worker_is_idle() {
        let of = |running: [u64; 2], seconds| {
            let workers = running.map(|running| Worker { running, ..Worker::default() }).into();
            prefetched(&Jobs {
                workers,
                longest_run: Nanos::from(Duration::from_secs(seconds)),
                ..Jobs::default()
            })
        };
        assert_eq!(
            [of([200, 0], 5), of([200, 0], 4), of([9, 0], 5), of([200, 1], 5)],
            [Some(200), None, None, None]
        );
    }

    #[test]
    fn only_exhausted_messages_are_not_deliverable() {
        let deliverable =
            |waiting, exhausted| Queue { waiting, exhausted, ..Queue::default() }.deliverable(10.0);
        assert_eq!(deliverable(0.0, 10.0), 0.0);
        assert_eq!(deliverable(0.0, 4.0), 6.0, "the workers may create a consumer for the others");
        assert_eq!(deliverable(10.0, 50.0), 10.0, "the exhausted ones were purged");
    }

    #[test]
    fn only_the_jobs_that_a_free_worker_could_get_are_waiting() {
        let of = |jobs: serde_json::Value| {
            let time = "2026-01-01T00:00:00Z";
            let health = serde_json::json!({"oldest_waiting": 90_000_000_000_i64, "jobs": jobs});
            let queue = Queue::of(
                &serde_json::from_value(serde_json::json!({"stream_name": "S", "name": "c", "created": time, "ts": time, "num_pending": 253, "health": health})).unwrap(),
            );
            (queue.waiting, queue.age, queue.deliverable(253.0))
        };
        assert_eq!(
            of(serde_json::json!({"available": {"count": 5, "oldest": 1_000_000_000}, "due": 2})),
            (3.0, Some(1.0), 3.0)
        );
        assert_eq!(of(serde_json::json!({})), (253.0, Some(90.0), 253.0));
    }
}
