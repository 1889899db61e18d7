//! Retained messages.

use std::collections::BTreeMap;

use testkit::{Client, Wire, eventually};

use super::client::{Connect, PUBACK, QOS_1, QOS_2, RETAIN, publish};
use super::{api, await_state, server};

#[tokio::test]
async fn a_new_subscription_gets_the_latest_retained_message() {
    let server = server("", "").await;
    let (mut publisher, mut early) =
        (Connect::persistent("p").to(&server).await, Connect::clean("e").to(&server).await);
    early.subscribe("a/b", 0).await;
    for (flags, payload) in [(RETAIN, "old"), (RETAIN | QOS_2, "new"), (0, "not retained")] {
        publisher.publish(flags, "a/b", payload).await;
        early.expect(0, "a/b", payload).await;
    }
    publisher.publish(RETAIN, "$hidden", "x").await;
    for (filter, qos) in [("a/b", 0), ("a/b/#", 1), ("#", 2), ("+/+", 2)] {
        let mut late = Connect::clean("").to(&server).await;
        late.subscribe(filter, qos).await;
        // nats-server matches topics that start with `$` too.
        if filter == "#" && !crate::target().is_myelin() {
            continue;
        }
        late.consume(RETAIN | qos << 1, "a/b", "new").await;
        late.expect_silence().await;
    }
    publisher.publish(RETAIN | QOS_1, "a/b", "").await;
    early.expect(0, "a/b", "").await;
    await_state(&server, "$MQTT_rmsgs", "messages", 1).await;
    early.subscribe("a/#", 0).await;
    early.expect_silence().await;
}

#[tokio::test]
async fn a_server_that_rejects_qos_2_sends_no_retained_message_with_it() {
    let mut server = server("", "").await;
    let mut publisher = Connect::clean("p").to(&server).await;
    publisher.publish(RETAIN | QOS_2, "a", "old").await;
    await_state(&server, "$MQTT_rmsgs", "messages", 1).await;
    server.stop().await;
    server.write_config(&super::config("reject_qos2_publish: true", ""));
    server.restart().await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 2).await;
    subscriber.subscribe("+", 1).await;
    subscriber.consume(RETAIN | QOS_1, "a", "old").await;
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_message_that_follows_a_retained_one_does_not_overtake_it() {
    let server = server("", "").await;
    let (mut publisher, mut nats) = (Connect::clean("p").to(&server).await, Client::ready(&server).await);
    nats.subscribe("a", "1").await;
    let messages = [publish(RETAIN, 0, "a", "1"), publish(0, 0, "a", "2"), publish(RETAIN, 0, "a", "3")];
    publisher.send([messages.concat(), vec![0xe0, 0]].concat()).await;
    for payload in ["1", "2", "3"] {
        assert_eq!(nats.message().await.payload, payload);
    }
}

#[tokio::test]
async fn a_marker_that_a_source_has_copied_is_deleted() {
    let server = server("", "").await;
    let mut client = Connect::clean("c").to(&server).await;
    let origin = r#"{"name": "ORIGIN", "subjects": ["origin.>"]}"#;
    assert_eq!(api(&server, "STREAM.CREATE.ORIGIN", origin).await.get("error"), None);
    let mut stream = api(&server, "STREAM.INFO.$MQTT_rmsgs", "").await["config"].take();
    let transform = serde_json::json!({"src": "origin.>", "dest": "$MQTT.rmsgs.>"});
    stream["sources"] = serde_json::json!([{"name": "ORIGIN", "subject_transforms": [transform]}]);
    assert_eq!(api(&server, "STREAM.UPDATE.$MQTT_rmsgs", &stream.to_string()).await.get("error"), None);
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    let origin = super::short_hash("m");
    let mut copy = async |topic: &str, flags: &str, payload: &str| {
        let headers = format!(
            "NATS/1.0\r\nNmqtt-RTopic:{topic}\r\nNmqtt-RFlags:{flags}\r\nNmqtt-ROrigin:{origin}\r\n\r\n"
        );
        wire.ask(&format!("origin.{topic}"), "r", &headers, payload).await.unwrap();
    };
    copy("a", "1", "x").await;
    copy("b", "1", "x").await;
    await_retained(&server, "b".to_owned()).await;
    copy("a", "-1", "").await;
    await_state(&server, "$MQTT_rmsgs", "messages", 1).await;
    client.subscribe("+", 0).await;
    client.expect(RETAIN, "b", "x").await;
}

