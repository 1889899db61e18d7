//! WebSocket over TLS.

use serde_json::json;
use testkit::certs::{self, Authority, Identity};
use testkit::websocket::{OFFER_DEFLATE, WebSocket, request};
use testkit::{Builder, Client, Server};

use super::{BROWSER, survives_a_backlog};
use crate::target;

async fn server(authority: &Authority, tls: &str, options: &str) -> Server {
    let files = "cert_file: \"%DIR%/ws-cert.pem\", key_file: \"%DIR%/ws-key.pem\", ca_file: \"%DIR%/ca.pem\"";
    let config = format!("websocket {{ listen: \"127.0.0.1:-1\"\ntls {{ {files}\n{tls} }}\n{options} }}");
    let builder =
        Builder::new(&target()).file("ca.pem", authority.pem()).identity("ws", &authority.server("ws"));
    builder.config(config).start().await
}

/// `None` if the TLS handshake or the upgrade fails.
async fn client(
    server: &Server,
    authority: &Authority,
    identity: Option<&Identity>,
    headers: &str,
) -> Option<Client> {
    let stream = certs::connect(server.websocket_addr(), authority, identity).await.ok()?;
    let socket = Some(WebSocket::over(stream, &request(headers)).await)
        .filter(|socket| socket.status() == Some(101))?;
    let mut client = socket.client().await;
    client.connect(json!({})).await;
    Some(client)
}

#[tokio::test]
async fn messages_cross_over_tls() {
    let authority = Authority::new("ca");
    let server = server(&authority, "", "compression: true").await;
    let mut publisher = client(&server, &authority, None, "").await.unwrap();
    assert_eq!(publisher.info()["tls_required"], true);
    assert_eq!(Client::open(server.client_addr()).await.info().get("tls_required"), None);
    for headers in ["", BROWSER, OFFER_DEFLATE] {
        survives_a_backlog(&mut publisher, &mut client(&server, &authority, None, headers).await.unwrap())
            .await;
    }
    assert_ne!(WebSocket::attempt(server.websocket_addr(), &request("")).await.status(), Some(101));
}

#[tokio::test]
async fn the_same_origin_of_a_tls_listener_is_https() {
    let authority = Authority::new("ca");
    let server = server(&authority, "", "same_origin: true").await;
    assert!(client(&server, &authority, None, "Origin: https://localhost\r\n").await.is_some());
    assert!(client(&server, &authority, None, "Origin: http://localhost:443\r\n").await.is_none());
}

#[tokio::test]
async fn verify_requires_a_trusted_client_certificate() {
    let authority = Authority::new("ca");
    let server = server(&authority, "verify: true", "").await;
    assert!(client(&server, &authority, Some(&authority.server("app")), "").await.is_some());
    assert!(client(&server, &authority, Some(&Authority::new("other").server("app")), "").await.is_none());
    assert!(client(&server, &authority, None, "").await.is_none());
}

#[tokio::test]
async fn a_reload_replaces_the_certificate_and_keeps_connections() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let server = server(&old, "", "").await;
    let mut connected = client(&server, &old, None, "").await.unwrap();
    new.server("ws").write(server.dir(), "ws");
    server.reload_as_is().await.unwrap();
    assert!(client(&server, &old, None, "").await.is_none());
    assert!(client(&server, &new, None, "").await.is_some());
    server.write_file("ws-key.pem", "not a key");
    server.reload_as_is().await.unwrap_err();
    assert!(client(&server, &new, None, "").await.is_some());
    connected.flush().await;
}

#[tokio::test]
async fn plain_http_gets_status_400() {
    let server = server(&Authority::new("ca"), "", "").await;
    let stream = tokio::net::TcpStream::connect(server.websocket_addr()).await.unwrap();
    assert_eq!(WebSocket::over(Box::new(stream), &request("")).await.status(), Some(400));
}
