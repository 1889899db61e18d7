//! QoS 0, and messages between MQTT and NATS clients.

use testkit::Client;

use super::client::{Connect, QOS_1, QOS_2, RETAIN, publish};
use super::{myelin, server};
use crate::target;

#[tokio::test]
async fn topics_and_subjects_map_both_ways() {
    let server = server("", "").await;
    let (mut mqtt, mut nats) = (Connect::clean("c").to(&server).await, Client::ready(&server).await);
    let pairs =
        [("t/a", "t.a"), ("/t", "/.t"), ("t/", "t./"), ("t//a", "t./.a"), ("t.a/\u{e9}", "t//a.\u{e9}")];
    for (topic, subject) in pairs {
        nats.send(format!("SUB {subject} 1\r\nUNSUB 1 1\r\n")).await;
        nats.flush().await;
        mqtt.publish(0, topic, "from mqtt").await;
        let message = nats.message().await;
        assert_eq!((&*message.subject, &*message.payload), (subject, "from mqtt"));
        assert_eq!(message.headers, "NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n");
        mqtt.subscribe(topic, 1).await;
        nats.publish_with_headers(subject, "NATS/1.0\r\nA: b\r\n\r\n", "from nats").await;
        mqtt.expect(0, topic, "from nats").await;
    }
}

#[tokio::test]
async fn spaces_and_nats_wildcards_are_escaped_on_every_path_and_in_permissions() {
    let users = r#"authorization { users: [{user: u, password: p, permissions: {publish: {deny: "z.Front#20door"}}}] }"#;
    let server = myelin("", users).await;
    let (mut gateway, mut app) =
        (Connect::user("u", "p").to(&server).await, Connect::user("u", "p").to(&server).await);
    let mut nats = Client::user(&server, "u", "p").await;
    nats.subscribe("z.*", "1").await;
    app.subscribe("z/+", 2).await;
    gateway.publish(0, "z/Front door", "forbidden").await;
    for (topic, subject) in [("z/Hall lamp", "z.Hall#20lamp"), ("z/*", "z.#2A"), ("z/>", "z.#3E")] {
        for qos in [0, QOS_1, QOS_2] {
            gateway.publish(qos | RETAIN, topic, "on").await;
            assert_eq!(&*nats.message().await.subject, subject);
            app.consume(qos, topic, "on").await;
        }
    }
    for second_spelling in ["z.Front#20do/or", "z.#46ront#20door"] {
        nats.publish(second_spelling, "forbidden").await;
    }
    nats.publish("z.Hall#20lamp", "off").await;
    app.expect(0, "z/Hall lamp", "off").await;
    app.subscribe("z/Hall lamp", 0).await;
    app.expect(RETAIN, "z/Hall lamp", "on").await;
}

#[tokio::test]
async fn wildcards_match_the_parent_but_no_dollar_topics() {
    let server = server("", "").await;
    let mut publisher = Connect::clean("p").to(&server).await;
    for (filter, matching, other) in [
        ("a/#", &["a", "a/b", "a/b/c", "a/"][..], &["ab", "b/a"][..]),
        ("a/+", &["a/b", "a/"], &["a", "a/b/c"]),
        ("#", &["a", "/"], &["$a", "$a/b"]),
        ("+/b", &["a/b", "/b"], &["$a/b"]),
        ("$a/#", &["$a", "$a/b"], &["a"]),
        ("*/b", &["a/b", "/b"], &["$a/b"]),
        ("a/>", &["a", "a/b/c"], &["ab"]),
    ] {
        let mut subscriber = Connect::clean("").to(&server).await;
        subscriber.subscribe(filter, 0).await;
        for topic in other.iter().chain(matching) {
            publisher.publish(0, topic, "").await;
        }
        for topic in matching {
            subscriber.expect(0, topic, "").await;
        }
        subscriber.unsubscribe(filter).await;
        // nats-server keeps the subscription to the parent.
        for topic in &matching[usize::from(!target().is_myelin())..] {
            publisher.publish(0, topic, "").await;
        }
        subscriber.expect_silence().await;
    }
}

