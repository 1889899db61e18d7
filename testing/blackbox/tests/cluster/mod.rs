//! Routes between servers: mesh, interest, delivery, faults, and clusters that mix ours with the reference.

mod accounts;
mod compression;
mod delivery;
mod domains;
mod faults;
mod holds;
mod identity;
mod incomplete_pool;
mod info;
mod load_balancer;
mod mesh;
mod mixed;
mod one_name;
mod peer;
mod peer_auth;
mod peer_interest;
mod peer_messages;
mod pool;
mod queue;
mod route_permissions;
mod stored_messages;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use testkit::{Client, Target, eventually};

use crate::{reference, target};

/// Two servers under test, and each order of one with nats-server.
pub(crate) fn pairs() -> Vec<[Target; 2]> {
    let mixed = reference().filter(|_| target().is_myelin());
    let mixed = mixed.into_iter().flat_map(|other| [[target(), other.clone()], [other, target()]]);
    std::iter::once([target(), target()]).chain(mixed).collect()
}

/// Waits until all that `subscriber` has subscribed to so far is known where `publisher` is connected.
///
/// Changes of one account's interest travel in order, but a new link announces the existing interest in any order.
/// The first probe may be part of that, and the second one follows all of it.
pub(crate) async fn settle(publisher: &mut Client, subscriber: &mut Client) {
    for _ in 0..2 {
        probe(publisher, subscriber).await;
    }
}

/// Subscribes to a new subject, and publishes to it until a message arrives and no other is in flight.
async fn probe(publisher: &mut Client, subscriber: &mut Client) {
    static PROBES: AtomicUsize = AtomicUsize::new(0);
    let subject = format!("settle.{}", PROBES.fetch_add(1, Ordering::Relaxed));
    subscriber.subscribe(&subject, "settle").await;
    eventually("interest has spread", async || {
        publisher.publish(&subject, "").await;
        subscriber.next_within(Duration::from_millis(10)).await?;
        // A message that another thread is delivering can arrive after UNSUB and its PONG, so wait for a last one.
        // It is lost only if the link breaks.
        publisher.request(&subject, "settle.last", "").await;
        loop {
            let message = subscriber.next_within(Duration::from_secs(5)).await?.message();
            assert_eq!(message.sid, "settle", "unexpected: {message:?}");
            if message.reply.is_some() {
                return Some(());
            }
        }
    })
    .await;
    subscriber.op("UNSUB settle").await;
    let rest = subscriber.drain().await;
    assert!(rest.iter().all(|frame| frame.message().sid == "settle"), "unexpected: {rest:?}");
    publisher.flush().await;
}

/// Waits until a request from this client finds nobody.
async fn await_nobody(client: &mut Client, subject: &str) {
    client.subscribe("_NOBODY.*", "nobody").await;
    eventually("the interest is gone", async || {
        client.request(subject, "_NOBODY.1", "").await;
        client.drain().await.iter().any(|frame| frame.line().starts_with("HMSG _NOBODY")).then_some(())
    })
    .await;
    client.op("UNSUB nobody").await;
    client.flush().await;
}
