//! A job of a work queue stays with the worker that has delivered it, however its subject moves between workers.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::health::Kind;
use bytes::Bytes;
use jetstream::Request;
use jetstream::command::{Command, commands};
use jetstream::effect::Effect;
use jetstream::request::{HealthDetail, Response};
use jetstream::stream::backup::Image;
use jetstream::stream::restore::Restore;
use jetstream::stream::{Incoming, Input};
use serde_json::json;

use crate::snapshot::{entries, pack};
use crate::stream::harness::Bench;
use crate::stream::model::Random;
use crate::stream::retention::{ack_as_source, put, put_source, request, restart_without_job_record};

const ACK_WAIT: i64 = 300_000_000_000;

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
    config["ack_wait"] = ACK_WAIT.into();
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

/// The source connects again, and copies what it lacks.
fn copy(bench: &mut Bench) {
    bench.world.interest.retain(|subject| subject == b"p");
    put_source(bench, &format!("inbox.{}.{}", bench.world.now, bench.log.len())).unwrap();
    let (source, store) = (bench.stream.consumer("m").unwrap(), bench.stream.store());
    let is_stored = |job| store.subject_of(job).unwrap().is_some();
    if (1..=store.state().last_sequence).any(|job| is_stored(job) && source.needs(job, b"s.x")) {
        ack_as_source(bench);
    }
}

/// A new stream from a backup of this one.
fn restored(bench: &mut Bench) -> Bench {
    let mut image = Image::new(&mut bench.stream, true).unwrap();
    let archive = pack(&entries(&mut image, &mut bench.stream));
    let mut new = Bench::follower(bench.config.clone());
    new.world.now = bench.world.now;
    let mut restore = Restore::new(new.stream, 1 << 20);
    restore.push(&archive);
    while restore.advance(&mut new.world).unwrap() {}
    restore.finish(&mut new.world).unwrap();
    new.stream = restore.into_stream();
    new.checkpoint();
    new.stream.lead(&mut new.world, &mut new.effects);
    new.settle();
    new
}

fn stored(bench: &Bench) -> Vec<u64> {
    let store = bench.stream.store();
    (1..=store.state().last_sequence).filter(|job| store.subject_of(*job).unwrap().is_some()).collect()
}

/// The detail of the stream's problem `NoReaders`.
fn no_readers(bench: &mut Bench) -> Option<String> {
    let info = Box::new(Request::StreamInfo(Default::default()));
    bench.request(Request::WithHealth(info, HealthDetail::Own));
    let health = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Reply(_, Ok(Response::StreamPage { info, .. })) => info.health,
        _ => None,
    });
    health.unwrap().problems.into_iter().find(|own| own.kind == Kind::NoReaders).map(|own| own.detail)
}

fn reports_no_readers(bench: &mut Bench) -> bool {
    no_readers(bench).is_some()
}

/// A queue with a source, in which `first` has finished job 2 of three.
fn with_a_finished_job() -> Bench {
    let mut bench = queue(true);
    assign(&mut bench, "first", &["x"]);
    publish(&mut bench, &["x"; 3]);
    let jobs = fetch(&mut bench, "first", 2);
    answer(&mut bench, &jobs[&2], "+ACK");
    bench
}

#[test]
fn a_finished_job_that_waits_for_its_copy_outlasts_its_worker_a_restart_and_a_restore() {
    let events: [fn(&mut Bench); 3] = [
        |_| {},
        |bench| {
            bench.checkpoint();
            bench.restart();
        },
        |bench| *bench = restored(bench),
    ];
    for event in events {
        let mut bench = with_a_finished_job();
        delete(&mut bench, "first");
        event(&mut bench);
        assign(&mut bench, "next", &["x"]);
        assert_eq!((sequences(&mut bench, "next"), stored(&bench)), (vec![1, 3], vec![1, 2, 3]));
        request(&mut bench, Request::ResetConsumer { consumer: "next".into(), sequence: 1 }).unwrap();
        assert_eq!(sequences(&mut bench, "next"), [1, 3]);
        copy(&mut bench);
        assert_eq!(stored(&bench), [1, 3]);
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
    }
}

#[test]
fn a_finished_job_leaves_when_its_source_is_removed_or_narrowed_during_a_move() {
    for is_removed in [true, false] {
        let mut bench = with_a_finished_job();
        assign(&mut bench, "first", &[]);
        if is_removed {
            delete(&mut bench, "m");
        } else {
            let source = json!({"name": "m", "direct": true, "sourcing": true, "deliver_subject": "i", "filter_subject": "s.y"});
            put(&mut bench, source).unwrap();
        }
        assert_eq!(stored(&bench), [1, 3]);
        assign(&mut bench, "next", &["x"]);
        assert_eq!(sequences(&mut bench, "next"), [3]);
    }
}

