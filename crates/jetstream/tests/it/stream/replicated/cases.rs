//! What clients see of commits and leader changes.

use api::jetstream::stream::{Storage, StreamConfig};
use bytes::Bytes;
use jetstream::Request;
use jetstream::effect::Effect;
use serde_json::json;

use super::group::{Group, consumer_positions};
use crate::stream::harness::{Bench, block};

const SECOND: i64 = 1_000_000_000;
const NOTHING: [&str; 0] = [];

fn config() -> StreamConfig {
    let config = r#"{"name":"S","subjects":["s.>"],"num_replicas":3,"duplicate_window":60000000000}"#;
    StreamConfig { allow_msg_ttl: true, allow_direct: true, ..serde_json::from_str(config).unwrap() }
}

/// A settled group with two messages and the consumer `c`.
fn group(ack_policy: &str) -> Group {
    let mut group = Group::new([config(), config(), config()]);
    publish(&mut group, &[]);
    publish(&mut group, &[]);
    let mut consumer = json!({"durable_name": "c", "mem_storage": true, "num_replicas": 3});
    consumer["ack_policy"] = json!(ack_policy);
    group.create_consumer(consumer);
    group.settle();
    group.output.clear();
    group
}

fn publish(group: &mut Group, headers: &[&str]) {
    group.leader().publish("s.a", block(headers), Bytes::from_static(b"x"), Some("r"));
}

/// Ends the leader's turn and takes its messages: ack subjects without their time, status lines and bodies.
fn sent(group: &mut Group) -> Vec<String> {
    group.turn(group.leader);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let show = |effect| match effect {
        Effect::Deliver(message) => text(&message.reply).rsplitn(3, '.').last().map(str::to_owned),
        Effect::Send(message) => Some(text(&message.headers) + &text(&message.payload)),
        _ => None,
    };
    group.output.drain(..).filter_map(show).collect()
}

fn sent_after_commit(group: &mut Group) -> Vec<String> {
    group.settle();
    sent(group)
}

