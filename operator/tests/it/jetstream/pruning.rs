//! Resources that a deployment tool manages, which it applies and prunes in any order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ::crd::annotation::DELETION_OVERRIDE;
use ::crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream};
use ::crd::{NatsAccount, NatsBackup, NatsCluster, NatsRestore};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use operator::context::Context;
use operator::jetstream::asset::Asset;
use operator::kubernetes::writer::Object;
use operator::metrics::Metrics;
use operator::settings::Settings;
use serde_json::{Value, json};

use super::renames::created;
use super::{
    account, apply, apply_with, consumer, delete, message, stream, until_gone, until_ready, until_says,
};
use crate::lifecycle::event_reasons;
use crate::support::broker::{Broker, Person};
use crate::support::objects::{spec, with};
use crate::support::world::{World, settings};
use crate::support::{apiserver, until};

/// A window that no test waits out.
pub(super) const LONG: Duration = Duration::from_secs(3600);
pub(super) const SHORT: Duration = Duration::from_secs(3);

pub(super) async fn start_operator(world: &mut World, rename_window: Duration) {
    let settings = Settings { rename_window, ..settings(&world.namespace) };
    let client = apiserver::operator().await;
    world.run_operator(Arc::new(Context::new(client, settings, Metrics::new().unwrap(), None)));
}

pub(super) async fn world(rename_window: Duration) -> (World, Broker) {
    let (mut world, broker) = (World::empty().await, Broker::start().await);
    account(&world, "main", &broker).await;
    start_operator(&mut world, rename_window).await;
    (world, broker)
}

/// Applies a resource as Argo CD does.
pub(super) async fn sync<K: Object>(world: &World, name: &str, spec: &Value) {
    let tracked = json!({ "argocd.argoproj.io/tracking-id": "shop" });
    apply_with::<K>(world, name, spec.clone(), tracked).await.unwrap();
}

pub(super) async fn prune<K: Object>(world: &World, name: &str) {
    world.api::<K>().delete(name, &DeleteParams::default()).await.unwrap();
}

async fn patch(world: &World, stream: &str, change: Value) {
    world.api::<Stream>().patch(stream, &PatchParams::default(), &Patch::Merge(change)).await.unwrap();
}

/// Every turn of `Stalled` to true has an event with its reason.
pub(super) async fn assert_never_stalled(world: &World, names: &[&str]) {
    let stalls = ["OwnedByOther", "Protected", "Conflict", "Refused", "AccountMissing"];
    for name in names {
        let reasons = event_reasons(world, name).await;
        assert!(!reasons.iter().any(|it| stalls.contains(&it.as_str())), "{name}: {reasons:?}");
    }
}

pub(super) async fn messages(person: &Person, name: &str) -> Option<u64> {
    person.js().stream(name).await.unwrap().map(|info| info.state.messages)
}

/// Renames a resource by pruning first, and then again by applying first.
async fn rename_twice<K: Asset>(world: &World, person: &Person, spec: &Value) {
    sync::<K>(world, "first", spec).await;
    let before = created(person, &until_ready::<K>(world, "first").await).await;
    delete::<K>(world, "first").await;
    until_says::<K>(world, "first.deleted", ("Ready", "False", "Deleting")).await;
    sync::<K>(world, "second", spec).await;
    until_gone::<K>(world, "first.deleted").await;
    until_ready::<K>(world, "second").await;

    sync::<K>(world, "third", spec).await;
    until_says::<K>(world, "third", ("Ready", "False", "AwaitingHandover")).await;
    delete::<K>(world, "second").await;
    assert_eq!(created(person, &until_ready::<K>(world, "third").await).await, before, "{spec}");
}

#[tokio::test]
async fn every_kind_keeps_its_data_in_either_order_and_never_stalls() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    let bucket = json!({ "bucket": "b", "storage": "file", "account": "main" });
    rename_twice::<Stream>(&world, &person, &stream("s", json!({}))).await;
    rename_twice::<Consumer>(&world, &person, &consumer("s", "c", json!({}))).await;
    rename_twice::<KeyValue>(&world, &person, &bucket).await;
    rename_twice::<ObjectStore>(&world, &person, &bucket).await;
    assert_never_stalled(&world, &["first", "second", "third"]).await;
}

