//! Commands that remove many messages take several steps, which clients do not notice.

use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::{Retention, StreamConfig};
use bytes::Bytes;
use jetstream::effect::Effect;
use jetstream::{Request, Response};

use crate::bounds::answers_with;
use crate::consumers::create;
use crate::harness::{Bench, block};

const STEP: u64 = 10;
const LIMITS: &str = r#""allow_rollup_hdrs":true"#;
const INTEREST: &str = r#""retention":"interest""#;

/// 300 messages: 200 on `s.0` and 100 on subjects of their own. The consumer `c` has not acknowledged any.
fn filled(members: &str) -> (Bench, Bytes) {
    let mut bench = Bench::with(members);
    create(&mut bench, r#"{"durable_name":"c","ack_policy":"all"}"#);
    for number in 0..300 {
        let subject = format!("s.{}", if number % 3 == 2 { number } else { 0 });
        bench.publish(&subject, Bytes::new(), Bytes::new(), None);
    }
    bench.settle();
    bench.pull("250");
    let last_ack = bench.settle().into_iter().rev().find_map(|effect| match effect {
        Effect::Deliver(deliver) => Some(deliver.reply),
        _ => None,
    });
    bench.world.limits.server.step_removals_max = STEP;
    (bench, last_ack.unwrap())
}

fn update(bench: &mut Bench, change: fn(&mut StreamConfig)) {
    let mut config = Box::new(bench.config.clone());
    change(&mut config);
    bench.request(Request::UpdateStream { config, version: 0 });
}

fn purge(bench: &mut Bench, request: &str) {
    bench.request(Request::Purge(serde_json::from_str(request).unwrap()));
}

fn roll_up(bench: &mut Bench, what: &str) {
    bench.publish("s.0", block(&[&format!("Nats-Rollup: {what}")]), Bytes::new(), None);
}

/// Commits what is proposed and takes the first step only.
fn begin(bench: &mut Bench) {
    bench.holding = true;
    bench.settle();
    bench.holding = false;
    bench.commit();
    assert!(bench.stream.is_applying());
}

fn reported_messages(effects: &[Effect]) -> Option<u64> {
    effects.iter().rev().find_map(|effect| match effect {
        Effect::Reply(_, Ok(Response::StreamPage { info, .. })) => Some(info.state.messages),
        _ => None,
    })
}

#[test]
fn every_large_removal_takes_small_steps_with_the_result_of_a_single_one() {
    type Action = fn(&mut Bench, &[u8]);
    let cases: [(&str, Action, u64); 13] = [
        (LIMITS, |bench, _| update(bench, |config| config.max_msgs = 7), 7),
        (LIMITS, |bench, _| update(bench, |config| config.max_bytes = 70), 2),
        (LIMITS, |bench, _| update(bench, |config| config.max_msgs_per_subject = 5), 105),
        (LIMITS, |bench, _| purge(bench, r#"{"keep":4}"#), 4),
        (LIMITS, |bench, _| purge(bench, r#"{"filter":"s.*","keep":40}"#), 40),
        (LIMITS, |bench, _| purge(bench, r#"{"filter":"s.0","keep":40}"#), 140),
        (LIMITS, |bench, _| purge(bench, r#"{"filter":"s.0","seq":151}"#), 200),
        (LIMITS, |bench, _| roll_up(bench, "sub"), 101),
        (LIMITS, |bench, _| roll_up(bench, "all"), 1),
        (INTEREST, |bench, _| bench.request(Request::DeleteConsumer { consumer: "c".into() }), 0),
        (INTEREST, |bench, ack| bench.ack(ack, None, b""), 50),
        (
            INTEREST,
            |bench, _| bench.request(Request::ResetConsumer { consumer: "c".into(), sequence: 281 }),
            20,
        ),
        (
            LIMITS,
            |bench, ack| {
                bench.ack(ack, None, b"");
                bench.settle();
                update(bench, |config| config.retention = Retention::Interest);
            },
            50,
        ),
    ];
    for (number, (members, action, left)) in cases.into_iter().enumerate() {
        let (mut bench, ack) = filled(members);
        action(&mut bench, &ack);
        begin(&mut bench);
        bench.request(Request::StreamInfo(StreamInfoDetails::default()));
        assert_eq!(reported_messages(&bench.settle()), Some(left), "case {number}");
        assert!(bench.largest_step <= 2 * STEP, "case {number}: {}", bench.largest_step);
        bench.world.limits.server.step_removals_max = u64::MAX;
        let whole = bench.replayed().content_digest().unwrap();
        assert_eq!(bench.stream.content_digest().unwrap(), whole, "case {number}");
    }
}

#[test]
fn a_crash_between_steps_loses_no_part_of_the_removal() {
    let (mut bench, _) = filled(LIMITS);
    bench.checkpoint();
    purge(&mut bench, "{}");
    begin(&mut bench);
    bench.restart();
    assert_eq!(bench.stream.state().messages, 0);
}

#[test]
fn a_leader_that_steps_down_between_steps_finishes_without_an_answer() {
    let (mut bench, _) = filled(LIMITS);
    purge(&mut bench, "{}");
    begin(&mut bench);
    bench.stream.follow(&mut bench.world, &mut bench.effects);
    assert!(!bench.settle().iter().any(|effect| matches!(effect, Effect::Reply(..))));
    assert_eq!(bench.stream.state().messages, 0);
}

#[test]
fn a_flood_of_publishes_ends_the_pauses_instead_of_being_refused() {
    let (mut bench, _) = filled(LIMITS);
    bench.world.limits.server.queue_bytes_max = 3000;
    purge(&mut bench, "{}");
    begin(&mut bench);
    for _ in 0..5 {
        bench.publish("s.a", Bytes::new(), vec![0; 1000].into(), Some("r"));
    }
    assert!(!bench.stream.is_applying());
    assert_eq!(answers_with(&bench.settle(), r#""error""#), 0);
    assert_eq!(bench.stream.state().messages, 5);
}

#[test]
fn publishes_to_a_full_stream_need_no_pause() {
    let (mut bench, _) = filled(r#""max_msgs":300"#);
    (0..100).for_each(|_| bench.publish("s.0", Bytes::new(), Bytes::new(), None));
    bench.held.push(bench.effects.proposal.split().freeze());
    bench.commit();
    assert_eq!((bench.stream.is_applying(), bench.stream.state().first_sequence), (false, 101));
}
