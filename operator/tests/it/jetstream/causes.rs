//! What `kubectl get` and the events say about a resource that needs attention.

use ::crd::jetstream::{Consumer, Stream};
use api::jetstream::consumer::ConsumerAction;
use kube::api::{Patch, PatchParams};
use operator::jetstream::asset::{Asset, Status};
use serde_json::json;

use super::{apply, consumer, stream, until_ready, until_says, world};
use crate::data_loss::until_warning;
use crate::support::until;
use crate::support::world::World;

/// Waits until the `MESSAGE` column of the current generation has this text, or is empty for none.
pub(crate) async fn until_message<K: Asset>(world: &World, name: &str, part: &str) {
    until(&format!("the message of {name} to have {part:?}"), async || {
        let object = world.api::<K>().get(name).await.unwrap();
        let report = object.status()?.report();
        let has_text = report.message.contains(part) && report.message.is_empty() == part.is_empty();
        (has_text && report.observed_generation == object.meta().generation).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_refused_stream_names_its_cause_and_remedy_until_it_is_corrected() {
    let (world, _broker) = world().await;
    apply::<Stream>(&world, "first", stream("first", json!({}))).await.unwrap();
    until_message::<Stream>(&world, "first", "").await;
    for (changes, part) in [
        (json!({ "subjects": ["s", "first.a"] }), "subject `first.a` overlaps with stream `first`"),
        (json!({ "account": "shop" }), "for a NatsAccount use accountRef with kind: NatsAccount"),
        (json!({}), ""),
    ] {
        apply::<Stream>(&world, "s", stream("s", changes)).await.unwrap();
        until_message::<Stream>(&world, "s", part).await;
    }
    let refusal = apply::<Stream>(&world, "s", stream("s", json!({ "maxAge": "7 days" }))).await.unwrap_err();
    assert!(refusal.to_string().contains("such as 30s, 1h30m or 7d"), "{refusal}");
}

#[tokio::test]
async fn a_setting_without_effect_gets_a_warning_and_leaves_the_consumer_ready() {
    let (world, _broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    for (name, changes, part) in [
        ("filter", json!({ "filterSubject": "t.a" }), "`t.a` matches no subject of stream `s`"),
        ("acks", json!({ "ackPolicy": "none", "maxDeliver": 3 }), "set ackPolicy to explicit"),
        ("letters", json!({ "deadLetterSubject": "dead.s" }), "stores deadLetterSubject `dead.s`"),
    ] {
        apply::<Consumer>(&world, name, consumer("s", name, changes)).await.unwrap();
        until_ready::<Consumer>(&world, name).await;
        until_message::<Consumer>(&world, name, part).await;
        until_warning(&world, name, "LikelyMistake").await;
    }
    apply::<Stream>(&world, "dead", stream("dead", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "dead").await;
    let corrected = json!({ "deadLetterSubject": "dead.s", "filterSubject": "s.a", "maxDeliver": 3 });
    apply::<Consumer>(&world, "letters", consumer("s", "letters", corrected)).await.unwrap();
    until_says::<Consumer>(&world, "letters", ("SettingsPlausible", "True", "Plausible")).await;
    until_message::<Consumer>(&world, "letters", "").await;
}

#[tokio::test]
async fn a_consumer_that_a_client_overwrites_is_corrected_with_a_warning() {
    let (world, broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    apply::<Consumer>(&world, "c", consumer("s", "c", json!({ "maxDeliver": 3 }))).await.unwrap();
    until_ready::<Consumer>(&world, "c").await;
    let person = broker.person("a");
    let bare = serde_json::from_value(json!({ "durable_name": "c", "ack_policy": "explicit" })).unwrap();
    person.js().put_consumer("s", "c", bare, ConsumerAction::CreateOrUpdate).await.unwrap();
    // No advisory announces the update, and these tests have no periodic resync.
    let touch = Patch::Merge(json!({ "metadata": { "annotations": { "touched": "1" } } }));
    world.api::<Consumer>().patch("c", &PatchParams::default(), &touch).await.unwrap();
    until("the correction", async || {
        (person.js().consumer("s", "c").await.unwrap()?.config?.max_deliver == 3).then_some(())
    })
    .await;
    until_warning(&world, "c", "DriftCorrected").await;
}

#[tokio::test]
async fn a_refused_change_can_be_reverted() {
    let (world, broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    broker.person("a").publish("s.a").await;
    for changes in [
        json!({ "storage": "memory", "updateStrategy": "RecreateIfEmpty" }),
        json!({ "sealed": true, "retention": "workqueue" }),
    ] {
        apply::<Stream>(&world, "s", stream("s", changes)).await.unwrap();
        until_says::<Stream>(&world, "s", ("Stalled", "True", "")).await;
        apply::<Stream>(&world, "s", stream("renamed", json!({}))).await.unwrap_err();
        apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
        assert_eq!(until_ready::<Stream>(&world, "s").await.status.unwrap().state.unwrap().messages, 1);
    }
    apply::<Stream>(&world, "s", stream("s", json!({ "sealed": true }))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap_err();
}
