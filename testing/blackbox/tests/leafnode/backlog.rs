//! Interest that is larger than `max_pending`, on each kind of link.

use testkit::{Client, Server};

use super::{hub_config, remote, spoke, start};
use crate::cluster::settle;
use crate::target;

const LIMITS: &str = "max_payload: 16KB, max_pending: 64KB";

/// Connects a peer to a server that has 500 KB of interest, and then ends that interest at once.
async fn survives(near: &Server, start_peer: impl Future<Output = Server>) {
    let mut subscriber = Client::ready(near).await;
    let subject = |index: usize| format!("{}.{index}", "x".repeat(240));
    subscriber
        .send((0..2000).map(|index| format!("SUB {} {index}\r\n", subject(index))).collect::<String>())
        .await;
    subscriber.flush().await;
    let far = start_peer.await;
    let mut publisher = Client::ready(&far).await;
    settle(&mut publisher, &mut subscriber).await;
    publisher.publish(&subject(1999), "").await;
    assert_eq!(subscriber.message().await.sid, "1999");
    drop(subscriber);
    near.await_json("/varz", "the subscriber has left", |varz| varz["connections"] == 0).await;
    settle(&mut publisher, &mut Client::ready(near).await).await;
    assert!(!near.log().contains("Slow Consumer"), "{}", near.log());
}

#[tokio::test]
async fn on_a_leafnode() {
    let (target, hub) = (target(), start(&target(), hub_config(LIMITS, "", "")).await);
    survives(&hub, spoke(&target, "", remote(&hub, "", ""))).await;
}

#[tokio::test]
async fn on_a_route() {
    let config = |lines: &str| format!("{LIMITS}\ncluster {{ name: c, listen: \"127.0.0.1:-1\"\n{lines} }}");
    let (target, near) = (target(), start(&target(), config("")).await);
    survives(&near, start(&target, config(&format!("routes: [\"nats://{}\"]", near.cluster_addr())))).await;
}

#[tokio::test]
async fn on_a_gateway() {
    let config = |lines: &str| format!("{LIMITS}\ngateway {{ listen: \"127.0.0.1:-1\"\n{lines} }}");
    let (target, near) = (target(), start(&target(), config("name: a")).await);
    let far = config(&format!("name: b, gateways: [{{name: a, url: \"nats://{}\"}}]", near.gateway_addr()));
    survives(&near, start(&target, far)).await;
}
