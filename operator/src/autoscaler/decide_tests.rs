//! The decision by itself, and under simulated traffic.

use std::collections::VecDeque;

use crd::nats_autoscaler::NatsAutoscalerSpec;
use crd::nats_autoscaler::source::Source;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::*;
use crate::sources::need::{self, Reading, Sample, Track, Useful};
use crate::sources::queue::Queue;

/// Seconds between polls.
const POLL: i64 = 5;

fn spec(changes: Value) -> NatsAutoscalerSpec {
    let mut spec = json!({
        "scaleTargetRef": {"kind": "Deployment", "name": "workers"}, "minReplicas": 1, "maxReplicas": 20,
        "sources": [{"clusterRef": {"name": "n"}, "consumer": {"stream": "S", "consumer": "c", "backlogPerReplica": {"target": 10}}}],
    });
    for (key, value) in changes.as_object().unwrap() {
        spec[key] = value.clone();
    }
    serde_json::from_value(spec).unwrap()
}

fn plan(changes: Value) -> Plan {
    Plan::of(&spec(changes)).unwrap()
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn asks(replicas: f64) -> Known {
    Known::Need(Need { replicas, active: replicas > 0.0, ..Need::default() })
}

fn unknown() -> Known {
    Known::Unknown(Absence::Failed, "no answer".to_owned())
}

/// Consecutive polls, with each decision applied at once.
struct Polls {
    plan: Plan,
    memory: Memory,
    second: i64,
    replicas: i32,
}

impl Polls {
    fn new(plan: Plan, replicas: i32) -> Self {
        Self { plan, memory: Memory::new(at(0), replicas, None), second: 0, replicas }
    }

    fn poll(&mut self, sources: &[Known]) -> Decision {
        let now = at(self.second);
        let decision = decide(&self.plan, now, self.replicas, sources, &mut self.memory);
        if decision.desired != self.replicas {
            self.memory.changed(now, decision.desired - self.replicas);
        }
        self.replicas = decision.desired;
        self.second += POLL;
        decision
    }

    fn repeat(&mut self, seconds: i64, source: &Known) -> Vec<i32> {
        (0..seconds / POLL).map(|_| self.poll(std::slice::from_ref(source)).desired).collect()
    }
}

#[test]
fn ordering_is_the_reason_only_while_it_lowers_the_result() {
    let ordered = |replicas, cap| match asks(replicas) {
        Known::Need(need) => Known::Need(Need { useful: Some(Useful::Ordering(cap)), ..need }),
        other => other,
    };
    let poll = |changes: Value, sources: &[Known]| {
        let decision = Polls::new(plan(changes), 2).poll(sources);
        (decision.wanted, decision.reason == Cause::LimitedByOrdering)
    };
    assert_eq!(poll(json!({}), &[ordered(100.0, 2)]), (2, true));
    assert_eq!(poll(json!({}), &[ordered(3.0, 5)]), (3, false));
    assert_eq!(poll(json!({}), &[ordered(100.0, 50)]), (20, false), "maxReplicas is the limit");
    assert_eq!(poll(json!({}), &[ordered(5.0, 2), asks(9.0)]), (9, false));
    assert_eq!(poll(json!({"combine": "Sum"}), &[ordered(5.0, 2), asks(9.0)]), (11, true));
    assert_eq!(poll(json!({"minReplicas": 4}), &[ordered(100.0, 2)]), (4, true));
}

#[test]
fn grows_at_once_by_the_larger_step_and_shrinks_after_the_window_by_half() {
    let mut polls = Polls::new(plan(json!({})), 1);
    assert_eq!(polls.repeat(35, &asks(18.0)), [5, 5, 5, 10, 10, 10, 18]);
    let shrinking = polls.repeat(600, &asks(2.0));
    let steps: Vec<i32> = shrinking.iter().copied().fold(Vec::new(), |mut steps, replicas| {
        if steps.last() != Some(&replicas) {
            steps.push(replicas);
        }
        steps
    });
    assert_eq!(steps, [18, 9, 4, 2]);
    let first = shrinking.iter().position(|replicas| *replicas < 18).unwrap();
    assert_eq!(i64::try_from(first).unwrap() * POLL, 300, "the last larger need was one poll before these");
}

#[test]
fn scales_from_zero_and_back_after_the_cooldown() {
    let idle = json!({"minReplicas": 2, "idleReplicas": 0, "cooldown": "60s"});
    let mut polls = Polls::new(plan(idle), 0);
    assert_eq!(polls.repeat(300, &asks(0.0)), [0; 60], "nobody is woken up for nothing");
    assert_eq!(polls.poll(&[asks(0.1)]).desired, 2, "the minimum at once");
    let after = polls.repeat(100, &asks(0.0));
    assert_eq!(after[..11], [2; 11], "within the cooldown: {after:?}");
    assert_eq!(after.last(), Some(&0));
    assert_eq!(polls.poll(&[asks(0.0)]).reason, Cause::Idle);
}

#[test]
fn a_percent_policy_scales_from_zero() {
    let percent = json!({"type": "Percent", "value": 100, "period": "15s"});
    let behavior = json!({"scaleUp": {"policies": [percent]}});
    let mut polls = Polls::new(plan(json!({"minReplicas": 0, "behavior": behavior})), 0);
    assert_eq!(polls.poll(&[asks(9.0)]).desired, 1);
}

#[test]
fn demand_within_the_tolerance_changes_nothing() {
    let mut polls = Polls::new(plan(json!({})), 10);
    assert_eq!(
        polls.poll(&[asks(10.9)]),
        Decision { desired: 10, wanted: 10, active: true, reason: Cause::WithinTolerance }
    );
    assert_eq!(polls.poll(&[asks(11.1)]).desired, 12);
}

#[test]
fn steps_count_from_the_current_replicas_however_small() {
    let step = |step| {
        let Known::Need(need) = asks(1.0) else { unreachable!() };
        Known::Need(Need { step: Some(step), ..need })
    };
    let mut polls = Polls::new(plan(json!({"maxReplicas": 50})), 20);
    assert_eq!(polls.poll(&[step(1)]).desired, 21, "5 percent, which is less than the tolerance");
    assert_eq!(polls.poll(&[step(0)]).desired, 21);
    assert_eq!(polls.poll(&[step(-1)]).wanted, 20);
}

#[test]
fn several_sources_count_as_the_largest_or_as_their_sum() {
    let both = [asks(3.0), asks(4.5)];
    assert_eq!(Polls::new(plan(json!({})), 2).poll(&both).wanted, 5);
    assert_eq!(Polls::new(plan(json!({"combine": "Sum"})), 2).poll(&both).wanted, 8);
}

#[test]
fn an_unreadable_source_holds_the_replicas() {
    let mut polls = Polls::new(plan(json!({"minReplicas": 0, "cooldown": "10s"})), 7);
    for _ in 0..500 {
        let decision = polls.poll(&[unknown()]);
        assert_eq!((decision.desired, decision.reason), (7, Cause::Hold));
    }
    assert_eq!(polls.poll(&[unknown(), asks(9.0)]).desired, 9, "what is known may ask for more");
    assert_eq!(polls.poll(&[unknown(), asks(1.0)]).desired, 9, "and not for less");
    // Known again, and idle: a whole cooldown and the steps, as if work had just ended.
    assert_eq!(polls.poll(&[asks(0.0)]).desired, 9);
    let mut asleep = Polls::new(plan(json!({"minReplicas": 0})), 0);
    assert_eq!(asleep.repeat(600, &unknown()), [0; 120]);
}

#[test]
fn only_a_workload_that_is_known_to_be_idle_stays_below_its_minimum() {
    let disabled = json!({"scaleUp": {"select": "Disabled", "stabilizationWindow": "60s"}});
    for (changes, absence, expected) in [
        (json!({"minReplicas": 2}), Absence::Expected, [2; 4]),
        (json!({"minReplicas": 2, "behavior": disabled}), Absence::Failed, [2; 4]),
        (json!({"minReplicas": 2, "idleReplicas": 0}), Absence::Expected, [0; 4]),
        (json!({"minReplicas": 2, "idleReplicas": 0}), Absence::Failed, [0, 0, 2, 2]),
        (json!({"minReplicas": 2, "idleReplicas": 0}), Absence::Missing, [2; 4]),
        (json!({"minReplicas": 0}), Absence::Missing, [1; 4]),
        (json!({"minReplicas": 0}), Absence::Failed, [0; 4]),
        (json!({"minReplicas": 2, "paused": true, "pausedReplicas": 0}), Absence::Missing, [0; 4]),
    ] {
        let mut polls = Polls::new(plan(changes.clone()), 0);
        assert_eq!(
            polls.repeat(20, &Known::Unknown(absence, String::new())),
            expected,
            "{changes} {absence:?}"
        );
    }
    let mut polls = Polls::new(plan(json!({"minReplicas": 2, "behavior": disabled})), 0);
    assert_eq!(polls.repeat(10, &asks(9.0)), [2; 2]);
    let mut polls = Polls::new(plan(json!({"minReplicas": 2, "idleReplicas": 0})), 0);
    polls.repeat(60, &Known::Unknown(Absence::Expected, String::new()));
    assert_eq!(polls.repeat(15, &unknown()), [0, 0, 2], "a hibernation counts no failures");
}

#[test]
fn a_partial_reading_scales_up_and_never_down() {
    // The members' pending bytes are zero, so that the second measure only activates.
    for (measure, most) in [("messageRatePerMember", 4), ("pendingBytesPerMember", 1)] {
        let group = json!({"subject": "a", "queue": "q", measure: 10, "activation": "NoResponders"});
        let spec = spec(json!({"minReplicas": 0, "cooldown": "0s", "sources": [{"queueGroup": group}]}));
        let (mut polls, mut track) = (Polls::new(Plan::of(&spec).unwrap(), 0), Track::default());
        let mut poll = |count, is_partial: bool| {
            let published = [("server".to_owned(), count)].into();
            let sample = Sample::Group { members: Default::default(), slow: Default::default(), published };
            let reading = Reading { at: at(polls.second), sample, gap: is_partial.then(String::new) };
            let known = Known::of(&spec.sources[0], &mut track, &reading, Size::of(polls.replicas));
            polls.poll(&[known]).desired
        };
        assert_eq!(
            [0, 0, 200, 200, 200].map(|count| poll(count, true)),
            [0, 0, most, most, most],
            "{measure}"
        );
        assert_eq!(
            [200, 200].map(|count| poll(count, false)),
            [most, 0],
            "a rate needs two complete readings"
        );
    }
}

#[test]
fn an_instance_that_misses_a_poll_causes_no_scale_down() {
    let behavior = json!({"scaleDown": {"stabilizationWindow": "0s"}});
    let spec =
        spec(json!({"behavior": behavior, "sources": [{"service": {"name": "s", "requestsPerSecond": 1}}]}));
    let (mut polls, mut track) = (Polls::new(Plan::of(&spec).unwrap(), 3), Track::default());
    let poll = |answers: i32| {
        let instances = (0..answers).map(|id| (id.to_string(), (polls.second, 0))).collect();
        let reading =
            Reading::new(at(polls.second), Sample::Service { instances, published: Default::default() });
        let known = Known::of(&spec.sources[0], &mut track, &reading, Size::of(polls.replicas));
        polls.poll(&[known]).desired
    };
    assert_eq!([3, 3, 1, 3, 3, 2, 2].map(poll), [3, 3, 3, 3, 3, 3, 2], "one that stays away has no load");
}

#[test]
fn no_measure_scales_below_the_workers_that_have_a_job() {
    let consumer = |mut measure: Value| {
        (measure["stream"], measure["consumer"]) = (json!("S"), json!("c"));
        json!({ "consumer": measure })
    };
    for source in [
        consumer(json!({"startWithin": "30s"})),
        consumer(json!({"backlogPerReplica": {"target": 10}})),
        consumer(json!({"backlogPerReplica": {"target": 10}, "activationThreshold": 5})),
        consumer(json!({"drainTime": {"target": "30s", "perReplicaRate": 1}})),
        json!({"workqueue": {"stream": "S", "target": 10}}),
    ] {
        let behavior = json!({"scaleDown": {"stabilizationWindow": "0s"}});
        let spec = spec(json!({"cooldown": "0s", "behavior": behavior, "sources": [source]}));
        let (mut polls, mut track) = (Polls::new(Plan::of(&spec).unwrap(), 4), Track::default());
        let mut poll = |pending: i32, jobs: i32, finished: i32| {
            let queue = Queue {
                waiting: pending.into(),
                in_flight: jobs.into(),
                pulls: (polls.replicas - jobs).max(0).into(),
                finished: finished.into(),
                ..Queue::default()
            };
            let sample = match spec.sources[0].workqueue {
                Some(_) => {
                    Sample::Stream { messages: (pending + jobs).into(), ended: finished as u64, queue }
                }
                None => Sample::Consumer {
                    queue,
                    created: api::Time::ZERO,
                    pending: pending.into(),
                    ack_pending: jobs.into(),
                    ack_pending_max: 0,
                    parallelism: None,
                    paused: false,
                },
            };
            let reading = Reading::new(at(polls.second), sample);
            let known = Known::of(&spec.sources[0], &mut track, &reading, Size::of(polls.replicas));
            polls.poll(&[known])
        };
        // Forty short jobs, and then three long ones.
        for finished in [0, 10, 20, 30] {
            poll(39 - finished, 4, finished);
        }
        let during: Vec<_> = (0..8).map(|_| poll(0, 3, 40)).collect();
        assert!(during.iter().all(|decision| decision.desired >= 3), "{source}: {during:?}");
        assert_eq!((during[7].desired, during[7].reason), (3, Cause::JobsRunning), "{source}");
        assert_eq!((0..8).map(|_| poll(0, 0, 43).desired).last(), Some(1), "{source}");
    }
}

#[test]
fn running_jobs_neither_add_replicas_nor_override_the_user() {
    let busy =
        Known::Need(Need { running: Running { jobs: 9, workers: 9, seconds: 0.0 }, ..Need::default() });
    let desired = |changes| Polls::new(plan(changes), 6).poll(std::slice::from_ref(&busy)).desired;
    assert_eq!(desired(json!({"cooldown": "0s"})), 6);
    assert_eq!(desired(json!({"maxReplicas": 4})), 4);
    assert_eq!(desired(json!({"paused": true, "pausedReplicas": 0})), 0);
}

#[test]
fn a_lowered_maximum_applies_while_sources_are_unreadable() {
    let mut polls = Polls::new(plan(json!({"maxReplicas": 5, "fallback": {"replicas": 9}})), 8);
    assert_eq!(polls.repeat(60, &unknown()), [5; 12]);
}

#[test]
fn a_fallback_counts_after_so_many_failures_and_only_upwards() {
    let fallback = json!({"fallback": {"afterFailures": 3, "replicas": 4}});
    let mut polls = Polls::new(plan(fallback.clone()), 2);
    assert_eq!(polls.repeat(20, &unknown()), [2, 2, 4, 4]);
    assert_eq!(polls.poll(&[unknown()]).reason, Cause::Fallback);
    let mut polls = Polls::new(plan(fallback), 9);
    assert_eq!(polls.repeat(30, &unknown()), [9; 6]);
}

#[test]
fn a_pause_leaves_everything_or_sets_one_number() {
    let mut polls = Polls::new(plan(json!({"paused": true})), 3);
    assert_eq!(
        polls.poll(&[asks(9.0)]),
        Decision { desired: 3, wanted: 3, active: true, reason: Cause::Paused }
    );
    let mut polls = Polls::new(plan(json!({"paused": true, "pausedReplicas": 0})), 3);
    assert_eq!(polls.poll(&[asks(9.0)]).desired, 0);
}

#[test]
fn scheduled_limits_apply_at_once() {
    // The tests begin on a Friday at 08:00 UTC.
    let schedule = json!([{"cron": "1 8 * * *", "duration": "2m", "minReplicas": 6, "maxReplicas": 8}]);
    let mut polls = Polls::new(plan(json!({"schedule": schedule, "minReplicas": 0})), 0);
    assert_eq!(polls.repeat(60, &asks(0.0)), [0; 12]);
    assert_eq!(polls.poll(&[asks(0.0)]).desired, 6, "without any work");
    polls.repeat(25, &asks(20.0));
    assert_eq!(polls.replicas, 8);
    polls.replicas = 12;
    assert_eq!(polls.poll(&[asks(20.0)]).desired, 8, "above the limit");
    polls.repeat(150, &asks(20.0));
    assert_eq!(polls.replicas, 20, "its own limits again");
}

#[test]
fn a_restarted_operator_waits_a_full_window_before_scaling_down() {
    let mut polls = Polls::new(plan(json!({})), 12);
    let first = polls.repeat(400, &asks(1.0));
    assert_eq!(first[..60], [12; 60]);
    assert!(first[61] < 12);
}

#[test]
fn a_restarted_operator_counts_the_earlier_steps() {
    let policies = json!([{"type": "Pods", "value": 4, "period": "60s"}]);
    let mut polls = Polls::new(plan(json!({"behavior": {"scaleUp": {"policies": policies}}})), 1);
    assert_eq!(polls.poll(&[asks(20.0)]).desired, 5);
    let before: Vec<_> = polls.memory.recent(at(polls.second)).collect();
    polls.memory = Memory::new(at(polls.second), 5, None).with_changes(before);
    assert_eq!(polls.repeat(55, &asks(20.0)), [5; 11]);
    assert_eq!(polls.poll(&[asks(20.0)]).desired, 9);
    assert_eq!(polls.memory.recent(at(60 * 30)).count(), 1, "the first one is too old to count");
}

#[test]
fn a_direction_can_be_disabled() {
    let mut polls = Polls::new(plan(json!({"behavior": {"scaleDown": {"select": "Disabled"}}})), 9);
    assert_eq!(polls.repeat(900, &asks(1.0)), [9; 180]);
    let mut polls = Polls::new(plan(json!({"behavior": {"scaleUp": {"select": "Disabled"}}})), 1);
    assert_eq!(polls.repeat(60, &asks(9.0)), [1; 12]);
}

/// Simulated traffic and workers.
struct Traffic {
    random: StdRng,
    backlog: f64,
    done: f64,
    /// Messages per second.
    rate: f64,
    /// Seconds until the rate changes.
    until: i64,
    /// Messages that a worker processes per second.
    speed: f64,
    /// Workers that were requested some polls ago and have just started.
    starting: VecDeque<i32>,
}

impl Traffic {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let speed = random.random_range(1.0..200.0);
        let delay = random.random_range(0..6);
        Self {
            random,
            backlog: 0.0,
            done: 0.0,
            rate: 0.0,
            until: 0,
            speed,
            starting: std::iter::repeat_n(0, delay).collect(),
        }
    }

    /// Advances time with this many replicas, and returns the consumer's reading.
    fn pass(&mut self, replicas: i32, second: i64) -> Reading {
        if self.until <= 0 {
            self.until = self.random.random_range(10..1200);
            let load = [0.0, 0.3, 1.0, 4.0, 15.0, 60.0][self.random.random_range(0..6)];
            self.rate = load * self.speed * self.random.random_range(0.5..1.5);
        }
        self.until -= POLL;
        self.starting.push_back(replicas);
        let asked = self.starting.pop_front().unwrap_or(replicas);
        // Workers stop at once, and take a while to start.
        let working = f64::from(asked.min(replicas));
        #[expect(clippy::cast_precision_loss, reason = "five")]
        let seconds = POLL as f64;
        let arrived = self.rate * seconds * self.random.random_range(0.9..1.1);
        let done = (working * self.speed * seconds).min(self.backlog + arrived);
        self.backlog += arrived - done;
        self.done += done;
        #[expect(clippy::cast_possible_truncation, reason = "a simulation of some hours")]
        let (backlog, done) = (self.backlog as i64, self.done as i64);
        let ack_pending = backlog.min(100);
        Reading::new(at(second), Sample::of_counts(backlog - ack_pending, ack_pending, done, 0))
    }
}

