//! `last_per_subject` consumers of a large bucket are served or refused, and survive restarts.

use serde_json::{Value, json};
use store::stream::Meter;

use super::testbed::Testbed;
use crate::message::{ACCOUNT, Message};
use crate::time::SECOND;

pub(super) const KEYS: u64 = 3_000;
/// Enough for the lists of two watchers.
const WORKING_MEMORY: u64 = 70_000;
const REMEDY: &str = "retry when other watchers have read theirs";

fn cluster() -> Testbed {
    Testbed::with(3, 1, |_, settings| {
        (settings.limits.turn_work, settings.limits.waiting_bytes_max) = (500 * Meter::ITEM, WORKING_MEMORY);
    })
}

/// Creates the stream `S`, and writes every key twice in a row, so that the last values form no run.
pub(super) fn fill_bucket(bed: &mut Testbed, replicas: usize, history: u64) {
    bed.create_stream("S", replicas, json!({"max_msgs_per_subject": history}));
    (1..2 * KEYS).for_each(|at| {
        _ = bed.world().publish(0, ACCOUNT, Message::new(format!("S.{}", at.div_ceil(2)), ""))
    });
    let ticket = bed.send(0, ACCOUNT, Message::new(format!("S.{KEYS}"), ""));
    assert_eq!(bed.wait(ticket)["seq"], 2 * KEYS);
}

fn watcher(name: &str) -> Value {
    json!({"durable_name": name, "deliver_policy": "last_per_subject", "filter_subject": "S.>", "ack_policy": "none"})
}

pub(super) fn watch(bed: &mut Testbed, name: &str) -> Value {
    bed.api(
        0,
        ACCOUNT,
        &format!("CONSUMER.CREATE.S.{name}"),
        json!({"stream_name": "S", "config": watcher(name)}),
    )
}

fn assert_refused(answer: &Value) {
    assert!(answer["error"]["err_code"] == 10023 && answer["error"].to_string().contains(REMEDY), "{answer}");
}

/// Kills all servers, and checks that the replicas are equal and that `w0` still has all its initial values.
fn assert_survives_a_crash(bed: &mut Testbed) {
    (0..3).for_each(|server| bed.kill(server));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    let digests = Vec::from_iter(bed.replicas("S").values().map(|image| image.digest.unwrap()));
    assert_eq!(digests, [digests[0]; 3]);
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.S.w0", "")["num_pending"], KEYS);
}

#[test]
fn watchers_of_a_bucket_without_history_need_no_memory() {
    let mut bed = cluster();
    fill_bucket(&mut bed, 3, 1);
    for number in 0..30 {
        assert_eq!(watch(&mut bed, &format!("w{number}"))["num_pending"], KEYS);
    }
    assert_survives_a_crash(&mut bed);
}

#[test]
fn every_leader_refuses_a_watcher_until_another_has_read_its_initial_values() {
    let mut bed = cluster();
    fill_bucket(&mut bed, 3, 5);
    for name in ["w0", "w1"] {
        assert_eq!(watch(&mut bed, name)["num_pending"], KEYS);
    }
    assert_refused(&watch(&mut bed, "w2"));
    assert_refused(&bed.api(0, ACCOUNT, "CONSUMER.RESET.S.w0", ""));
    assert_survives_a_crash(&mut bed);
    for server in 0..3 {
        bed.move_leader("S", server);
        assert_refused(&watch(&mut bed, "w2"));
    }
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.w0", json!({"batch": KEYS}));
    bed.run_for(3 * SECOND);
    assert_eq!(bed.answers(pull).len() as u64, KEYS);
    assert_eq!(watch(&mut bed, "w2")["num_pending"], KEYS);
}

#[test]
fn an_imported_watcher_is_refused_if_its_list_does_not_fit() {
    let mut bed = cluster();
    bed.create_stream("S", 3, json!({"metadata": {"_myelin.staged": "1"}}));
    let time = "2026-01-01T00:00:00Z";
    let messages =
        (1..=2 * KEYS).map(|at| json!({"subject": format!("S.{}", at.div_ceil(2)), "seq": at, "time": time}));
    let append = json!({"append": {"after": 0, "messages": Vec::from_iter(messages)}});
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.IMPORT.S", append)["error"], Value::Null);
    let [first, .., last] = ["w0", "w1", "w2"].map(|name| {
        let consumer =
            json!({"config": watcher(name), "created": "2026-01-02T00:00:00Z", "stream_seq": 0, "consumer_seq": 0});
        bed.api(0, ACCOUNT, "STREAM.IMPORT.S", json!({"consumer": consumer}))
    });
    assert_eq!(first["error"], Value::Null);
    assert_refused(&last);
}
