//! Staged streams and `STREAM.IMPORT`.

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream, is_status};

use super::{assert_has, await_messages, durable, fetched, info, myelin, sequences};

const CREATED: &str = "2020-01-02T03:04:05.000000006Z";

fn staged(mut config: Value) -> Value {
    config["metadata"] = json!({"_myelin.staged": CREATED});
    config
}

fn append(after: u64, sequences: &[u64]) -> Value {
    let messages = sequences.iter().map(|seq| json!({"seq": seq, "subject": "A", "time": CREATED}));
    json!({"append": {"after": after, "messages": Vec::from_iter(messages)}})
}

fn consumer(name: &str, position: u64) -> Value {
    json!({"consumer": {"config": durable(name), "created": CREATED, "stream_seq": position, "consumer_seq": 1}})
}

async fn refusal(js: &mut JetStream, path: &str, body: &Value) -> String {
    js.api(path, body).await["error"]["description"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn a_staged_stream_is_inert_and_survives_a_crash() {
    let mut server = jetstream::server(&myelin()).await;
    let mut js = JetStream::connect(&server).await;
    let mut config = json!({"name": "A", "retention": "interest", "max_msgs": 1, "max_age": 1_000_000_000_u64,
        "republish": {"src": "A", "dest": "out"}});
    js.stream(staged(config.clone())).await;
    js.client.subscribe("out", "out").await;
    js.ok("STREAM.IMPORT.A", append(0, &[2, 3, 5, 6, 8])).await;
    js.ok("STREAM.IMPORT.A", json!({"adjust": {"first_seq": 3, "last_seq": 9, "remove": [[6, 7]]}})).await;
    for change in [consumer("GONE", 0), json!({"remove_consumer": "GONE"}), consumer("C", 3)] {
        js.ok("STREAM.IMPORT.A", change).await;
    }
    assert!(is_status(&js.request("A", "", "x").await), "no responders");
    assert!(fetched(&mut js, "A", "C").await.is_empty());
    let create = json!({"stream_name": "A", "config": durable("D")});
    for (path, body) in [
        ("STREAM.PURGE.A", Value::Null),
        ("STREAM.MSG.DELETE.A", json!({"seq": 3})),
        ("CONSUMER.CREATE.A.D", create),
    ] {
        assert_has(&refusal(&mut js, path, &body).await, "it is staged");
    }

    server.kill().await;
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!(sequences(&mut js, "A").await, [3, 5, 8]);
    (config["max_msgs"], config["max_age"], config["republish"]) = (2.into(), 0.into(), Value::Null);
    assert_eq!(js.ok("STREAM.UPDATE.A", config.clone()).await["created"], CREATED);
    assert_eq!(fetched(&mut js, "A", "C").await, [5, 8]);
    assert_eq!(js.publish("A", "x").await, 10);
    assert_has(&refusal(&mut js, "STREAM.IMPORT.A", &append(10, &[11])).await, "only a staged stream");
    assert_has(&refusal(&mut js, "STREAM.UPDATE.A", &staged(config.clone())).await, "can not stage");
    config["max_age"] = 1_000_000_000_u64.into();
    js.ok("STREAM.UPDATE.A", config).await;
    await_messages(&mut js, "A", 0).await;
}

#[tokio::test]
async fn invalid_lists_of_unfinished_messages_are_refused() {
    let server = jetstream::server(&myelin()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(staged(json!({"name": "A"}))).await;
    let many = Value::from_iter((1..=50_001).map(|sequence| (sequence.to_string(), 1)));
    for (pending, policy, text) in [
        (json!({"4": 1}), "explicit", "outside 1 to 3"),
        (json!({"2": 1}), "all", "ack policy"),
        (many, "explicit", "more than 50000"),
    ] {
        let mut import = consumer("C", 3);
        (import["consumer"]["pending"], import["consumer"]["config"]["ack_policy"]) =
            (pending, policy.into());
        assert_has(&refusal(&mut js, "STREAM.IMPORT.A", &import).await, text);
    }
}

#[tokio::test]
async fn invalid_imports_change_nothing() {
    let server = jetstream::server(&myelin()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(staged(json!({"name": "A", "max_bytes": 50}))).await;
    js.ok("STREAM.IMPORT.A", append(0, &[1])).await;
    let one = |message: Value| json!({"append": {"after": 1, "messages": [message]}});
    let part =
        |offset: u64, total: u64| json!({"part": {"id": 1, "offset": offset, "total": total, "text": "{}"}});
    for (import, text) in [
        (append(0, &[2]), "wrong last sequence: 1"),
        (append(1, &[2, 3, 4]), "124 bytes exceed twice the stream's max_bytes of 50"),
        (append(1, &[3, 3]), "message sequence 3 is out of order"),
        (append(1, &[2, u64::MAX]), "too high"),
        (one(json!({"seq": 2, "subject": "a b"})), "invalid subject"),
        (one(json!({"seq": 2, "subject": "a", "hdrs": "eHh4".repeat(22_000)})), "too large"),
        (json!({"adjust": {"last_seq": u64::MAX}}), "is above"),
        (json!({"adjust": {"first_seq": 3}}), "0 to 2 is not a range up to 1"),
        (json!({"adjust": {"remove": [[1, 0]]}}), "1 to 0 is not a range"),
        (consumer("a.b", 0), "invalid name or position"),
        (consumer("C", u64::MAX), "invalid name or position"),
        (part(2, 4), "out of order"),
        (part(0, 1 << 30), "raise max_payload"),
        (part(0, 2), "invalid JSON"),
        (json!({"other": {}}), "invalid JSON"),
    ] {
        assert_has(&refusal(&mut js, "STREAM.IMPORT.A", &import).await, text);
    }
    let state = &info(&mut js, "A").await["state"];
    assert_eq!([&state["messages"], &state["last_seq"], &state["consumer_count"]], [1, 1, 0]);
}