#[tokio::test]
async fn a_burst_of_all_sizes_arrives_in_order() {
    let server = server("", "").await;
    let (mut publisher, mut subscriber) =
        (Connect::clean("p").to(&server).await, Connect::clean("s").to(&server).await);
    subscriber.subscribe("a", 0).await;
    let sizes: Vec<usize> = (0..300).chain([16_380, 16_381, 70_000, 1_000_000, 1]).collect();
    publisher
        .send(sizes.iter().flat_map(|size| publish(0, 0, "a", vec![7; *size])).collect::<Vec<_>>())
        .await;
    for size in sizes {
        assert!(subscriber.receive().await.payload == vec![7; size], "{size}");
    }
}

#[tokio::test]
async fn account_mappings_and_imports_apply() {
    let accounts = "accounts {
        A { jetstream: true, users: [{user: a, password: a}], mappings { \"old.*\": \"new.{{wildcard(1)}}\" }
            exports: [{stream: \"new.*\"}, {service: work}] }
        B { jetstream: true, users: [{user: b, password: b}]
            imports: [{stream: {account: A, subject: \"new.*\"}, prefix: a}, {service: {account: A, subject: work}, to: ask}] } }";
    let server = server("", accounts).await;
    let (a, b) = (
        Connect { id: "same", ..Connect::user("a", "a") },
        Connect { id: "same", ..Connect::user("b", "b") },
    );
    let (mut a, mut b) = (a.to(&server).await, b.to(&server).await);
    let mut publisher = Connect::user("a", "a").to(&server).await;
    a.subscribe("#", 1).await;
    b.subscribe("a/#", 0).await;
    publisher.publish(QOS_1, "old/x", "mapped").await;
    a.consume(QOS_1, "new/x", "mapped").await;
    b.expect(0, "a/new/x", "mapped").await;
    b.publish(QOS_1, "ask", "imported").await;
    a.consume(QOS_1, "work", "imported").await;
}

#[tokio::test]
async fn a_message_through_a_service_import_waits_for_an_offline_session() {
    let accounts = "accounts {
        A { jetstream: true, users: [{user: a, password: a}], exports: [{service: work}] }
        B { jetstream: true, users: [{user: b, password: b}], imports: [{service: {account: A, subject: work}}] } }";
    let server = myelin("", accounts).await;
    let worker = || Connect { id: "worker", is_persistent: true, ..Connect::user("a", "a") };
    let mut first = worker().to(&server).await;
    first.subscribe("work", 1).await;
    first.disconnect().await;
    let mut publisher = Connect::user("b", "b").to(&server).await;
    publisher.publish(QOS_1, "work", "queued").await;
    worker().eventually_to(&server).await.consume(QOS_1, "work", "queued").await;
}

#[tokio::test]
async fn a_subject_that_is_no_valid_topic_is_not_delivered() {
    let server = server("", "").await;
    let (mut mqtt, mut nats) = (Connect::clean("c").to(&server).await, Client::ready(&server).await);
    mqtt.subscribe("a/+", 0).await;
    nats.publish("a.#", "invalid").await;
    nats.publish("a.b", "valid").await;
    if !target().is_myelin() {
        mqtt.expect(0, "a/#", "invalid").await;
    }
    mqtt.expect(0, "a/b", "valid").await;
}

#[tokio::test]
async fn sparkplug_births_are_certified_and_deaths_get_a_timestamp() {
    const BIRTH: &str = "spBv1.0/plant/NBIRTH/node";
    const CERTIFICATE: &str = "$sparkplug/certificates/spBv1.0/plant/NBIRTH/node";
    let server = server("", "").await;
    let (mut node, mut host) =
        (Connect::clean("node").to(&server).await, Connect::clean("host").to(&server).await);
    host.subscribe("$sparkplug/#", 0).await;
    node.publish(0, BIRTH, "born").await;
    host.expect(RETAIN, CERTIFICATE, "born").await;
    node.publish(RETAIN, BIRTH, "invalid").await;
    host.subscribe("spBv1.0/#", 0).await;
    host.subscribe(CERTIFICATE, 0).await;
    host.expect(RETAIN, CERTIFICATE, "born").await;

    let before = testkit::jwt::now() * 1000;
    node.publish(0, "spBv1.0/plant/NDEATH/node", b"\x08\x01\x18\x05").await;
    let payload = host.receive().await.payload;
    let digits = payload.strip_prefix(b"\x08").unwrap().strip_suffix(b"\x18\x05").unwrap();
    let time = digits.iter().rev().fold(0, |time, digit| time << 7 | u64::from(digit & 0x7f));
    assert!((before..(testkit::jwt::now() + 1) * 1000).contains(&time), "{time}");
}
