//! The priorities, weights and limits of fairness keys, and backoff after a NAK.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::health::Kind;
use api::jetstream::job_requests::{Action, Hold};
use api::jetstream::request::Purge;
use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::stream::Input;
use serde_json::json;

use crate::stream::harness::block;
use crate::stream::model::Random;
use crate::stream::tenants::{Job, SECOND, Tenants, jobs_in, tenants_of};

fn with_rules(rules: &str, jobs: &[(&str, usize)]) -> Tenants {
    Tenants::new(json!({"key_rules": rules}), jobs)
}

#[test]
fn a_higher_priority_goes_first_until_its_limit_and_then_no_worker_idles() {
    let mut queue = with_rules(
        "low priority=-1; urgent priority=5 running=3",
        &[("low", 2), ("a", 2), ("b", 2), ("urgent", 5)],
    );
    let jobs = queue.fetch(20);
    assert_eq!(tenants_of(&jobs), "urgent urgent urgent a b a b low low");
    queue.publish("a", 1);
    queue.answer(&jobs[..1], "-NAK");
    assert_eq!(tenants_of(&queue.fetch(20)), "urgent a");
}

#[test]
fn weights_share_the_workers_time_whatever_their_number_and_the_length_of_the_jobs() {
    const MILLISECOND: i64 = 1_000_000;
    for (workers, slowness) in [(1, 1), (2, 5), (8, 1), (10, 5)] {
        let mut queue = with_rules("b weight=2; c weight=4", &[("a", 500), ("b", 500), ("c", 900)]);
        let (mut random, mut running, mut used) =
            (Random(workers), BTreeMap::new(), BTreeMap::<_, i64>::new());
        for turn in 0..1200 {
            if running.len() as u64 == workers {
                let ((end, _), job) = running.pop_first().unwrap();
                queue.bench.pass(end - queue.bench.world.now);
                queue.answer(&[job], "+ACK");
            }
            let job = queue.fetch(1).remove(0);
            let length =
                (50 + random.below(100) as i64) * MILLISECOND * if job.tenant == "a" { slowness } else { 1 };
            *used.entry(job.tenant.clone()).or_default() += length;
            running.insert((queue.bench.world.now + length, turn), job);
        }
        let total = used.values().sum::<i64>() as f64;
        for (tenant, weight) in [("a", 1.0), ("b", 2.0), ("c", 4.0)] {
            let error = used[tenant] as f64 / total / (weight / 7.0) - 1.0;
            assert!(error.abs() < 0.05, "{workers} workers, {tenant}: {error}");
        }
    }
}

#[test]
fn a_key_earns_no_credit_while_it_has_no_jobs() {
    let mut queue = with_rules("a weight=2; b weight=2", &[("a", 200)]);
    let work = |queue: &mut Tenants| {
        let jobs = queue.fetch(1);
        queue.bench.pass(SECOND);
        queue.answer(&jobs, "+ACK");
        jobs[0].tenant.clone()
    };
    (0..100).for_each(|_| drop(work(&mut queue)));
    queue.publish("b", 100);
    assert_eq!((0..20).filter(|_| work(&mut queue) == "a").count(), 10);
}

#[test]
fn running_counts_unanswered_jobs_also_after_a_restart_and_no_waiting_retry() {
    let mut queue = with_rules("> running=2", &[("a", 9), ("b", 1)]);
    let jobs = queue.fetch(9);
    assert_eq!(tenants_of(&jobs), "a b a");
    queue.answer(&jobs[..1], "-NAK 100s");
    assert_eq!(tenants_of(&queue.fetch(9)), "a");
    queue.pull(None, "");
    assert!(queue.fetch(9).is_empty(), "the worker may answer on a new connection");
    queue.bench.restart();
    queue.bench.pass(101 * SECOND);
    assert!(queue.fetch(9).is_empty(), "the retry needs a place too");
    queue.answer(&jobs[2..], "+ACK");
    assert_eq!(Vec::from_iter(queue.fetch(9).iter().map(|job| job.sequence)), [1]);
    for (rules, expected) in
        [("> running=1", ""), ("a running=4", "a a"), ("a running=0", ""), ("", "a a a a")]
    {
        let metadata = json!({"myelin.dev/key-rules": rules});
        queue.configure(json!({"key_rules": rules, "metadata": metadata})).unwrap();
        assert_eq!(tenants_of(&queue.fetch(9)), expected, "{rules}");
    }
}

