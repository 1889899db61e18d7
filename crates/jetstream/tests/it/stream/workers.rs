//! A job of a work queue stays with the worker that has delivered it, however its subject moves between workers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::stream::{Incoming, Input};
use serde_json::json;

use crate::stream::harness::Bench;
use crate::stream::model::Random;
use crate::stream::retention::{ack_as_source, put, put_source, request};

fn queue(has_source: bool) -> Bench {
    let mut bench = Bench::with(r#""retention":"workqueue""#);
    if has_source {
        put_source(&mut bench, "inbox").unwrap();
    }
    bench
}

/// Creates or changes a worker. The one named `fair` has a fairness key.
fn assign(bench: &mut Bench, worker: &str, subjects: &[&str]) {
    let filters = Vec::from_iter(subjects.iter().chain([&worker]).map(|own| format!("s.{own}")));
    let mut config = json!({"durable_name": worker, "ack_policy": "explicit", "filter_subjects": filters});
    if worker == "fair" {
        config["fairness_key"] = "subject".into();
    }
    put(bench, config).unwrap();
}

fn publish(bench: &mut Bench, subjects: &[&str]) {
    subjects.iter().for_each(|own| bench.publish(&format!("s.{own}"), Bytes::new(), Bytes::new(), None));
    bench.settle();
}

/// The ack subjects of the jobs that a worker gets now, by sequence.
fn fetch(bench: &mut Bench, worker: &str, batch: usize) -> BTreeMap<u64, Bytes> {
    let (reply, body) = (Bytes::from_static(b"p"), format!(r#"{{"batch":{batch},"no_wait":true}}"#));
    let pull = Incoming { subject: b"", reply: Some(&reply), headers: b"", payload: body.as_bytes() };
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::Pull(worker, pull));
    let jobs = bench.settle().into_iter().filter_map(|effect| match effect {
        Effect::Deliver(job) if job.to == "p" => {
            Some((str::from_utf8(&job.reply).unwrap().rsplit('.').nth(3)?.parse().unwrap(), job.reply))
        }
        _ => None,
    });
    jobs.collect()
}

fn sequences(bench: &mut Bench, worker: &str) -> Vec<u64> {
    fetch(bench, worker, 100).into_keys().collect()
}

fn answer(bench: &mut Bench, job: &[u8], body: &str) {
    bench.ack(job, None, body.as_bytes());
    bench.settle();
}

fn delete(bench: &mut Bench, worker: &str) {
    request(bench, Request::DeleteConsumer { consumer: worker.into() }).unwrap();
}

#[test]
fn the_next_worker_of_a_subject_gets_neither_its_running_nor_its_finished_jobs() {
    for (has_source, is_new, next) in (0..8).map(|at| (at & 1 > 0, at & 2 > 0, ["plain", "fair"][at >> 2])) {
        let mut bench = queue(has_source);
        assign(&mut bench, "first", &["x"]);
        if !is_new {
            assign(&mut bench, next, &[]);
        }
        publish(&mut bench, &[next, "x", "x", next, "x", "x"]);
        let jobs = fetch(&mut bench, "first", 3);
        answer(&mut bench, &jobs[&3], "+ACK");
        assign(&mut bench, "first", &[]);
        assign(&mut bench, next, &["x"]);
        assert_eq!(sequences(&mut bench, next), [1, 4, 6]);

        answer(&mut bench, &jobs[&2], "-NAK");
        assert_eq!((sequences(&mut bench, next), sequences(&mut bench, "first")), (vec![], vec![2]));
        answer(&mut bench, &jobs[&2], "+ACK");
        delete(&mut bench, "first");
        assert_eq!(sequences(&mut bench, next), [5]);
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
    }
}

#[test]
fn the_ack_of_a_source_does_not_remove_a_running_job_of_an_earlier_filter() {
    let mut bench = queue(true);
    assign(&mut bench, "first", &["x"]);
    publish(&mut bench, &["x"; 3]);
    let jobs = fetch(&mut bench, "first", 1);
    assign(&mut bench, "first", &[]);
    assign(&mut bench, "next", &["x"]);
    ack_as_source(&mut bench);
    assert_eq!(bench.stream.state().messages, 3);
    answer(&mut bench, &jobs[&1], "+ACK");
    assert_eq!(bench.stream.state().messages, 2);
}

#[test]
fn the_next_worker_finishes_the_jobs_that_reach_max_deliver_before_or_after_the_move() {
    for has_source in [false, true] {
        let mut bench = queue(has_source);
        let first = |filter| json!({"durable_name": "first", "ack_policy": "explicit", "max_deliver": 1, "filter_subject": filter});
        put(&mut bench, first("s.x")).unwrap();
        publish(&mut bench, &["x"; 3]);
        let jobs = fetch(&mut bench, "first", 3);
        let exhaust = |bench: &mut Bench, job| {
            answer(bench, &jobs[&job], "-NAK");
            assert!(sequences(bench, "first").is_empty());
        };
        exhaust(&mut bench, 1);
        put(&mut bench, first("s.y")).unwrap();
        assign(&mut bench, "next", &["x"]);
        exhaust(&mut bench, 2);
        answer(&mut bench, &jobs[&3], "+ACK");
        let moved = fetch(&mut bench, "next", 3);
        assert_eq!(Vec::from_iter(moved.keys().copied()), [1, 2]);
        moved.values().for_each(|job| answer(&mut bench, job, "+ACK"));
        if has_source {
            ack_as_source(&mut bench);
        }
        assert_eq!((bench.stream.state().messages, bench.replayed().state().messages), (0, 0));
    }
}

#[test]
fn a_reset_takes_no_job_from_another_worker_and_keeps_the_record_of_a_deleted_one() {
    let mut bench = queue(true);
    ["heir", "gone"].into_iter().for_each(|worker| assign(&mut bench, worker, &[]));
    assign(&mut bench, "first", &["x"]);
    publish(&mut bench, &["gone", "x", "x"]);
    let finished = fetch(&mut bench, "gone", 1);
    answer(&mut bench, &finished[&1], "+ACK");
    fetch(&mut bench, "first", 1);
    delete(&mut bench, "gone");
    assign(&mut bench, "first", &[]);
    request(&mut bench, Request::ResetConsumer { consumer: "heir".into(), sequence: 1 }).unwrap();
    assign(&mut bench, "next", &["x", "gone"]);
    for sequence in [0, 1] {
        assert_eq!(sequences(&mut bench, "next"), [3]);
        request(&mut bench, Request::ResetConsumer { consumer: "next".into(), sequence }).unwrap();
    }
    request(&mut bench, Request::ResetConsumer { consumer: "first".into(), sequence: 1 }).unwrap();
    assert_eq!(sequences(&mut bench, "next"), [2, 3]);
    assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
}

#[test]
fn a_reset_repeats_a_running_job_whose_subject_has_moved_away_and_back() {
    let mut bench = queue(true);
    assign(&mut bench, "first", &["x"]);
    publish(&mut bench, &["x"]);
    fetch(&mut bench, "first", 1);
    for (from, to) in [("first", "next"), ("next", "first")] {
        assign(&mut bench, from, &[]);
        assign(&mut bench, to, &["x"]);
    }
    request(&mut bench, Request::ResetConsumer { consumer: "first".into(), sequence: 1 }).unwrap();
    assert_eq!(sequences(&mut bench, "first"), [1]);
}

#[test]
fn a_worker_that_keeps_an_order_begins_with_the_jobs_in_flight() {
    for limit in ["max_ack_pending", "max_ack_pending_per_subject"] {
        let mut bench = queue(false);
        assign(&mut bench, "first", &["x"]);
        publish(&mut bench, &["x"; 2]);
        fetch(&mut bench, "first", 1);
        assign(&mut bench, "first", &[]);
        put(
            &mut bench,
            json!({"durable_name": "next", "ack_policy": "explicit", "filter_subject": "s.x", limit: 1}),
        )
        .unwrap();
        for job in [1, 2] {
            let jobs = fetch(&mut bench, "next", 1);
            answer(&mut bench, &jobs[&job], "+ACK");
        }
        assert_eq!(bench.stream.state().messages, 0);
    }
}

#[test]
fn each_job_is_finished_once_through_any_moves_of_its_subject() {
    const WORKERS: [&str; 3] = ["one", "two", "fair"];
    const SUBJECTS: [&str; 4] = ["a", "b", "c", "d"];
    for seed in 0..60 {
        let (mut bench, mut random) = (queue(seed % 2 == 0), Random(0x9e37_79b9_7f4a_7c15 ^ seed));
        let mut owners = [0; SUBJECTS.len()];
        let mut running = BTreeMap::<u64, (usize, Bytes)>::new();
        let mut finished = BTreeSet::new();
        let apply_filter = |bench: &mut Bench, owners: &[usize], worker: usize| {
            let own = SUBJECTS.into_iter().zip(owners).filter(|(_, owner)| **owner == worker);
            assign(bench, WORKERS[worker], &Vec::from_iter(own.map(|(subject, _)| subject)));
        };
        (0..WORKERS.len()).for_each(|worker| apply_filter(&mut bench, &owners, worker));
        for step in 0..400 {
            let [worker, subject] =
                [WORKERS.len(), SUBJECTS.len()].map(|count| random.below(count as u64) as usize);
            // The last steps only drain the queue.
            let is_draining = step >= 300;
            if step == 302 {
                // A new leader may wait for the ack wait of a job that has got a NAK.
                bench.pass(60_000_000_000);
            }
            match if is_draining { 3 + step % 2 * 3 } else { random.below(14) } {
                0..3 => publish(&mut bench, &[SUBJECTS[subject]]),
                3..6 => {
                    for (job, reply) in fetch(&mut bench, WORKERS[worker], if is_draining { 100 } else { 2 })
                    {
                        assert!(!finished.contains(&job), "seed {seed}: {job} has finished");
                        assert!(
                            running.insert(job, (worker, reply)).is_none(),
                            "seed {seed}: {job} is running"
                        );
                    }
                }
                choice @ 6..10 => {
                    for _ in 0..if is_draining { running.len() } else { running.len().min(1) } {
                        let (job, (_, reply)) = running.pop_last().unwrap();
                        answer(&mut bench, &reply, if choice < 9 { "+ACK" } else { "-NAK" });
                        finished.extend((choice < 9).then_some(job));
                    }
                }
                10 | 11 => {
                    let previous = std::mem::replace(&mut owners[subject], worker);
                    [previous, worker].into_iter().for_each(|own| apply_filter(&mut bench, &owners, own));
                }
                12 if seed % 4 == 1 => {
                    let reset = Request::ResetConsumer { consumer: WORKERS[worker].into(), sequence: 1 };
                    request(&mut bench, reset).unwrap();
                    running.retain(|_, (holder, _)| *holder != worker);
                }
                12 => {
                    delete(&mut bench, WORKERS[worker]);
                    running.retain(|_, (holder, _)| *holder != worker);
                    apply_filter(&mut bench, &owners, worker);
                }
                _ => {
                    bench.stream.follow(&mut bench.world, &mut bench.effects);
                    bench.stream.lead(&mut bench.world, &mut bench.effects);
                    bench.settle();
                }
            }
        }
        assert_eq!(finished.len() as u64, bench.stream.state().last_sequence, "seed {seed}");
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest(), "seed {seed}");
    }
}
