//! A peer that stops reading costs bounded memory, and its interest is exact when it returns.

use testkit::{Client, Network, Signal, Site, Target};

use crate::cluster::settle;

/// Only `max_pending` can end the stall.
const LIMITS: &str = "max_pending: 4MB\nwrite_deadline: 1h\nping_interval: 1h";
/// Compressed, the messages would all fit into the socket buffers.
const HUB: &str = "reconnect: '100ms'\ncompression: off";
const MESSAGE_BYTES: usize = 512 << 10;
const MESSAGES: usize = 256;

fn site(name: &str) -> Site {
    Site::new(name, [&Target::myelin()]).top(LIMITS)
}

/// Pauses `far` while `near` publishes to it.
async fn assert_bounded(sites: Vec<Site>) {
    let network = Network::start(sites).await;
    let (near, far) = (&network["near"][0], &network["far"][0]);
    let (mut publisher, mut subscriber) = (Client::ready(near).await, Client::ready(far).await);
    subscriber.send("SUB data 1\r\nSUB gone 2\r\n").await;
    settle(&mut publisher, &mut subscriber).await;
    let (before, payload) = (near.memory_peak(), "x".repeat(MESSAGE_BYTES));
    far.signal(Signal::STOP);
    for _ in 0..MESSAGES {
        publisher.publish("data", &payload).await;
    }
    publisher.flush().await;
    let growth = near.memory_peak() - before;
    assert!(growth < (MESSAGES * MESSAGE_BYTES / 4) as u64, "memory grew by {growth} bytes");
    near.await_json("/varz", "the link is closed", |varz| varz["slow_consumers"].as_u64() > Some(0)).await;

    drop(subscriber);
    far.signal(Signal::CONT);
    far.await_json("/varz", "the subscriber is gone", |varz| varz["connections"] == 0).await;
    let mut subscriber = Client::ready(far).await;
    subscriber.subscribe("after", "1").await;
    settle(&mut publisher, &mut subscriber).await;
    publisher.subscribe("reply", "r").await;
    publisher.request("gone", "reply", "").await;
    publisher.publish("after", "").await;
    assert!(testkit::jetstream::is_status(&publisher.message().await));
    assert_eq!(subscriber.message().await.subject, "after");
}

#[tokio::test]
async fn a_stalled_leafnode_costs_bounded_memory() {
    assert_bounded(vec![site("near").hub(HUB), site("far").hub(HUB).leaf_of("near", "", "")]).await;
}

#[tokio::test]
async fn a_stalled_hub_costs_bounded_memory() {
    assert_bounded(vec![site("far").hub(HUB), site("near").hub(HUB).leaf_of("far", "", "")]).await;
}

#[tokio::test]
async fn a_stalled_gateway_costs_bounded_memory() {
    assert_bounded(vec![site("near").gateway(""), site("far").gateway("")]).await;
}
