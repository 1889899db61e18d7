//! Fast batches across the failure of a leader.

use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use jetstream::effect::Effect;
use serde_json::{Value, json};

use super::group::Group;

const SECOND: i64 = 1_000_000_000;
const UNKNOWN_BATCH: u64 = 10208;

fn group() -> Group {
    let config = r#"{"name":"S","subjects":["s"],"num_replicas":3,"allow_batched":true}"#;
    let mut group = Group::new([(); 3].map(|()| serde_json::from_str::<StreamConfig>(config).unwrap()));
    group.settle();
    group
}

/// `batch` is the id, flow and gap mode.
fn publish(group: &mut Group, batch: &str, sequence: u64, operation: u8) {
    let reply = format!("r.{batch}.{sequence}.{operation}.$FI");
    group.leader().publish("s", Bytes::new(), Bytes::from_static(b"x"), Some(&reply));
}

fn answers(group: &mut Group) -> Vec<Value> {
    group.settle();
    let body = |effect| match effect {
        Effect::Send(message) => serde_json::from_slice(&message.payload).ok(),
        _ => None,
    };
    group.output.drain(..).filter_map(body).collect()
}

/// A batch with three committed messages, whose fourth is lost with its leader.
fn interrupted(batch: &str) -> Group {
    let mut group = group();
    (1..=3).for_each(|sequence| publish(&mut group, batch, sequence, u8::from(sequence > 1)));
    group.settle();
    publish(&mut group, batch, 4, 1);
    group.turn(0);
    group.elect(1, 0);
    answers(&mut group);
    group
}

#[test]
fn the_next_leader_reports_the_lost_messages_as_a_gap() {
    for (batch, sequence, count) in [("b.10.ok", 4, 5), ("b.10.fail", 3, 3)] {
        let mut group = interrupted(batch);
        publish(&mut group, batch, 5, 2);
        let gap = json!({"type": "gap", "last_seq": 4, "seq": 5});
        let ack = json!({"stream": "S", "seq": sequence, "batch": "b", "count": count});
        assert_eq!(answers(&mut group), [gap, ack]);
    }
}

#[test]
fn a_ping_learns_of_the_messages_that_were_committed_without_an_ack() {
    let mut group = interrupted("b.10.fail");
    publish(&mut group, "b.10.fail", 3, 4);
    assert_eq!(answers(&mut group), [json!({"type": "ack", "seq": 3, "msgs": 10})]);
}

#[test]
fn interleaved_batches_continue_from_the_entries_that_survive() {
    let mut group = group();
    for (batch, sequence) in [("a", 1), ("a", 2), ("b", 1), ("a", 3), ("b", 2), ("b", 3)] {
        publish(&mut group, &format!("{batch}.10.fail"), sequence, u8::from(sequence > 1));
    }
    group.turn(0);
    group.elect(1, usize::MAX);
    answers(&mut group);
    for (batch, sequence) in [("a", 7), ("b", 8)] {
        publish(&mut group, &format!("{batch}.10.fail"), 4, 2);
        assert_eq!(
            answers(&mut group),
            [json!({"stream": "S", "seq": sequence, "batch": batch, "count": 4})]
        );
    }
}

#[test]
fn a_batch_that_has_ended_or_timed_out_does_not_return() {
    for has_timed_out in [false, true] {
        let mut group = interrupted("b.10.ok");
        if has_timed_out {
            group.pass(11 * SECOND)
        } else {
            publish(&mut group, "b.10.ok", 4, 3)
        }
        group.settle();
        group.elect(2, 0);
        answers(&mut group);
        publish(&mut group, "b.10.ok", 5, 1);
        assert_eq!(answers(&mut group)[0]["error"]["err_code"], UNKNOWN_BATCH);
    }
}
