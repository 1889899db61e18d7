//! What a manifest with no options creates, and what it leaves as it is.

use ::crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream};
use api::jetstream::consumer::{AckPolicy, ConsumerAction};
use api::jetstream::stream::{Retention, Storage};
use kube::api::{Patch, PatchParams};
use operator::jetstream::asset::{Asset, Status};
use serde_json::{Value, json};

use super::causes::until_message;
use super::{account, apply, merged, messages, until_ready, until_says, world};
use crate::lifecycle::event_reasons;
use crate::replication::{publish, servers, start};
use crate::support::broker::Broker;
use crate::support::objects::spec;
use crate::support::until;
use crate::support::world::World;

/// The server's values of the settings that a spec can omit, once the resource is Ready.
async fn effective<K: Asset>(world: &World, name: &str, spec: Value) -> Value {
    apply::<K>(world, name, spec).await.unwrap();
    json!(until_ready::<K>(world, name).await.status().unwrap().config())
}

fn on_main(fields: Value) -> Value {
    merged(json!({ "account": "main" }), fields)
}

fn on_demo(fields: Value) -> Value {
    merged(json!({ "clusterRef": { "name": "demo" } }), fields)
}

#[tokio::test]
async fn a_single_server_of_either_make_gets_one_copy_in_files_and_explicit_acks() {
    for broker in [Broker::start().await, Broker::reference().await] {
        let (mut world, person) = (World::empty().await, broker.person("a"));
        account(&world, "main", &broker).await;
        world.start_operator().await;
        effective::<Stream>(&world, "s", on_main(json!({ "name": "s" }))).await;
        // With a placement, the operator asks for three replicas first.
        effective::<Stream>(
            &world,
            "t",
            on_main(json!({ "name": "t", "placement": { "tags": ["NODE_0"] } })),
        )
        .await;
        effective::<Consumer>(&world, "c", on_main(json!({ "streamName": "s", "durableName": "c" }))).await;
        for name in ["s", "t"] {
            let config = person.js().stream(name).await.unwrap().unwrap().config;
            assert_eq!(
                (config.storage, config.num_replicas, config.retention),
                (Storage::File, 1, Retention::Limits)
            );
        }
        let config = person.js().consumer("s", "c").await.unwrap().unwrap().config.unwrap();
        assert_eq!(config.ack_policy, AckPolicy::Explicit);
    }
}

#[tokio::test]
async fn omitted_settings_keep_their_values_through_adoption_edits_and_recreation() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    let js = person.js();
    js.create_stream("s", &json!({ "name": "s", "storage": "memory", "retention": "interest" }))
        .await
        .unwrap();
    let all = serde_json::from_value(json!({ "durable_name": "c", "ack_policy": "all" })).unwrap();
    js.put_consumer("s", "c", all, ConsumerAction::Create).await.unwrap();
    let consumer = on_main(json!({ "streamName": "s", "durableName": "c" }));
    assert_eq!(effective::<Consumer>(&world, "c", consumer.clone()).await["ackPolicy"], "all");
    let recreated = merged(consumer, json!({ "maxWaiting": 7, "updateStrategy": "Recreate" }));
    assert_eq!(effective::<Consumer>(&world, "c", recreated).await["ackPolicy"], "all");
    for limit in [5, 6] {
        let config =
            effective::<Stream>(&world, "s", on_main(json!({ "name": "s", "maxMsgs": limit }))).await;
        assert_eq!(config, json!({ "storage": "memory", "replicas": 1, "retention": "interest" }));
    }
    let anew = on_main(json!({ "name": "s", "storage": "file", "updateStrategy": "Recreate" }));
    assert_eq!(effective::<Stream>(&world, "s", anew).await["retention"], "interest");

    let bucket =
        json!({ "name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 10, "discard": "new" });
    js.create_stream("KV_b", &bucket).await.unwrap();
    for _ in 0..5 {
        person.publish("$KV.b.key").await;
    }
    assert_eq!(effective::<KeyValue>(&world, "b", on_main(json!({ "bucket": "b" }))).await["history"], 10);
    assert_eq!(messages(&person, "KV_b").await, Some(5));
    // A value that is written applies, even a lower one.
    assert_eq!(
        effective::<KeyValue>(&world, "b", on_main(json!({ "bucket": "b", "history": 1 }))).await["history"],
        1
    );
}

#[tokio::test]
async fn a_grown_cluster_reports_single_copies_and_gives_new_streams_three() {
    let (world, _) = start(servers(1)).await;
    let orders = on_demo(json!({ "name": "orders" }));
    assert_eq!(effective::<Stream>(&world, "orders", orders.clone()).await["replicas"], 1);
    publish(&world).await;
    until_message::<Stream>(&world, "orders", "").await;

    world.apply("demo", servers(3)).await.unwrap();
    // Applied in the same deployment, before the servers have joined.
    apply::<ObjectStore>(&world, "files", on_demo(json!({ "bucket": "files" }))).await.unwrap();
    until("the cluster's report", async || {
        (world.until_ready("demo").await.status?.unreplicated_streams == ["APP/orders"]).then_some(())
    })
    .await;
    until("the event", async || {
        event_reasons(&world, "demo").await.into_iter().find(|it| it == "Unreplicated")
    })
    .await;
    until_message::<Stream>(&world, "orders", "it has one copy").await;
    assert_eq!(
        effective::<ObjectStore>(&world, "files", on_demo(json!({ "bucket": "files" }))).await["replicas"],
        3
    );
    let unsynced = on_demo(json!({ "name": "fast", "persistMode": "async" }));
    assert_eq!(effective::<Stream>(&world, "fast", unsynced).await["replicas"], 1);

    effective::<Stream>(&world, "orders", merged(orders.clone(), json!({ "replicas": 1 }))).await;
    until_says::<Stream>(&world, "orders", ("SettingsPlausible", "True", "Plausible")).await;
    effective::<Stream>(&world, "orders", merged(orders.clone(), json!({ "replicas": 3 }))).await;
    let edited = merged(orders, json!({ "description": "without replicas" }));
    assert_eq!(effective::<Stream>(&world, "orders", edited).await["replicas"], 3);
}

#[tokio::test]
async fn a_resource_names_the_missing_jetstream_of_its_cluster() {
    let (world, _) = start(spec(1)).await;
    apply::<Stream>(&world, "s", on_demo(json!({ "name": "s" }))).await.unwrap();
    apply::<Account>(&world, "main", on_demo(json!({}))).await.unwrap();
    until_message::<Stream>(&world, "s", "set spec.jetstream").await;
    until("the Account's cause", async || {
        let status = world.api::<Account>().get("main").await.unwrap().status?;
        status.report.last_error.contains("set spec.jetstream").then_some(())
    })
    .await;
    let enabled = Patch::Merge(json!({ "spec": servers(1) }));
    world.api::<::crd::NatsCluster>().patch("demo", &PatchParams::default(), &enabled).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
}
