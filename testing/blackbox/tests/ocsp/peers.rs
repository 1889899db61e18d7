//! `ocsp_peer`: revocation checks of clients.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use testkit::{Client, Message};
use tokio::io::AsyncReadExt;

use super::authority::{Authority, RESPONDER, Service};
use super::{Peer, checking, checking_config};

const NO_CACHE: &str = "type: none";

async fn authority(clients: &[&'static str]) -> Authority {
    let authority = Authority::start().await;
    authority.issue("server", &[]);
    for name in clients {
        authority.issue(name, &[RESPONDER]);
    }
    authority
}

#[tokio::test]
async fn the_status_and_the_options_decide_on_a_client() {
    let authority = authority(&["good", "revoked", "unknown"]).await;
    authority.state().revoked.push("revoked");
    authority.state().unknown.push("unknown");
    // The server's certificate names no responder, so it is not checked.
    let peers = ["server", "good", "revoked", "unknown"].map(|name| Peer::new(&authority, name));
    let mut server = checking(&authority, "", NO_CACHE).await;
    for (options, service, expected) in [
        ("", Service::Up, [true, true, false, false]),
        ("unknown_is_good: true", Service::Up, [true, true, false, true]),
        ("warn_only: true", Service::Up, [true; 4]),
        ("allow_when_ca_unreachable: true", Service::Up, [true, true, false, false]),
        ("allow_when_ca_unreachable: true", Service::Down, [true; 4]),
        ("", Service::Down, [true, false, false, false]),
        ("ca_timeout: 0.05", Service::Hanging, [true, false, false, false]),
    ] {
        server.reload(&checking_config(&authority, options, NO_CACHE)).await.unwrap();
        authority.state().service = service;
        for (index, peer) in peers.iter().enumerate() {
            assert_eq!(
                peer.is_served(&server).await,
                expected[index],
                "{options}, {service:?}, peer {index}"
            );
        }
    }
    let varz = server.get_json("/varz").await;
    assert_eq!((&varz["tls_ocsp_peer_verify"], varz.get("ocsp_peer_cache")), (&json!(true), None));
}

#[tokio::test]
async fn an_overloaded_responder_gets_one_request_for_a_certificate_at_a_time() {
    let authority = authority(&["client"]).await;
    let config = checking_config(&authority, "ca_timeout: 3", NO_CACHE);
    let server = testkit::Server::start(&testkit::Target::myelin(), &config).await;
    let peer = Peer::new(&authority, "client");
    authority.state().service = Service::Hanging;
    let served = tokio::join!(peer.is_served(&server), peer.is_served(&server), peer.is_served(&server));
    assert_eq!((served, authority.state().received), ((false, false, false), 1));
    authority.state().service = Service::Down;
    assert!(!peer.is_served(&server).await);
    assert_eq!(authority.state().received, 2);
}

#[tokio::test]
async fn a_refused_client_gets_an_alert_in_each_kind_of_cipher_suite() {
    let authority = authority(&["client"]).await;
    authority.state().revoked.push("client");
    let server = checking(&authority, "", NO_CACHE).await;
    let mut refused = 0;
    for suite in rustls::crypto::ring::ALL_CIPHER_SUITES {
        let tcp = tokio::net::TcpStream::connect(server.client_addr()).await.unwrap();
        let connected = Peer::with_suites(&authority, "client", &[*suite])
            .0
            .connect("localhost".try_into().unwrap(), tcp);
        let error = match connected.await {
            Ok(mut stream) => stream.read_u8().await.unwrap_err(),
            Err(error) => error,
        };
        // TLS 1.2 suites for the other kind of key fail earlier.
        refused += usize::from(error.to_string().contains("BadCertificate"));
    }
    assert_eq!(refused, 6);
}

#[tokio::test]
async fn a_resumed_session_is_checked_again() {
    let authority = authority(&["client"]).await;
    let (server, peer) = (checking(&authority, "", NO_CACHE).await, Peer::new(&authority, "client"));
    assert!(peer.is_served(&server).await && peer.is_served(&server).await);
    authority.state().revoked.push("client");
    assert!(!peer.is_served(&server).await);
}

#[tokio::test]
async fn only_current_responses_of_the_ca_or_its_delegate_count() {
    let authority = authority(&["client"]).await;
    authority.issue("delegate", &["extendedKeyUsage=OCSPSigning\n"]);
    let server = checking(&authority, "allowed_clockskew: 100", NO_CACHE).await;
    let peer = Peer::new(&authority, "client");
    for (signer, lifetime, expected) in [
        (Some("delegate"), None, true),
        (Some("client"), None, false),
        (None, Some(-50), true),
        (None, Some(-150), false),
    ] {
        authority.state().signer = signer;
        authority.state().lifetime = lifetime;
        assert_eq!(peer.is_served(&server).await, expected, "{signer:?}, {lifetime:?}");
    }
}

/// Reads in raw mode, because the `nats` CLI has no schemas for these events.
async fn next_event(client: &mut Client) -> Message {
    loop {
        let frame = client.raw().next().await;
        if frame.verb() == "MSG" {
            return frame.message();
        }
    }
}

#[tokio::test]
async fn a_revoked_intermediate_rejects_the_client_with_events() {
    let authority = authority(&[]).await;
    authority.issue("intermediate", &[RESPONDER, "basicConstraints=critical,CA:TRUE\n"]);
    authority.issue_by("intermediate", "client", &[]);
    let (server, peer) = (checking(&authority, "", NO_CACHE).await, Peer::new(&authority, "client"));
    let login = json!({"user": "sys", "pass": "sys"});
    let mut system = Peer::new(&authority, "server").connect(&server, login).await.unwrap();
    system.subscribe("$SYS.SERVER.*.OCSP.>", "1").await;
    system.flush().await;
    assert!(peer.is_served(&server).await);
    authority.state().revoked.push("intermediate");
    assert!(!peer.is_served(&server).await);
    let id = system.info()["server_id"].as_str().unwrap().to_owned();
    for (subject, kind, reason) in [
        ("LINK.INVALID", "link_invalid", "Invalid OCSP response status: revoked"),
        ("CONN.REJECT", "reject", "client not OCSP valid"),
    ] {
        let message = next_event(&mut system).await;
        let event: Value = serde_json::from_str(&message.payload).unwrap();
        assert_eq!(message.subject, format!("$SYS.SERVER.{id}.OCSP.PEER.{subject}"));
        assert_eq!(event["type"], format!("io.nats.server.advisory.v1.ocsp_peer_{kind}"));
        assert_eq!((&event["reason"], &event["server"]["id"]), (&json!(reason), &json!(id)));
        let peer = &event["peer"];
        assert_eq!((&peer["subject"], &peer["issuer"]), (&json!("CN=client"), &json!("CN=intermediate")));
        let raw = STANDARD.decode(peer["raw"].as_str().unwrap()).unwrap();
        assert_eq!(peer["fingerprint"], STANDARD.encode(Sha256::digest(raw)));
        let (found, expected) = if kind == "reject" {
            (&event["kind"], "Client")
        } else {
            (&event["link"]["subject"], "CN=intermediate")
        };
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn a_responder_is_reached_through_the_http_proxy_unless_it_is_on_loopback() {
    let authority = authority(&["local"]).await;
    authority.issue("revoked", &["authorityInfoAccess=OCSP;URI:http://responder.invalid\n"]);
    authority.state().revoked.push("revoked");
    let proxy = crate::http_proxy::HttpProxy::start(&authority.url).await;
    let config = checking_config(&authority, "allow_when_ca_unreachable: true", NO_CACHE);
    let server =
        testkit::Builder::new(&crate::target()).config(config).env("HTTP_PROXY", &proxy.url).start().await;
    assert!(Peer::new(&authority, "local").is_served(&server).await);
    assert!(proxy.requests().is_empty());
    assert!(!Peer::new(&authority, "revoked").is_served(&server).await);
    assert!(proxy.requests()[0].starts_with("GET http://responder.invalid/"), "{:?}", proxy.requests());
}
