//! The limits of connections that have not finished their handshake, and warnings about the listener.

use serde_json::json;
use testkit::certs::Authority;
use testkit::{Builder, Client, Server, Target};

use super::{hub, hub_config, raw_leaf};
use crate::target;

const EXHAUSTED: &str = "connections that have not logged in hold more than 2097152 bytes";

fn myelin() -> Target {
    Target::myelin()
}

/// A server whose login budget is 2 MiB.
async fn small_server(lines: &str) -> Server {
    let websocket =
        "debug: true\nwebsocket { listen: \"127.0.0.1:-1\", no_tls: true, handshake_timeout: 60s }";
    let builder =
        Builder::new(&myelin()).env("GOMEMLIMIT", "32MiB").identity("s", &Authority::new("ca").server("s"));
    builder.config(hub_config(websocket, "", lines)).start().await
}

/// Opens connections that each send the start of a handshake, until they exceed the budget.
async fn exhaust(server: &Server, address: std::net::SocketAddr, start: &[u8]) -> Vec<Client> {
    let mut open = Vec::new();
    for _ in 0..150 {
        let mut peer = Client::dial(address).await;
        // The server may close the connection before it has read everything.
        let _ = peer.try_send(start).await;
        open.push(peer);
    }
    server.await_log(EXHAUSTED).await;
    open
}

#[tokio::test]
async fn unfinished_connects_share_a_budget_that_an_ordinary_login_does_not_need() {
    let server = small_server("").await;
    let name = "x".repeat(40_000);
    let open =
        exhaust(&server, server.leafnode_addr(), format!("CONNECT {{\"name\":\"{name}").as_bytes()).await;
    raw_leaf(&server, json!({})).await;
    drop(open);
    testkit::eventually("the budget is free again", async || {
        let mut leaf = Client::open(server.leafnode_addr()).await;
        leaf.try_send(format!("CONNECT {}\r\nPING\r\n", json!({"note": name})).as_bytes()).await.ok()?;
        leaf.read_until_pong().await.then_some(())
    })
    .await;
}

#[tokio::test]
async fn unfinished_upgrades_count_against_the_budget() {
    let server = small_server("").await;
    let request = format!("GET / HTTP/1.1\r\nCookie: {}", "x".repeat(30_000));
    exhaust(&server, server.websocket_addr(), request.as_bytes()).await;
}

#[tokio::test]
async fn unfinished_tls_handshakes_count_against_the_budget() {
    let server =
        small_server("tls { cert_file: \"%DIR%/s-cert.pem\", key_file: \"%DIR%/s-key.pem\", timeout: 60 }")
            .await;
    // Two full records of a ClientHello that claims 60 KiB.
    let mut record = [&[0x16, 3, 1, 0x40, 0][..], &[0; 0x4000]].concat();
    let rest = record.clone();
    record[5..9].copy_from_slice(&[1, 0, 0xf0, 0]);
    exhaust(&server, server.leafnode_addr(), &[record, rest].concat()).await;
}

#[tokio::test]
async fn the_greeting_lists_addresses_even_if_none_is_advertised() {
    let hub = hub(&myelin(), "", "", "no_advertise: true").await;
    assert_eq!(Client::open(hub.leafnode_addr()).await.info()["leafnode_urls"], json!([]));
}

#[tokio::test]
async fn users_that_could_escape_their_limits_as_leafnodes_are_reported() {
    for (types, login, is_reported) in [
        ("", "", true),
        ("allowed_connection_types: [STANDARD]", "", false),
        ("", "user: l, password: l", false),
    ] {
        let top = format!(
            "accounts {{ A {{ limits {{max_connections: 2}}, users: [{{user: a, password: a, permissions: {{publish: a}}\n{types}}}] }} }}"
        );
        let hub = hub(&myelin(), &top, login, "").await;
        Client::user(&hub, "a", "a").await;
        assert_eq!(hub.log().contains("set max_leafnodes"), is_reported, "{}", hub.log());
    }
}

#[tokio::test]
async fn a_dialled_route_or_gateway_that_stays_silent_is_stale() {
    for block in [
        "cluster { name: c, listen: \"127.0.0.1:-1\", authorization { timeout: 60 }, routes: [\"%URL%\"] }",
        "gateway { name: c, listen: \"127.0.0.1:-1\", gateways: [{name: d, url: \"%URL%\"}] }",
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let block = block.replace("%URL%", &format!("nats://{}", listener.local_addr().unwrap()));
        let _server = Server::start(&target(), &format!("ping_interval: \"100ms\"\n{block}")).await;
        let said = Client::over(Box::new(listener.accept().await.unwrap().0)).read_until_lost().await;
        assert!(said.contains("-ERR 'Stale Connection'"), "{said}");
    }
}
