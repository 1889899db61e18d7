//! Both domains read from each other, through an outage that outlasts the origins' consumers.

use std::ops::Range;

use serde_json::{Value, json};
use testkit::Target;
use testkit::jetstream::JetStream;

use super::{EDGE, HUB, assert_complete, await_info, connect, origin, start};
use crate::{reference, target};

/// An origin deletes the consumer of a mirror or source after 10 seconds without a subscriber.
const OUTAGE_NANOS: u64 = 12_000_000_000;

async fn create(js: &mut JetStream, own: &str, other: &str) {
    js.stream(json!({"name": "LOG", "subjects": [format!("{own}.log")]})).await;
    js.stream(json!({"name": "JOBS", "subjects": [format!("{own}.jobs")], "retention": "workqueue"})).await;
    js.stream(json!({"name": "MIRROR", "mirror": origin("LOG", other)})).await;
    js.stream(json!({"name": "ALL", "sources": [origin("LOG", other), origin("JOBS", other)]})).await;
}

async fn publish(sides: &mut [JetStream; 2], numbers: Range<usize>) {
    for (js, site) in sides.iter_mut().zip([HUB, EDGE]) {
        for number in numbers.clone() {
            js.publish(&format!("{site}.log"), &number.to_string()).await;
            js.publish(&format!("{site}.jobs"), &number.to_string()).await;
        }
    }
}

async fn assert_current(sides: &mut [JetStream; 2], count: usize) {
    for js in sides {
        assert_complete(js, "MIRROR", 1, count).await;
        assert_complete(js, "ALL", 2, count).await;
    }
}

async fn survives_an_outage(hub: &Target, edge: &Target) {
    let network = start(hub, edge).await;
    let mut sides = [connect(&network, HUB).await, connect(&network, EDGE).await];
    create(&mut sides[0], HUB, EDGE).await;
    create(&mut sides[1], EDGE, HUB).await;
    publish(&mut sides, 0..20).await;
    assert_current(&mut sides, 20).await;

    publish(&mut sides, 20..30).await;
    network.cut(HUB, true);
    publish(&mut sides, 30..50).await;
    for js in &mut sides {
        await_info(js, "MIRROR", "a long silence", |info| {
            info["mirror"]["active"].as_u64().is_none_or(|nanos| nanos > OUTAGE_NANOS)
        })
        .await;
    }
    publish(&mut sides, 50..60).await;
    network.heal();
    assert_current(&mut sides, 60).await;

    for [own, other] in [[0, 1], [1, 0]] {
        await_info(&mut sides[own], "JOBS", "sourced jobs are removed", |info| {
            info["state"]["messages"] == 0
        })
        .await;
        let last = json!({"seq": 60});
        let original: Value = sides[own].ok("STREAM.MSG.GET.LOG", last.clone()).await;
        assert_eq!(sides[other].ok("STREAM.MSG.GET.MIRROR", last).await["message"], original["message"]);
    }
}

#[tokio::test]
async fn mirrors_and_sources_resume_after_a_long_outage() {
    survives_an_outage(&target(), &target()).await;
}

#[tokio::test]
async fn they_resume_with_nats_server_as_the_hub() {
    let Some(reference) = reference() else { return };
    survives_an_outage(&reference, &target()).await;
}

#[tokio::test]
async fn they_resume_with_nats_server_as_the_leaf() {
    let Some(reference) = reference() else { return };
    survives_an_outage(&target(), &reference).await;
}
