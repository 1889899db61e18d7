//! Fixed scenarios, with bounds on lateness and cost besides the invariants.

use serde_json::{Value, json};

use super::Run;
use super::scenario::{
    Client, Fault, Scenario, Work, consumer, exponential, good, poison, queue_group, start_within,
};
use crate::autoscaler::decide::Cause;
use crate::sources::estimator::Obstacle;

const HOUR: f64 = 3600.0;

/// The arrivals per second and the mean work, for a time and a number of running jobs.
type Load = fn(f64, f64) -> (f64, Work);

const TRACES: [(&str, Load); 4] = [
    ("burst", |time, _| (if (1200.0..1500.0).contains(&time) { 50.0 } else { 5.0 }, good(2.0))),
    ("ramp", |time, _| (2.0 + time / 75.0, good(2.0))),
    ("wave", |time, _| (22.0 - 20.0 * (time / HOUR * std::f64::consts::TAU).cos(), good(2.0))),
    ("slower", |time, _| (10.0, good(if (1200.0..2400.0).contains(&time) { 10.0 } else { 2.0 }))),
];

/// An hour of jobs with exponential times, on pods that start in 10 s.
fn trace(source: Value, load: Load) -> Scenario {
    let mut scenario = Scenario {
        seconds: HOUR,
        rate: Box::new(move |time| load(time, 0.0).0),
        work: Box::new(move |time, jobs, random| {
            let (_, mean) = load(time, jobs);
            Work { seconds: exponential(mean.seconds, random), ..mean }
        }),
        ..Scenario::new(source)
    };
    (scenario.spec["maxReplicas"], scenario.spec["idleReplicas"]) = (json!(500), json!(1));
    scenario.spec["cooldown"] = json!("300s");
    (scenario.workers.start, scenario.workers.report_progress) = (10.0, false);
    scenario
}

fn runs(scenario: &Scenario) -> impl Iterator<Item = Run> {
    (0..5).map(|seed| Run::of(scenario, seed).unwrap())
}

/// The worst share of jobs in time, and the worst cost as a multiple of the work itself, which no schedule can beat.
fn score(scenario: &Scenario) -> (f64, f64) {
    runs(scenario).fold((1.0, 0.0), |(share, cost), run| {
        (run.in_time().min(share), (run.totals.paid / run.totals.work).max(cost))
    })
}

#[test]
fn jobs_start_in_time_at_little_more_than_the_least_cost() {
    let scores = TRACES.map(|(_, load)| score(&trace(start_within(), load)));
    assert!(scores.iter().all(|(share, cost)| *share >= 0.99 && *cost <= 1.3), "{scores:?}");
}

#[test]
#[ignore = "long"]
fn long_no_backlog_target_suits_every_trace() {
    let scores = |source: Value| {
        TRACES.map(|(name, load)| {
            let (share, cost) = score(&Scenario { must_keep_up: false, ..trace(source.clone(), load) });
            eprintln!("{source} {name}: {share:.3} in time at {cost:.2}");
            share >= 0.99 && cost <= 1.3
        })
    };
    assert_eq!(scores(start_within()), [true; 4]);
    for target in [2, 5, 15] {
        assert!(scores(consumer("backlogPerReplica", json!({ "target": target }))).contains(&false));
    }
}

#[test]
fn jobs_that_are_longer_than_the_deadline_start_in_time() {
    let (share, cost) = score(&trace(start_within(), |_, _| (0.2, good(90.0))));
    assert!(share >= 0.95 && cost < 1.6, "{share} at {cost}");
}

#[test]
fn many_short_jobs_do_not_hide_that_the_next_ones_are_long() {
    let load: Load = |time, _| {
        if time < 120.0 { (500.0, good(0.001)) } else { (if time < 250.0 { 8.0 } else { 0.1 }, good(1.0)) }
    };
    assert_eq!(score(&trace(start_within(), load)).0, 1.0);
}

