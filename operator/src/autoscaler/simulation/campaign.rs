//! Random scenarios for every measure and kind of target. `MYELIN_SEED` runs one of them.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::Run;
use super::readings::MESSAGE_BYTES;
use super::scenario::{Client, Fault, Scenario, Work, Workers, consumer, poison, queue_group, start_within};

const KINDS: [(&str, &str); 4] = [
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "ReplicaSet"),
    ("example.com/v1", "Custom"),
];
/// `startWithin` has the most rules, so it gets the most seeds.
const MEASURES: [&str; 13] = [
    "startWithin",
    "startWithin",
    "startWithin",
    "startWithin",
    "backlogPerReplica",
    "drainTime",
    "pullUtilizationPercent",
    "workqueue",
    "pendingBytesPerMember",
    "messageRatePerMember",
    "slowConsumers",
    "requestsPerSecond",
    "utilizationPercent",
];
/// Mixes of job times: the usual seconds, other seconds, and the share of those.
const MIXES: [(f64, f64, f64); 6] = [
    (0.005, 2.0, 0.2),
    (0.5, 0.5, 0.0),
    (2.0, 10.0, 0.1),
    (0.005, 120.0, 0.02),
    (3.0, 90.0, 0.2),
    (60.0, 180.0, 0.3),
];
/// The load changes four times, after this many seconds each, and then ends.
const PHASE: f64 = 200.0;

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

/// A source whose target suits workers with these `slots` and this `mean` job time, and a client that it can measure.
fn source(measure: &str, slots: usize, mean: f64, random: &mut StdRng) -> (Value, Client) {
    let pulling = pick(random, &[Client::Fetch, Client::Fetch, Client::Prefetch(1), Client::Prefetch(20)]);
    let jobs_in = |seconds: f64| ((slots as f64 * seconds / mean) as usize).max(1);
    let service = |target| json!({"service": {"name": "s", "activation": "NoResponders", "subjects": ["a"], measure: target}});
    match measure {
        "startWithin" => (start_within(), pulling),
        "backlogPerReplica" => (consumer(measure, json!({"target": jobs_in(5.0)})), pulling),
        "drainTime" => (consumer(measure, json!({"target": "30s"})), pulling),
        "pullUtilizationPercent" => (consumer(measure, json!(70)), pulling),
        "workqueue" => (json!({"workqueue": {"stream": "S", "target": jobs_in(5.0)}}), pulling),
        "pendingBytesPerMember" => {
            (queue_group(measure, json!(jobs_in(5.0) * MESSAGE_BYTES / 2)), Client::Blocking(10_000))
        }
        "messageRatePerMember" => (queue_group(measure, json!(jobs_in(0.7))), Client::Buffering),
        "slowConsumers" => (queue_group(measure, json!({"window": "60s"})), Client::Blocking(jobs_in(20.0))),
        "requestsPerSecond" => (service(jobs_in(0.7)), Client::Buffering),
        _ => (service(70 * slots), Client::Buffering),
    }
}

fn scenario(seed: u64) -> (Scenario, String) {
    let random = &mut StdRng::seed_from_u64(!seed);
    let (measure, (api_version, kind)) =
        (MEASURES[seed as usize % MEASURES.len()], KINDS[seed as usize % KINDS.len()]);
    // A target rate is a whole number per second, so it cannot describe longer jobs.
    let is_rate = matches!(measure, "messageRatePerMember" | "requestsPerSecond");
    let mix @ (usual, other, share) = pick(random, if is_rate { &MIXES[..2] } else { &MIXES });
    let (mean, slots) = (usual + (other - usual) * share, pick(random, &[1, 1, 4]));
    let (source, client) = source(measure, slots, mean, random);
    let rates = [(); 4].map(|()| (pick(random, &[0.0, 0.5, 3.0, 8.0]) * slots as f64 / mean).min(20.0));
    let poisoned = pick(random, &[0.0, 0.0, 0.02]);
    let mut scenario = Scenario {
        seconds: 7.0 * PHASE,
        rate: Box::new(move |time| rates.get((time / PHASE) as usize).copied().unwrap_or(0.0)),
        work: Box::new(move |_, _, random| Work {
            seconds: if random.random_bool(share) { other } else { usual } * random.random_range(0.5..1.5),
            fails: random.random_bool(poisoned),
        }),
        batches: vec![(
            random.random_range(0.0..3.0 * PHASE),
            pick(random, &[0, 1, 100]),
            poison(pick(random, &[0.002, 0.5])),
        )],
        workers: Workers {
            client,
            slots,
            start: pick(random, &[2.0, 10.0, 60.0]),
            grace: pick(random, &[30.0, 30.0, 300.0]),
            nak_delay: pick(random, &[5.0, 20.0, 120.0]),
            report_progress: true,
        },
        max_deliver: pick(random, &[None, Some(1), Some(3)]),
        reports_jobs: !seed.is_multiple_of(5),
        ..Scenario::new(source)
    };
    for (fault, seconds_max) in [
        (Fault::ServerDown, 150.0),
        (Fault::LeaderChange, 10.0),
        (Fault::OperatorRestart, 1.0),
        (Fault::WorkerCrash, 1.0),
    ] {
        for _ in 0..random.random_range(0..3) {
            let start = random.random_range(0.0..5.0 * PHASE);
            scenario.faults.push((start..start + random.random_range(0.0..seconds_max), fault));
        }
    }
    scenario.spec["scaleTargetRef"] = json!({"apiVersion": api_version, "kind": kind, "name": "w"});
    scenario.spec["maxReplicas"] = json!(30);
    scenario.spec["idleReplicas"] = json!(random.random_range(0..2));
    if let Some(window) = pick(random, &[None, Some("0s"), Some("30s")]) {
        scenario.spec["behavior"] = json!({"scaleDown": {"stabilizationWindow": window}});
    }
    add_operations(&mut scenario, random);
    let Scenario { workers, batches, max_deliver, faults, .. } = &scenario;
    let text =
        format!("{measure} {kind} {mix:?} {workers:?} {poisoned} {batches:.1?} {max_deliver:?} {faults:.0?}");
    (scenario, text)
}

/// Adds what operators do to a workload, and a minimum.
fn add_operations(scenario: &mut Scenario, random: &mut StdRng) {
    let may_roll = scenario.kind() == "Deployment";
    for fault in [Fault::Rollout, Fault::BadImage, Fault::NodesFull(random.random_range(1..6)), Fault::Pause]
    {
        if random.random_bool(0.3) && (may_roll || !matches!(fault, Fault::Rollout | Fault::BadImage)) {
            let start = random.random_range(0.0..4.0 * PHASE);
            scenario.faults.push((start..start + random.random_range(0.0..PHASE), fault));
        }
    }
    scenario.spec["minReplicas"] = json!(random.random_range(1..3));
    // Such a source never scales to zero for long.
    scenario.needs_worker = scenario.spec["idleReplicas"] == 1 && random.random_bool(0.5);
}

fn run(seeds: Range<u64>) {
    let only = std::env::var("MYELIN_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let failure = |seed| {
        let (scenario, text) = scenario(seed);
        Run::of(&scenario, seed).err().map(|broken| format!("{broken}\n    {text}"))
    };
    let failures: Vec<_> = only.map_or(seeds, |seed| seed..seed + 1).filter_map(failure).collect();
    assert!(failures.is_empty(), "{} seeds failed:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn every_measure_and_target_keeps_the_invariants() {
    run(0..104);
}

#[test]
#[ignore = "long"]
fn long_more_seeds_keep_the_invariants() {
    run(104..2000);
}
