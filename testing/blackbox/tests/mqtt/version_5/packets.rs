//! CONNACK, reason codes, topic aliases and flow control.

use testkit::certs::{self, Authority};
use testkit::websocket::{BINARY, WebSocket, frame, request};
use testkit::{Builder, Target};

use super::client::{
    ALIAS, Connect, PACKET_MAX, RECEIVE_MAX, SESSION_EXPIRY, long, publish, short, subscribe, text, user,
};
use crate::mqtt::client::{Mqtt, PUBACK, PUBREC, QOS_1, QOS_2, packet};
use crate::mqtt::{api, await_state, config, myelin};

#[tokio::test]
async fn connack_announces_the_limits() {
    let server =
        myelin("reject_qos2_publish: true, consumer_inactive_threshold: 60s", "max_payload: 5000").await;
    let limits = [short(RECEIVE_MAX, 1024), long(PACKET_MAX, 5000), short(0x22, 16), vec![0x24, 1]].concat();
    assert_eq!(Connect::new("a b.*").to(&server).await.terms, limits);
    let mut assigned = Connect::lasting("", 61).to(&server).await;
    let rest = assigned.terms.strip_prefix(&*[limits, long(SESSION_EXPIRY, 60)].concat()).unwrap();
    assert_eq!(rest[0], 0x12);
    let mut resumed = Connect::lasting(str::from_utf8(&rest[3..]).unwrap(), 60).to(&server).await;
    assert!(resumed.session_present);
    assert_eq!(assigned.disconnection().await.0, 0x8e);
    resumed.send(publish(QOS_2, 1, "a", &[], "")).await;
    assert_eq!(resumed.disconnection().await.0, 0x9b);
}

#[tokio::test]
async fn a_refused_connect_gets_its_reason_code() {
    let server = myelin("reject_qos2_publish: true", "authorization { token: p }").await;
    let valid = Connect::new("c").user("");
    for (connect, code) in [
        (Connect::new("c"), 0x87),
        (Connect::new(&"x".repeat(1025)), 0x85),
        (valid.clone().with(text(0x15, "SCRAM-SHA-1")), 0x8c),
        (valid.clone().with(text(0x16, "data")), 0x82),
        (valid.clone().with(short(RECEIVE_MAX, 0)), 0x82),
        (valid.clone().with(short(ALIAS, 1)), 0x81),
        (valid.clone().will(QOS_2, "will", &[]), 0x9b),
        (valid.clone().will(0, "a/#", &[]), 0x90),
        (valid.clone().will(0, "a", &user("a", &"x".repeat(33_000))), 0x83),
    ] {
        assert_eq!(connect.refusal(&server).await, Some(code));
    }
    valid.to(&server).await.expect_silence().await;
}

#[tokio::test]
async fn a_full_server_answers_with_a_reason_code() {
    let server = myelin("", "max_connections: 1").await;
    let _first = Connect::new("first").to(&server).await;
    assert_eq!(Connect::new("second").refusal(&server).await, Some(0x97));
}

#[tokio::test]
async fn a_bad_packet_closes_only_its_connection_and_says_why() {
    let server = myelin("", "max_payload: 1000").await;
    let mut other = Connect::new("other").to(&server).await;
    for (bytes, code, explanation) in [
        (publish(0, 0, "a", &[1, 1, 1, 1], ""), 0x82, "property 0x01 is repeated"),
        (publish(0, 0, "a", &[0x0b, 1], ""), 0x81, "property 0x0b is not allowed"),
        (packet(0x30, b"\0\x01a\x7f"), 0x81, "beyond the remaining length"),
        (publish(0, 0, "a\tb", &[], ""), 0x90, "a tab"),
        (publish(0, 0, "", &[], ""), 0x82, "it is empty"),
        (publish(0, 0, "a", &short(ALIAS, 0), ""), 0x94, "between 1 and 16"),
        (publish(0, 0, "a", &short(ALIAS, 17), ""), 0x94, "between 1 and 16"),
        (publish(0, 0, "", &short(ALIAS, 1), ""), 0x82, "was not set"),
        (b"\x30\xff\xff\xff\x7f".to_vec(), 0x95, "exceeds the limit of 1000"),
        (subscribe(&[], &[("$share/g/a", 4)]), 0x82, "No Local"),
        (subscribe(&[], &[("a", 0x40)]), 0x81, "reserved bits"),
        (subscribe(&[0x0b, 0], &[("a", 0)]), 0x82, "invalid value"),
        (packet(0xe0, &[vec![0, 5], long(SESSION_EXPIRY, 1)].concat()), 0x82, "CONNECT had none"),
        (packet(0xf0, &[]), 0x82, "type 15"),
    ] {
        let mut client = Connect::new("").to(&server).await;
        client.send(&bytes).await;
        let (got, text) = client.disconnection().await;
        assert!(got == code && text.contains(explanation), "{bytes:?}: {got:#x} {text}");
    }
    other.expect_silence().await;
}

