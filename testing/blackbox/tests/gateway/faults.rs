//! Restarts and cut links.

use serde_json::Value;
use testkit::{Client, Network, Server, Signal};

use super::{assert_joined, await_outbound, pairs, two_sites};
use crate::cluster::settle;

/// Waits until a server knows exactly these subjects under `t.` in the other cluster.
async fn await_interest(server: &Server, expected: &[&str]) {
    let is_exact = |gatewayz: &Value| {
        let outbound = gatewayz["outbound_gateways"].as_object().and_then(|all| all.values().next());
        outbound.is_some_and(|outbound| {
            let listed = outbound["accounts"][0]["subscriptions_list"].as_array().into_iter().flatten();
            let mut found: Vec<_> =
                listed.filter_map(Value::as_str).filter(|name| name.starts_with("t.")).collect();
            found.sort_unstable();
            found == expected
        })
    };
    server.await_json("/gatewayz?acc_name=$G&subs=1", "exact interest", is_exact).await;
}

#[tokio::test]
async fn interest_is_exact_after_a_cut() {
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, "", "")).await;
        let servers = [&network["east"][0], &network["west"][0]];
        let mut clients = [Client::ready(servers[0]).await, Client::ready(servers[1]).await];
        for (client, other) in clients.iter_mut().zip(servers.iter().rev()) {
            client.send("SUB t.gone 1\r\nSUB t.kept q 2\r\n").await;
            await_interest(other, &["t.gone", "t.kept"]).await;
        }
        network.cut("east", true);
        network.cut("west", true);
        for (client, server) in clients.iter_mut().zip(servers) {
            await_outbound(server, &[]).await;
            client.send("UNSUB 1\r\nSUB t.new 3\r\n").await;
            client.flush().await;
        }
        network.heal();
        for server in servers {
            await_interest(server, &["t.kept", "t.new"]).await;
        }
        assert_joined(&network).await;
    }
}

#[tokio::test]
async fn either_cluster_can_restart() {
    for targets in pairs() {
        let mut network = Network::start(two_sites(&targets, "", "")).await;
        for (restarted, staying, signal) in [("east", "west", Signal::KILL), ("west", "east", Signal::TERM)] {
            let mut subscriber = Client::ready(&network[staying][0]).await;
            subscriber.subscribe("news", "1").await;
            network[restarted][0].signal(signal);
            network[restarted][0].await_exit().await;
            network[staying][0].await_log("Gateway connection closed: ").await;
            network[restarted][0].restart().await;
            let mut publisher = Client::ready(&network[restarted][0]).await;
            settle(&mut publisher, &mut subscriber).await;
            publisher.publish("news", "x").await;
            subscriber.expect("MSG news 1 1\r\nx\r\n").await;
        }
        assert_joined(&network).await;
    }
}

#[tokio::test]
async fn a_burst_arrives_whole_and_in_order() {
    for targets in pairs() {
        let network = Network::start(two_sites(&targets, "", "")).await;
        for (from, to) in [("east", "west"), ("west", "east")] {
            let (mut publisher, mut subscriber) =
                (Client::ready(&network[from][0]).await, Client::ready(&network[to][0]).await);
            subscriber.subscribe(from, "1").await;
            settle(&mut publisher, &mut subscriber).await;
            publisher
                .send((0..5000).map(|n| format!("PUB {from} 128\r\n{n:128}\r\n")).collect::<String>())
                .await;
            for number in 0..5000 {
                assert_eq!(subscriber.message().await.payload, format!("{number:128}"));
            }
        }
    }
}
