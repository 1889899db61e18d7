//! The deletion rule under the shipped settings, and the reports on retained data.

use ::crd::annotation::RECONCILE_AT;
use ::crd::jetstream::status::Retained;
use ::crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream, finalizer};
use ::crd::{NatsAccount, NatsBackup, NatsCluster, NatsRestore};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use operator::jetstream::asset::Asset;
use operator::kubernetes::writer::Object;
use operator::metrics::Metrics;
use serde_json::{Value, json};

use super::causes::until_message;
use super::renames::created;
use super::{
    apply, consumer, delete, merged, messages, shipped_world, stream, until_gone, until_ready, until_says,
};
use crate::data_loss::until_warning;
use crate::lifecycle::event_reasons;
use crate::replication::{publish, request};
use crate::support::broker::Person;
use crate::support::objects::{spec, with};
use crate::support::world::{World, settings};
use crate::support::{apiserver, until};

/// A step of a tool. The argument is the suffix of the resource's name.
#[derive(Clone, Copy, Debug)]
enum Step {
    ApplyStream(char),
    ApplyConsumer(char),
    PruneStream(char),
    PruneConsumer(char),
}
use Step::{ApplyConsumer, ApplyStream, PruneConsumer, PruneStream};

/// Each order begins with the resources `a`, and ends with those of this suffix.
const ORDERS: [([Step; 4], char); 7] = [
    // A rename by Flux, which prunes in reverse order.
    ([ApplyConsumer('b'), ApplyStream('b'), PruneStream('a'), PruneConsumer('a')], 'b'),
    // A rename by Helm, or by Argo CD with `PruneLast`.
    ([ApplyConsumer('b'), ApplyStream('b'), PruneConsumer('a'), PruneStream('a')], 'b'),
    // A rename by Argo CD, which prunes first, in one wave or several.
    ([PruneConsumer('a'), PruneStream('a'), ApplyStream('b'), ApplyConsumer('b')], 'b'),
    ([PruneStream('a'), ApplyStream('b'), PruneConsumer('a'), ApplyConsumer('b')], 'b'),
    ([PruneConsumer('a'), ApplyConsumer('b'), PruneStream('a'), ApplyStream('b')], 'b'),
    // An uninstall and install, or a prune by mistake and its rollback.
    ([PruneConsumer('a'), PruneStream('a'), ApplyConsumer('a'), ApplyStream('a')], 'a'),
    ([PruneStream('a'), PruneConsumer('a'), ApplyStream('a'), ApplyConsumer('a')], 'a'),
];

async fn patch<K: Object>(world: &World, name: &str, change: Value) {
    world.api::<K>().patch(name, &PatchParams::default(), &Patch::Merge(change)).await.unwrap();
}

async fn ready<K: Asset>(world: &World, name: &str, spec: Value) -> K {
    apply::<K>(world, name, spec).await.unwrap();
    until_ready(world, name).await
}

#[tokio::test]
async fn messages_and_positions_survive_every_order_of_applying_and_pruning() {
    let (world, broker, _) = shipped_world().await;
    let person = broker.person("a");
    for retention in ["interest", "workqueue"] {
        let run = async |(number, (steps, last)): (usize, ([Step; 4], char))| {
            let name = format!("{retention}-{number}");
            let named = |suffix| format!("{name}-{suffix}");
            let specs = (stream(&name, json!({ "retention": retention })), consumer(&name, "c", json!({})));
            ready::<Stream>(&world, &named('a'), specs.0.clone()).await;
            ready::<Consumer>(&world, &named('a'), specs.1.clone()).await;
            for _ in 0..2 {
                person.publish(&format!("{name}.job")).await;
            }
            person.take(&name, "c").await;
            for step in steps {
                match step {
                    ApplyStream(it) => {
                        drop(apply::<Stream>(&world, &named(it), specs.0.clone()).await.unwrap())
                    }
                    ApplyConsumer(it) => {
                        drop(apply::<Consumer>(&world, &named(it), specs.1.clone()).await.unwrap())
                    }
                    PruneStream(it) => delete::<Stream>(&world, &named(it)).await,
                    PruneConsumer(it) => delete::<Consumer>(&world, &named(it)).await,
                }
            }
            until_ready::<Stream>(&world, &named(last)).await;
            until_ready::<Consumer>(&world, &named(last)).await;
            until_message::<Stream>(&world, &named(last), "").await;
            let delivered = person.js().consumer(&name, "c").await.unwrap().unwrap().delivered.consumer_seq;
            assert_eq!((messages(&person, &name).await, delivered), (Some(2), 1), "{name}: {steps:?}");
        };
        join_all(ORDERS.into_iter().enumerate().map(run)).await;
    }
}

