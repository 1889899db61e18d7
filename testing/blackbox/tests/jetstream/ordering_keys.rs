//! Ordering by subject tokens or by a header. nats-server has no such option.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Builder, Message, Server, Target};

use super::snapshot;

async fn with_stream() -> (Server, JetStream) {
    let server = Builder::new(&Target::myelin()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s.>"]})).await;
    (server, js)
}

/// Creates or updates the consumer `c`, and returns the answer.
async fn configure(js: &mut JetStream, mut config: Value) -> Value {
    config["durable_name"] = json!("c");
    config["ack_policy"] = config.get("ack_policy").cloned().unwrap_or_else(|| json!("explicit"));
    config["ack_wait"] = json!(3_600_000_000_000_i64);
    js.api("CONSUMER.DURABLE.CREATE.S.c", &json!({"stream_name": "S", "config": config})).await
}

fn by_metadata(key: &str) -> Value {
    json!({"metadata": {"myelin.dev/ordering-key": key}})
}

fn payloads(messages: &[Message]) -> Vec<&str> {
    messages.iter().map(|message| message.payload.as_str()).collect()
}

async fn keys(js: &mut JetStream) -> Value {
    js.ok("CONSUMER.INFO.S.c", Value::Null).await["subjects_ack_pending"].take()
}

#[tokio::test]
async fn subjects_that_share_a_token_are_delivered_in_order() {
    let (_server, mut js) = with_stream().await;
    let config = configure(&mut js, by_metadata("tokens:2")).await["config"].take();
    assert_eq!(config["metadata"]["_myelin.ordering_key"], "tokens:2", "{config}");
    assert_eq!(config["max_ack_pending_per_subject"], 1);
    for subject in ["s.42.created", "s.42.paid", "s.7.created", "s.42.sent"] {
        js.publish(subject, subject).await;
    }
    assert_eq!(keys(&mut js).await["parallelism"], 4);
    let first = js.fetch("S", "c", 10).await;
    assert_eq!(payloads(&first), ["s.42.created", "s.7.created"]);
    assert_eq!(keys(&mut js).await["parallelism"], 2);
    js.ack(&first[0]).await;
    assert_eq!(payloads(&js.fetch("S", "c", 10).await), ["s.42.paid"]);
}

#[tokio::test]
async fn held_back_messages_still_wait_after_a_restore() {
    let (_server, mut js) = with_stream().await;
    configure(&mut js, by_metadata("tokens:2")).await;
    for subject in ["s.42.created", "s.42.paid", "s.42.sent", "s.7.created"] {
        js.publish(subject, subject).await;
    }
    let first = js.fetch("S", "c", 10).await;
    js.ack(&first[1]).await;
    let copy = snapshot::take(&mut js, "S", json!({})).await;
    js.ok("STREAM.DELETE.S", Value::Null).await;
    assert!(snapshot::put(&mut js, "S", &copy, 1024).await["error"].is_null());
    assert_eq!(keys(&mut js).await["held_back"], 2);
    assert!(js.fetch("S", "c", 10).await.is_empty());
    js.ack(&first[0]).await;
    assert_eq!(payloads(&js.fetch("S", "c", 10).await), ["s.42.paid"]);
}

#[tokio::test]
async fn header_keys_survive_a_restart_a_deletion_and_a_purge() {
    let (mut server, mut js) = with_stream().await;
    configure(&mut js, json!({"ordering_key": "header:Id"})).await;
    for sequence in 1..=600 {
        let id = if sequence < 600 { "busy" } else { "other" };
        js.publish_with(&format!("s.{sequence}"), &[("Id", id)], &sequence.to_string()).await;
    }
    let first = js.fetch_wait("S", "c", 2).await;
    assert_eq!(payloads(&first), ["1", "600"]);
    js.ack(&first[1]).await;
    server.kill().await;
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert!(js.fetch("S", "c", 10).await.is_empty());
    let busiest = json!([{"held_back": 598, "first_seq": 2}]);
    let expected = json!({"subjects": 1, "held_back": 598, "parallelism": 1, "busiest": busiest});
    assert_eq!(keys(&mut js).await, expected);
    js.ok("STREAM.MSG.DELETE.S", json!({"seq": 1})).await;
    js.ack(&first[0]).await;
    let second = js.fetch("S", "c", 10).await;
    assert_eq!(payloads(&second), ["2"]);
    js.ok("STREAM.PURGE.S", json!({"seq": 500})).await;
    assert!(js.fetch("S", "c", 10).await.is_empty());
    js.ack(&second[0]).await;
    assert_eq!(payloads(&js.fetch("S", "c", 10).await), ["500"]);
}

#[tokio::test]
async fn an_update_can_neither_change_nor_drop_the_key() {
    let (_server, mut js) = with_stream().await;
    configure(&mut js, json!({"ordering_key": "tokens:2"})).await;
    assert_eq!(configure(&mut js, json!({})).await["config"]["ordering_key"], "tokens:2");
    for config in [by_metadata(""), by_metadata("subject")] {
        let error = configure(&mut js, config).await["error"].take();
        assert_eq!(error["err_code"], 20_006);
        assert!(error["description"].as_str().unwrap().contains("from \"tokens:2\""), "{error}");
    }
    // A typed client sends back the metadata that it has read, without the fields that it does not know.
    let metadata = configure(&mut js, by_metadata("tokens:2")).await["config"]["metadata"].take();
    let updated = configure(&mut js, json!({"metadata": metadata, "max_deliver": 3})).await;
    assert_eq!(updated["config"]["ordering_key"], "tokens:2", "{updated}");
}

#[tokio::test]
async fn invalid_and_conflicting_options_are_refused() {
    let (_server, mut js) = with_stream().await;
    let limit = "myelin.dev/max-ack-pending-per-subject";
    let cases = [
        (by_metadata("token:2"), 20_006, "\"token:2\" must be subject, tokens:"),
        (json!({"ordering_key": "subject", "ack_policy": "all"}), 20_006, "requires explicit ack policy"),
        (
            json!({"ordering_key": "subject", "metadata": by_metadata("tokens:1")["metadata"]}),
            20_006,
            "differs",
        ),
        (json!({"metadata": {limit: "two"}}), 20_004, "is not a number"),
        (json!({"max_ack_pending_per_subject": 3, "metadata": {limit: "02"}}), 20_004, "differs"),
        (json!({"metadata": {"myelin.dev/dead-letter-subject": "s.dead"}}), 20_002, "cycle"),
    ];
    for (config, code, text) in cases {
        let error = configure(&mut js, config).await["error"].take();
        assert!(
            error["err_code"] == code && error["description"].as_str().unwrap().contains(text),
            "{error}"
        );
    }
    let metadata = json!({limit: "02", "myelin.dev/dead-letter-subject": "dead"});
    let config = configure(&mut js, json!({"metadata": metadata})).await["config"].take();
    assert_eq!(
        [&config["max_ack_pending_per_subject"], &config["dead_letter_subject"]],
        [&json!(2), &json!("dead")]
    );
}