#[test]
fn poison_jobs_neither_add_workers_nor_stop_scaling() {
    let batches = vec![(0.0, 100, poison(0.002))];
    let (share, cost) = score(&Scenario { batches, ..trace(start_within(), TRACES[1].1) });
    assert!(share >= 0.99 && cost <= 1.3, "{share} at {cost}");
}

#[test]
fn a_failing_dependency_holds_the_workers_back() {
    let check = |obstacle, max_ack_pending, load: Load| {
        for run in runs(&Scenario {
            max_deliver: Some(1),
            max_ack_pending,
            must_keep_up: false,
            ..trace(start_within(), load)
        }) {
            let held = run.polls.iter().filter(|(_, it)| it.reason == Cause::HeldBack(obstacle)).count();
            assert!(
                run.peak() < 150 && held > run.polls.len() / 2,
                "{obstacle:?}: {} replicas, held {held} times",
                run.peak()
            );
        }
    };
    check(Obstacle::NoProgress, None, |time, _| (10.0, good(if time < 600.0 { 2.0 } else { 1e9 })));
    check(Obstacle::Failing, None, |time, _| (10.0, if time < 600.0 { good(2.0) } else { poison(30.0) }));
    check(Obstacle::AckLimit, Some(8), |time, _| (if time < 600.0 { 5.0 } else { 50.0 }, good(2.0)));
    // It completes eight jobs a second, however many wait for it.
    check(Obstacle::Bottleneck, None, |time, jobs| {
        (if time < 600.0 { 5.0 } else { 10.0 }, good((jobs / 8.0).max(2.0)))
    });
}

#[test]
fn long_jobs_after_short_ones_start_in_time_and_keep_their_workers() {
    for (kind, at, count) in [("Deployment", 1.0, 3), ("StatefulSet", 1.0, 3), ("Deployment", 200.0, 2)] {
        let mut scenario = Scenario {
            batches: vec![(0.0, 40, good(3.0)), (at, count, good(120.0))],
            ..Scenario::new(start_within())
        };
        scenario.spec["scaleTargetRef"]["kind"] = json!(kind);
        let run = Run::of(&scenario, 0).unwrap();
        assert_eq!((run.totals.killed, run.in_time(), run.replicas_at(600.0)), (0, 1.0, 0), "{kind} {at}");
    }
}

#[test]
fn workers_grow_before_the_first_job_ends_only_if_they_report_progress() {
    let mut scenario = Scenario { batches: vec![(1.0, 8, good(90.0))], ..Scenario::new(start_within()) };
    assert_eq!(Run::of(&scenario, 0).unwrap().in_time(), 1.0);
    scenario.workers.report_progress = false;
    assert_eq!(Run::of(&scenario, 0).unwrap().replicas_at(90.0), 4);
}

#[test]
fn a_second_attempt_keeps_a_worker_that_prefetches_and_reports_no_progress() {
    let mut scenario = Scenario {
        batches: vec![(0.0, 1, good(130.0))],
        faults: vec![(10.0..11.0, Fault::WorkerCrash)],
        ack_wait: 200.0,
        // The job returns shortly before this load ends.
        rate: Box::new(|time| if (100.0..215.0).contains(&time) { 3.0 } else { 0.0 }),
        ..Scenario::new(start_within())
    };
    (scenario.workers.client, scenario.workers.report_progress) = (Client::Prefetch(1), false);
    for run in runs(&scenario) {
        assert!(run.replicas_at(215.0) > 1);
        assert_eq!((run.totals.killed, run.replicas_at(600.0)), (0, 0));
    }
}

#[test]
fn a_retry_in_an_hour_keeps_one_worker() {
    let mut scenario = Scenario {
        batches: vec![(0.0, 1, poison(0.1)), (1.0, 100, good(2.0))],
        ..Scenario::new(start_within())
    };
    scenario.workers.nak_delay = HOUR;
    for run in runs(&scenario) {
        assert!(run.peak() > 3 && run.replicas_at(120.0) == 1, "{} {}", run.peak(), run.replicas_at(120.0));
    }
}

