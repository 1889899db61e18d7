//! WebSocket, cert-manager, external access, the NetworkPolicy and the rotation of the built-in CA.

use std::net::SocketAddr;

use ::crd::jetstream::Stream;
use ::crd::{NatsCluster, NatsUser};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use operator::nats::client::{Connection, Error, Target};
use operator::nats::link::{Tls, When};
use operator::nats::trust;
use operator::objects::certificate::Certificate;
use operator::objects::secrets::text;
use operator::x509;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::client::login_of;
use super::resources::{account, user};
use super::{cert_manager, cluster, merge, server_id, server_ip, until_reason};
use crate::jetstream::{apply, until_gone, until_ready};
use crate::lifecycle::log_in;
use crate::support::apiserver::Apiserver;
use crate::support::objects::{spec, with};
use crate::support::world::{World, context_at};
use crate::support::{PATIENCE, until};

#[tokio::test]
async fn a_server_upgrades_websockets_from_allowed_origins_only() {
    let world = World::with_servers().await;
    let websocket = json!({ "noTls": true, "allowedOrigins": ["https://app.example.com"] });
    world.apply("demo", cluster(json!({ "websocket": websocket }))).await.unwrap();
    let endpoints = world.until_ready("demo").await.status.unwrap().endpoints.unwrap();
    assert_eq!(endpoints.websocket.unwrap(), format!("ws://demo.{}.svc:8080", world.namespace));
    for (origin, status) in [("https://app.example.com", "101"), ("https://other.example.com", "403")] {
        let mut socket = BufReader::new(TcpStream::connect((server_ip(&world).await, 8080)).await.unwrap());
        let request = format!(
            "GET / HTTP/1.1\r\nHost: demo\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nOrigin: {origin}\r\n\
             Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut line = String::new();
        socket.read_line(&mut line).await.unwrap();
        assert_eq!(line.split(' ').nth(1), Some(status), "{origin}");
    }
}

#[tokio::test]
async fn certificates_services_and_the_network_policy_follow_the_spec() {
    let mut world = World::empty().await;
    cert_manager::install(&world).await;
    world.start_operator().await;
    let issuer = json!({ "issuerRef": { "name": "acme", "kind": "ClusterIssuer" }, "publicNamesOnly": true,
        "commonName": "nats.example.com" });
    let exposed = json!({
        "replicas": 2, "clients": { "tls": { "certManager": issuer } },
        "externalAccess": { "domain": "nats.example.com" }, "networkPolicy": {},
    });
    world.apply("demo", cluster(exposed)).await.unwrap();
    world.until_condition("demo", "Reconciled", "False", "CertificatePending").await;
    let spec = world.api::<Certificate>().get("demo-clients-cert").await.unwrap().spec;
    assert_eq!(spec.dns_names, ["nats.example.com", "*.nats.example.com"]);
    assert_eq!(spec.common_name.as_deref(), Some("nats.example.com"));
    assert!(!spec.usages.contains(&"client auth".to_owned()));

    cert_manager::issue(&world).await;
    let status = world.until_condition("demo", "Reconciled", "True", "Success").await.status.unwrap();
    let urls = ["tls://demo-0.nats.example.com:4222", "tls://demo-1.nats.example.com:4222"];
    assert_eq!(status.endpoints.unwrap().external, urls);
    world.api::<Service>().get("demo-1-external").await.unwrap();
    world.api::<NetworkPolicy>().get("demo").await.unwrap();

    let builtin = json!({ "clients": { "tls": { "builtin": {}, "dnsNames": ["nats.example.com"] } } });
    world.apply("demo", cluster(builtin)).await.unwrap();
    until_gone::<Certificate>(&world, "demo-clients-cert").await;
    until_gone::<Service>(&world, "demo-0-external").await;
    until_gone::<Service>(&world, "demo-1-external").await;
    until("the default NetworkPolicy", async || {
        (world.api::<NetworkPolicy>().get("demo").await.unwrap().spec?.ingress?.len() == 2).then_some(())
    })
    .await;
    let issued = text(&world.api::<Secret>().get("demo-clients-tls").await.unwrap(), "tls.crt").unwrap();
    assert_eq!(x509::read(&issued).unwrap().names.last().unwrap(), "nats.example.com");
}

#[tokio::test]
async fn streams_and_passwords_stay_managed_while_the_first_client_certificate_is_pending() {
    let world = World::with_servers().await;
    cert_manager::install(&world).await;
    world.secret("users", &[("app", "x")]).await;
    let plain = with(spec(1), json!({ "jetstream": {} }));
    world.apply("demo", plain.clone()).await.unwrap();
    world.until_ready("demo").await;
    let tls = json!({ "clients": { "tls": { "certManager": { "issuerRef": { "name": "slow" } } } } });
    world.apply("demo", with(plain, tls)).await.unwrap();
    world.until_condition("demo", "Reconciled", "False", "CertificatePending").await;
    let stream = json!({ "clusterRef": { "name": "demo" }, "name": "orders", "storage": "file" });
    apply::<Stream>(&world, "orders", stream).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    world.secret("users", &[("app", "new")]).await;
    until("the new password", async || log_in(&world, "demo-0", "app", "new").await.ok()).await;
    world.until_condition("demo", "Ready", "False", "Degraded").await;

    cert_manager::issue(&world).await;
    let status = world.until_ready("demo").await.status.unwrap();
    assert!(status.certificates.iter().any(|it| it.secret == "demo-clients-cert"));
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_cluster_says_that_cert_manager_is_missing() {
    let server = Apiserver::start().await;
    let mut world = World::on(server.admin().await).await;
    world.run_operator(context_at(server.operator().await, &world.namespace));
    let tls = json!({ "certManager": { "issuerRef": { "name": "internal-ca" } } });
    world.apply("demo", cluster(json!({ "routes": { "tls": tls } }))).await.unwrap();
    world.until_condition("demo", "Stalled", "True", "CertManagerMissing").await;
}

#[tokio::test]
async fn an_expiring_ca_is_announced_and_signs_nothing_until_the_servers_trust_it() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    world.until_condition("demo", "Reconciled", "True", "Success").await;
    let old = x509::new_authority("demo", Timestamp::now() - SignedDuration::from_hours(24 * 3400)).unwrap();
    merge::<Secret>(
        &world,
        "demo-ca",
        json!({ "stringData": { "tls.crt": old.certificate, "tls.key": old.key } }),
    )
    .await;
    until("the announcement", async || world.cluster("demo").await.status?.ca_rotation).await;
    // The overlap is zero here, so only the missing servers hold the rotation through another reconcile.
    world.apply("demo", cluster(json!({ "replicas": 2 }))).await.unwrap();
    let status = world.until_condition("demo", "Reconciled", "True", "Success").await.status.unwrap();
    assert_eq!(status.ca_rotation.unwrap(), "Announcing");
    assert!(
        bundle(&world).await.strip_prefix(&old.certificate).unwrap().starts_with("-----BEGIN CERTIFICATE")
    );
}

async fn bundle(world: &World) -> String {
    world.api::<ConfigMap>().get("demo-ca-bundle").await.unwrap().data.unwrap()["ca.crt"].clone()
}

/// Logs in with mutual TLS, trusting `roots` and presenting the certificate in `own`.
async fn connect(world: &World, roots: &str, own: &Secret) -> Result<(), Error> {
    let (chain, key) = (text(own, "tls.crt").unwrap(), text(own, "tls.key").unwrap());
    let config = trust::with_roots(Some(roots), Some((&chain, &key))).unwrap();
    let target = Target {
        address: SocketAddr::new(server_ip(world).await.parse().unwrap(), 4222),
        tls: Some(Tls { config, server_name: Some("demo".try_into().unwrap()), when: When::Required }),
        login: login_of(world, "web-nats").await,
        timeout: PATIENCE,
    };
    Connection::open(&target, "_INBOX").await.map(drop)
}

#[tokio::test]
async fn the_built_in_ca_is_replaced_while_both_sides_trust_each_other() {
    let world = World::with_servers().await;
    world
        .apply("demo", cluster(json!({ "clients": { "tls": { "builtin": {}, "verify": true } } })))
        .await
        .unwrap();
    account(&world, "shop", &world, json!({})).await;
    user(&world, "web", "shop", json!({})).await;
    until_reason::<NatsUser>(&world, "web", "Ready").await;
    let secret = async |name: &str| world.api::<Secret>().get(name).await.unwrap();
    let (process, old_ca, old_pair) =
        (server_id(&world).await, bundle(&world).await, secret("demo-clients-tls").await);

    merge::<NatsCluster>(
        &world,
        "demo",
        json!({ "metadata": { "annotations": { "myelin.dev/rotate-ca-at": "1" } } }),
    )
    .await;
    until("the announcement", async || {
        world.cluster("demo").await.status?.ca_rotation.filter(|it| it == "Announcing")
    })
    .await;
    world.until_ready("demo").await;
    let both = bundle(&world).await;
    let new_ca = both.strip_prefix(&old_ca).unwrap();
    assert_eq!(text(&secret("web-nats").await, "ca.crt").unwrap(), both);
    // During the overlap, clients that have not loaded the bundle still connect.
    connect(&world, &old_ca, &old_pair).await.unwrap();

    merge::<NatsCluster>(&world, "demo", json!({ "spec": { "caRotation": { "overlap": "0s" } } })).await;
    until("the end of the rotation", async || {
        connect(&world, &both, &secret("demo-clients-tls").await).await.unwrap();
        let status = world.cluster("demo").await.status?;
        (status.ca_rotation.is_none() && bundle(&world).await == new_ca).then_some(())
    })
    .await;
    assert_eq!(server_id(&world).await, process);
    let new_pair = secret("demo-clients-tls").await;
    connect(&world, new_ca, &new_pair).await.unwrap();
    assert!(connect(&world, &old_ca, &new_pair).await.is_err());
    assert!(connect(&world, new_ca, &old_pair).await.is_err());
}
