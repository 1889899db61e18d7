//! Message tracing: `Nats-Trace-Dest`, `Nats-Trace-Only` and `traceparent`.

mod cluster;
mod imports;
mod local;
mod older_peer;
mod permissions;
mod streams;

use serde_json::{Value, json};
use testkit::jetstream::headers;
use testkit::{Client, Server};

const TRACED: &[(&str, &str)] = &[("Nats-Trace-Dest", "traces")];
const TRACE_ONLY: &[(&str, &str)] = &[("Nats-Trace-Dest", "traces"), ("Nats-Trace-Only", "true")];
const TRACEPARENT: (&str, &str) = ("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");

/// A client whose user, password and connection name are all `user`.
async fn login(server: &Server, user: &str) -> Client {
    Client::ready_with(server, json!({"user": user, "pass": user, "name": user})).await
}

/// A client that is subscribed to `subject`.
async fn subscriber(server: &Server, user: &str, subject: &str) -> Client {
    let mut client = login(server, user).await;
    client.subscribe(subject, "1").await;
    client
}

async fn send(client: &mut Client, subject: &str, fields: &[(&str, &str)]) {
    client.publish_with_headers(subject, &headers(fields), "hello").await;
}

/// The next message, which must be a trace.
async fn document(client: &mut Client) -> Value {
    let message = client.message().await;
    assert_eq!(message.subject, "traces", "{message:?}");
    serde_json::from_str(&message.payload).unwrap()
}

/// One line per event: its type and all fields except the time and the connection ID.
fn events(document: &Value) -> Vec<String> {
    let line = |event: &Value| {
        assert!(event["ts"].as_str().unwrap().starts_with("20"), "{event}");
        let fields =
            event.as_object().unwrap().iter().filter(|(name, _)| !["type", "ts", "cid"].contains(&&***name));
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut fields: Vec<_> = fields.map(|(name, value)| format!("{name}={}", text(value))).collect();
        fields.sort();
        format!("{} {}", text(&event["type"]), fields.join(" "))
    };
    document["events"].as_array().unwrap().iter().map(line).collect()
}

/// Publishes a message and returns the events of its trace.
async fn trace(client: &mut Client, subject: &str, fields: &[(&str, &str)]) -> Vec<String> {
    send(client, subject, fields).await;
    events(&document(client).await)
}

/// Requires that no trace is outstanding. A server sends its traces in order, so a later one serves as a barrier.
async fn expect_no_trace(client: &mut Client) {
    let events = trace(client, "barrier", TRACE_ONLY).await;
    assert!(events[0].ends_with("subj=barrier"), "{events:?}");
}