async fn many_survive_a_restart(count: u16) {
    let mut server = server("max_ack_pending: 50", "").await;
    let mut publisher = Connect::clean("p").to(&server).await;
    let payload = |id: u16| [&id.to_be_bytes()[..], b"\r\n\0\xff\r\n"].concat();
    let store = (1..=count).map(|id| publish(RETAIN | QOS_1, id, &format!("r/{id}"), payload(id)));
    let clear = (3..=count).step_by(3).map(|id| publish(RETAIN | QOS_1, count + id, &format!("r/{id}"), ""));
    publisher.send(store.chain(clear).flatten().collect::<Vec<_>>()).await;
    for id in (1..=count).chain((3..=count).step_by(3).map(|id| count + id)) {
        publisher.expect_ack(PUBACK, id).await;
    }
    let expected: BTreeMap<_, _> =
        (1..=count).filter(|id| id % 3 != 0).map(|id| (format!("r/{id}"), payload(id))).collect();
    await_state(&server, "$MQTT_rmsgs", "messages", expected.len() as u64).await;
    server.stop().await;
    server.restart().await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    await_retained(&server, format!("r/{}", count - 1)).await;
    subscriber.subscribe("r/+", 1).await;
    let mut got = BTreeMap::new();
    while got.len() < expected.len() {
        let received = subscriber.receive().await;
        assert_eq!(received.flags, RETAIN | QOS_1);
        subscriber.ack(PUBACK, received.id).await;
        assert_eq!(got.insert(received.topic, received.payload), None);
    }
    assert!(got == expected);
    subscriber.expect_silence().await;
}

/// nats-server builds its index of retained messages in the background.
async fn await_retained(server: &testkit::Server, topic: String) {
    eventually("the retained message is known", async || {
        let mut probe = Connect::clean("").to(server).await;
        probe.subscribe(&topic, 0).await;
        probe.send([0xc0, 0]).await;
        probe.next().await.filter(|(first, _)| *first == 0x31)
    })
    .await;
}

#[tokio::test]
async fn more_retained_messages_than_the_window_survive_a_restart() {
    many_survive_a_restart(300).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_ten_thousand_retained_messages_survive_a_restart() {
    many_survive_a_restart(15_000).await;
}

#[tokio::test]
async fn records_have_the_format_of_nats_server() {
    use base64::Engine;
    let server = server("", "authorization { users: [{user: ann, password: p}] }, no_auth_user: ann").await;
    let mut client = Connect::user("ann", "p").to(&server).await;
    client.publish(RETAIN | QOS_1, "a.b/c", "x").await;
    let stored =
        api(&server, "STREAM.MSG.GET.$MQTT_rmsgs", r#"{"last_by_subj": "$MQTT.rmsgs.a//b.c"}"#).await;
    let headers =
        base64::prelude::BASE64_STANDARD.decode(stored["message"]["hdrs"].as_str().unwrap()).unwrap();
    let origin = super::short_hash("m");
    let expected = format!(
        "NATS/1.0\r\nNmqtt-RTopic:a.b/c\r\nNmqtt-RFlags:3\r\nNmqtt-ROrigin:{origin}\r\nNmqtt-RSource:ann\r\n\r\n"
    );
    assert_eq!(String::from_utf8(headers).unwrap(), expected);

    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    wire.ask("$MQTT.rmsgs.old", "r", "", r#"{"topic": "old", "msg": "anNvbg==", "flags": 3}"#).await.unwrap();
    await_retained(&server, "old".to_owned()).await;
    client.subscribe("old", 2).await;
    client.expect(RETAIN | QOS_1, "old", "json").await;
}