#[tokio::test]
async fn a_protected_stream_waits_for_its_successor_across_a_restart_of_the_operator() {
    let (mut world, broker) = world(LONG).await;
    let (person, protected) = (broker.person("a"), stream("s", json!({ "deletionProtection": "NonEmpty" })));
    sync::<Stream>(&world, "old", &protected).await;
    until_ready::<Stream>(&world, "old").await;
    person.publish("s.a").await;
    prune::<Stream>(&world, "old").await;
    until_says::<Stream>(&world, "old", ("Ready", "False", "Deleting")).await;
    world.stop_operator().await;
    start_operator(&mut world, LONG).await;
    sync::<Stream>(&world, "new", &protected).await;
    until_ready::<Stream>(&world, "new").await;
    assert_eq!(messages(&person, "s").await, Some(1));
    assert_never_stalled(&world, &["old", "new"]).await;
}

#[tokio::test]
async fn a_resource_without_a_tool_or_with_the_override_is_deleted_at_once() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    apply::<Stream>(&world, "manual", stream("manual", json!({}))).await.unwrap();
    sync::<Stream>(&world, "s", &stream("s", json!({}))).await;
    until_ready::<Stream>(&world, "manual").await;
    until_ready::<Stream>(&world, "s").await;
    delete::<Stream>(&world, "manual").await;
    assert_eq!(messages(&person, "manual").await, None);

    delete::<Stream>(&world, "s").await;
    let kept: Stream = until_says(&world, "s.deleted", ("Ready", "False", "Deleting")).await;
    assert!(message(&kept, "Ready").contains(&format!("{DELETION_OVERRIDE}: s.deleted")));
    assert_eq!(messages(&person, "s").await, Some(0));
    patch(&world, "s.deleted", json!({ "metadata": { "annotations": { DELETION_OVERRIDE: "s.deleted" } } }))
        .await;
    until_gone::<Stream>(&world, "s.deleted").await;
    assert_eq!(messages(&person, "s").await, None);
}

#[tokio::test]
async fn retain_undoes_a_prune_during_the_window() {
    let (world, broker) = world(LONG).await;
    let (person, declared) = (broker.person("a"), stream("s", json!({})));
    sync::<Stream>(&world, "s", &declared).await;
    until_ready::<Stream>(&world, "s").await;
    person.publish("s.a").await;
    delete::<Stream>(&world, "s").await;
    patch(&world, "s.deleted", json!({ "spec": { "deletionPolicy": "Retain" } })).await;
    until_gone::<Stream>(&world, "s.deleted").await;
    sync::<Stream>(&world, "s", &declared).await;
    until_ready::<Stream>(&world, "s").await;

    delete::<Stream>(&world, "s").await;
    sync::<Stream>(&world, "s", &stream("s", json!({ "deletionPolicy": "Retain" }))).await;
    until_ready::<Stream>(&world, "s").await;
    assert_eq!(messages(&person, "s").await, Some(1));
}

#[tokio::test]
async fn without_a_successor_the_data_goes_after_the_window_and_the_same_name_starts_empty() {
    let (world, broker) = world(SHORT).await;
    let person = broker.person("a");
    for _ in 0..2 {
        sync::<Stream>(&world, "s", &stream("s", json!({}))).await;
        until_ready::<Stream>(&world, "s").await;
        assert_eq!(messages(&person, "s").await, Some(0));
        person.publish("s.a").await;
        let started = Instant::now();
        delete::<Stream>(&world, "s").await;
        until_gone::<Stream>(&world, "s.deleted").await;
        assert!(started.elapsed() >= SHORT, "{:?}", started.elapsed());
        assert_eq!(messages(&person, "s").await, None);
    }
}

#[tokio::test]
async fn the_uninstall_hook_outwaits_a_release_that_took_its_credentials_along() {
    let (world, broker) = world(SHORT).await;
    sync::<Stream>(&world, "s", &stream("s", json!({}))).await;
    until_ready::<Stream>(&world, "s").await;
    prune::<Secret>(&world, "login").await;
    prune::<::crd::jetstream::Account>(&world, "main").await;
    prune::<Stream>(&world, "s").await;
    operator::uninstall::run(apiserver::operator().await, &settings(&world.namespace), false).await.unwrap();
    assert_eq!(messages(&broker.person("a"), "s").await, None);
}

#[tokio::test]
async fn a_stream_that_may_not_take_the_subjects_of_a_pruned_one_waits_without_stalling() {
    let (mut world, broker) = (World::empty().await, Broker::denying("$JS.API.STREAM.UPDATE.old").await);
    account(&world, "main", &broker).await;
    start_operator(&mut world, LONG).await;
    sync::<Stream>(&world, "old", &stream("old", json!({}))).await;
    until_ready::<Stream>(&world, "old").await;
    delete::<Stream>(&world, "old").await;
    sync::<Stream>(&world, "new", &stream("new", json!({ "subjects": ["old.>"] }))).await;
    until_says::<Stream>(&world, "new", ("Reconciled", "False", "Refused")).await;
    patch(
        &world,
        "old.deleted",
        json!({ "metadata": { "annotations": { DELETION_OVERRIDE: "old.deleted" } } }),
    )
    .await;
    until_ready::<Stream>(&world, "new").await;
    assert_never_stalled(&world, &["new"]).await;

    world.stop_operator().await;
    start_operator(&mut world, Duration::from_secs(1)).await;
    sync::<Stream>(&world, "duplicate", &stream("new", json!({ "subjects": ["old.>"] }))).await;
    until_says::<Stream>(&world, "duplicate", ("Stalled", "True", "OwnedByOther")).await;
}

