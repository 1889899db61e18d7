//! Measures a consumer's arrivals and job time, computes the workers that meet a time target, and recognises when more
//! would not help. Pure.

use std::collections::VecDeque;

use super::queue::Queue;

/// Seconds of history.
const HISTORY: f64 = 900.0;
/// Seconds after which new pods are expected to work, and removed ones to be gone.
const SETTLE: f64 = 30.0;
/// Seconds for which a progress report shows that jobs are running.
const PROGRESS_AGE_MAX: f64 = 60.0;
/// Finished jobs over which a rate is measured.
const SAMPLE_JOBS: f64 = 100.0;
/// The same for throughputs that are compared.
const COMPARED_JOBS: f64 = 300.0;
/// With a lasting backlog, the workers grow by this factor at a time, so that a bottleneck shows before the maximum.
const GROWTH_MAX: f64 = 2.5;
/// The workers are stuck once they should have finished this many jobs, and have finished none.
const MISSED_JOBS_MAX: f64 = 20.0;
/// Fewer failures than this say nothing about the waiting jobs.
const FAILURES_MIN: f64 = 3.0;
/// Workers that run nothing but endless retries grow by this factor at a time.
const PROBE: f64 = 1.25;
/// Workers until the first job has finished or reported progress.
const FIRST_WORKERS: f64 = 4.0;
/// The share of a worker that a scale-down leaves free, so that a load near a whole number of workers settles.
const SCALE_DOWN_MARGIN: f64 = 0.25;
/// A smaller ratio of two throughputs may be noise.
const SIGNIFICANT: f64 = 1.35;

/// The size of a target. A demand is measured by the pods that have started, and held at the wanted number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Its `spec.replicas`.
    pub wanted: i32,
    /// Those of them that are ready and not crashing. A rollout's additional pods do not count.
    pub started: i32,
}

impl Size {
    /// A target whose pods have all started.
    #[must_use]
    pub const fn of(replicas: i32) -> Self {
        Self { wanted: replicas, started: replicas }
    }
}

/// Why more workers would not start the jobs sooner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// More jobs fail than succeed.
    Failing,
    /// No job finishes or reports progress.
    NoProgress,
    /// No job finishes, but the workers report progress.
    LongJobs,
    /// Twice the workers have finished no more jobs.
    Bottleneck,
    /// The consumer delivers no more.
    AckLimit,
}

impl Obstacle {
    /// For the status.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Failing => "most jobs fail, so more replicas would only fail more of them",
            Self::NoProgress => "no job finishes or reports progress, so scale-up is suspended",
            Self::LongJobs => "jobs are long, so scale-up continues once the new replicas have one",
            Self::Bottleneck => {
                "doubling the replicas did not raise the throughput: check their shared dependencies"
            }
            Self::AckLimit => "max_ack_pending is reached, so more replicas would get no messages",
        }
    }
}

/// What happened between two polls.
#[derive(Clone, Copy, Debug, Default)]
struct Interval {
    seconds: f64,
    arrived: f64,
    finished: f64,
    given_up: f64,
    /// The jobs that began to be retried, or were given up. Further attempts of the same job do not count.
    failed: f64,
    /// Redeliveries.
    retried: f64,
    has_progress: bool,
    /// The seconds that all workers together spent on first attempts.
    worked: f64,
    /// The same for later attempts.
    reworked: f64,
    /// The fewest replicas.
    replicas: f64,
    /// The seconds in which jobs were waiting.
    saturated: f64,
}

impl Interval {
    /// Joins intervals until the result is long enough.
    fn join<'a>(intervals: impl Iterator<Item = &'a Self>, is_enough: impl Fn(&Self) -> bool) -> Self {
        let mut sum = Self { replicas: f64::INFINITY, ..Self::default() };
        for next in intervals {
            sum.seconds += next.seconds;
            sum.arrived += next.arrived;
            sum.finished += next.finished;
            sum.given_up += next.given_up;
            sum.failed += next.failed;
            sum.retried += next.retried;
            sum.has_progress |= next.has_progress;
            sum.worked += next.worked;
            sum.reworked += next.reworked;
            sum.replicas = sum.replicas.min(next.replicas);
            sum.saturated += next.saturated;
            if is_enough(&sum) {
                break;
            }
        }
        sum
    }

    fn is_comparable(&self) -> bool {
        self.finished >= COMPARED_JOBS && self.seconds >= SETTLE
    }

    /// The jobs that might have ended with better luck.
    fn ended_max(&self) -> f64 {
        ((self.finished + self.given_up).sqrt() + 1.0).powi(2)
    }

    fn throughput(&self) -> f64 {
        self.finished / self.seconds
    }

    fn workers(&self) -> f64 {
        self.worked / self.seconds
    }
}

