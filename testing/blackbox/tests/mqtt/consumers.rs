//! The filters of a session share consumers, which only Myelin does.

use serde_json::{Value, json};
use testkit::{Builder, Server, Target, Wire};

use super::client::{Connect, DUP, Mqtt, PUBACK, QOS_1, QOS_2, field, packet};
use super::{api, await_state, config, myelin, short_hash};

async fn consumer_configs(server: &Server) -> Vec<Value> {
    let list = api(server, "CONSUMER.LIST.$MQTT_msgs", "").await;
    list["consumers"].as_array().unwrap().iter().map(|info| info["config"].clone()).collect()
}

/// Acknowledges this many QoS 1 messages, and returns their sorted payloads.
async fn take_sorted(client: &mut Mqtt, count: usize) -> Vec<String> {
    let mut payloads = Vec::new();
    for _ in 0..count {
        let message = client.receive().await;
        client.ack(PUBACK, message.id).await;
        payloads.push(String::from_utf8(message.payload).unwrap());
    }
    payloads.sort();
    payloads
}

#[tokio::test]
async fn filters_share_one_consumer_and_keep_their_qos_and_order_across_a_crash() {
    let mut server = myelin("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.subscribe_all(&[("a/#", 1), ("b/+", 2)]).await, [1, 2]);
    client.subscribe("c", 1).await;
    await_state(&server, "$MQTT_msgs", "consumer_count", 1).await;
    server.kill().await;
    server.restart().await;
    let (mut publisher, messages) =
        (Connect::clean("p").to(&server).await, [(QOS_1, "c"), (QOS_1, "a"), (QOS_1, "a/b"), (QOS_2, "b/x")]);
    for (_, topic) in messages {
        publisher.publish(QOS_2, topic, "x").await;
    }
    let mut client = Connect::persistent("c").to(&server).await;
    for (flags, topic) in messages {
        client.consume(flags, topic, "x").await;
    }
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
}

#[tokio::test]
async fn overlapping_filters_each_get_a_copy() {
    let server = myelin("", "").await;
    let mut client = Connect::clean("c").to(&server).await;
    assert_eq!(client.subscribe_all(&[("a/+", 1), ("+/b", 1), ("c", 1)]).await, [1; 3]);
    await_state(&server, "$MQTT_msgs", "consumer_count", 2).await;
    let mut publisher = Connect::clean("p").to(&server).await;
    for topic in ["a/b", "c"] {
        publisher.publish(QOS_1, topic, topic).await;
    }
    assert_eq!(take_sorted(&mut client, 3).await, ["a/b", "a/b", "c"]);
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_new_filter_gets_no_message_that_waits_for_another_session() {
    let server = myelin("max_ack_pending: 1", "").await;
    let mut absent = Connect::persistent("absent").to(&server).await;
    absent.subscribe("b", 1).await;
    absent.disconnect().await;
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(&server).await, Connect::clean("p").to(&server).await);
    client.subscribe("a", 1).await;
    // The full window keeps the consumer in front of the message on `b`.
    for topic in ["a", "a", "b"] {
        publisher.publish(QOS_1, topic, "before").await;
    }
    let id = client.expect(QOS_1, "a", "before").await;
    client.subscribe("b", 1).await;
    client.ack(PUBACK, id).await;
    client.consume(QOS_1, "a", "before").await;
    publisher.publish(QOS_1, "b", "after").await;
    assert_eq!(take_sorted(&mut client, 1).await, ["after"]);
}

#[tokio::test]
async fn the_backlog_of_another_session_refuses_no_filter() {
    const FILTERS: usize = 80;
    for keeps_publishing in [false, true] {
        let server = myelin("", "").await;
        let mut absent = Connect::persistent("absent").to(&server).await;
        absent.subscribe("home/#", 1).await;
        absent.disconnect().await;
        let (mut client, mut publisher) =
            (Connect::clean("c").to(&server).await, Connect::clean("p").to(&server).await);
        let topics = Vec::from_iter((0..FILTERS).map(|number| format!("home/{number}")));
        for topic in &topics {
            publisher.publish(QOS_1, topic, "before").await;
        }
        for topic in &topics {
            if keeps_publishing {
                publisher.publish(QOS_1, topic, "before").await;
            }
            client.subscribe(topic, 1).await;
        }
        for topic in &topics {
            publisher.publish(QOS_1, topic, "after").await;
        }
        assert_eq!(take_sorted(&mut client, FILTERS).await, ["after"; FILTERS]);
        assert_eq!(consumer_configs(&server).await.len(), 1 + if keeps_publishing { FILTERS } else { 3 });
    }
}

#[tokio::test]
async fn an_ended_filter_leaves_no_message_behind_and_takes_none_of_the_others() {
    let server = myelin("ack_wait: 1h", "").await;
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(&server).await, Connect::clean("p").to(&server).await);
    assert_eq!(client.subscribe_all(&[("a", 1), ("b", 1), ("c", 1)]).await, [1; 3]);
    for topic in ["a", "b", "c"] {
        publisher.publish(QOS_1, topic, "x").await;
        client.expect(QOS_1, topic, "x").await;
    }
    client.unsubscribe("a").await;
    client.subscribe("c", 0).await;
    assert_eq!(consumer_configs(&server).await[0]["filter_subject"], "$MQTT.msgs.b");
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.consume(QOS_1 | DUP, "b", "x").await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    client.expect_silence().await;
}