/// Settings drawn from a seed.
fn drawn(random: &mut StdRng) -> NatsAutoscalerSpec {
    let min = random.random_range(0..5);
    let consumer = if random.random_bool(0.5) {
        json!({"stream": "S", "consumer": "c", "backlogPerReplica": {"target": random.random_range(10..5000)}})
    } else {
        json!({"stream": "S", "consumer": "c", "drainTime": {"target": format!("{}s", random.random_range(5..120))}})
    };
    let up = json!({"stabilizationWindow": format!("{}s", [0, 0, 30][random.random_range(0..3)]), "policies": [
        {"type": "Pods", "value": random.random_range(1..8), "period": "15s"},
        {"type": "Percent", "value": random.random_range(10..200), "period": "30s"},
    ], "select": (["Max", "Min"][random.random_range(0..2)])});
    let down = json!({"stabilizationWindow": format!("{}s", random.random_range(0..400)), "policies": [
        {"type": "Percent", "value": random.random_range(10..100), "period": "60s"},
        {"type": "Pods", "value": random.random_range(1..8), "period": "20s"},
    ], "select": (["Max", "Min"][random.random_range(0..2)])});
    spec(json!({
        "minReplicas": min, "idleReplicas": random.random_range(0..=min), "maxReplicas": random.random_range(5..60),
        "cooldown": format!("{}s", random.random_range(0..600)),
        "sources": [{"clusterRef": {"name": "n"}, "consumer": consumer}],
        "behavior": {"scaleUp": up, "scaleDown": down},
        "fallback": {"replicas": random.random_range(1..10), "afterFailures": 3},
    }))
}

