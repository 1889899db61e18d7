//! The jobs that workers are running, and how long they may take. Pure.
//!
//! Myelin reports them. With any other server, every unacknowledged message counts as running. It is then as old as
//! the first poll whose jobs may not all have ended.

use std::collections::VecDeque;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::queue::Queue;

/// How long the longest job is remembered.
const HISTORY: SignedDuration = SignedDuration::from_mins(15);
/// The most polls whose jobs are followed. Later polls are left out, which only makes jobs look shorter.
const POLLS_MAX: usize = 1024;
/// A job that has outlasted all earlier ones is expected to take this many times its age.
const UNKNOWN_LENGTH: f64 = 10.0;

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
    /// `None` for the first poll, whose jobs may have any age.
    at: Option<Timestamp>,
    /// The value of [`Tracker::ended`] before which they cannot all have ended.
    ended_min: f64,
    /// The consumer sequence of the last delivery.
    delivered: u64,
}

/// What the polls of one source have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Tracker {
    /// The last poll, and the age of its oldest running job.
    last: Option<(Timestamp, Queue, f64)>,
    /// The jobs that have ended since the first poll. Unlike the consumer's count, it survives a new leader.
    ended: f64,
    /// Without job states, the polls with a job that is still running, oldest first.
    open: VecDeque<Poll>,
    /// When the longest recent job ended, and the seconds for which it was seen.
    longest: Option<(Timestamp, f64)>,
}

impl Tracker {
    /// Records a poll of a target with this many `replicas`.
    pub(super) fn observe(&mut self, at: Timestamp, queue: &Queue, replicas: i32) -> Running {
        let (_, earlier, earlier_age) = self.last.unwrap_or((at, *queue, 0.0));
        let ended = (queue.finished + queue.given_up - earlier.finished - earlier.given_up).max(0.0);
        self.ended += ended;
        let (first_attempts, without_pull) = (queue.first_attempts(), queue.without_pull(replicas.into()));
        let jobs = queue.running_max();
        let age = queue.running.map_or_else(|| self.age_from_polls(at, queue, jobs), |own| own.longest);
        self.last = Some((at, *queue, age));

        self.longest = self.longest.filter(|(when, _)| at.duration_since(*when) < HISTORY);
        let mut longest = self.longest.map_or(0.0, |(_, longest)| longest);
        if age <= earlier_age && earlier_age.is_finite() && earlier_age >= longest {
            (self.longest, longest) = (Some((at, earlier_age)), earlier_age);
        }
        let seconds = if age > longest { age * UNKNOWN_LENGTH } else { longest };
        let running =
            Running { jobs: jobs as i32, workers: without_pull.max(first_attempts - ended) as i32, seconds };
        if jobs > 0.0 { running } else { Running::default() }
    }

    /// Infinite for jobs from before the first poll, as after a restart of the operator.
    fn age_from_polls(&mut self, at: Timestamp, queue: &Queue, jobs: f64) -> f64 {
        let ended = self.ended;
        let has_ended = |poll: &mut Poll| {
            jobs == 0.0
                || ended >= poll.ended_min && queue.ack_floor.is_none_or(|floor| floor >= poll.delivered)
        };
        while self.open.pop_front_if(has_ended).is_some() {}
        if jobs > 0.0 && self.open.len() < POLLS_MAX {
            let at = self.last.is_some().then_some(at);
            self.open.push_back(Poll { at, ended_min: ended + jobs, delivered: queue.delivered });
        }
        self.open
            .front()
            .map_or(0.0, |poll| poll.at.map_or(f64::INFINITY, |own| at.duration_since(own).as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sources::queue::RunningJobs;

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
    fn without_job_states_a_retry_may_be_long_but_occupies_no_worker_that_keeps_asking() {
        let on_myelin = Queue { retrying: 3.0, ..queue(3.0, 6.0, 0.0) };
        for retries in [on_myelin, Queue { redelivered: 3.0, ..queue(3.0, 6.0, 0.0) }] {
            let seen = observe([Queue::default(), retries, retries]);
            assert_eq!(seen[2], Running { jobs: 3, workers: 0, seconds: 50.0 });
        }
    }

    #[test]
    fn reported_job_states_leave_nothing_to_guess() {
        let reported =
            |count, longest| Queue { running: Some(RunningJobs { count, longest }), ..queue(9.0, 6.0, 0.0) };
        assert_eq!(observe([reported(0.0, 0.0)]), [Running::default()], "all wait for a retry");
        let seen = observe([
            reported(1.0, 0.5),
            reported(1.0, 5.5),
            reported(2.0, 1.0),
            reported(1.0, f64::INFINITY),
        ]);
        assert_eq!(Vec::from_iter(seen.iter().map(|own| own.seconds)), [5.0, 55.0, 5.5, f64::INFINITY]);
        let retry = Queue { retrying: 9.0, ..reported(1.0, 40.0) };
        assert_eq!(observe([retry])[0].jobs, 1, "a retry runs on a worker that keeps asking");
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
        assert_eq!([0, 1, 2].map(|poll| seen[poll].seconds), [f64::INFINITY, f64::INFINITY, 0.0]);
    }

    #[test]
    fn the_longest_job_is_expected_again_for_a_while() {
        let long = [Queue::default()].into_iter().chain([queue(1.0, 5.0, 0.0); 9]);
        let short = (1..200).map(|number| queue(1.0, 5.0, f64::from(number)));
        let seconds: Vec<_> = observe(long.chain(short)).iter().map(|running| running.seconds).collect();
        assert_eq!([2, 9, 10, 181, 201].map(|poll| seconds[poll]), [50.0, 400.0, 40.0, 40.0, 0.0]);
    }
}
