//! A page of another origin gets nothing unless it is listed, or presents credentials itself.

use serde_json::{Value, json};
use testkit::certs::{self, Authority};
use testkit::jwt::{Key, Operator};
use testkit::websocket::{BINARY, WebSocket, frame, request};
use testkit::{Builder, Server, Target};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::block;
use crate::mqtt::client::Connect;

const OWN: &str = "http://nats.example";
const OWN_WITH_TLS: &str = "https://nats.example";
const APP: &str = "capacitor://localhost";
const OTHER: &str = "https://other.example";
const LISTED: &str = "allowed_origins: [\"https://other.example\"]";

async fn myelin(options: &str, top: &str) -> Server {
    Builder::new(&Target::myelin()).config(block(options) + top).monitoring().start().await
}

fn upgrade(origin: &str) -> String {
    upgrade_at("nats.example", origin)
}

fn upgrade_at(host: &str, origin: &str) -> String {
    request(&format!("Origin: {origin}\r\nCookie: session=secret\r\n"))
        .replace("Host: localhost", &format!("Host: {host}"))
}

/// Whether a PING is answered after a CONNECT with these fields. With `null` it comes first.
async fn is_served(socket: WebSocket, fields: &Value) -> bool {
    let mut client = socket.client().await;
    let connect = if fields.is_null() { String::new() } else { format!("CONNECT {fields}\r\n") };
    client.send(format!("{connect}PING\r\n")).await;
    loop {
        match &*client.next().await.line() {
            "+OK" => {}
            "PONG" => return true,
            "-ERR 'Authorization Violation'" => return false,
            line => panic!("{line}"),
        }
    }
}

async fn admits(server: &Server, origin: &str, fields: &Value) -> bool {
    is_served(WebSocket::attempt(server.websocket_addr(), &upgrade(origin)).await, fields).await
}

#[tokio::test]
async fn a_cookie_logs_in_only_pages_of_its_own_origin_or_a_listed_one() {
    let (cookie, token) = ("token_cookie: session", "authorization { token: secret, timeout: 60 }");
    let server = myelin(cookie, token).await;
    // The second is the own origin behind a proxy that terminates TLS.
    for origin in [OWN, OWN_WITH_TLS] {
        assert!(admits(&server, origin, &json!({})).await, "{origin}");
    }
    for origin in [
        OTHER,
        "http://nats.example:81",
        "http://a.nats.example",
        "null",
        APP,
        "chrome-extension://abc",
        "file://",
    ] {
        assert!(!admits(&server, origin, &json!({})).await, "{origin}");
        assert!(!admits(&server, origin, &json!({"user": "any"})).await, "{origin}");
        assert!(admits(&server, origin, &json!({"auth_token": "secret"})).await, "{origin}");
    }
    server.await_log("add it to websocket.allowed_origins").await;
    assert!(admits(&myelin(&format!("{cookie}, {LISTED}"), token).await, OTHER, &json!({})).await);
}

#[tokio::test]
async fn a_page_of_another_origin_is_not_admitted_without_a_login() {
    let users = "authorization { timeout: 60, users: [{user: u, password: p}] }, no_auth_user: u";
    for top in ["", users] {
        let (server, listing) = (myelin("", top).await, myelin(LISTED, top).await);
        for fields in [Value::Null, json!({})] {
            assert!(admits(&server, OWN, &fields).await, "{top} {fields}");
            assert!(!admits(&server, APP, &fields).await, "{top} {fields}");
            assert!(!admits(&server, OTHER, &fields).await, "{top} {fields}");
            assert!(admits(&listing, OTHER, &fields).await, "{top} {fields}");
        }
        assert!(!admits(&server, OTHER, &json!({"auth_token": "made up"})).await, "{top}");
        assert_eq!(admits(&server, OTHER, &json!({"user": "u", "pass": "p"})).await, top == users);
    }
}

#[tokio::test]
async fn a_listed_app_logs_in_with_a_cookie() {
    let options = format!("token_cookie: session, allowed_origins: [{APP:?}]");
    let server = myelin(&options, "authorization { token: secret, timeout: 60 }").await;
    assert!(admits(&server, APP, &json!({})).await);
    let other = WebSocket::attempt(server.websocket_addr(), &upgrade("ionic://localhost")).await;
    assert_eq!(other.status(), Some(403));
}