/// The demand of `startWithin`.
pub(super) struct Demand {
    pub(super) replicas: f64,
    /// Set if it limits `replicas`.
    pub(super) obstacle: Option<Obstacle>,
    /// A job will miss its deadline unless it gets a worker soon.
    pub(super) is_urgent: bool,
}

/// What the polls of one consumer have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Estimator {
    /// Newest first.
    history: VecDeque<Interval>,
    /// Its length.
    seconds: f64,
    /// The replicas, and the seconds since they changed.
    settled: (i32, f64),
    /// The jobs that a worker holds at a time; zero until it is measured.
    concurrency: f64,
    /// A worker's seconds per job.
    job_time: Option<f64>,
    /// The intervals since the jobs last became much slower. Earlier ones would hide that.
    comparable: usize,
    /// The newest intervals in which jobs have waited, back to the last fall in throughput.
    saturated: usize,
    /// A time with the fewest workers that are known to reach the present throughput, and one with twice as many.
    bottleneck: Option<[Interval; 2]>,
}

impl Estimator {
    /// Records the time between two polls.
    pub(super) fn record(&mut self, before: &Queue, now: &Queue, seconds: f64, replicas: i32) {
        let (finished, given_up) = (now.finished - before.finished, now.given_up - before.given_up);
        self.settled = (replicas, if self.settled.0 == replicas { self.settled.1 + seconds } else { 0.0 });
        if finished < 0.0 || given_up < 0.0 {
            return;
        }
        let replicas = f64::from(replicas);
        if self.settled.1 >= SETTLE && finished > 0.0 {
            // Jobs that wait for their second attempt are in flight too, so a sudden rise is no evidence.
            let held = |own: &Queue| own.first_attempts() + own.pulls;
            self.concurrency = held(before).min(held(now)) / replicas.max(1.0);
        }
        let is_saturated = before.waiting.min(now.waiting) > 0.0;
        // During a backlog, only new pods raise this number, and they may have started a moment ago.
        let average = if is_saturated { f64::min } else { f64::midpoint };
        let jobs = average(before.first_attempts(), now.first_attempts());
        // This leaves out pods that are still starting.
        let mut busy = (jobs / self.concurrency.max(1.0)).min(replicas.max(1.0));
        if finished > 0.0 && before.in_flight.min(now.in_flight) == 0.0 {
            // Workers without a pull may acknowledge before they work, or not at all. Only a backlog shows their speed.
            let expected =
                if is_saturated { replicas } else { finished * self.job_time.unwrap_or(0.0) / seconds };
            busy = busy.max(expected.min(replicas - before.pulls.max(now.pulls)));
        }
        let established = self.last(SETTLE).replicas.min(replicas);
        self.history.push_front(Interval {
            seconds,
            arrived: (now.waiting - before.waiting + now.started_since(before)).max(0.0),
            finished,
            given_up,
            failed: (now.retrying - before.retrying).max(0.0) + given_up,
            retried: now.retried_since(before),
            has_progress: now.has_progress_since(before),
            worked: busy * seconds,
            reworked: (now.without_pull(established) - now.first_attempts()).max(0.0) * seconds,
            replicas,
            saturated: if is_saturated { seconds } else { 0.0 },
        });
        self.seconds += seconds;
        while let Some(oldest) = self.history.pop_back_if(|own| self.seconds - own.seconds >= HISTORY) {
            self.seconds -= oldest.seconds;
        }
        self.saturated = self.saturated.saturating_add(1);
        if !is_saturated || self.bottleneck.is_none() && self.has_slowed() {
            self.saturated = 0;
        }
        self.comparable = self.comparable.saturating_add(1);
        if finished > given_up {
            let is_slower = |time| busy * seconds > time * (3.0 * (finished + given_up) + MISSED_JOBS_MAX);
            // A few last jobs also finish when the others hang.
            if now.waiting > 0.0 && finished >= busy / 2.0 && self.job_time.is_some_and(is_slower) {
                self.comparable = 1;
            }
            let sample =
                Interval::join(self.history.iter().take(self.comparable), |own| own.finished >= SAMPLE_JOBS);
            self.job_time = Some(sample.worked / (sample.finished + sample.given_up));
        }
    }

    /// The newest intervals that cover some seconds.
    fn last(&self, seconds: f64) -> Interval {
        Interval::join(self.history.iter(), |own| own.seconds >= seconds)
    }