#[tokio::test]
async fn silence_and_shutdown_are_reported() {
    let mut server = myelin("", "").await;
    assert_eq!(Connect::new("").keep_alive(1).to(&server).await.disconnection().await.0, 0x8d);
    let mut client = Connect::new("").to(&server).await;
    server.stop().await;
    assert_eq!(client.disconnection().await.0, 0x8b);
}

#[tokio::test]
async fn a_refused_message_or_filter_keeps_the_connection() {
    let users =
        "authorization { users: [{user: u, password: p, permissions: {publish: ok, subscribe: ok}}] }";
    let server = myelin("", &format!("max_payload: 50000\n{users}")).await;
    let mut client = Connect::lasting("c", 60).user("u").to(&server).await;
    let filters = [("secret", 1), ("$MQTT/#", 0), ("a+", 0), ("$share/a+/ok", 0), ("$share/g", 0), ("ok", 0)];
    assert_eq!(client.subscribe_all(&[], &filters).await, [0x87, 0x87, 0x8f, 0x8f, 0x8f, 0]);
    assert_eq!([client.unsubscribe("ok").await, client.unsubscribe("ok").await], [0, 0x11]);
    for qos in [QOS_1, QOS_2] {
        assert_eq!(client.refusal(qos, "secret", &[], "").await, 0x87);
        // Too many properties, and a message that exceeds `max_payload` only with its headers.
        assert_eq!(client.refusal(qos, "ok", &user("a b", &"x".repeat(33_000)), "").await, 0x83);
        assert_eq!(client.refusal(qos, "ok", &[], &"x".repeat(49_980)).await, 0x83);
        client.publish(qos, "ok", &[], "").await;
    }
}

#[tokio::test]
async fn a_full_stream_refuses_the_message_and_not_the_client() {
    let server = myelin("", "").await;
    let mut subscriber = Connect::new("s").to(&server).await;
    subscriber.subscribe("a", 1).await;
    let mut limited = api(&server, "STREAM.INFO.$MQTT_msgs", "").await["config"].take();
    (limited["max_msgs"], limited["discard"]) = (1.into(), "new".into());
    assert!(api(&server, "STREAM.UPDATE.$MQTT_msgs", &limited.to_string()).await["error"].is_null());
    let mut publisher = Connect::new("p").to(&server).await;
    publisher.publish(QOS_1, "a", &[], "first").await;
    assert_eq!(publisher.refusal(QOS_1, "a", &[], "second").await, 0x97);
    assert_eq!(publisher.refusal(QOS_2, "a", &[], "third").await, 0x97);
    subscriber.consume(QOS_1, "a", &[], "first").await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    publisher.publish(QOS_2, "a", &[], "fourth").await;
    subscriber.consume(QOS_1, "a", &[], "fourth").await;
}

#[tokio::test]
async fn an_alias_stands_for_its_latest_topic() {
    let server = myelin("", "").await;
    let (mut subscriber, mut publisher) =
        (Connect::new("s").to(&server).await, Connect::new("p").to(&server).await);
    subscriber.subscribe("#", 0).await;
    for (alias, sent, meant) in
        [(16, "a/b", "a/b"), (1, "c", "c"), (16, "", "a/b"), (16, "d", "d"), (16, "", "d")]
    {
        publisher.publish(0, sent, &short(ALIAS, alias), "x").await;
        subscriber.expect(0, meant, &[], "x").await;
    }
}

