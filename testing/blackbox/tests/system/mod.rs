//! The server in its system account: events it publishes, requests about clients and accounts, on one server and several.

mod demand;
mod events;
mod own_account;
mod requests;

use serde_json::Value;
use testkit::{Client, Server};

use crate::cluster::settle;

const CONFIG: &str = "server_name: alpha
accounts { A { users: [{user: a, password: a}] }, $SYS { users: [
    {user: s, password: s}
    {user: r, password: r, permissions: {publish: \"$SYS.>\", subscribe: {allow: \"_INBOX.>\", deny: \"_INBOX.no\"}}}
] } }";

/// A user of the system account.
async fn system_client(server: &Server) -> Client {
    Client::user(server, "s", "s").await
}

/// Waits until all servers know each other's subscriptions in the system account, which has a route of its own that
/// opens after the others. `user` is in that account, and is also the password.
pub(crate) async fn await_system_routes(servers: &[Server], user: &str) {
    for (at, server) in servers.iter().enumerate() {
        for peer in &servers[..at] {
            let mut one = Client::user(server, user, user).await;
            let mut other = Client::user(peer, user, user).await;
            // A new route sends the existing interest in any order, so the first probe shows only that it is open.
            settle(&mut one, &mut other).await;
            settle(&mut other, &mut one).await;
            settle(&mut one, &mut other).await;
        }
    }
}

fn server_id(client: &Client) -> String {
    client.infos[0]["server_id"].as_str().unwrap().to_owned()
}

/// Reads messages until one has this subject.
async fn await_event(client: &mut Client, subject: &str) -> Value {
    loop {
        let message = client.message().await;
        if message.subject == subject {
            return serde_json::from_str(&message.payload).unwrap();
        }
    }
}
