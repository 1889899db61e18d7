//! The options and identifiers of subscriptions.

use super::client::{Connect, RECEIVE_MAX, publish, short};
use crate::mqtt::client::{self as old, PUBACK, QOS_1, RETAIN};
use crate::mqtt::{await_state, config, myelin};

const NO_LOCAL: u8 = 0x04;
const AS_PUBLISHED: u8 = 0x08;
const IF_NEW: u8 = 0x10;
const NEVER: u8 = 0x20;

#[tokio::test]
async fn no_local_leaves_out_the_sessions_own_messages_also_after_a_reconnect() {
    let server = myelin("", "").await;
    let mut other = Connect::new("other").to(&server).await;
    let mut client = Connect::lasting("c", 3600).to(&server).await;
    client.subscribe("a/#", NO_LOCAL | 1).await;
    for _ in 0..2 {
        for qos in [0, QOS_1] {
            client.publish(qos, "a", &[], "own").await;
            other.publish(qos, "a", &[], "foreign").await;
            client.consume(qos, "a", &[], "foreign").await;
        }
        await_state(&server, "$MQTT_msgs", "messages", 0).await;
        client.disconnect(0, &[]).await;
        client = Connect::lasting("c", 3600).to(&server).await;
    }
    client.subscribe("a/#", 1).await;
    client.send(publish(0, 0, "a", &[], "own")).await;
    client.expect(0, "a", &[], "own").await;
}

#[tokio::test]
async fn retain_as_published_keeps_the_flag_of_either_version() {
    let server = myelin("", "").await;
    let (mut keeps, mut clears) = (Connect::new("k").to(&server).await, Connect::new("c").to(&server).await);
    keeps.subscribe("a", AS_PUBLISHED | 1).await;
    clears.subscribe("a", 1).await;
    let mut publisher = old::Connect::clean("p").to(&server).await;
    for flags in [0, RETAIN, QOS_1, QOS_1 | RETAIN] {
        publisher.publish(flags, "a", "x").await;
        keeps.consume(flags, "a", &[], "x").await;
        clears.consume(flags & !RETAIN, "a", &[], "x").await;
    }
}

#[tokio::test]
async fn retain_handling_decides_when_retained_messages_are_sent() {
    let server = myelin("", "").await;
    let mut client = Connect::new("").to(&server).await;
    client.publish(RETAIN, "a", &[], "x").await;
    for (filter, handling, is_sent) in
        [("a", IF_NEW, true), ("a", IF_NEW, false), ("a", 0, true), ("+", NEVER, false)]
    {
        client.subscribe(filter, handling).await;
        if is_sent {
            client.expect(RETAIN, "a", &[], "x").await;
        }
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn every_delivery_has_the_identifier_of_its_subscription() {
    let server = myelin("", "").await;
    let mut publisher = Connect::new("p").to(&server).await;
    publisher.publish(RETAIN, "a", &[], "retained").await;
    let (mut client, highest) =
        (Connect::lasting("c", 3600).to(&server).await, [0x0b, 0xff, 0xff, 0xff, 0x7f]);
    client.subscribe_all(&highest, &[("a/#", 1)]).await;
    client.expect(RETAIN, "a", &highest, "retained").await;
    client.disconnect(0, &[]).await;
    publisher.publish(QOS_1, "a/b", &[], "stored").await;
    let mut client = Connect::lasting("c", 3600).to(&server).await;
    client.consume(QOS_1, "a/b", &highest, "stored").await;
    for identifier in [&highest[..], &[0x0b, 1], &[]] {
        client.subscribe_all(identifier, &[("a/#", NEVER | 1)]).await;
        publisher.publish(0, "a", &[], "live").await;
        client.expect(0, "a", identifier, "live").await;
    }
}

#[tokio::test]
async fn a_message_that_follows_a_disconnect_is_not_marked_as_a_duplicate() {
    let server = myelin("", "").await;
    let mut publisher = Connect::new("p").to(&server).await;
    let mut client = Connect::lasting("c", 3600).to(&server).await;
    // Removing many subscriptions keeps the server busy with the old connection.
    let filters: Vec<_> = (0..5000).map(|number| format!("other/{number}")).collect();
    client.subscribe_all(&[], &Vec::from_iter(filters.iter().map(|filter| (filter.as_str(), 0)))).await;
    client.subscribe("a", 1).await;
    client.disconnect(0, &[]).await;
    publisher.publish(QOS_1, "a", &[], "stored").await;
    Connect::lasting("c", 3600).to(&server).await.consume(QOS_1, "a", &[], "stored").await;
}

#[tokio::test]
async fn no_local_keeps_the_messages_of_the_same_client_id_in_another_account() {
    let accounts = "accounts {
        A { jetstream: on, users: [{user: a, password: p}], exports: [{stream: t}] }
        B { jetstream: on, users: [{user: b, password: p}], imports: [{stream: {account: A, subject: t}}] } }";
    let server = myelin("", accounts).await;
    let mut exporter = Connect::new("c").user("a").to(&server).await;
    let mut importer = Connect::new("c").user("b").to(&server).await;
    exporter.subscribe("t", NO_LOCAL).await;
    importer.subscribe("t", NO_LOCAL).await;
    exporter.publish(0, "t", &[], "imported").await;
    importer.expect(0, "t", &[], "imported").await;
}

#[tokio::test]
async fn messages_that_wait_for_the_receive_maximum_end_with_their_subscription() {
    let users = |rules: &str| format!("authorization {{ users: [{{user: u, password: p, {rules}}}] }}");
    for is_forbidden in [false, true] {
        let mut server = myelin("", &users("")).await;
        let connect = Connect::new("").user("u");
        let mut device = connect.clone().with(short(RECEIVE_MAX, 1)).to(&server).await;
        assert_eq!(device.subscribe_all(&[], &[("a", 1), ("b", 1)]).await, [1, 1]);
        let mut publisher = connect.to(&server).await;
        for topic in ["b", "a", "a", "b"] {
            publisher.publish(QOS_1, topic, &[], "x").await;
        }
        let id = device.expect(QOS_1, "b", &[], "x").await;
        if is_forbidden {
            server.reload(&config("", &users("permissions { subscribe { deny: a } }"))).await.unwrap();
        } else {
            assert_eq!(device.unsubscribe("a").await, 0);
        }
        device.ack(PUBACK, id).await;
        device.consume(QOS_1, "b", &[], "x").await;
    }
}
