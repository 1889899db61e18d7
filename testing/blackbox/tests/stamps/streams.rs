//! The copies that JetStream makes of a message.

use base64::Engine;
use testkit::jetstream::{self, JetStream};
use testkit::jetstream_cluster::JetStreamCluster;

use super::*;
use crate::jetstream::{replay, snapshot};

const CONFIG: &str = "jetstream { store_dir: \"%DIR%/js\" }\nstamp: ['jobs.>', '$KV.>']\n";

fn own() -> Value {
    json!({"account": "$G", "login": "none"})
}

async fn start(config: Value) -> (Server, JetStream) {
    let server = server(CONFIG).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(testkit::jwt::merged(json!({"name": "S", "subjects": ["jobs.>", "other.>"]}), config)).await;
    (server, js)
}

/// Publishes with a forged stamp and further headers.
async fn publish(js: &mut JetStream, subject: &str, more: &[(&str, &str)]) {
    let ack = js.publish_with(subject, &[&[(NAME, FORGED)], more].concat(), "x").await;
    assert!(ack["error"].is_null(), "{ack}");
}

/// The stamps of a stream's messages, once its last sequence is `last`.
pub(super) async fn stored(js: &mut JetStream, stream: &str, last: u64) -> Vec<Value> {
    let is_complete = |info: &Value| info["state"]["last_seq"] == last;
    js.until(&format!("STREAM.INFO.{stream}"), "the messages are stored", is_complete).await;
    let mut stamps = Vec::new();
    for sequence in 1..=last {
        let answer = js.api(&format!("STREAM.MSG.GET.{stream}"), &json!({"seq": sequence})).await;
        if answer["error"].is_null() {
            let block = base64::prelude::BASE64_STANDARD
                .decode(answer["message"]["hdrs"].as_str().unwrap_or_default());
            stamps.push(stamp_in(&String::from_utf8(block.unwrap()).unwrap()));
        }
    }
    stamps
}

