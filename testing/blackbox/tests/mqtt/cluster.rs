//! MQTT in a JetStream cluster.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Target, eventually};

use super::client::{Connect, DUP, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RETAIN, publish};
use super::{await_state, block};
use crate::target;

const STREAMS: [&str; 4] = ["$MQTT_sess", "$MQTT_msgs", "$MQTT_rmsgs", "$MQTT_qos2in"];

/// Three servers whose MQTT streams exist and have three replicas.
pub(super) async fn start(target: &Target) -> JetStreamCluster {
    start_with(target, "").await
}

/// The same with further options in the `mqtt` block.
pub(super) async fn start_with(target: &Target, options: &str) -> JetStreamCluster {
    // nats-server would count the two configured routes.
    let replicas = if target.is_myelin() { "" } else { "stream_replicas: 3" };
    let config = format!("{CONFIG}{ACCOUNTS}{}", block(&format!("{replicas}\n{options}")));
    let cluster = JetStreamCluster::start_with(target, 3, |_| config.clone()).await;
    Connect::clean("first").eventually_to(&cluster[0]).await.disconnect().await;
    for stream in STREAMS {
        assert_eq!(cluster.await_replicas(0, stream).await.len(), 3);
    }
    cluster
}

/// Makes one server lead every MQTT stream.
pub(super) async fn lead_all(cluster: &JetStreamCluster, leader: usize) {
    for stream in STREAMS {
        cluster.move_leader(stream, leader).await;
    }
}

fn myelin() -> Target {
    Target::myelin()
}

#[tokio::test]
async fn a_session_moves_between_servers() {
    let cluster = start(&target()).await;
    let mut first =
        Connect { will: Some((0, "a", "will")), ..Connect::persistent("c") }.eventually_to(&cluster[0]).await;
    first.subscribe("a", 2).await;
    let mut second = Connect::persistent("c").eventually_to(&cluster[1]).await;
    assert!(second.session_present);
    first.expect_closed().await;
    let mut publisher = Connect::persistent("p").eventually_to(&cluster[2]).await;
    publisher.publish(QOS_2, "a", "x").await;
    second.consume(QOS_2, "a", "x").await;
    publisher.publish(QOS_1 | RETAIN, "b", "retained").await;
    eventually("the retained message is known", async || {
        second.subscribe("b", 0).await;
        second.send([0xc0, 0]).await;
        second.next().await.filter(|(first, _)| *first == 0x31)
    })
    .await;
}

