//! A stream's memory and log entries stay bounded, whatever its clients do.

use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::StreamConfig;
use budget::Purpose;
use bytes::Bytes;
use jetstream::effect::Effect;
use jetstream::stream::{Incoming, Input};
use jetstream::{Request, Response};

use crate::stream::consumers::create;
use crate::stream::harness::{Bench, block};

const SECOND: i64 = 1_000_000_000;
const MEBIBYTE: usize = 1 << 20;
const SCHEDULES: &str = r#""allow_msg_schedules":true,"allow_rollup_hdrs":true"#;

fn large() -> Bytes {
    vec![b'x'; MEBIBYTE].into()
}

fn largest_entry(bench: &Bench) -> usize {
    bench.log.iter().map(|(_, entry)| entry.len()).max().unwrap()
}

/// The number of sent messages that contain this text.
pub(crate) fn answers_with(effects: &[Effect], text: &str) -> usize {
    let has = |payload: &[u8]| String::from_utf8_lossy(payload).contains(text);
    effects
        .iter()
        .filter(|effect| matches!(effect, Effect::Send(send) | Effect::GetAnswer(send) if has(&send.payload) || has(&send.headers)))
        .count()
}

#[test]
fn schedules_that_copy_a_large_message_fire_in_several_entries() {
    let mut bench = Bench::with(SCHEDULES);
    bench.publish("s.source", Bytes::new(), large(), None);
    let at = "Nats-Schedule: @at 2026-01-01T00:00:01Z";
    let headers = block(&[at, "Nats-Schedule-Target: s.target", "Nats-Schedule-Source: s.source"]);
    for number in 0..20 {
        bench.publish(&format!("s.{number}"), headers.clone(), Bytes::new(), None);
    }
    bench.pass(2 * SECOND);
    assert_eq!(bench.stream.store().subject_state(b"s.target").unwrap().messages, 20);
    assert_eq!(largest_entry(&bench) / MEBIBYTE, 16);
}

#[test]
fn a_schedule_waits_while_the_server_has_no_room() {
    let mut bench = Bench::with(SCHEDULES);
    bench.world.limits.server.storage_bytes_max = 35_000;
    let headers = block(&["Nats-Schedule: @every 1s", "Nats-Schedule-Target: s.target"]);
    bench.publish("s.schedule", headers, large().slice(..10_000), None);
    bench.pass(10 * SECOND);
    assert_eq!(bench.stream.state().last_sequence, 3);
    bench.request(Request::DeleteMessage { sequence: 2, erase: false });
    bench.pass(10 * SECOND);
    assert_eq!(bench.stream.state().last_sequence, 4);
}

