//! The requests that list keys and jobs, look up a job, and cancel jobs.

use api::ApiError;
use api::jetstream::job_requests::{Action, Hold, Job, Page, State};
use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use jetstream::request::Response;
use serde_json::{Value, json};
use store::stream::Meter;

use crate::stream::harness::START;
use crate::stream::retention::put;
use crate::stream::tenants::{self, SECOND, Tenants, tenants_of};

/// The jobs 1 to 5 of `a` are exhausted, unknown, retrying, running and waiting. Job 6 of `b` waits. Returns the running one.
fn in_every_state(settings: Value) -> (Tenants, tenants::Job) {
    let mut queue = Tenants::new(settings, &[("a", 5)]);
    queue.configure(json!({"max_deliver": 2})).unwrap();
    for _ in 0..2 {
        let jobs = queue.fetch(1);
        queue.answer(&jobs, "-NAK");
    }
    queue.fetch(1);
    queue.pull(None, "");
    queue.bench.pass(10 * SECOND);
    let mut jobs = queue.fetch(2);
    queue.answer(&jobs[..1], "-NAK 60s");
    queue.publish("b", 1);
    (queue, jobs.remove(1))
}

fn jobs_of(pages: Vec<Page>) -> Vec<Job> {
    pages.into_iter().flat_map(|page| page.jobs).collect()
}

fn sequences(queue: &mut Tenants, key: Option<&str>, body: Value) -> Vec<u64> {
    jobs_of(queue.pages(Action::List, key, body)).iter().map(|job| job.seq).collect()
}

/// The header block of the answer to a progress report.
fn progress(queue: &mut Tenants, job: &tenants::Job) -> Bytes {
    queue.bench.ack(&job.reply, Some(&"answer".into()), b"+WPI");
    let answer = |effect| if let Effect::Send(own) = effect { Some(own.headers) } else { None };
    queue.bench.settle().into_iter().find_map(answer).unwrap()
}

