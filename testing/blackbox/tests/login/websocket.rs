//! Login on the WebSocket listener: its own settings, cookies and connection types.

use serde_json::{Value, json};
use testkit::certs::{self, Authority, Names};
use testkit::jwt::Key;
use testkit::websocket::{WebSocket, request};
use testkit::{Builder, Client, Server};

use super::nkeys::signed;
use super::service::Service;
use super::{Tenant, VIOLATION, admitted, refused, send_connect, user_info};
use crate::{monitored, target};

const USERS: &str = "accounts { A { users: [
    {user: any, password: pw},
    {user: web, password: pw, allowed_connection_types: [WEBSOCKET]},
    {user: tcp, password: pw, allowed_connection_types: [STANDARD]},
] } }";

fn block(options: &str) -> String {
    format!("websocket {{ listen: \"127.0.0.1:-1\", no_tls: true\n{options} }}\n")
}

fn password(user: &str) -> Value {
    json!({"user": user, "pass": "pw"})
}

async fn open(server: &Server, cookies: &str) -> Client {
    let header = if cookies.is_empty() { String::new() } else { format!("Cookie: {cookies}\r\n") };
    WebSocket::open(server.websocket_addr(), &header).await.client().await
}

/// Sends CONNECT, and returns the client if the server admits it.
async fn finish(mut client: Client, fields: Value) -> Option<Client> {
    send_connect(&mut client, fields).await;
    let line = client.next().await.line();
    assert!(line == "PONG" || line == format!("-ERR '{VIOLATION}'"), "{line}");
    (line == "PONG").then_some(client)
}

async fn log_in(server: &Server, cookies: &str, fields: Value) -> Option<Client> {
    finish(open(server, cookies).await, fields).await
}

async fn user_of(client: Option<Client>) -> Value {
    user_info(&mut client.expect("admitted")).await["user"].take()
}

#[tokio::test]
async fn connection_types_apply_on_both_listeners() {
    let server = monitored(&(block("") + USERS)).await;
    let _web = log_in(&server, "", password("web")).await.unwrap();
    assert_eq!(server.get_json("/connz").await["connections"][0]["type"], "websocket");
    assert!(log_in(&server, "", password("any")).await.is_some());
    assert!(log_in(&server, "", password("tcp")).await.is_none());
    assert!(log_in(&server, "", json!({})).await.is_none());
    admitted(&server, |_| password("tcp")).await;
    refused(&server, |_| password("web")).await;
}

#[tokio::test]
async fn the_credentials_of_the_block_replace_those_of_the_server() {
    let own = [("user: web, password: pw", password("web")), ("token: web", json!({"auth_token": "web"}))];
    for (authorization, fields) in own {
        let block = block(&format!("authorization {{ {authorization} }}"));
        let mut server = monitored(&format!("{block}authorization {{ user: tcp, password: pw }}")).await;
        let mut client = log_in(&server, "", fields.clone()).await.unwrap();
        assert!(log_in(&server, "", password("tcp")).await.is_none());
        refused(&server, |_| fields.clone()).await;

        server.reload(&block).await.unwrap();
        // nats-server closes every client whose user name is not in a list of users.
        if target().is_myelin() {
            client.expect_silence().await;
        }
        admitted(&server, |_| json!({})).await;
        assert_eq!(open(&server, "").await.info()["auth_required"], true);
        assert!(log_in(&server, "", json!({})).await.is_none());
    }
}

#[tokio::test]
async fn each_listener_has_its_no_auth_user() {
    let server = monitored(&format!("{}{USERS}", block("no_auth_user: web"))).await;
    assert_eq!(user_of(log_in(&server, "", json!({})).await).await, "web");
    assert_eq!(user_of(log_in(&server, "", password("any")).await).await, "any");
    refused(&server, |_| json!({})).await;

    let server = monitored(&format!("{}{USERS}\nno_auth_user: tcp", block(""))).await;
    admitted(&server, |_| json!({})).await;
    assert!(log_in(&server, "", json!({})).await.is_none());
    let mut without_connect = open(&server, "").await;
    without_connect.op("SUB > 1").await;
    without_connect.expect_error(VIOLATION).await;
}

#[tokio::test]
async fn cookies_supply_what_connect_lacks() {
    let server = monitored(&(block("user_cookie: u, pass_cookie: p") + USERS)).await;
    assert_eq!(user_of(log_in(&server, "u=web; p=pw", json!({})).await).await, "web");
    assert_eq!(user_of(log_in(&server, "u=web; p=pw", json!({"user": "any"})).await).await, "any");
    assert!(log_in(&server, "u=web; p=wrong", json!({})).await.is_none());
    assert!(log_in(&server, "u=web; p=pw", json!({"pass": "wrong"})).await.is_none());

    let server = monitored(&block("token_cookie: t, authorization { token: web }")).await;
    assert!(log_in(&server, "other=1; t=web", json!({})).await.is_some());
    assert!(log_in(&server, "other=web", json!({})).await.is_none());
}

