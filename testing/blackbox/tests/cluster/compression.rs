//! Route compression, also between Myelin and nats-server.

use serde_json::{Value, json};
use testkit::certs::Authority;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Client, Cluster, Member, Server, Target, Wire};

use super::peer::{Peer, alone, connect_line, info_line};
use super::settle;
use crate::{reference, target};

const AUTO: &str = "{ mode: s2_auto, rtt_thresholds: [\"1h\"] }";

fn member(target: &Target, mode: &str) -> Member {
    Member::new(target).cluster(&format!("compression: {mode}"))
}

fn fields(routez: &Value, name: &str) -> Vec<Value> {
    routez["routes"].as_array().into_iter().flatten().map(|route| route[name].clone()).collect()
}

/// Waits until all four routes show this mode, and returns their IDs.
async fn await_mode(server: &Server, mode: &str) -> Vec<Value> {
    let routez =
        server.await_json("/routez", mode, |routez| fields(routez, "compression") == [mode; 4]).await;
    let mut ids = fields(&routez, "rid");
    ids.sort_by_key(Value::as_u64);
    ids
}

/// Sends repetitive and random messages, up to many blocks long, in both directions.
async fn exchange(cluster: &Cluster) {
    let mut random = routing::random::Random::new(1);
    let mut text = String::new();
    while text.len() < 200_000 {
        let word: String =
            (0..random.below(300)).map(|_| char::from(b'0' + random.below(64) as u8)).collect();
        text.push_str(&word.repeat(1 + random.below(4) as usize));
    }
    let sizes = [0, 10, 1000, text.len(), 1];
    for (from, to) in [(0, 1), (1, 0)] {
        let (mut publisher, mut subscriber) =
            (Client::ready(&cluster[from]).await, Client::ready(&cluster[to]).await);
        subscriber.subscribe("text", "1").await;
        settle(&mut publisher, &mut subscriber).await;
        for size in sizes {
            publisher.publish("text", &text[..size]).await;
        }
        for size in sizes {
            let message = loop {
                let message = subscriber.message().await;
                if message.subject == "text" {
                    break message;
                }
            };
            assert!(message.payload == text[..size], "{size} bytes from {from}");
        }
    }
}

/// Each case has the modes of the accepting and the dialling server, and the modes that they then show.
async fn negotiate(targets: [&Target; 2]) {
    for (modes, expected) in [
        (["accept", "accept"], ["off", "off"]),
        (["off", "s2_best"], ["off", "off"]),
        (["s2_fast", "off"], ["off", "off"]),
        (["s2_fast", "\"not supported\""], ["not supported", "not supported"]),
        (["s2_better", "accept"], ["s2_better", "s2_better"]),
        (["accept", "s2_best"], ["s2_best", "s2_best"]),
        (["s2_fast", AUTO], ["s2_fast", "s2_uncompressed"]),
        (["accept", AUTO], ["s2_fast", "s2_uncompressed"]),
        ([AUTO, "accept"], ["s2_uncompressed", "s2_fast"]),
    ] {
        let cluster = Cluster::start(vec![member(targets[0], modes[0]), member(targets[1], modes[1])]).await;
        for (server, mode) in cluster.servers().iter().zip(expected) {
            await_mode(server, mode).await;
        }
        exchange(&cluster).await;
    }
}

#[tokio::test]
async fn modes_are_negotiated() {
    negotiate([&target(), &target()]).await;
}

#[tokio::test]
async fn modes_are_negotiated_when_nats_server_dials() {
    let Some(reference) = reference() else { return };
    negotiate([&target(), &reference]).await;
}

#[tokio::test]
async fn modes_are_negotiated_when_nats_server_accepts() {
    let Some(reference) = reference() else { return };
    negotiate([&reference, &target()]).await;
}

