//! A resource is applied under a new name, and the old one is pruned.

use ::crd::NatsAccount;
use ::crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream};
use kube::api::DeleteParams;
use operator::jetstream::asset::{Asset, Found};
use serde_json::{Value, json};

use super::{account, apply, consumer, delete, stream, until_gone, until_ready, until_says, world};
use crate::support::broker::{Broker, Person};
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, context};

/// When the server created the resource's stream or consumer.
pub(super) async fn created<K: Asset>(person: &Person, object: &K) -> Option<api::Time> {
    object.target().unwrap().fetch(&person.js()).await.unwrap().map(|found| match found {
        Found::Stream(info) => info.created,
        Found::Consumer(info) => info.created,
    })
}

async fn rename<Old: Asset, New: Asset>(world: &World, person: &Person, old: &Value, new: &Value) {
    apply::<Old>(world, "old", old.clone()).await.unwrap();
    let before = created(person, &until_ready::<Old>(world, "old").await).await;
    apply::<New>(world, "new", new.clone()).await.unwrap();
    delete::<Old>(world, "old").await;
    let object = until_ready::<New>(world, "new").await;
    assert_eq!(created(person, &object).await, before, "{new}");
    delete::<New>(world, "new").await;
    assert_eq!(created(person, &object).await, None, "{new}");
}

#[tokio::test]
async fn every_kind_hands_over_to_the_resource_that_replaces_it() {
    let (world, broker) = world().await;
    let person = broker.person("a");
    let (s, c) = (stream("s", json!({})), consumer("s", "c", json!({})));
    let bucket = json!({ "bucket": "b", "storage": "file", "account": "main" });
    rename::<Stream, Stream>(&world, &person, &s, &s).await;
    rename::<KeyValue, KeyValue>(&world, &person, &bucket, &bucket).await;
    rename::<ObjectStore, ObjectStore>(&world, &person, &bucket, &bucket).await;
    rename::<Stream, KeyValue>(&world, &person, &stream("KV_b", json!({})), &bucket).await;
    apply::<Stream>(&world, "s", s).await.unwrap();
    rename::<Consumer, Consumer>(&world, &person, &c, &c).await;
}

#[tokio::test]
async fn a_stream_moves_to_a_namespace_that_cannot_connect_yet_while_the_operator_is_down() {
    let broker = Broker::start().await;
    let person = broker.person("a");
    let (mut old, new) = (World::empty().await, World::empty().await);
    let both = format!("{},{}", old.namespace, new.namespace);
    account(&old, "main", &broker).await;
    old.run_operator(context(&both, None).await);
    let protected = stream("s", json!({ "deletionProtection": "NonEmpty" }));
    apply::<Stream>(&old, "s", protected.clone()).await.unwrap();
    until_ready::<Stream>(&old, "s").await;
    person.publish("s.a").await;

    old.stop_operator().await;
    apply::<Stream>(&new, "s", protected).await.unwrap();
    old.api::<Stream>().delete("s", &DeleteParams::default()).await.unwrap();
    old.run_operator(context(&both, None).await);
    until_gone::<Stream>(&old, "s").await;
    account(&new, "main", &broker).await;
    until_ready::<Stream>(&new, "s").await;
    assert_eq!(person.js().stream("s").await.unwrap().unwrap().state.messages, 1);
}

async fn second_account(world: &World, broker: &Broker) {
    world.secret("b", &[("user", "b"), ("password", "secret-b")]).await;
    let user = json!({ "secret": { "name": "b" }, "user": "user", "password": "password" });
    apply::<Account>(world, "b", json!({ "servers": [broker.url()], "user": user })).await.unwrap();
}

#[tokio::test]
async fn a_stream_is_back_when_its_account_is_changed_back() {
    let (world, broker) = world().await;
    second_account(&world, &broker).await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    broker.person("a").publish("s.a").await;
    apply::<Stream>(&world, "s", stream("s", json!({ "account": "b" }))).await.unwrap();
    let moved: Stream = until_says(&world, "s", ("Ready", "True", "DataLost")).await;
    assert!(super::message(&moved, "DataLost").contains("another account"));
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    let messages = async || Some(world.api::<Stream>().get("s").await.ok()?.status?.state?.messages);
    until("the message", async || messages().await.filter(|count| *count == 1)).await;
}

