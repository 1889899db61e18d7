//! Situations that ordinary manifests and clusters produce, and what the status says about them.

use ::crd::NatsCluster;
use ::crd::jetstream::{Consumer, Stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use operator::cluster::tls;
use operator::leader::Elector;
use serde_json::{Value, json};

use crate::jetstream::{self, apply, consumer, stream, until_ready, until_says};
use crate::support::apiserver::Apiserver;
use crate::support::broker::Broker;
use crate::support::kubelet::BROKEN;
use crate::support::objects::{spec, user, with};
use crate::support::world::{World, context_at, message};
use crate::support::{PATIENCE, until};

async fn single_server(changes: Value) -> World {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x"), ("admin", "y")]).await;
    world.apply("demo", with(spec(1), changes)).await.unwrap();
    world
}

async fn until_phase(world: &World, phase: &str) -> NatsCluster {
    until(phase, async || {
        let cluster = world.cluster("demo").await;
        (cluster.status.as_ref()?.phase == phase).then_some(cluster)
    })
    .await
}

fn smallest(name: &str) -> Value {
    json!({ "clusterRef": { "name": "demo" }, "name": name, "subjects": [name] })
}

#[tokio::test]
async fn a_stream_that_hit_a_limit_can_be_edited_and_recovers_when_the_limit_is_lifted() {
    let world = single_server(json!({ "jetstream": { "memoryStore": { "maxSize": 0 } } })).await;
    for name in ["edited", "waiting"] {
        apply::<Stream>(&world, name, smallest(name)).await.unwrap();
        let stalled: Stream = until_says(&world, name, ("Stalled", "True", "LimitsExceeded")).await;
        assert!(jetstream::message(&stalled, "Stalled").contains("jetstream.memoryStore.maxSize"));
    }
    let on_disk = with(smallest("edited"), json!({ "storage": "file", "maxBytes": "1.5Gi" }));
    apply::<Stream>(&world, "edited", on_disk).await.unwrap();
    until_ready::<Stream>(&world, "edited").await;
    let refusal = apply::<Stream>(&world, "edited", smallest("edited")).await.unwrap_err();
    assert!(refusal.to_string().contains("storage cannot change"));

    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    until_ready::<Stream>(&world, "waiting").await;
}

#[tokio::test]
async fn an_orphaning_delete_keeps_every_dependent() {
    for operator_is_late in [false, true] {
        let mut world = single_server(json!({})).await;
        world.until_ready("demo").await;
        let all = ListParams::default();
        let secrets = world.api::<Secret>().list(&all).await.unwrap().items.len();
        let pod = world.pods().await[0].uid();
        if operator_is_late {
            world.kill_operator();
        }
        world.api::<NatsCluster>().delete("demo", &DeleteParams::orphan()).await.unwrap();
        if operator_is_late {
            until("the garbage collector", async || {
                (world.cluster("demo").await.finalizers().len() == 1).then_some(())
            })
            .await;
            world.start_operator().await;
        }
        world.until_gone("demo").await;
        world.api::<StatefulSet>().get("demo").await.unwrap();
        assert_eq!(world.api::<Service>().list(&all).await.unwrap().items.len(), 2);
        assert_eq!(world.api::<Secret>().list(&all).await.unwrap().items.len(), secrets);
        world.apply("demo", spec(1)).await.unwrap();
        world.until_ready("demo").await;
        assert_eq!(world.pods().await[0].uid(), pod);
    }
}

#[tokio::test]
async fn a_wrong_storage_class_is_reported_and_can_be_corrected() {
    let storage = json!({ "volume": { "storageClassName": BROKEN } });
    let world =
        single_server(json!({ "jetstream": {}, "storage": storage, "deletionPolicy": "Retain" })).await;
    let cluster = until_phase(&world, "VolumePending").await;
    assert!(message(&cluster, "Ready").contains("PVC js-demo-0 is Pending (storage class: broken)"));
    world.until_condition("demo", "StorageExpanded", "Unknown", "VolumePending").await;
    let condition =
        json!({ "type": "PodScheduled", "status": "False", "message": "0/1 nodes are available" });
    patch_pod(&world, json!({ "conditions": [condition] })).await;
    assert!(message(&until_phase(&world, "Unschedulable").await, "Ready").contains("0/1 nodes"));

    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    world.until_ready("demo").await;
    let claim = world.api::<PersistentVolumeClaim>().get("js-demo-0").await.unwrap();
    let secret = world.api::<Secret>().get("demo-ca").await.unwrap();
    for annotations in [claim.annotations(), secret.annotations()] {
        assert!(annotations["argocd.argoproj.io/sync-options"].contains("Prune=false"));
    }
}

async fn until_evictions(world: &World, allowed: i32) {
    until("the PodDisruptionBudget", async || {
        let budget = world.api::<PodDisruptionBudget>().get("demo").await.unwrap();
        (json!(budget.spec?.max_unavailable) == allowed).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_terminating_pvc_stops_rollouts_and_evictions_of_its_pod() {
    let world = single_server(json!({ "jetstream": {} })).await;
    world.until_ready("demo").await;
    let pod = world.pods().await[0].uid();
    world.api::<PersistentVolumeClaim>().delete("js-demo-0", &DeleteParams::default()).await.unwrap();
    until_evictions(&world, 0).await;
    let upgraded = json!({ "jetstream": {}, "image": { "repository": "r", "tag": "2" } });
    world.apply("demo", with(spec(1), upgraded)).await.unwrap();
    let cluster = until("the rollout to wait", async || {
        let cluster = world.cluster("demo").await;
        let waiting_for = cluster.status.as_ref()?.rollout.as_ref()?.waiting_for.clone()?;
        (waiting_for == "the deleted PVC of demo-0 to be replaced").then_some(cluster)
    })
    .await;
    assert!(message(&cluster, "Ready").contains("back up the streams first"));
    assert_eq!(world.pods().await[0].uid(), pod);

    world.api::<Pod>().delete("demo-0", &DeleteParams::default()).await.unwrap();
    world.until_ready("demo").await;
    until_evictions(&world, 1).await;
}

#[tokio::test]
async fn the_disruption_budget_follows_the_servers_while_a_secret_is_missing() {
    let world = single_server(json!({ "replicas": 2 })).await;
    world.until_ready("demo").await;
    until_evictions(&world, 1).await;
    world.api::<Secret>().delete("users", &DeleteParams::default()).await.unwrap();
    until_phase(&world, "SecretMissing").await;
    patch_pod(&world, json!({ "conditions": [] })).await;
    until_evictions(&world, 0).await;
}

#[tokio::test]
async fn fractional_quantities_work_and_a_raised_memory_limit_waits_for_the_new_pod() {
    let sized = |memory: &str| {
        json!({
            "jetstream": {}, "resources": { "limits": { "memory": memory, "cpu": "0.5" } },
            "storage": { "volume": { "size": "1.5Gi" } }, "update": { "strategy": "Manual" },
        })
    };
    let limits = |cluster: NatsCluster| {
        let jetstream = cluster.status.unwrap().jetstream.unwrap();
        (jetstream.memory.limit >> 20, jetstream.storage.limit)
    };
    let storage = (3 << 29) / 100 * 85;
    let world = single_server(sized("0.25Gi")).await;
    assert_eq!(limits(world.until_ready("demo").await), (64, storage));
    world.apply("demo", with(spec(1), sized("1.5Gi"))).await.unwrap();
    world.until_condition("demo", "Progressing", "False", "AwaitingApproval").await;
    assert_eq!(limits(world.until_condition("demo", "ConfigApplied", "True", "Applied").await).0, 64);
    let approval = json!({ ::crd::annotation::FORCE_ROLLOUT: "demo-0" });
    world.apply_with("demo", with(spec(1), sized("1.5Gi")), approval).await.unwrap();
    assert_eq!(limits(world.until_ready("demo").await), (384, storage));
}

async fn patch_pod(world: &World, status: Value) {
    let patch = Patch::Merge(json!({ "status": status }));
    world.api::<Pod>().patch_status("demo-0", &PatchParams::default(), &patch).await.unwrap();
}

#[tokio::test]
async fn an_oom_kill_is_named_in_the_status_and_in_an_event() {
    let world = single_server(json!({})).await;
    world.until_ready("demo").await;
    let exit = json!({ "reason": "OOMKilled", "exitCode": 137, "finishedAt": "2026-01-01T00:00:00Z" });
    let container = json!({
        "name": "nats", "image": "i", "imageID": "", "ready": false, "restartCount": 1,
        "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": { "terminated": exit },
    });
    patch_pod(&world, json!({ "conditions": [], "containerStatuses": [container] })).await;
    assert!(message(&until_phase(&world, "OOMKilled").await, "Ready").contains("resources.limits.memory"));
    until("the event", async || {
        let events = world.api::<Event>().list(&ListParams::default()).await.unwrap();
        events.into_iter().find(|event| event.reason.as_deref() == Some("OOMKilled"))
    })
    .await;
}

#[tokio::test]
async fn an_api_error_is_shown_as_text() {
    let world = single_server(json!({ "service": { "labels": { "a": "not a label" } } })).await;
    let text = message(&until_phase(&world, "ApiError").await, "Ready");
    assert!(text.contains("metadata.labels") && text.ends_with("(HTTP 422)"), "{text}");
}

#[tokio::test]
async fn the_operator_can_have_its_own_client_certificate() {
    let mut changes = json!({ "clients": { "tls": { "secret": { "name": "server" }, "verify": true } } });
    let world = single_server(changes.clone()).await;
    until_phase(&world, "SecretMissing").await;
    let now = Timestamp::now();
    let [servers, clients] = ["servers", "clients"].map(|name| tls::new_authority(name, now).unwrap());
    for (name, issuer) in [("server", &servers), ("client", &clients)] {
        let pair = tls::issue(issuer, &[name.to_owned()], now).unwrap();
        world
            .secret(
                name,
                &[("tls.crt", &pair.certificate), ("tls.key", &pair.key), ("ca.crt", &clients.certificate)],
            )
            .await;
    }
    until("the remedy", async || {
        message(&world.cluster("demo").await, "ConfigApplied").contains("operatorSecretName").then_some(())
    })
    .await;
    changes["clients"]["tls"]["operatorSecretName"] = json!("client");
    world.apply("demo", with(spec(1), changes)).await.unwrap();
    world.until_ready("demo").await;
}

#[tokio::test]
async fn a_system_user_can_query_the_servers() {
    let auth = with(spec(1)["auth"].clone(), json!({ "systemUsers": [user("admin")] }));
    let world = single_server(json!({ "auth": auth })).await;
    world.until_ready("demo").await;
    let mut admin = crate::storage::connect_as(&world, "admin", "y").await;
    let reply = crate::storage::ask(&mut admin, "$SYS.REQ.SERVER.PING.VARZ", Value::Null).await;
    assert_eq!(reply["server"]["name"], "demo-0");
}

#[tokio::test]
async fn a_stream_that_never_reached_a_server_is_deleted_at_once() {
    let (world, broker) = jetstream::world().await;
    apply::<Stream>(&world, "s", json!({ "name": "s", "servers": [broker.url()] })).await.unwrap();
    let failed: Stream = until_says(&world, "s", ("Reconciled", "False", "Unreachable")).await;
    assert!(jetstream::message(&failed, "Stalled").ends_with("Authorization Violation; retrying"));
    jetstream::delete::<Stream>(&world, "s").await;
}

#[tokio::test]
async fn an_undecodable_consumer_fails_alone_and_nack_spellings_work() {
    let server = Apiserver::start().await;
    let mut world = World::on(server.admin().await).await;
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/replayPolicy/enum/-";
    let widen = serde_json::from_value(json!([{ "op": "add", "path": path, "value": "future" }])).unwrap();
    let crds: Api<CustomResourceDefinition> = Api::all(world.client.clone());
    crds.patch("consumers.jetstream.nats.io", &PatchParams::default(), &Patch::<()>::Json(widen))
        .await
        .unwrap();
    let resource = ApiResource::erase::<Consumer>(&());
    let raw: Api<DynamicObject> = Api::namespaced_with(world.client.clone(), &world.namespace, &resource);
    let spec = consumer("s", "odd", json!({ "replayPolicy": "future" }));
    let odd = DynamicObject::new("odd", &resource).data(json!({ "spec": spec }));
    until("the wider schema", async || raw.create(&PostParams::default(), &odd).await.ok()).await;

    let broker = Broker::start().await;
    jetstream::account(&world, "main", &broker).await;
    world.run_operator(context_at(server.operator().await, &world.namespace));
    apply::<Stream>(&world, "s", stream("s", json!({ "allowBatched": true }))).await.unwrap();
    let push = json!({ "ackPolicy": "flow_control", "deliverSubject": "out", "flowControl": true, "heartbeatInterval": "1s" });
    apply::<Consumer>(&world, "good", consumer("s", "good", push)).await.unwrap();
    until_ready::<Consumer>(&world, "good").await;
    assert_eq!(broker.person("a").js().stream_fields("s").await.unwrap()["allow_batched"], true);
    until("the decoding error", async || {
        raw.get("odd").await.unwrap().data["status"].to_string().contains("future").then_some(())
    })
    .await;

    let fix = json!({ "spec": { "replayPolicy": "instant", "updateStrategy": "Recreate" } });
    raw.patch("odd", &PatchParams::default(), &Patch::Merge(fix)).await.unwrap();
    until_ready::<Consumer>(&world, "odd").await;
}

#[tokio::test]
async fn each_controller_class_has_its_own_lease() {
    let world = World::empty().await;
    for class in ["", "Blue team"] {
        let mut elector = Elector::new(world.client.clone(), &world.namespace, "pod", None).for_class(class);
        tokio::time::timeout(PATIENCE, elector.acquire()).await.unwrap();
    }
    let leases = world.api::<k8s_openapi::api::coordination::v1::Lease>();
    assert_eq!(leases.list(&ListParams::default()).await.unwrap().items.len(), 2);
}