#[test]
fn a_rate_allows_its_burst_and_then_serves_a_waiting_worker_evenly() {
    let mut queue = with_rules("a rate=10/s burst=5", &[("a", 700), ("b", 3)]);
    assert_eq!(tenants_of(&queue.pull(Some("inbox"), r#"{"batch":900}"#)), "a b a b a b a a");
    assert_eq!(jobs_in(queue.bench.pass(SECOND / 10 - 1)).len(), 0);
    assert_eq!(jobs_in(queue.bench.pass(1 + 60 * SECOND)).len(), 601);
}

#[test]
fn a_rate_holds_for_retries_for_single_jobs_and_across_a_restart() {
    let mut queue = with_rules("> rate=1/s burst=2", &[]);
    let mut started = 0;
    for round in 0..100 {
        if queue.bench.stream.state().messages == 0 {
            queue.publish("a", 1);
        }
        if round % 25 == 24 {
            queue.bench.restart();
        }
        let jobs = queue.fetch(1);
        started += jobs.len();
        queue.answer(&jobs, if round % 3 == 0 { "-NAK" } else { "+ACK" });
        queue.bench.pass(SECOND / 10);
    }
    assert!((8..=12).contains(&started), "{started}");
}

#[test]
fn a_raised_rate_applies_at_once() {
    let mut queue = with_rules("a rate=1/m", &[("a", 50)]);
    assert_eq!(queue.fetch(50).len(), 1);
    queue.configure(json!({"key_rules": "a rate=20/s"})).unwrap();
    queue.bench.pass(SECOND);
    assert_eq!(queue.fetch(50).len(), 20);
}

#[test]
fn a_full_backlog_refuses_only_its_key_and_counts_uncommitted_publishes() {
    let mut queue = with_rules("big backlog=100; > backlog=3", &[]);
    assert_eq!([queue.publish("a", 5), queue.publish("b", 2), queue.publish("big", 50)], [3, 2, 50]);
    queue.send("a", Bytes::new());
    let error = queue.acks().remove(0)["error"].take();
    let text = r#"key "a" has 3 unfinished jobs at consumer "c", and its rule "> backlog=3" allows 3"#;
    assert!(error["err_code"] == 20_013 && error["description"].as_str().unwrap().contains(text), "{error}");

    let jobs = Vec::from_iter(queue.fetch(100).into_iter().filter(|job| job.tenant == "a"));
    queue.answer(&jobs[..1], "-NAK 100s");
    assert_eq!(queue.publish("a", 1), 0, "running and retrying jobs count");
    queue.answer(&jobs[1..], "+ACK");
    assert_eq!(queue.publish("a", 5), 2);

    queue.send("b", block(&["Nats-Msg-Id: 1"]));
    queue.send("b", block(&["Nats-Msg-Id: 1"]));
    assert_eq!(queue.acks()[1]["duplicate"], true);
}

/// Applies what `change` proposes while two later publishes of a tenant are in flight. Then `more` of its publishes follow.
fn publish_around(queue: &mut Tenants, tenant: &str, more: usize, change: impl FnOnce(&mut Tenants)) {
    queue.bench.holding = true;
    change(queue);
    queue.bench.settle();
    let entries = queue.bench.held.len();
    assert!(entries > 0);
    queue.publish(tenant, 2);
    let in_flight = queue.bench.held.split_off(entries);
    queue.bench.commit();
    queue.bench.held.extend(in_flight);
    queue.bench.settle();
    queue.publish(tenant, more);
    queue.bench.holding = false;
    queue.bench.settle();
}

#[test]
fn a_new_backlog_counts_the_publishes_in_flight_once() {
    for before in [
        json!({}),
        json!({"key_rules": "b backlog=9"}),
        json!({"key_rules": "> backlog=9"}),
        json!({"key_rules": "> backlog=9", "fairness_key": "subject"}),
    ] {
        let mut queue = Tenants::new(before.clone(), &[("a", 1)]);
        let update = queue.update(json!({"key_rules": "> backlog=4", "fairness_key": "tokens:2"}));
        publish_around(&mut queue, "a", 3, |queue| queue.bench.request(update));
        assert_eq!(queue.bench.stream.state().messages, 4, "{before}");
    }
}

#[test]
fn a_reset_keeps_the_publishes_in_flight_in_the_backlog() {
    let mut queue = with_rules("> backlog=4", &[("a", 1)]);
    let reset = Request::ResetConsumer { consumer: "c".into(), sequence: 0 };
    publish_around(&mut queue, "a", 3, |queue| queue.bench.request(reset));
    assert_eq!(queue.bench.stream.state().messages, 4);
}

#[test]
fn a_job_from_another_consumer_keeps_the_publishes_in_flight_in_the_backlog() {
    for is_deleted in [true, false] {
        let mut queue = Tenants::new(json!({"filter_subject": "s.b.*", "max_deliver": 1}), &[("b", 1)]);
        let jobs = queue.fetch(1);
        queue.configure(json!({"filter_subject": "s.z.*"})).unwrap();
        let heir =
            json!({"durable_name": "heir", "filter_subject": "", "filter_subjects": ["s.a.*", "s.b.*"]});
        let heir = [heir, json!({"key_rules": "a backlog=4"})].map(|settings| queue.update(settings));
        heir.into_iter().for_each(|update| _ = queue.request(update).unwrap());
        assert_eq!(queue.publish("a", 1), 1);
        publish_around(&mut queue, "a", 3, |queue| {
            if is_deleted {
                return queue.bench.request(Request::DeleteConsumer { consumer: "c".into() });
            }
            queue.bench.ack(&jobs[0].reply, Some(&"answer".into()), b"-NAK");
        });
        assert_eq!(queue.bench.stream.state().messages, 5, "deleted: {is_deleted}");
    }
}

#[test]
fn a_narrower_filter_takes_the_publishes_in_flight_out_of_the_backlog() {
    let mut queue = with_rules("> backlog=2", &[]);
    let update = queue.update(json!({"filter_subjects": ["s.a.3", "s.a.4", "s.a.5"]}));
    publish_around(&mut queue, "a", 0, |queue| queue.bench.request(update));
    assert_eq!(queue.bench.stream.state().messages, 2);
    assert_eq!(queue.publish("a", 3), 2);
}

#[test]
fn a_publish_waits_until_the_jobs_that_an_update_adds_to_a_backlog_are_counted() {
    for before in [json!({"key_rules": "a backlog=3", "filter_subject": "s.z.*"}), json!({})] {
        let mut queue = Tenants::new(before.clone(), &[]);
        let update = queue.update(json!({"key_rules": "a backlog=3", "filter_subject": ""}));
        (0..2).for_each(|_| queue.send("a", Bytes::new()));
        let bench = &mut queue.bench;
        bench.request(update);
        // Without a poll, the consumer cannot read the jobs before the next publishes.
        while !bench.effects.proposal.is_empty() || bench.stream.is_applying() {
            let entry = bench.effects.proposal.split().freeze();
            bench.held.extend((!entry.is_empty()).then_some(entry));
            bench.commit();
            bench.stream.continue_apply(&mut bench.world, &mut bench.effects);
        }
        assert!(bench.effects.queue.iter().any(|effect| matches!(effect, Effect::ConsumerAdded(..))));
        queue.publish("a", 3);
        assert_eq!(queue.bench.stream.state().messages, 3, "{before}");
    }
}

#[test]
fn with_too_many_keys_a_backlog_follows_new_rules_and_removals_and_delays_no_publish() {
    let mut queue = with_rules("a backlog=2", &[]);
    (0..66_000).for_each(|key| queue.send(&key.to_string(), Bytes::new()));
    assert_eq!(queue.acks().len(), 66_000);
    assert_eq!(queue.publish("a", 3), 2);
    queue.configure(json!({"key_rules": "a backlog=3"})).unwrap();
    assert_eq!(queue.publish("a", 3), 1);

    let purge = |filter: &str| Request::Purge(Purge { filter: filter.to_owned(), ..Purge::default() });
    for (removal, room) in [
        (purge("s.65999.*"), 0),
        (Request::DeleteMessage { sequence: 66_002, erase: false }, 1),
        (purge("s.a.*"), 3),
        (purge(""), 3),
    ] {
        queue.request(removal).unwrap();
        assert_eq!(queue.publish("a", 4), room);
    }
}

#[test]
fn an_atomic_batch_fits_into_the_backlog_or_is_refused_whole() {
    let mut queue = with_rules("> backlog=3", &[("a", 1)]);
    for (id, tenants, stored) in [("1", ["a", "a", "a"], 1), ("2", ["a", "b", "a"], 4)] {
        for (tenant, number) in tenants.into_iter().zip(1..) {
            let lines = [
                format!("Nats-Batch-Id: {id}"),
                format!("Nats-Batch-Sequence: {number}"),
                "Nats-Batch-Commit: 1".into(),
            ];
            queue.send(tenant, block(&lines.each_ref().map(String::as_str)[..2 + usize::from(number == 3)]));
        }
        queue.acks();
        assert_eq!(queue.bench.stream.state().messages, stored);
    }
}

#[test]
fn a_publish_waits_until_a_new_leader_has_counted_the_backlog() {
    let mut queue = with_rules("a backlog=3", &[("b", 30_000), ("a", 2)]);
    queue.bench.restart();
    assert_eq!(queue.publish("a", 3), 1);
}

#[test]
fn a_leader_that_was_paused_before_it_could_read_the_keys_keeps_the_backlog() {
    let mut queue = with_rules("a backlog=3", &[("a", 2)]);
    queue.bench.restart();
    queue.bench.world.now += 2 * SECOND;
    queue.bench.stream.step(&mut queue.bench.world, &mut queue.bench.effects, Input::Timeout);
    assert_eq!(queue.publish("a", 3), 1);
}

#[test]
fn a_leader_without_memory_for_the_keys_makes_publishes_wait_only_for_a_second() {
    let mut queue = with_rules("a backlog=3", &[("b", 100)]);
    queue.bench.restart();
    queue.bench.world.limits.server.waiting_bytes_max = 0;
    assert_eq!(queue.publish("a", 1), 0);
    queue.bench.pass(SECOND);
    assert_eq!(queue.bench.stream.state().messages, 101);
}

#[test]
fn no_history_exceeds_a_limit_or_leaves_a_worker_idle() {
    for seed in 1..=20 {
        let mut queue =
            with_rules("a running=2 backlog=6; b running=1 priority=1; > backlog=4 weight=2", &[]);
        let (mut random, mut running, mut waiting) =
            (Random(seed), Vec::new(), BTreeMap::<String, BTreeSet<u64>>::new());
        for _ in 0..150 {
            let (tenant, limit) = [("a", 6), ("b", usize::MAX), ("c", 4)][random.below(3) as usize];
            let in_flight =
                |running: &[Job], tenant: &str| running.iter().filter(|job| job.tenant == tenant).count();
            match random.below(10) {
                0..4 => {
                    let (own, last) =
                        (waiting.entry(tenant.into()).or_default(), queue.bench.stream.state().last_sequence);
                    let room = (limit - own.len() - in_flight(&running, tenant)).min(3);
                    assert_eq!(queue.publish(tenant, 3), room, "seed {seed}");
                    own.extend(last + 1..=last + room as u64);
                }
                4..6 => {
                    for job in queue.fetch(100) {
                        assert!(waiting.get_mut(&job.tenant).unwrap().remove(&job.sequence), "seed {seed}");
                        running.push(job);
                    }
                    for (tenant, own) in &waiting {
                        let cap = [("a", 2), ("b", 1)]
                            .into_iter()
                            .find(|own| own.0 == tenant)
                            .map_or(99, |own| own.1);
                        let count = in_flight(&running, tenant);
                        assert!(
                            count == cap || count < cap && own.is_empty(),
                            "seed {seed}: {tenant} runs {count}"
                        );
                    }
                }
                6..8 if !running.is_empty() => {
                    let job = running.swap_remove(random.below(running.len() as u64) as usize);
                    let body = ["+ACK", "-NAK"][random.below(2) as usize];
                    waiting.get_mut(&job.tenant).unwrap().extend((body == "-NAK").then_some(job.sequence));
                    queue.answer(&[job], body);
                }
                8 => {
                    let expected =
                        waiting.remove(tenant).map_or(0, |own| own.len()) + in_flight(&running, tenant);
                    running.retain(|job| job.tenant != tenant);
                    assert_eq!(
                        queue.ask(Action::Cancel, Some(tenant), &json!({"end_seq": u32::MAX})).cancelled,
                        expected as u64
                    );
                }
                _ => {
                    queue.bench.restart();
                    queue.bench.pass(1);
                }
            }
        }
        assert_eq!(queue.bench.replayed().view().digest(), queue.bench.stream.view().digest(), "seed {seed}");
    }
}

#[test]
fn jobs_that_only_a_rule_holds_back_are_no_demand_and_no_problem_before_the_deadline() {
    for (rules, hold, available) in [("a running=0", Hold::Running, 0), ("a rate=1/m", Hold::Rate, 1)] {
        let mut queue = with_rules(rules, &[("a", 100)]);
        for _ in 0..12 {
            queue.bench.pass(59 * SECOND);
            let jobs = queue.fetch(10);
            queue.answer(&jobs, "+ACK");
            queue.bench.pass(2 * SECOND);
            assert_eq!(queue.health().problems, []);
        }
        assert_eq!(queue.health().jobs.unwrap().available.unwrap().count, 0);
        assert_eq!(queue.ask(Action::Keys, Some("a"), &json!({})).keys[0].held_by, Some(hold));
        queue.bench.pass(59 * SECOND);
        let free = queue.health().jobs.unwrap().available.unwrap();
        assert_eq!((free.count, free.oldest.unwrap().0), (available, available as i64 * SECOND));

        queue.fetch(10);
        queue.configure(json!({"deadline": 300 * SECOND})).unwrap();
        let problems = queue.health().problems;
        let text = format!("The key rule {rules:?} holds back");
        assert!(
            problems.len() == 1
                && problems[0].kind == Kind::DeadlineMissed
                && problems[0].detail.contains(&text),
            "{problems:?}"
        );
    }
}

#[test]
fn jobs_that_their_rule_allows_are_demand() {
    let mut queue = with_rules("a running=7", &[("a", 100), ("b", 2)]);
    queue.bench.pass(400 * SECOND);
    let health = queue.health();
    let available = health.jobs.unwrap().available.unwrap();
    assert_eq!((available.count, available.oldest.unwrap().0), (9, 400 * SECOND));
    assert_eq!(health.problems[0].kind, Kind::NoReaders);
}

#[test]
fn with_its_policy_a_plain_nak_waits_for_backoff_and_ack_wait_bounds_the_attempt() {
    let settings = json!({"backoff": [2 * SECOND, 50 * SECOND], "ack_wait": 20 * SECOND, "max_deliver": 5});
    for key in ["", "tokens:2"] {
        let mut queue = Tenants::new(json!({"fairness_key": key}), &[("a", 1)]);
        queue.configure(settings.clone()).unwrap();
        queue.configure(json!({"nak_policy": "backoff"})).unwrap();
        let mut jobs = queue.fetch(1);
        for (answer, seconds) in [("-NAK", 2), ("-NAK", 50), ("", 20), ("-NAK 7s", 7)] {
            queue.answer(&jobs[..usize::from(!answer.is_empty())], answer);
            queue.bench.restart();
            queue.bench.pass(seconds * SECOND - 1);
            assert!(queue.fetch(1).is_empty(), "{answer}");
            queue.bench.pass(1);
            jobs = queue.fetch(1);
            assert_eq!(jobs.len(), 1, "{answer}");
        }
        queue.answer(&jobs, "-NAK");
        assert_eq!(queue.health().exhausted.count, 1);
    }
    let mut queue = Tenants::new(settings, &[("a", 1)]);
    let jobs = queue.fetch(1);
    queue.answer(&jobs, "-NAK");
    assert_eq!(queue.fetch(1).len(), 1, "without the policy, it is redelivered at once");
}
