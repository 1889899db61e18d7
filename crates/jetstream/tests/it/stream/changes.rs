//! A request that changes a stream takes effect for the very next message.

use api::duration::Nanos;
use api::jetstream::request::{Purge, StreamInfoDetails};
use api::jetstream::stream::StreamConfig;
use bytes::{Bytes, BytesMut};
use jetstream::command::{Command, Store, Traits};
use jetstream::effect::Effect;
use jetstream::{Request, Response};
use store::Timestamp;
use store::stream::Expiry;

use crate::stream::bounds::answers_with;
use crate::stream::harness::{Bench, START, block, content_digest};

#[test]
fn a_counter_restarts_after_a_pending_purge() {
    let mut bench = Bench::with(r#""allow_msg_counter":true"#);
    bench.publish("s.a", block(&["Nats-Incr: +100"]), Bytes::new(), None);
    bench.request(Request::Purge(Purge::default()));
    bench.publish("s.a", block(&["Nats-Incr: +1"]), Bytes::new(), None);
    bench.settle();
    assert_eq!(bench.stream.store().load(2).unwrap().unwrap().payload, r#"{"val":"1"}"#);
}

fn with_first_seq(config: &StreamConfig) -> Box<StreamConfig> {
    Box::new(StreamConfig { first_seq: 1000, ..config.clone() })
}

fn new_config() -> StreamConfig {
    serde_json::from_str(r#"{"name":"S","subjects":["s"],"num_replicas":1}"#).unwrap()
}

#[test]
fn a_first_sequence_set_right_after_creation_counts_wherever_the_first_entry_ends() {
    for ends_before_update in [false, true] {
        let mut bench = Bench::new(new_config());
        if ends_before_update {
            bench.held.push(bench.effects.proposal.split().freeze());
        }
        bench.request(Request::UpdateStream { config: with_first_seq(&bench.config), version: 0 });
        bench.publish("s", Bytes::new(), Bytes::new(), Some("r"));
        assert_eq!(answers_with(&bench.settle(), r#""seq":1000}"#), 1);
        assert_eq!(content_digest(&mut bench.replayed()), content_digest(&mut bench.stream));
    }
}

#[test]
fn a_first_sequence_set_behind_a_publish_in_flight_removes_nothing() {
    let mut bench = Bench::new(new_config());
    bench.publish("s", Bytes::new(), Bytes::new(), None);
    bench.request(Request::UpdateStream { config: with_first_seq(&bench.config), version: 0 });
    bench.publish("s", Bytes::new(), Bytes::new(), None);
    bench.settle();
    assert_eq!((bench.stream.state().messages, bench.stream.state().last_sequence), (2, 2));
}

/// Release c2b5ce5 wrote this log and could not apply it, so the message was never acknowledged.
#[test]
fn a_log_with_a_message_below_the_first_sequence_is_replayed() {
    let mut bench = Bench::follower(new_config());
    let mut entry = BytesMut::new();
    for config in [&bench.config, &*with_first_seq(&bench.config)] {
        Command::Update { config: &serde_json::to_vec(config).unwrap(), version: 0 }.encode(&mut entry);
    }
    bench.log.push((1, entry.split().freeze()));
    let store = Store {
        sequence: 1,
        timestamp: Timestamp(START),
        expiry: Expiry::MaxAge,
        traits: Traits::default(),
        subject: b"s",
        headers: b"",
        payload: b"x",
    };
    Command::Store(store).encode(&mut entry);
    bench.log.push((2, entry.freeze()));
    bench.restart();
    bench.publish("s", Bytes::new(), Bytes::new(), Some("r"));
    assert_eq!(answers_with(&bench.settle(), r#""seq":1000}"#), 1);
}

#[test]
fn a_plain_message_cancels_a_schedule_for_good() {
    for pattern in ["@at 2026-01-01T00:00:03Z", "@every 3s"] {
        let mut bench = Bench::with(r#""allow_msg_schedules":true,"allow_rollup_hdrs":true"#);
        let headers = block(&[&format!("Nats-Schedule: {pattern}"), "Nats-Schedule-Target: s.out"]);
        bench.publish("s.plan", headers, Bytes::new(), None);
        bench.publish("s.plan", Bytes::new(), Bytes::new(), None);
        bench.request(Request::DeleteMessage { sequence: 2, erase: false });
        bench.settle();
        bench.restart();
        bench.pass(5_000_000_000);
        assert!(bench.stream.store().subject_state(b"s.out").is_none(), "{pattern}");
    }
}

#[test]
fn allowing_ttls_expires_the_messages_that_a_source_stored_before() {
    let mut bench = Bench::with(r#""sources":[{"name":"O"}]"#);
    let mut entry = BytesMut::new();
    for sequence in 1..=3000 {
        let headers = block(&[["Nats-TTL: 1s", "Nats-TTL: 10s", "Other: x"][sequence as usize % 3]]);
        let (timestamp, expiry, traits) = (Timestamp(START), Expiry::MaxAge, Traits::default());
        Command::Store(Store {
            sequence,
            timestamp,
            expiry,
            traits,
            subject: b"s.a",
            headers: &headers,
            payload: b"",
        })
        .encode(&mut entry);
    }
    bench.log.push((bench.stream.applied() + 1, entry.freeze()));
    bench.restart();
    bench.pass(2_000_000_000);
    assert_eq!(bench.stream.state().messages, 3000);
    let config = Box::new(StreamConfig { allow_msg_ttl: true, ..bench.config.clone() });
    bench.request(Request::UpdateStream { config, version: 0 });
    bench.pass(0);
    assert_eq!(bench.stream.state().messages, 2000);
    bench.checkpoint();
    bench.restart();
    bench.pass(9_000_000_000);
    assert_eq!(bench.stream.state().messages, 1000);
}

/// Stores 2,500 messages, which take three expiry commands, and lowers `max_age` below their age. Each commit takes
/// this long. Returns the number of messages in the answer.
fn messages_after_lowering_max_age(commit_nanos: i64) -> u64 {
    let mut bench = Bench::with(r#""max_age":0"#);
    (0..2_500).for_each(|_| bench.publish("s.a", Bytes::new(), Bytes::new(), None));
    bench.pass(2_000_000_000);
    let config = Box::new(StreamConfig { max_age: Nanos(1_000_000_000), ..bench.config.clone() });
    bench.request(Request::UpdateStream { config, version: 1 });
    bench.holding = true;
    for _ in 0..5 {
        for effect in bench.settle() {
            if let Effect::Reply(_, Ok(Response::Stream(info))) = effect {
                return info.state.messages;
            }
        }
        bench.world.now += commit_nanos;
        bench.commit();
    }
    panic!("the update got no answer");
}

#[test]
fn the_answer_to_an_update_waits_a_limited_time_for_expiry() {
    assert_eq!([1_000, 600_000_000, 5_000_000_000].map(messages_after_lowering_max_age), [0, 500, 1_500]);
}

#[test]
fn stream_info_does_not_count_messages_whose_timer_is_late() {
    let mut bench = Bench::with(r#""max_age":1000000000"#);
    (0..2_500).for_each(|_| bench.publish("s.a", Bytes::new(), Bytes::new(), None));
    bench.settle();
    bench.world.now += 1_000_000_001;
    bench.request(Request::StreamInfo(StreamInfoDetails::default()));
    let messages = bench.settle().into_iter().find_map(|effect| match effect {
        Effect::Reply(_, Ok(Response::StreamPage { info, .. })) => Some(info.state.messages),
        _ => None,
    });
    assert_eq!(messages, Some(0));
}

#[test]
fn a_fast_batch_survives_a_handover_if_its_messages_are_committed() {
    for is_committed in [true, false] {
        let mut bench = Bench::with(r#""allow_batched":true"#);
        bench.publish("s.a", Bytes::new(), Bytes::new(), Some("r.id.10.fail.1.0.$FI"));
        bench.settle();
        bench.publish("s.a", Bytes::new(), Bytes::new(), Some("r.id.10.fail.2.1.$FI"));
        if is_committed {
            bench.settle();
        }
        let handover = bench.stream.export_handover(&mut bench.world, &mut bench.effects);
        bench.stream.follow(&mut bench.world, &mut bench.effects);
        bench.effects.proposal.clear();
        bench.stream.lead(&mut bench.world, &mut bench.effects);
        bench.stream.import_handover(&mut bench.world, &mut bench.effects, &handover).unwrap();
        bench.publish("s.a", Bytes::new(), Bytes::new(), Some("r.id.10.fail.3.2.$FI"));
        let expected = if is_committed { r#""count":3"# } else { "10208" };
        assert_eq!(answers_with(&bench.settle(), expected), 1, "{expected}");
    }
}
