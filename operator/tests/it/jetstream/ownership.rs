//! Ownership of a stream whose resource never managed it, is gone, or is in another Kubernetes cluster.

use std::sync::Arc;

use ::crd::jetstream::{Account, KeyValue, Stream};
use kube::api::{DeleteParams, Patch, PatchParams};
use operator::context::Context;
use operator::kubernetes::writer::Object;
use operator::metrics::Metrics;
use operator::settings::Settings;
use serde_json::json;

use super::{account, apply, delete, message, messages, stream, until_ready, until_says, world};
use crate::support::apiserver;
use crate::support::broker::{Broker, Person};
use crate::support::world::{World, settings};

/// Deletes a resource by removing its finalizer.
pub(super) async fn tear_out<K: Object>(world: &World, name: &str) {
    let api = world.api::<K>();
    api.delete(name, &DeleteParams::default()).await.unwrap();
    let bare = json!({ "metadata": { "finalizers": null } });
    match api.patch(name, &PatchParams::default(), &Patch::Merge(&bare)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        other => drop(other.unwrap()),
    }
    super::until_gone::<K>(world, name).await;
}

/// An unmanaged stream with a message.
async fn made_by_hand(person: &Person, name: &str) {
    let config = json!({ "name": name, "subjects": [format!("{name}.>")], "num_replicas": 1 });
    person.js().create_stream(name, &config).await.unwrap();
    person.publish(&format!("{name}.a")).await;
}

#[tokio::test]
async fn deleting_a_resource_that_never_managed_its_stream_keeps_it() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    for (name, mistake, reason) in [
        ("wrong", json!({ "maxAge": "1ms" }), "InvalidSpec"),
        ("lost", json!({ "account": "none" }), "AccountMissing"),
    ] {
        made_by_hand(&person, name).await;
        apply::<Stream>(&world, name, stream(name, mistake)).await.unwrap();
        until_says::<Stream>(&world, name, ("Stalled", "True", reason)).await;
        // The author gives up, or writes it anew.
        delete::<Stream>(&world, name).await;
        assert_eq!(messages(&person, name).await, Some(1), "{name}");
        apply::<Stream>(&world, name, stream(name, json!({}))).await.unwrap();
        until_ready::<Stream>(&world, name).await;
        assert_eq!(messages(&person, name).await, Some(1), "{name}");
        delete::<Stream>(&world, name).await;
        assert_eq!(messages(&person, name).await, None, "{name}");
    }
}

#[tokio::test]
async fn the_stream_of_a_deleted_resource_can_be_adopted() {
    let (mut world, broker) = world().await;
    let person = broker.person("a");
    apply::<Stream>(&world, "first", stream("shared", json!({}))).await.unwrap();
    apply::<KeyValue>(&world, "bucket", json!({ "bucket": "b", "account": "main" })).await.unwrap();
    until_ready::<Stream>(&world, "first").await;
    until_ready::<KeyValue>(&world, "bucket").await;
    person.publish("shared.a").await;
    person.publish("$KV.b.key").await;
    apply::<Stream>(&world, "second", stream("shared", json!({ "maxMsgs": 5 }))).await.unwrap();
    until_says::<Stream>(&world, "second", ("Stalled", "True", "OwnedByOther")).await;

    // Without an operator, which would delete the streams as well.
    world.kill_operator();
    tear_out::<Stream>(&world, "first").await;
    tear_out::<KeyValue>(&world, "bucket").await;
    world.start_operator().await;
    until_ready::<Stream>(&world, "second").await;
    assert_eq!(messages(&person, "shared").await, Some(1));
    assert_eq!(person.js().stream("shared").await.unwrap().unwrap().config.max_msgs, 5);

    // From another namespace as well, whose objects nobody here may see.
    let mut other = World::empty().await;
    account(&other, "main", &broker).await;
    other.start_operator().await;
    apply::<KeyValue>(&other, "moved", json!({ "bucket": "b", "account": "main" })).await.unwrap();
    until_ready::<KeyValue>(&other, "moved").await;
    assert_eq!(messages(&person, "KV_b").await, Some(1));
    delete::<KeyValue>(&other, "moved").await;
    assert_eq!(messages(&person, "KV_b").await, None);
}