#[test]
fn the_jobs_that_were_finished_before_version_7_stay_finished() {
    for is_copied in [false, true] {
        let mut bench = queue(true);
        assign(&mut bench, "first", &["x"]);
        publish(&mut bench, &["x"; 3]);
        let jobs = fetch(&mut bench, "first", 2);
        answer(&mut bench, &jobs[&2], "+ACK");
        restart_without_job_record(&mut bench);
        let stored_entries = bench.log.len();
        if is_copied {
            copy(&mut bench);
            assert_eq!(stored(&bench), [1, 3]);
        }
        delete(&mut bench, "first");
        assign(&mut bench, "next", &["x"]);
        assert_eq!(sequences(&mut bench, "next"), [1, 3]);

        let logged = bench.log[stored_entries..].iter().flat_map(|(_, entry)| commands(entry)).flatten();
        let mut before = logged.take_while(|command| !matches!(command, Command::RecordJobs));
        assert!(
            !before.any(|own| matches!(own, Command::Consumer { .. } | Command::DeleteConsumer { .. })),
            "the record comes first"
        );
    }
}

#[test]
fn a_copy_removes_no_waiting_job_between_the_steps_of_a_move() {
    for is_deleted in [false, true] {
        let mut bench = with_a_finished_job();
        assign(&mut bench, "next", &[]);
        if is_deleted {
            delete(&mut bench, "first");
        } else {
            assign(&mut bench, "first", &[]);
        }
        // No worker has ever read `y`, so its messages are only for the source.
        publish(&mut bench, &["x", "y"]);
        bench = restored(&mut bench);
        copy(&mut bench);
        assert_eq!((stored(&bench), reports_no_readers(&mut bench)), (vec![1, 3, 4], true));
        assign(&mut bench, "next", &["x"]);
        assert_eq!(sequences(&mut bench, "next"), [1, 3, 4][usize::from(!is_deleted)..]);
        assert!(!reports_no_readers(&mut bench));
    }
}

#[test]
fn a_queue_drains_into_its_source_the_subjects_that_have_never_had_a_worker() {
    // There is no worker, one whose filter matches nothing, or one that has been deleted.
    for case in 0..3 {
        let mut bench = queue(true);
        if case > 0 {
            assign(&mut bench, "idle", &[]);
        }
        if case > 1 {
            delete(&mut bench, "idle");
        }
        publish(&mut bench, &["x"; 2]);
        assert!(!reports_no_readers(&mut bench));
        copy(&mut bench);
        assert_eq!(bench.stream.state().messages, 0);
    }
}

#[test]
fn the_jobs_that_arrive_while_the_only_worker_is_deleted_wait_for_the_next() {
    let events: [fn(&mut Bench); 4] = [
        |_| {},
        |bench| begin_term(bench, true),
        |bench| *bench = restored(bench),
        |bench| delete(bench, "m"),
    ];
    for (case, event) in events.into_iter().enumerate() {
        // In the first case, the source may also come after the worker has gone.
        for has_source in [true, case > 0] {
            let mut bench = queue(has_source);
            assign(&mut bench, "first", &["x"]);
            publish(&mut bench, &["x"]);
            delete(&mut bench, "first");
            event(&mut bench);
            publish(&mut bench, &["x"; 2]);
            copy(&mut bench);
            assert_eq!((stored(&bench), reports_no_readers(&mut bench)), (vec![1, 2, 3], true), "{case}");

            assign(&mut bench, "next", &["x"]);
            fetch(&mut bench, "next", 3).values().for_each(|job| answer(&mut bench, job, "+ACK"));
            assert_eq!(stored(&bench), [0; 0], "{case}");
        }
    }
}

#[test]
fn a_copied_queue_says_why_it_keeps_the_jobs_of_a_former_worker() {
    for has_source in [true, false] {
        let mut bench = queue(has_source);
        assign(&mut bench, "first", &["x"]);
        assign(&mut bench, "first", &[]);
        publish(&mut bench, &["x"]);
        let detail = no_readers(&mut bench).unwrap();
        assert_eq!(detail.contains("because a consumer has had their subject"), has_source, "{detail}");
    }
}

