//! The Argo CD health check, in a Lua interpreter, on the statuses that the operator writes.

use std::process::Command;

use ::crd::jetstream::{Account, Consumer, KeyValue, Stream};
use ::crd::{NatsAccount, NatsBackup, NatsCluster, NatsUser, annotation};
use operator::kubernetes::writer::Object;
use serde_json::{Value, json};

use crate::jetstream::{apply, apply_with, until_says};
use crate::replication::{orders, publish, request, servers};
use crate::support::manual::repository;
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::World;

fn lua(value: &Value) -> String {
    let table = |entries: Vec<String>| format!("{{{}}}", entries.join(","));
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => table(items.iter().map(lua).collect()),
        Value::Object(fields) => {
            table(fields.iter().map(|(key, it)| format!("[{}]={}", json!(key), lua(it))).collect())
        }
        scalar => scalar.to_string(),
    }
}

/// The script gets no library, because Argo CD offers few by default.
fn health(object: &impl Object) -> String {
    let (path, object) = (json!(repository("charts/operator/files/health.lua")), lua(&json!(object)));
    let program = format!("io.write(setfenv(loadfile({path}), {{ipairs=ipairs, obj={object}}})().status)");
    let output = Command::new("lua5.1").args(["-e", &program]).output().expect("lua5.1 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn until_health<K: Object>(world: &World, name: &str, expected: &str) {
    until(&format!("{} {name} to be {expected}", K::kind(&())), async || {
        (health(&world.api::<K>().get(name).await.unwrap()) == expected).then_some(())
    })
    .await;
}

async fn becomes<K: Object>(world: &World, spec: Value, expected: &str) {
    assert_eq!(health(&apply::<K>(world, "it", spec).await.unwrap()), "Progressing");
    until_health::<K>(world, "it", expected).await;
}

#[tokio::test]
async fn health_follows_creation_data_loss_pause_and_hibernation() {
    let world = World::with_servers().await;
    let on_demo = |fields| with(json!({ "clusterRef": { "name": "demo" } }), fields);
    assert_eq!(health(&world.apply("demo", servers(1)).await.unwrap()), "Progressing");
    until_health::<NatsCluster>(&world, "demo", "Degraded").await;
    apply::<KeyValue>(&world, "kv", on_demo(json!({ "bucket": "kv" }))).await.unwrap();
    let waiting: KeyValue = until_says(&world, "kv", ("Ready", "False", "Errored")).await;
    assert_eq!(health(&waiting), "Progressing");
    world.secret("users", &[("app", "x")]).await;
    until_health::<NatsCluster>(&world, "demo", "Healthy").await;
    orders(&world, 1, &[]).await;
    publish(&world).await;
    becomes::<Consumer>(&world, on_demo(json!({ "streamName": "orders", "durableName": "c" })), "Healthy")
        .await;
    becomes::<Account>(&world, on_demo(json!({})), "Healthy").await;
    becomes::<NatsAccount>(&world, on_demo(json!({})), "Healthy").await;
    becomes::<NatsUser>(&world, json!({ "accountRef": { "name": "it" } }), "Healthy").await;
    becomes::<NatsBackup>(&world, on_demo(json!({})), "Degraded").await;

    request(&world, "$JS.API.STREAM.DELETE.orders", "").await;
    assert_eq!(
        health(&until_says::<Stream>(&world, "orders", ("Ready", "True", "DataLost")).await),
        "Degraded"
    );
    apply_with::<KeyValue>(
        &world,
        "kv",
        on_demo(json!({ "bucket": "kv" })),
        json!({ annotation::PAUSED: "true" }),
    )
    .await
    .unwrap();
    until_health::<KeyValue>(&world, "kv", "Suspended").await;
    let changed = world.apply("demo", with(servers(1), json!({ "hibernate": true }))).await.unwrap();
    assert_eq!(health(&changed), "Progressing");
    until_health::<NatsCluster>(&world, "demo", "Suspended").await;
    until_health::<Consumer>(&world, "it", "Suspended").await;
}

#[tokio::test]
async fn a_renamed_resource_is_healthy_so_that_the_old_one_is_pruned_and_a_duplicate_is_not() {
    let (mut world, _broker, _) = crate::jetstream::shipped_world().await;
    let spec = crate::jetstream::stream("s", json!({}));
    apply::<Stream>(&world, "old", spec.clone()).await.unwrap();
    until_health::<Stream>(&world, "old", "Healthy").await;
    apply::<Stream>(&world, "new", spec).await.unwrap();
    let waiting: Stream = until_says(&world, "new", ("Ready", "False", "AwaitingHandover")).await;
    assert_eq!(health(&waiting), "Healthy");
    // An operator whose wait for the rest of the deployment has ended.
    world.stop_operator().await;
    world.start_operator().await;
    until_health::<Stream>(&world, "new", "Degraded").await;
}
