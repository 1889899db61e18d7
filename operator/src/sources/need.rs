//! Computes the replicas that a source's readings call for. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Time;
use api::jetstream::consumer::ConsumerInfo;
use crd::nats_autoscaler::source::{Count, SlowConsumers, Source};
use k8s_openapi::jiff::Timestamp;

use super::estimator::{Demand, Estimator, Obstacle, Size};
use super::queue::Queue;
use super::running::{Running, Tracker};

/// Nanoseconds of a second.
const NANOS: f64 = 1e9;

/// A sample and its time.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading {
    /// When it was taken.
    pub at: Timestamp,
    /// The sample.
    pub sample: Sample,
    /// Why the sample lacks the share of some servers; `None` if it is complete.
    pub gap: Option<String>,
}

impl Reading {
    /// A complete reading.
    #[must_use]
    pub const fn new(at: Timestamp, sample: Sample) -> Self {
        Self { at, sample, gap: None }
    }
}

/// Two counters for each worker, by its id.
pub type Counts = BTreeMap<String, (i64, i64)>;

/// The seconds since each slow consumer was disconnected, by connection.
pub type SlowMembers = BTreeMap<String, u64>;

/// Counts of published messages, with or without subscribers, by server and start of the count.
pub type Published = BTreeMap<String, i64>;

/// The raw values of a source.
#[derive(Clone, Debug, PartialEq)]
pub enum Sample {
    /// A consumer.
    Consumer {
        /// The creation time, which tells it from an earlier consumer of the same name.
        created: Time,
        /// Messages that were not delivered.
        pending: i64,
        /// Messages that were delivered and are not acknowledged.
        ack_pending: i64,
        /// The consumer's `max_ack_pending`, if it has a limit.
        ack_pending_max: i64,
        /// The most messages that could be in flight now, if the consumer is ordered by key.
        parallelism: Option<i64>,
        /// Whether delivery is paused.
        paused: bool,
        /// Its jobs.
        queue: Queue,
    },
    /// Messages of a stream.
    Stream {
        /// Their number.
        messages: i64,
        /// A count of the jobs that have ended, which may restart from zero.
        ended: u64,
        /// The work in progress of its consumers, if it is a work queue.
        queue: Queue,
    },
    /// A queue group, with each member's pending bytes and delivered messages.
    Group {
        /// By the identity of the subscription.
        members: Counts,
        /// Members that were disconnected as slow consumers.
        slow: SlowMembers,
        /// The published messages, if activation is enabled.
        published: Published,
    },
    /// A service, with each instance's requests and processing time in nanoseconds.
    Service {
        /// By the identity of the instance.
        instances: Counts,
        /// The published requests, if activation is enabled.
        published: Published,
    },
}

impl Sample {
    /// The sample for a consumer's info.
    #[must_use]
    pub fn of_consumer(info: &ConsumerInfo) -> Self {
        let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        Self::Consumer {
            created: info.created,
            pending: signed(info.num_pending),
            ack_pending: info.num_ack_pending.max(0),
            ack_pending_max: info.config.as_ref().map_or(0, |config| config.max_ack_pending.max(0)),
            parallelism: info.subjects_ack_pending.as_ref().and_then(|keys| keys.parallelism).map(signed),
            paused: info.paused,
            queue: Queue::of(info),
        }
    }

    /// A consumer without retries, whose `max_ack_pending` is 1,000.
    #[cfg(test)]
    pub(crate) fn of_counts(pending: i64, ack_pending: i64, finished: i64, pulls: i64) -> Self {
        let mut info = ConsumerInfo {
            num_pending: pending as u64,
            num_ack_pending: ack_pending,
            num_waiting: pulls,
            ..ConsumerInfo::default()
        };
        info.config.get_or_insert_default().max_ack_pending = 1000;
        info.ack_floor.consumer_seq = finished as u64;
        info.delivered.consumer_seq = (finished + ack_pending) as u64;
        Self::of_consumer(&info)
    }
}

/// The history of a source.
#[derive(Clone, Debug, Default)]
pub struct Track {
    last: Option<Reading>,
    /// A queue group's messages per second.
    arrivals: Option<f64>,
    /// Whether the last rate of a queue group or service lacked some workers.
    lacks_workers: bool,
    estimator: Estimator,
    running: Tracker,
}

