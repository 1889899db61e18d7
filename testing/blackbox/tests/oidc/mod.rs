//! Logins with OIDC tokens. nats-server has no such feature, so these tests always run Myelin.

mod issuer;
mod keys;
mod logins;

use serde_json::json;
use testkit::{Builder, Client, Server, Target, eventually};

/// A configuration in which subject `web` of the issuer logs in as user `web`.
fn config(issuer: &str, options: &str) -> String {
    format!(
        "oidc: [{{ issuer: \"{issuer}\", audiences: [nats]\n{options} }}]\n\
         authorization {{ users: [{{ user: web, oidc: {{ subject: web }} }}] }}"
    )
}

fn builder(config: &str) -> Builder {
    Builder::new(&Target::myelin()).config(config).monitoring()
}

/// Starts the server and waits until it has an issuer's keys.
async fn started(builder: Builder) -> Server {
    let server = builder.start().await;
    server.await_log("keys of OIDC issuer").await;
    server
}

/// The connection, or `None` if the server answers with an authorization violation.
async fn login(server: &Server, token: &str) -> Option<Client> {
    let mut client = Client::open(server.client_addr()).await;
    client.send(format!("CONNECT {}\r\nPING\r\n", json!({"verbose": false, "auth_token": token}))).await;
    match client.next().await.line().as_str() {
        "PONG" => Some(client),
        line => {
            assert_eq!(line, "-ERR 'Authorization Violation'");
            None
        }
    }
}

async fn await_login(server: &Server, token: &str) -> Client {
    eventually("the token is accepted", async || login(server, token).await).await
}

async fn await_refusal(server: &Server, token: &str) {
    eventually("the token is refused", async || login(server, token).await.is_none().then_some(())).await;
}