#[tokio::test]
async fn a_jwt_cookie_is_a_login_only_for_a_bearer_token() {
    let tenant = Tenant::start_with(Key::account(), json!({}), &block("jwt_cookie: j")).await;
    let server = &tenant.server;
    let user = |nats: Value| tenant.account.issue_user(json!({"nats": nats}));
    let bearer = user(json!({"bearer_token": true, "allowed_connection_types": ["WEBSOCKET"]}));
    let client = log_in(server, &format!("j={}", bearer.jwt), json!({})).await;
    assert_eq!(user_of(client).await, bearer.key.public());
    let standard = user(json!({"bearer_token": true, "allowed_connection_types": ["STANDARD"]}));
    assert!(log_in(server, &format!("j={}", standard.jwt), json!({})).await.is_none());

    let signing = user(json!({}));
    assert!(log_in(server, &format!("j={}", signing.jwt), json!({})).await.is_none());
    let client = open(server, &format!("j={}", signing.jwt)).await;
    let fields = json!({"sig": signing.key.sign_nonce(&client)});
    assert!(finish(client, fields).await.is_some());
}

#[tokio::test]
async fn a_callout_service_with_an_nkey_sees_cookies() {
    let (issuer, key) = (Key::account(), Key::user());
    let callout = format!("auth_callout {{ issuer: {}, auth_users: [{}] }}", issuer.public(), key.public());
    let users = format!("authorization {{ timeout: 10, users: [{{nkey: {}}}], {callout} }}", key.public());
    let server = monitored(&(block("token_cookie: t") + &users)).await;
    let own = open(&server, "").await;
    let fields = signed(&key)(&own);
    let mut service = Service::new(finish(own, fields).await.unwrap(), &issuer, None).await;
    let mut client = open(&server, "t=session").await;
    send_connect(&mut client, json!({})).await;
    let request = service.next().await;
    assert_eq!(request.claims["nats"]["connect_opts"]["auth_token"], "session");
    assert_eq!(request.claims["nats"]["client_info"]["type"], "websocket");
    service.allow(&request, &issuer, json!({"aud": "$G"})).await;
    client.expect("PONG\r\n").await;
}

#[tokio::test]
async fn the_block_has_its_own_timeout_and_ping_interval() {
    let server =
        monitored(&(block("authorization { timeout: 0.2 }") + "authorization { token: t, timeout: 600 }"))
            .await;
    let mut tcp = Client::open(server.client_addr()).await;
    open(&server, "").await.expect_error("Authentication Timeout").await;
    tcp.connect(json!({"auth_token": "t"})).await;

    let server = monitored(&(block("ping_interval: \"1s\"") + "ping_max: 1")).await;
    let (mut tcp, mut client) = (Client::ready(&server).await, open(&server, "").await);
    client.raw().op("CONNECT {\"verbose\":false}").await;
    client.expect("PING\r\n").await;
    client.expect_error("Stale Connection").await;
    tcp.expect_silence().await;
}

#[tokio::test]
async fn a_user_that_certificates_map_to_cannot_be_claimed_on_the_other_listener() {
    let authority = Authority::new("ca");
    let config = "websocket { listen: \"127.0.0.1:-1\", tls {
            cert_file: \"%DIR%/ws-cert.pem\", key_file: \"%DIR%/ws-key.pem\", ca_file: \"%DIR%/ca.pem\"
            verify_and_map: true, timeout: 10
        } }
        authorization { users: [
            {user: \"tcp@example.com\", password: pw, allowed_connection_types: [STANDARD]},
            {user: \"ann@example.com\"},
        ] }";
    let builder =
        Builder::new(&target()).file("ca.pem", authority.pem()).identity("ws", &authority.server("ws"));
    let server = builder.config(config).start().await;
    let with_certificate = async |email: &[&str]| {
        let identity = authority.issue(&Names { common: "client", email, ..Names::default() });
        let stream = certs::connect(server.websocket_addr(), &authority, Some(&identity)).await.unwrap();
        finish(WebSocket::over(stream, &request("")).await.client().await, json!({})).await
    };
    assert_eq!(
        user_of(with_certificate(&["tcp@example.com", "ann@example.com"]).await).await,
        "ann@example.com"
    );
    assert!(with_certificate(&["bob@example.com"]).await.is_none());
    admitted(&server, |_| password("tcp@example.com")).await;
    refused(&server, |_| json!({"user": "ann@example.com"})).await;
}