/// The record of one poll.
struct Seen {
    second: i64,
    before: i32,
    decision: Decision,
}

fn simulate(seed: u64, polls: i64) -> (NatsAutoscalerSpec, Vec<(Seen, bool)>) {
    let mut random = StdRng::seed_from_u64(seed ^ 0x5eed);
    let spec = drawn(&mut random);
    let source: Source = spec.sources[0].clone();
    let plan = Plan::of(&spec).unwrap();
    let mut traffic = Traffic::new(seed);
    let mut track = Track::default();
    let mut replicas = spec.idle_replicas.unwrap();
    let mut memory = Memory::new(at(0), replicas, None);
    let (mut seen, mut blind) = (Vec::new(), 0);
    for poll in 0..polls {
        let second = poll * POLL;
        let reading = traffic.pass(replicas, second);
        if blind == 0 && random.random_bool(0.01) {
            blind = random.random_range(1..100);
        }
        let known = if blind > 0 {
            blind -= 1;
            unknown()
        } else {
            need::need(&source, &mut track, &reading, Size::of(replicas)).map_or_else(unknown, Known::Need)
        };
        let is_known = matches!(known, Known::Need(_));
        let decision = decide(&plan, at(second), replicas, &[known], &mut memory);
        if decision.desired != replicas {
            memory.changed(at(second), decision.desired - replicas);
        }
        seen.push((Seen { second, before: replicas, decision }, is_known));
        replicas = decision.desired;
        // The operator restarts occasionally, and keeps only the status.
        if random.random_bool(0.002) {
            let before: Vec<_> = memory.recent(at(second)).collect();
            memory = Memory::new(at(second + POLL), replicas, Some(memory.last_active)).with_changes(before);
            track = Track::default();
        }
    }
    (spec, seen)
}

