//! Persistent sessions and takeover on one server.

use serde_json::{Value, json};
use testkit::{Builder, Server, Wire};

use super::client::{Connect, DUP, PUBACK, PUBCOMP, PUBREC, PUBREL, QOS_1, QOS_2, RETAIN, publish};
use super::{api, await_state, config, myelin, server};
use crate::{reference, target};

/// Myelin repeats unacknowledged messages on reconnect, nats-server only after `ack_wait`.
fn ack_wait() -> &'static str {
    if target().is_myelin() { "ack_wait: 1h" } else { "ack_wait: 2s" }
}

#[tokio::test]
async fn a_persistent_session_collects_messages_across_a_crash() {
    let mut server = server("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert!(!client.session_present);
    assert_eq!(client.subscribe_all(&[("a/#", 2), ("live", 0)]).await, [2, 0]);
    client.disconnect().await;
    await_unbound(&server).await;
    let mut publisher = Connect::clean("p").to(&server).await;
    publisher.publish(0, "a", "lost").await;
    publisher.publish(QOS_2, "a", "kept").await;
    if target().is_myelin() {
        server.kill().await;
    } else {
        server.stop().await;
    }
    server.restart().await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert!(client.session_present);
    client.consume(QOS_2, "a", "kept").await;
    client.send(publish(0, 0, "live", "again")).await;
    client.expect(0, "live", "again").await;
}

#[tokio::test]
async fn a_clean_session_discards_the_previous_one_and_leaves_nothing() {
    let server = server("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.subscribe("a/#", 1).await;
    client.send(publish(QOS_2, 1, "b", "never released")).await;
    client.expect_ack(PUBREC, 1).await;
    client.disconnect().await;
    let mut client = Connect::clean("c").to(&server).await;
    assert!(!client.session_present);
    await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
    if target().is_myelin() {
        await_state(&server, "$MQTT_qos2in", "messages", 0).await;
    }
    client.publish(QOS_1, "a", "").await;
    client.subscribe("c", 1).await;
    drop(client);
    await_state(&server, "$MQTT_msgs", "consumer_count", 0).await;
    await_state(&server, "$MQTT_sess", "messages", 0).await;
    assert!(!Connect::persistent("c").to(&server).await.session_present);
}

#[tokio::test]
async fn unacknowledged_messages_are_repeated_after_a_reconnect() {
    let server = server(ack_wait(), "").await;
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(&server).await, Connect::clean("p").to(&server).await);
    client.subscribe("a", 1).await;
    publisher.publish(QOS_1, "a", "1").await;
    client.expect(QOS_1, "a", "1").await;
    if target().is_myelin() {
        // The pending messages lie far apart in the stream.
        publisher.send((1..=5000).flat_map(|id| publish(QOS_1, id, "other", "")).collect::<Vec<_>>()).await;
        for id in 1..=5000 {
            publisher.expect_ack(PUBACK, id).await;
        }
    }
    publisher.publish(QOS_1, "a", "2").await;
    publisher.publish(QOS_1, "a", "3").await;
    client.consume(QOS_1, "a", "2").await;
    client.expect(QOS_1, "a", "3").await;
    client.expect_silence().await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.consume(QOS_1 | DUP, "a", "1").await;
    client.consume(QOS_1 | DUP, "a", "3").await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_qos_1_message_keeps_its_identifier_after_a_reconnect_or_takeover() {
    let server = server(ack_wait(), "").await;
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(&server).await, Connect::clean("p").to(&server).await);
    client.subscribe("a", 1).await;
    publisher.publish(QOS_1, "a", "1").await;
    publisher.publish(QOS_1, "a", "2").await;
    client.consume(QOS_1, "a", "1").await;
    let id = client.expect(QOS_1, "a", "2").await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.expect(QOS_1 | DUP, "a", "2").await, id);
    let mut successor = Connect::persistent("c").to(&server).await;
    assert_eq!(successor.expect(QOS_1 | DUP, "a", "2").await, id);
    successor.ack(PUBACK, id).await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
}

