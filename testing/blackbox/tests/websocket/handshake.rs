//! The HTTP upgrade, and the listener's INFO and monitoring.

use serde_json::json;
use testkit::websocket::{BINARY, WebSocket, frame, request};
use testkit::{Client, Server};

use super::{block, client, connected, server};
use crate::target;

async fn status(server: &Server, request: &str) -> Option<u16> {
    WebSocket::attempt(server.websocket_addr(), request).await.status()
}

#[tokio::test]
async fn the_response_proves_the_key_and_has_the_configured_headers() {
    let server = server("headers { \"X-Frame-Options\": \"DENY\" }", "").await;
    let socket = WebSocket::open(server.websocket_addr(), "").await;
    assert_eq!(
        socket.response,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nX-Frame-Options: DENY\r\n\r\n"
    );
}

#[tokio::test]
async fn invalid_requests_get_an_http_error() {
    let server = server("", "").await;
    for (valid, invalid, expected) in [
        ("GET", "POST", 405),
        ("Host: localhost", "Host:", 400),
        ("Upgrade: websocket", "Upgrade: h2c", 400),
        ("Connection: Upgrade", "Connection: keep-alive", 400),
        ("Sec-WebSocket-Key", "Other", 400),
        ("dGhlIHNhbXBsZSBub25jZQ==", "c2hvcnQ=", 400),
        ("Version: 13", "Version: 8", 400),
        ("GET /", "GET /prefix/mqtt?query", 404),
    ] {
        let socket = WebSocket::attempt(server.websocket_addr(), &request("").replace(valid, invalid)).await;
        assert_eq!(socket.status(), Some(expected), "{invalid}");
        assert_eq!(socket.header("Sec-WebSocket-Version"), Some("13"), "{invalid}");
    }
    assert_eq!(status(&server, "CONNECT {}\r\nPING\r\n").await, Some(400));
    assert_ne!(status(&server, &(request("") + "early")).await, Some(101));
    // nats-server upgrades and then closes.
    let expected = if target().is_myelin() { 404 } else { 101 };
    assert_eq!(status(&server, &request("").replace("GET /", "GET /leafnode")).await, Some(expected));
    let lenient =
        request("").replace("GET /", "GET /any/path").replace("n: Upgrade", "n: keep-alive, UPGRADE");
    assert_eq!(status(&server, &lenient).await, Some(101));
}

#[tokio::test]
async fn a_request_is_limited_in_size() {
    let server = server("", "").await;
    let cookie = |length| request(&format!("Cookie: a={}\r\n", "x".repeat(length)));
    assert_eq!(status(&server, &cookie(30_000)).await, Some(101));
    assert_ne!(status(&server, &cookie(2 << 20)).await, Some(101));
    if target().is_myelin() {
        assert_eq!(status(&server, &cookie(40_000)[..32 * 1024]).await, Some(431));
        assert_eq!(status(&server, &request(&"A: b\r\n".repeat(128))).await, Some(431));
    }
}

#[tokio::test]
async fn an_unfinished_request_is_closed_after_the_handshake_timeout() {
    let server = server("handshake_timeout: \"200ms\"", "").await;
    for sent in ["", "GET / HTTP/1.1\r\nHost: localhost\r\n"] {
        let mut stalled = Client::dial(server.websocket_addr()).await;
        stalled.send(sent).await;
        assert!(!stalled.read_until_lost().await.contains("101"));
    }
}

#[tokio::test]
async fn origins_are_compared_by_scheme_host_and_port() {
    let listed = "allowed_origins: [\"https://app.example.com\", \"http://localhost:8080\"]";
    let both = format!("same_origin: true\n{listed}");
    let cases: [(&str, &[&str], &[&str]); 4] = [
        ("", &["https://other.example.com", "null"], &[]),
        (
            "same_origin: true",
            &["http://localhost", "http://LOCALHOST:80"],
            &["https://localhost", "https://localhost:80", "http://localhost:81", "http://other", "null"],
        ),
        (
            listed,
            &["https://app.example.com", "https://APP.example.com:443", "http://localhost:8080"],
            &["http://app.example.com", "https://app.example.com.example.net", "http://localhost", "null"],
        ),
        (&both, &[], &["http://localhost", "https://app.example.com"]),
    ];
    for (options, allowed, refused) in cases {
        let server = server(options, "").await;
        assert_eq!(status(&server, &request("")).await, Some(101), "{options}");
        for (origins, expected) in [(allowed, 101), (refused, 403)] {
            for (origin, name) in
                origins.iter().flat_map(|origin| [(origin, "Origin"), (origin, "Sec-WebSocket-Origin")])
            {
                let found = status(&server, &request(&format!("{name}: {origin}\r\n"))).await;
                assert_eq!(found, Some(expected), "{name}: {origin} with {options}");
            }
        }
    }
}

#[tokio::test]
async fn info_and_varz_describe_the_listener() {
    let options = "compression: true, same_origin: true, advertise: \"ws.example.com\", handshake_timeout: 20
                   allowed_origins: [\"https://app.example.com\"]";
    let server = server(options, "").await;
    let port = server.websocket_addr().port();
    let client = client(&server, "").await;
    let info = client.info();
    assert_eq!((&info["host"], &info["port"]), (&json!("127.0.0.1"), &json!(port)));
    for absent in ["tls_required", "auth_required", "connect_urls", "ws_connect_urls", "nonce"] {
        assert_eq!(info.get(absent), None, "{absent}");
    }
    assert_eq!(
        server.get_json("/varz").await["websocket"],
        json!({
            "host": "127.0.0.1", "port": port, "advertise": "ws.example.com", "handshake_timeout": 20_000_000_000u64,
            "no_tls": true, "same_origin": true, "allowed_origins": ["https://app.example.com"], "compression": true,
        })
    );
}

#[tokio::test]
async fn credentials_of_the_block_are_announced_only_to_its_clients() {
    let server = server("authorization { token: secret }", "").await;
    let client = WebSocket::open(server.websocket_addr(), "").await.client().await;
    assert_eq!(client.info()["auth_required"], true);
    assert_eq!(Client::open(server.client_addr()).await.info().get("auth_required"), None);
}

#[tokio::test]
async fn the_forwarded_address_is_logged_but_not_trusted() {
    let server = server("", "max_payload: 100").await;
    let mut socket = connected(&server, "X-Forwarded-For: 192.0.2.7\r\n", "").await;
    assert_eq!(server.get_json("/connz").await["connections"][0]["ip"], "127.0.0.1");
    socket.send(&frame(BINARY, b"PUB a 101\r\n")).await;
    server.await_log("192.0.2.7/127.0.0.1:").await;
}

#[tokio::test]
async fn websocket_clients_count_against_max_connections() {
    let server = server("", "max_connections: 1").await;
    let _first = Client::ready(&server).await;
    let mut second = WebSocket::open(server.websocket_addr(), "").await;
    second.read_until("-ERR 'maximum connections exceeded'").await;
    assert_eq!(second.read_close().await, (Some(1008), "Maximum Connections Exceeded".to_owned()));
}

#[tokio::test]
async fn a_reload_keeps_clients_and_cannot_change_the_listener() {
    let mut server = server("", "").await;
    let mut client = client(&server, "").await;
    server.reload(&format!("{}ping_max: 5", block(""))).await.unwrap();
    for config in [block("compression: true"), String::new()] {
        let refusal = server.reload(&config).await.unwrap_err();
        assert!(refusal.contains("not supported for Websocket"), "{refusal}");
    }
    client.flush().await;
}