async fn keeps_and_then_deletes<K: Asset>(world: &World, person: &Person, spec: Value) {
    let first: K = ready(world, "first", spec.clone()).await;
    assert!(first.finalizers().is_empty(), "{spec}");
    let before = created(person, &first).await;
    delete::<K>(world, "first").await;
    let second: K = ready(world, "second", merged(spec.clone(), json!({ "deletionPolicy": "Delete" }))).await;
    assert_eq!(created(person, &second).await, before, "{spec}");

    // Data that another resource declares is never deleted.
    apply::<K>(world, "third", spec.clone()).await.unwrap();
    until_says::<K>(world, "third", ("Ready", "False", "AwaitingHandover")).await;
    delete::<K>(world, "second").await;
    assert_eq!(created(person, &until_ready::<K>(world, "third").await).await, before, "{spec}");

    ready::<K>(world, "third", merged(spec.clone(), json!({ "deletionPolicy": "Delete" }))).await;
    delete::<K>(world, "third").await;
    assert_eq!(created(person, &first).await, None, "{spec}");
}

#[tokio::test]
async fn every_kind_keeps_its_data_unless_it_says_delete() {
    let (world, broker, _) = shipped_world().await;
    let (person, bucket) = (broker.person("a"), json!({ "bucket": "b", "account": "main" }));
    keeps_and_then_deletes::<Stream>(&world, &person, stream("s", json!({}))).await;
    keeps_and_then_deletes::<KeyValue>(&world, &person, bucket.clone()).await;
    keeps_and_then_deletes::<ObjectStore>(&world, &person, bucket).await;
    ready::<Stream>(&world, "s", stream("s", json!({}))).await;
    keeps_and_then_deletes::<Consumer>(&world, &person, consumer("s", "c", json!({}))).await;
}

/// Waits until a resource reports this many retained streams or consumers.
async fn until_retained<K: Object>(world: &World, name: &str, count: usize) -> Vec<Retained> {
    let mut polls = 0;
    until(&format!("{name} to report {count} retained"), async || {
        // These tests have no periodic resync. A Stream needs none.
        polls += 1;
        if K::kind(&()) != "Stream" && polls % 4 == 1 {
            patch::<K>(
                world,
                name,
                json!({ "metadata": { "annotations": { RECONCILE_AT: polls.to_string() } } }),
            )
            .await;
        }
        let list = json!(world.api::<K>().get(name).await.unwrap())["status"]["retained"].take();
        Some(serde_json::from_value::<Option<Vec<_>>>(list).unwrap().unwrap_or_default())
            .filter(|it| it.len() == count)
    })
    .await
}

fn series(metrics: &Metrics) -> Vec<String> {
    let text = String::from_utf8(metrics.text().unwrap()).unwrap();
    text.lines().filter(|line| line.starts_with("natsop_retained_messages{")).map(str::to_owned).collect()
}

async fn until_retained_event(world: &World, name: &str) {
    until("the event", async || event_reasons(world, name).await.into_iter().find(|it| it == "Retained"))
        .await;
}

