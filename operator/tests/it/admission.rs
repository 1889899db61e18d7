//! The chart's optional admission policies. They must reject nothing that the operator would accept.

use ::crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream};
use kube::api::{Patch, PatchParams, PostParams};
use operator::jetstream::asset::Asset;
use serde_json::{Value, json};

use crate::chart::rendered;
use crate::jetstream::{account, apply, consumer, delete, message, stream, until_ready, until_says};
use crate::rights::install;
use crate::support::apiserver::Apiserver;
use crate::support::broker::Broker;
use crate::support::until;
use crate::support::world::{World, context_at};

/// The API server's error for a spec; `None` if it is accepted.
async fn refusal<K: Asset>(world: &World, spec: &Value) -> Option<String> {
    let object = json!({
        "apiVersion": K::api_version(&()), "kind": K::KIND, "metadata": { "name": "x" }, "spec": spec,
    });
    let object: K = serde_json::from_value(object).unwrap();
    let parameters = PostParams { dry_run: true, ..PostParams::default() };
    match world.api::<K>().create(&parameters, &object).await {
        Ok(_) => None,
        Err(kube::Error::Api(status)) => Some(status.message.clone()),
        Err(error) => panic!("{error}"),
    }
}

/// Specs that are wrong by themselves must be so for the operator too.
async fn all_refused<K: Asset>(world: &World, base: Value, cases: &[(Value, &str)]) {
    assert_eq!(refusal::<K>(world, &base).await, None);
    for (changes, part) in cases {
        let mut spec = base.clone();
        spec.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let text = refusal::<K>(world, &spec).await.unwrap_or_default();
        assert!(text.contains(part), "{spec} -> {text}");
        let names = ["clusterRef", "accountRef"];
        if !names.iter().any(|name| changes.get(name).is_some()) {
            let object: K = serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap();
            let refused = match object.desired(Default::default()) {
                Err(_) => true,
                // Its stream has to be known for the rest.
                Ok(operator::jetstream::desired::Desired::Consumer(consumer)) => {
                    let limits = api::jetstream::account::Limits::UNLIMITED;
                    consumer.complete(&api::jetstream::stream::StreamConfig::default(), &limits).is_err()
                }
                Ok(_) => false,
            };
            assert!(refused, "the operator would take {spec}");
        }
    }
}

async fn wrong_specs(world: &World) {
    let two = json!({ "clusterRef": { "name": "c" }, "accountRef": { "name": "a" } });
    let reserved = json!({ "metadata": { "myelin.dev/owner": "me" } });
    all_refused::<Stream>(
        world,
        json!({ "name": "s", "subjects": ["s"] }),
        &[
            (two.clone(), "set only one of"),
            (json!({ "clusterRef": { "name": "c" }, "servers": ["nats://x"] }), "mutually exclusive"),
            (reserved.clone(), "are reserved"),
            (json!({ "mirror": { "name": "m" } }), "a mirror has no subjects"),
            (
                json!({ "mirror": { "name": "m" }, "subjects": [], "sources": [{ "name": "n" }] }),
                "remove one of them",
            ),
            (json!({ "discardPerSubject": true }), "discardPerSubject needs"),
            (json!({ "denyPurge": true, "allowRollup": true }), "which denyPurge forbids"),
            (json!({ "allowMsgCounter": true, "discard": "new" }), "allowMsgCounter needs"),
            (json!({ "allowMsgSchedules": true, "discard": "new" }), "allowMsgSchedules needs"),
            (json!({ "persistMode": "async", "replicas": 3 }), "persistMode: async needs"),
        ],
    )
    .await;
    let base = json!({ "streamName": "s", "durableName": "c", "ackPolicy": "explicit" });
    all_refused::<Consumer>(
        world,
        base,
        &[
            (two.clone(), "set only one of"),
            (json!({ "streamName": "" }), "set streamName"),
            (json!({ "filterSubject": "a", "filterSubjects": ["b"] }), "list all subjects in filterSubjects"),
            (json!({ "deliverPolicy": "byStartSequence" }), "needs optStartSeq"),
            (json!({ "deliverPolicy": "byStartTime" }), "needs optStartTime"),
        ],
    )
    .await;
    all_refused::<KeyValue>(
        world,
        json!({ "bucket": "b" }),
        &[
            (reserved.clone(), "are reserved"),
            (json!({ "bucket": "a.b" }), "letters, digits"),
            (json!({ "history": 65 }), "between 1 and 64"),
        ],
    )
    .await;
    all_refused::<ObjectStore>(
        world,
        json!({ "bucket": "b" }),
        &[(reserved, "are reserved"), (json!({ "bucket": "a b" }), "letters, digits")],
    )
    .await;
}

#[tokio::test]
async fn admission_rejects_specs_that_no_server_would_accept() {
    let server = Apiserver::start().await;
    let broker = Broker::start().await;
    let mut world = World::on(server.admin().await).await;
    account(&world, "main", &broker).await;
    // Wrong before there were policies.
    apply::<Stream>(&world, "old", stream("old", json!({ "discardPerSubject": true }))).await.unwrap();
    let values = json!({ "admission": { "enabled": true }, "watch": { "namespaces": [world.namespace] } });
    install(&world.client, rendered("admission", values).unwrap()).await;
    // The API server loads each policy on its own.
    until("the policies to be in force", async || {
        let two = json!({ "name": "s", "streamName": "s", "clusterRef": { "name": "c" }, "account": "a" });
        refusal::<Stream>(&world, &two).await?;
        refusal::<Consumer>(&world, &two).await?;
        refusal::<KeyValue>(&world, &json!({ "bucket": "a b" })).await?;
        refusal::<ObjectStore>(&world, &json!({ "bucket": "a b" })).await
    })
    .await;
    wrong_specs(&world).await;
    // The policies do not cover other namespaces.
    let other = World::on(world.client.clone()).await;
    assert_eq!(refusal::<ObjectStore>(&other, &json!({ "bucket": "a b" })).await, None);

    // An existing invalid resource can still get a status, be labelled and be deleted.
    world.run_operator(context_at(server.operator().await, &world.namespace));
    let object: Stream = until_says(&world, "old", ("Stalled", "True", "InvalidSpec")).await;
    assert!(message(&object, "Stalled").contains("requires discard new"));
    let label = json!({ "metadata": { "labels": { "team": "blue" } } });
    world.api::<Stream>().patch("old", &PatchParams::default(), &Patch::Merge(&label)).await.unwrap();
    delete::<Stream>(&world, "old").await;
    apply::<Stream>(&world, "new", stream("new", json!({}))).await.unwrap();
    apply::<Consumer>(&world, "c", consumer("new", "c", json!({}))).await.unwrap();
    until_ready::<Consumer>(&world, "c").await;
    delete::<Consumer>(&world, "c").await;
    delete::<Stream>(&world, "new").await;
    delete::<Account>(&world, "main").await;
}