#[test]
fn the_invariants_hold_under_random_traffic() {
    for seed in 0..80 {
        let (spec, seen) = simulate(seed, 1500);
        let plan = Plan::of(&spec).unwrap();
        let least = spec.idle_replicas.unwrap();
        for (at, (poll, known)) in seen.iter().enumerate() {
            let Seen { second, before, decision } = poll;
            assert!(
                decision.desired >= least && decision.desired <= spec.max_replicas,
                "seed {seed} at {second}: {decision:?}"
            );
            if !known {
                assert!(decision.desired >= *before, "seed {seed} at {second}: fell while nothing was known");
            }
            // A removed replica was not needed at any time within the window.
            if decision.desired < *before && decision.reason != Cause::Idle {
                let window = plan.down.window.as_secs();
                let needed = seen[..=at]
                    .iter()
                    .rev()
                    .take_while(|(earlier, _)| second - earlier.second <= window)
                    .map(|(earlier, _)| earlier.decision.wanted)
                    .max()
                    .unwrap();
                assert!(
                    decision.desired >= needed,
                    "seed {seed} at {second}: {needed} were needed: {decision:?}"
                );
            }
        }
        let moved = seen.iter().filter(|(poll, _)| poll.decision.desired != poll.before).count();
        assert!(moved > 0, "seed {seed} shows nothing");
    }
}