#[test]
fn a_queue_that_remembers_too_many_subjects_keeps_the_jobs_of_all() {
    for (count, width, kept) in [(1000, 4, vec![1]), (1300, 4, vec![1, 2]), (100, 700, vec![1, 2])] {
        let subjects = Vec::from_iter((0..count).map(|own| format!("{own:0width$}")));
        let mut bench = queue(true);
        assign(&mut bench, "first", &Vec::from_iter(subjects.iter().map(String::as_str)));
        delete(&mut bench, "first");
        publish(&mut bench, &[&subjects[0], "y"]);
        copy(&mut bench);
        assert_eq!(stored(&bench), kept);
    }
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
fn a_job_that_two_workers_have_ends_for_both_with_the_first_ack() {
    for (limit, case) in ["max_ack_pending", "max_ack_pending_per_subject"]
        .into_iter()
        .flat_map(|own| (0..12).map(move |case| (own, case)))
    {
        let (has_source, is_new, order) = (case & 1 == 1, case & 2 == 2, case / 4);
        let mut bench = queue(has_source);
        let next = |filter| json!({"durable_name": "next", "ack_policy": "explicit", "filter_subject": filter, limit: 1});
        assign(&mut bench, "first", &["x"]);
        if !is_new {
            put(&mut bench, next("s.y")).unwrap();
        }
        publish(&mut bench, &["x"; 2]);
        let mut replies = vec![fetch(&mut bench, "first", 1)[&1].clone()];
        assign(&mut bench, "first", &[]);
        put(&mut bench, next("s.x")).unwrap();
        if order > 0 {
            replies.insert(order - 1, fetch(&mut bench, "next", 1)[&1].clone());
        }
        replies.iter().zip(["+ACK", "-NAK"]).for_each(|(reply, body)| answer(&mut bench, reply, body));
        assert_eq!(sequences(&mut bench, "first"), [0; 0], "{limit} {case}");
        assert_eq!(sequences(&mut bench, "next"), [2], "{limit} {case}");
        if has_source {
            assert_eq!(stored(&bench), [1, 2]);
            copy(&mut bench);
        }
        assert_eq!(stored(&bench), [2], "{limit} {case}");
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest(), "{limit} {case}");
    }
}

/// Lets something happen to a queue with a source while a subject has no worker.
fn disturb(bench: &mut Bench, random: &mut Random, subject: &str) {
    if bench.stream.consumer("m").is_none() {
        return;
    }
    publish(bench, &[subject]);
    match random.below(6) {
        0 | 1 => copy(bench),
        2 => *bench = restored(bench),
        3 => {
            delete(bench, "m");
            put_source(bench, "inbox").unwrap();
        }
        _ => {}
    }
}

fn begin_term(bench: &mut Bench, restarts: bool) {
    if restarts {
        bench.checkpoint();
        bench.restart();
    } else {
        bench.stream.follow(&mut bench.world, &mut bench.effects);
        bench.stream.lead(&mut bench.world, &mut bench.effects);
    }
    bench.settle();
}

#[test]
fn each_job_is_finished_once_through_any_moves_of_its_subject() {
    const WORKERS: [&str; 3] = ["one", "two", "fair"];
    const SUBJECTS: [&str; 4] = ["a", "b", "c", "d"];
    for seed in 0..60 {
        let has_source = seed % 3 > 0;
        let (mut bench, mut random) = (queue(has_source), Random(0x9e37_79b9_7f4a_7c15 ^ seed));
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
                bench.pass(2 * ACK_WAIT);
            }
            match if is_draining { 3 + step % 2 * 3 } else { random.below(18) } {
                0..3 => publish(&mut bench, &[SUBJECTS[subject]]),
                3..6 => {
                    for (job, reply) in fetch(&mut bench, WORKERS[worker], if is_draining { 100 } else { 2 })
                    {
                        assert!(!finished.contains(&job), "seed {seed}: {job} has finished");
                        let other = running.insert(job, (worker, reply));
                        assert!(other.is_none(), "seed {seed}: {job} is running");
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
                    apply_filter(&mut bench, &owners, previous);
                    disturb(&mut bench, &mut random, SUBJECTS[subject]);
                    apply_filter(&mut bench, &owners, worker);
                }
                12 if seed % 4 == 1 => {
                    let reset = Request::ResetConsumer { consumer: WORKERS[worker].into(), sequence: 1 };
                    request(&mut bench, reset).unwrap();
                    running.retain(|_, (holder, _)| *holder != worker);
                }
                12 => {
                    delete(&mut bench, WORKERS[worker]);
                    running.retain(|_, (holder, _)| *holder != worker);
                    disturb(&mut bench, &mut random, SUBJECTS[subject]);
                    apply_filter(&mut bench, &owners, worker);
                }
                13 | 14 if has_source => copy(&mut bench),
                choice => begin_term(&mut bench, choice == 15),
            }
        }
        assert_eq!(finished.len() as u64, bench.stream.state().last_sequence, "seed {seed}");
        if has_source {
            copy(&mut bench);
        }
        assert_eq!(bench.stream.state().messages, 0, "seed {seed}");
        assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest(), "seed {seed}");
    }
}
