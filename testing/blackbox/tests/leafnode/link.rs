//! Messages, compression and reconnects on one link.

use serde_json::json;
use testkit::{Client, Proxy};

use super::{assert_joined, assert_servers_joined, await_leaves, hub, pairs, remote, spoke};
use crate::cluster::settle;
use crate::target;

const HEADERS: &str = "NATS/1.0\r\nKey: value\r\n\r\n";

/// Plain, empty and large messages, headers, and a request to a queue group.
pub(super) async fn assert_messages_cross(near: &mut Client, far: &mut Client) {
    far.send("SUB data.* 1\r\nSUB service workers 2\r\n").await;
    near.subscribe("reply", "3").await;
    assert_joined(near, far).await;
    let large: String = (0..30_000).map(|number| format!("{number:x},")).collect();
    for payload in ["hello", "", &large] {
        near.publish("data.x", payload).await;
        assert!(far.message().await.payload == payload);
    }
    near.publish_with_headers("data.h", HEADERS, "body").await;
    far.expect(format!("HMSG data.h 1 24 28\r\n{HEADERS}body\r\n")).await;
    near.request("service", "reply", "ask").await;
    far.expect("MSG service 2 reply 3\r\nask\r\n").await;
    far.publish("reply", "answer").await;
    near.expect("MSG reply 3 6\r\nanswer\r\n").await;
    far.send("UNSUB 1\r\nUNSUB 2\r\n").await;
    near.op("UNSUB 3").await;
    near.expect_silence().await;
    far.expect_silence().await;
}

#[tokio::test]
async fn messages_cross_in_both_directions_whichever_side_is_the_hub() {
    for (hub_target, spoke_target) in pairs().into_iter().chain([(target(), target())]) {
        for is_reversed in [false, true] {
            let hub = hub(&hub_target, "", "", "").await;
            let spoke = spoke(&spoke_target, "", remote(&hub, "", &format!("hub: {is_reversed}"))).await;
            let (mut one, mut other) = (Client::ready(&hub).await, Client::ready(&spoke).await);
            assert_messages_cross(&mut one, &mut other).await;
            assert_messages_cross(&mut other, &mut one).await;
            assert_eq!(await_leaves(&hub, 1).await[0]["is_spoke"], is_reversed);
            assert_eq!(await_leaves(&spoke, 1).await[0]["is_spoke"], !is_reversed);
        }
    }
}

#[tokio::test]
async fn compression_is_negotiated() {
    for (hub_target, spoke_target) in pairs() {
        for (offered, wanted, expected) in [
            ("s2_fast", "s2_best", ["s2_fast", "s2_best"]),
            ("accept", "s2_better", ["s2_better", "s2_better"]),
            ("off", "s2_fast", ["off", "off"]),
            ("s2_fast", "off", ["off", "off"]),
        ] {
            let hub = hub(&hub_target, "", "", &format!("compression: {offered}")).await;
            let spoke = spoke(&spoke_target, "", remote(&hub, "", &format!("compression: {wanted}"))).await;
            let (mut one, mut other) = (Client::ready(&hub).await, Client::ready(&spoke).await);
            assert_messages_cross(&mut one, &mut other).await;
            assert_messages_cross(&mut other, &mut one).await;
            for (server, expected) in [&hub, &spoke].into_iter().zip(expected) {
                assert_eq!(await_leaves(server, 1).await[0]["compression"], expected, "{offered} {wanted}");
            }
        }
    }
}

#[tokio::test]
async fn interest_is_restored_after_cuts_and_a_restart_of_the_hub() {
    for (hub_target, spoke_target) in pairs() {
        let mut hub = hub(&hub_target, "", "", "no_advertise: true").await;
        let proxy = Proxy::to(hub.leafnode_addr()).await;
        let spoke = spoke(&spoke_target, "", format!("url: \"nats://{}\"", proxy.address())).await;
        let mut subscriber = Client::ready(&spoke).await;
        subscriber.subscribe("kept", "1").await;
        for round in 0..4 {
            let mut publisher = Client::ready(&hub).await;
            settle(&mut publisher, &mut subscriber).await;
            publisher.publish("kept", "once").await;
            subscriber.expect("MSG kept 1 4\r\nonce\r\n").await;
            if round == 2 {
                hub.kill().await;
                hub.restart().await;
            } else {
                let id = await_leaves(&hub, 1).await[0]["id"].take();
                proxy.cut();
                hub.await_json("/leafz", "a new link", |leafz| {
                    leafz["leafs"][0]["id"].as_u64() > id.as_u64()
                })
                .await;
            }
        }
    }
}