#[test]
fn no_step_is_larger_than_its_policies_allow() {
    for seed in 0..40 {
        let (spec, seen) = simulate(seed, 600);
        for (poll, _) in &seen {
            let earlier = |seconds: i64| {
                let first = seen.iter().find(|(other, _)| other.second > poll.second - seconds);
                first.map_or(poll.before, |(other, _)| other.before)
            };
            let (from, to) = (poll.before, poll.decision.desired);
            if to > from {
                // Replicas at the beginning of each period are at least those of now without what was added since.
                let most = spec.behavior.scale_up.policies.iter().map(|policy| {
                    let seconds = i64::try_from(policy.period.parse().unwrap().as_secs()).unwrap();
                    let start = earlier(seconds).max(from);
                    match policy.type_ {
                        PolicyType::Pods => start + policy.value,
                        PolicyType::Percent => percent(start, 100 + policy.value, true),
                    }
                });
                let most = most.max().unwrap().max(spec.min_replicas).max(1);
                assert!(to <= most, "seed {seed} at {}: from {from} to {to}, at most {most}", poll.second);
            }
            if to < from && poll.decision.reason != Cause::Idle {
                let least = spec.behavior.scale_down.policies.iter().map(|policy| match policy.type_ {
                    PolicyType::Pods => from - policy.value,
                    PolicyType::Percent => percent(from, 100 - policy.value, false),
                });
                assert!(to >= least.min().unwrap(), "seed {seed} at {}: from {from} to {to}", poll.second);
            }
        }
    }
}