#[test]
fn one_long_job_keeps_no_idle_worker_of_any_client() {
    for client in [Client::Fetch, Client::Prefetch(1)] {
        let mut scenario = Scenario {
            batches: vec![(0.0, 1, good(45.0)), (0.0, 100, good(2.0))],
            rate: Box::new(|_| 0.7),
            work: Box::new(|_, _, _| good(2.0)),
            ..Scenario::new(start_within())
        };
        scenario.workers.client = client;
        for run in runs(&scenario) {
            let cost = run.totals.paid / run.totals.work;
            assert!(run.totals.killed == 0 && cost < 1.7, "{client:?}: {cost}");
        }
    }
}

/// A hundred jobs that fail forever, and from the second minute three good ones a second.
fn after_poison(attempt_seconds: f64) -> Scenario {
    Scenario {
        batches: vec![(0.0, 100, poison(attempt_seconds))],
        rate: Box::new(|time| if (60.0..400.0).contains(&time) { 3.0 } else { 0.0 }),
        ..Scenario::new(start_within())
    }
}

#[test]
fn good_jobs_start_in_time_beside_a_hundred_retrying_ones() {
    for run in runs(&after_poison(0.002)) {
        assert_eq!((run.in_time(), run.replicas_at(600.0)), (1.0, 1));
    }
}

#[test]
fn endless_retries_that_occupy_every_worker_do_not_starve_the_good_jobs() {
    let mut scenario = Scenario { seconds: 1200.0, rate: Box::new(|_| 1.0), ..after_poison(2.0) };
    scenario.spec["maxReplicas"] = json!(30);
    let (share, _) = score(&scenario);
    assert!(share > 0.6, "{share}");
}

#[test]
fn jobs_that_all_fail_add_few_workers() {
    for (seconds, max_deliver, most) in [(0.002, Some(2), 4), (2.0, Some(5), 4), (2.0, None, 15)] {
        let mut scenario = Scenario {
            batches: vec![(0.0, 10_000, poison(seconds))],
            max_deliver,
            max_ack_pending: Some(1000),
            ..Scenario::new(start_within())
        };
        scenario.spec["maxReplicas"] = json!(500);
        let replicas = Run::of(&scenario, 0).unwrap().replicas_at(300.0);
        assert!(replicas <= most, "{seconds} s, {max_deliver:?}: {replicas}");
    }
}

#[test]
fn mixed_and_poison_jobs_go_from_zero_and_back_without_a_kill() {
    let mut scenario = Scenario {
        seconds: 900.0,
        rate: Box::new(|time| if time < 600.0 { 0.5 } else { 0.0 }),
        work: Box::new(|_, _, random| good(exponential(30.0, random).clamp(1.0, 120.0))),
        max_deliver: Some(10),
        ..after_poison(0.002)
    };
    scenario.spec["maxReplicas"] = json!(50);
    for run in runs(&scenario) {
        assert_eq!((run.totals.killed, run.replicas_at(900.0)), (0, 0));
        assert!(run.in_time() > 0.9, "{:?}", run.totals);
    }
}

/// Twelve messages a second of 200 ms each, for subscribers whose library buffers them.
fn subscribers(measure: &str, target: i64) -> Scenario {
    let mut scenario = Scenario {
        rate: Box::new(|time| if (10.0..85.0).contains(&time) { 12.0 } else { 0.0 }),
        work: Box::new(|_, _, _| good(0.2)),
        ..Scenario::new(queue_group(measure, json!(target)))
    };
    scenario.workers.client = Client::Buffering;
    scenario
}

