//! Real servers with a wrong clock, a slow disk, a full file system or a panic, and what their NatsCluster reports.
//!
//! These tests need libfaketime, strace and unshare.

use ::crd::annotation::RECONCILE_AT;
use ::crd::jetstream::Stream;
use serde_json::{Value, json};

use crate::jetstream::{self, apply, until_says};
use crate::lifecycle::event_reasons;
use crate::storage::{ask, connect};
use crate::support::kubelet::WRAPPER;
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

/// A cluster whose last server is started by `wrapper`. Returns its spec too.
async fn start(replicas: i32, wrapper: &[&str], changes: Value) -> (World, Value) {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let annotations = json!({ format!("{WRAPPER}demo-{}", replicas - 1): json!(wrapper).to_string() });
    let spec = with(
        with(spec(replicas), json!({ "jetstream": {}, "podTemplate": { "annotations": annotations } })),
        changes,
    );
    world.apply("demo", spec.clone()).await.unwrap();
    world.until_ready("demo").await;
    let request = json!({ "name": "S", "subjects": ["s"] });
    let created = ask(&mut connect(&world).await, "$JS.API.STREAM.CREATE.S", request).await;
    assert!(created["error"].is_null(), "{created}");
    (world, spec)
}

/// Waits for a false condition and its event. Returns the message.
async fn until_reported(world: &World, spec: Value, type_: &str, reason: &str) -> String {
    world.apply_with("demo", spec, json!({ RECONCILE_AT: "now" })).await.unwrap();
    let cluster = world.until_condition("demo", type_, "False", reason).await;
    until("the event", async || event_reasons(world, "demo").await.into_iter().find(|it| it == reason)).await;
    message(&cluster, type_)
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_server_with_a_wrong_clock_is_named() {
    let wrapper =
        ["env", "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", "FAKETIME=+60s", "DONT_FAKE_MONOTONIC=1"];
    let (world, spec) = start(3, &wrapper, json!({})).await;
    let text = until_reported(&world, spec, "ClocksSynchronized", "ClockSkew").await;
    assert!(text.starts_with("demo-2 (ahead):"), "{text}");
    world.until_ready("demo").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_server_with_a_slow_disk_is_named() {
    let strace =
        "strace -D -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=1100ms";
    let (world, spec) = start(1, &strace.split(' ').collect::<Vec<_>>(), json!({})).await;
    let mut connection = connect(&world).await;
    for sequence in 1..=6 {
        assert_eq!(ask(&mut connection, "s", Value::Null).await["seq"], sequence);
    }
    let text = until_reported(&world, spec, "DisksResponsive", "SlowDisk").await;
    assert!(text.starts_with("demo-0:"), "{text}");
    world.until_ready("demo").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_file_system_that_is_smaller_than_its_pvc_is_reported_when_full() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    let wrapper =
        ["unshare", "-rm", "sh", "-c", r#"mount -t tmpfs -o size=300m tmpfs "$0" && exec "$@""#, store];
    let changes =
        json!({ "allowOverrides": true, "additionalConfig": { "jetstream": { "store_dir": store } } });
    let (world, spec) = start(1, &wrapper, changes).await;
    let (mut connection, payload) = (connect(&world).await, vec![b'x'; 900_000]);
    while !String::from_utf8_lossy(&connection.request("s", &payload).await.unwrap()).contains("error") {}
    until_reported(&world, spec, "JetStreamHealthy", "StorageLow").await;
    let text = message(&world.until_condition("demo", "Ready", "False", "Degraded").await, "Ready");
    assert!(text.contains("the volume of demo-0 is full"), "{text}");
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_quarantined_stream_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    // The standard library panics if a write reports more bytes than it was given. Writes to later blocks must panic
    // too, or the stream would reopen with another block and be healthy.
    let block = |number| format!("-P {store}/jetstream/streams/0000000000000010/{number}.blk ");
    let strace = format!(
        "strace -D -f --seccomp-bpf -o /dev/null {}-e trace=pwrite64 -e inject=pwrite64:retval=2000000000",
        String::from_iter((1..=32).map(block))
    );
    let changes =
        json!({ "allowOverrides": true, "additionalConfig": { "jetstream": { "store_dir": store } } });
    let (world, spec) = start(1, &strace.split(' ').collect::<Vec<_>>(), changes).await;
    let payload = vec![b'x'; 900_000];
    until("the panic", async || {
        let reply = connect(&world).await.request("s", &payload).await;
        (!reply.is_ok_and(|reply| !String::from_utf8_lossy(&reply).contains("error"))).then_some(())
    })
    .await;
    let text = until_reported(&world, spec, "JetStreamHealthy", "StreamQuarantined").await;
    assert!(text.contains("APP/S on demo-0"), "{text}");
    world.until_condition("demo", "Ready", "False", "Degraded").await;

    let stream =
        json!({ "clusterRef": { "name": "demo" }, "name": "S", "subjects": ["s"], "storage": "file" });
    apply::<Stream>(&world, "s", stream).await.unwrap();
    let stream: Stream = until_says(&world, "s", ("Ready", "False", "Errored")).await;
    let text = jetstream::message(&stream, "Ready");
    assert!(text.contains("quarantined"), "{text}");
}