    /// Arrivals per second; `None` before the second poll.
    pub(super) fn arrival_rate(&self) -> Option<f64> {
        Some(self.last(SETTLE)).filter(|own| own.seconds > 0.0).map(|own| own.arrived / own.seconds)
    }

    /// Arrivals per second in the last `seconds`, or in as much more time as differs from them only by chance. A few random
    /// arrivals would otherwise keep changing the workers of a steady load.
    fn steady_rate(&self, seconds: f64) -> f64 {
        let mut known = self.last(seconds);
        for factor in [2.0, 4.0, 8.0, 16.0] {
            let longer = self.last(seconds * factor);
            let expected = longer.arrived * known.seconds / longer.seconds.max(seconds);
            if (known.arrived - expected).abs() > 2.0 * expected.sqrt() {
                break;
            }
            known = longer;
        }
        known.arrived / known.seconds.max(seconds)
    }

    /// A worker's seconds per job; `None` until it is measured.
    pub(super) fn job_time(&self) -> Option<f64> {
        self.job_time.filter(|time| *time > 0.0)
    }

    /// The least job time that explains why jobs have waited for all of the last `seconds`; zero if they have not.
    /// Unlike the measured time, it shows long jobs before they end.
    fn job_time_min(&self, seconds: f64) -> f64 {
        let recent = self.last(seconds);
        if recent.saturated < seconds {
            return 0.0;
        }
        (recent.worked + recent.reworked) / recent.ended_max()
    }

    /// The workers that retries occupy. The server delivers those first.
    fn retry_workers(&self) -> f64 {
        let recent = self.last(SETTLE);
        recent.reworked / recent.seconds.max(1.0)
    }

    /// Divides the time for which jobs have been waiting, newest first.
    fn saturated_periods(&self) -> impl Iterator<Item = Interval> {
        let mut saturated = self.history.iter().take(self.saturated).fuse();
        std::iter::from_fn(move || {
            Some(Interval::join(&mut saturated, Interval::is_comparable)).filter(Interval::is_comparable)
        })
    }

    fn find_bottleneck(&self) -> Option<[Interval; 2]> {
        let is_alike = |one: &Interval, other: &Interval| {
            (1.0 / SIGNIFICANT..SIGNIFICANT).contains(&(one.throughput() / other.throughput()))
        };
        let mut periods = self.saturated_periods();
        if let Some(known) = self.bottleneck {
            // If the throughput stays lower with the extra workers gone, they did help, and the jobs had become slower.
            // Busy workers stay, though, so the throughput may also remain that of the larger number.
            let [few, many] = &known;
            let is_same = |own: &Interval| {
                is_alike(own, few) || own.workers() > few.workers() * SIGNIFICANT && is_alike(own, many)
            };
            return periods.take(2).any(|own| is_same(&own)).then_some(known);
        }
        let latest = periods.next()?;
        let mut flat = periods.take_while(|own| is_alike(own, &latest));
        Some([flat.find(|own| own.workers() * 2.0 <= latest.workers())?, latest])
    }

    /// Whether the throughput has just fallen although jobs wait. A bottleneck keeps it constant.
    fn has_slowed(&self) -> bool {
        let recent = self.last(SETTLE / 3.0);
        self.saturated_periods()
            .next()
            .is_some_and(|usual| recent.ended_max() * SIGNIFICANT < usual.throughput() * recent.seconds)
    }

    /// The replicas that keep up and finish the backlog `within` some seconds; `None` while the job time is unknown.
    pub(super) fn drain(&self, queue: &Queue, within: f64, job_time: Option<f64>) -> Option<f64> {
        let job_time =
            job_time.unwrap_or_else(|| self.job_time.unwrap_or(0.0).max(self.job_time_min(SETTLE)));
        let backlog = queue.waiting + queue.held_back + queue.first_attempts();
        let rate = self.arrival_rate().unwrap_or(0.0) + backlog / within;
        (job_time > 0.0 || backlog == 0.0).then(|| rate * job_time + self.retry_workers())
    }

