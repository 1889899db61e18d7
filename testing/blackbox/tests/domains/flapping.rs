//! A stream with many sources behind a link that is cut again and again.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Target, eventually};

use super::{EDGE, HUB, assert_complete, connect, origin, start};
use crate::{reference, target};

const SOURCES: usize = 100;
/// A source waits at least this long between two consumer requests.
const REQUEST_PAUSE: Duration = Duration::from_secs(2);

/// Stores the message of this number in every origin.
async fn publish(hub: &mut JetStream, number: usize) {
    for at in 0..SOURCES {
        let inbox = hub.new_inbox();
        hub.send(&format!("O{at}"), &inbox, "", &number.to_string()).await;
    }
    for _ in 0..SOURCES {
        let ack = hub.client.message().await.payload;
        assert!(ack.contains(&format!("\"seq\":{}}}", number + 1)), "{ack}");
    }
}

async fn requests(js: &mut JetStream) -> u64 {
    js.ok("INFO", Value::Null).await["api"]["total"].as_u64().unwrap()
}

async fn survives_cuts(hub: &Target, edge: &Target, cuts: usize) {
    let network = start(hub, edge).await;
    let (mut origins, mut reader) = (connect(&network, HUB).await, connect(&network, EDGE).await);
    for at in 0..SOURCES {
        origins.stream(json!({"name": format!("O{at}"), "storage": "memory"})).await;
    }
    let (began, before) = (Instant::now(), requests(&mut origins).await);
    let sources = Vec::from_iter((0..SOURCES).map(|at| origin(&format!("O{at}"), HUB)));
    reader.stream(json!({"name": "ALL", "sources": sources})).await;
    publish(&mut origins, 0).await;
    assert_complete(&mut reader, "ALL", SOURCES, 1).await;

    let proxy = &network.proxies(HUB)[0].leafnode;
    for cut in 0..cuts {
        // Deliveries are in flight when the link breaks, and more messages arrive while it is down.
        publish(&mut origins, 2 * cut + 1).await;
        let accepted = proxy.accepted();
        network.cut(HUB, false);
        publish(&mut origins, 2 * cut + 2).await;
        eventually("the leaf dials again", async || (proxy.accepted() > accepted).then_some(())).await;
        network.await_links().await;
    }
    assert_complete(&mut reader, "ALL", SOURCES, 2 * cuts + 1).await;

    let sent = requests(&mut origins).await - before - 1;
    let tries = 1 + began.elapsed().as_secs() / REQUEST_PAUSE.as_secs();
    assert!(!edge.is_myelin() || sent <= SOURCES as u64 * tries, "{sent} requests in {tries} tries");
}

#[tokio::test]
async fn a_hundred_sources_survive_twenty_cuts_without_duplicates_or_request_storms() {
    survives_cuts(&target(), &target(), 20).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_hundred_sources_survive_cuts_with_nats_server_on_either_side() {
    let Some(reference) = reference() else { return };
    survives_cuts(&reference, &target(), 20).await;
    survives_cuts(&target(), &reference, 20).await;
}
