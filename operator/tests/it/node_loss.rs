//! Servers that lose their nodes, and their local volumes with them.

use ::crd::jetstream::Stream;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::jetstream::until_says;
use crate::replication::{assert_message_is_kept, orders, publish, request, servers, start};
use crate::rights::install;
use crate::support::kubelet::UNREACHABLE;
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::{World, message};

/// Ties the pod's volume to a host with the name of the namespace, and replaces the pod by one that stays pending.
async fn strand(world: &World, pod: &str) {
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { UNREACHABLE: "" } } }));
    let claims = world.api::<PersistentVolumeClaim>();
    let claim = claims.patch(&format!("js-{pod}"), &PatchParams::default(), &patch).await.unwrap();
    let rule = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [world.namespace] });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": claim.spec.unwrap().volume_name },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "10Gi" }, "local": { "path": "/disk" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [rule] }] } },
        },
    });
    install(&world.client, vec![volume]).await;
    world.api::<Pod>().delete(pod, &DeleteParams::default()).await.unwrap();
}

async fn until_message(world: &World, type_: &str, part: &str) -> String {
    let mut shown = String::new();
    until(part, async || {
        let text = message(&world.cluster("demo").await, type_);
        if shown != text {
            eprintln!("{type_}: {text}");
            shown.clone_from(&text);
        }
        text.contains(part).then_some(text)
    })
    .await
}

async fn replace_after(world: &World, time: &str) {
    world
        .apply("demo", with(servers(3), json!({ "storage": { "replaceAfterNodeLoss": time } })))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_volume_is_replaced_only_after_its_node_is_gone_and_no_stream_needs_it() {
    let (world, _) = start(servers(3)).await;
    orders(&world, 3, &[]).await;
    publish(&world).await;
    let mut single = None;
    for name in ["a", "b", "c"] {
        let created =
            request(&world, &format!("$JS.API.STREAM.CREATE.{name}"), &json!({ "name": name }).to_string())
                .await;
        single = single.or_else(|| (created["cluster"]["leader"] == "demo-2").then_some(name));
    }
    let (single, node) = (single.unwrap(), format!("{}.example.com", world.namespace));
    let metadata = json!({ "name": node, "labels": { "kubernetes.io/hostname": world.namespace } });
    install(&world.client, vec![json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata })]).await;
    let claim = async || world.api::<PersistentVolumeClaim>().get("js-demo-2").await.unwrap().uid();
    let before = claim().await;
    replace_after(&world, "0s").await;
    strand(&world, "demo-2").await;
    until_message(&world, "Progressing", "demo-2 cannot be scheduled").await;

    Api::<Node>::all(world.client.clone()).delete(&node, &DeleteParams::default()).await.unwrap();
    let advice = until_message(&world, "Stalled", &format!("no majority without it: APP/{single}.")).await;
    assert!(advice.ends_with("delete pvc/js-demo-2 pod/demo-2"), "{advice}");
    replace_after(&world, "1h").await;
    world.until_condition("demo", "Stalled", "True", "NodeLost").await;
    assert_eq!(request(&world, &format!("$JS.API.STREAM.DELETE.{single}"), "").await["success"], true);
    until_message(&world, "Progressing", "storage.replaceAfterNodeLoss").await;
    assert_eq!(claim().await, before);

    replace_after(&world, "1s").await;
    world.until_ready("demo").await;
    assert_ne!(claim().await, before);
    assert_message_is_kept(&world).await;
}

/// Three servers with one R1 stream each and an R2 stream, whose account is then removed. Returns the spec without it.
async fn with_streams_of_a_removed_account() -> (World, Value) {
    let (world, _) = start(servers(3)).await;
    for name in ["a", "b", "c"] {
        request(&world, &format!("$JS.API.STREAM.CREATE.{name}"), &json!({ "name": name }).to_string()).await;
        request(&world, name, "kept").await;
    }
    request(&world, "$JS.API.STREAM.CREATE.d", r#"{"name": "d", "num_replicas": 2}"#).await;
    let mut spec = with(servers(3), json!({ "storage": { "replaceAfterNodeLoss": "0s" } }));
    spec["auth"]["accounts"][0]["name"] = json!("OTHER");
    world.apply("demo", spec.clone()).await.unwrap();
    world.until_ready("demo").await;
    (world, spec)
}

#[tokio::test]
async fn the_only_copy_of_a_removed_account_keeps_its_volume() {
    let (world, _) = with_streams_of_a_removed_account().await;
    world.api::<PersistentVolumeClaim>().delete("js-demo-1", &DeleteParams::default()).await.unwrap();
    until_message(&world, "Progressing", "to have 3 replicas").await;
    strand(&world, "demo-2").await;
    until_message(&world, "Stalled", "no majority without it: APP/").await;
}

#[tokio::test]
async fn a_scale_down_moves_the_streams_of_a_removed_account() {
    let (world, spec) = with_streams_of_a_removed_account().await;
    for spec in [with(spec, json!({ "replicas": 2 })), servers(2)] {
        world.apply("demo", spec).await.unwrap();
        world.until_ready("demo").await;
    }
    for name in ["a", "b", "c"] {
        let info = request(&world, &format!("$JS.API.STREAM.INFO.{name}"), "").await;
        assert_eq!(info["state"]["messages"], 1, "{info}");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_stream_without_a_majority_comes_first_and_gets_its_remedy() {
    let (world, _) = start(servers(5)).await;
    let lost: Vec<_> = orders(&world, 3, &[]).await.into_iter().skip(1).collect();
    publish(&world).await;
    for pod in &lost {
        strand(&world, pod).await;
    }
    let cluster = world.until_condition("demo", "JetStreamHealthy", "False", "NoLeader").await;
    assert!(message(&cluster, "JetStreamHealthy").starts_with("streams without a leader: APP/orders"));
    until_says::<Stream>(&world, "orders", ("Ready", "False", "NoLeader")).await;
    for pod in &lost {
        let claim = format!("js-{pod}");
        until_message(&world, "Stalled", &format!("delete pvc/{claim} pod/{pod}")).await;
        world.api::<PersistentVolumeClaim>().delete(&claim, &DeleteParams::default()).await.unwrap();
        world.api::<Pod>().delete(pod, &DeleteParams::default()).await.unwrap();
    }
    let rescue = "$JS.API.STREAM.RESCUE.orders";
    until_message(&world, "Stalled", rescue).await;
    request(&world, rescue, "").await;
    world.until_ready("demo").await;
    until_says::<Stream>(&world, "orders", ("Ready", "True", "Ready")).await;
    assert_message_is_kept(&world).await;
}
