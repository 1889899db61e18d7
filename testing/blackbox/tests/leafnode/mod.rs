//! Leafnodes, with Myelin and nats-server as hub and as spoke.

mod auth;
mod backlog;
mod cluster;
mod domains;
mod handshake;
mod limits;
mod link;
mod loops;
mod monitoring;
mod operator_mode;
mod permissions;
mod reload;
mod rollbacks;
mod tls;
mod websocket;

use serde_json::{Value, json};
use testkit::jwt::merged;
use testkit::{Builder, Client, Frame, Server, Target};

use crate::cluster::settle;
use crate::{reference, target};

const VIOLATION: &str = "Authorization Violation";
const ACCOUNTS: &str = "accounts {
    A { users: [{user: a, password: a}] }
    B { users: [{user: b, password: b}] }
    SYS { users: [{user: s, password: s}] } }
    system_account: SYS\n";

/// Hub and spoke, such that the server under test meets nats-server in each role.
fn pairs() -> Vec<(Target, Target)> {
    match reference() {
        Some(reference) => vec![(target(), reference.clone()), (reference, target())],
        None => vec![(target(), target())],
    }
}

/// `login` goes into the listener's `authorization`, and `lines` into the `leafnodes` block.
fn hub_config(top: &str, login: &str, lines: &str) -> String {
    format!(
        "server_name: hub\n{top}\nleafnodes {{\nlisten: \"127.0.0.1:%LEAFNODE_PORT%\"\n\
         authorization {{\ntimeout: 30\n{login}\n}}\n{lines}\n}}"
    )
}

fn spoke_config(top: &str, remotes: &[String]) -> String {
    let remotes: String =
        remotes.iter().map(|lines| format!("{{\nfirst_info_timeout: 30s\n{lines}\n}}\n")).collect();
    format!(
        "server_name: spoke\n{top}\nleafnodes {{\nreconnect: 50ms\ndial_timeout: 30s\nremotes: [\n{remotes}]\n}}"
    )
}

/// The lines of a remote. `user` is empty or ends with `@`.
fn remote(hub: &Server, user: &str, lines: &str) -> String {
    format!("url: \"nats://{user}{}\"\n{lines}", hub.leafnode_addr())
}

async fn start(target: &Target, config: String) -> Server {
    Builder::new(target).config(config).monitoring().start().await
}

async fn hub(target: &Target, top: &str, login: &str, lines: &str) -> Server {
    start(target, hub_config(top, login, lines)).await
}

async fn spoke(target: &Target, top: &str, remote: String) -> Server {
    start(target, spoke_config(top, &[remote])).await
}

/// Waits until a server has this many leafnode connections, and returns them.
async fn await_leaves(server: &Server, count: usize) -> Value {
    let what = format!("{count} leafnode connections");
    server.await_json("/leafz", &what, |leafz| leafz["leafnodes"] == count).await["leafs"].take()
}

/// Requires that messages cross in both directions.
async fn assert_joined(one: &mut Client, other: &mut Client) {
    settle(one, other).await;
    settle(other, one).await;
}

/// Like [`assert_joined`], for servers that need no credentials.
async fn assert_servers_joined(one: &Server, other: &Server) {
    assert_joined(&mut Client::ready(one).await, &mut Client::ready(other).await).await;
}

/// Publishes to each subject, and returns those that reach a subscriber of `>`.
async fn crossing(from: &mut Client, to: &mut Client, subjects: &[&str]) -> Vec<String> {
    to.subscribe(">", "all").await;
    eventually_crosses(from, to).await;
    for subject in subjects.iter().chain(&["settle.end"]) {
        from.publish(subject, "").await;
    }
    let mut seen = Vec::new();
    loop {
        match to.message().await.subject {
            subject if subject == "settle.end" => break,
            subject if subjects.contains(&subject.as_str()) => seen.push(subject),
            _ => {}
        }
    }
    to.op("UNSUB all").await;
    to.drain().await;
    seen
}

async fn eventually_crosses(from: &mut Client, to: &mut Client) {
    testkit::eventually("a message crosses", async || {
        from.publish("settle.start", "").await;
        // The subscriber also gets the advisories of its own server.
        let frame = to.next_within(std::time::Duration::from_millis(20)).await?;
        (frame.message().subject == "settle.start").then_some(())
    })
    .await;
}

/// A connection to the leafnode port that has sent CONNECT with these fields.
async fn raw_attempt(hub: &Server, fields: Value) -> Client {
    let mut leaf = Client::open(hub.leafnode_addr()).await;
    let fields = merged(json!({"name": "raw", "version": "2.15.1", "headers": true}), fields);
    leaf.send(format!("CONNECT {fields}\r\n")).await;
    leaf
}

/// Like [`raw_attempt`], once the hub has confirmed the connection.
pub(crate) async fn raw_leaf(hub: &Server, fields: Value) -> Client {
    let mut leaf = raw_attempt(hub, fields).await;
    assert_eq!(leaf.next_info().await["connect_info"], true);
    leaf
}

/// Requires that the server closes the connection with this error, whatever it sends before.
async fn expect_end(leaf: &mut Client, text: &str) {
    let lines: Vec<String> = leaf.read_to_end().await.iter().map(Frame::line).collect();
    assert!(lines.contains(&format!("-ERR '{text}'")), "{lines:?}");
}