impl Track {
    /// When the source was last read.
    #[must_use]
    pub fn read_at(&self) -> Option<Timestamp> {
        self.last.as_ref().map(|reading| reading.at)
    }

    /// Whether the last reading lacked some servers, so that the next rate will too.
    #[must_use]
    pub fn has_gap(&self) -> bool {
        self.last.as_ref().is_some_and(|reading| reading.gap.is_some())
    }
}

/// The demand of a source.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Need {
    /// Replicas, before they are rounded.
    pub replicas: f64,
    /// A change relative to the current replicas, from a source that gives no absolute number.
    pub step: Option<i32>,
    /// Whether there is work.
    pub active: bool,
    /// The source's metric: messages, bytes or percent.
    pub value: i64,
    /// Arrivals per second.
    pub rate: Option<f64>,
    /// The seconds that one replica needs per message.
    pub job_time: Option<f64>,
    /// A JetStream source's undelivered and unacknowledged messages.
    pub backlog: Option<(i64, i64)>,
    /// The seconds for which the oldest message has waited for a worker.
    pub wait: Option<f64>,
    /// Jobs are about to be late, so the tolerance must not prevent a scale-up.
    pub is_urgent: bool,
    /// The rates lack some workers, so `replicas` must not cause a scale-down.
    pub is_lower_bound: bool,
    /// The most replicas that can receive work.
    pub useful: Option<Useful>,
    /// Why `replicas` is lower than the waiting jobs call for.
    pub obstacle: Option<Obstacle>,
    /// The jobs in progress, as far as the servers know them.
    pub running: Running,
    /// The time without workers after which a consumer is deleted.
    pub inactive_threshold: Option<Duration>,
    /// The jobs of a worker that seems to have fetched more than it can begin.
    pub prefetched: Option<u64>,
}

impl Need {
    /// The replicas, without those that ordering would leave idle.
    #[must_use]
    pub fn capped(&self) -> f64 {
        match self.useful {
            Some(Useful::Ordering(cap)) => self.replicas.min(f64::from(cap)),
            _ => self.replicas,
        }
    }
}

/// The most replicas that can receive work, by what limits them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Useful {
    /// `max_ack_pending` is reached. This is only reported.
    AckPending(i32),
    /// One more than the keys can occupy. This caps the demand.
    Ordering(i32),
}

impl Useful {
    /// The spare worker's open pull makes the consumer examine new messages. Without it they would count as parallel
    /// work, and the number of replicas would oscillate.
    fn of_parallelism(parallelism: i64) -> Self {
        Self::Ordering(i32::try_from(parallelism).unwrap_or(i32::MAX).saturating_add(1))
    }