#[tokio::test]
async fn streams_mirrors_sources_republishes_gets_and_snapshots_keep_the_stamp() {
    let (_server, mut js) =
        start(json!({"allow_direct": true, "republish": {"src": ">", "dest": "again.>"}})).await;
    js.stream(json!({"name": "MIRROR", "mirror": {"name": "S"}})).await;
    js.stream(json!({"name": "SOURCE", "sources": [{"name": "S"}]})).await;
    js.stream(json!({"name": "AGAIN", "subjects": ["again.>"]})).await;
    for subject in ["jobs.a", "other.a"] {
        publish(&mut js, subject, &[]).await;
    }
    for stream in ["S", "MIRROR", "SOURCE", "AGAIN"] {
        assert_eq!(stored(&mut js, stream, 2).await, [own(), Value::Null], "{stream}");
    }
    assert_eq!(stamp_of(&js.request("$JS.API.DIRECT.GET.S", "", r#"{"seq":1}"#).await), own());
    let copy = snapshot::take(&mut js, "S", json!({})).await;
    js.ok("STREAM.DELETE.S", Value::Null).await;
    snapshot::put(&mut js, "S", &copy, 1 << 16).await;
    assert_eq!(stored(&mut js, "S", 2).await, [own(), Value::Null]);
}

#[tokio::test]
async fn a_transform_or_a_republish_brings_no_forged_stamp_to_a_listed_subject() {
    let (_server, mut js) = start(json!({"subject_transform": {"src": "other.>", "dest": "jobs.>"}})).await;
    js.stream(json!({"name": "IN", "subjects": ["in.>"], "republish": {"src": "in.>", "dest": "jobs.>"}}))
        .await;
    for subject in ["other.a", "in.a"] {
        publish(&mut js, subject, &[]).await;
    }
    assert_eq!(stored(&mut js, "S", 2).await, [Value::Null, Value::Null]);
}

#[tokio::test]
async fn a_schedule_passes_on_the_stamp_that_it_got_itself() {
    for (subject, expected) in [("jobs.plan", own()), ("other.plan", Value::Null)] {
        let (_server, mut js) = start(json!({"allow_msg_schedules": true})).await;
        let schedule = [("Nats-Schedule", "@at 2020-01-01T00:00:00Z"), ("Nats-Schedule-Target", "jobs.a")];
        publish(&mut js, subject, &schedule).await;
        assert_eq!(stored(&mut js, "S", 2).await.last(), Some(&expected));
    }
}

#[tokio::test]
async fn each_message_of_an_atomic_batch_and_a_value_of_a_bucket_is_checked() {
    let (_server, mut js) =
        start(json!({"subjects": ["jobs.>", "other.>", "$KV.b.>"], "allow_atomic": true})).await;
    let first = [(NAME, FORGED), ("Nats-Batch-Id", "b"), ("Nats-Batch-Sequence", "1")];
    js.send("other.a", "", &jetstream::headers(&first), "x").await;
    publish(&mut js, "jobs.a", &[first[1], ("Nats-Batch-Sequence", "2"), ("Nats-Batch-Commit", "1")]).await;
    publish(&mut js, "$KV.b.key", &[]).await;
    assert_eq!(stored(&mut js, "S", 3).await, [Value::Null, own(), own()]);
}

#[tokio::test]
async fn dead_letters_and_both_kinds_of_replay_keep_the_stamp() {
    let (server, mut js) = start(json!({"retention": "workqueue"})).await;
    js.stream(json!({"name": "DEAD"})).await;
    js.consumer("S", json!({"durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": "DEAD"}))
        .await;
    publish(&mut js, "jobs.a", &[]).await;
    assert_eq!(stamp_of(&replay::fail(&mut js, "S", 1).await[0]), own());
    for (round, command) in [(1, "replay DEAD"), (2, "replay DEAD --republish")] {
        assert_eq!(stored(&mut js, "DEAD", round).await, [own()]);
        replay::expect(&server, command, 0, "1 dead letter").await;
        assert_eq!(stamp_of(&replay::fail(&mut js, "S", 1).await[0]), own(), "{command}");
    }
}

#[tokio::test]
async fn the_api_and_acks_work_when_every_subject_is_listed() {
    let server = server(&CONFIG.replace("jobs.>", ">")).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "retention": "workqueue"})).await;
    js.consumer("S", json!({"durable_name": "w", "ack_policy": "explicit"})).await;
    publish(&mut js, "S", &[]).await;
    let job = js.fetch_wait("S", "w", 1).await.remove(0);
    assert_eq!(stamp_of(&job), own());
    js.ack(&job).await;
    js.until("STREAM.INFO.S", "the job is finished", |info| info["state"]["messages"] == 0).await;
}

#[tokio::test]
async fn messages_that_wait_for_a_new_leader_keep_their_stamps() {
    let config = |_| format!("{CONFIG}{}", testkit::jetstream_cluster::ACCOUNTS);
    let cluster = JetStreamCluster::start_with(&Target::myelin(), 3, config).await;
    let stream = json!({"name": "S", "subjects": ["jobs.>", "other.>"], "num_replicas": 3});
    cluster.api(0, "STREAM.CREATE.S", &stream).await;
    cluster.await_replicas(0, "S").await;
    let (mut js, mut expected) = (JetStream::connect(&cluster[0]).await, Vec::new());
    let is_moved = std::cell::Cell::new(false);
    let moves = async {
        for to in [1, 2, 0] {
            cluster.move_leader("S", to).await;
        }
        is_moved.set(true);
    };
    let publishes = async {
        while !is_moved.get() {
            for (subject, stamp) in [("jobs.a", own()), ("other.a", Value::Null)] {
                publish(&mut js, subject, &[]).await;
                expected.push(stamp);
            }
        }
    };
    tokio::join!(moves, publishes);
    assert_eq!(stored(&mut js, "S", expected.len() as u64).await, expected);
}
