//! Login with nkeys, user JWTs and auth callout.

mod account_updates;
mod callout;
mod callout_operator;
mod monitoring;
mod nkeys;
mod pinned_certificates;
mod proxies;
mod scopes;
pub(crate) mod service;
mod user_claims;
mod websocket;

use serde_json::{Value, json};
use testkit::jwt::{Key, Operator, User, merged};
use testkit::{Client, Frame, Server};

use crate::monitored;

const VIOLATION: &str = "Authorization Violation";

/// Sends CONNECT and PING. `fields` sees the client after INFO, so it can sign the nonce.
async fn attempt(server: &Server, fields: impl FnOnce(&Client) -> Value) -> Client {
    let mut client = Client::open(server.client_addr()).await;
    let fields = fields(&client);
    send_connect(&mut client, fields).await;
    client
}

async fn send_connect(client: &mut Client, fields: Value) {
    let fields = merged(json!({"verbose": false, "headers": true, "protocol": 1}), fields);
    client.send(format!("CONNECT {fields}\r\nPING\r\n")).await;
}

async fn admitted(server: &Server, fields: impl FnOnce(&Client) -> Value) -> Client {
    let mut client = attempt(server, fields).await;
    client.expect("PONG\r\n").await;
    client
}

async fn refused(server: &Server, fields: impl FnOnce(&Client) -> Value) {
    attempt(server, fields).await.expect_fatal(VIOLATION).await;
}

async fn user_refused(server: &Server, user: &User) {
    user.attempt(server).await.expect_fatal(VIOLATION).await;
}

/// Requires that the server closes the connection with this error, whatever it sends before.
async fn expect_end(client: &mut Client, text: &str) {
    let lines: Vec<String> = client.read_to_end().await.iter().map(Frame::line).collect();
    assert_eq!(lines.last(), Some(&format!("-ERR '{text}'")), "{lines:?}");
}

async fn may_publish(client: &mut Client, subject: &str) -> bool {
    client.publish(subject, "").await;
    is_permitted(client, &format!("Publish to \"{subject}\"")).await
}

async fn may_subscribe(client: &mut Client, subject: &str) -> bool {
    client.send(format!("SUB {subject} probe\r\nUNSUB probe\r\n")).await;
    is_permitted(client, &format!("Subscription to \"{subject}\"")).await
}

async fn is_permitted(client: &mut Client, operation: &str) -> bool {
    let lines: Vec<String> = client.drain().await.iter().map(Frame::line).collect();
    assert!(
        lines.is_empty() || lines == [format!("-ERR 'Permissions Violation for {operation}'")],
        "{lines:?}"
    );
    lines.is_empty()
}

async fn next_json(client: &mut Client) -> Value {
    serde_json::from_str(&client.message().await.payload).unwrap()
}

/// The client's user, account and permissions.
async fn user_info(client: &mut Client) -> Value {
    client.ask("$SYS.REQ.USER.INFO", "").await["data"].take()
}

/// A server in operator mode with one account besides the system account.
struct Tenant {
    server: Server,
    operator: Operator,
    account: Key,
}

impl Tenant {
    async fn start(claims: Value) -> Self {
        Self::start_with(Key::account(), claims, "").await
    }

    async fn start_with(account: Key, claims: Value, config: &str) -> Self {
        let operator = Operator::default();
        let trust =
            operator.config(r#"{type: full, dir: "%DIR%/jwt"}"#, &[&operator.account(&account, claims)]);
        let server = monitored(&format!("{trust}authorization {{ timeout: 10 }}\n{config}")).await;
        Self { server, operator, account }
    }

    /// Replaces the account's claims through the system account.
    async fn update(&self, claims: Value) {
        let mut system = self.operator.system_client(&self.server).await;
        let subject = format!("$SYS.REQ.ACCOUNT.{}.CLAIMS.UPDATE", self.account.public());
        let response = system.ask(&subject, &self.operator.account(&self.account, claims)).await;
        assert_eq!(response["data"]["code"], 200, "{response}");
    }

    async fn connect(&self, claims: Value) -> Client {
        self.account.issue_user(claims).connect(&self.server).await
    }

    async fn refuse(&self, claims: Value) {
        user_refused(&self.server, &self.account.issue_user(claims)).await;
    }
}
