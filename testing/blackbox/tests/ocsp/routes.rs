//! Staples and revocation on routes.

use testkit::{Builder, Server, Target};

use super::authority::{Authority, MUST_STAPLE, RESPONDER, Service};
use crate::target;

async fn authority() -> Authority {
    let authority = Authority::start().await;
    authority.issue("a", &[RESPONDER, MUST_STAPLE]);
    authority.issue("b", &[RESPONDER, MUST_STAPLE]);
    authority
}

fn config(authority: &Authority, name: &str, peer: Option<&Server>, top: &str) -> String {
    let route = peer.map(|peer| format!("\"nats-route://{}\"", peer.cluster_addr())).unwrap_or_default();
    format!(
        "server_name: {name}\n{top}\n\
         cluster {{ name: c, listen: \"127.0.0.1:-1\", routes: [{route}], tls {{ {} }} }}",
        authority.files(name)
    )
}

async fn start(target: &Target, config: String) -> Server {
    Builder::new(target).config(config).monitoring().start().await
}

async fn await_route(server: &Server) {
    server.await_json("/routez", "a route", |routez| routez["num_routes"].as_u64() > Some(0)).await;
}

async fn await_refusal(server: &Server, cause: &str) {
    server.await_log(cause).await;
    assert_eq!(server.get_json("/routez").await["num_routes"], 0);
}

/// nats-server also connects if it is the one that dials.
#[tokio::test]
async fn servers_with_good_certificates_form_a_route() {
    let authority = authority().await;
    for dialler in [Some(target()), crate::reference()].into_iter().flatten() {
        let a = start(&target(), config(&authority, "a", None, "ocsp: true")).await;
        let b = start(&dialler, config(&authority, "b", Some(&a), "ocsp: true")).await;
        await_route(&a).await;
        await_route(&b).await;
    }
}

#[tokio::test]
async fn a_dialled_peer_must_staple() {
    let authority = authority().await;
    let a = start(&target(), config(&authority, "a", None, "ocsp: false")).await;
    let b = start(&target(), config(&authority, "b", Some(&a), "ocsp: true")).await;
    await_refusal(&b, "peer missing OCSP Staple").await;
}

#[tokio::test]
async fn a_revoked_peer_is_refused_in_both_directions() {
    let authority = authority().await;
    authority.state().revoked.push("b");
    for (listening, dialling) in [("a", "b"), ("b", "a")] {
        let first = start(&target(), config(&authority, listening, None, "ocsp: true")).await;
        let second = start(&target(), config(&authority, dialling, Some(&first), "ocsp: true")).await;
        await_refusal(if listening == "a" { &first } else { &second }, "revoked").await;
    }
}

#[tokio::test]
async fn servers_that_dial_each_other_connect_while_the_responder_is_down() {
    let authority = authority().await;
    let top = "ocsp: true, store_dir: \"%DIR%/store\"";
    let mut a = start(&target(), config(&authority, "a", None, top)).await;
    let mut b = start(&target(), config(&authority, "b", None, top)).await;
    authority.state().service = Service::Down;
    a.reload(&config(&authority, "a", Some(&b), top)).await.unwrap();
    b.reload(&config(&authority, "b", Some(&a), top)).await.unwrap();
    await_route(&a).await;
    await_route(&b).await;
}

/// nats-server refuses the peer.
#[tokio::test]
async fn without_an_ocsp_option_a_peer_needs_no_staple() {
    let authority = authority().await;
    let myelin = Target::myelin();
    let a = start(&myelin, config(&authority, "a", None, "ocsp: false")).await;
    await_route(&start(&myelin, config(&authority, "b", Some(&a), "")).await).await;
}

#[tokio::test]
async fn without_an_ocsp_option_a_peer_that_staples_its_revocation_is_refused() {
    let authority = authority().await;
    authority.state().revoked.push("a");
    let a = start(&target(), config(&authority, "a", None, "")).await;
    await_refusal(&start(&target(), config(&authority, "b", Some(&a), "")).await, "revoked").await;
}

#[tokio::test]
async fn a_leafnode_ignores_the_staple_of_its_hub() {
    let authority = authority().await;
    authority.state().revoked.push("a");
    let listener = format!("leafnodes {{ listen: \"127.0.0.1:-1\", tls {{ {} }} }}", authority.files("a"));
    let hub = start(&target(), listener).await;
    let remote = format!("url: \"tls://{}\", tls {{ {} }}", hub.leafnode_addr(), authority.files("b"));
    let spoke = start(&target(), format!("leafnodes {{ remotes: [{{ {remote} }}] }}")).await;
    spoke.await_json("/leafz", "a link", |leafz| leafz["leafnodes"] == 1).await;
}

/// The revoked peer does not staple, so only the server that it dials can notice.
#[tokio::test]
async fn without_an_ocsp_option_a_revoked_peer_that_dials_in_is_refused() {
    let authority = authority().await;
    authority.state().revoked.push("b");
    let myelin = Target::myelin();
    let a = start(&myelin, config(&authority, "a", None, "")).await;
    let mut b = start(&myelin, config(&authority, "b", Some(&a), "ocsp: false")).await;
    // The peer is admitted if the responder is slow, so each attempt needs a new connection.
    testkit::eventually("the peer is refused", async || {
        if a.get_json("/routez").await["num_routes"] != 0 {
            b.stop().await;
            b.restart().await;
        }
        a.log().contains("route peer not OCSP valid: the OCSP status is revoked").then_some(())
    })
    .await;
}

/// nats-server needs no responder here, because it requires a staple.
#[tokio::test]
async fn without_an_ocsp_option_a_peer_that_dials_in_needs_no_responder() {
    let authority = authority().await;
    let myelin = Target::myelin();
    for service in [Service::Down, Service::Hanging] {
        authority.state().service = Service::Up;
        let a = start(&myelin, config(&authority, "a", None, "")).await;
        authority.state().service = service;
        await_route(&start(&myelin, config(&authority, "b", Some(&a), "ocsp: false")).await).await;
    }
}