#[test]
fn a_queue_group_scales_from_zero_while_a_server_is_down() {
    for run in runs(&Scenario {
        faults: vec![(0.0..300.0, Fault::ServerDown)],
        ..subscribers("messageRatePerMember", 4)
    }) {
        assert!(run.replicas_at(30.0) >= 3);
        assert_eq!((run.replicas_at(299.0), run.replicas_at(600.0)), (run.peak(), 0));
    }
}

#[test]
fn a_buffer_in_the_client_needs_a_rate_target_or_a_grace_period_that_drains_it() {
    let mut scenario = subscribers("pendingBytesPerMember", 10_000);
    assert!(runs(&scenario).all(|run| run.peak() == 1 && run.totals.killed > 0));
    scenario.workers.grace = 120.0;
    assert!(runs(&scenario).all(|run| run.totals.killed == 0));
    assert!(
        runs(&subscribers("messageRatePerMember", 4))
            .all(|run| run.totals.killed == 0 && run.in_time() == 1.0)
    );
}

#[test]
fn a_rollout_changes_no_demand() {
    let failing = || Scenario {
        batches: vec![(0.0, 10_000, poison(0.5))],
        max_deliver: Some(5),
        must_keep_up: false,
        ..Scenario::new(start_within())
    };
    let busy = || Scenario {
        rate: Box::new(|_| 5.0),
        must_keep_up: false,
        ..Scenario::new(consumer("pullUtilizationPercent", json!(70)))
    };
    for (name, base) in [("failing", &failing as &dyn Fn() -> Scenario), ("busy", &busy)] {
        let most = |faults| {
            let mut scenario = Scenario { faults, ..base() };
            scenario.spec["maxReplicas"] = json!(100);
            let late = runs(&scenario).flat_map(|run| run.polls).filter(|(at, _)| *at > 200.0);
            late.map(|(_, decision)| decision.desired).max().unwrap()
        };
        for fault in [Fault::Rollout, Fault::BadImage] {
            let (with, without) = (most(vec![(200.0..600.0, fault)]), most(Vec::new()));
            assert!(with <= without * 5 / 4, "{name}, {fault:?}: {with} instead of {without}");
        }
    }
}

#[test]
fn pending_pods_do_not_raise_the_demand() {
    for source in [start_within(), consumer("pullUtilizationPercent", json!(70))] {
        let mut scenario = Scenario {
            batches: vec![(0.0, 200, good(2.0))],
            rate: Box::new(|_| 2.0),
            faults: vec![(0.0..600.0, Fault::NodesFull(5))],
            ..Scenario::new(source)
        };
        scenario.spec["maxReplicas"] = json!(100);
        for run in runs(&scenario) {
            assert!(run.replicas_at(590.0) <= 10, "{}: {}", scenario.spec, run.replicas_at(590.0));
        }
    }
}

#[test]
fn a_steady_load_settles_with_every_client() {
    let changes = [Client::Fetch, Client::Prefetch(1), Client::Prefetch(10)].map(|client| {
        let mut scenario = Scenario { seconds: 1200.0, ..trace(start_within(), |_, _| (1.1, good(2.0))) };
        scenario.workers.client = client;
        let count = |run: Run| {
            let steps = run.polls.windows(2).filter(|two| two[0].0 > 360.0);
            steps.filter(|two| two[0].1.desired != two[1].1.desired).count()
        };
        Vec::from_iter(runs(&scenario).map(count))
    });
    assert!(changes.iter().flatten().all(|count| *count <= 7), "in 14 minutes: {changes:?}");
}

#[test]
fn a_source_that_only_a_worker_creates_gets_its_minimum_after_a_pause() {
    let mut scenario = Scenario {
        needs_worker: true,
        faults: vec![(100.0..200.0, Fault::Pause)],
        ..Scenario::new(start_within())
    };
    (scenario.spec["minReplicas"], scenario.spec["idleReplicas"]) = (json!(2), json!(2));
    let run = Run::of(&scenario, 0).unwrap();
    assert_eq!([10.0, 150.0, 210.0].map(|at| run.replicas_at(at)), [2, 0, 2]);
}