#[tokio::test]
async fn a_stream_names_the_consumer_that_fills_it_until_that_is_removed() {
    let (world, broker, metrics) = shipped_world().await;
    let person = broker.person("a");
    ready::<Stream>(
        &world,
        "s",
        stream("s", json!({ "retention": "interest", "maxMsgs": 2, "discard": "new" })),
    )
    .await;
    ready::<Consumer>(&world, "dropped", consumer("s", "dropped", json!({}))).await;
    ready::<Consumer>(&world, "kept", consumer("s", "kept", json!({ "filterSubject": "s.other" }))).await;
    let by_hand =
        serde_json::from_value(json!({ "durable_name": "own", "filter_subject": "s.own" })).unwrap();
    person
        .js()
        .put_consumer("s", "own", by_hand, api::jetstream::consumer::ConsumerAction::Create)
        .await
        .unwrap();
    for _ in 0..2 {
        person.publish("s.a").await;
    }
    delete::<Consumer>(&world, "dropped").await;
    let found = until_retained::<Stream>(&world, "s", 1).await.remove(0);
    assert_eq!(
        (&*found.consumer, found.messages, &*found.command),
        ("dropped", 2, "nats consumer rm s dropped")
    );
    until_message::<Stream>(&world, "s", "nats consumer rm s dropped").await;
    until_warning(&world, "s", "LikelyMistake").await;
    until_retained_event(&world, "s").await;
    until_retained_event(&world, "dropped").await;
    assert!(
        matches!(&series(&metrics)[..], [it] if it.contains(r#"consumer="dropped""#) && it.ends_with(" 2"))
    );

    person.js().delete_consumer("s", "dropped").await.unwrap();
    until_retained::<Stream>(&world, "s", 0).await;
    until_message::<Stream>(&world, "s", "").await;
    assert_eq!(series(&metrics), [""; 0]);
}

#[tokio::test]
async fn a_retained_stream_keeps_its_subjects_and_is_reported_until_it_is_removed() {
    let (world, broker, metrics) = shipped_world().await;
    let person = broker.person("a");
    person.js().create_stream("own", &json!({ "name": "own" })).await.unwrap();
    ready::<Stream>(&world, "a", stream("a", json!({}))).await;
    ready::<Stream>(&world, "b", stream("b", json!({}))).await;
    delete::<Stream>(&world, "b").await;
    apply::<Stream>(&world, "a", stream("a", json!({ "subjects": ["a.>", "b.>"] }))).await.unwrap();
    person.publish("b.late").await;
    until_message::<Stream>(&world, "a", "overlaps with stream `b`").await;
    let found = until_retained::<Account>(&world, "main", 1).await.remove(0);
    assert_eq!((&*found.command, found.effect.ends_with("subjects b.>")), ("nats stream rm b", true));
    assert_eq!((messages(&person, "b").await, series(&metrics).len()), (Some(1), 1));

    person.js().delete_stream("b").await.unwrap();
    until_ready::<Stream>(&world, "a").await;
    delete::<Stream>(&world, "a").await;
    delete::<Account>(&world, "main").await;
    until("the series to go with their Account", async || series(&metrics).is_empty().then_some(())).await;
}

#[tokio::test]
async fn data_that_a_resource_adopts_without_updating_it_is_no_longer_retained() {
    let (world, broker, _) = shipped_world().await;
    let person = broker.person("a");
    let frozen = |spec, change| merged(merged(spec, json!({ "preventUpdate": true })), change);
    for (name, change) in
        [("same", json!({})), ("larger", json!({ "maxMsgs": 5 })), ("unfit", json!({ "storage": "memory" }))]
    {
        ready::<Stream>(&world, name, stream(name, json!({}))).await;
        ready::<Consumer>(&world, name, consumer(name, "c", json!({}))).await;
        delete::<Consumer>(&world, name).await;
        delete::<Stream>(&world, name).await;
        until_retained::<Account>(&world, "main", 1).await;
        ready::<Stream>(&world, name, frozen(stream(name, json!({})), change)).await;
        until_retained::<Account>(&world, "main", 0).await;
        until_retained::<Stream>(&world, name, 1).await;
        let renamed = frozen(consumer(name, "c", json!({})), json!({}));
        ready::<Consumer>(&world, &format!("{name}-renamed"), renamed).await;
        until_retained::<Stream>(&world, name, 0).await;
        let config = person.js().stream(name).await.unwrap().unwrap().config;
        // A mark would let `Recreate` delete the stream that does not fit.
        let is_marked = config.metadata.contains_key(::crd::jetstream::metadata::OWNER);
        assert_eq!((config.max_msgs, is_marked), (-1, name != "unfit"), "{name}");
    }
}

#[tokio::test]
async fn a_cluster_and_its_accounts_name_their_retained_streams() {
    let mut world = World::with_node().await;
    let metrics = world.start_shipped_operator().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    let account = json!({
        "clusterRef": { "name": "demo" }, "accountName": "SHOP", "jetstream": { "maxFile": "1Gi" }, "deletionPolicy": "Retain",
    });
    apply::<NatsAccount>(&world, "shop", account).await.unwrap();
    let orders = json!({ "clusterRef": { "name": "demo" }, "name": "orders" });
    ready::<Stream>(&world, "orders", orders.clone()).await;
    ready::<KeyValue>(
        &world,
        "carts",
        json!({ "accountRef": { "kind": "NatsAccount", "name": "shop" }, "bucket": "carts" }),
    )
    .await;
    delete::<Stream>(&world, "orders").await;
    delete::<KeyValue>(&world, "carts").await;
    let found = until_retained::<NatsCluster>(&world, "demo", 2).await;
    assert_eq!((&*found[0].account, &*found[0].command), ("APP", "nats stream rm orders"));
    assert_eq!(until_retained::<NatsAccount>(&world, "shop", 1).await[0].stream, "KV_carts");
    until_retained_event(&world, "demo").await;
    assert_eq!(series(&metrics).len(), 2);

    ready::<Stream>(&world, "renamed", orders).await;
    delete::<NatsAccount>(&world, "shop").await;
    until("the remedy for a removed account", async || {
        let found = until_retained::<NatsCluster>(&world, "demo", 1).await;
        (found[0].command == "nats request '$JS.API.ACCOUNT.PURGE.SHOP' ''").then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_retained_consumer_of_a_stream_without_a_resource_is_reported_with_the_streams() {
    let mut world = World::with_node().await;
    world.start_shipped_operator().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    world.until_ready("demo").await;
    let on_demo = |fields| merged(json!({ "clusterRef": { "name": "demo" } }), fields);
    apply::<Account>(&world, "main", on_demo(json!({}))).await.unwrap();
    request(&world, "$JS.API.STREAM.CREATE.orders", r#"{"name":"orders","retention":"interest"}"#).await;
    for name in ["dropped", "kept"] {
        ready::<Consumer>(&world, name, on_demo(json!({ "streamName": "orders", "durableName": name })))
            .await;
    }
    publish(&world).await;
    delete::<Consumer>(&world, "dropped").await;
    let found = [
        until_retained::<NatsCluster>(&world, "demo", 1).await,
        until_retained::<Account>(&world, "main", 1).await,
    ];
    for it in found.iter().flatten() {
        assert_eq!((it.messages, &*it.command), (1, "nats consumer rm orders dropped"));
    }

    ready::<Consumer>(&world, "again", on_demo(json!({ "streamName": "orders", "durableName": "dropped" })))
        .await;
    until_retained::<NatsCluster>(&world, "demo", 0).await;
    until_retained::<Account>(&world, "main", 0).await;
}

#[tokio::test]
async fn finalizers_and_tombstones_of_the_last_release_go_and_leave_the_data() {
    let (mut world, broker) = super::world().await;
    let person = broker.person("a");
    for name in ["live", "terminating", "pruned"] {
        assert_eq!(
            ready::<Stream>(&world, name, stream(name, json!({}))).await.finalizers(),
            [finalizer::STREAM]
        );
        person.publish(&format!("{name}.a")).await;
    }
    world.stop_operator().await;
    let (streams, origin) = (world.api::<Stream>(), world.api::<Stream>().get("pruned").await.unwrap());
    // That release copied a pruned resource with its status, and deleted the copy.
    let metadata = json!({
        "name": "pruned.deleted", "finalizers": [finalizer::STREAM],
        "annotations": { "myelin.dev/tombstone-of": format!("pruned/{}", origin.uid().unwrap()) },
    });
    let tombstone = serde_json::from_value(json!({ "metadata": metadata, "spec": origin.spec })).unwrap();
    streams.create(&PostParams::default(), &tombstone).await.unwrap();
    let status = Patch::Merge(json!({ "status": origin.status }));
    streams.patch_status("pruned.deleted", &PatchParams::default(), &status).await.unwrap();
    super::ownership::tear_out::<Stream>(&world, "pruned").await;
    for name in ["terminating", "pruned.deleted"] {
        streams.delete(name, &DeleteParams::default()).await.unwrap();
    }

    world.start_shipped_operator().await;
    until("the finalizer to go", async || {
        streams.get("live").await.unwrap().finalizers().is_empty().then_some(())
    })
    .await;
    until_gone::<Stream>(&world, "terminating").await;
    until_gone::<Stream>(&world, "pruned.deleted").await;
    until_retained::<Account>(&world, "main", 2).await;
    for name in ["live", "terminating", "pruned"] {
        assert_eq!(messages(&person, name).await, Some(1), "{name}");
    }
    let refusal =
        operator::uninstall::run(apiserver::operator().await, &settings(&world.namespace), false).await;
    let refusal = refusal.unwrap_err().to_string();
    assert!(
        refusal.starts_with("1 resources") && refusal.contains("Account"),
        "only the Account has a finalizer: {refusal}"
    );
}

#[tokio::test]
async fn the_uninstall_hook_outwaits_a_release_that_took_its_credentials_along() {
    let (world, broker, _) = shipped_world().await;
    ready::<Stream>(&world, "s", stream("s", json!({ "deletionPolicy": "Delete" }))).await;
    super::until_account(&world, "main").await;
    delete::<Secret>(&world, "login").await;
    world.api::<Account>().delete("main", &DeleteParams::default()).await.unwrap();
    world.api::<Stream>().delete("s", &DeleteParams::default()).await.unwrap();
    operator::uninstall::run(apiserver::operator().await, &settings(&world.namespace), false).await.unwrap();
    assert_eq!(messages(&broker.person("a"), "s").await, None);
}

async fn until_stalled_is<K: Object>(world: &World, expected: &str) {
    until(&format!("{} to have Stalled={expected}", K::kind(&())), async || {
        let object = json!(world.api::<K>().get("early").await.unwrap());
        let is_expected = |it: &Value| it["type"] == "Stalled" && it["status"] == expected;
        object["status"]["conditions"].as_array()?.iter().any(is_expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn clusters_backups_and_restores_wait_for_the_rest_of_their_deployment() {
    let mut world = World::empty().await;
    let reference = json!({ "clusterRef": { "name": "missing" } });
    let streams = json!({ "streams": [{ "account": "APP", "name": "orders" }] });
    apply::<NatsCluster>(&world, "early", spec(1)).await.unwrap();
    apply::<NatsBackup>(&world, "early", reference.clone()).await.unwrap();
    apply::<NatsRestore>(&world, "early", with(reference, streams)).await.unwrap();
    world.start_shipped_operator().await;
    for expected in ["False", "True"] {
        until_stalled_is::<NatsCluster>(&world, expected).await;
        until_stalled_is::<NatsBackup>(&world, expected).await;
        until_stalled_is::<NatsRestore>(&world, expected).await;
        // An operator whose wait has ended.
        world.stop_operator().await;
        world.start_operator().await;
    }
}