#[tokio::test]
async fn a_loopback_host_trusts_pages_on_other_loopback_ports_unless_origins_are_listed() {
    let (server, listing) = (myelin("", "").await, myelin(LISTED, "").await);
    for (host, origin, is_admitted) in [
        ("127.0.0.1:8080", "http://127.0.0.1:5173", true),
        ("127.0.0.1:8080", "http://localhost:5173", true),
        ("localhost:8080", "https://[::1]:5173", true),
        ("nats.example", "http://localhost:5173", false),
        ("localhost:8080", "http://localhost.example", false),
        ("localhost:8080", OTHER, false),
        ("localhost:8080", APP, false),
        ("localhost:8080", "null", false),
    ] {
        let request = upgrade_at(host, origin);
        let socket = WebSocket::attempt(server.websocket_addr(), &request).await;
        assert_eq!(is_served(socket, &json!({})).await, is_admitted, "{origin} at {host}");
        let socket = WebSocket::attempt(listing.websocket_addr(), &request).await;
        assert_eq!(socket.status(), Some(if origin == OTHER { 101 } else { 403 }), "{origin} at {host}");
    }
}

#[tokio::test]
async fn the_default_sentinel_is_not_for_pages_of_another_origin() {
    let (operator, account) = (Operator::default(), Key::account());
    let [sentinel, user] = [(); 2].map(|()| account.issue_user(json!({"nats": {"bearer_token": true}})).jwt);
    let trust = operator.memory_config(&[&operator.account(&account, json!({}))]);
    let server =
        myelin("", &format!("{trust}default_sentinel: \"{sentinel}\", authorization {{ timeout: 60 }}"))
            .await;
    for fields in [json!({}), json!({"jwt": "made up"})] {
        assert!(admits(&server, OWN, &fields).await, "{fields}");
        assert!(!admits(&server, OTHER, &fields).await, "{fields}");
    }
    assert!(admits(&server, OTHER, &json!({"jwt": user})).await);
}

#[tokio::test]
async fn the_paths_of_mqtt_and_leafnodes_follow_the_same_rule() {
    let top = crate::mqtt::config("", "leafnodes { listen: \"127.0.0.1:-1\" }");
    let server = myelin("", &top).await;
    for (origin, code, status) in [(OWN, 0, 101), (OTHER, 5, 403)] {
        let to = async |path| {
            WebSocket::attempt(server.websocket_addr(), &upgrade(origin).replacen('/', path, 1)).await
        };
        let mut socket = to("/mqtt").await;
        socket.send(&frame(BINARY, &Connect::clean("").encode())).await;
        assert_eq!(socket.next().await.unwrap().payload, [0x20, 2, 0, code], "{origin}");
        assert_eq!(to("/leafnode").await.status(), Some(status), "{origin}");
    }
}

#[tokio::test]
async fn the_certificate_of_a_browser_logs_in_only_pages_of_its_own_origin() {
    let authority = Authority::new("ca");
    let config = crate::mqtt::config(
        "",
        "websocket { listen: \"127.0.0.1:-1\", tls { verify_and_map: true, ca_file: \"%DIR%/ca.pem\"
            cert_file: \"%DIR%/ws-cert.pem\", key_file: \"%DIR%/ws-key.pem\" } }
         authorization { timeout: 60, users: [{user: \"CN=ann\"}] }",
    );
    let builder = Builder::new(&Target::myelin()).file("ca.pem", authority.pem());
    let server = builder.identity("ws", &authority.server("ws")).config(config).start().await;
    let identity = authority.server("ann");
    for (origin, is_own) in [(OWN_WITH_TLS, true), (OWN, false), (OTHER, false)] {
        let to = async |path| {
            let stream = certs::connect(server.websocket_addr(), &authority, Some(&identity)).await.unwrap();
            WebSocket::over(stream, &upgrade(origin).replacen('/', path, 1)).await
        };
        assert_eq!(is_served(to("/").await, &json!({"user": "any"})).await, is_own, "{origin}");
        let mut socket = to("/mqtt").await;
        socket.send(&frame(BINARY, &Connect::clean("").encode())).await;
        assert_eq!(socket.next().await.unwrap().payload[3] == 0, is_own, "{origin}");
    }
}

#[tokio::test]
async fn only_listed_origins_may_read_the_monitoring_port() {
    for (options, origin, is_readable) in [("", OTHER, false), (LISTED, OTHER, true), (LISTED, OWN, false)] {
        let server = myelin(options, "").await;
        let mut stream = tokio::net::TcpStream::connect(server.monitoring_addr()).await.unwrap();
        stream.write_all(format!("GET /varz HTTP/1.0\r\nOrigin: {origin}\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let allowed = response.lines().find_map(|line| line.strip_prefix("access-control-allow-origin: "));
        assert_eq!(allowed, is_readable.then_some(origin), "{options}: {response}");
    }
}