#[test]
fn waiting_input_drains_in_several_entries() {
    // An interest stream without consumers does not store the messages.
    let mut bench = Bench::with(r#""retention":"interest""#);
    bench.request(Request::DeleteMessage { sequence: 1, erase: false });
    bench.publish("s.a", block(&["Nats-Expected-Last-Subject-Sequence: 0"]), Bytes::new(), None);
    let payload = large();
    for _ in 0..130 {
        bench.publish("s.a", Bytes::new(), payload.clone(), Some("r"));
    }
    assert_eq!(answers_with(&bench.settle(), "error"), 0);
    assert_eq!((bench.stream.state().last_sequence, largest_entry(&bench) / MEBIBYTE), (131, 1));
}

#[test]
fn open_batches_take_working_memory_and_small_ones_are_exempt() {
    let mut bench = Bench::with(r#""allow_atomic":true"#);
    let is_refused = |bench: &mut Bench, id: &str, bytes: usize| {
        let headers = block(&[&format!("Nats-Batch-Id: {id}"), "Nats-Batch-Sequence: 1"]);
        bench.publish("s.a", headers, large().slice(..bytes), Some("r"));
        answers_with(&bench.settle(), "insufficient resources") == 1
    };
    bench.world.limits.server.waiting_bytes_max = MEBIBYTE as u64 + 1000;
    assert!(!is_refused(&mut bench, "first", MEBIBYTE));
    assert!(is_refused(&mut bench, "second", MEBIBYTE));
    assert!(!is_refused(&mut bench, "small", 10_000));
    bench.pass(60 * SECOND);
    assert_eq!(bench.world.limits.server_usage.memory.charged.get(Purpose::Clients), 0);
}

#[test]
fn a_subject_that_a_transform_makes_too_long_is_refused() {
    for (length, stored) in [(65_535, 3), (65_536, 0)] {
        let transform = format!(r#""subject_transform":{{"src":"s.a","dest":"{}"}}"#, "x".repeat(length));
        let mut bench = Bench::with(&format!(r#"{transform},"allow_atomic":true,"allow_batched":true"#));
        let batch = block(&["Nats-Batch-Id: b", "Nats-Batch-Sequence: 1", "Nats-Batch-Commit: 1"]);
        for (headers, reply) in [(Bytes::new(), "r"), (batch, "r"), (Bytes::new(), "r.f.10.fail.1.2.$FI")] {
            bench.publish("s.a", headers, Bytes::new(), Some(reply));
        }
        assert_eq!(answers_with(&bench.settle(), "subject is longer than 65535 bytes"), 3 - stored);
        bench.checkpoint();
        assert_eq!(bench.replayed().state().messages, stored as u64);
    }
}

#[test]
fn a_fast_batch_sequence_cannot_overflow() {
    let mut bench = Bench::with(r#""allow_batched":true"#);
    bench.publish("s.a", Bytes::new(), Bytes::new(), Some("r.f.10.ok.1.0.$FI"));
    bench.publish("s.a", Bytes::new(), Bytes::new(), Some(&format!("r.f.10.ok.{}.4.$FI", u64::MAX)));
    assert_eq!(answers_with(&bench.settle(), "pattern"), 1);
}

#[test]
fn heartbeats_of_a_pull_come_once_a_millisecond_at_most() {
    let mut bench = Bench::with(r#""retention":"limits""#);
    create(&mut bench, r#"{"durable_name":"c","ack_policy":"explicit"}"#);
    bench.pull(r#"{"batch":1,"expires":1000000000,"idle_heartbeat":1000}"#);
    assert_eq!(answers_with(&bench.pass(SECOND / 100), "Idle Heartbeat"), 10);
}

#[test]
fn a_pull_with_an_invalid_pin_id_does_not_wait() {
    let mut bench = Bench::with(r#""retention":"limits""#);
    let pinned = r#"{"durable_name":"c","ack_policy":"explicit","priority_policy":"pinned_client","priority_groups":["g"]}"#;
    create(&mut bench, pinned);
    bench.pull(&format!(r#"{{"batch":1,"group":"g","id":"{}"}}"#, "x".repeat(65)));
    assert_eq!(answers_with(&bench.settle(), "423 Nats-Pin-Id mismatch"), 1);
}

#[test]
fn message_ids_are_bounded_by_their_cap() {
    let mut bench = Bench::with(r#""duplicate_window":5000000000"#);
    bench.world.limits.server.id_bytes_max = 300 * 44;
    let publish = |bench: &mut Bench, header: &str| {
        bench.publish("s.a", block(&[header]), Bytes::new(), Some("r"));
        bench.settle()
    };
    let answers: Vec<Effect> =
        (0..310).flat_map(|id| publish(&mut bench, &format!("Nats-Msg-Id: {id}"))).collect();
    let stored = 310 - answers_with(&answers, "too many message ids");
    assert!((250..300).contains(&stored), "{stored}");
    assert!(!bench.world.limits.waiting_exceeded());
    assert_eq!(answers_with(&publish(&mut bench, "Nats-Msg-Id: 0"), r#""duplicate""#), 1);
    assert_eq!(answers_with(&publish(&mut bench, "No-Id: 0"), &format!(r#""seq":{}"#, stored + 1)), 1);
    bench.pass(7 * SECOND);
    assert_eq!(bench.world.limits.server_usage.memory.charged.get(Purpose::MessageIds), 0);
    assert_eq!(
        answers_with(&publish(&mut bench, "Nats-Msg-Id: 309"), &format!(r#""seq":{}"#, stored + 2)),
        1
    );
}

#[test]
fn a_configuration_has_a_size_limit() {
    let mut bench = Bench::with(r#""max_msgs":-1"#);
    for (filters, fits) in [(10_000, true), (100_000, false)] {
        let filters: Vec<String> = (0..filters).map(|number| format!("s.{number}.*")).collect();
        let config =
            serde_json::from_value(serde_json::json!({"name": "c", "filter_subjects": filters})).unwrap();
        bench.request(Request::CreateConsumer {
            config,
            action: Default::default(),
            pedantic: false,
            if_new: None,
        });
        let Some(Effect::Reply(_, answer)) = bench.settle().pop() else { panic!("no answer") };
        assert_eq!(
            answer.err().map(|error| error.description.contains("maximum allowed is 1114112")),
            (!fits).then_some(true)
        );
    }
}

fn deliveries(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Deliver(_))).count()
}

#[test]
fn deliveries_wait_for_a_congested_receiver() {
    for subject in ["", "p"] {
        let mut bench = Bench::with(r#""retention":"limits""#);
        create(
            &mut bench,
            &format!(r#"{{"durable_name":"c","ack_policy":"explicit","deliver_subject":"{subject}"}}"#),
        );
        bench.world.is_congested = true;
        bench.publish("s.a", Bytes::new(), Bytes::new(), None);
        assert_eq!(deliveries(&bench.settle()), 0);
        bench.pull(r#"{"batch":1,"no_wait":true}"#);
        assert_eq!(deliveries(&bench.pass(SECOND / 100)), 0);
        bench.world.is_congested = false;
        assert_eq!(deliveries(&bench.pass(SECOND / 100)), 1);
    }
}

#[test]
fn the_flow_control_window_follows_the_memory_limit() {
    let mut bench = Bench::with(r#""retention":"limits""#);
    bench.world.limits.server.queue_bytes_max = 8 * MEBIBYTE;
    let config = r#"{"durable_name":"c","ack_policy":"none","deliver_subject":"p",
        "flow_control":true,"idle_heartbeat":1000000000}"#;
    create(&mut bench, config);
    for _ in 0..5 {
        bench.publish("s.a", Bytes::new(), large(), None);
    }
    let request = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Send(send) => send.reply,
        _ => None,
    });
    let subject = request.unwrap();
    let answer = Incoming { subject: &subject, reply: None, headers: b"", payload: b"" };
    bench.stream.step(&mut bench.world, &mut bench.effects, Input::FlowControl(answer));
    assert_eq!(deliveries(&bench.settle()), 1);
}

#[test]
fn no_further_message_is_taken_while_one_waits_for_a_removal() {
    let mut bench = Bench::with(r#""retention":"interest""#);
    bench.request(Request::DeleteMessage { sequence: 1, erase: false });
    assert!(bench.stream.view().takes_messages());
    bench.publish("s.a", block(&["Nats-Expected-Last-Subject-Sequence: 0"]), Bytes::new(), Some("r"));
    assert!(!bench.stream.view().takes_messages());
    assert_eq!(answers_with(&bench.settle(), r#""seq":1"#), 1);
    assert!(bench.stream.view().takes_messages());
}

fn purge(bench: &mut Bench, request: &str) {
    bench.request(Request::Purge(serde_json::from_str(request).unwrap()));
}

#[test]
fn a_large_purge_takes_one_step_per_turn_and_later_input_waits() {
    for (request, purged) in [(r#"{"keep":1}"#, 35_999), (r#"{"filter":"s.1","keep":100}"#, 17_900)] {
        let mut bench = Bench::with(r#""max_msgs":-1"#);
        (0..36_000)
            .for_each(|number| bench.publish(["s.0", "s.1"][number % 2], Bytes::new(), Bytes::new(), None));
        // After one checkpoint there is no subject index yet, with which a step would drop whole blocks.
        bench.settle();
        bench.checkpoint();
        purge(&mut bench, request);
        bench.publish("s.1", Bytes::new(), Bytes::new(), None);
        bench.request(Request::StreamInfo(StreamInfoDetails::default()));
        let answers = bench.settle().into_iter().filter_map(|effect| match effect {
            Effect::Reply(_, Ok(Response::Purged(count))) => Some(count),
            Effect::Reply(_, Ok(Response::StreamPage { info, .. })) => Some(info.state.messages),
            _ => None,
        });
        assert_eq!(Vec::from_iter(answers), [purged, 36_001 - purged]);
        assert!(bench.largest_step < 8200, "{}", bench.largest_step);
        assert_eq!(bench.replayed().state(), bench.stream.state());
    }
}

#[test]
fn removing_many_messages_updates_many_consumers_at_once() {
    let mut bench = Bench::with(r#""max_msgs":-1"#);
    (0..100).for_each(|number| bench.publish(["s.0", "s.1"][number % 2], Bytes::new(), Bytes::new(), None));
    for name in (0..20).map(|number| format!("c{number}")).chain(["c".to_owned()]) {
        create(&mut bench, &format!(r#"{{"durable_name":"{name}","ack_policy":"explicit"}}"#));
    }
    bench.pull("10");
    bench.settle();
    purge(&mut bench, r#"{"filter":"s.0"}"#);
    assert_counts(&mut bench, [("c", (5, 45)), ("c0", (0, 50))]);
    bench.pull("30");
    bench.settle();
    let config = Box::new(StreamConfig { max_msgs: 17, ..bench.config.clone() });
    bench.request(Request::UpdateStream { config, version: 0 });
    assert_counts(&mut bench, [("c", (2, 15)), ("c0", (0, 17))]);
}

/// Checks the unacknowledged and the undelivered messages of consumers.
fn assert_counts(bench: &mut Bench, consumers: [(&str, (i64, u64)); 2]) {
    for (consumer, expected) in consumers {
        bench.request(Request::ConsumerInfo { consumer: consumer.into() });
        let counts = bench.settle().into_iter().find_map(|effect| match effect {
            Effect::Reply(_, Ok(Response::Consumer(info))) => Some((info.num_ack_pending, info.num_pending)),
            _ => None,
        });
        assert_eq!(counts, Some(expected));
    }
}

#[test]
fn the_waiting_gets_of_all_streams_share_one_limit() {
    let mut limits = jetstream::limits::Limits::default();
    (limits.server.queue_bytes_max, limits.server.is_shared) = (MEBIBYTE, true);
    let other_account = jetstream::limits::Limits { account_usage: Default::default(), ..limits.clone() };
    let mut benches = [&limits, &limits, &other_account].map(|limits| {
        let mut bench = Bench::with(r#""allow_direct":true"#);
        bench.world.limits = limits.clone();
        bench.publish("s.a", Bytes::new(), "found".into(), None);
        for _ in 0..50 {
            let request = serde_json::from_str(r#"{"last_by_subj":"s.a"}"#).unwrap();
            bench.request(Request::DirectGet { reply: vec![b'r'; 30_000].into(), request });
        }
        bench.request(Request::Purge(Default::default()));
        bench
    });
    assert_eq!(benches.each_mut().map(|bench| answers_with(&bench.settle(), "found")), [25, 2, 3]);
    assert!(benches.iter().all(|bench| bench.stream.state().messages == 0));
    assert_eq!(limits.queues().map(budget::Counter::get), [0, 0]);
}
