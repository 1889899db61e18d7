//! Delivery over routes, gateways and leafnodes together, with nats-server in every role.

mod bad_input;
mod imports;
mod queues;
mod random;
mod stalls;
mod stored_messages;
mod tracing;
mod traffic;

use serde_json::json;
use testkit::{Client, Network, Server, Site, Target};

use crate::cluster::settle;

/// Leafnodes reconnect quickly.
const HUB: &str = "reconnect: '100ms'";

/// Accounts `A` and `B`, each with these extra lines, and a system account. Passwords equal the user names.
fn accounts(a: &str, b: &str) -> String {
    format!(
        "accounts {{
            A {{ users: [{{user: a, password: a}}]\n{a}\n}}
            B {{ users: [{{user: b, password: b}}]\n{b}\n}}
            SYS {{ users: [{{user: sys, password: sys}}] }}
        }}
        system_account: SYS"
    )
}

/// A client whose user, password and connection name are all `user`.
async fn login(server: &Server, user: &str) -> Client {
    Client::ready_with(server, json!({"user": user, "pass": user, "name": user})).await
}

/// Waits until the subscriptions that `subscriber`, of the account of `user`, has made are known on `server`.
async fn await_interest(server: &Server, user: &str, subscriber: &mut Client) {
    settle(&mut login(server, user).await, subscriber).await;
}

/// A standalone `hub`, and a standalone `edge` whose account `A` is a leafnode of the hub's.
async fn hub_and_edge([hub, edge]: &[Target; 2], hub_top: &str, edge_top: &str) -> Network {
    Network::start(vec![
        Site::new("hub", [hub]).top(hub_top).hub(HUB),
        Site::new("edge", [edge]).top(edge_top).leaf_of("hub", "a:a@", "account: A"),
    ])
    .await
}

/// Four standalone servers in a row: the leafnode `from`, `east` and `west` with gateways, and the leafnode `to`.
async fn chain([from, east, west, to]: [&Target; 4], from_top: &str) -> Network {
    let top = accounts("", "");
    Network::start(vec![
        Site::new("east", [east]).top(&top).hub(HUB).gateway(""),
        Site::new("west", [west]).top(&top).hub(HUB).gateway(""),
        Site::new("from", [from]).top(from_top).leaf_of("east", "a:a@", "account: A"),
        Site::new("to", [to]).top(&top).leaf_of("west", "a:a@", "account: A"),
    ])
    .await
}
