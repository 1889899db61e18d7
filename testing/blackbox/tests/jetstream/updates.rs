//! Stream updates take effect before they are answered.

use serde_json::json;
use testkit::jetstream::{JetStream, server};

use crate::target;

const MAX_AGE_NANOS: u64 = 100_000_000;

#[tokio::test]
async fn a_lower_max_age_expires_messages_before_the_answer() {
    let server = server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    js.stream(json!({"name": "TIMER", "max_age": 2 * MAX_AGE_NANOS})).await;
    for subject in ["S", "S", "TIMER"] {
        js.publish(subject, "x").await;
    }
    js.until("STREAM.INFO.TIMER", "an empty stream", |info| info["state"]["messages"] == 0).await;
    let updated = js.ok("STREAM.UPDATE.S", json!({"name": "S", "max_age": MAX_AGE_NANOS})).await;
    assert_eq!(updated["state"]["messages"], 0, "{updated}");
}

#[tokio::test]
async fn interest_retention_removes_unacknowledged_deliveries_before_the_answer() {
    let server = server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "none", "mem_storage": true})).await;
    for _ in 0..3 {
        js.publish("S", "x").await;
    }
    js.fetch_wait("S", "c", 2).await;
    let updated = js.ok("STREAM.UPDATE.S", json!({"name": "S", "retention": "interest"})).await;
    assert_eq!(updated["state"]["messages"], 1, "{updated}");
}

#[tokio::test]
async fn updates_that_the_catalogue_has_lost_are_restored_from_the_stream() {
    if !target().is_myelin() {
        // nats-server keeps one copy of the configuration.
        return;
    }
    let mut server = server(&target()).await;
    let store = server.dir().join("js/jetstream");
    let config =
        |subject: &str, max_msgs: u64| json!({"name": "S", "subjects": [subject], "max_msgs": max_msgs});
    JetStream::connect(&server).await.stream(config("old", 1)).await;
    server.stop().await;
    let old_catalogue = std::fs::read(store.join("catalogue")).unwrap();
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    js.ok("STREAM.UPDATE.S", config("old", 5)).await;
    js.ok("STREAM.UPDATE.S", config("new", 5)).await;
    for _ in 0..3 {
        js.publish("new", "x").await;
    }
    server.stop().await;
    std::fs::write(store.join("catalogue"), old_catalogue).unwrap();
    std::fs::remove_dir_all(store.join("log")).unwrap();
    server.restart().await;

    let mut js = JetStream::connect(&server).await;
    // A create is compared with the catalogue's configuration.
    let kept = js.ok("STREAM.CREATE.S", config("new", 5)).await;
    assert_eq!(kept["state"]["messages"], 3, "{kept}");
    let updated = js.ok("STREAM.UPDATE.S", config("new", 2)).await;
    assert_eq!((&updated["config"]["max_msgs"], &updated["state"]["messages"]), (&json!(2), &json!(2)));
    assert_eq!(js.publish("new", "x").await, 4);
}
