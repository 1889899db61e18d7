//! Continuous backup, NatsBackups and NatsRestores, with real servers and a real S3 server.

mod recovery;

use ::crd::jetstream::{Consumer, KeyValue, Stream};
use ::crd::{NatsBackup, NatsRestore, conditions};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, PostParams};
use operator::kubernetes::writer::Object;
use serde_json::{Value, json};

use crate::jetstream::{apply, delete, until_ready, until_says};
use crate::lifecycle::event_reasons;
use crate::storage::{ask, connect, connect_as};
use crate::support::bucket::Bucket;
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

fn cluster(bucket: &Bucket, changes: Value) -> Value {
    with(with(spec(1), json!({ "jetstream": {}, "backup": bucket.spec() })), changes)
}

fn on_demo(fields: Value) -> Value {
    with(json!({ "clusterRef": { "name": "demo" } }), fields)
}

fn orders(changes: Value) -> Value {
    on_demo(with(json!({ "name": "orders", "storage": "file" }), changes))
}

/// A cluster whose stream `orders` has two messages.
async fn backed_up(bucket: &Bucket, changes: Value) -> World {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    bucket.create_secret(&world).await;
    world.apply("demo", cluster(bucket, changes)).await.unwrap();
    apply::<Stream>(&world, "orders", orders(json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    publish(&world, 2).await;
    world
}

async fn publish(world: &World, count: usize) {
    let mut connection = connect(world).await;
    for _ in 0..count {
        assert!(ask(&mut connection, "orders", Value::Null).await["seq"].is_u64());
    }
}

async fn back_up(world: &World, name: &str) -> NatsBackup {
    apply::<NatsBackup>(world, name, on_demo(json!({ "keepFor": "90d" }))).await.unwrap();
    until_reason(world, name, "Completed").await
}

async fn request(world: &World, operation: &str) -> Value {
    ask(&mut connect(world).await, &format!("$JS.API.STREAM.{operation}"), Value::Null).await
}

/// Waits until `Ready` has this reason.
async fn until_reason<K: Object>(world: &World, name: &str, reason: &str) -> K {
    let mut shown = Value::Null;
    until(&format!("{reason} on {name}"), async || {
        let object = world.api::<K>().get(name).await.unwrap();
        let ready = json!(object)["status"]["conditions"][0].clone();
        if shown != ready {
            eprintln!("{name}: {ready}");
            shown = ready;
        }
        (shown["reason"] == reason).then_some(object)
    })
    .await
}

/// Makes the Stream's status show the current sequence, so that going back could look like a loss.
async fn until_status_shows(world: &World, last_seq: i64) {
    let changed = orders(json!({ "description": format!("{last_seq}") }));
    apply::<Stream>(world, "orders", changed).await.unwrap();
    let stream: Stream = until_ready(world, "orders").await;
    assert_eq!(stream.status.unwrap().state.unwrap().last_seq, last_seq);
}

async fn assert_no_loss(world: &World) {
    let stream: Stream = until_ready(world, "orders").await;
    assert_eq!(conditions::find(&stream.status.unwrap().report.conditions, "DataLost"), None);
}

#[tokio::test]
async fn wrong_credentials_are_reported_but_not_shown_and_missing_ones_hold_up_nothing_else() {
    let Some(mut bucket) = Bucket::start().await else { return };
    let authority = bucket.require_tls();
    let backup = with(bucket.spec(), json!({ "caFrom": { "configMap": { "name": "ca" } } }));
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    apply::<NatsBackup>(&world, "first", on_demo(json!({}))).await.unwrap();
    until_reason::<NatsBackup>(&world, "first", "ClusterMissing").await;
    world.secret("s3", &[("ACCESS_KEY_ID", "wrong-id")]).await;
    world.apply("demo", cluster(&bucket, json!({ "backup": backup }))).await.unwrap();
    let stalled = world.until_condition("demo", "Stalled", "True", "SecretMissing").await;
    assert!(message(&stalled, "Stalled").contains("SECRET_ACCESS_KEY"));
    world.secret("s3", &[("SECRET_ACCESS_KEY", "another"), ("ACCESS_KEY_ID", "wrong-id")]).await;
    world.until_condition("demo", "Stalled", "True", "ConfigMapMissing").await;
    let map =
        serde_json::from_value(json!({ "metadata": { "name": "ca" }, "data": { "ca.crt": authority } }));
    world.api::<ConfigMap>().create(&PostParams::default(), &map.unwrap()).await.unwrap();

    world.secret("s3", &[("ACCESS_KEY_ID", "wrong-id"), ("SECRET_ACCESS_KEY", "wrong-secret")]).await;
    world.until_condition("demo", "BackupHealthy", "False", "BackupFailing").await;
    let failing = world.until_ready("demo").await;
    let delayed: NatsBackup = until_reason(&world, "first", "BackupFailing").await;
    let events = world.api::<Event>().list(&ListParams::default()).await.unwrap().items;
    let shown = json!([failing, delayed, events]).to_string();
    assert!(!shown.contains("wrong-id") && !shown.contains("wrong-secret"), "{shown}");

    bucket.create_secret(&world).await;
    let healthy = world.until_condition("demo", "BackupHealthy", "True", "UpToDate").await.status.unwrap();
    assert_eq!(healthy.servers[0].server_id, failing.status.unwrap().servers[0].server_id);
    let window = healthy.backup.unwrap();
    assert!(window.recoverable_from.is_some() && window.recoverable_until.is_some(), "{window:?}");
    let first: NatsBackup = until_reason(&world, "first", "Completed").await;
    assert_eq!(first.status.unwrap().cluster_id, window.cluster_id);

    let moved = with(backup, json!({ "url": "s3://elsewhere", "credentials": { "secretName": "missing" } }));
    world.apply("demo", cluster(&bucket, json!({ "backup": moved }))).await.unwrap();
    let held = world.until_condition("demo", "Stalled", "True", "SecretMissing").await.status.unwrap();
    let hash = healthy.config.unwrap().hash;
    assert_eq!(held.config.unwrap().hash, hash);
    world.secret("users", &[("app", "new")]).await;
    until("the reload", async || {
        world.cluster("demo").await.status?.config?.applied_hash.filter(|it| *it != hash)
    })
    .await;
    connect_as(&world, "app", "new").await;
}

#[tokio::test]
async fn a_restore_waits_for_the_deletion_of_its_stream_which_is_neither_recreated_nor_reported_as_lost() {
    let Some(bucket) = Bucket::start().await else { return };
    let world = backed_up(&bucket, json!({})).await;
    apply::<Consumer>(&world, "c", on_demo(json!({ "streamName": "orders", "durableName": "c" })))
        .await
        .unwrap();
    until_ready::<Consumer>(&world, "c").await;
    back_up(&world, "two").await;
    publish(&world, 3).await;
    until_status_shows(&world, 5).await;

    let stream = json!({ "account": "APP", "name": "orders" });
    let both = json!([stream, { "account": "APP", "name": "orders", "as": "copy" }]);
    apply::<NatsRestore>(&world, "undo", on_demo(json!({ "backupName": "two", "streams": both })))
        .await
        .unwrap();
    let waiting: NatsRestore = until_reason(&world, "undo", "StreamExists").await;
    assert_eq!(waiting.status.unwrap().progress.existing, ["APP/orders"]);
    assert_eq!(request(&world, "INFO.copy").await["state"]["messages"], 2);
    assert_eq!(request(&world, "DELETE.orders").await["success"], true);
    let done: NatsRestore = until_reason(&world, "undo", "Completed").await;

    until_status_shows(&world, 2).await;
    assert_no_loss(&world).await;
    until_ready::<Consumer>(&world, "c").await;
    let info = request(&world, "INFO.orders").await;
    assert_eq!(info["config"]["description"], "2");
    assert_eq!(info["config"]["metadata"]["_myelin.restore"], done.status.as_ref().unwrap().progress.id);
    assert!(!event_reasons(&world, "orders").await.contains(&"StreamVanished".to_owned()));

    // A finished restore holds nothing back, and does not run again.
    assert_eq!(request(&world, "DELETE.orders").await["success"], true);
    until_says::<Stream>(&world, "orders", ("Ready", "True", "DataLost")).await;
    assert_eq!(request(&world, "INFO.orders").await["state"]["messages"], 0);
    assert_eq!(world.api::<NatsRestore>().get("undo").await.unwrap(), done);
}

#[tokio::test]
async fn a_bucket_is_created_once_the_restore_that_wants_it_is_deleted_and_an_unknown_backup_fails() {
    let Some(bucket) = Bucket::start().await else { return };
    let world = backed_up(&bucket, json!({})).await;
    back_up(&world, "two").await;
    apply::<NatsRestore>(&world, "all", on_demo(json!({}))).await.unwrap();
    let waiting: NatsRestore = until_reason(&world, "all", "StreamExists").await;
    assert!(waiting.status.unwrap().progress.time.is_some());
    apply::<KeyValue>(&world, "kv", on_demo(json!({ "bucket": "kv" }))).await.unwrap();
    until_says::<KeyValue>(&world, "kv", ("Ready", "False", "Restoring")).await;
    delete::<NatsRestore>(&world, "all").await;
    until_ready::<KeyValue>(&world, "kv").await;

    apply::<NatsRestore>(&world, "typo", on_demo(json!({ "backupName": "tow" }))).await.unwrap();
    let failed: NatsRestore = until_reason(&world, "typo", "RestoreFailed").await;
    assert!(failed.status.unwrap().progress.message.contains("tow"));
    let changed = apply::<NatsRestore>(&world, "typo", on_demo(json!({ "backupName": "two" }))).await;
    assert!(changed.unwrap_err().to_string().contains("a NatsRestore cannot change"));
}
