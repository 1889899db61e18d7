//! The lines on a gateway connection.

use serde_json::json;
use testkit::{Client, Server};

use super::peer::{self, Far, GLOBAL};
use crate::target;

/// Publishes to each subject, and returns the subjects that cross the gateway.
async fn crossing(server: &Server, outbound: &mut Client, subjects: &[&str]) -> Vec<String> {
    outbound.flush().await;
    let mut client = Client::ready(server).await;
    for subject in subjects {
        client.publish(subject, "").await;
    }
    client.flush().await;
    peer::lines(outbound, "$G").await.iter().map(|line| line.split(' ').nth(2).unwrap().to_owned()).collect()
}

#[tokio::test]
async fn an_interest_only_peer_gets_only_what_it_subscribed_to() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let (mut outbound, _) = far.accept(json!({})).await;
    assert_eq!(crossing(&server, &mut outbound, &["a.1"]).await, [""; 0]);
    outbound.send(peer::switch(GLOBAL, "RS+ $G a.*\r\n") + "RS+ $G b\r\n").await;
    assert_eq!(crossing(&server, &mut outbound, &["a.1", "b", "c"]).await, ["a.1", "b"]);
    outbound.op("RS- $G a.*").await;
    assert_eq!(crossing(&server, &mut outbound, &["a.1", "b"]).await, ["b"]);
}

#[tokio::test]
async fn an_optimistic_peer_gets_all_that_it_has_not_declined() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let (mut outbound, _) = far.accept(json!({"gateway_iom": false})).await;
    let subjects = ["a.1", "b"];
    for (lines, expected) in [
        (String::new(), &["a.1", "b"][..]),
        ("RS- $G a.1\r\n".to_owned(), &["b"]),
        ("RS+ $G a.*\r\n".to_owned(), &["a.1", "b"]),
        ("A- $G\r\n".to_owned(), &[]),
        ("A+ $G\r\n".to_owned(), &["a.1", "b"]),
        (peer::switch(GLOBAL, "RS+ $G b\r\n"), &["b"]),
        ("RS+ $G >\r\n".to_owned(), &["a.1", "b"]),
    ] {
        outbound.send(&lines).await;
        assert_eq!(crossing(&server, &mut outbound, &subjects).await, expected, "after {lines:?}");
    }
}

#[tokio::test]
async fn an_optimistic_peer_gets_the_messages_of_an_account_added_by_reload() {
    let far = Far::listen().await;
    let accounts = |more: &str| format!("accounts {{ A {{ users: [{{user: a, password: a}}] }}\n{more} }}");
    let mut server = far.near(&accounts("")).await;
    let (mut outbound, _) = far.accept(json!({"gateway_iom": false})).await;
    server
        .reload(&format!("{}\n{}", accounts("B { users: [{user: b, password: b}] }"), far.block()))
        .await
        .unwrap();
    Client::user(&server, "b", "b").await.publish("news", "x").await;
    assert_eq!(peer::await_line(&mut outbound, "RMSG B").await, "RMSG B news 1\r\nx\r\n");
}

#[tokio::test]
async fn interest_is_announced_once_after_the_account_is_switched() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let mut client = Client::ready(&server).await;
    client.subscribe("early", "0").await;
    let mut inbound = Client::open(server.gateway_addr()).await;
    assert_eq!(
        (&inbound.info()["gateway_iom"], &inbound.info()["gateway_nrp"]),
        (&json!(true), &json!(true))
    );
    inbound.send(peer::connect(json!({})) + &peer::info(json!({}))).await;
    peer::await_line(&mut inbound, "RS+ $G early").await;
    assert!(
        inbound.infos.iter().any(|info| info["gateway_cmd"] == 2 && info["gateway_cmd_payload"] == GLOBAL)
    );
    inbound.drain().await;
    client.send("SUB a 1\r\nSUB a 2\r\nSUB w q 3\r\nSUB w q 4\r\nUNSUB 1\r\nUNSUB 3\r\n").await;
    client.flush().await;
    let own =
        |lines: Vec<String>| lines.into_iter().filter(|line| !line.contains("$SYS")).collect::<Vec<_>>();
    assert_eq!(own(peer::lines(&mut inbound, "$G").await), ["RS+ $G a\r\n", "RS+ $G w q 1\r\n"]);
    client.send("UNSUB 2\r\nUNSUB 4\r\n").await;
    client.flush().await;
    assert_eq!(own(peer::lines(&mut inbound, "$G").await), ["RS- $G a\r\n", "RS- $G w q\r\n"]);
}

