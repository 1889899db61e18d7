//! QoS 1 and 2 on one connection.

use std::collections::HashSet;

use super::client::{Connect, DUP, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, publish};
use super::{api, await_state, config, server};
use crate::target;

#[tokio::test]
async fn a_message_arrives_with_the_lower_of_both_levels() {
    let server = server("", "").await;
    let mut subscriber = Connect::persistent("s").to(&server).await;
    for connect in [Connect::clean("clean"), Connect::persistent("persistent")] {
        let mut publisher = connect.to(&server).await;
        for granted in [0, 1, 2, 1] {
            // nats-server does not move a subscription between QoS 1 and 2.
            if !target().is_myelin() {
                subscriber.unsubscribe("a").await;
            }
            subscriber.subscribe("a", granted).await;
            for level in 0..3 {
                publisher.publish(level << 1, "a", "x").await;
                subscriber.consume(level.min(granted) << 1, "a", "x").await;
            }
        }
    }
    subscriber.expect_silence().await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    await_state(&server, "$MQTT_qos2in", "messages", 0).await;
}

#[tokio::test]
async fn a_burst_is_acknowledged_and_delivered_in_order_with_distinct_identifiers() {
    const COUNT: u16 = 2500;
    let server = server("", "").await;
    let (mut publisher, mut subscriber) =
        (Connect::clean("p").to(&server).await, Connect::clean("s").to(&server).await);
    subscriber.subscribe("a", 1).await;
    publisher
        .send((1..=COUNT).flat_map(|id| publish(QOS_1, id, "a", id.to_string())).collect::<Vec<_>>())
        .await;
    for id in 1..=COUNT {
        publisher.expect_ack(PUBACK, id).await;
    }
    let mut ids = HashSet::new();
    for number in 1..=COUNT {
        let id = subscriber.expect(QOS_1, "a", &number.to_string()).await;
        assert!(ids.insert(id), "{id}");
        subscriber.ack(PUBACK, id).await;
    }
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
}

#[tokio::test]
async fn a_repeated_qos_2_publish_is_delivered_once() {
    let server = server("", "").await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 1).await;
    for connect in [Connect::clean("clean"), Connect::persistent("persistent")] {
        let mut publisher = connect.to(&server).await;
        for payload in ["first", "second"] {
            publisher
                .send([publish(QOS_2, 5, "a", payload), publish(QOS_2 | DUP, 5, "a", "again")].concat())
                .await;
            publisher.expect_ack(PUBREC, 5).await;
            publisher.expect_ack(PUBREC, 5).await;
            publisher.send([PUBREL, 2, 0, 5].repeat(2)).await;
            publisher.expect_ack(PUBCOMP, 5).await;
            publisher.expect_ack(PUBCOMP, 5).await;
            subscriber.consume(QOS_1, "a", payload).await;
        }
    }
    await_state(&server, "$MQTT_msgs", "last_seq", 4).await;
}

#[tokio::test]
async fn an_unacknowledged_message_is_repeated_after_ack_wait() {
    let server = server("ack_wait: 200ms", "").await;
    let mut publisher = Connect::clean("p").to(&server).await;
    for flags in [QOS_1, QOS_2] {
        let mut subscriber = Connect::clean("").to(&server).await;
        subscriber.subscribe("a", 2).await;
        publisher.publish(flags, "a", "x").await;
        let id = subscriber.expect(flags, "a", "x").await;
        assert_eq!(subscriber.expect(flags | DUP, "a", "x").await, id);
    }
}

#[tokio::test]
async fn a_release_is_repeated_until_it_is_completed() {
    let server = server("ack_wait: 100ms", "").await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 2).await;
    Connect::clean("p").to(&server).await.publish(QOS_2, "a", "x").await;
    let id = subscriber.expect(QOS_2, "a", "x").await;
    subscriber.ack(PUBREC, id).await;
    // PUBLISH may have been repeated meanwhile.
    while subscriber.next().await.unwrap().0 != PUBREL {}
    for _ in 0..3 {
        subscriber.expect_ack(PUBREL, id).await;
    }
}

