//! Commands whose work grows with the stream take several steps, which clients do not notice.

use api::jetstream::consumer::ConsumerAction;
use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::{Retention, StreamConfig};
use bytes::{Bytes, BytesMut};
use jetstream::command::{Command, Store, Traits};
use jetstream::effect::Effect;
use jetstream::{Request, Response};
use store::Timestamp;
use store::stream::Expiry;
use store::stream::Meter;

use crate::stream::bounds::answers_with;
use crate::stream::consumers::create;
use crate::stream::harness::{Bench, START, block, content_digest};

const STEP: u64 = 10;
const LIMITS: &str = r#""allow_rollup_hdrs":true"#;
/// A purge of everything. Without a filter it would drop whole blocks, in one step.
const EACH_MESSAGE: &str = r#"{"filter":"s.*"}"#;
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
    bench.world.limits.server.turn_work = STEP * Meter::ITEM;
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
        bench.world.limits.server.turn_work = u64::MAX;
        let whole = content_digest(&mut bench.replayed());
        assert_eq!(content_digest(&mut bench.stream), whole, "case {number}");
    }
}

#[test]
fn a_crash_between_steps_loses_no_part_of_the_removal() {
    let (mut bench, _) = filled(LIMITS);
    bench.checkpoint();
    purge(&mut bench, EACH_MESSAGE);
    begin(&mut bench);
    bench.restart();
    assert_eq!(bench.stream.state().messages, 0);
}

#[test]
fn a_leader_that_steps_down_between_steps_finishes_without_an_answer() {
    let (mut bench, _) = filled(LIMITS);
    purge(&mut bench, EACH_MESSAGE);
    begin(&mut bench);
    bench.stream.follow(&mut bench.world, &mut bench.effects);
    assert!(!bench.settle().iter().any(|effect| matches!(effect, Effect::Reply(..))));
    assert_eq!(bench.stream.state().messages, 0);
}

