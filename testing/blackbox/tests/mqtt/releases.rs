//! QoS 2 releases that were interrupted after the message was forwarded.

use serde_json::json;
use testkit::jetstream::JetStream;
use testkit::{Server, eventually};

use super::client::{Connect, PUBCOMP, PUBREC, PUBREL, QOS_2, RETAIN, publish};
use super::{await_state, myelin};

/// Leaves three messages before PUBREL, and does the first write for two. The retained one lacks its second write.
async fn interrupt(server: &Server, js: &mut JetStream) {
    let mut collector = Connect::persistent("collector").to(server).await;
    collector.subscribe("meter", 2).await;
    collector.disconnect().await;
    let mut device = Connect::persistent("device").to(server).await;
    for (id, flags, topic, payload) in
        [(1, 0, "meter", "forwarded"), (2, 0, "meter", "waiting"), (3, RETAIN, "state", "on")]
    {
        device.send(publish(QOS_2 | flags, id, topic, payload)).await;
        device.expect_ack(PUBREC, id).await;
    }
    device.disconnect().await;
    for (seq, topic, payload) in [(1, "meter", "forwarded"), (3, "state", "on")] {
        let stored = js.ok("STREAM.MSG.GET.$MQTT_qos2in", json!({"seq": seq})).await;
        let id = format!("q2-{seq}-{}", stored["message"]["time"].as_str().unwrap());
        let headers = [("Nmqtt-Pub", "2"), ("Nats-Msg-Id", &id)];
        let ack = js.publish_with(&format!("$MQTT.msgs.{topic}"), &headers, payload).await;
        assert!(ack["error"].is_null(), "{ack}");
    }
}

/// Makes the stream forget its message IDs, as after a long time.
async fn forget_ids(js: &mut JetStream) {
    let mut config = js.ok("STREAM.INFO.$MQTT_msgs", json!({})).await["config"].take();
    config["duplicate_window"] = 100_000_000.into();
    js.ok("STREAM.UPDATE.$MQTT_msgs", config).await;
    let headers = [("Nats-Msg-Id", "later")];
    js.publish_with("$MQTT.msgs.other", &headers, "").await;
    eventually("a later ID has expired", async || {
        (js.publish_with("$MQTT.msgs.other", &headers, "").await["duplicate"] != true).then_some(())
    })
    .await;
}

/// Repeats every PUBREL, and requires that the collector gets these messages.
async fn release(server: &Server, expected: &[&str]) {
    let mut device = Connect::persistent("device").to(server).await;
    for id in 1..=3 {
        device.ack(PUBREL, id).await;
        device.expect_ack(PUBCOMP, id).await;
    }
    await_state(server, "$MQTT_rmsgs", "messages", 1).await;
    await_state(server, "$MQTT_msgs", "messages", expected.len() as u64).await;
    let mut collector = Connect::persistent("collector").to(server).await;
    for payload in expected {
        collector.expect(QOS_2, "meter", payload).await;
    }
}

#[tokio::test]
async fn a_message_is_forwarded_once_although_the_server_was_down_for_longer_than_its_id_lasts() {
    let mut server = myelin("", "").await;
    let mut js = JetStream::connect(&server).await;
    interrupt(&server, &mut js).await;
    forget_ids(&mut js).await;
    server.kill().await;
    server.restart().await;
    release(&server, &["forwarded", "waiting"]).await;
}

#[tokio::test]
async fn a_message_that_was_consumed_is_not_forwarded_again_when_its_publisher_returns_late() {
    let server = myelin("", "").await;
    let mut js = JetStream::connect(&server).await;
    interrupt(&server, &mut js).await;
    let mut collector = Connect::persistent("collector").to(&server).await;
    collector.consume(QOS_2, "meter", "forwarded").await;
    // The checks are ten seconds apart, and leave the newest messages to the next one.
    testkit::jetstream_cluster::recovers("the release is finished", async || {
        let info = js.ok("STREAM.INFO.$MQTT_qos2in", json!({})).await;
        if info["state"]["messages"] == 2 { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    collector.disconnect().await;
    forget_ids(&mut js).await;
    release(&server, &["waiting"]).await;
}