    /// The number of replicas.
    #[must_use]
    pub const fn replicas(self) -> i32 {
        match self {
            Self::AckPending(replicas) | Self::Ordering(replicas) => replicas,
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
const fn float(count: i64) -> f64 {
    count as f64
}

/// The demand of a source; `None` if a rate needs a second poll.
pub fn need(source: &Source, track: &mut Track, reading: &Reading, size: Size) -> Option<Need> {
    let replicas = size.started;
    let last = track.last.replace(reading.clone()).filter(|last| last.at < reading.at);
    let seconds = last.as_ref().map(|last| reading.at.duration_since(last.at).as_secs_f64());
    match &reading.sample {
        Sample::Consumer { queue, .. } => {
            let running = track.running.observe(reading.at, queue, replicas);
            let has_worked = record(&mut track.estimator, last.as_ref().zip(seconds), reading, replicas);
            Some(Need { running, ..consumer(source, &mut track.estimator, reading, has_worked, size)? })
        }
        Sample::Stream { messages, ended, queue } => {
            // Quick jobs come and go between two polls. Without workers, a message can only have expired.
            let has_worked = size.wanted > 0
                && *ended > 0
                && last.is_some_and(
                    |last| matches!(last.sample, Sample::Stream { ended: before, .. } if before != *ended),
                );
            let workqueue = source.workqueue.as_ref()?;
            let messages = queue.deliverable(float(*messages)) as i64;
            let in_flight = messages.min(queue.in_flight as i64);
            Some(Need {
                replicas: float(messages) / float(workqueue.target.max(1)),
                active: messages > workqueue.activation_threshold || has_worked,
                value: messages,
                backlog: Some((messages - in_flight, in_flight)),
                wait: if messages == 0 { Some(0.0) } else { queue.age },
                running: track.running.observe(reading.at, queue, replicas),
                ..Need::default()
            })
        }
        Sample::Group { members: workers, .. } | Sample::Service { instances: workers, .. } => {
            if let Some(last) = &last {
                track.lacks_workers = lacks_workers(&last.sample, workers, replicas);
            }
            let need = match source.service {
                Some(_) => service(source, last.as_ref(), reading, seconds),
                None => group(source, track, last.as_ref(), reading, (seconds, size.wanted)),
            };
            Some(Need { is_lower_bound: track.lacks_workers, ..need? })
        }
    }
}

/// Passes the time since a consumer's `last` poll to its estimator, and returns whether a job ended in it.
fn record(
    estimator: &mut Estimator,
    last: Option<(&Reading, f64)>,
    reading: &Reading,
    replicas: i32,
) -> bool {
    let Some((last, seconds)) = last else { return false };
    let (
        Sample::Consumer { created: created_before, queue: before, .. },
        Sample::Consumer { created, queue, paused, .. },
    ) = (&last.sample, &reading.sample)
    else {
        return false;
    };
    if created != created_before {
        *estimator = Estimator::default();
        return false;
    }
    if !paused {
        estimator.record(before, queue, seconds, replicas);
    }
    // A new leader counts from zero.
    queue.finished > 0.0 && queue.finished != before.finished || queue.given_up > before.given_up
}

fn consumer(
    source: &Source,
    estimator: &mut Estimator,
    reading: &Reading,
    has_worked: bool,
    size: Size,
) -> Option<Need> {
    let (settings, replicas) = (source.consumer.as_ref()?, size.wanted);
    let Sample::Consumer { pending, ack_pending, parallelism, paused, ref queue, .. } = reading.sample else {
        return None;
    };
    let backlog = pending + ack_pending;
    let idle = Need {
        value: backlog,
        backlog: Some((pending, ack_pending)),
        wait: queue.age,
        inactive_threshold: queue.inactive_threshold.filter(|_| !paused),
        prefetched: queue.prefetched,
        rate: estimator.arrival_rate(),
        job_time: estimator.job_time(),
        useful: (queue.is_at_limit && replicas > 0).then_some(Useful::AckPending(replicas)),
        ..Need::default()
    };
    if paused {
        return Some(idle);
    }
    // Workers that keep up leave no backlog behind, and are needed all the same.
    let active = backlog > settings.activation_threshold || has_worked;
    let useful = parallelism.map(Useful::of_parallelism).or(idle.useful);
    if settings.targets_wait() {
        let within = match &settings.start_within {
            Some(within) => within.parse().ok()?.as_secs_f64(),
            None => queue.deadline?,
        };
        let Demand { replicas, obstacle, is_urgent } = estimator.demand(queue, within, size);
        return Some(Need { replicas, obstacle, is_urgent, active, useful, ..idle });
    }
    if let Some(target) = &settings.backlog_per_replica {
        let counted = if target.count == Count::Pending { pending } else { backlog } - queue.stopped as i64;
        let replicas = float(counted) / float(target.target.max(1));
        return Some(Need { replicas, active, value: counted, useful, ..idle });
    }
    if let Some(percent) = settings.pull_utilization_percent {
        // There may be work, but no worker yet.
        let working = (f64::from(size.started) - queue.pulls).max(1.0);
        let wanted = if active { working * 100.0 / f64::from(percent.max(1)) } else { 0.0 };
        return Some(Need { replicas: wanted, active, ..idle });
    }
    let drain = settings.drain_time.as_ref()?;
    let within = drain.target.parse().map_or(1.0, |target| target.as_secs_f64()).max(0.001);
    let job_time = drain.per_replica_rate.map(|rate| float(rate.max(1)).recip());
    // Without a job time, one worker starts and is measured.
    let unmeasured = if active { f64::from(replicas.max(1)) } else { 0.0 };
    let wanted = estimator.drain(queue, within, job_time).unwrap_or(unmeasured);
    Some(Need { replicas: wanted, active, useful, ..idle })
}

/// Whether one of the replicas is in only one of two polls, because it reconnected or answered late.
fn lacks_workers(last: &Sample, now: &Counts, replicas: i32) -> bool {
    let (Sample::Group { members: before, .. } | Sample::Service { instances: before, .. }) = last else {
        return false;
    };
    let in_both = now.keys().filter(|id| before.contains_key(*id)).count();
    in_both < before.len().max(now.len()).min(usize::try_from(replicas).unwrap_or(0))
}

/// The increase of the counters of the workers that both polls saw.
fn growth(before: &Counts, now: &Counts, of: impl Fn(&(i64, i64)) -> i64) -> i64 {
    now.iter()
        .filter_map(|(id, counts)| Some((of(counts) - of(before.get(id)?)).max(0)))
        .fold(0, i64::saturating_add)
}

/// The messages published since the `last` poll. A new counter counts in full, unless that poll may have missed it.
fn published_since(last: &Reading, now: &Published) -> i64 {
    let (Sample::Group { published: before, .. } | Sample::Service { published: before, .. }) = &last.sample
    else {
        return 0;
    };
    let start = |count| before.get(count).copied().or_else(|| last.gap.is_none().then_some(0));
    now.iter()
        .filter_map(|(count, published)| Some((published - start(count)?).max(0)))
        .fold(0, i64::saturating_add)
}

fn group(
    source: &Source,
    track: &mut Track,
    last: Option<&Reading>,
    reading: &Reading,
    (seconds, replicas): (Option<f64>, i32),
) -> Option<Need> {
    let settings = source.queue_group.as_ref()?;
    let Sample::Group { members, slow, published } = &reading.sample else { return None };
    if let Some((last, seconds)) = last.zip(seconds)
        && let Sample::Group { members: before, .. } = &last.sample
    {
        // Each message goes to one member, and counts as published even without one.
        let come = growth(before, members, |counts| counts.1).max(published_since(last, published));
        track.arrivals = Some(float(come) / seconds);
    }
    // A cached answer gives the previous result.
    let rate = track.arrivals;
    let pending = members.values().map(|counts| counts.0).fold(0, i64::saturating_add);
    // Without activation, the group never scales to zero.
    let active = settings.activation.is_none() || pending > 0 || rate? > 0.0;
    if let Some(settings) = &settings.slow_consumers {
        return Some(Need { rate, active, ..cut_off(settings, last.zip(seconds), slow, replicas) });
    }
    let replicas = match (settings.pending_bytes_per_member, settings.message_rate_per_member) {
        (Some(target), _) => float(pending) / float(target.max(1)),
        (None, Some(target)) => rate? / float(target.max(1)),
        (None, None) => return None,
    };
    Some(Need { replicas, active, value: pending, rate, ..Need::default() })
}

/// Adds one replica for each slow consumer since the last poll, holds while one is recent, and then removes one.
fn cut_off(
    settings: &SlowConsumers,
    last: Option<(&Reading, f64)>,
    slow: &SlowMembers,
    replicas: i32,
) -> Need {
    let window = settings.window.parse().map_or(u64::MAX, |window| window.as_secs());
    let recent = slow.values().filter(|age| **age <= window).count();
    let fresh = match last {
        Some((Reading { sample: Sample::Group { slow: before, .. }, gap, .. }, seconds)) => {
            // A server that the last poll missed brings back its older disconnects.
            let is_new = |age: u64| gap.is_none() || age as f64 <= seconds;
            slow.iter().filter(|(member, age)| !before.contains_key(*member) && is_new(**age)).count()
        }
        // Disconnects before the first poll may have been dealt with already.
        _ => 0,
    };
    let step = match (fresh, recent) {
        (0, 0) => -1,
        (fresh, _) => i32::try_from(fresh).unwrap_or(i32::MAX),
    };
    Need {
        replicas: f64::from(replicas.saturating_add(step).max(0)),
        step: Some(step),
        active: true,
        value: i64::try_from(recent).unwrap_or(i64::MAX),
        ..Need::default()
    }
}

fn service(source: &Source, last: Option<&Reading>, reading: &Reading, seconds: Option<f64>) -> Option<Need> {
    let settings = source.service.as_ref()?;
    let Sample::Service { instances, published } = &reading.sample else { return None };
    let (last, seconds) = last.zip(seconds)?;
    let Sample::Service { instances: before, .. } = &last.sample else { return None };
    let come = growth(before, instances, |counts| counts.0).max(published_since(last, published));
    let rate = float(come) / seconds;
    // Replicas that would be busy all the time.
    let busy = float(growth(before, instances, |counts| counts.1)) / NANOS / seconds;
    let replicas = match (settings.requests_per_second, settings.utilization_percent) {
        (Some(target), _) => rate / float(target.max(1)),
        (None, Some(percent)) => busy * 100.0 / f64::from(percent.max(1)),
        (None, None) => return None,
    };
    #[expect(clippy::cast_possible_truncation, reason = "a percentage of some replicas")]
    let percent = (busy * 100.0 / float(i64::try_from(instances.len()).unwrap_or(1).max(1))) as i64;
    Some(Need {
        replicas,
        // Without activation, the service never scales to zero.
        active: settings.activation.is_none() || rate > 0.0 || busy > 0.0,
        value: percent,
        rate: Some(rate),
        ..Need::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn source(value: Value) -> Source {
        serde_json::from_value(value).unwrap()
    }

    fn reading(second: i64, sample: Sample) -> Reading {
        Reading::new(Timestamp::from_second(second).unwrap(), sample)
    }

    fn of_consumer(second: i64, pending: i64, ack_pending: i64, acknowledged: i64) -> Reading {
        reading(second, Sample::of_counts(pending, ack_pending, acknowledged, 0))
    }

    fn backlog() -> Source {
        source(
            json!({"consumer": {"stream": "S", "consumer": "c", "backlogPerReplica": {"target": 10}, "activationThreshold": 5}}),
        )
    }

    #[test]
    fn the_backlog_is_pending_plus_unacknowledged_messages() {
        let ask = |reading: &Reading| need(&backlog(), &mut Track::default(), reading, Size::of(1)).unwrap();
        let need = ask(&of_consumer(0, 90, 15, 0));
        assert_eq!((need.replicas, need.active, need.value), (10.5, true, 105));
        assert!(!ask(&of_consumer(0, 5, 0, 0)).active, "up to the threshold nobody has to work");
        let mut paused = of_consumer(0, 90, 0, 0);
        if let Sample::Consumer { paused, .. } = &mut paused.sample {
            *paused = true;
        }
        assert_eq!((ask(&paused).replicas, ask(&paused).active), (0.0, false));
    }

    #[test]
    fn jobs_that_no_free_worker_could_get_are_no_backlog() {
        let replicas = |available: u64| {
            let time = "2026-01-01T00:00:00Z";
            let health = json!({"jobs": {"available": {"count": available}}});
            let info = json!({
                "stream_name": "S", "name": "c", "created": time, "ts": time,
                "num_pending": 1000, "num_ack_pending": 10, "health": health,
            });
            let sample = Sample::of_consumer(&serde_json::from_value(info).unwrap());
            need(&backlog(), &mut Track::default(), &reading(0, sample), Size::of(1)).unwrap().replicas
        };
        assert_eq!([0, 20, 1000].map(replicas), [1.0, 3.0, 101.0]);
    }

    #[test]
    fn a_consumer_at_max_ack_pending_reports_its_useful_replicas() {
        let useful = |ack_pending| {
            need(&backlog(), &mut Track::default(), &of_consumer(0, 9000, ack_pending, 0), Size::of(4))
                .unwrap()
                .useful
        };
        assert_eq!((useful(999), useful(1000)), (None, Some(Useful::AckPending(4))));
    }

    #[test]
    fn ordering_caps_backlog_and_drain_time_but_not_pull_utilization() {
        let ask = |measure: Value, keys: i64| {
            let mut settings = measure;
            (settings["stream"], settings["consumer"]) = (json!("S"), json!("c"));
            let mut reading = of_consumer(0, 10_000, 0, 0);
            if let Sample::Consumer { parallelism, .. } = &mut reading.sample {
                *parallelism = Some(keys);
            }
            need(&source(json!({ "consumer": settings })), &mut Track::default(), &reading, Size::of(4))
                .unwrap()
                .capped()
        };
        let backlog = json!({"backlogPerReplica": {"target": 100}});
        assert_eq!([1, 50, 1000].map(|keys| ask(backlog.clone(), keys)), [2.0, 51.0, 100.0]);
        assert_eq!(ask(json!({"drainTime": {"target": "10s", "perReplicaRate": 10}}), 1), 2.0);
        assert_eq!(ask(json!({"pullUtilizationPercent": 50}), 1), 8.0);
    }

    #[test]
    fn replicas_without_an_open_pull_count_as_busy() {
        let source =
            source(json!({"consumer": {"stream": "S", "consumer": "c", "pullUtilizationPercent": 50}}));
        let ask = |pending, waiting, replicas| {
            let sample = Sample::of_counts(pending, 0, 0, waiting);
            need(&source, &mut Track::default(), &reading(0, sample), Size::of(replicas)).unwrap().replicas
        };
        assert_eq!(ask(10, 1, 4), 6.0, "three of four work, which is half of six");
        assert_eq!(ask(10, 0, 0), 2.0, "nobody is there, so it begins");
        assert_eq!(ask(10, 9, 4), 2.0, "more pulls than replicas: all of them wait");
        assert_eq!(ask(0, 4, 4), 0.0);
    }

    #[test]
    fn drain_time_uses_the_arrival_and_service_rates() {
        let source =
            source(json!({"consumer": {"stream": "S", "consumer": "c", "drainTime": {"target": "10s"}}}));
        let mut track = Track::default();
        // Without a service rate, one worker starts.
        assert_eq!(
            need(&source, &mut track, &of_consumer(0, 1000, 0, 0), Size::of(0)).unwrap().replicas,
            1.0
        );
        assert_eq!(
            need(&source, &mut track, &of_consumer(10, 1000, 0, 0), Size::of(2)).unwrap().replicas,
            2.0
        );
        // Two replicas did 400 in 10 seconds, and 300 came.
        let wanted = need(&source, &mut track, &of_consumer(20, 900, 0, 400), Size::of(2)).unwrap();
        assert_eq!((wanted.job_time, wanted.rate), (Some(0.05), Some(15.0)));
        assert!((wanted.replicas - (15.0 + 90.0) / 20.0).abs() < 1e-9);
        // A new leader counts from zero, but the workers are the same.
        let fresh = need(&source, &mut track.clone(), &of_consumer(30, 900, 0, 10), Size::of(3)).unwrap();
        assert_eq!(fresh.replicas, wanted.replicas);
        // A later creation time means another consumer.
        let mut later = of_consumer(30, 900, 0, 800);
        if let Sample::Consumer { created, .. } = &mut later.sample {
            *created = Time::from_unix_nanos(1);
        }
        let other = need(&source, &mut track, &later, Size::of(3)).unwrap();
        assert_eq!((other.job_time, other.rate, other.replicas), (None, None, 3.0));
    }

    #[test]
    fn idle_workers_give_no_service_rate() {
        let source = source(json!({"consumer": {"stream": "S", "consumer": "c", "drainTime": {}}}));
        let mut track = Track::default();
        need(&source, &mut track, &of_consumer(0, 0, 0, 0), Size::of(5));
        let need = need(&source, &mut track, &of_consumer(10, 0, 0, 10), Size::of(5)).unwrap();
        assert_eq!((need.job_time, need.rate, need.replicas), (None, Some(1.0), 0.0));
        assert!(need.active, "they work");
    }

    #[test]
    fn a_work_queue_has_work_while_jobs_end_between_polls() {
        let source = source(json!({"workqueue": {"stream": "S", "target": 10, "activationThreshold": 5}}));
        let mut track = Track::default();
        let polls = [(0, 7, 1), (0, 9, 1), (3, 9, 1), (0, 0, 1), (0, 3, 0)].into_iter().zip(0..);
        let active = polls.map(|((messages, ended, replicas), second)| {
            let sample = Sample::Stream { messages, ended, queue: Queue::default() };
            need(&source, &mut track, &reading(second, sample), Size::of(replicas)).unwrap().active
        });
        assert_eq!(Vec::from_iter(active), [false, true, false, false, false]);
    }

    #[test]
    fn new_queue_group_members_count_from_their_first_poll() {
        let members = |entries: &[(&str, i64, i64)]| Sample::Group {
            members: entries.iter().map(|(id, bytes, count)| ((*id).to_owned(), (*bytes, *count))).collect(),
            slow: BTreeMap::new(),
            published: Published::new(),
        };
        let rate = source(json!({"queueGroup": {"subject": "a", "queue": "q", "messageRatePerMember": 10}}));
        let mut track = Track::default();
        assert_eq!(need(&rate, &mut track, &reading(0, members(&[("1", 0, 500)])), Size::of(1)), None);
        let asked =
            need(&rate, &mut track, &reading(10, members(&[("1", 8, 800), ("2", 0, 900)])), Size::of(2))
                .unwrap();
        assert_eq!((asked.replicas, asked.rate, asked.value), (3.0, Some(30.0), 8));
        let again = reading(10, members(&[("1", 8, 800), ("2", 0, 900)]));
        assert_eq!(
            need(&rate, &mut track, &again, Size::of(2)),
            Some(asked),
            "the same answer says the same"
        );
        let bytes = source(json!({"queueGroup": {"subject": "a", "queue": "q", "pendingBytesPerMember": 4}}));
        let asked = need(
            &bytes,
            &mut Track::default(),
            &reading(0, members(&[("1", 8, 0), ("2", 2, 0)])),
            Size::of(2),
        );
        assert_eq!(asked.unwrap().replicas, 2.5);
    }

    #[test]
    fn each_slow_consumer_adds_a_replica_and_a_quiet_window_removes_one() {
        let source =
            source(json!({"queueGroup": {"subject": "a", "queue": "q", "slowConsumers": {"window": "60s"}}}));
        let mut track = Track::default();
        let mut ask = |second, slow: &[(&str, u64)]| {
            let slow = slow.iter().map(|(id, age)| ((*id).to_owned(), *age)).collect();
            let sample = Sample::Group { members: BTreeMap::new(), slow, published: Published::new() };
            let need = need(&source, &mut track, &reading(second, sample), Size::of(4)).unwrap();
            (need.step.unwrap(), need.value, need.replicas)
        };
        assert_eq!(ask(0, &[("1", 50)]), (0, 1, 4.0), "nobody knows what happened since");
        assert_eq!(ask(5, &[("1", 55), ("2", 4), ("3", 0)]), (2, 3, 6.0));
        assert_eq!(ask(10, &[("1", 60), ("2", 9), ("3", 5)]), (0, 3, 4.0));
        assert_eq!(ask(66, &[("3", 61)]), (-1, 0, 3.0));
        assert_eq!(ask(70, &[]), (-1, 0, 3.0));
    }

    #[test]
    fn publishes_without_subscribers_activate_a_queue_group() {
        let source = source(json!({"queueGroup":
            {"subject": "a", "queue": "q", "messageRatePerMember": 10, "activation": "NoResponders"}}));
        let mut track = Track::default();
        let mut ask = |second, members: &[(&str, i64, i64)], counts: &[(&str, i64)]| {
            let members =
                members.iter().map(|(id, bytes, count)| ((*id).to_owned(), (*bytes, *count))).collect();
            let published =
                counts.iter().map(|(count, published)| ((*count).to_owned(), *published)).collect();
            let sample = Sample::Group { members, slow: BTreeMap::new(), published };
            need(&source, &mut track, &reading(second, sample), Size::of(1))
                .map(|need| (need.replicas, need.active))
        };
        assert_eq!(ask(0, &[], &[("one", 70)]), None, "what was published before is over");
        assert_eq!(ask(10, &[], &[("one", 70)]), Some((0.0, false)));
        assert_eq!(ask(20, &[], &[("one", 71)]), Some((0.01, true)), "nobody heard it");
        assert_eq!(
            ask(30, &[("1", 0, 0)], &[("one", 271)]),
            Some((2.0, true)),
            "lost before the member came"
        );
        assert_eq!(
            ask(40, &[("1", 0, 100)], &[("one", 371), ("new", 200)]),
            Some((3.0, true)),
            "a server came"
        );
        assert_eq!(
            ask(50, &[("1", 0, 400)], &[("one", 371), ("new", 200)]),
            Some((3.0, true)),
            "from elsewhere"
        );
        assert_eq!(
            ask(60, &[("1", 9, 400)], &[("one", 371), ("new", 200)]),
            Some((0.0, true)),
            "bytes on their way"
        );
        assert_eq!(ask(70, &[("1", 0, 400)], &[("one", 371)]), Some((0.0, false)));
    }

    #[test]
    fn a_server_that_answers_again_brings_no_burst() {
        let source = source(json!({"queueGroup":
            {"subject": "a", "queue": "q", "slowConsumers": {"window": "60s"}, "activation": "NoResponders"}}));
        let after = |gap: Option<&str>| {
            let poll = |second, slow: &[(&str, u64)], counts: &[(&str, i64)]| {
                let slow = slow.iter().map(|(id, age)| ((*id).to_owned(), *age)).collect();
                let published = counts.iter().map(|(id, count)| ((*id).to_owned(), *count)).collect();
                reading(second, Sample::Group { members: Counts::new(), slow, published })
            };
            let mut track = Track::default();
            need(
                &source,
                &mut track,
                &Reading { gap: gap.map(str::to_owned), ..poll(0, &[], &[("a", 0)]) },
                Size::of(1),
            );
            let next = poll(10, &[("b/1", 50), ("b/2", 3)], &[("a", 20), ("b", 9000)]);
            need(&source, &mut track, &next, Size::of(1)).map(|need| (need.rate, need.step))
        };
        assert_eq!(after(Some("b is down")), Some((Some(2.0), Some(1))));
        assert_eq!(after(None), Some((Some(902.0), Some(2))), "b is new");
    }

    #[test]
    fn requests_without_responders_activate_a_service() {
        let source = source(json!({"service":
            {"name": "s", "utilizationPercent": 50, "activation": "NoResponders", "subjects": ["a"]}}));
        let mut track = Track::default();
        let mut ask = |second, instances: &[(&str, i64, i64)], published: i64| {
            let instances =
                instances.iter().map(|(id, count, busy)| ((*id).to_owned(), (*count, *busy))).collect();
            let published = Published::from([("one".to_owned(), published)]);
            let sample = Sample::Service { instances, published };
            need(&source, &mut track, &reading(second, sample), Size::of(1))
                .map(|need| (need.replicas, need.active))
        };
        assert_eq!(ask(0, &[], 5), None);
        assert_eq!(ask(10, &[], 5), Some((0.0, false)));
        assert_eq!(ask(20, &[], 6), Some((0.0, true)));
        assert_eq!(ask(30, &[("i", 0, 0)], 6), Some((0.0, false)));
        assert_eq!(ask(40, &[("i", 0, 1_000_000_000)], 6), Some((0.2, true)), "still at the last one");
    }

    #[test]
    fn a_service_is_judged_by_its_requests_or_by_its_time() {
        let sample = |requests: i64, seconds: i64| Sample::Service {
            instances: BTreeMap::from([("i".to_owned(), (requests, seconds * 1_000_000_000))]),
            published: Published::new(),
        };
        let ask = |settings: Value, later: Sample| {
            let source = source(json!({ "service": settings }));
            let mut track = Track::default();
            assert_eq!(need(&source, &mut track, &reading(0, sample(100, 50)), Size::of(1)), None);
            need(&source, &mut track, &reading(10, later), Size::of(1)).unwrap()
        };
        let asked = ask(json!({"name": "s", "requestsPerSecond": 5}), sample(200, 50));
        assert_eq!((asked.replicas, asked.rate), (2.0, Some(10.0)));
        let asked = ask(json!({"name": "s", "utilizationPercent": 50}), sample(100, 57));
        assert!((asked.replicas - 1.4).abs() < 1e-9);
        assert_eq!(asked.value, 70);
        // A restarted instance must not give a negative rate.
        assert_eq!(ask(json!({"name": "s", "requestsPerSecond": 5}), sample(1, 0)).replicas, 0.0);
    }
}