#[tokio::test]
async fn the_clients_limits_hold_back_and_drop_messages() {
    let server = myelin("", "").await;
    let limited = Connect::lasting("s", 60).with(short(RECEIVE_MAX, 1)).with(long(PACKET_MAX, 30));
    let (mut subscriber, mut publisher) = (limited.to(&server).await, Connect::new("p").to(&server).await);
    subscriber.subscribe("a", 2).await;
    let large = "x".repeat(30);
    for (qos, payload) in
        [(0, &*large), (QOS_1, &large), (QOS_2, &large), (QOS_1, "1"), (QOS_2, "2"), (QOS_1, "3")]
    {
        publisher.publish(qos, "a", &[], payload).await;
    }
    let id = subscriber.expect(QOS_1, "a", &[], "1").await;
    subscriber.expect_silence().await;
    subscriber.ack(PUBACK, id).await;
    // A refusal ends the exchange without PUBREL.
    let [high, low] = subscriber.expect(QOS_2, "a", &[], "2").await.to_be_bytes();
    subscriber.send(packet(PUBREC, &[high, low, 0x80])).await;
    subscriber.consume(QOS_1, "a", &[], "3").await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    let metrics = server.get("/metrics").await.body;
    let dropped = metrics.lines().find(|line| line.starts_with("myelin_mqtt_undeliverable_total"));
    assert!(dropped.is_some_and(|line| line.ends_with(" 3")), "{dropped:?}");
}

#[tokio::test]
async fn no_topic_with_a_control_character_reaches_a_client_of_version_5() {
    let server = myelin("", "").await;
    let (mut new, mut old) =
        (Connect::new("new").to(&server).await, crate::mqtt::client::Connect::clean("old").to(&server).await);
    new.subscribe("#", 1).await;
    for topic in ["a\x01", "a/\u{85}", "\u{ffff}"] {
        assert_eq!(new.refusal(QOS_1, topic, &[], "x").await, 0x90);
        assert_eq!(Connect::new("w").will(0, topic, &[]).refusal(&server).await, Some(0x90));
        old.publish(0, topic, "x").await;
        old.publish(QOS_1, topic, "x").await;
    }
    old.publish(QOS_1, "é", "last").await;
    new.consume(QOS_1, "é", &[], "last").await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
}

#[tokio::test]
async fn a_client_that_exceeds_the_receive_maximum_is_disconnected() {
    let server = myelin("", "").await;
    let mut client = Connect::new("").to(&server).await;
    client.send((1..=1024).flat_map(|id| publish(QOS_2, id, "a", &[], "")).collect::<Vec<_>>()).await;
    for id in 1..=1024 {
        client.expect_ack(PUBREC, id).await;
    }
    client.send(publish(QOS_2, 1025, "a", &[], "")).await;
    assert_eq!(client.disconnection().await.0, 0x93);
}

#[tokio::test]
async fn tls_and_websocket_carry_version_5() {
    let authority = Authority::new("ca");
    let tls = "tls { cert_file: \"%DIR%/m-cert.pem\", key_file: \"%DIR%/m-key.pem\", timeout: 10 }";
    let builder = Builder::new(&Target::myelin()).identity("m", &authority.server("m"));
    let server =
        builder.config(config(tls, "websocket { listen: \"127.0.0.1:-1\", no_tls: true }")).start().await;
    let stream = certs::connect(server.mqtt_addr(), &authority, None).await.unwrap();
    let mut secure = Connect::new("c").over(Mqtt::over(stream)).await.unwrap();
    secure.subscribe("a", 0).await;
    let upgrade = request("Sec-WebSocket-Protocol: mqtt\r\n").replacen('/', "/mqtt", 1);
    let mut socket = WebSocket::attempt(server.websocket_addr(), &upgrade).await;
    socket.send(&frame(BINARY, &Connect::new("w").encode())).await;
    assert_eq!(socket.next().await.unwrap().payload[4..], [&[11][..], &secure.terms].concat());
    socket.send(&frame(BINARY, &publish(0, 0, "a", &user("k", "v"), "framed"))).await;
    secure.expect(0, "a", &user("k", "v"), "framed").await;
}

#[tokio::test]
async fn a_user_that_a_reload_removes_gets_the_reason() {
    let users =
        |name: &str| format!("accounts {{ A {{ jetstream: on, users: [{{user: {name}, password: p}}] }} }}");
    let mut server = myelin("", &users("a")).await;
    let mut client = Connect::new("c").user("a").to(&server).await;
    server.reload(&config("", &users("b"))).await.unwrap();
    assert_eq!(client.disconnection().await.0, 0x87);
}