/// A server that fails between the record and the consumer leaves this state, and so does a restore.
#[tokio::test]
async fn a_consumer_that_lacks_a_filter_gets_it_when_its_session_resumes() {
    let server = myelin("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.subscribe_all(&[("a", 1), ("b", 1)]).await, [1, 1]);
    client.disconnect().await;
    let mut consumer = consumer_configs(&server).await.remove(0);
    consumer["filter_subjects"] = json!(["$MQTT.msgs.a"]);
    let path = format!("CONSUMER.DURABLE.CREATE.$MQTT_msgs.{}", consumer["durable_name"].as_str().unwrap());
    let answer =
        api(&server, &path, &json!({"stream_name": "$MQTT_msgs", "config": consumer}).to_string()).await;
    assert!(answer["error"].is_null(), "{answer}");
    let mut client = Connect::persistent("c").to(&server).await;
    Connect::clean("p").to(&server).await.publish(QOS_1, "b", "x").await;
    client.consume(QOS_1, "b", "x").await;
}

/// A configuration in which the user `device` has these rules.
fn with_rules(options: &str, rules: &str) -> String {
    let users = format!("[{{user: all, password: p}}, {{user: device, password: p, {rules}}}]");
    config(options, &format!("authorization {{ users: {users} }}"))
}

#[tokio::test]
async fn a_filter_that_was_forbidden_for_a_while_gets_no_message_again() {
    let config = |rules| with_rules("ack_wait: 1h", rules);
    let mut server = Builder::new(&Target::myelin()).config(config("")).start().await;
    let lasting = |id, user| Connect { id, is_persistent: true, ..Connect::user(user, "p") };
    let mut absent = lasting("absent", "all").to(&server).await;
    absent.subscribe("a", 1).await;
    absent.disconnect().await;
    let (mut device, mut all) =
        (lasting("d", "device").to(&server).await, lasting("p", "all").to(&server).await);
    assert_eq!(device.subscribe_all(&[("a", 2), ("b", 1)]).await, [2, 1]);
    all.publish(QOS_1, "b", "open").await;
    device.expect(QOS_1, "b", "open").await;
    all.publish(QOS_2, "a", "done").await;
    device.consume(QOS_2, "a", "done").await;
    server.reload(&config("permissions { subscribe { deny: a } }")).await.unwrap();
    all.publish(QOS_1, "a", "kept").await;
    all.publish(QOS_1, "b", "later").await;
    device.consume(QOS_1, "b", "later").await;
    server.reload(&config("")).await.unwrap();
    let mut next = device.receive().await;
    while next.topic == "b" {
        next = device.receive().await;
    }
    assert_eq!(next.payload, b"kept");
}

#[tokio::test]
async fn a_session_frees_a_full_store_by_unsubscribing() {
    let account =
        "accounts { A { jetstream { max_file: 200KB }, users: [{user: a, password: a}] } }, no_auth_user: a";
    let server = myelin("max_ack_pending: 1", account).await;
    let mut device = Connect::persistent("d").to(&server).await;
    assert_eq!(device.subscribe_all(&[("a", 1), ("b", 1)]).await, [1, 1]);
    let mut publisher = Connect::clean("p").to(&server).await;
    publisher.publish(QOS_1, "a", "open").await;
    device.expect(QOS_1, "a", "open").await;
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    for size in [10_000, 100] {
        while wire.ask("$MQTT.msgs.b", "r", "", &"x".repeat(size)).await.unwrap()["error"].is_null() {}
    }
    device.unsubscribe("b").await;
    await_state(&server, "$MQTT_msgs", "messages", 1).await;
}

#[tokio::test]
async fn a_connection_that_has_lost_its_session_deletes_no_consumer() {
    let server = myelin("", "").await;
    let mut device = Connect::persistent("d").to(&server).await;
    device.subscribe("a", 1).await;
    // The claim of another server, whose announcement this one has missed.
    let (subject, mut wire) =
        (format!("$MQTT.sess.{}", short_hash("d")), Wire::login(server.client_addr(), None).await.unwrap());
    wire.ask(&subject, "r", "", &json!({"id": "d", "myelin_owner": "other"}).to_string()).await.unwrap();
    device.send(packet(0xa2, &[vec![0, 8], field("a")].concat())).await;
    device.expect_closed().await;
    assert_eq!(consumer_configs(&server).await.len(), 1);
}

#[tokio::test]
async fn the_messages_of_a_forbidden_filter_wait_without_holding_up_the_others() {
    let config = |rules| with_rules("ack_wait: 1s, max_ack_pending: 2", rules);
    for is_connected in [false, true] {
        let mut server = Builder::new(&Target::myelin()).config(config("")).start().await;
        let connect = Connect { id: "d", is_persistent: true, ..Connect::user("device", "p") };
        let (mut device, mut all) = (connect.to(&server).await, Connect::user("all", "p").to(&server).await);
        assert_eq!(device.subscribe_all(&[("a", 1), ("b", 1)]).await, [1, 1]);
        if !is_connected {
            device.send([0xe0, 0]).await;
            device.expect_closed().await;
        }
        server.reload(&config("permissions { subscribe { deny: a } }")).await.unwrap();
        let kept = ["1", "2", "3", "4"];
        for payload in kept {
            all.publish(QOS_1, "a", payload).await;
        }
        all.publish(QOS_1, "b", "other").await;
        if !is_connected {
            device = connect.to(&server).await;
        }
        assert_eq!(take_sorted(&mut device, 1).await, ["other"]);
        server.reload(&config("")).await.unwrap();
        // The short `ack_wait` may repeat a message.
        let mut missing = Vec::from(kept);
        while !missing.is_empty() {
            let received = take_sorted(&mut device, 1).await;
            missing.retain(|payload| *payload != received[0]);
        }
    }
}

#[tokio::test]
async fn an_account_has_a_hundred_times_the_default_consumers_for_its_sessions() {
    let config = config("", "").replace("store_dir", "limits { default_max_consumers: 1 }, store_dir");
    let mut server = Builder::new(&Target::myelin()).config(&config).start().await;
    for number in 0..100 {
        let mut device = Connect::persistent(&format!("d{number}")).to(&server).await;
        device.subscribe(&format!("cmnd/d{number}/#"), 1).await;
    }
    let mut last = Connect::persistent("last").to(&server).await;
    assert_eq!(last.subscribe_all(&[("a/#", 1), ("b", 1), ("c", 0)]).await, [0x80, 0x80, 0]);
    server.await_log("raise jetstream.limits.default_max_consumers").await;
    server.stop().await;
    server.write_config(&config.replace("default_max_consumers: 1", "default_max_consumers: 2"));
    server.restart().await;
    Connect::persistent("last").to(&server).await.subscribe("a/#", 1).await;
}