#[tokio::test]
async fn a_malformed_record_does_not_lock_its_identifier_out() {
    let server = server("", "").await;
    Connect::clean("first").to(&server).await;
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    let mut store = async |id: &str, record: Value| {
        let subject = format!("$MQTT.sess.{}", super::short_hash(id));
        wire.ask(&subject, "r", "", &record.to_string()).await.unwrap();
    };
    store("a", json!({"id": "a", "cons": {"x": null}})).await;
    assert!(!Connect::clean("a").to(&server).await.session_present);
    if target().is_myelin() {
        store("b", json!({"id": "b", "subs": {"x": 1}, "cons": {"x": null}, "pubrel": null})).await;
        let mut resumed = Connect::persistent("b").to(&server).await;
        Connect::clean("p").to(&server).await.publish(QOS_1, "x", "1").await;
        resumed.expect(0, "x", "1").await;
        store("c", json!({"id": "c", "subs": 5})).await;
        assert_eq!(Connect::persistent("c").code(&server).await, Some(3));
        Connect::clean("c").to(&server).await.disconnect().await;
        assert!(!Connect::persistent("c").to(&server).await.session_present);
    }
}

#[tokio::test]
async fn qos_2_exchanges_continue_after_a_reconnect() {
    let server = server(ack_wait(), "").await;
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(&server).await, Connect::persistent("p").to(&server).await);
    client.subscribe("a", 2).await;
    publisher.send(publish(QOS_2, 7, "a", "x")).await;
    publisher.expect_ack(PUBREC, 7).await;
    client.expect_silence().await;
    publisher.disconnect().await;
    let mut publisher = Connect::persistent("p").to(&server).await;
    publisher.ack(PUBREL, 7).await;
    publisher.expect_ack(PUBCOMP, 7).await;

    let id = client.expect(QOS_2, "a", "x").await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    assert_eq!(client.expect(QOS_2 | DUP, "a", "x").await, id);
    client.ack(PUBREC, id).await;
    client.expect_ack(PUBREL, id).await;
    client.disconnect().await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.expect_ack(PUBREL, id).await;
    client.ack(PUBCOMP, id).await;
    await_state(&server, "$MQTT_msgs", "messages", 0).await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_release_that_was_forwarded_before_a_crash_is_not_forwarded_again() {
    let server = server("", "").await;
    let (mut client, mut publisher) =
        (Connect::clean("c").to(&server).await, Connect::persistent("p").to(&server).await);
    client.subscribe("a", 1).await;
    publisher.send(publish(QOS_2, 7, "a", "x")).await;
    publisher.expect_ack(PUBREC, 7).await;
    // The write of a server that failed before it deleted the unreleased copy.
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    let held = api(&server, "STREAM.MSG.GET.$MQTT_qos2in", r#"{"seq": 1}"#).await;
    let time = held["message"]["time"].as_str().unwrap();
    let id = if target().is_myelin() { format!("q2-1-{time}") } else { "q2-1".to_owned() };
    wire.ask("$MQTT.msgs.a", "r", &format!("NATS/1.0\r\nNmqtt-Pub:2\r\nNats-Msg-Id:{id}\r\n\r\n"), "x")
        .await
        .unwrap();
    client.consume(QOS_1, "a", "x").await;
    publisher.ack(PUBREL, 7).await;
    publisher.expect_ack(PUBCOMP, 7).await;
    await_state(&server, "$MQTT_msgs", "last_seq", 1).await;
    await_state(&server, "$MQTT_qos2in", "messages", 0).await;
}

#[tokio::test]
async fn a_second_connection_takes_the_session_over_without_the_will() {
    let server = server("", "").await;
    let mut first = Connect { will: Some((0, "a", "will")), ..Connect::persistent("c") }.to(&server).await;
    first.subscribe("a", 1).await;
    let mut second = Connect::persistent("c").to(&server).await;
    assert!(second.session_present);
    first.expect_closed().await;
    let has_reason = |connz: &Value| connz["connections"][0]["reason"] == "Duplicate Client ID";
    server.await_json("/connz?state=closed", "the first is closed", has_reason).await;
    second.expect_silence().await;
    Connect::clean("p").to(&server).await.publish(QOS_1, "a", "x").await;
    second.consume(QOS_1, "a", "x").await;
}

#[tokio::test]
async fn connections_in_quick_succession_are_accepted_and_lose_no_message() {
    let server = myelin("", "").await;
    let script = Connect { will: Some((RETAIN, "will", "x")), ..Connect::clean("c") };
    let mut open = Vec::new();
    for number in 0..30 {
        let mut client = script.to(&server).await;
        client.send([publish(RETAIN, 0, &format!("meter/{number}"), "21"), vec![0xe0, 0]].concat()).await;
        open.push(client);
    }
    for _ in 0..3 {
        open.push(script.to(&server).await);
    }
    open.pop().unwrap().disconnect().await;
    for mut replaced in open {
        replaced.expect_closed().await;
    }
    await_state(&server, "$MQTT_rmsgs", "messages", 30).await;
}

#[tokio::test]
async fn a_connection_that_waits_for_memory_is_taken_over() {
    // An account has room for one of these messages.
    let builder = Builder::new(&testkit::Target::myelin()).env("GOMEMLIMIT", "16MiB");
    let server = builder.config(config("", "")).start().await;
    let (message, mut open) = (publish(0, 0, "a", vec![0; 900_000]), Vec::new());
    for id in ["first", "second", "third"] {
        let mut client = Connect::clean(id).to(&server).await;
        client.send(&message[..70_000]).await;
        open.push(client);
    }
    Connect::clean("third").to(&server).await.expect_silence().await;
    // It did not have to wait until a stalled upload was closed.
    assert!(!server.log().contains("Stale Connection"));
}

#[tokio::test]
async fn the_record_of_another_identifier_is_not_resumed() {
    let server = server("", "").await;
    Connect::clean("first").to(&server).await;
    let subject = format!("$MQTT.sess.{}", super::short_hash("c"));
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    wire.ask(&subject, "r", "", &json!({"id": "victim", "subs": {"a": 0}}).to_string()).await.unwrap();
    assert_eq!(Connect::persistent("c").code(&server).await, Some(2));
    assert_eq!(Connect::clean("c").code(&server).await, Some(2));
}

#[tokio::test]
async fn deleted_consumers_and_streams_are_created_again() {
    let server = myelin("", "").await;
    let mut client = Connect::persistent("c").to(&server).await;
    client.subscribe("a", 1).await;
    client.disconnect().await;
    for stream in ["$MQTT_msgs", "$MQTT_sess"] {
        assert_eq!(api(&server, &format!("STREAM.DELETE.{stream}"), "").await["success"], true);
        let mut client = Connect::persistent("c").eventually_to(&server).await;
        if !client.session_present {
            client.subscribe("a", 1).await;
        }
        Connect::clean("").to(&server).await.publish(QOS_1, "a", stream).await;
        client.consume(QOS_1, "a", stream).await;
        client.disconnect().await;
    }
}

#[tokio::test]
async fn qos_2_is_delivered_after_its_stream_was_recreated() {
    let server = myelin("", "").await;
    let mut subscriber = Connect::clean("s").to(&server).await;
    subscriber.subscribe("a", 1).await;
    for id in ["before", "after"] {
        Connect::persistent(id).eventually_to(&server).await.publish(QOS_2, "a", id).await;
        subscriber.consume(QOS_1, "a", id).await;
        assert_eq!(api(&server, "STREAM.DELETE.$MQTT_qos2in", "").await["success"], true);
    }
}

/// Waits until no consumer has a subscriber. nats-server closes a connection before that, and a message that arrives in
/// between counts as delivered, so it later has the DUP flag.
async fn await_unbound(server: &Server) {
    testkit::eventually_ok("no consumer is bound", async || {
        let list = api(server, "CONSUMER.LIST.$MQTT_msgs", "").await;
        let is_bound = list["consumers"].as_array().unwrap().iter().any(|info| info["push_bound"] == true);
        if is_bound { Err(list) } else { Ok(()) }
    })
    .await;
}

/// Leaves a session with a message in each state, and a retained message.
async fn begin_exchanges(server: &Server) -> u16 {
    let (mut client, mut publisher) =
        (Connect::persistent("c").to(server).await, Connect::persistent("p").to(server).await);
    client.subscribe("a/#", 2).await;
    publisher.publish(QOS_2, "a/b", "released").await;
    let id = client.expect(QOS_2, "a/b", "released").await;
    client.ack(PUBREC, id).await;
    client.expect_ack(PUBREL, id).await;
    await_state(server, "$MQTT_msgs", "messages", 0).await;
    client.disconnect().await;
    await_unbound(server).await;
    publisher.publish(QOS_1 | RETAIN, "a", "queued").await;
    publisher.send(publish(QOS_2, 9, "a/c", "unreleased")).await;
    publisher.expect_ack(PUBREC, 9).await;
    publisher.disconnect().await;
    id
}

#[tokio::test]
async fn sessions_continue_from_a_backup_of_nats_server() {
    let (Some(reference), Some(tool)) = (reference(), testkit::tools::nats()) else { return };
    let old = Builder::new(&reference).config(config("", "")).start().await;
    let id = begin_exchanges(&old).await;
    let (new, backups) = (server(ack_wait(), "").await, tempfile::tempdir().unwrap());
    for stream in ["$MQTT_sess", "$MQTT_msgs", "$MQTT_rmsgs", "$MQTT_qos2in", "$MQTT_out"] {
        for (server, arguments) in
            [(&old, ["backup", stream, stream].as_slice()), (&new, &["restore", stream])]
        {
            let mut command = testkit::tools::nats_command(&tool, backups.path());
            command.current_dir(backups.path()).args(["-s", &server.client_addr().to_string(), "stream"]);
            let output = command.args(arguments).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
    finish_exchanges(&new, id).await;
}

#[tokio::test]
async fn sessions_continue_after_a_live_migration() {
    let Some(reference) = reference().filter(|_| target().is_myelin()) else { return };
    let old = Builder::new(&reference).config(config("", "")).start().await;
    let id = begin_exchanges(&old).await;
    let new = myelin(ack_wait(), "").await;
    let [from, to] = [&old, &new].map(|server| format!("nats://{}", server.client_addr()));
    let mut command = tokio::process::Command::new(testkit::broker());
    let output = command.args(["migrate", "--cutover", "--from", &from, "--to", &to]).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    finish_exchanges(&new, id).await;
}

/// Completes what [`begin_exchanges`] has left on another server.
async fn finish_exchanges(new: &Server, id: u16) {
    let mut client = Connect::persistent("c").to(new).await;
    assert!(client.session_present);
    // nats-server repeats the PUBREL only after `ack_wait`.
    if target().is_myelin() {
        client.expect_ack(PUBREL, id).await;
        client.ack(PUBCOMP, id).await;
    }
    client.consume(QOS_1, "a", "queued").await;
    let mut publisher = Connect::persistent("p").to(new).await;
    publisher.ack(PUBREL, 9).await;
    publisher.expect_ack(PUBCOMP, 9).await;
    client.consume(QOS_2, "a/c", "unreleased").await;
    publisher.subscribe("a", 0).await;
    publisher.expect(RETAIN, "a", "queued").await;
}

#[tokio::test]
async fn existing_streams_with_other_replicas_than_configured_are_reported() {
    let mut server = server("", "").await;
    Connect::clean("c").to(&server).await;
    server.stop().await;
    server.write_config(&config("stream_replicas: 3", ""));
    server.restart().await;
    Connect::clean("c").to(&server).await;
    server.await_log("current is 1 but configuration is 3 for '$G > $MQTT_msgs'").await;
}

#[tokio::test]
async fn a_session_in_a_stream_of_its_own_is_moved_and_resumed() {
    let server = server("", "").await;
    let own = format!("$MQTT_sess_{}", super::short_hash("c"));
    let mut wire = Wire::login(server.client_addr(), None).await.unwrap();
    for (name, record) in [(&*own, r#"{"id": "c", "subs": {"a": 0}}"#), ("$MQTT_sess_other", "text")] {
        let config = serde_json::json!({"name": name, "subjects": [name]}).to_string();
        api(&server, &format!("STREAM.CREATE.{name}"), &config).await;
        assert_eq!(wire.ask(name, "ack", "", record).await.unwrap()["seq"], 1);
    }
    let mut client = Connect::persistent("c").to(&server).await;
    assert!(client.session_present);
    Connect::clean("p").to(&server).await.publish(0, "a", "x").await;
    client.expect(0, "a", "x").await;
    let mut names = api(&server, "STREAM.NAMES", "").await["streams"].as_array().unwrap().clone();
    names.retain(|name| name.as_str().unwrap().starts_with("$MQTT_sess_"));
    assert_eq!(names, ["$MQTT_sess_other"]);
}