#[tokio::test]
async fn the_window_limits_messages_in_flight_and_a_downgrade_frees_it() {
    let server = server("max_ack_pending: 2", "").await;
    let (mut publisher, mut subscriber) =
        (Connect::clean("p").to(&server).await, Connect::clean("s").to(&server).await);
    for _ in 0..3 {
        subscriber.subscribe("a", 2).await;
        for payload in ["1", "2", "3"] {
            publisher.publish(QOS_1, "a", payload).await;
        }
        let first = subscriber.expect(QOS_1, "a", "1").await;
        subscriber.expect(QOS_1, "a", "2").await;
        subscriber.expect_silence().await;
        subscriber.ack(PUBACK, first).await;
        subscriber.expect(QOS_1, "a", "3").await;
        subscriber.subscribe("a", 0).await;
        await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
    }
}

#[tokio::test]
async fn unanswered_qos_2_messages_of_an_ended_subscription_do_not_stall_the_session() {
    let server = server("max_ack_pending: 1", "").await;
    let mut publisher = Connect::clean("p").to(&server).await;
    let mut subscriber = Connect::persistent("s").to(&server).await;
    let mut ids = HashSet::new();
    for _ in 0..3 {
        subscriber.subscribe("a", 2).await;
        publisher.publish(QOS_2, "a", "x").await;
        assert!(ids.insert(subscriber.expect(QOS_2, "a", "x").await));
        subscriber.subscribe("a", 0).await;
    }
    for id in ids {
        subscriber.ack(PUBREC, id).await;
        subscriber.expect_ack(PUBREL, id).await;
    }
}

#[tokio::test]
async fn a_slow_subscriber_pauses_its_consumer_and_stays_connected() {
    // nats-server would close the subscriber.
    let limit = if target().is_myelin() { "max_pending: 4MB" } else { "" };
    let server = server("ack_wait: 1h", &format!("write_deadline: 1h\n{limit}")).await;
    let (mut publisher, mut subscriber) =
        (Connect::clean("p").to(&server).await, Connect::clean("s").to(&server).await);
    subscriber.subscribe("a", 1).await;
    for number in 0..200 {
        publisher.send(publish(QOS_1, 1 + u16::from(number), "a", vec![number; 100_000])).await;
    }
    for id in 1..=200 {
        publisher.expect_ack(PUBACK, id).await;
    }
    for number in 0..200 {
        let received = subscriber.receive().await;
        assert!(received.payload == vec![number; 100_000], "{number}");
        subscriber.ack(PUBACK, received.id).await;
    }
}

#[tokio::test]
async fn the_options_shape_consumers_and_follow_a_reload() {
    let mut server = server("downgrade_qos2_subscribe: true", "").await;
    let options = "downgrade_qos2_subscribe: true, ack_wait: 7s, max_ack_pending: 40000
        consumer_memory_storage: true, consumer_inactive_threshold: \"9m\"";
    let mut client = Connect::persistent("c").to(&server).await;
    server.reload(&config(options, "")).await.unwrap();
    // A second consumer would need more packet identifiers than there are.
    assert_eq!(client.subscribe_all(&[("a", 2), ("+", 1), ("c", 0)]).await, [1, 0x80, 0]);
    let list = api(&server, "CONSUMER.LIST.$MQTT_msgs", "").await;
    assert_eq!(list["total"], 1);
    let consumer = &list["consumers"][0]["config"];
    assert_eq!(consumer["filter_subject"], "$MQTT.msgs.a");
    assert_eq!(
        (&consumer["ack_wait"], &consumer["max_ack_pending"]),
        (&7_000_000_000u64.into(), &40000.into())
    );
    assert_eq!(
        (&consumer["mem_storage"], &consumer["inactive_threshold"]),
        (&true.into(), &540_000_000_000u64.into())
    );
}

#[tokio::test]
async fn a_message_that_jetstream_refuses_is_not_acknowledged() {
    let server = server("", "").await;
    let mut client = Connect::clean("c").to(&server).await;
    let mut stream = api(&server, "STREAM.INFO.$MQTT_msgs", "").await["config"].take();
    stream["max_msg_size"] = 100.into();
    assert_eq!(api(&server, "STREAM.UPDATE.$MQTT_msgs", &stream.to_string()).await.get("error"), None);
    client.send(publish(QOS_1, 1, "a", [0; 101])).await;
    client.expect_closed().await;
    server.await_log("message size exceeds maximum allowed").await;
}

#[tokio::test]
async fn a_subscription_fails_at_the_limit_of_consumers() {
    let account =
        "accounts { A { jetstream { max_consumers: 1 }, users: [{user: a, password: a}] } }, no_auth_user: a";
    let server = server("", account).await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.subscribe_all(&[("a", 1), ("+", 1)]).await, [1, 0x80]);
    client.publish(0, "b", "").await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.publish(0, "b", "").await;
}