#[test]
fn deliveries_and_the_status_behind_them_wait_for_the_commit() {
    let mut group = group("explicit");
    group.leader().pull(r#"{"batch":5,"no_wait":true}"#);
    assert_eq!(sent(&mut group), NOTHING);
    assert_eq!(
        sent_after_commit(&mut group),
        ["$JS.ACK.S.c.1.1.1", "$JS.ACK.S.c.1.2.2", "NATS/1.0 404 No Messages"]
    );
}

#[test]
fn a_served_pull_learns_of_the_leader_change_and_its_lost_delivery_is_repeated() {
    let mut group = group("explicit");
    group.leader().pull("1");
    assert_eq!(sent(&mut group), NOTHING);
    group.elect(0, 0);
    assert_eq!(sent(&mut group), ["NATS/1.0 409 Leadership Change"]);
    group.leader().pull("1");
    assert_eq!(sent_after_commit(&mut group), ["$JS.ACK.S.c.1.1.1"]);
}

#[test]
fn held_deliveries_are_bounded() {
    let mut group = group("explicit");
    for _ in 0..8 {
        group.leader().publish("s.a", Bytes::new(), vec![0; 1 << 20].into(), None);
    }
    group.settle();
    group.leader().pull("100");
    assert_eq!(sent(&mut group), NOTHING);
    assert_eq!(consumer_positions(group.leader()), [[6, 6, 6, 4]]);
    assert_eq!(sent_after_commit(&mut group).len(), 10);
}

#[test]
fn unlogged_deliveries_reach_followers_after_a_second_or_at_a_handover() {
    let mut group = group("none");
    group.leader().pull("1");
    assert_eq!(sent(&mut group), ["$JS.ACK.S.c.1.1.1"]);
    assert!(group.leader().held.is_empty());
    group.pass(SECOND);
    group.leader().pull("1");
    group.settle();
    assert_eq!(consumer_positions(&mut group.replicas[1]), [[1, 1, 0, 1]]);
    let Bench { stream, world, effects, .. } = group.leader();
    stream.export_handover(world, effects);
    group.settle();
    group.elect(1, 0);
    assert_eq!(consumer_positions(group.leader()), [[2, 2, 0, 0]]);
}

#[test]
fn a_conflict_with_a_message_in_flight_is_reported_after_its_commit() {
    let mut group = group("none");
    for _ in 0..2 {
        publish(&mut group, &["Nats-Expected-Last-Subject-Sequence: 2"]);
    }
    assert_eq!(sent(&mut group), NOTHING);
    assert!(!group.leader().effects.needs_barrier);
    assert!(sent_after_commit(&mut group)[1].contains("wrong last sequence: 3"));
    assert!(group.leader().effects.needs_barrier);
}

#[test]
fn only_a_repeated_ack_needs_a_barrier() {
    let mut group = group("explicit");
    group.leader().pull("1");
    sent_after_commit(&mut group);
    for repeated in [false, true] {
        group.leader().ack(b"$JS.ACK.S.c.1.1.1.0.0", Some(&Bytes::from_static(b"a")), b"");
        assert_eq!(sent_after_commit(&mut group), [""]);
        assert_eq!(group.leader().effects.needs_barrier, repeated);
    }
}

#[test]
fn ids_of_lost_proposals_are_forgotten_and_committed_ones_are_kept() {
    for next in [0, 1] {
        let mut group = group("none");
        for id in ["Nats-Msg-Id: kept", "Nats-Msg-Id: lost"] {
            publish(&mut group, &[id]);
            group.turn(0);
        }
        group.elect(next, 1);
        publish(&mut group, &["Nats-Msg-Id: kept"]);
        assert!(sent(&mut group)[0].contains("duplicate") && group.leader().effects.needs_barrier);
        publish(&mut group, &["Nats-Msg-Id: lost", "Nats-Expected-Last-Msg-Id: kept"]);
        assert_eq!(sent_after_commit(&mut group), [r#"{"stream":"S","seq":4}"#]);
    }
}

#[test]
fn timers_run_on_a_leader_whose_clock_is_behind() {
    let mut group = group("explicit");
    group.replicas[1].world.now -= 3_600 * SECOND;
    publish(&mut group, &["Nats-TTL: 30"]);
    group.leader().pull("1");
    sent_after_commit(&mut group);
    group.elect(1, 0);
    for (seconds, messages, delivery) in [(29, 3, "$JS.ACK.S.c.1.2.2"), (5, 2, "$JS.ACK.S.c.2.1.3")] {
        group.pass(seconds * SECOND);
        group.leader().pull("1");
        assert_eq!(sent_after_commit(&mut group), [delivery]);
        assert_eq!(group.leader().stream.state().messages, messages);
    }
}

#[test]
fn an_older_configuration_is_answered_and_ignored() {
    let mut group = group("none");
    for (version, max_msgs) in [(7, 10), (7, 1), (6, 1)] {
        group.leader().request(Request::UpdateStream {
            config: Box::new(StreamConfig { max_msgs, ..config() }),
            version,
        });
    }
    group.settle();
    assert_eq!(group.output.iter().filter(|effect| matches!(effect, Effect::Reply(_, Ok(_)))).count(), 3);
    group.replicas[1].checkpoint();
    group.restart(1);
    let stream = &group.replicas[1].stream;
    assert_eq!(
        (stream.view().config_version(), stream.config().max_msgs, stream.state().messages),
        (7, 10, 2)
    );
}

#[test]
fn a_checkpoint_before_the_first_entry_does_not_replace_that_entry() {
    let mut group = Group::new([50, 20, 90].map(|first_seq| StreamConfig { first_seq, ..config() }));
    group.replicas[1].checkpoint();
    group.restart(1);
    group.elect(1, 0);
    publish(&mut group, &[]);
    assert_eq!(sent_after_commit(&mut group), [r#"{"stream":"S","seq":20}"#]);
}

#[test]
fn a_follower_serves_direct_gets() {
    let follower = &mut group("none").replicas[1];
    let request = serde_json::from_value(json!({"last_by_subj": "s.a"})).unwrap();
    follower.request(Request::DirectGet { reply: Bytes::from_static(b"r"), request });
    let effects = follower.settle();
    assert!(matches!(&effects[..], [Effect::GetAnswer(message)] if message.payload == "x"), "{effects:?}");
}

#[test]
fn usage_moves_to_a_reloaded_account_and_is_refunded_silently() {
    let mut group = group("none");
    for (replica, end) in group.replicas.iter_mut().zip([jetstream::Stream::close, jetstream::Stream::delete])
    {
        let old = std::mem::take(&mut replica.world.limits.account_usage);
        let new = replica.world.limits.account_usage.clone();
        new.tier(1).set_remote(0, 1_000, 5);
        replica.settle();
        assert_eq!(
            (old.used(Storage::File), new.used(Storage::File), new.consumers()),
            (0, 1_000 + 3 * 68, 6)
        );
        end(&mut replica.stream, &mut replica.world, &mut replica.effects);
        assert!(replica.settle().is_empty());
        assert_eq!((new.used(Storage::File), new.consumers()), (1_000, 5));
        assert_eq!(replica.world.limits.server_usage.used.get(Storage::File), 0);
    }
}
