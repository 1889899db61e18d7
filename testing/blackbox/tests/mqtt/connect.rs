//! CONNECT, malformed input and the end of a connection.

use testkit::Signal;

use super::client::{Connect, Mqtt, QOS_1, QOS_2, RETAIN, field, packet, publish};
use super::{await_state, myelin, server};
use crate::target;

/// Client identifiers that are no token of a subject.
const ODD_IDS: [&str; 5] = ["a.b", "a b", "*", "a>", "a\r\nPUB"];

/// A CONNECT with this protocol name, level and flags, and the client identifier `c`.
fn raw_connect(name: &str, level: u8, flags: u8, rest: &[u8]) -> Vec<u8> {
    packet(0x10, &[&field(name)[..], &[level, flags, 0, 0], &field("c"), rest].concat())
}

#[tokio::test]
async fn a_refused_connect_gets_its_return_code() {
    let server = server("reject_qos2_publish: true", "").await;
    let version_5 = packet(0x10, &[&field("MQTT")[..], &[5, 2, 0, 0, 0], &field("c")].concat());
    let mut cases = vec![
        (raw_connect("MQTT", 9, 2, b""), 1),
        (Connect::persistent("").encode(), 2),
        (Connect::clean("a\0").encode(), 2),
        (Connect { will: Some((QOS_2, "will", "")), ..Connect::default() }.encode(), 0x10),
    ];
    if target().is_myelin() {
        cases.push((Connect::clean(&"x".repeat(1025)).encode(), 2));
        cases.push((Connect::user("a\0", "password").encode(), 4));
    } else {
        cases.extend([(version_5, 1), (Connect::user("", "password").encode(), 4)]);
        cases.extend(ODD_IDS.map(|id| (Connect::clean(id).encode(), 2)));
    }
    for (bytes, code) in cases {
        let mut client = Mqtt::dial(server.mqtt_addr()).await;
        client.send(&bytes).await;
        assert_eq!(client.next().await, Some((0x20, vec![0, code])), "{bytes:?}");
        client.expect_closed().await;
    }
    let mut client = Connect::clean("").to(&server).await;
    client.send(publish(QOS_2, 1, "a", "")).await;
    client.expect_closed().await;
}

#[tokio::test]
async fn any_client_identifier_has_a_session_of_its_own() {
    let server = myelin("", "").await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 0).await;
    for id in ODD_IDS {
        let mut client = Connect::persistent(id).to(&server).await;
        assert!(!client.session_present);
        client.publish(QOS_2, "a", id).await;
        subscriber.expect(0, "a", id).await;
        client.disconnect().await;
        assert!(Connect::persistent(id).to(&server).await.session_present);
    }
}

#[tokio::test]
async fn an_empty_user_name_counts_as_none() {
    assert_eq!(Connect::user("", "").code(&myelin("", "").await).await, Some(0));
    let server = myelin("", "authorization { users: [{user: u, password: p}] }").await;
    for password in ["", "p"] {
        assert_eq!(Connect::user("", password).code(&server).await, Some(5));
    }
}

/// Sends CONNECT for a persistent session, and returns the flags of CONNACK.
async fn connect_as(server: &testkit::Server, name: &str, level: u8) -> (Mqtt, u8) {
    let mut client = Mqtt::dial(server.mqtt_addr()).await;
    client.send(raw_connect(name, level, 0, b"")).await;
    let (first, body) = client.next().await.unwrap();
    assert_eq!((first, body[1]), (0x20, 0));
    (client, body[0])
}

#[tokio::test]
async fn version_3_1_resumes_its_session_without_a_flag() {
    let server = myelin("", "").await;
    let (mut client, _) = connect_as(&server, "MQIsdp", 3).await;
    client.subscribe("a", 1).await;
    client.disconnect().await;
    Connect::clean("p").to(&server).await.publish(QOS_1, "a", "queued").await;
    let (mut client, flags) = connect_as(&server, "MQIsdp", 3).await;
    assert_eq!(flags, 0);
    client.consume(QOS_1, "a", "queued").await;
}

#[tokio::test]
async fn a_bridge_gets_retained_flags_and_not_its_own_messages() {
    for (name, level) in [("MQTT", 0x84), ("MQIsdp", 0x83)] {
        let server = myelin("", "").await;
        let (mut bridge, _) = connect_as(&server, name, level).await;
        bridge.subscribe("site/#", 1).await;
        bridge.disconnect().await;
        let (mut bridge, _) = connect_as(&server, name, level).await;
        bridge.publish(0, "site/up", "own").await;
        bridge.publish(QOS_1, "site/up", "own").await;
        Connect::clean("p").to(&server).await.publish(QOS_1 | RETAIN, "site/down", "other").await;
        bridge.consume(QOS_1 | RETAIN, "site/down", "other").await;
    }
}

