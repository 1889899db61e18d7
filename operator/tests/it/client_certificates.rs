//! A client certificate of the built-in CA does not open the route or gateway port.

use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use operator::nats::trust;
use operator::objects::secrets::text;
use operator::x509::{self, KeyedCertificate};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::support::PATIENCE;
use crate::support::objects::{spec, with};
use crate::support::world::{World, message};

const REFUSED: &str = "-ERR 'Authorization Violation'";

fn verifying(replicas: i32, changes: Value) -> Value {
    with(with(spec(replicas), json!({ "clients": { "tls": { "builtin": {}, "verify": true } } })), changes)
}

async fn value(world: &World, secret: &str, key: &str) -> String {
    text(&world.api::<Secret>().get(secret).await.unwrap(), key).unwrap()
}

async fn pair(world: &World, secret: &str) -> KeyedCertificate {
    KeyedCertificate {
        certificate: value(world, secret, "tls.crt").await,
        key: value(world, secret, "tls.key").await,
    }
}

/// One that was issued for an application, and the one that the operator logs in with.
async fn client_certificates(world: &World, cluster: &str) -> [KeyedCertificate; 2] {
    let authority = pair(world, &format!("{cluster}-ca")).await;
    let issued = x509::issue(&authority, &["app".to_owned()], Timestamp::now()).unwrap();
    [issued, pair(world, &format!("{cluster}-clients-tls")).await]
}

/// The answer to a CONNECT without a password. A peer that is authenticated fails later, for not being a server.
async fn log_in(address: SocketAddr, server: &KeyedCertificate, own: &KeyedCertificate) -> String {
    let config = trust::client_config(None, &server.certificate, &own.certificate, &own.key).unwrap();
    let socket = TcpStream::connect(address).await.unwrap();
    let mut stream =
        TlsConnector::from(config).connect("localhost".try_into().unwrap(), socket).await.unwrap();
    stream.write_all(b"CONNECT {\"name\":\"peer\"}\r\n").await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut next =
        async || tokio::time::timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap().unwrap();
    assert!(next().await.starts_with("INFO "));
    next().await
}

#[tokio::test]
async fn the_route_port_refuses_client_certificates() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", verifying(1, json!({}))).await.unwrap();
    world.until_ready("demo").await;
    let ip = world.pods().await.remove(0).status.unwrap().pod_ip.unwrap();
    let (address, server) =
        (SocketAddr::new(ip.parse().unwrap(), 6222), pair(&world, "demo-routes-tls").await);
    for client in client_certificates(&world, "demo").await {
        assert_eq!(log_in(address, &server, &client).await, REFUSED);
    }
}

/// `generatePassword: false` renders what earlier operators did. The rollout has servers with and without a password.
#[tokio::test]
async fn the_route_password_arrives_in_a_rollout_and_survives_a_rollback_and_an_upgrade() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(3), json!({ "jetstream": {} }))).await.unwrap();
    world.until_ready("demo").await;
    let mut processes = Vec::new();
    for (routes, has_password) in
        [(json!({}), true), (json!({ "generatePassword": false }), false), (json!({}), true)]
    {
        world.apply("demo", verifying(3, json!({ "jetstream": {}, "routes": routes }))).await.unwrap();
        let servers = world.until_ready("demo").await.status.unwrap().servers;
        processes.push(servers.into_iter().map(|server| server.server_id).collect::<Vec<_>>());
        assert_eq!(value(&world, "demo-config", "nats.conf").await.contains("@demo-0."), has_password);
    }
    assert!(processes.iter().all(|ids| *ids == processes[0]), "{processes:?}");
}

/// The stand-in kubelet drops TLS from gateways, so a separate server runs the rendered block.
#[tokio::test]
async fn the_gateway_port_admits_the_gateway_of_a_remote_and_no_client_of_either_cluster() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.secret("users", &[("app", "x")]).await;
    for (own, other) in [("west", "east"), ("east", "west")] {
        let remotes = json!([{ "name": other, "clusterRef": { "name": other } }]);
        world.apply(own, verifying(1, json!({ "gateway": { "remotes": remotes } }))).await.unwrap();
        world.until_condition(own, "CertificatesValid", "True", "Valid").await;
    }
    world.until_condition("east", "LinksConnected", "Unknown", "NoServers").await;
    let (config, server) =
        (value(&world, "east-config", "nats.conf").await, pair(&world, "east-gateway-tls").await);
    let block = config.split_once("\ngateway: {").unwrap().1.split_once("\n}").unwrap().0;
    // A server does not dial the remote that has its own name.
    let block = block
        .replace("\"west\"", "\"east\"")
        .replace("port: 7222", "listen: \"127.0.0.1:-1\"")
        .replace("/tls/gateway", "")
        .replace("/etc/nats/", "");
    let broker = testkit::Builder::new(&testkit::Target::myelin())
        .config(format!("gateway {{{block}\n}}"))
        .file("tls.crt", &server.certificate)
        .file("tls.key", &server.key)
        .file("gateway-ca.crt", value(&world, "east-config", "gateway-ca.crt").await)
        .start()
        .await;
    let address = broker.gateway_addr();

    for cluster in ["east", "west"] {
        for client in client_certificates(&world, cluster).await {
            assert_eq!(log_in(address, &server, &client).await, REFUSED, "{cluster}");
        }
    }
    let answer = log_in(address, &server, &pair(&world, "west-gateway-tls").await).await;
    assert_eq!(answer, "-ERR 'attempted to connect to gateway port'");
}

#[tokio::test]
async fn a_port_that_unmanaged_servers_use_has_a_warning_until_it_gets_a_password() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.secret("users", &[("app", "x")]).await;
    world.secret("link", &[("username", "link"), ("password", "x")]).await;
    let (tls, urls) = (json!({ "tls": { "builtin": {}, "verify": true } }), json!(["nats://127.0.0.1:1"]));
    for (port, mut changes) in [
        ("routes", json!({ "mqtt": tls, "routes": { "extraRoutes": urls } })),
        ("gateway", json!({ "leafnodes": { "listener": tls }, "gateway": { "rejectUnknown": false } })),
        ("gateway", json!({ "clients": tls, "gateway": { "remotes": [{ "name": "far", "urls": urls }] } })),
    ] {
        changes["jetstream"] = json!({});
        world.apply("demo", with(spec(1), changes.clone())).await.unwrap();
        let warned = world.until_condition("demo", "CertificatesValid", "False", "SharedCa").await;
        assert!(message(&warned, "CertificatesValid").contains(&format!("{port}.authSecretRef")));
        changes[port]["authSecretRef"] = json!({ "name": "link" });
        world.apply("demo", with(spec(1), changes)).await.unwrap();
        world.until_condition("demo", "CertificatesValid", "True", "Valid").await;
    }
}
