//! Streams that vanish or come back empty, on the resource and on its NatsCluster.

use ::crd::annotation::RECONCILE_AT;
use ::crd::jetstream::{Consumer, Stream};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::jetstream::causes::until_message;
use crate::jetstream::{apply, apply_with, message, until_ready, until_says};
use crate::storage::{ask, connect, keep_a_message_over};
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{self, World};

async fn start(replicas: i32) -> World {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(replicas), json!({ "jetstream": {} }))).await.unwrap();
    world.until_ready("demo").await;
    world
}

fn orders(changes: Value) -> Value {
    with(json!({ "clusterRef": { "name": "demo" }, "name": "orders", "replicas": 1 }), changes)
}

pub(crate) async fn until_warning(world: &World, object: &str, reason: &str) {
    until(&format!("the warning {reason} on {object}"), async || {
        let events = world.api::<Event>().list(&ListParams::default()).await.unwrap();
        let mut summaries = events.iter().map(|it| {
            (it.regarding.as_ref().unwrap().name.as_deref(), it.type_.as_deref(), it.reason.as_deref())
        });
        summaries.any(|summary| summary == (Some(object), Some("Warning"), Some(reason))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_stream_that_refuses_publishes_at_its_limit_is_reported() {
    let (world, limited) = (start(1).await, orders(json!({ "maxMsgs": 1, "discard": "new" })));
    apply::<Stream>(&world, "orders", limited.clone()).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    assert_eq!(ask(&mut connect(&world).await, "orders", Value::Null).await["seq"], 1);
    apply_with::<Stream>(&world, "orders", limited, json!({ RECONCILE_AT: "1" })).await.unwrap();
    until_says::<Stream>(&world, "orders", ("Ready", "True", "StreamFull")).await;
    until_warning(&world, "orders", "StreamFull").await;
}

#[tokio::test]
async fn a_deleted_consumer_is_recreated_with_a_warning() {
    let world = start(1).await;
    apply::<Stream>(&world, "orders", orders(json!({}))).await.unwrap();
    let spec = json!({ "clusterRef": { "name": "demo" }, "streamName": "orders", "durableName": "c" });
    apply::<Consumer>(&world, "c", spec).await.unwrap();
    until_ready::<Consumer>(&world, "c").await;
    let answer = ask(&mut connect(&world).await, "$JS.API.CONSUMER.DELETE.orders.c", Value::Null).await;
    assert_eq!(answer["success"], true);
    until_warning(&world, "c", "ConsumerVanished").await;
}

#[tokio::test]
async fn a_deleted_stream_is_reported_until_acknowledged_and_recreated_only_if_the_policy_allows() {
    let world = start(1).await;
    apply::<Stream>(&world, "orders", orders(json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    // The operator's own deletion is no loss.
    let recreated = json!({ "retention": "workqueue", "updateStrategy": "Recreate" });
    apply::<Stream>(&world, "orders", orders(recreated.clone())).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;

    let mut connection = connect(&world).await;
    assert_eq!(ask(&mut connection, "$JS.API.STREAM.DELETE.orders", Value::Null).await["success"], true);
    let stream: Stream = until_says(&world, "orders", ("Ready", "True", "DataLost")).await;
    until_warning(&world, "orders", "StreamVanished").await;
    until_warning(&world, "demo", "StreamVanished").await;
    let advice = message(&stream, "DataLost");
    let (key, value) = advice.rsplit(' ').next().unwrap().split_once('=').unwrap();
    let strict = orders(with(recreated, json!({ "recreatePolicy": "Never" })));
    apply_with::<Stream>(&world, "orders", strict, json!({ key: value })).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;

    assert_eq!(ask(&mut connection, "$JS.API.STREAM.DELETE.orders", Value::Null).await["success"], true);
    until_says::<Stream>(&world, "orders", ("Stalled", "True", "NotRecreated")).await;
    until_says::<Stream>(&world, "orders", ("DataLost", "True", "StreamVanished")).await;
    assert_eq!(ask(&mut connection, "$JS.API.STREAM.INFO.orders", Value::Null).await["error"]["code"], 404);
}

#[tokio::test]
async fn an_unreplicated_stream_that_comes_back_empty_with_a_new_volume_is_reported() {
    let world = start(3).await;
    // With this strategy, every reconcile reads current counters.
    let spec = orders(json!({ "updateStrategy": "RecreateIfEmpty" }));
    apply::<Stream>(&world, "orders", spec.clone()).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    until("the publish", async || {
        let reply = connect(&world).await.request("orders", b"lost").await.ok()?;
        serde_json::from_slice::<Value>(&reply).unwrap()["seq"].as_i64()
    })
    .await;
    apply_with::<Stream>(&world, "orders", spec, json!({ RECONCILE_AT: "now" })).await.unwrap();
    let pod = until("the message in the status", async || {
        let status = world.api::<Stream>().get("orders").await.unwrap().status?;
        (status.state?.last_seq > 0).then_some(status.cluster?.leader)
    })
    .await;
    world
        .api::<PersistentVolumeClaim>()
        .delete(&format!("js-{pod}"), &DeleteParams::default())
        .await
        .unwrap();
    world.api::<Pod>().delete(&pod, &DeleteParams::default()).await.unwrap();
    until_says::<Stream>(&world, "orders", ("DataLost", "True", "StreamReset")).await;
    until_warning(&world, "demo", "StreamReset").await;
}

#[tokio::test]
async fn streams_report_the_loss_of_messages_that_their_status_never_showed() {
    let world = start(3).await;
    let cluster = with(spec(3), json!({ "jetstream": { "rebalance": { "enabled": false } } }));
    world.apply("demo", cluster.clone()).await.unwrap();
    world.until_ready("demo").await;
    // More streams on each server than a NatsCluster names.
    let mut placed = Vec::new();
    for name in (10..31).map(|number| format!("s{number}")) {
        apply::<Stream>(&world, &name, orders(json!({ "name": name }))).await.unwrap();
        let stream = until_ready::<Stream>(&world, &name).await;
        placed.push((stream.status.unwrap().cluster.unwrap().leader, name));
    }
    let (lost, elsewhere): (Vec<_>, Vec<_>) = placed.into_iter().partition(|(pod, _)| pod == "demo-1");
    let mut connection = connect(&world).await;
    for (_, name) in &lost {
        assert_eq!(ask(&mut connection, name, Value::Null).await["seq"], 1);
    }
    world.apply_with("demo", cluster, json!({ RECONCILE_AT: "now" })).await.unwrap();
    until("the streams in the status", async || {
        let volume = world.cluster("demo").await.status?.volumes.remove(1);
        volume.unreplicated.filter(|it| usize::try_from(it.count) == Ok(lost.len()))
    })
    .await;

    world.api::<PersistentVolumeClaim>().delete("js-demo-1", &DeleteParams::default()).await.unwrap();
    world.api::<Pod>().delete("demo-1", &DeleteParams::default()).await.unwrap();
    for (_, name) in &lost {
        until_says::<Stream>(&world, name, ("DataLost", "True", "StreamReset")).await;
        until_warning(&world, name, "StreamReset").await;
    }
    let (_, name) = &lost[0];
    let advice =
        message(&until_says::<Stream>(&world, name, ("Ready", "True", "DataLost")).await, "DataLost");
    let (key, value) = advice.rsplit(' ').next().unwrap().split_once('=').unwrap();
    // Neither an acknowledged loss nor a stream on another server is reported.
    for name in [name, &elsewhere.last().unwrap().1] {
        for round in ["1", "2"] {
            let annotations = json!({ key: value, RECONCILE_AT: round });
            apply_with::<Stream>(&world, name, orders(json!({ "name": name })), annotations).await.unwrap();
            until("the reconcile", async || {
                let report = until_ready::<Stream>(&world, name).await.status?.report;
                report.last_handled_reconcile_at.filter(|handled| handled == round)
            })
            .await;
        }
    }
}

/// The stream has no resource, so only the NatsCluster can report the loss.
async fn a_replaced_volume_is_reported(replicas: i32) {
    let world = start(replicas).await;
    keep_a_message_over(connect(&world).await).await;
    let spec = with(spec(replicas), json!({ "jetstream": {} }));
    world.apply_with("demo", spec.clone(), json!({ RECONCILE_AT: "now" })).await.unwrap();
    let claim = until("the stream in the status", async || {
        let volumes = world.cluster("demo").await.status?.volumes;
        volumes.into_iter().find(|volume| volume.unreplicated.is_some()).map(|volume| volume.claim)
    })
    .await;
    world.api::<PersistentVolumeClaim>().delete(&claim, &DeleteParams::default()).await.unwrap();
    world.api::<Pod>().delete(claim.strip_prefix("js-").unwrap(), &DeleteParams::default()).await.unwrap();
    let advice =
        world::message(&world.until_condition("demo", "DataLost", "True", "StreamReset").await, "DataLost");
    assert!(advice.contains(&claim) && advice.contains("APP/ORDERS"), "{advice}");
    until_warning(&world, "demo", "StreamReset").await;
    until("the phase", async || (world.cluster("demo").await.status?.phase == "DataLost").then_some(()))
        .await;

    let (key, value) = advice.rsplit(' ').next().unwrap().split_once('=').unwrap();
    world.apply_with("demo", spec, json!({ key: value })).await.unwrap();
    world.until_condition("demo", "DataLost", "False", "Acknowledged").await;
}

#[tokio::test]
async fn a_single_server_reports_the_streams_of_its_replaced_volume() {
    a_replaced_volume_is_reported(1).await;
}

#[tokio::test]
async fn a_cluster_reports_the_unreplicated_streams_of_a_replaced_volume() {
    a_replaced_volume_is_reported(3).await;
}

#[tokio::test]
async fn a_stream_is_full_when_its_account_is() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let mut cluster = with(spec(1), json!({ "jetstream": {} }));
    cluster["auth"]["accounts"][0]["jetstream"] = json!({ "maxFile": 50 });
    world.apply("demo", cluster).await.unwrap();
    world.until_ready("demo").await;
    let mut connection = connect(&world).await;
    ask(&mut connection, "$JS.API.STREAM.CREATE.orders", json!({ "name": "orders" })).await;
    assert_eq!(ask(&mut connection, "orders", Value::Null).await["seq"], 1);
    assert_eq!(ask(&mut connection, "orders", Value::Null).await["error"]["err_code"], 10_002);
    apply::<Stream>(&world, "orders", orders(json!({}))).await.unwrap();
    until_says::<Stream>(&world, "orders", ("Healthy", "False", "StreamFull")).await;
    until_warning(&world, "orders", "StreamFull").await;
}

#[tokio::test]
async fn a_stream_is_full_while_its_server_is() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let cluster = |bytes: i64| with(spec(1), json!({ "jetstream": { "fileStore": { "maxSize": bytes } } }));
    world.apply("demo", cluster(1 << 20)).await.unwrap();
    world.until_ready("demo").await;
    apply::<Stream>(&world, "orders", orders(json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    let (mut connection, payload) = (connect(&world).await, json!("x".repeat(20_000)));
    until("a refusal", async || {
        ask(&mut connection, "orders", payload.clone()).await["error"].is_object().then_some(())
    })
    .await;
    apply_with::<Stream>(&world, "orders", orders(json!({})), json!({ RECONCILE_AT: "1" })).await.unwrap();
    until_says::<Stream>(&world, "orders", ("Ready", "True", "StreamFull")).await;
    until_message::<Stream>(&world, "orders", "server's file storage").await;
    world.apply("demo", cluster(1 << 30)).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
}

#[tokio::test]
async fn more_replicas_than_servers_stall_with_the_remedy() {
    let world = start(3).await;
    apply::<Stream>(&world, "orders", orders(json!({ "replicas": 5 }))).await.unwrap();
    until_says::<Stream>(&world, "orders", ("Stalled", "True", "Refused")).await;
    until_message::<Stream>(&world, "orders", "has only 3: lower replicas").await;
}
