//! Credentials on the gateway port, and what a peer can do before it has shown them.

use std::time::{Duration, Instant};

use serde_json::json;
use testkit::{Client, Network, Site, eventually};

use super::{assert_joined, outbound_names, pairs, peer, two_sites};
use crate::{monitored, target};

const AUTHORIZATION: &str = "authorization { user: gw, password: s3cret, timeout: 5 }";

async fn guarded(authorization: &str) -> testkit::Server {
    monitored(&format!("gateway {{ name: near, listen: \"127.0.0.1:-1\"\n{authorization} }}")).await
}

#[tokio::test]
async fn credentials_come_from_the_url_or_from_the_own_block() {
    for targets in pairs() {
        let mut sites = two_sites(&targets, "", AUTHORIZATION);
        let east = sites.remove(0).gateway_user("gw:s3cret@");
        // `west` discovers `east`, so it has no URL with credentials.
        let network = Network::start(vec![east, sites.remove(0).gateway_remotes(&[])]).await;
        assert_joined(&network).await;
        let east = &network["east"][0];
        for text in [east.log(), east.get("/varz").await.body, east.get("/gatewayz").await.body] {
            assert!(!text.contains("s3cret"), "{text}");
        }
    }
}

#[tokio::test]
async fn a_password_may_be_a_bcrypt_hash() {
    let hash = bcrypt::hash("s3cret", 4).unwrap();
    let server = guarded(&format!("authorization {{ user: gw, password: \"{hash}\", timeout: 10 }}")).await;
    for (password, is_admitted) in [("s3cret", true), (hash.as_str(), false)] {
        let mut wire = Client::open(server.gateway_addr()).await;
        wire.send(peer::connect(json!({"user": "gw", "pass": password})) + &peer::info(json!({}))).await;
        let _ = wire.try_send(b"PING\r\n").await;
        assert_eq!(wire.read_until_pong().await, is_admitted);
    }
}

#[tokio::test]
async fn a_wrong_password_is_retried_slowly() {
    let began = Instant::now();
    let sites = vec![
        Site::new("east", [&target()]).gateway("").gateway_user("gw:wrong@"),
        Site::new("west", [&target()]).gateway(AUTHORIZATION).gateway_remotes(&[]),
    ];
    let network = Network::start_unlinked(sites).await;
    eventually("three attempts", async || (network.proxies("west")[0].gateway.accepted() >= 3).then_some(()))
        .await;
    assert!(began.elapsed() >= Duration::from_secs(2));
    network["east"][0].await_log("Authorization Violation").await;
    assert_eq!(network["west"][0].get_json("/gatewayz").await["inbound_gateways"], json!({}));
    if target().is_myelin() {
        assert_eq!(outbound_names(&network["east"][0].get_json("/gatewayz").await), [""; 0]);
    }
}

#[tokio::test]
async fn nothing_is_accepted_before_authentication() {
    let server = guarded(AUTHORIZATION).await;
    let mut subscriber = Client::ready(&server).await;
    subscriber.subscribe("secret", "1").await;
    let message = "RMSG $G secret 1\r\nx\r\n";
    for first in [
        String::new(),
        "PING\r\n".to_owned(),
        peer::info(json!({})),
        peer::connect(json!({})),
        peer::connect(json!({"user": "gw", "pass": "wrong"})),
        peer::connect(json!({"user": "other", "pass": "s3cret"})),
    ] {
        let mut wire = Client::open(server.gateway_addr()).await;
        wire.send(format!("{first}{message}")).await;
        let said = wire.read_until_lost().await;
        assert!(!said.contains("RS+") && !said.contains("PONG"), "{first:?}: {said}");
    }
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_silent_connection_times_out() {
    let server = guarded("authorization { user: gw, password: s3cret, timeout: 0.1 }").await;
    Client::open(server.gateway_addr()).await.expect_fatal("Authentication Timeout").await;
}

#[tokio::test]
async fn a_client_on_the_gateway_port_is_refused() {
    let server = guarded("").await;
    let mut wire = Client::open(server.gateway_addr()).await;
    wire.op("CONNECT {\"lang\":\"go\",\"verbose\":false}").await;
    wire.expect_fatal("attempted to connect to gateway port").await;
}

/// nats-server checks only the name in CONNECT.
#[tokio::test]
async fn info_cannot_name_another_cluster_than_connect() {
    if target().is_myelin() {
        let server = guarded("").await;
        let mut wire = Client::open(server.gateway_addr()).await;
        wire.send(peer::connect(json!({})) + &peer::info(json!({"gateway": "other"}))).await;
        assert!(wire.read_until_lost().await.contains("rejected"));
    }
}