async fn until_account_reason(world: &World, name: &str, reason: &str) {
    until(&format!("NatsAccount {name} to be {reason}"), async || {
        let conditions = world.api::<NatsAccount>().get(name).await.unwrap().status?.conditions;
        ::crd::conditions::find(&conditions, "Ready").filter(|it| it.reason == reason).map(drop)
    })
    .await;
}

#[tokio::test]
async fn a_nats_account_keeps_its_memory_stream_in_either_order_and_a_deleted_cluster_ends_the_wait() {
    let mut world = World::with_node().await;
    start_operator(&mut world, LONG).await;
    world.secret("users", &[("app", "x")]).await;
    let jetstream = json!({ "memoryStore": { "maxSize": "16Mi" } });
    world.apply("demo", with(spec(1), json!({ "jetstream": jetstream }))).await.unwrap();
    // The first sequence applies only at creation, so it shows which resource created the stream.
    let declare = async |name: &str, policy: &str, first: u64| {
        let account = json!({
            "clusterRef": { "name": "demo" }, "accountName": "SHOP", "deletionPolicy": policy,
            "jetstream": { "maxFile": "1Gi", "maxMemory": "8Mi" },
        });
        sync::<NatsAccount>(&world, name, &account).await;
        let reference = json!({ "kind": "NatsAccount", "name": name });
        let carts =
            json!({ "accountRef": reference, "name": "carts", "storage": "memory", "firstSequence": first });
        sync::<Stream>(&world, name, &carts).await;
    };
    let prune_both = async |name: &str| {
        prune::<NatsAccount>(&world, name).await;
        prune::<Stream>(&world, name).await;
    };
    let first_seq =
        async |name| until_ready::<Stream>(&world, name).await.status.unwrap().state.unwrap().first_seq;
    declare("a", "Retain", 7).await;
    assert_eq!(first_seq("a").await, 7);
    for (old, reason, new) in [("a", "Deleting", "b"), ("b", "Protected", "c")] {
        prune_both(old).await;
        until_account_reason(&world, old, reason).await;
        declare(new, "Protect", 1).await;
        assert_eq!(first_seq(new).await, 7);
    }
    declare("d", "Protect", 1).await;
    until_account_reason(&world, "d", "Conflict").await;
    prune_both("c").await;
    assert_eq!(first_seq("d").await, 7);
    assert_never_stalled(&world, &["a", "b", "c", "d"]).await;

    prune_both("d").await;
    delete::<::crd::NatsCluster>(&world, "demo").await;
    until_gone::<Stream>(&world, "d").await;
    until_gone::<Stream>(&world, "d.deleted").await;
    until_gone::<NatsAccount>(&world, "d").await;
}

/// Applies a resource with a missing reference twice: it stalls without a tool, and waits with one.
async fn assert_stalls_only_without_a_tool<K: Object>(world: &World, spec: Value) {
    sync::<K>(world, "synced", &spec).await;
    apply::<K>(world, "manual", spec).await.unwrap();
    for (name, expected) in [("synced", "False"), ("manual", "True")] {
        let stalled = until("the first status", async || {
            let object = json!(world.api::<K>().get(name).await.unwrap());
            object["status"]["conditions"].as_array()?.iter().find(|it| it["type"] == "Stalled").cloned()
        })
        .await;
        assert_eq!(stalled["status"], expected, "{stalled}");
    }
}

#[tokio::test]
async fn clusters_backups_and_restores_wait_for_the_rest_of_their_deployment() {
    let mut world = World::empty().await;
    start_operator(&mut world, LONG).await;
    let reference = json!({ "clusterRef": { "name": "missing" } });
    assert_stalls_only_without_a_tool::<NatsCluster>(&world, spec(1)).await;
    assert_stalls_only_without_a_tool::<NatsBackup>(&world, reference.clone()).await;
    let streams = json!({ "streams": [{ "account": "APP", "name": "orders" }] });
    assert_stalls_only_without_a_tool::<NatsRestore>(&world, with(reference, streams)).await;
}
