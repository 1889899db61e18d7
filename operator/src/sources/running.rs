//! Estimates the jobs that workers are running, and how long they take. Pure.
//!
//! A consumer counts its unacknowledged messages, but does not say who has them, or which only wait for a retry. One
//! counts as running during its first attempt, and during a later one if a worker has stopped asking for messages
//! or reports progress. Otherwise a later attempt may still be running until its ack wait ends.

use std::collections::VecDeque;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::queue::Queue;

/// How long the longest job is remembered.
const HISTORY: SignedDuration = SignedDuration::from_mins(15);
/// The most polls whose jobs are followed. Later polls are left out, which only makes jobs look shorter.
const POLLS_MAX: usize = 1024;
/// A job that has outlasted all earlier ones is expected to take this many times its age.
const UNKNOWN_LENGTH: f64 = 10.0;

/// How long a progress report shows that a job is running.
pub(super) const PROGRESS_AGE_MAX: SignedDuration = SignedDuration::from_mins(1);

/// The work in progress at one poll.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Running {
    /// The jobs that workers may be running.
    pub jobs: i32,
    /// The workers that they occupy. Workers with many short jobs each, which keep asking for more, do not count.
    pub workers: i32,
    /// The seconds that one of the jobs may take.
    pub seconds: f64,
}

impl Running {
    /// The work of two sources together.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            jobs: self.jobs.saturating_add(other.jobs),
            workers: self.workers.saturating_add(other.workers),
            seconds: self.seconds.max(other.seconds),
        }
    }
}

/// A poll that found running jobs.
#[derive(Clone, Copy, Debug)]
struct Poll {
    at: Timestamp,
    /// The value of [`Tracker::ended`] before which they cannot all have ended.
    ended_min: f64,
    /// The consumer sequence of the last delivery.
    delivered: u64,
    /// There was no earlier poll, as after a restart of the operator, so the jobs may have any age.
    is_first: bool,
}

/// What the polls of one source have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Tracker {
    /// The last poll.
    last: Option<(Timestamp, Queue)>,
    /// When a poll last found a progress report.
    progress_at: Option<Timestamp>,
    /// The poll before the latest redelivery that may be running.
    retried_after: Option<Timestamp>,
    /// The jobs that have ended since the first poll. Unlike the consumer's count, it survives a new leader.
    ended: f64,
    /// The polls with a job that is still running, oldest first.
    open: VecDeque<Poll>,
    /// When the longest recent job ended, and the seconds for which it was seen.
    longest: Option<(Timestamp, f64)>,
}

impl Tracker {
    /// Records a poll of a target with this many `replicas`.
    pub(super) fn observe(&mut self, at: Timestamp, queue: &Queue, replicas: i32) -> Running {
        let seconds = self.silent_retry(at, queue);
        let known = self.known_jobs(at, queue, replicas);
        Running { jobs: known.jobs.max((seconds > 0.0).into()), seconds: known.seconds.max(seconds), ..known }
    }

    /// The seconds for which a retry may go on at a worker that keeps pulling and reports no progress. Without
    /// `max_deliver` only second attempts count, or one poison job would keep the workers forever.
    fn silent_retry(&mut self, at: Timestamp, queue: &Queue) -> f64 {
        let (before, earlier) = self.last.unwrap_or_else(|| (at, Queue::default()));
        if queue.later_attempts() == 0.0 {
            self.retried_after = None;
        } else if queue.later_attempts() > earlier.later_attempts()
            || !queue.retries_forever && queue.retried_since(&earlier) > 0.0
        {
            self.retried_after = Some(before);
        }
        self.retried_after.map_or(0.0, |after| queue.ack_wait - at.duration_since(after).as_secs_f64())
    }