#[tokio::test]
async fn a_message_from_a_gateway_serves_only_its_queues_and_is_not_sent_back() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let (mut outbound, _) = far.accept(json!({})).await;
    outbound.send(peer::switch(GLOBAL, "RS+ $G work\r\n")).await;
    outbound.flush().await;
    let mut client = Client::ready(&server).await;
    client.queue_subscribe("work", "one", "1").await;
    client.queue_subscribe("work", "two", "2").await;
    let mut inbound = peer::dial(&server).await;
    inbound.send("RMSG $G work 1\r\na\r\nRMSG $G work | two 1\r\nb\r\n").await;
    client.expect("MSG work 2 1\r\nb\r\n").await;
    client.expect_silence().await;
    assert_eq!(peer::lines(&mut outbound, "$G").await, [""; 0]);
}

#[tokio::test]
async fn a_server_without_jetstream_announces_its_configured_domain() {
    if !target().is_myelin() {
        return;
    }
    let far = Far::listen().await;
    let server = far.near("jetstream { enabled: false, domain: hub }").await;
    assert_eq!(Client::open(server.gateway_addr()).await.info()["domain"], "hub");
}

/// nats-server expects one JetStream in a super-cluster, and lets these subjects cross.
#[tokio::test]
async fn the_api_of_a_separate_jetstream_does_not_cross() {
    if !target().is_myelin() {
        return;
    }
    let far = Far::listen().await;
    let server = far.near("server_name: near-0, jetstream { store_dir: \"%DIR%\" }").await;
    let (mut outbound, _) = far.accept(json!({"jetstream": true})).await;
    outbound.send(peer::switch(GLOBAL, "RS+ $G >\r\nRS+ $G $KV.b.> q 1\r\n")).await;
    let subjects = ["$JS.API.INFO", "$KV.b.key", "$JS.far.API.INFO", "other"];
    assert_eq!(crossing(&server, &mut outbound, &subjects).await, subjects[2..]);
    let mut client = Client::ready(&server).await;
    client.send("SUB $KV.b.> 1\r\nSUB other 2\r\n").await;
    client.flush().await;
    let mut inbound = Client::open(server.gateway_addr()).await;
    inbound.send(peer::connect(json!({})) + &peer::info(json!({"jetstream": true}))).await;
    let announced = peer::lines(&mut inbound, "$G").await.concat();
    assert!(
        announced.contains("other") && !announced.contains("$KV") && !announced.contains("$JS.API"),
        "{announced}"
    );
    inbound.send("RMSG $G $KV.b.key 0\r\n\r\nRMSG $G other 0\r\n\r\n").await;
    assert_eq!(client.message().await.subject, "other");
}

/// nats-server gossips only when an inbound connection opens.
#[tokio::test]
async fn an_open_connection_is_told_of_a_cluster_that_joins_later() {
    if !target().is_myelin() {
        return;
    }
    let far = Far::listen().await;
    let server = far.near("").await;
    let mut inbound = Client::open(server.gateway_addr()).await;
    inbound.send(peer::connect(json!({"gateway": "third"})) + &peer::info(json!({"gateway": "third"}))).await;
    inbound.flush().await;
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = other.local_addr().unwrap().to_string();
    let (mut outbound, _) = far.accept(json!({"gateway_urls": [address]})).await;
    testkit::eventually("gossip with the new address", async || {
        // This answers the PING by which the server learns that it was accepted.
        outbound.flush().await;
        inbound.flush().await;
        let is_news =
            |info: &serde_json::Value| info["gateway"] == "far" && info["gateway_urls"][1] == *address;
        inbound.infos.iter().any(is_news).then_some(())
    })
    .await;
}

