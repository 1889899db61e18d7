//! `updateStrategy: Recreate` deletes only what it has to, and only what it can create again.

use std::time::Duration;

use ::crd::jetstream::{Consumer, KeyValue, Stream};
use serde_json::{Value, json};

use super::{apply, consumer, delete, message, stream, until_ready, until_says, world};
use crate::support::objects::with;

fn recreating(changes: Value) -> Value {
    with(changes, json!({ "updateStrategy": "Recreate" }))
}

#[tokio::test]
async fn streams_with_schedules_counters_or_markers_are_sealed_in_place_and_can_be_renamed() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    for (name, feature) in [
        ("schedules", json!({ "allowMsgSchedules": true })),
        ("counter", json!({ "allowMsgCounter": true })),
        ("markers", json!({ "allowMsgTtl": true, "subjectDeleteMarkerTtl": "1m" })),
    ] {
        let open = stream(name, recreating(feature));
        apply::<Stream>(&world, "s", open.clone()).await.unwrap();
        until_ready::<Stream>(&world, "s").await;
        let before = person.js().stream(name).await.unwrap().unwrap();
        let sealed = with(open, json!({ "sealed": true }));
        apply::<Stream>(&world, "s", sealed.clone()).await.unwrap();
        until_ready::<Stream>(&world, "s").await;
        apply::<Stream>(&world, name, sealed).await.unwrap();
        delete::<Stream>(&world, "s").await;
        until_ready::<Stream>(&world, name).await;
        let after = person.js().stream(name).await.unwrap().unwrap();
        assert_eq!((after.config.sealed, after.created), (true, before.created), "{name}");
    }
}

#[tokio::test]
async fn a_stream_or_bucket_whose_replacement_would_be_refused_keeps_its_messages() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    for name in ["s", "other"] {
        apply::<Stream>(&world, name, stream(name, json!({}))).await.unwrap();
        until_ready::<Stream>(&world, name).await;
    }
    person.publish("s.a").await;
    for (changes, reason) in [
        (json!({ "storage": "memory", "subjects": ["other.a"] }), "Refused"),
        (json!({ "storage": "memory", "maxBytes": "900Ti" }), "LimitsExceeded"),
        (json!({ "retention": "workqueue", "maxBytes": "900Ti" }), "LimitsExceeded"),
        (json!({ "retention": "workqueue", "replicas": 3 }), "Refused"),
    ] {
        apply::<Stream>(&world, "s", stream("s", recreating(changes.clone()))).await.unwrap();
        until_says::<Stream>(&world, "s", ("Stalled", "True", reason)).await;
        assert_eq!(person.js().stream("s").await.unwrap().map(|it| it.state.messages), Some(1), "{changes}");
    }
    apply::<Stream>(&world, "s", stream("s", recreating(json!({ "storage": "memory" })))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    assert_eq!(person.js().account().await.unwrap().streams, 2, "the temporary stream is gone");
    person.publish("s.a").await;
    apply::<Stream>(&world, "s", stream("s", recreating(json!({ "sealed": true })))).await.unwrap();
    until_says::<Stream>(&world, "s", ("Stalled", "True", "ImmutableChange")).await;
    assert_eq!(person.js().stream("s").await.unwrap().unwrap().state.messages, 1);

    let bucket = recreating(json!({ "bucket": "b", "storage": "file", "account": "main" }));
    apply::<KeyValue>(&world, "b", bucket.clone()).await.unwrap();
    until_ready::<KeyValue>(&world, "b").await;
    person.publish("$KV.b.key").await;
    apply::<KeyValue>(&world, "b", with(bucket, json!({ "storage": "memory", "replicas": 3 })))
        .await
        .unwrap();
    until_says::<KeyValue>(&world, "b", ("Stalled", "True", "Refused")).await;
    assert_eq!(person.js().stream("KV_b").await.unwrap().unwrap().state.messages, 1);
}

#[tokio::test]
async fn a_consumer_whose_replacement_would_be_refused_stays() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    apply::<Stream>(&world, "s", stream("s", json!({ "retention": "workqueue" }))).await.unwrap();
    for name in ["a", "b"] {
        let filter = json!({ "filterSubject": format!("s.{name}") });
        apply::<Consumer>(&world, name, consumer("s", name, filter)).await.unwrap();
        until_ready::<Consumer>(&world, name).await;
    }
    for changes in [
        json!({ "filterSubject": "s.a", "deliverPolicy": "new" }),
        json!({ "filterSubject": "s.b", "replayPolicy": "original" }),
    ] {
        apply::<Consumer>(&world, "a", consumer("s", "a", recreating(changes))).await.unwrap();
        let object: Consumer = until_says(&world, "a", ("Stalled", "True", "Refused")).await;
        assert!(message(&object, "Stalled").contains("nothing was deleted"));
        assert!(person.js().consumer("s", "a").await.unwrap().is_some());
    }
}

#[tokio::test]
async fn a_consumer_of_an_interest_stream_is_recreated_only_after_its_messages() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    apply::<Stream>(&world, "s", stream("s", json!({ "retention": "interest" }))).await.unwrap();
    apply::<Consumer>(&world, "c", consumer("s", "c", json!({ "ackPolicy": "none" }))).await.unwrap();
    until_ready::<Consumer>(&world, "c").await;
    person.publish("s.a").await;
    let changed = recreating(json!({ "ackPolicy": "explicit" }));
    apply::<Consumer>(&world, "c", consumer("s", "c", changed)).await.unwrap();
    until_says::<Consumer>(&world, "c", ("Reconciled", "False", "ImmutableChange")).await;
    assert_eq!(person.js().stream("s").await.unwrap().unwrap().state.messages, 1);
    // The delivery has another subject than the reply, so the request times out.
    let pull = person.js().session.request("$JS.API.CONSUMER.MSG.NEXT.s.c", b"", Duration::from_millis(500));
    assert!(pull.await.is_err());
    until_ready::<Consumer>(&world, "c").await;
    let config = person.js().consumer("s", "c").await.unwrap().unwrap().config;
    assert_eq!(json!(config)["ack_policy"], "explicit");
}