#[test]
fn waiting_publishes_do_not_lengthen_a_step() {
    let (mut bench, _) = filled(LIMITS);
    purge(&mut bench, EACH_MESSAGE);
    begin(&mut bench);
    for _ in 0..5 {
        bench.publish("s.a", Bytes::new(), vec![0; 1000].into(), Some("r"));
    }
    assert!(bench.stream.state().messages >= 300 - 2 * STEP);
    assert_eq!(answers_with(&bench.settle(), r#""error""#), 0);
    assert_eq!(bench.stream.state().messages, 5);
}

#[test]
fn entries_beyond_a_full_queue_take_steps_in_proportion_to_their_size() {
    let (mut bench, _) = filled(LIMITS);
    bench.world.limits.server.queue_bytes_max = 1000;
    purge(&mut bench, EACH_MESSAGE);
    bench.held.push(bench.effects.proposal.split().freeze());
    for _ in 0..50 {
        bench.publish("s.a", Bytes::new(), Bytes::new(), None);
        bench.held.push(bench.effects.proposal.split().freeze());
    }
    bench.commit();
    assert!(bench.stream.is_applying() && bench.stream.state().messages < 250);
    bench.settle();
    assert!(bench.largest_step <= 2 * STEP, "{}", bench.largest_step);
    assert_eq!(bench.stream.state().messages, 50);
}

#[test]
fn publishes_to_a_full_stream_need_no_pause() {
    let (mut bench, _) = filled(r#""max_msgs":300"#);
    // The removals and the consumer's work on them fit into one turn.
    bench.world.limits.server.turn_work = 10 * STEP * Meter::ITEM;
    (0..5 * STEP).for_each(|_| bench.publish("s.0", Bytes::new(), Bytes::new(), None));
    bench.held.push(bench.effects.proposal.split().freeze());
    bench.commit();
    assert_eq!((bench.stream.is_applying(), bench.stream.state().first_sequence), (false, 5 * STEP + 1));
}

/// Commits what is proposed and applies it. Returns the number of steps.
fn count_steps(bench: &mut Bench) -> usize {
    begin(bench);
    let mut steps = 1;
    while bench.stream.is_applying() {
        bench.stream.continue_apply(&mut bench.world, &mut bench.effects);
        steps += 1;
    }
    steps
}

#[test]
fn a_large_ack_takes_small_steps_and_is_reported_as_one() {
    for members in [LIMITS, INTEREST] {
        let (mut bench, ack) = filled(members);
        bench.ack(&ack, Some(&Bytes::from_static(b"confirmed")), b"");
        assert_eq!(bench.stream.consumer("c").unwrap().ack_floor().stream, 0);
        bench.request(Request::ConsumerInfo { consumer: "c".into() });
        bench.pull("5");
        assert!(count_steps(&mut bench) >= 250 / (STEP as usize + 2));
        let mut seen = Vec::new();
        for effect in bench.settle() {
            match effect {
                Effect::Send(send) => seen.push(String::from_utf8_lossy(&send.subject).into_owned()),
                Effect::Reply(_, Ok(Response::Consumer(info))) => {
                    seen.push(format!("{} {}", info.ack_floor.stream_seq, info.num_ack_pending));
                }
                _ => {}
            }
        }
        assert_eq!(seen, ["confirmed", "250 0"]);
        assert_eq!(bench.stream.consumer("c").unwrap().delivered().stream, 255);
        bench.world.limits.server.turn_work = u64::MAX;
        assert_eq!(content_digest(&mut bench.replayed()), content_digest(&mut bench.stream));
    }
}

/// 3,000 messages, of which a few came from the sources `A`, `B` and `C`.
fn with_sourced_messages() -> Bench {
    let mut bench = Bench::with(LIMITS);
    let mut entry = BytesMut::new();
    for number in 1..=3000 {
        let (subject, headers) = match number {
            1 | 2 => ("s.a", block(&[&format!("Nats-Stream-Source: A {number} > > a")])),
            1500 => ("s.b", block(&["Nats-Stream-Source: B 7 s.b > s.b"])),
            3000 => ("s.c", block(&["Nats-Stream-Source: C 9 > > c"])),
            _ => ("s.own", Bytes::new()),
        };
        // Most of the sequence space is empty.
        let sequence = number + ((number / 1000) << 50);
        let (timestamp, expiry, traits) = (Timestamp(START), Expiry::MaxAge, Traits::default());
        let (subject, headers) = (subject.as_bytes(), &headers[..]);
        Command::Store(Store { sequence, timestamp, expiry, traits, subject, headers, payload: b"" })
            .encode(&mut entry);
    }
    bench.log.push((2, entry.freeze()));
    bench.restart();
    bench.world.limits.server.turn_work = 100 * Meter::ITEM;
    bench
}

fn set_sources(bench: &mut Bench, sources: &str) {
    let config = StreamConfig { sources: serde_json::from_str(sources).unwrap(), ..bench.config.clone() };
    bench.request(Request::UpdateStream { config: Box::new(config), version: 0 });
}

#[test]
fn new_sources_find_their_positions_in_one_pass_of_small_steps() {
    let mut bench = with_sourced_messages();
    let unknown = r#"{"name":"X"},{"name":"Y"},{"name":"Z"}"#;
    set_sources(
        &mut bench,
        &format!(r#"[{{"name":"A"}},{{"name":"B","filter_subject":"s.b"}},{{"name":"C"}},{unknown}]"#),
    );
    let steps = count_steps(&mut bench);
    assert!((30..45).contains(&steps), "{steps}");
    let positions =
        Vec::from_iter(bench.stream.view().info(&bench.world).sources.iter().map(|source| source.seq));
    assert_eq!(positions, [2, 7, 9, 0, 0, 0]);
    bench.world.limits.server.turn_work = u64::MAX;
    assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
}

#[test]
fn a_new_source_with_a_filter_reads_only_its_subjects() {
    let mut bench = with_sourced_messages();
    set_sources(&mut bench, r#"[{"name":"B","filter_subject":"s.b"},{"name":"X","filter_subject":"s.x"}]"#);
    assert!(count_steps(&mut bench) < 10);
    assert_eq!(bench.stream.view().info(&bench.world).sources[0].seq, 7);
}

#[test]
fn a_watcher_is_refiltered_in_steps() {
    let (mut bench, _) = filled(LIMITS);
    for (filter, pending) in [("s.*", 101), ("s.0", 1)] {
        let config = format!(
            r#"{{"durable_name":"w","deliver_policy":"last_per_subject","filter_subject":"{filter}"}}"#
        );
        let config = serde_json::from_str(&config).unwrap();
        bench.request(Request::CreateConsumer {
            config,
            action: ConsumerAction::default(),
            pedantic: false,
            if_new: None,
        });
        // The leader has listed the initial values before it proposes the creation.
        if pending == 1 {
            begin(&mut bench);
        }
        let answers = bench.settle().into_iter().filter_map(|effect| match effect {
            Effect::Reply(_, Ok(Response::Consumer(info))) => Some(info.num_pending),
            _ => None,
        });
        assert_eq!(Vec::from_iter(answers), [pending]);
    }
    bench.world.limits.server.turn_work = u64::MAX;
    assert_eq!(bench.replayed().view().digest(), bench.stream.view().digest());
}

#[test]
fn a_removal_takes_smaller_steps_the_more_consumers_hold_its_messages() {
    type Action = fn(&mut Bench);
    let actions: [Action; 2] =
        [|bench| purge(bench, EACH_MESSAGE), |bench| update(bench, |config| config.max_msgs = 1)];
    for action in actions {
        let [idle, holding] = [false, true].map(|holds| {
            let mut bench = Bench::with(r#""storage":"file""#);
            (0..400).for_each(|_| bench.publish("s.0", Bytes::new(), Bytes::new(), None));
            for number in 0..20 {
                let start = if holds { "all" } else { "new" };
                let config = format!(
                    r#"{{"durable_name":"c{number}","ack_policy":"explicit","deliver_subject":"p","deliver_policy":"{start}"}}"#
                );
                create(&mut bench, &config);
            }
            bench.world.limits.server.turn_work = 200 * Meter::ITEM;
            action(&mut bench);
            bench.settle();
            assert!(bench.stream.state().messages <= 1);
            bench.largest_step
        });
        assert!(holding <= 50 && idle > 50, "{holding} and {idle} messages in a step");
    }
}

#[test]
fn a_page_of_many_subjects_takes_several_turns_and_one_of_few_takes_none() {
    let mut bench = Bench::with(LIMITS);
    (0..5000).for_each(|number| {
        bench.publish(&format!("s.{}.{number}", number % 100), Bytes::new(), Bytes::new(), None)
    });
    bench.settle();
    bench.world.limits.server.turn_work = 128;
    for (filter, offset, total, is_immediate) in
        [("s.>", 0, 5000, false), ("s.*.*", 4000, 5000, false), ("s.7.*", 0, 50, true)]
    {
        bench.request(Request::StreamInfo(StreamInfoDetails {
            subjects_filter: filter.into(),
            offset,
            ..Default::default()
        }));
        assert_eq!(
            bench.effects.queue.iter().any(|effect| matches!(effect, Effect::Reply(..))),
            is_immediate
        );
        let page = bench.settle().into_iter().find_map(|effect| match effect {
            Effect::Reply(_, Ok(Response::StreamPage { info, subjects })) => {
                Some((subjects, info.state.subjects.len() as i64))
            }
            _ => None,
        });
        assert_eq!(page, Some((total, total as i64 - offset)), "{filter}");
    }
}