#[test]
fn jobs_are_listed_with_their_state_attempts_worker_and_next_attempt() {
    for key in ["tokens:2", ""] {
        let (mut queue, _) = in_every_state(json!({"fairness_key": key}));
        let jobs = jobs_of(queue.pages(Action::List, None, json!({"limit": 2})));
        let seconds = |job: &Job| job.next_attempt.map(|at| (at.unix_nanos() as i64 - START) / SECOND);
        assert_eq!(
            Vec::from_iter(jobs.iter().map(|job| (
                job.seq,
                job.state,
                job.attempts,
                &*job.worker_name,
                seconds(job)
            ))),
            [
                (1, State::Exhausted, 2, "", None),
                (2, State::Unknown, 1, "", Some(1000)),
                (3, State::Retrying, 1, "", Some(70)),
                (4, State::Running, 1, "resizer", Some(1010)),
                (5, State::Waiting, 0, "", None),
                (6, State::Waiting, 0, "", None),
            ]
        );
        for job in &jobs {
            for body in [json!({"seq": job.seq}), json!({"subject": job.subject})] {
                assert_eq!(queue.ask(Action::Info, None, &body).jobs, std::slice::from_ref(job));
            }
        }
        for (state, expected) in
            [("waiting", &[5, 6][..]), ("retrying", &[3]), ("exhausted", &[1]), ("given_up", &[])]
        {
            assert_eq!(sequences(&mut queue, None, json!({"state": state, "limit": 1})), expected);
        }
        assert_eq!(sequences(&mut queue, None, json!({"end_seq": 5})), [1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_request_for_one_key_neither_shows_nor_cancels_the_jobs_of_another() {
    let (mut queue, _) = in_every_state(json!({}));
    assert_eq!(sequences(&mut queue, Some("a"), json!({"limit": 1})), [1, 2, 3, 4, 5]);
    assert_eq!(sequences(&mut queue, Some("b"), json!({})), [6]);
    assert!(sequences(&mut queue, Some("*"), json!({})).is_empty());
    assert_eq!(queue.ask(Action::Keys, Some("b"), &json!({"notable": true})).keys.len(), 1);
    for (action, body) in [
        (Action::Info, json!({"seq": 4})),
        (Action::Info, json!({"subject": "s.a.4"})),
        (Action::Cancel, json!({"seq": 1})),
    ] {
        assert_eq!(queue.try_ask(action, Some("b"), &body).unwrap_err().0, 20_015);
    }
}

#[test]
fn only_the_unfinished_jobs_of_the_consumer_are_found() {
    for key in ["tokens:2", ""] {
        let settings = json!({"fairness_key": key, "filter_subject": "s.a.*"});
        let mut queue =
            Tenants::on(r#""retention":"limits""#, settings, &[("a", 1), ("b", 1), ("a", 1), ("b", 1)]);
        let jobs = queue.fetch(1);
        queue.answer(&jobs, "+ACK");
        assert_eq!(sequences(&mut queue, None, json!({})), [3]);
        for (body, text) in [
            (json!({"seq": 1}), "no unfinished job with sequence 1"),
            (json!({"seq": 4}), "no unfinished job with sequence 4"),
            (json!({"subject": "s.b.2"}), "no unfinished job with the subject"),
            (json!({"seq": 5}), "was never published"),
            (json!({"seq": u64::MAX}), "was never published"),
        ] {
            let error = queue.try_ask(Action::Info, None, &body).unwrap_err();
            assert!(error.0 == 20_015 && error.1.contains(text), "{error:?}");
        }
    }
}

#[test]
fn keys_come_by_name_with_counts_ages_and_failures() {
    let (mut queue, _) = in_every_state(json!({"key_rules": "idle weight=2; a running=3"}));
    queue.configure(json!({"key_rules": "idle weight=2; a running=2"})).unwrap();
    queue.bench.pass(5 * SECOND);
    let keys = Vec::from_iter(
        queue.pages(Action::Keys, None, json!({"limit": 1})).into_iter().flat_map(|page| page.keys),
    );
    assert_eq!(Vec::from_iter(keys.iter().map(|own| &*own.jobs.key)), ["a", "b", "idle"]);
    assert_eq!(
        json!(keys[0]),
        json!({
            "key": "a", "waiting": 1, "running": 1, "unknown": 1, "retrying": 1, "oldest_waiting": 15 * SECOND,
            "oldest_unfinished": 15 * SECOND, "attempts": 3, "failures": 3, "recent_attempts": 3, "recent_failures": 3,
            "rule": "a running=2", "held_by": "running",
        })
    );
    assert_eq!((keys[1].oldest_waiting.0, &*keys[1].rule, keys[1].held_by), (5 * SECOND, "", None));
}

#[test]
fn the_notable_keys_are_the_named_ones_and_the_largest_others() {
    let mut queue = Tenants::new(json!({"key_rules": "t1 weight=2; idle; >"}), &[]);
    (1..=30).for_each(|number| _ = queue.publish(&format!("t{number}"), number));
    let mut counts = Vec::from_iter(
        queue.ask(Action::Keys, None, &json!({"notable": true})).keys.iter().map(|own| own.jobs.waiting),
    );
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter([0, 1].into_iter().chain(11..=30)));
}

#[test]
fn a_keys_jobs_are_cancelled_in_every_state_and_stay_so() {
    let (mut queue, running) = in_every_state(json!({}));
    let end_seq = queue.ask(Action::Keys, Some("a"), &json!({})).end_seq;
    queue.publish("a", 1);
    assert_eq!(progress(&mut queue, &running), "");
    assert_eq!(
        queue.ask(Action::Cancel, Some("a"), &json!({"end_seq": end_seq, "state": "retrying"})).cancelled,
        1
    );
    assert_eq!(queue.ask(Action::Cancel, Some("a"), &json!({"end_seq": end_seq})).cancelled, 4);
    assert_eq!((queue.bench.stream.state().messages, queue.health().finished), (2, 0));
    for _ in 0..2 {
        assert!(progress(&mut queue, &running).starts_with(b"NATS/1.0 503 "));
        queue.bench.restart();
    }
    queue.bench.pass(2000 * SECOND);
    assert_eq!(Vec::from_iter(queue.fetch(9).iter().map(|job| job.sequence)), [6, 7]);
}

#[test]
fn a_consumer_without_a_fairness_key_confirms_every_progress_report() {
    let (mut queue, running) = in_every_state(json!({"fairness_key": ""}));
    queue.answer(std::slice::from_ref(&running), "+ACK");
    assert_eq!(progress(&mut queue, &running), "");
}

#[test]
fn a_cancelled_job_stays_for_other_consumers_and_does_not_return_with_its_filter() {
    let mut queue = Tenants::on(r#""retention":"interest""#, json!({}), &[]);
    put(&mut queue.bench, json!({"durable_name": "other", "ack_policy": "explicit"})).unwrap();
    queue.publish("b", 1);
    queue.publish("a", 2);
    assert_eq!(queue.ask(Action::Cancel, None, &json!({"seq": 3})).cancelled, 1);
    assert_eq!(queue.try_ask(Action::Cancel, None, &json!({"seq": 3})).unwrap_err().0, 20_015);
    for filter in ["s.b.*", "s.>"] {
        queue.configure(json!({"filter_subject": filter})).unwrap();
    }
    assert_eq!((tenants_of(&queue.fetch(9)), queue.bench.stream.state().messages), ("b a".into(), 3));
}

#[test]
fn the_worker_of_a_cancelled_job_keeps_its_ordering_key_until_it_answers() {
    let mut queue = Tenants::new(json!({"ordering_key": "tokens:2"}), &[("a", 3)]);
    let running = queue.fetch(9);
    assert_eq!(queue.ask(Action::Info, None, &json!({"seq": 2})).jobs[0].held_by, Some(Hold::Order));
    assert_eq!(sequences(&mut queue, Some("a"), json!({"state": "waiting"})), [2, 3]);
    for seq in [2, 1] {
        queue.ask(Action::Cancel, None, &json!({"seq": seq}));
    }
    assert!(queue.fetch(9).is_empty());
    queue.answer(&running, "-NAK");
    assert_eq!(Vec::from_iter(queue.fetch(9).iter().map(|job| job.sequence)), [3]);
}

#[test]
fn a_cancellation_is_answered_after_its_commit() {
    let mut queue = Tenants::new(json!({}), &[("a", 1)]);
    queue.bench.holding = true;
    queue.bench.request(Tenants::job_request(Action::Cancel, None, &json!({"seq": 1})).unwrap());
    let is_answered = |effects: Vec<Effect>| effects.iter().any(|own| matches!(own, Effect::Reply(..)));
    assert!(!is_answered(queue.bench.settle()));
    queue.bench.holding = false;
    assert!(is_answered(queue.bench.settle()));
}

#[test]
fn a_cancellation_does_not_wait_for_a_series_of_new_consumers() {
    let mut queue = Tenants::on(r#""retention":"limits""#, json!({}), &[("a", 1)]);
    queue.bench.request(Tenants::job_request(Action::Cancel, None, &json!({"seq": 1})).unwrap());
    for number in 0..10 {
        let config = serde_json::from_value(json!({"name": format!("r{number}")})).unwrap();
        queue.bench.request(Request::CreateConsumer {
            config,
            action: Default::default(),
            pedantic: false,
            if_new: None,
        });
    }
    let mut answers = queue.bench.settle().into_iter().filter(|own| matches!(own, Effect::Reply(..)));
    let position = answers.position(|own| matches!(own, Effect::Reply(_, Ok(Response::Jobs(_)))));
    assert!(position.is_some_and(|position| position < 3), "{position:?}");
}

#[test]
fn a_large_cancellation_takes_pages_and_a_small_request_costs_the_same_beside_it() {
    let work = |backlog| {
        let mut queue = Tenants::new(json!({}), &[("a", backlog), ("b", 3)]);
        let before = store::stream::work::total();
        queue.ask(Action::List, Some("b"), &json!({}));
        queue.ask(Action::List, None, &json!({"limit": 3}));
        queue.ask(Action::Keys, None, &json!({}));
        let work = store::stream::work::total() - before;
        let pages = queue.pages(Action::Cancel, Some("a"), json!({"end_seq": backlog}));
        assert_eq!(pages.len(), backlog.div_ceil(10_000));
        assert_eq!(queue.bench.stream.state().messages, 3);
        work
    };
    let [small, large] = [1_500, 15_000].map(work);
    assert!(small > 0 && large < 2 * small, "{small} {large}");
}

#[test]
fn an_answer_says_when_the_leader_lacks_keys() {
    let mut queue = Tenants::new(json!({}), &[("a", 100)]);
    queue.bench.restart();
    let page = queue.ask(Action::Keys, None, &json!({"notable": true}));
    assert!(page.complete && page.keys[0].jobs.waiting == 100, "{page:?}");
    queue.bench.restart();
    queue.bench.world.limits.server.waiting_bytes_max = 0;
    let page = queue.ask(Action::Keys, None, &json!({}));
    assert!(!page.complete && page.keys[0].jobs.waiting < 100, "{page:?}");
    assert!(queue.ask(Action::List, None, &json!({})).complete);
}

/// The answer to a request for the 500 jobs of a key, during which the consumer is updated. Also the jobs that are left.
fn ask_during_update(action: Action, body: &Value, settings: &Value) -> (Result<Page, ApiError>, u64) {
    let mut queue = Tenants::new(json!({}), &[("a", 500)]);
    let update = queue.update(settings.clone());
    let bench = &mut queue.bench;
    bench.world.limits.server.turn_work = 100 * Meter::ITEM;
    bench.request(Tenants::job_request(action, Some("a"), body).unwrap());
    bench.stream.poll(&mut bench.world, &mut bench.effects, true);
    bench.request(update);
    let answer = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Reply(_, Ok(Response::Jobs(page))) => Some(Ok(*page)),
        Effect::Reply(_, Err(error)) => Some(Err(error)),
        _ => None,
    });
    (answer.unwrap(), bench.stream.state().messages)
}

#[test]
fn a_request_fails_if_the_fairness_key_changes_during_it() {
    for settings in [
        json!({"fairness_key": ""}),
        json!({"fairness_key": "", "max_ack_pending_per_subject": 2}),
        json!({"fairness_key": "tokens:3"}),
        json!({"fairness_key": "subject"}),
    ] {
        for (action, body) in
            [(Action::List, json!({"limit": 1000})), (Action::Cancel, json!({"end_seq": 500}))]
        {
            let (answer, left) = ask_during_update(action, &body, &settings);
            let error = answer.map(|page| (page.complete, page.jobs.len())).unwrap_err();
            let text = format!("which has cancelled {} jobs", 500 - left);
            assert!(error.err_code == 20_016 && error.description.contains(&text), "{settings}: {error:?}");
        }
    }
}

#[test]
fn a_request_outlasts_an_update_that_keeps_the_fairness_key() {
    // After the first of these, the leader reads the keys again, and the request waits for that.
    for settings in [
        json!({"max_ack_pending_per_subject": 2}),
        json!({"key_rules": "a weight=2"}),
        json!({"filter_subject": "s.a.*"}),
    ] {
        let page = ask_during_update(Action::List, &json!({"limit": 1000}), &settings).0.unwrap();
        assert_eq!((page.complete, page.jobs.len()), (true, 500), "{settings}");
        let (page, left) = ask_during_update(Action::Cancel, &json!({"end_seq": 500}), &settings);
        assert_eq!(page.map(|page| (page.complete, page.cancelled, left)), Ok((true, 500, 0)), "{settings}");
    }
}

#[test]
fn a_bad_request_is_refused_with_its_remedy() {
    let mut queue = Tenants::new(json!({}), &[("a", 1)]);
    for (action, key, body, text) in [
        (Action::Cancel, None, json!({"end_seq": 1}), "names no job; set seq, or end"),
        (Action::Cancel, Some("a"), json!({}), "needs an end_seq"),
        (
            Action::Cancel,
            Some("a"),
            json!({"end_seq": 1, "subject": "s.a.1"}),
            "has subject, which CANCEL does not take",
        ),
        (Action::Cancel, Some("a"), json!({"end_seq": 1, "stat": "waiting"}), "unknown field `stat`"),
        (Action::Info, None, json!({}), "set seq or subject"),
        (Action::Info, None, json!({"subject": "s.>"}), "without wildcards"),
        (Action::List, None, json!({"limit": 1001}), "from 1 to 1000"),
        (Action::List, None, json!({"start": "x"}), "use the next of a page"),
        (Action::Keys, None, json!({"start": "!"}), "use the next of a page"),
    ] {
        let error = queue.try_ask(action, key, &body).unwrap_err();
        assert!(error.1.contains(text), "{error:?}");
    }
    let mut plain = Tenants::new(json!({"fairness_key": ""}), &[("a", 1)]);
    assert!(
        plain
            .try_ask(Action::Cancel, None, &json!({"seq": 1}))
            .unwrap_err()
            .1
            .contains("needs a fairness key")
    );
    let mut reader =
        Tenants::on(r#""retention":"limits""#, json!({"fairness_key": "", "ack_policy": "none"}), &[]);
    assert!(reader.try_ask(Action::List, None, &json!({})).unwrap_err().1.contains("explicit ack policy"));
}

#[test]
fn a_stream_queues_a_bounded_number_of_requests() {
    let mut queue = Tenants::new(json!({}), &[]);
    (0..1025)
        .for_each(|_| queue.bench.request(Tenants::job_request(Action::Keys, None, &json!({})).unwrap()));
    let answers = queue
        .bench
        .settle()
        .into_iter()
        .filter_map(|own| if let Effect::Reply(_, answer) = own { Some(answer) } else { None });
    let (answered, refused): (Vec<_>, Vec<_>) = answers.partition(Result::is_ok);
    assert_eq!((answered.len(), refused.len()), (1024, 1));
}
