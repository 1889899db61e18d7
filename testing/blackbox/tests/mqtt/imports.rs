//! QoS 1 and 2 messages that cross accounts.

use serde_json::json;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster};
use testkit::{Client, Network, Site, Target};

use super::client::{Connect, PUBACK, QOS_1, QOS_2, publish};
use super::{block, myelin};

const STREAM: &str = "accounts {
    A { jetstream: true, users: [{user: a, password: p}], exports: [{stream: news}] }
    B { jetstream: true, users: [{user: b, password: p}], imports: [{stream: {account: A, subject: news}}] } }";
/// B sends to A, which passes everything on to C.
const SERVICE: &str = "accounts { $SYS { users: [{user: sys, password: sys}] }
    A { jetstream: true, users: [{user: a, password: p}], exports: [{service: work}]
        imports: [{service: {account: C, subject: log}, to: work}] }
    B { jetstream: true, users: [{user: b, password: p}], imports: [{service: {account: A, subject: work}}] }
    C { jetstream: true, users: [{user: c, password: p}], exports: [{service: log}] } }";

fn session(user: &str) -> Connect<'_> {
    Connect { id: "session", is_persistent: true, ..Connect::user(user, "p") }
}

#[tokio::test]
async fn a_stream_import_reaches_subscriptions_of_every_qos() {
    let server = myelin("", STREAM).await;
    let mut publisher = Connect::user("a", "p").to(&server).await;
    for qos in 0..=2 {
        let mut subscriber = Connect::user("b", "p").to(&server).await;
        subscriber.subscribe("news", qos).await;
        for flags in [0, QOS_1, QOS_2] {
            publisher.publish(flags, "news", "x").await;
            subscriber.expect(0, "news", "x").await;
        }
        subscriber.expect_silence().await;
    }
}

#[tokio::test]
async fn a_stream_import_reaches_a_subscription_with_qos_1_behind_a_leafnode() {
    let myelin = Target::myelin();
    let hub = format!("jetstream {{ store_dir: \"%DIR%/js\", domain: hub }}\n{}{STREAM}", block(""));
    let network = Network::start(vec![
        Site::new("hub", [&myelin]).top(&hub).hub(""),
        Site::new("edge", [&myelin]).top(&block("js_domain: hub")).leaf_of("hub", "b:p@", ""),
    ])
    .await;
    let mut subscriber = Connect::clean("s").eventually_to(&network["edge"][0]).await;
    subscriber.subscribe("news", 1).await;
    Connect::user("a", "p").to(&network["hub"][0]).await.publish(QOS_1, "news", "x").await;
    subscriber.expect(0, "news", "x").await;
}

#[tokio::test]
async fn every_exporter_of_a_chain_stores_a_message_once() {
    let server = myelin("", SERVICE).await;
    let mut publisher = session("b").to(&server).await;
    // No exporter uses MQTT yet, and a subscriber of everything is not a stream.
    let mut watcher = Client::ready_with(&server, json!({"user": "a", "pass": "p"})).await;
    watcher.subscribe(">", "1").await;
    watcher.flush().await;
    publisher.publish(QOS_1, "work", "early").await;
    for (user, topic) in [("a", "work"), ("c", "log")] {
        let mut collector = session(user).to(&server).await;
        collector.subscribe(topic, 1).await;
        collector.disconnect().await;
    }
    for flags in [QOS_1, QOS_2] {
        publisher.publish(flags, "work", "queued").await;
    }
    for (user, topic) in [("a", "work"), ("c", "log")] {
        let mut collector = session(user).to(&server).await;
        let ids =
            [collector.expect(QOS_1, topic, "queued").await, collector.expect(QOS_1, topic, "queued").await];
        assert_ne!(ids[0], ids[1]);
        collector.expect_silence().await;
    }
}

#[tokio::test]
async fn a_message_that_the_exporter_refuses_is_not_acknowledged() {
    let server = myelin("", SERVICE).await;
    let mut collector = session("a").to(&server).await;
    collector.subscribe("work", 1).await;
    collector.disconnect().await;
    let mut exporter = JetStream::user(&server, "a", "p").await;
    let mut config = exporter.ok("STREAM.INFO.$MQTT_msgs", json!({})).await["config"].take();
    (config["max_msgs"], config["discard"]) = (1.into(), "new".into());
    exporter.ok("STREAM.UPDATE.$MQTT_msgs", config).await;
    let mut publisher = Connect::user("b", "p").to(&server).await;
    publisher.publish(QOS_1, "work", "fits").await;
    publisher.publish(QOS_1, "other", "not imported").await;
    publisher.send(publish(QOS_1, 1, "work", "too many")).await;
    publisher.expect_closed().await;
    // An exporter that gives MQTT up no longer holds publishers back.
    exporter.ok("STREAM.DELETE.$MQTT_msgs", json!({})).await;
    Connect::user("b", "p").to(&server).await.publish(QOS_1, "work", "unwanted").await;
}

#[tokio::test]
async fn an_acknowledgement_waits_while_the_stream_of_the_exporter_is_down() {
    let config = format!("{CONFIG}{SERVICE}\n{}", block("stream_replicas: 3"));
    let mut cluster = JetStreamCluster::start_with(&Target::myelin(), 3, |_| config.clone()).await;
    let mut collector = session("a").eventually_to(&cluster[0]).await;
    collector.subscribe("work", 1).await;
    collector.disconnect().await;
    let mut exporter = JetStream::user(&cluster[0], "a", "p").await;
    let mut config = exporter.ok("STREAM.INFO.$MQTT_msgs", json!({})).await["config"].take();
    config["num_replicas"] = 1.into();
    exporter.ok("STREAM.UPDATE.$MQTT_msgs", config).await;
    let is_alone = |cluster: &serde_json::Value| {
        cluster["leader"].is_string() && cluster["replicas"].as_array().is_none_or(Vec::is_empty)
    };
    let info = exporter
        .until("STREAM.INFO.$MQTT_msgs", "one replica is left", |info| is_alone(&info["cluster"]))
        .await;
    let host = (0..3).find(|at| info["cluster"]["leader"] == format!("n{at}")).unwrap();
    let via = (host + 1) % 3;
    cluster[host].stop().await;
    let mut publisher = Connect::user("b", "p").eventually_to(&cluster[via]).await;
    publisher.send(publish(QOS_1, 1, "work", "kept")).await;
    let mut importer = JetStream::user(&cluster[via], "b", "p").await;
    importer
        .until("STREAM.INFO.$MQTT_msgs", "the importer has stored it", |info| {
            info["state"]["last_seq"].as_u64() > Some(0)
        })
        .await;
    cluster[host].restart().await;
    publisher.expect_ack(PUBACK, 1).await;
    session("a").eventually_to(&cluster[via]).await.expect(QOS_1, "work", "kept").await;
}