#[tokio::test]
async fn neither_an_observer_nor_the_same_name_in_another_account_keeps_a_stream() {
    let (world, broker) = world().await;
    second_account(&world, &broker).await;
    for (name, account) in [("a", "main"), ("b", "b")] {
        apply::<Stream>(&world, name, stream("s", json!({ "account": account }))).await.unwrap();
        until_ready::<Stream>(&world, name).await;
    }
    apply::<Stream>(&world, "rival-of-b", stream("s", json!({ "account": "b" }))).await.unwrap();
    apply::<Stream>(&world, "observer", stream("s", json!({ "mode": "Observe" }))).await.unwrap();
    delete::<Stream>(&world, "a").await;
    assert!(broker.person("a").js().stream("s").await.unwrap().is_none());
    assert!(broker.person("b").js().stream("s").await.unwrap().is_some());
}

#[tokio::test]
async fn a_nats_account_is_renamed_together_with_its_stream() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    // The first sequence applies only at creation, so it shows which resource created the stream.
    let declare = async |name: &str, first: u64| {
        let account = json!({ "clusterRef": { "name": "demo" }, "accountName": "SHOP", "jetstream": { "maxFile": "1Gi" } });
        apply::<NatsAccount>(&world, name, account).await.unwrap();
        let reference = json!({ "kind": "NatsAccount", "name": name });
        let carts =
            json!({ "accountRef": reference, "name": "carts", "storage": "file", "firstSequence": first });
        apply::<Stream>(&world, name, carts).await.unwrap();
    };
    declare("old", 7).await;
    until_ready::<Stream>(&world, "old").await;
    declare("new", 1).await;
    until_says::<Stream>(&world, "new", ("Reconciled", "False", "AccountNotReady")).await;
    delete::<Stream>(&world, "old").await;
    delete::<NatsAccount>(&world, "old").await;
    assert_eq!(until_ready::<Stream>(&world, "new").await.status.unwrap().state.unwrap().first_seq, 7);
}

#[tokio::test]
async fn a_broken_resource_of_another_tenant_keeps_a_stream_only_if_it_names_the_same_account() {
    let (mut home, own, other) = (World::with_node().await, World::empty().await, World::empty().await);
    home.run_operator(
        context(&format!("{},{},{}", home.namespace, own.namespace, other.namespace), None).await,
    );
    home.secret("users", &[("app", "x")]).await;
    let changes = json!({ "jetstream": {}, "allowedNamespaces": { "names": [own.namespace] } });
    home.apply("demo", with(spec(1), changes)).await.unwrap();
    let cluster = json!({ "name": "demo", "namespace": home.namespace });
    let account = json!({ "clusterRef": cluster, "jetstream": { "maxFile": "1Gi" } });
    apply::<NatsAccount>(&own, "team", account).await.unwrap();
    for (name, account_of, expected) in [("deleted", &other, 3), ("kept", &own, 7)] {
        // The first sequence applies only at creation.
        let declared = |account_of: &World, first: u64| {
            let reference =
                json!({ "kind": "NatsAccount", "name": "team", "namespace": account_of.namespace });
            json!({ "accountRef": reference, "name": name, "storage": "file", "firstSequence": first })
        };
        apply::<Stream>(&own, name, declared(&own, 7)).await.unwrap();
        until_ready::<Stream>(&own, name).await;
        apply::<Stream>(&other, name, declared(account_of, 1)).await.unwrap();
        let lost = json!({ "clusterRef": { "name": "missing" }, "name": name });
        apply::<Stream>(&other, &format!("{name}-lost"), lost).await.unwrap();
        delete::<Stream>(&own, name).await;
        apply::<Stream>(&own, name, declared(&own, 3)).await.unwrap();
        let state = until_ready::<Stream>(&own, name).await.status.unwrap().state.unwrap();
        assert_eq!(state.first_seq, expected, "{name}");
    }
}
