//! Message traces across gateways and leafnodes.

use std::collections::BTreeMap;

use serde_json::Value;
use testkit::jetstream::headers;

use super::{accounts, await_interest, chain, hub_and_edge, login};
use crate::cluster::pairs;

/// The type, connection kind and name of each event.
fn events(document: &Value) -> String {
    let line =
        |event: &Value| format!("{} {} {}", event["type"], event["kind"], event["name"]).replace('"', "");
    document["events"].as_array().unwrap().iter().map(line).collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn each_server_between_two_leafnodes_sends_its_part() {
    for [near, far] in pairs() {
        let network = chain([&far, &near, &far, &near], &accounts("", "")).await;
        let (from, to) = (&network["from"][0], &network["to"][0]);
        let (mut sender, mut receiver) = (login(from, "a").await, login(to, "a").await);
        sender.subscribe("traces", "1").await;
        receiver.subscribe("foo", "1").await;
        await_interest(to, "a", &mut sender).await;
        await_interest(from, "a", &mut receiver).await;
        for (is_only, delivered) in [("true", 0), ("false", 1)] {
            let block = headers(&[("Nats-Trace-Dest", "traces"), ("Nats-Trace-Only", is_only)]);
            sender.publish_with_headers("foo", &block, "hello").await;
            let mut parts = BTreeMap::new();
            for frame in sender.take(4).await {
                let document: Value = serde_json::from_slice(frame.payload()).unwrap();
                let hop = document["request"]["header"]["Nats-Trace-Hop"][0].as_str().unwrap_or_default();
                parts.insert(hop.to_owned(), events(&document));
            }
            let expected = [
                ("", "in 0 a, eg 4 east-0"),
                ("1", "in 4 from-0, eg 2 west-0"),
                ("1.1", "in 2 east-0, eg 4 to-0"),
                ("1.1.1", "in 4 west-0, eg 0 a"),
            ];
            assert_eq!(parts, expected.map(|(hop, events)| (hop.to_owned(), events.to_owned())).into());
            assert_eq!(receiver.drain().await.len(), delivered);
        }
    }
}

#[tokio::test]
async fn a_leafnode_cannot_have_a_trace_sent_where_it_may_not_publish() {
    for pair in pairs() {
        let restricted =
            "{user: a, password: a, permissions: {publish: {deny: secret}}}, {user: c, password: c}";
        let top = accounts("", "").replace("{user: a, password: a}", restricted);
        let network = hub_and_edge(&pair, &top, &accounts("", "")).await;
        let mut observer = login(&network["hub"][0], "c").await;
        observer.send("SUB secret 1\r\nSUB foo 2\r\n").await;
        await_interest(&network["edge"][0], "a", &mut observer).await;
        let mut sender = login(&network["edge"][0], "a").await;
        sender.publish_with_headers("foo", &headers(&[("Nats-Trace-Dest", "secret")]), "").await;
        network["hub"][0].await_log("\"secret\"").await;
        observer.expect_silence().await;
    }
}