#[tokio::test]
async fn a_reload_reconnects_only_to_start_or_stop_compressing() {
    let other = reference().unwrap_or_else(target);
    let mut cluster = Cluster::start(vec![member(&target(), "accept"), member(&other, "accept")]).await;
    let mut before = await_mode(&cluster[0], "off").await;
    let config = std::fs::read_to_string(cluster[0].dir().join("server.conf")).unwrap();
    for (mode, shown, reconnects) in [
        ("s2_fast", "s2_fast", true),
        ("s2_best", "s2_best", false),
        (AUTO, "s2_uncompressed", false),
        // Every round trip takes longer than these thresholds.
        ("{ mode: s2_auto, rtt_thresholds: [\"1ns\", \"2ns\"] }", "s2_fast", false),
        ("off", "off", true),
    ] {
        cluster[0]
            .reload(&config.replace("compression: accept", &format!("compression: {mode}")))
            .await
            .unwrap();
        let after = await_mode(&cluster[0], shown).await;
        assert_eq!(after != before, reconnects, "{mode}");
        before = after;
        cluster.await_mesh().await;
        exchange(&cluster).await;
    }
}

#[tokio::test]
async fn compression_works_inside_tls() {
    let authority = Authority::new("ca");
    let identity = authority.server("node");
    let tls = "tls { cert_file: \"%DIR%/cert.pem\", key_file: \"%DIR%/key.pem\", ca_file: \"%DIR%/ca.pem\" }";
    let members = [target(), reference().unwrap_or_else(target)].map(|target| {
        member(&target, &format!("s2_fast\n{tls}"))
            .file("ca.pem", authority.pem())
            .file("cert.pem", identity.pem())
            .file("key.pem", &identity.key_pem())
    });
    let cluster = Cluster::start(members.into()).await;
    await_mode(&cluster[0], "s2_fast").await;
    exchange(&cluster).await;
}

#[tokio::test]
async fn streams_replicate_over_compressed_routes() {
    let myelin = Target::myelin();
    let mut cluster = JetStreamCluster::start(&myelin, 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    for (at, mode) in ["s2_fast", "s2_best", "s2_uncompressed"].into_iter().enumerate() {
        let config = cluster.config(at, &format!("{CONFIG}{ACCOUNTS}"));
        cluster[at]
            .reload(&config.replace("name: c1", &format!("name: c1, compression: {mode}")))
            .await
            .unwrap();
        let is_compressed = |routez: &Value| fields(routez, "compression") == [mode; 8];
        cluster[at].await_json("/routez", mode, is_compressed).await;
    }
    let text: String = (0..30_000).map(|number| format!("{number},")).collect();
    for via in 0..3 {
        recovers("the stream stores a message", async || {
            let mut wire = Wire::login(cluster[via].client_addr(), None).await.map_err(|e| e.to_string())?;
            let headers = format!("NATS/1.0\r\nNats-Msg-Id: {via}\r\n\r\n");
            let ack = wire.request("S", &headers, &text).await.map_err(|e| e.to_string())?;
            if ack["seq"] == via + 1 { Ok(()) } else { Err(ack.to_string()) }
        })
        .await;
    }
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
}

#[tokio::test]
async fn an_unknown_mode_is_refused() {
    let server = alone("", "").await;
    let mut peer = Peer::dial(server.cluster_addr()).await;
    peer.wire.send(connect_line(json!({})) + &info_line(json!({"compression": "zstd"}))).await;
    peer.wire.expect_fatal("unsupported route compression mode \"zstd\"").await;
}

#[tokio::test]
async fn compressed_bytes_may_follow_info_at_once_and_damage_closes_the_route() {
    // nats-server parses such bytes as plain text.
    if !target().is_myelin() {
        return;
    }
    let server = alone("", "").await;
    let mut subscriber = Client::ready(&server).await;
    subscriber.subscribe("a", "1").await;
    let info = info_line(json!({"compression": "s2_fast"}));
    let mut bytes = (connect_line(json!({})) + &info).into_bytes();
    let mut packer = codec::s2::Packer::default();
    packer.write((info + "RMSG $G a 2\r\nhi\r\n").as_bytes(), &mut bytes);
    packer.flush(&mut bytes);
    let mut peer = Peer::dial(server.cluster_addr()).await;
    peer.wire.send(bytes).await;
    assert_eq!(subscriber.message().await.payload, "hi");
    // A block that claims to hold 256 MiB.
    peer.wire.send(b"\0\x09\0\0sum!\x80\x80\x80\x80\x01").await;
    assert!(peer.wire.read_until_lost().await.contains("S2sTwO"));
    server.await_log("Router connection closed: Protocol Violation").await;
}