#[tokio::test]
async fn a_message_above_max_payload_closes_only_its_link() {
    let hub = hub(&target(), "max_payload: 100", "", "").await;
    let other = spoke(&target(), "", remote(&hub, "", "")).await;
    let mut leaf = super::raw_leaf(&hub, json!({})).await;
    leaf.send("LMSG big 101\r\n").await;
    super::expect_end(&mut leaf, "Maximum Payload Violation").await;
    hub.await_log("Leafnode connection closed: Maximum Message Payload Exceeded").await;
    assert_servers_joined(&hub, &other).await;
}

#[tokio::test]
async fn a_silent_leafnode_is_closed() {
    let hub = hub(&target(), "ping_interval: 50ms\nping_max: 2", "", "").await;
    let mut leaf = super::raw_leaf(&hub, json!({})).await;
    super::expect_end(leaf.raw(), "Stale Connection").await;
    hub.await_json("/varz", "the count", |varz| varz["stale_connection_stats"]["leafs"] == 1).await;
}

#[tokio::test]
async fn a_leafnode_that_does_not_read_is_closed_and_its_interest_removed() {
    let hub = hub(&target(), "max_pending: 1MB", "", "write_deadline: 100ms\nwrite_timeout: close").await;
    let mut leaf = super::raw_leaf(&hub, json!({})).await;
    leaf.send("LS+ data\r\n").await;
    leaf.flush().await;
    let (mut publisher, payload) = (Client::ready(&hub).await, "x".repeat(500_000));
    publisher.subscribe("reply", "1").await;
    testkit::eventually("the request has no responders", async || {
        publisher.request("data", "reply", &payload).await;
        publisher.drain().await.pop()
    })
    .await;
    hub.await_json("/varz", "the count", |varz| varz["slow_consumer_stats"]["leafs"].as_u64() > Some(0))
        .await;
    await_leaves(&hub, 0).await;
}

#[tokio::test]
async fn lame_duck_mode_refuses_new_leafnodes_and_keeps_the_others() {
    let hub = hub(&target(), "lame_duck_grace_period: 60s", "", "").await;
    let spoke = spoke(&target(), "", remote(&hub, "", "")).await;
    let (mut one, mut other) = (Client::ready(&hub).await, Client::ready(&spoke).await);
    assert_joined(&mut one, &mut other).await;
    let mut late = Client::open(hub.leafnode_addr()).await;
    hub.signal(testkit::Signal::USR2);
    while one.info()["ldm"] != true {
        one.next_info().await;
    }
    // The handshake began before lame duck mode.
    late.send("CONNECT {}\r\n").await;
    late.read_to_end().await;
    assert_joined(&mut one, &mut other).await;
}

#[tokio::test]
async fn a_trace_names_the_account_of_a_leafnode_behind_a_service_import() {
    let top = super::ACCOUNTS
        .replace("A { ", "A { exports: [{service: job, allow_trace: true}], ")
        .replace("B { ", "B { imports: [{service: {account: A, subject: job}}], ");
    let hub = hub(&target(), &top, "", "").await;
    let mut leaf = super::raw_leaf(&hub, json!({"user": "a", "pass": "a"})).await;
    leaf.send("LS+ job\r\nPING\r\n").await;
    assert!(leaf.read_until_pong().await);
    let mut sender = Client::user(&hub, "b", "b").await;
    sender.subscribe("traces", "1").await;
    sender
        .publish_with_headers("job", &testkit::jetstream::headers(&[("Nats-Trace-Dest", "traces")]), "")
        .await;
    let trace: serde_json::Value = serde_json::from_str(&sender.message().await.payload).unwrap();
    let egress = trace["events"].as_array().unwrap().iter().find(|event| event["type"] == "eg").unwrap();
    assert_eq!(egress["acc"], "A", "{trace}");
}

#[tokio::test]
async fn the_blocks_ping_settings_replace_the_servers() {
    let hub =
        hub(&target(), "ping_interval: \"1h\"\nping_max: 1000", "", "ping_interval: 50ms\nping_max: 4").await;
    let mut leaf = super::raw_leaf(&hub, json!({})).await;
    let said = leaf.raw().read_until_lost().await;
    let pings = said.lines().filter(|line| *line == "PING").count();
    assert!(said.contains("Stale Connection") && (3..=5).contains(&pings), "{said}");
}