/// `FLOW` is an extension of Myelin.
#[tokio::test]
async fn a_slow_route_pauses_the_gateway_that_feeds_it() {
    if !target().is_myelin() {
        return;
    }
    let far = Far::listen().await;
    let server = far.near("max_pending: 4MB\ncluster { listen: \"127.0.0.1:-1\" }").await;
    let mut route = Client::open(server.cluster_addr()).await;
    let info =
        peer::info(json!({"server_id": "NROUTE", "server_name": "near-1", "gateway": "", "cluster": "near"}));
    route.send(format!("CONNECT {{}}\r\n{info}RS+ $G big\r\n")).await;
    route.flush().await;
    let mut inbound = Client::open(server.gateway_addr()).await;
    let versions = inbound.info()["myelin_frames"].clone();
    inbound.send(peer::connect(json!({})) + &peer::info(json!({"myelin_frames": versions}))).await;
    let message = format!("RMSG $G big 250000\r\n{}\r\n", "x".repeat(250_000));
    testkit::eventually("a pause", async || {
        inbound.send(&message).await;
        peer::lines(&mut inbound, "$G").await.contains(&"FLOW $G big PAUSE\r\n".to_owned()).then_some(())
    })
    .await;
    drop(route);
    peer::await_line(&mut inbound, "FLOW $G big RESUME").await;
}

#[tokio::test]
async fn bad_input_closes_only_its_connection_with_a_logged_reason() {
    let far = Far::listen().await;
    let server = far.near("").await;
    let mut healthy = peer::dial(&server).await;
    let long = format!("RMSG $G {}", "x".repeat(70_000));
    for (count, input) in ["RS+ $G a\r\n", "RMSG $G a x\r\n", "NONSENSE\r\n", &long].into_iter().enumerate() {
        let mut inbound = peer::dial(&server).await;
        // The server may close before it has read everything.
        let _ = inbound.try_send(input.as_bytes()).await;
        inbound.read_until_lost().await;
        let is_logged = || server.log().matches("Gateway connection closed: ").count() == count + 1;
        testkit::eventually("the close is logged", async || is_logged().then_some(())).await;
    }
    healthy.flush().await;
}

#[tokio::test]
async fn a_server_of_another_cluster_gets_no_connect() {
    let far = Far::listen().await;
    let _server = far.near("").await;
    let mut wire = far.greet(json!({"gateway": "other"})).await;
    wire.expect_fatal("Connection from \"near\" rejected, wanted to connect to \"far\", this is \"other\"")
        .await;
    let mut wire = far.greet(json!({"gateway": ""})).await;
    wire.expect_fatal("Attempt to connect to gateway \"far\" using wrong port").await;
}

#[tokio::test]
async fn the_blocks_ping_settings_replace_the_servers() {
    let far = Far::listen().await;
    let block = far.block().replace("name: near", "name: near, ping_interval: \"1s\", ping_max: 2");
    let _server = crate::server(&format!("ping_interval: \"1h\", ping_max: 1000\n{block}")).await;
    let said = far.greet(json!({})).await.raw().read_until_lost().await;
    assert!(said.contains("Stale Connection"), "{said}");
}

#[tokio::test]
async fn a_silent_peer_is_closed_as_stale() {
    let far = Far::listen().await;
    // The greeting must arrive within two intervals. A handshake that ends as stale is not counted.
    let server = far.near("ping_interval: \"1s\", ping_max: 1").await;
    let mut outbound = far.greet(json!({})).await;
    assert!(outbound.raw().read_until_lost().await.contains("Stale Connection"));
    if target().is_myelin() {
        let is_counted =
            |varz: &serde_json::Value| varz["stale_connection_stats"]["gateways"].as_u64() > Some(0);
        server.await_json("/varz", "a stale gateway", is_counted).await;
    }
}