#[tokio::test]
async fn a_malformed_start_closes_the_connection() {
    let server = server("", "").await;
    for (bytes, logged) in [
        (b"GET / HTTP/1.1\r\n\r\n".to_vec(), "the websocket port"),
        (publish(0, 0, "a", ""), "the first packet must be CONNECT"),
        (raw_connect("HTTP", 4, 2, b""), "invalid protocol: HTTP, 4"),
        (raw_connect("MQTT", 4, 3, b""), "invalid connect flags: `3`"),
        (raw_connect("MQTT", 4, 0x22, b""), "invalid connect flags: `34`"),
        (raw_connect("MQTT", 4, 0x42, &field("password")), "invalid connect flags: `66`"),
        (raw_connect("MQTT", 4, 0x82, b"\x00\x09x"), "extends beyond the remaining length"),
        (
            Connect { will: Some((0, "a\tb", "")), ..Connect::default() }.encode(),
            "invalid will topic \"a\\tb\"",
        ),
        // Only the header of 256 MiB.
        (b"\x10\xff\xff\xff\x7f".to_vec(), "packet of 268435455 bytes exceeds the limit of 102400"),
    ] {
        let mut client = Mqtt::dial(server.mqtt_addr()).await;
        client.send(bytes).await;
        client.expect_closed().await;
        if target().is_myelin() {
            server.await_log(logged).await;
        }
    }
}

#[tokio::test]
async fn a_malformed_packet_closes_only_its_connection() {
    let server = server("", "max_payload: 1000").await;
    let mut other = Connect::clean("other").to(&server).await;
    other.subscribe("#", 0).await;
    let mut cases = vec![
        (Connect::clean("again").encode(), "unexpected packet of type 1"),
        (packet(0xf0, b""), "invalid header"),
        (packet(0xc0, b"x"), "invalid remaining length"),
        (packet(0x60, b"\x00\x01"), "invalid header"),
        (packet(0x40, b"\x00\x00"), "packet identifier is 0"),
        (packet(0x82, b"\x00\x01"), "empty subscription"),
        (packet(0x82, b"\x00\x01\x00\x01a\x03"), "invalid qos: `3`"),
        (packet(0x30, b"\x00\x01\xff"), "it is not UTF-8"),
        (publish(QOS_1 | QOS_2, 1, "a", ""), "invalid qos"),
        (publish(QOS_1, 0, "a", ""), "packet identifier is 0"),
        (publish(0, 0, "", ""), "it is empty"),
        (publish(0, 0, "a/+", ""), "misplaced wildcard"),
        (publish(0, 0, "a 1\r\nx", ""), "a line break"),
        (publish(0, 0, "a", [0; 976]), "has 1001 bytes with its header; max_payload is 1000"),
        (b"\x30\xff\xff\xff\xff\x01".to_vec(), "invalid variable byte integer"),
    ];
    if target().is_myelin() {
        cases.push((publish(0, 0, &"a".repeat(4097), ""), "max_control_line is 4096"));
        cases.push((packet(0x82, b"\x00\x01\x00\x00\x00"), "a topic filter is empty"));
    }
    for (bytes, logged) in cases {
        let mut client = Connect::clean("").to(&server).await;
        client.send(&bytes).await;
        assert_eq!(client.next().await, None, "{logged}");
        if target().is_myelin() {
            server.await_log(logged).await;
        }
    }
    other.send(publish(0, 0, "a", [b'x'; 975])).await;
    other.expect(0, "a", &"x".repeat(975)).await;
}

#[tokio::test]
async fn silence_ends_a_connection() {
    let server = server("authorization { user: u, password: p, timeout: 3 }", "").await;
    let login = Connect::user("u", "p");
    let mut patient = login.to(&server).await;
    let mut silent = Connect { keep_alive: 1, ..login }.to(&server).await;
    let mut unfinished = Mqtt::dial(server.mqtt_addr()).await;
    unfinished.send(b"\x10\x20").await;
    silent.expect_closed().await;
    while unfinished.next().await.is_some() {}
    patient.expect_silence().await;
}

#[tokio::test]
async fn the_will_is_published_unless_the_client_disconnects() {
    let server = server("", "mappings { old: will }").await;
    let mut watcher = Connect::clean("watcher").to(&server).await;
    watcher.subscribe("will", 2).await;
    let with_will = |flags, payload| Connect { will: Some((flags, "will", payload)), ..Connect::default() };
    with_will(0, "unsent").to(&server).await.disconnect().await;
    for flags in [0, QOS_1, QOS_2] {
        drop(with_will(flags, "gone").to(&server).await);
        watcher.consume(flags, "will", "gone").await;
    }
    let mut violator = with_will(RETAIN, "kept").to(&server).await;
    violator.send(packet(0xf0, b"")).await;
    watcher.expect(0, "will", "kept").await;
    drop(Connect { will: Some((0, "old", "mapped")), ..Connect::default() }.to(&server).await);
    watcher.expect(0, "will", "mapped").await;
    watcher.subscribe("will", 2).await;
    watcher.expect(RETAIN, "will", "kept").await;
}

#[tokio::test]
async fn a_shutdown_stores_the_wills_of_its_clients() {
    let mut server = server("", "").await;
    let will = Some((QOS_1 | RETAIN, "status", "offline"));
    let _client = Connect { will, ..Connect::default() }.to(&server).await;
    assert!(server.stop().await.success());
    server.restart().await;
    // nats-server stops JetStream first.
    await_state(&server, "$MQTT_rmsgs", "messages", target().is_myelin().into()).await;
}

#[tokio::test]
async fn lame_duck_mode_closes_the_listener_and_then_the_clients() {
    let mut server = server("", "lame_duck_grace_period: 1s, lame_duck_duration: 30s").await;
    let mut client = Connect::clean("c").to(&server).await;
    server.signal(Signal::USR2);
    client.expect_closed().await;
    assert!(tokio::net::TcpStream::connect(server.mqtt_addr()).await.is_err());
    assert!(server.await_exit().await.success());
}