/// An operator with another cluster id.
async fn run_as(world: &mut World, cluster: &str) {
    let settings = Settings { cluster_id: Some(cluster.to_owned()), ..settings(&world.namespace) };
    let client = apiserver::operator().await;
    world.run_operator(Arc::new(Context::new(client, settings, Metrics::new().unwrap(), None)));
}

#[tokio::test]
async fn streams_follow_their_objects_to_another_kubernetes_cluster() {
    let broker = Broker::start().await;
    let person = broker.person("a");
    let mut world = World::empty().await;
    account(&world, "main", &broker).await;
    run_as(&mut world, "old").await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    person.publish("s.a").await;
    world.kill_operator();

    // The same manifests where nothing is known of the former objects.
    tear_out::<Stream>(&world, "s").await;
    tear_out::<Account>(&world, "main").await;
    account(&world, "main", &broker).await;
    run_as(&mut world, "new").await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    let object: Stream = until_says(&world, "s", ("Stalled", "True", "OwnedByOther")).await;
    let text = message(&object, "Stalled");
    assert!(text.contains("another Kubernetes cluster (old)") && text.contains("clusterId"), "{text}");
    world.kill_operator();
    run_as(&mut world, "old").await;
    until_ready::<Stream>(&world, "s").await;
    assert_eq!(messages(&person, "s").await, Some(1));
}

#[tokio::test]
async fn an_object_that_leaves_its_stream_does_not_wait_for_servers() {
    let (world, mut broker) = world().await;
    let kept = json!({ "preventDelete": true });
    apply::<Stream>(&world, "kept", stream("kept", kept)).await.unwrap();
    apply::<Stream>(&world, "deleted", stream("deleted", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "kept").await;
    until_ready::<Stream>(&world, "deleted").await;
    broker.kill().await;
    delete::<Stream>(&world, "kept").await;
    // A resource whose stream would be deleted waits, and its status gives the way out.
    world.api::<Stream>().delete("deleted", &DeleteParams::default()).await.unwrap();
    let object: Stream = until_says(&world, "deleted", ("Ready", "False", "Deleting")).await;
    assert!(message(&object, "Ready").contains("set deletionPolicy Retain"), "{}", message(&object, "Ready"));
    let retain = json!({ "spec": { "deletionPolicy": "Retain" } });
    world.api::<Stream>().patch("deleted", &PatchParams::default(), &Patch::Merge(&retain)).await.unwrap();
    super::until_gone::<Stream>(&world, "deleted").await;
    broker.run().await;
    let person = broker.person("a");
    assert_eq!((messages(&person, "kept").await, messages(&person, "deleted").await), (Some(0), Some(0)));
    // Their owner marks block nothing.
    apply::<Stream>(&world, "next", stream("kept", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "next").await;
}

#[tokio::test]
async fn a_copy_with_the_mark_of_its_original_is_adopted_and_the_original_is_not() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    apply::<Stream>(&world, "original", stream("original", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "original").await;
    let metadata = person.js().stream("original").await.unwrap().unwrap().config.metadata;
    let config = json!({ "name": "copy", "subjects": ["copy.>"], "num_replicas": 1, "metadata": metadata });
    person.js().create_stream("copy", &config).await.unwrap();
    person.publish("copy.a").await;

    apply::<Stream>(&world, "copy", stream("copy", json!({}))).await.unwrap();
    apply::<Stream>(&world, "rival", stream("original", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "copy").await;
    assert_eq!(messages(&person, "copy").await, Some(1));
    until_says::<Stream>(&world, "rival", ("Stalled", "True", "OwnedByOther")).await;
}