    /// The replicas that start each job `within` some seconds.
    pub(super) fn demand(&mut self, queue: &Queue, within: f64, size: Size) -> Demand {
        let replicas = size.wanted;
        self.bottleneck = self.find_bottleneck();
        // The other half is for the next poll and the start of a pod.
        let horizon = within / 2.0;
        let (recent, age) = (self.last(horizon), queue.age.unwrap_or(0.0));
        let (arrival_rate, concurrency) = (self.steady_rate(horizon), self.concurrency.max(1.0));
        let busy = (queue.first_attempts() / concurrency).min(f64::from(size.started.max(1)));
        let one_for_each_job = busy + (queue.waiting + arrival_rate * horizon) / concurrency;
        let latest = self.last(horizon / 2.0);
        let unfinished = if queue.waiting > 0.0 { busy - latest.finished - latest.given_up } else { 0.0 };
        let needed = |job_time: f64, unfinished: f64| {
            let steady = (arrival_rate + queue.waiting / (4.0 * within)) * job_time;
            let urgent = queue.waiting / horizon * (age / horizon).clamp(1.0, 1.5) * job_time;
            // Workers with long jobs are not free in time.
            let occupied = (busy * (1.0 - horizon / (job_time * concurrency)).max(0.0)).max(unfinished);
            steady.max(urgent + occupied).min(one_for_each_job)
        };
        // Jobs that take longer than measured may also hang, so they justify only one step.
        let step = (recent.worked / horizon.max(recent.seconds) * GROWTH_MAX).max(replicas.into());
        let job_time_min = self.job_time_min(horizon);
        let for_longer_jobs = needed(job_time_min, unfinished).min(step);
        let wanted = match self.job_time {
            None => one_for_each_job,
            Some(time) if job_time_min > time * SIGNIFICANT => for_longer_jobs,
            Some(time) => needed(time, 0.0).max(for_longer_jobs),
        };
        let wanted = match Vec::from_iter(self.saturated_periods().take(2))[..] {
            [latest, before] => {
                wanted.min((latest.workers().min(before.workers()) * GROWTH_MAX).max(replicas.into()))
            }
            _ => wanted,
        };
        let wanted = wanted + self.retry_workers();
        let wanted =
            if wanted > 1.0 { wanted.max((wanted + SCALE_DOWN_MARGIN).min(replicas.into())) } else { wanted };
        // The bounds on growth may already have lowered the demand to the limit.
        let applies = |limit: f64| limit < wanted || limit == wanted && queue.waiting > 0.0;
        let limit = self.limit(queue, f64::from(replicas.max(1))).filter(|(_, limit)| applies(*limit));
        Demand {
            replicas: limit.map_or(wanted, |(_, limit)| limit),
            obstacle: limit.map(|(obstacle, _)| obstacle),
            is_urgent: age > horizon && limit.is_none(),
        }
    }

    /// What limits the useful replicas, and to how many.
    fn limit(&self, queue: &Queue, replicas: f64) -> Option<(Obstacle, f64)> {
        // Only the latest outcomes count, so that earlier poison jobs do not hold back the good ones.
        let latest = Interval::join(self.history.iter(), |own| {
            own.finished > 0.0 || own.failed >= FAILURES_MIN || own.seconds >= SETTLE
        });
        if latest.failed >= FAILURES_MIN && latest.failed > latest.finished && !queue.is_fair {
            // A second worker gets past a message that occupies the first.
            Some((Obstacle::Failing, replicas.max(2.0)))
        } else if queue.is_at_limit {
            Some((Obstacle::AckLimit, replicas))
        } else if self.is_stuck() {
            Some(self.limit_while_stuck(queue, replicas))
        } else {
            self.bottleneck.map(|[own, _]| (Obstacle::Bottleneck, own.workers() + self.retry_workers()))
        }
    }

    /// Whether no job has finished yet, or none for much longer than expected.
    fn is_stuck(&self) -> bool {
        let fruitless = Interval::join(self.history.iter().take_while(|own| own.finished == 0.0), |_| false);
        // Workers that crash or never start hold no jobs.
        let lost = (fruitless.worked + fruitless.reworked).max(fruitless.saturated - SETTLE);
        self.job_time.is_none_or(|time| {
            lost > MISSED_JOBS_MAX * time && fruitless.seconds > 2.0 * time * self.concurrency.max(1.0)
        })
    }

    fn limit_while_stuck(&self, queue: &Queue, replicas: f64) -> (Obstacle, f64) {
        let recent = self.last(SETTLE);
        let least = if self.job_time.is_none() { replicas.max(FIRST_WORKERS) } else { replicas };
        if self.last(PROGRESS_AGE_MAX).has_progress {
            // The jobs are long. Pods that are still starting have none, so each step waits for the one before.
            let busy = queue.first_attempts().min(replicas).max(self.retry_workers());
            (Obstacle::LongJobs, least.max(busy * GROWTH_MAX))
        } else if recent.retried > 0.0 {
            // Only another worker can show whether the jobs behind endless retries are good, and it uses up no attempts.
            let is_probe_due = queue.retries_forever && recent.failed == 0.0 && self.settled.1 >= SETTLE;
            (Obstacle::Failing, if is_probe_due { least.max(replicas * PROBE) } else { least })
        } else {
            (Obstacle::NoProgress, least)
        }
    }
}
