//! Gateways between clusters, with nats-server in each role and against a scripted peer.

mod authorization;
mod delivery;
mod discovery;
mod faults;
mod monitoring;
pub(crate) mod peer;
mod protocol;
mod replies;
mod resolver;
mod tls;

use serde_json::Value;
use testkit::{Client, Network, Server, Site, Target};

use crate::cluster::settle;
use crate::{reference, target};

/// The servers of two clusters: the target in both, and the target facing nats-server.
fn pairs() -> Vec<[Target; 2]> {
    [Some(target()), reference()].into_iter().flatten().map(|other| [target(), other]).collect()
}

/// The target and, if it is available, nats-server.
fn mixed() -> [Target; 2] {
    [target(), reference().unwrap_or_else(target)]
}

/// The single-server clusters `east` and `west`.
fn two_sites([east, west]: &[Target; 2], top: &str, gateway: &str) -> Vec<Site> {
    vec![
        Site::new("east", [east]).top(top).gateway(gateway),
        Site::new("west", [west]).top(top).gateway(gateway),
    ]
}

/// The names of the clusters to which a server has an outbound connection.
fn outbound_names(gatewayz: &Value) -> Vec<&str> {
    gatewayz["outbound_gateways"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

async fn await_outbound(server: &Server, names: &[&str]) -> Value {
    server
        .await_json("/gatewayz", "the outbound gateways", |gatewayz| outbound_names(gatewayz) == names)
        .await
}

async fn assert_delivers(from: &Server, to: &Server) {
    let (mut publisher, mut subscriber) = (Client::ready(from).await, Client::ready(to).await);
    subscriber.subscribe("check", "1").await;
    settle(&mut publisher, &mut subscriber).await;
    publisher.publish("check", "hello").await;
    subscriber.expect("MSG check 1 5\r\nhello\r\n").await;
}

async fn assert_joined(network: &Network) {
    assert_delivers(&network["east"][0], &network["west"][0]).await;
    assert_delivers(&network["west"][0], &network["east"][0]).await;
}
