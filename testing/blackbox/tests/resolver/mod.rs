//! Account JWTs: their claims, the resolvers and the `$SYS.REQ.CLAIMS` API.

mod algorithms;
mod bootstrap;
mod capacity;
mod claims;
mod cluster;
mod deletions;
mod full;
mod http;
mod imports;
mod jetstream;
mod nsc;
mod older;
mod operator_expiry;
mod operator_reload;
mod url;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jwt::{Key, Operator, merged, now};
use testkit::{Client, Server, eventually};

const FULL: &str = r#"{type: full, dir: "%DIR%/jwt", allow_delete: true, interval: "250ms"}"#;
const UPDATE: &str = "$SYS.REQ.CLAIMS.UPDATE";
const EXPIRED: &str = "Account Authentication Expired";

/// An operator whose account JWTs have increasing times of issue, so that each is newer than the last.
struct Issuer {
    operator: Operator,
    issued_at: AtomicU64,
}

impl Issuer {
    fn new() -> Self {
        Self { operator: Operator::default(), issued_at: AtomicU64::new(now() - 1000) }
    }

    /// An account JWT with this `nats` object.
    fn account(&self, key: &Key, nats: Value) -> String {
        self.account_with(key, json!({"nats": nats}))
    }

    fn account_with(&self, key: &Key, claims: Value) -> String {
        self.operator.account(key, merged(json!({"iat": self.issued_at.fetch_add(1, Relaxed)}), claims))
    }

    /// A signed request to delete an account.
    fn deletion(&self, key: &Key) -> String {
        let signer = &self.operator.key;
        signer.issue(json!({"sub": signer.public(), "nats": {"accounts": [key.public()]}}))
    }

    fn config(&self, resolver: &str, preload: &[&str]) -> String {
        self.operator.config(resolver, preload)
    }

    /// A monitored server with this resolver.
    async fn server(&self, resolver: &str, preload: &[&str]) -> Server {
        crate::monitored(&self.config(resolver, preload)).await
    }

    /// Sends a request in the system account, and returns the first response.
    async fn ask(&self, server: &Server, subject: &str, body: &str) -> String {
        requester(server, &self.operator.system).await.request(subject, "", body).await.payload
    }

    async fn ask_json(&self, server: &Server, subject: &str, body: &str) -> Value {
        serde_json::from_str(&self.ask(server, subject, body).await).unwrap()
    }

    /// Sends a change, and requires that this many servers accept it.
    async fn change(&self, server: &Server, subject: &str, body: &str, servers: usize) {
        let mut client = self.operator.system_client(server).await;
        let inbox = testkit::inbox();
        client.subscribe(&inbox, "1").await;
        client.request(subject, &inbox, body).await;
        for _ in 0..servers {
            let response: Value = serde_json::from_str(&client.message().await.payload).unwrap();
            assert_eq!(response["data"]["code"], 200, "{response}");
        }
    }

    /// Pushes an account to a single server, with any resolver.
    async fn push(&self, server: &Server, token: &str) {
        let key = testkit::jwt::payload(token)["sub"].as_str().unwrap().to_owned();
        self.change(server, &format!("$SYS.REQ.ACCOUNT.{key}.CLAIMS.UPDATE"), token, 1).await;
    }

    async fn delete(&self, server: &Server, key: &Key) {
        self.change(server, "$SYS.REQ.CLAIMS.DELETE", &self.deletion(key), 1).await;
    }
}

/// A client of a new user of the account.
async fn connect(server: &Server, account: &Key) -> Client {
    account.issue_user(json!({})).connect(server).await
}

/// The same with an inbox for requests.
async fn requester(server: &Server, account: &Key) -> JetStream {
    JetStream::over(connect(server, account).await).await
}

async fn is_admitted(server: &Server, account: &Key) -> bool {
    account.issue_user(json!({})).attempt(server).await.read_until_pong().await
}

async fn await_admitted(server: &Server, account: &Key) {
    eventually("the account's users are admitted", async || is_admitted(server, account).await.then_some(()))
        .await;
}

/// The account's details in `/accountz`.
async fn detail(server: &Server, account: &Key) -> Value {
    server.get_json(&format!("/accountz?acc={}", account.public())).await["account_detail"].take()
}

/// The contents of the account's file in the server's resolver directory.
fn stored(server: &Server, account: &Key) -> Option<String> {
    std::fs::read_to_string(server.dir().join(format!("jwt/{}.jwt", account.public()))).ok()
}
