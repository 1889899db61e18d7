//! The expiry of sessions and messages, and sessions that change their version.

use serde_json::{Value, json};
use testkit::{Server, Wire, eventually};

use super::client::{Connect, MESSAGE_EXPIRY, SESSION_EXPIRY, long, publish};
use super::{consumers, three_servers};
use crate::mqtt::client::{self as old, DUP, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RETAIN};
use crate::mqtt::{api, await_state, myelin};

const NANOS_PER_HOUR: u64 = 3_600_000_000_000;

async fn await_threshold(server: &Server, threshold: Value) {
    eventually("the consumer has the threshold", async || {
        (consumers(server).await[0]["config"]["inactive_threshold"] == threshold).then_some(())
    })
    .await;
}

/// Returns after more than a second: the stream deletes a retained message only after its expiry.
async fn outlive_one_second(server: &Server) {
    let mut client = Connect::new("clock").to(server).await;
    client.publish(QOS_1 | RETAIN, "clock", &long(MESSAGE_EXPIRY, 1), "x").await;
    eventually("the message is deleted", async || {
        let reply =
            api(server, "STREAM.MSG.GET.$MQTT_rmsgs", r#"{"last_by_subj":"$MQTT.rmsgs.clock"}"#).await;
        (reply["error"]["code"] == 404).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_session_lasts_for_its_interval_which_disconnect_may_change() {
    let server = myelin("", "").await;
    let mut client = Connect::lasting("c", 1).to(&server).await;
    client.subscribe("a", 1).await;
    await_threshold(&server, NANOS_PER_HOUR.into()).await;
    client.disconnect(0, &long(SESSION_EXPIRY, 7200)).await;
    await_threshold(&server, (2 * NANOS_PER_HOUR).into()).await;
    outlive_one_second(&server).await;
    let client = Connect::lasting("c", u32::MAX).to(&server).await;
    assert!(client.session_present);
    await_threshold(&server, Value::Null).await;
    client.disconnect(0, &long(SESSION_EXPIRY, 1)).await;
    await_threshold(&server, NANOS_PER_HOUR.into()).await;
    outlive_one_second(&server).await;
    assert!(!Connect::lasting("c", 1).to(&server).await.session_present);
    assert_eq!(consumers(&server).await.len(), 0);
}

#[tokio::test]
async fn an_interval_of_zero_resumes_a_session_once() {
    let server = myelin("", "").await;
    let mut client = Connect::lasting("c", 3600).to(&server).await;
    client.subscribe("a", 1).await;
    client.send(publish(QOS_2, 7, "a", &[], "held")).await;
    client.expect_ack(PUBREC, 7).await;
    client.disconnect(0, &[]).await;
    let mut client = Connect::lasting("c", 0).to(&server).await;
    assert!(client.session_present);
    let mut watcher = Connect::new("w").to(&server).await;
    watcher.subscribe("a", 0).await;
    client.unsubscribe("a").await;
    client.ack(PUBREL, 7).await;
    client.expect_ack(PUBCOMP, 7).await;
    watcher.expect(0, "a", &[], "held").await;
    client.disconnect(0, &[]).await;
    assert!(!Connect::lasting("c", 0).to(&server).await.session_present);
}

#[tokio::test]
async fn an_expired_session_leaves_nothing_behind() {
    let server = myelin("consumer_inactive_threshold: 2s", "").await;
    let mut client = Connect::lasting("c", 1).to(&server).await;
    client.subscribe("a", 1).await;
    client.disconnect(0, &[]).await;
    await_state(&server, "$MQTT_sess", "messages", 0).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
}

#[tokio::test]
async fn after_a_crash_a_session_lasts_as_long_as_its_consumers() {
    let mut server = myelin("", "").await;
    let mut clients = Vec::new();
    for id in ["kept", "gone"] {
        clients.push(Connect::lasting(id, 60).to(&server).await);
        clients.last_mut().unwrap().subscribe(id, 1).await;
    }
    server.kill().await;
    server.restart().await;
    let all = consumers(&server).await;
    let gone = all.iter().find(|info| info["config"]["filter_subject"] == "$MQTT.msgs.gone").unwrap();
    api(&server, &format!("CONSUMER.DELETE.$MQTT_msgs.{}", gone["name"].as_str().unwrap()), "").await;
    assert!(Connect::lasting("kept", 60).to(&server).await.session_present);
    assert!(!Connect::lasting("gone", 60).to(&server).await.session_present);
}

#[tokio::test]
async fn a_stored_message_loses_the_time_that_it_has_waited() {
    let server = myelin("", "").await;
    let mut subscriber = Connect::lasting("s", 3600).to(&server).await;
    subscriber.subscribe("a/+", 1).await;
    subscriber.disconnect(0, &[]).await;
    let mut publisher = Connect::new("p").to(&server).await;
    publisher.publish(QOS_1 | RETAIN, "a/short", &long(MESSAGE_EXPIRY, 1), "x").await;
    publisher.publish(QOS_1 | RETAIN, "a/long", &long(MESSAGE_EXPIRY, 1000), "x").await;
    outlive_one_second(&server).await;
    await_state(&server, "$MQTT_msgs", "messages", 1).await;
    let mut subscriber = Connect::lasting("s", 3600).to(&server).await;
    let queued = subscriber.receive().await;
    subscriber.subscribe("a/+", 1).await;
    for got in [queued, subscriber.receive().await] {
        let left = u32::from_be_bytes(got.properties[1..].try_into().unwrap());
        assert!(got.topic == "a/long" && (700..1000).contains(&left), "{got:?}");
    }
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn an_expired_message_is_not_delivered_although_the_stream_has_it() {
    let server = myelin("", "").await;
    let mut subscriber = old::Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 1).await;
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    for subject in ["$MQTT.msgs.a", "$MQTT.rmsgs.a"] {
        let headers = "NATS/1.0\r\nNmqtt-Pub:1\r\nNmqtt-RFlags:3\r\nNmqtt-Expires:1000\r\n\r\n";
        assert_eq!(wire.ask(subject, "ack", headers, "expired").await.unwrap()["seq"], 1);
    }
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    subscriber.subscribe("a", 1).await;
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_record_of_the_previous_release_resumes_with_either_version() {
    let server = myelin("", "").await;
    old::Connect::clean("first").to(&server).await.disconnect().await;
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    let record = include_str!("session_3_1_1.json");
    let subject = format!("$MQTT.sess.{}", crate::mqtt::short_hash("c"));
    assert_eq!(wire.ask(&subject, "ack", "", record).await.unwrap()["stream"], json!("$MQTT_sess"));
    let mut client = Connect::lasting("c", 3600).to(&server).await;
    assert!(client.session_present);
    assert_eq!(client.subscribe_all(&[0x0b, 5], &[("$share/g/b", 0)]).await, [0]);
    let mut publisher = old::Connect::clean("p").to(&server).await;
    publisher.publish(QOS_1, "a", "x").await;
    let id = client.expect(QOS_1, "a", &[], "x").await;
    client.disconnect(0, &[]).await;
    // Version 3.1.1 keeps the session for good, with its shared subscription.
    let mut client = old::Connect::persistent("c").to(&server).await;
    assert_eq!(client.expect(QOS_1 | DUP, "a", "x").await, id);
    publisher.publish(0, "b", "x").await;
    client.expect(0, "b", "x").await;
    client.unsubscribe("$share/g/b").await;
    publisher.publish(0, "b", "y").await;
    client.expect_silence().await;
    let all = consumers(&server).await;
    let own = all.iter().find(|info| info["config"]["filter_subject"] == "$MQTT.msgs.a").unwrap();
    assert!(own["config"]["inactive_threshold"].is_null());
}

#[tokio::test]
async fn a_session_that_disconnect_ends_cannot_be_resumed_on_another_server() {
    let cluster = three_servers("").await;
    for number in 0..6 {
        let connect = Connect::lasting(&format!("c{number}"), 3600).will(QOS_1, "will", &[]);
        let mut client = connect.eventually_to(&cluster[number % 3]).await;
        // The old connection deletes its session only after these writes and its will.
        client.send(Vec::from_iter((1..=50).flat_map(|id| publish(QOS_1, id, "a", &[], "x")))).await;
        client.disconnect(4, &long(SESSION_EXPIRY, 0)).await;
        assert!(!connect.to(&cluster[(number + 1) % 3]).await.session_present);
    }
}

#[tokio::test]
async fn only_a_session_that_outlives_its_connection_is_written() {
    let server = myelin("", "").await;
    let cases = [(Connect::new("a"), 0), (Connect::lasting("b", 0), 0), (Connect::lasting("c", 3600), 1)];
    let mut open = Vec::new();
    for (connect, writes) in cases {
        open.push(connect.to(&server).await);
        assert_eq!(crate::mqtt::takeovers::session_writes(&server).await, writes);
    }
    // Without a clean start, even a connection without an expiry interval continues a stored session.
    assert!(Connect::lasting("c", 0).to(&server).await.session_present);
}