#[test]
fn steady_traffic_ends_in_a_steady_number() {
    for seed in 0..40 {
        let mut traffic = Traffic::new(seed);
        traffic.until = i64::MAX;
        traffic.rate = traffic.speed * traffic.random.random_range(0.5..15.0);
        let spec = spec(json!({"maxReplicas": 40, "sources": [{"clusterRef": {"name": "n"},
            "consumer": {"stream": "S", "consumer": "c", "drainTime": {"target": "60s"}}}]}));
        let plan = Plan::of(&spec).unwrap();
        let (mut track, mut replicas) = (Track::default(), 1);
        let mut memory = Memory::new(at(0), replicas, None);
        let mut changes = Vec::new();
        for poll in 0..1400_i64 {
            let reading = traffic.pass(replicas, poll * POLL);
            let known = need::need(&spec.sources[0], &mut track, &reading, Size::of(replicas))
                .map_or_else(unknown, Known::Need);
            let decision = decide(&plan, at(poll * POLL), replicas, &[known], &mut memory);
            if decision.desired != replicas {
                memory.changed(at(poll * POLL), decision.desired - replicas);
                changes.push((poll, replicas, decision.desired));
            }
            replicas = decision.desired;
        }
        let late: Vec<_> = changes.iter().filter(|(poll, _, _)| *poll > 800).collect();
        assert!(late.len() <= 1, "seed {seed}: still moving after 4000 seconds: {late:?}");
        assert!(
            traffic.backlog < traffic.rate * 120.0,
            "seed {seed}: {} wait with {replicas}",
            traffic.backlog
        );
    }
}
