//! The properties of messages, between MQTT clients of both versions and NATS clients.

use serde_json::json;
use testkit::Client;
use testkit::jetstream::JetStream;

use super::client::{CONTENT_TYPE, CORRELATION, Connect, RESPONSE_TOPIC, text, user};
use super::three_servers;
use crate::cluster::settle;
use crate::mqtt::client::{self as old, QOS_1, QOS_2, RETAIN};
use crate::mqtt::{await_state, myelin};

#[tokio::test]
async fn properties_cross_a_cluster_unchanged_on_every_path() {
    let cluster = three_servers("").await;
    let properties = [
        user("z", "1"),
        vec![1, 1],
        text(CONTENT_TYPE, "text/plain"),
        user("a b", "no header"),
        text(RESPONSE_TOPIC, "back/here"),
        text(CORRELATION, [0, 255, 13, 10]),
        user("z", ""),
    ]
    .concat();
    let mut version_3 = old::Connect::clean("old").eventually_to(&cluster[1]).await;
    let mut subscriber = Connect::new("s").eventually_to(&cluster[1]).await;
    version_3.subscribe("a", 0).await;
    subscriber.subscribe("a", 2).await;
    // A delivery with QoS 0 needs the interest on the publishers' server, which SUBACK does not wait for.
    settle(&mut Client::ready(&cluster[0]).await, &mut Client::ready(&cluster[1]).await).await;
    // The second publisher stores its QoS 2 message until PUBREL, under an identifier that is no token.
    for connect in [Connect::new("p"), Connect::lasting("p.* >", 60)] {
        let mut publisher = connect.eventually_to(&cluster[0]).await;
        for qos in [QOS_2, QOS_1, 0] {
            publisher.publish(qos | RETAIN, "a", &properties, "x").await;
            subscriber.consume(qos, "a", &properties, "x").await;
            version_3.expect(0, "a", "x").await;
        }
    }
    subscriber.subscribe("a", 2).await;
    subscriber.expect(RETAIN, "a", &properties, "x").await;
}

#[tokio::test]
async fn user_properties_and_headers_convert_both_ways() {
    let server = myelin("", "").await;
    let (mut nats, mut mqtt) = (Client::ready(&server).await, Connect::new("").to(&server).await);
    nats.subscribe("up", "1").await;
    nats.flush().await;
    mqtt.subscribe("down", 1).await;
    mqtt.publish(0, "up", &user("site", "berlin"), "x").await;
    assert!(nats.message().await.headers.ends_with("\r\nsite:berlin\r\n\r\n"));
    mqtt.publish(0, "up", &[], "x").await;
    assert_eq!(nats.message().await.headers, "NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n");
    // The forged properties hold a topic alias.
    nats.publish_with_headers("down", "NATS/1.0\r\nA: 1\r\nNmqtt-Props: IwAB\r\nA: 2\r\n\r\n", "y").await;
    mqtt.expect(0, "down", &[user("A", "1"), user("A", "2")].concat(), "y").await;
}

#[tokio::test]
async fn version_3_keeps_its_header_and_retain_only_adds_one() {
    let server = myelin("", "").await;
    let (mut nats, mut mqtt) = (Client::ready(&server).await, old::Connect::clean("c").to(&server).await);
    nats.subscribe("up", "1").await;
    nats.flush().await;
    mqtt.publish(0, "up", "x").await;
    assert_eq!(nats.message().await.headers, "NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n");
    mqtt.publish(RETAIN, "up", "x").await;
    assert_eq!(nats.message().await.headers, "NATS/1.0\r\nNmqtt-Pub:0\r\nNmqtt-Retain:1\r\n\r\n");
}

/// Mosquitto's clients treat such a packet as malformed.
#[tokio::test]
async fn no_property_with_a_control_character_reaches_a_subscriber() {
    let server = myelin("", "").await;
    let (mut nats, mut mqtt) = (Client::ready(&server).await, Connect::new("").to(&server).await);
    mqtt.subscribe("a", 1).await;
    for properties in [
        user("a", "b\r\nNats-Rollup: all"),
        user("\u{85}", "b"),
        user("a", "\u{ffff}"),
        text(CONTENT_TYPE, "a\tb"),
        text(RESPONSE_TOPIC, "a\x7f"),
    ] {
        mqtt.publish(0, "a", &properties, "x").await;
        assert_eq!(mqtt.refusal(QOS_1, "a", &properties, "x").await, 0x83);
        assert_eq!(Connect::new("w").will(0, "a", &properties).refusal(&server).await, Some(0x83));
    }
    nats.publish_with_headers("a", "NATS/1.0\r\nA: b\tc\r\nB: é\r\n\r\n", "header").await;
    mqtt.expect(0, "a", &user("B", "é"), "header").await;
    // A user property whose value is a line feed.
    nats.publish_with_headers("a", "NATS/1.0\r\nNmqtt-Props: JgABYQABCg==\r\n\r\n", "forged").await;
    mqtt.expect(0, "a", &[], "forged").await;
}

#[tokio::test]
async fn a_user_property_cannot_instruct_a_stream() {
    let server = myelin("", "").await;
    let mut jetstream = JetStream::connect(&server).await;
    jetstream.stream(json!({"name": "S", "subjects": ["s"], "allow_rollup_hdrs": true})).await;
    let mut client = Connect::new("").to(&server).await;
    for properties in [
        user("Nats-Msg-Id", "same"),
        user("Nats-Msg-Id", "same"),
        user("Nats-Rollup", "all"),
        user(" Nats-Rollup", "all"),
        user("Nats-Expected-Stream", "other"),
    ] {
        client.publish(QOS_1 | RETAIN, "s", &properties, "x").await;
    }
    await_state(&server, "S", "messages", 5).await;
    await_state(&server, "$MQTT_rmsgs", "last_seq", 5).await;
}
