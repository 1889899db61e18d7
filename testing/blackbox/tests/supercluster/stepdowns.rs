//! A planned leader change loses no publish, whatever its origin. None of these senders retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::recovers;
use testkit::{Client, Network, Site};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::{await_info, await_settled, create, myelin, request, try_request};
use crate::mqtt::client::{Connect, Mqtt, QOS_1};

/// Most senders get no ack, and would otherwise overload the stream. A leader change takes many times as long.
const PACE: Duration = Duration::from_millis(5);

/// `OUT` reaches the stream of `APP` through a service import.
const ACCOUNTS: &str = r#"accounts {
    APP { jetstream: enabled, exports: [{service: "s.service"}],
          users: [{user: app, password: app},
                  {user: edge, password: edge, permissions: {publish: ["s.listed"], subscribe: ["_INBOX.>"]}}] }
    OUT { imports: [{service: {account: APP, subject: "s.service"}, to: "orders"}],
          users: [{user: out, password: out}] }
    SYS { users: [{user: sys, password: sys}] } }
    system_account: SYS
    jetstream { store_dir: "%DIR%/js" }"#;

enum Sender {
    Nats(Client, &'static str),
    Mqtt(Mqtt),
    /// Publishes to a stream that republishes.
    Republish(JetStream),
}

impl Sender {
    async fn send(&mut self, body: &str) {
        match self {
            Self::Nats(client, subject) => {
                client.publish(subject, body).await;
                client.flush().await;
            }
            Self::Mqtt(device) => device.publish(QOS_1, "s/mqtt", body).await,
            Self::Republish(js) => _ = js.publish("in", body).await,
        }
    }
}

async fn start() -> Network {
    let mqtt = "mqtt { listen: \"127.0.0.1:%MQTT_PORT%\", js_api_timeout: 20s }";
    let edge = "authorization { user: app, password: app }";
    Network::start(vec![
        Site::new("hub", [&myelin(); 3]).top(ACCOUNTS).top(mqtt).gateway("").hub(""),
        Site::new("far", [&myelin()]).top(ACCOUNTS).gateway(""),
        Site::new("open", [&myelin()]).top(edge).leaf_of("hub", "app:app@", ""),
        Site::new("listed", [&myelin()]).top(edge).leaf_of("hub", "edge:edge@", ""),
    ])
    .await
}

/// Each origin with the subject under which the stream stores its messages. The leader starts on `hub-0`.
async fn origins(network: &Network) -> Vec<(&'static str, Sender)> {
    let hub = &network["hub"];
    let nats = async |server, user, subject| Sender::Nats(Client::user(server, user, user).await, subject);
    vec![
        ("s.client", nats(&hub[0], "app", "s.client").await),
        ("s.route", nats(&hub[2], "app", "s.route").await),
        ("s.gateway", nats(&network["far"][0], "app", "s.gateway").await),
        ("s.leafnode", nats(&network["open"][0], "app", "s.leafnode").await),
        ("s.listed", nats(&network["listed"][0], "app", "s.listed").await),
        ("s.service", nats(&hub[2], "out", "orders").await),
        ("s.mqtt", Sender::Mqtt(Connect::user("app", "app").eventually_to(&hub[0]).await)),
        ("s.republish", Sender::Republish(JetStream::user(&hub[0], "app", "app").await)),
    ]
}

async fn move_leader(network: &Network, to: usize) {
    let (server, name) = (&network["hub"][0], format!("hub-{to}"));
    if await_settled(server, "S", "hub").await["cluster"]["leader"] != name {
        request(server, "app", "$JS.API.STREAM.LEADER.STEPDOWN.S", json!({"placement": {"preferred": name}}))
            .await;
        await_info(server, "S", "the leader has moved", |info| info["cluster"]["leader"] == name).await;
    }
}

/// The body of the last message with this subject, in base64.
async fn last(network: &Network, subject: &str) -> Result<Value, String> {
    let body = json!({"last_by_subj": subject});
    Ok(try_request(&network["hub"][0], "app", "$JS.API.STREAM.MSG.GET.S", &body).await?["message"]["data"]
        .take())
}

#[tokio::test]
async fn every_origin_is_stored_during_stepdowns() {
    let network = start().await;
    let (hub, placement) = (&network["hub"][0], json!({"cluster": "hub"}));
    create(hub, json!({"name": "S", "subjects": ["s.*"], "num_replicas": 3, "placement": placement})).await;
    let republish = json!({"src": "in", "dest": "s.republish"});
    create(hub, json!({"name": "IN", "subjects": ["in"], "republish": republish, "placement": placement}))
        .await;
    move_leader(&network, 0).await;
    let mut origins = origins(&network).await;
    for (subject, sender) in &mut origins {
        // The stream's interest may still be on its way to this sender.
        recovers(subject, async || {
            sender.send("first").await;
            last(&network, subject).await
        })
        .await;
    }

    let is_moving = Arc::new(AtomicBool::new(true));
    let publishers = JoinSet::from_iter(origins.into_iter().map(|(subject, mut sender)| {
        let is_moving = Arc::clone(&is_moving);
        async move {
            let (mut count, mut pace) = (0, tokio::time::interval(PACE));
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while is_moving.load(Relaxed) {
                pace.tick().await;
                count += 1;
                sender.send(&count.to_string()).await;
            }
            sender.send("end").await;
            (subject, count, sender)
        }
    }));
    for leader in [1, 2, 0] {
        move_leader(&network, leader).await;
    }
    is_moving.store(false, Relaxed);
    let origins = publishers.join_all().await;
    for (subject, ..) in &origins {
        recovers(subject, async || {
            let body = last(&network, subject).await?;
            if body == STANDARD.encode("end") { Ok(()) } else { Err(body.to_string()) }
        })
        .await;
    }

    let mut js = JetStream::user(hub, "app", "app").await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "none"})).await;
    let mut stored = BTreeMap::<String, Vec<u64>>::new();
    while let batch @ [_, ..] = &js.fetch("S", "C", 1000).await[..] {
        for message in batch {
            stored.entry(message.subject.clone()).or_default().extend(message.payload.parse::<u64>());
        }
    }
    let faults = Vec::from_iter(origins.iter().filter_map(|&(subject, count, _)| {
        let is_complete = count > 0 && stored[subject].iter().copied().eq(1..=count);
        (!is_complete).then(|| format!("{subject}: {} of {count}", stored[subject].len()))
    }));
    assert!(faults.is_empty(), "lost, repeated or reordered: {faults:?}");
}
