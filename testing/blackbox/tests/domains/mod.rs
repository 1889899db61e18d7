//! Mirrors and sources across JetStream domains that a leafnode joins.

mod flapping;
mod outage;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::recovers;
use testkit::{Network, Site, Target};

/// The two sites. Each has the domain of its name.
const HUB: &str = "hub";
const EDGE: &str = "edge";

async fn start(hub: &Target, edge: &Target) -> Network {
    let site = |name: &str, target: &Target| {
        Site::new(name, [target]).top(&format!("jetstream {{ store_dir: \"%DIR%/js\", domain: {name} }}"))
    };
    Network::start(vec![site(HUB, hub).hub(""), site(EDGE, edge).leaf_of(HUB, "", "")]).await
}

async fn connect(network: &Network, site: &str) -> JetStream {
    JetStream::connect(&network[site][0]).await
}

fn origin(name: &str, domain: &str) -> Value {
    json!({"name": name, "external": {"api": format!("$JS.{domain}.API")}})
}

async fn await_info(js: &mut JetStream, stream: &str, what: &str, holds: impl Fn(&Value) -> bool) {
    recovers(&format!("{stream}: {what}"), async || {
        let info = js.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await;
        if holds(&info) {
            Ok(())
        } else {
            Err(format!("{} {} {}", info["state"], info["mirror"], info["sources"]))
        }
    })
    .await;
}

/// Waits until a stream has `count` messages of each of `subjects` subjects, numbered from 0, once and in order.
async fn assert_complete(js: &mut JetStream, stream: &str, subjects: usize, count: usize) {
    let total = subjects * count;
    await_info(js, stream, "all messages arrive", |info| {
        info["state"]["messages"].as_u64() >= Some(total as u64)
    })
    .await;
    let info = js.consumer(stream, json!({"durable_name": "check", "ack_policy": "none"})).await;
    assert_eq!(info["num_pending"], total, "{stream}");
    let mut found: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for message in js.fetch_wait(stream, "check", total).await {
        found.entry(message.subject).or_default().push(message.payload.parse().unwrap());
    }
    assert_eq!(found.len(), subjects, "{stream}");
    for (subject, numbers) in found {
        assert_eq!(numbers, Vec::from_iter(0..count), "{subject} in {stream}");
    }
    js.ok(&format!("CONSUMER.DELETE.{stream}.check"), Value::Null).await;
}
