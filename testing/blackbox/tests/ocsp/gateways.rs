//! Staples and revocation on gateways.

use serde_json::json;
use testkit::{Builder, Server};

use super::authority::{Authority, MUST_STAPLE, RESPONDER};
use crate::target;

/// `a`, and `b`, which dials it. `a` then discovers `b`.
async fn start(authority: &Authority, ocsp_of_a: bool) -> [Server; 2] {
    let start = async |name: &'static str, ocsp: bool, remotes: &str| {
        authority.issue(name, &[RESPONDER, MUST_STAPLE]);
        let tls = authority.files(name);
        let config = format!(
            "ocsp: {ocsp}\ngateway {{ name: {name}, listen: \"127.0.0.1:-1\", gateways: [{remotes}], tls {{ {tls} }} }}"
        );
        Builder::new(&target()).config(config).monitoring().start().await
    };
    let a = start("a", ocsp_of_a, "").await;
    let b = start("b", true, &format!("{{name: a, url: \"nats://{}\"}}", a.gateway_addr())).await;
    [a, b]
}

#[tokio::test]
async fn clusters_with_good_certificates_connect() {
    let authority = Authority::start().await;
    for (server, other) in start(&authority, true).await.iter().zip(["b", "a"]) {
        server
            .await_json("/gatewayz", "a gateway", |page| page["outbound_gateways"][other].is_object())
            .await;
    }
}

#[tokio::test]
async fn a_dialled_gateway_must_staple() {
    let authority = Authority::start().await;
    let [_a, b] = start(&authority, false).await;
    b.await_log("peer missing OCSP Staple").await;
    assert_eq!(b.get_json("/gatewayz").await["outbound_gateways"], json!({}));
}

#[tokio::test]
async fn a_revoked_gateway_is_refused() {
    let authority = Authority::start().await;
    authority.state().revoked.push("b");
    let [a, _b] = start(&authority, true).await;
    a.await_log("revoked").await;
    assert_eq!(a.get_json("/gatewayz").await["inbound_gateways"], json!({}));
}