    fn known_jobs(&mut self, at: Timestamp, queue: &Queue, replicas: i32) -> Running {
        let last = self.last.replace((at, *queue));
        let (before, earlier) = last.unwrap_or((at, *queue));
        let ended = (queue.finished + queue.given_up - earlier.finished - earlier.given_up).max(0.0);
        self.ended += ended;
        if queue.has_progress_since(&earlier) {
            self.progress_at = Some(at);
        }
        let is_reporting = self.progress_at.is_some_and(|when| at.duration_since(when) < PROGRESS_AGE_MAX);
        let (first_attempts, without_pull) = (queue.first_attempts(), queue.without_pull(replicas.into()));
        let jobs = first_attempts.max(without_pull).max(queue.in_flight.min(is_reporting.into()));

        self.longest = self.longest.filter(|(when, _)| at.duration_since(*when) < HISTORY);
        while let Some(poll) = self.open.front().copied() {
            let is_unacknowledged = queue.ack_floor.is_some_and(|floor| floor < poll.delivered);
            if jobs > 0.0 && (is_unacknowledged || self.ended < poll.ended_min) {
                break;
            }
            self.open.pop_front();
            let took = before.duration_since(poll.at).as_secs_f64();
            if self.longest.is_none_or(|(_, longest)| took >= longest) {
                self.longest = Some((at, took));
            }
        }
        if jobs == 0.0 {
            return Running::default();
        }
        if self.open.len() < POLLS_MAX {
            self.open.push_back(Poll {
                at,
                ended_min: self.ended + jobs,
                delivered: queue.delivered,
                is_first: last.is_none(),
            });
        }
        let age = self.open.front().map_or(0.0, |poll| at.duration_since(poll.at).as_secs_f64());
        let longest = self.longest.map_or(0.0, |(_, longest)| longest);
        Running {
            jobs: jobs as i32,
            workers: without_pull.max(first_attempts - ended) as i32,
            seconds: match self.open.front() {
                Some(poll) if poll.is_first => f64::INFINITY,
                _ if age > longest => age * UNKNOWN_LENGTH,
                _ => longest,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls a target of six replicas every five seconds.
    fn observe(polls: impl IntoIterator<Item = Queue>) -> Vec<Running> {
        let mut tracker = Tracker::default();
        let at = |number: usize| Timestamp::from_second(5 * number as i64).unwrap();
        polls.into_iter().enumerate().map(|(number, queue)| tracker.observe(at(number), &queue, 6)).collect()
    }

    fn queue(in_flight: f64, pulls: f64, finished: f64) -> Queue {
        Queue { in_flight, pulls, finished, ..Queue::default() }
    }

    #[test]
    fn a_worker_is_occupied_unless_its_jobs_turn_over_while_it_asks_for_more() {
        let workers = |before, now| observe([before, now])[1].workers;
        assert_eq!(workers(queue(3.0, 3.0, 0.0), queue(3.0, 3.0, 40.0)), 3, "one job at a time");
        assert_eq!(workers(queue(3.0, 6.0, 0.0), queue(3.0, 6.0, 0.0)), 3, "long jobs with prefetching");
        assert_eq!(workers(queue(50.0, 6.0, 0.0), queue(50.0, 6.0, 5000.0)), 0);
        assert_eq!(workers(queue(0.0, 0.0, 0.0), queue(0.0, 0.0, 0.0)), 0, "workers that are starting");
    }

    #[test]
    fn a_retry_runs_if_a_worker_has_stopped_asking() {
        let jobs = |queue| observe([queue])[0].jobs;
        assert_eq!(jobs(Queue { retrying: 100.0, ..queue(100.0, 6.0, 0.0) }), 0);
        assert_eq!(jobs(Queue { redelivered: 100.0, ..queue(100.0, 6.0, 0.0) }), 0, "on nats-server");
        assert_eq!(jobs(Queue { retrying: 100.0, ..queue(100.0, 4.0, 0.0) }), 2);
    }

    #[test]
    fn a_progress_report_shows_a_retry_on_a_worker_that_keeps_asking() {
        let poll = |delivered, time| Queue {
            retrying: 1.0,
            delivered,
            active_at: Some(api::Time::from_unix_nanos(time)),
            ..queue(1.0, 6.0, 0.0)
        };
        let seen = observe([poll(2, 1)].into_iter().chain([poll(2, 2); 13]));
        assert_eq!([0, 1, 12, 13].map(|poll| seen[poll].jobs), [0, 1, 1, 0]);
        assert_eq!(observe([poll(2, 1), poll(3, 2)])[1].jobs, 0, "another attempt is no report");
    }

    #[test]
    fn a_retry_may_run_for_its_ack_wait_but_endless_ones_count_once() {
        let seconds = |retries_forever| {
            let attempt = |delivered| Queue {
                retrying: 1.0,
                delivered,
                ack_wait: 15.0,
                retries_forever,
                ..queue(1.0, 6.0, 0.0)
            };
            let polls =
                [Queue::default()].into_iter().chain([2, 2, 2, 3].map(attempt)).chain([Queue::default()]);
            Vec::from_iter(observe(polls).iter().map(|running| running.seconds * f64::from(running.jobs)))
        };
        assert_eq!(seconds(false), [0.0, 10.0, 5.0, 0.0, 10.0, 0.0]);
        assert_eq!(seconds(true), [0.0, 10.0, 5.0, 0.0, 0.0, 0.0]);
    }

    #[test]
    fn the_ack_floor_shows_a_long_job_among_short_ones() {
        let last = |floor: fn(u64) -> Option<u64>| {
            let poll = |number: u64| Queue {
                delivered: 100 * number + 2,
                ack_floor: floor(number),
                ..queue(2.0, 4.0, 100.0 * number as f64)
            };
            observe([Queue::default()].into_iter().chain((0..3).map(poll)))[3].seconds
        };
        assert_eq!(last(|_| Some(0)), 100.0);
        assert_eq!(last(|number| Some(100 * number)), 0.0);
        assert_eq!(last(|_| None), 0.0, "a poison job holds the floor back");
    }

    #[test]
    fn a_job_from_before_the_first_poll_is_long_until_it_ends() {
        let seen = observe([0.0, 0.0, 1.0].map(|finished| queue(1.0, 5.0, finished)));
        assert_eq!([0, 1, 2].map(|poll| seen[poll].seconds), [f64::INFINITY, f64::INFINITY, 5.0]);
    }

    #[test]
    fn the_longest_job_is_expected_again_for_a_while() {
        let long = [Queue::default()].into_iter().chain([queue(1.0, 5.0, 0.0); 9]);
        let short = (1..200).map(|number| queue(1.0, 5.0, f64::from(number)));
        let seconds: Vec<_> = observe(long.chain(short)).iter().map(|running| running.seconds).collect();
        assert_eq!([2, 9, 10, 181, 201].map(|poll| seconds[poll]), [50.0, 400.0, 40.0, 40.0, 0.0]);
    }
}