/// nats-server forgets the identifier of an outgoing message with its server, so this runs only against Myelin.
#[tokio::test]
async fn every_stage_of_qos_2_survives_the_loss_of_the_server() {
    assert_qos_2_resumes(start(&myelin()).await).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_every_stage_of_qos_2_moves_between_releases_during_an_upgrade() {
    let Some(previous) = Target::last_release() else { return };
    // From a new server to old ones, and then from an old server to new ones.
    for upgraded in [0..1, 1..3] {
        let mut cluster = start(&previous).await;
        cluster.upgrade(upgraded, &myelin()).await;
        assert_qos_2_resumes(cluster).await;
    }
}

/// Kills the first server during each stage of QoS 2, and completes the exchanges on the others.
async fn assert_qos_2_resumes(mut cluster: JetStreamCluster) {
    lead_all(&cluster, 0).await;
    let mut client = Connect::persistent("c").eventually_to(&cluster[0]).await;
    let mut publisher = Connect::persistent("p").eventually_to(&cluster[0]).await;
    let mut bystander = Connect::clean("b").eventually_to(&cluster[1]).await;
    client.subscribe("a", 2).await;
    publisher.publish(QOS_2, "a", "released").await;
    let released = client.expect(QOS_2, "a", "released").await;
    client.ack(PUBREC, released).await;
    client.expect_ack(PUBREL, released).await;
    publisher.publish(QOS_2, "a", "published").await;
    let published = client.expect(QOS_2, "a", "published").await;
    publisher.send(publish(QOS_2, 9, "a", "unreleased")).await;
    publisher.expect_ack(PUBREC, 9).await;
    cluster[0].kill().await;

    // A client of another server waits for the election and stays connected.
    bystander.send(publish(QOS_1, 1, "other", "")).await;
    bystander.expect_ack(PUBACK, 1).await;
    let mut client = Connect::persistent("c").eventually_to(&cluster[1]).await;
    client.expect_ack(PUBREL, released).await;
    client.ack(PUBCOMP, released).await;
    assert_eq!(client.expect(QOS_2 | DUP, "a", "published").await, published);
    client.ack(PUBREC, published).await;
    client.expect_ack(PUBREL, published).await;
    client.ack(PUBCOMP, published).await;
    let mut publisher = Connect::persistent("p").eventually_to(&cluster[2]).await;
    publisher.send(publish(QOS_2 | DUP, 9, "a", "unreleased")).await;
    publisher.expect_ack(PUBREC, 9).await;
    publisher.ack(PUBREL, 9).await;
    publisher.expect_ack(PUBCOMP, 9).await;
    client.consume(QOS_2, "a", "unreleased").await;
    await_drained(&cluster, 1).await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_leader_change_neither_disconnects_a_publisher_nor_duplicates_qos_2() {
    let cluster = start(&myelin()).await;
    let mut subscriber = Connect::clean("s").eventually_to(&cluster[1]).await;
    subscriber.subscribe("a", 1).await;
    let mut publisher = Connect::persistent("p").eventually_to(&cluster[0]).await;
    let (is_moving, mut count) = (Cell::new(true), 0);
    let moves = async {
        for leader in [1, 2] {
            lead_all(&cluster, leader).await;
        }
        is_moving.set(false);
    };
    let publishes = async {
        while is_moving.get() {
            publisher.publish(QOS_2, "a", "").await;
            count += 1;
        }
    };
    tokio::join!(moves, publishes);
    await_state(&cluster[0], "$MQTT_msgs", "last_seq", count).await;
    await_state(&cluster[0], "$MQTT_qos2in", "messages", 0).await;
    subscriber.expect(QOS_1, "a", "").await;
}

#[tokio::test]
async fn a_server_that_missed_a_takeover_cannot_change_the_session() {
    let cluster = start(&myelin()).await;
    lead_all(&cluster, 1).await;
    let mut old = Connect::persistent("c").eventually_to(&cluster[0]).await;
    cluster.isolate(0);
    let mut new = Connect::persistent("c").eventually_to(&cluster[1]).await;
    cluster.heal();
    cluster.await_healthy().await;
    old.send(b"\x82\x06\x00\x01\x00\x01a\x00").await;
    old.expect_closed().await;
    new.subscribe("b", 0).await;
    new.publish(0, "a", "").await;
}

#[tokio::test]
async fn a_server_that_missed_a_takeover_drops_the_will() {
    let cluster = start(&myelin()).await;
    lead_all(&cluster, 1).await;
    let device = |id| Connect { will: Some((RETAIN, id, "offline")), ..Connect::clean(id) };
    let mut old = Vec::new();
    for id in ["moves", "visits", "fails"] {
        old.push(device(id).eventually_to(&cluster[0]).await);
    }
    cluster.isolate(0);
    let mut new = device("moves").eventually_to(&cluster[1]).await;
    new.publish(QOS_1 | RETAIN, "moves", "online").await;
    let mut visit = device("visits").eventually_to(&cluster[1]).await;
    visit.publish(QOS_1 | RETAIN, "visits", "asleep").await;
    visit.disconnect().await;
    cluster.heal();
    cluster.await_healthy().await;
    drop(old);
    cluster[0].await_json("/connz", "they have ended", |connz| connz["num_connections"] == 0).await;
    await_state(&cluster[1], "$MQTT_rmsgs", "messages", 3).await;
    for (topic, state) in [("moves", "online"), ("visits", "asleep"), ("fails", "offline")] {
        new.subscribe(topic, 0).await;
        new.expect(RETAIN, topic, state).await;
    }
}

#[tokio::test]
async fn a_full_store_admits_the_clients_that_need_no_new_record() {
    let accounts = "accounts { A { jetstream { max_file: 200KB }, users: [{user: a, password: a}] }
        $SYS { users: [{user: sys, password: sys}] } }, no_auth_user: a\n";
    let config = format!("{CONFIG}{accounts}{}", block("stream_replicas: 1"));
    let cluster = JetStreamCluster::start_with(&myelin(), 3, |_| config.clone()).await;
    let mut collector = Connect::persistent("collector").eventually_to(&cluster[0]).await;
    collector.subscribe("meter", 1).await;
    collector.disconnect().await;
    let (mut stored, mut size, mut meter) = (0, 16_384, Connect::clean("").to(&cluster[0]).await);
    // The last messages leave no room for a session's record.
    while size > 0 {
        meter.send(publish(QOS_1, 1, "meter", vec![stored; size])).await;
        if meter.next().await.is_some() {
            stored += 1;
        } else {
            (size, meter) = (size / 16, Connect::clean("").to(&cluster[0]).await);
        }
    }
    recovers("a new persistent session is refused", async || {
        let code = Connect::persistent(&format!("new {}", testkit::unique())).code(&cluster[1]).await;
        if code == Some(3) { Ok(()) } else { Err(format!("return code {code:?}")) }
    })
    .await;
    let mut lamp = Connect::clean("lamp").to(&cluster[0]).await;
    lamp.subscribe("switch", 0).await;
    Connect::clean("").to(&cluster[0]).await.publish(0, "switch", "on").await;
    lamp.expect(0, "switch", "on").await;
    // A connection that is refused takes nothing over. Room for it may have appeared meanwhile.
    if Connect::persistent("lamp").code(&cluster[1]).await == Some(3) {
        lamp.expect_silence().await;
    }
    let _moved = Connect::clean("lamp").to(&cluster[1]).await;
    lamp.expect_closed().await;

    let mut collector = Connect::persistent("collector").to(&cluster[2]).await;
    assert!(collector.session_present);
    // A message that was not acknowledged may be stored too.
    let mut missing = BTreeSet::from_iter(0..stored);
    while !missing.is_empty() {
        let message = collector.receive().await;
        missing.remove(&message.payload[0]);
        collector.ack(PUBACK, message.id).await;
    }
    Connect::persistent("new").eventually_to(&cluster[1]).await;
}

/// Waits until every QoS 1 and 2 message is acknowledged.
pub(super) async fn await_drained(cluster: &JetStreamCluster, via: usize) {
    recovers("the MQTT streams are empty", async || {
        for stream in ["$MQTT_qos2in", "$MQTT_msgs"] {
            let info = cluster.try_api(via, &format!("STREAM.INFO.{stream}"), &serde_json::json!({})).await?;
            if info["state"]["messages"] != 0 {
                return Err(info.to_string());
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_connected_subscriber_gets_a_new_consumer_when_its_stream_loses_its_disk() {
    let config = format!("{CONFIG}{ACCOUNTS}{}", block("stream_replicas: 1"));
    let mut cluster = JetStreamCluster::start_with(&myelin(), 3, |_| config.clone()).await;
    Connect::clean("first").eventually_to(&cluster[0]).await.disconnect().await;
    let host = cluster.stream_leader(0, "$MQTT_msgs").await;
    let other = (host + 1) % 3;
    let mut subscriber = Connect::clean("c").eventually_to(&cluster[other]).await;
    subscriber.subscribe("a", 1).await;
    cluster[host].kill().await;
    std::fs::remove_dir_all(cluster.store_dir(host)).unwrap();
    cluster[host].restart().await;
    recovers("the streams of the lost disk are rescued", async || {
        let health = cluster[host].get("/healthz?details=true").await;
        for path in health.body.split(' ').filter_map(|word| word.strip_prefix("$JS.API.STREAM.RESCUE.")) {
            cluster.try_api(other, &format!("STREAM.RESCUE.{path}"), &Value::Null).await?;
        }
        if health.status == 200 { Ok(()) } else { Err(health.body) }
    })
    .await;
    recovers("the consumer exists again", async || {
        let info = cluster.try_api(other, "STREAM.INFO.$MQTT_msgs", &Value::Null).await?;
        if info["state"]["consumer_count"] == 1 { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    Connect::clean("p").eventually_to(&cluster[other]).await.publish(QOS_1, "a", "x").await;
    subscriber.consume(QOS_1, "a", "x").await;
}

#[tokio::test]
async fn a_message_that_a_stream_republishes_arrives_with_qos_0() {
    let cluster = start(&myelin()).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    let republish = json!({"src": "in", "dest": "out"});
    js.stream(json!({"name": "IN", "subjects": ["in"], "num_replicas": 3, "republish": republish})).await;
    let mut subscribers = Vec::new();
    for server in 0..3 {
        let mut subscriber = Connect::clean(["a", "b", "c"][server]).eventually_to(&cluster[server]).await;
        subscriber.subscribe("out", 1).await;
        subscribers.push(subscriber);
    }
    let mut device = Connect::clean("device").eventually_to(&cluster[0]).await;
    eventually("both other servers have announced the subject", async || {
        let routes = cluster[0].get_json("/routez?subs=1").await;
        (routes.to_string().matches("\"out\"").count() == 2).then_some(())
    })
    .await;
    // The stored copy is the only delivery.
    device.publish(QOS_1, "out", "stored").await;
    for subscriber in &mut subscribers {
        subscriber.consume(QOS_1, "out", "stored").await;
    }
    cluster.move_leader("IN", 0).await;
    device.publish(QOS_1, "in", "by the stream").await;
    for subscriber in &mut subscribers {
        subscriber.expect(0, "out", "by the stream").await;
    }
}
