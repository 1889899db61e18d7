//! The answer to a stream update shows the stream without the messages that the update removes.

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
