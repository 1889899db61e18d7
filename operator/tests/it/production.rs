//! Situations that ordinary manifests and clusters produce, and what the status says about them.

use std::collections::BTreeSet;
use std::sync::Arc;

use ::crd::NatsCluster;
use ::crd::jetstream::{Consumer, Stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Secret, Service};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use operator::cluster::config::check;
use operator::cluster::reconcile::reconcile;
use operator::kubernetes::leader::Elector;
use operator::objects::secrets;
use operator::x509;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::jetstream::{self, apply, consumer, stream, until_ready, until_says};
use crate::support::apiserver::{self, Apiserver};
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
    json!({ "clusterRef": { "name": "demo" }, "name": name, "subjects": [name], "storage": "memory" })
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
    let world = single_server(json!({ "jetstream": {}, "storage": storage })).await;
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

#[tokio::test]
async fn a_size_that_never_bound_can_be_lowered() {
    let sized = |size| json!({ "jetstream": {}, "storage": { "volume": { "storageClassName": BROKEN, "size": size } } });
    let world = single_server(sized("100Ti")).await;
    until_phase(&world, "VolumePending").await;
    world.apply("demo", with(spec(1), sized("100Gi"))).await.unwrap();
    until("a smaller PVC", async || {
        let claim = world.api::<PersistentVolumeClaim>().get_opt("js-demo-0").await.unwrap()?;
        (claim.spec?.resources?.requests?["storage"].0 == "100Gi").then_some(())
    })
    .await;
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
    let world = single_server(json!({ "replicas": 2, "disruption": { "maxUnavailable": 2 } })).await;
    world.until_ready("demo").await;
    until_evictions(&world, 2).await;
    let routes = json!({ "routes": { "authSecretRef": { "name": "missing" } } });
    world
        .api::<NatsCluster>()
        .patch("demo", &PatchParams::default(), &Patch::Merge(json!({ "spec": routes })))
        .await
        .unwrap();
    until_phase(&world, "SecretMissing").await;
    patch_pod(&world, json!({ "conditions": [] })).await;
    until("the budget to count one pod and allow no eviction", async || {
        let status = world.api::<PodDisruptionBudget>().get("demo").await.unwrap().status?;
        ((status.current_healthy, status.disruptions_allowed.unwrap_or(0)) == (Some(1), 0)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn fractional_quantities_work_and_a_raised_memory_limit_waits_for_the_new_pod() {
    let sized = |memory: &str| {
        json!({
            "jetstream": {}, "resources": { "limits": { "memory": memory, "cpu": 0.5 } },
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

#[tokio::test]
async fn the_memory_store_follows_a_limit_range_and_shrinks_only_with_the_spec() {
    let world = World::with_servers().await;
    let default_limit = async |memory: &str| {
        let range = json!({
            "apiVersion": "v1", "kind": "LimitRange", "metadata": { "name": "all", "namespace": world.namespace },
            "spec": { "limits": [{ "type": "Container", "default": { "memory": memory }, "defaultRequest": { "memory": "1Mi" } }] },
        });
        crate::rights::install(&world.client, vec![range]).await;
    };
    let store = |cluster: NatsCluster| cluster.status.unwrap().jetstream.unwrap().memory.limit >> 20;
    default_limit("200Mi").await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    assert_eq!(store(world.until_ready("demo").await), 50);

    default_limit("60Mi").await;
    world.api::<Pod>().delete("demo-0", &DeleteParams::default()).await.unwrap();
    assert_eq!(store(world.until_condition("demo", "JetStreamHealthy", "False", "StorageLow").await), 50);
    let declared = json!({ "jetstream": {}, "resources": { "limits": { "memory": "128Mi" } } });
    world.apply("demo", with(spec(1), declared)).await.unwrap();
    assert_eq!(store(world.until_ready("demo").await), 32);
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
    let [servers, clients] = ["servers", "clients"].map(|name| x509::new_authority(name, now).unwrap());
    for (name, issuer) in [("server", &servers), ("client", &clients)] {
        let pair = x509::issue(issuer, &[name.to_owned()], now).unwrap();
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
    let leases = world.api::<Lease>();
    assert_eq!(leases.list(&ListParams::default()).await.unwrap().items.len(), 2);
}

#[tokio::test]
async fn operators_of_one_class_lead_together_only_if_their_namespaces_differ() {
    let world = World::empty().await;
    let client = apiserver::operator().await;
    let candidate = |namespaces: &[&str]| {
        let namespaces: Vec<String> = namespaces.iter().map(|name| (*name).to_owned()).collect();
        Elector::new(client.clone(), &world.namespace, "pod", None).watching(&namespaces)
    };
    let (mut first, mut second) = (candidate(&["a", "b"]), candidate(&["c"]));
    for elector in [&mut first, &mut second] {
        until("leadership", async || elector.try_acquire().await.then_some(())).await;
    }
    for overlapping in [&["b", "a"][..], &["b", "d"], &[]] {
        assert!(!candidate(overlapping).try_acquire().await, "{overlapping:?}");
    }
    assert_eq!(world.api::<Lease>().list(&ListParams::default()).await.unwrap().items.len(), 2);
    first.release().await;
    let (mut one, mut other) = (candidate(&["b", "d"]), candidate(&["b", "e"]));
    assert_ne!(tokio::join!(one.try_acquire(), other.try_acquire()), (true, true));
}

#[tokio::test]
async fn a_pod_that_admission_or_a_quota_rejects_is_reported() {
    let world = single_server(json!({ "podSecurityContext": { "runAsUser": 0 } })).await;
    let text = message(&until_phase(&world, "FailedCreate").await, "Ready");
    assert!(text.contains("demo-0") && text.contains("violates PodSecurity"), "{text}");
    world.apply("demo", spec(1)).await.unwrap();
    world.until_ready("demo").await;

    // The test's API server runs no quota controller, which would write the status.
    let (quotas, full) = (world.api::<ResourceQuota>(), json!({ "pods": "1" }));
    let quota = json!({ "metadata": { "name": "small" }, "spec": { "hard": full } });
    quotas.create(&PostParams::default(), &serde_json::from_value(quota).unwrap()).await.unwrap();
    let status = Patch::Merge(json!({ "status": { "hard": full, "used": full } }));
    quotas.patch_status("small", &PatchParams::default(), &status).await.unwrap();
    world.apply("demo", spec(2)).await.unwrap();
    until("the quota in the status", async || {
        message(&world.cluster("demo").await, "Ready").contains("exceeded quota: small").then_some(())
    })
    .await;
    quotas.delete("small", &DeleteParams::default()).await.unwrap();
    world.until_ready("demo").await;
}

#[tokio::test]
async fn quantities_may_be_unquoted_and_other_types_are_refused() {
    let world = World::empty().await;
    let cpu = |value: &Value| with(spec(1), json!({ "resources": { "limits": { "cpu": value } } }));
    for (value, text) in [(json!(0.5), "0.5"), (json!(2), "2"), (json!("250m"), "250m")] {
        let limits = world.apply("demo", cpu(&value)).await.unwrap().spec.resources.unwrap().limits;
        assert_eq!(::crd::common::quantities(&limits)["cpu"].0, text);
    }
    for value in json!([-0.5, "lots", "", true, false, [], [1], {}, { "a": 1 }]).as_array().unwrap() {
        let refusal = world.apply("demo", cpu(value)).await.unwrap_err().to_string();
        assert!(refusal.contains("spec.resources.limits.cpu"), "{value}: {refusal}");
    }

    let storage = |storage: Value| with(spec(1), json!({ "jetstream": {}, "storage": storage }));
    let volume =
        async |size: Value| world.apply("volume", storage(json!({ "volume": { "size": size } }))).await;
    assert_eq!(
        volume(json!(5_000_000_000_u64)).await.unwrap().spec.storage.volume.unwrap().size,
        "5000000000"
    );
    volume(json!("5Gi")).await.unwrap();
    volume(json!(6_000_000_000_u64)).await.unwrap();
    let unset = world.apply("unset", storage(json!({ "volume": { "size": null } }))).await;
    assert_eq!(unset.unwrap().spec.storage.volume.unwrap().size, "10Gi");
    let ephemeral = world.apply("empty-dir", storage(json!({ "ephemeral": { "sizeLimit": 1e9 } }))).await;
    assert_eq!(ephemeral.unwrap().spec.storage.ephemeral.unwrap().size_limit.unwrap(), "1000000000");
}

#[tokio::test]
async fn a_memory_store_of_zero_is_kept_unless_it_was_the_old_default() {
    let server = Apiserver::start().await;
    let world = World::on(server.admin().await).await;
    world.secret("users", &[("app", "x")]).await;
    let store =
        "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/jetstream/properties/memoryStore";
    let old = json!([{ "op": "add", "path": format!("{store}/properties/maxSize/default"), "value": 0 }]);
    let old = Patch::<()>::Json(serde_json::from_value(old).unwrap());
    let crds: Api<CustomResourceDefinition> = Api::all(world.client.clone());
    crds.patch("natsclusters.myelin.dev", &PatchParams::default(), &old).await.unwrap();
    let omitted = with(spec(1), json!({ "jetstream": {}, "resources": { "limits": { "memory": "256Mi" } } }));
    let explicit = with(omitted.clone(), json!({ "jetstream": { "memoryStore": { "maxSize": 0 } } }));
    until("the old default", async || {
        world.apply("probe", omitted.clone()).await.unwrap().spec.jetstream?.memory_store.max_size
    })
    .await;

    let resource = ApiResource::erase::<NatsCluster>(&());
    let raw: Api<DynamicObject> = Api::namespaced_with(world.client.clone(), &world.namespace, &resource);
    let context = context_at(server.operator().await, &world.namespace);
    for (name, spec, mebibytes) in [
        ("server-side-omitted", &omitted, 64),
        ("server-side-explicit", &explicit, 0),
        ("client-side-omitted", &omitted, 64),
        ("client-side-explicit", &explicit, 0),
        ("created", &explicit, 0),
    ] {
        if name.starts_with("server-side") {
            world.apply(name, spec.clone()).await.unwrap();
        } else {
            let mut object = DynamicObject::new(name, &resource).data(json!({ "spec": spec }));
            if name.starts_with("client-side") {
                let manifest = json!(object).to_string();
                object
                    .annotations_mut()
                    .insert("kubectl.kubernetes.io/last-applied-configuration".into(), manifest);
            }
            raw.create(&PostParams::default(), &object).await.unwrap();
        }
        let stored = world.cluster(name).await;
        assert_eq!(json!(stored.spec)["jetstream"]["memoryStore"]["maxSize"], 0, "{name}");
        reconcile(Arc::new(stored), Arc::clone(&context)).await.unwrap();
        let config = world.api::<Secret>().get(&format!("{name}-config")).await.unwrap();
        let options = check::load(&secrets::text(&config, "nats.conf").unwrap()).unwrap();
        assert_eq!(options.jetstream.max_memory_store, Some(mebibytes << 20), "{name}");
    }
}

/// A list of whole Secrets, Helm's release records among them, can exceed the operator's memory limit.
#[tokio::test]
async fn built_in_kinds_are_watched_as_metadata_only() {
    let mut world = World::empty().await;
    let watches = Arc::new(Mutex::new(BTreeSet::new()));
    let record = Arc::clone(&watches);
    let client = apiserver::operator_that_shows(move |request| {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let is_built_in = path.starts_with("/api/") || path.starts_with("/apis/apps/");
        if is_built_in && (query.contains("watch=true") || query.contains("limit=")) {
            let accept = request.headers().get("accept").map_or("", |value| value.to_str().unwrap());
            let kind = path.rsplit('/').next().unwrap().to_owned();
            record.lock().insert((kind, accept.contains("as=PartialObjectMetadata")));
        }
    });
    world.run_operator(context_at(client.await, &world.namespace));
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", spec(1)).await.unwrap();
    until_phase(&world, "Creating").await;
    until("the watches", async || {
        let watches = watches.lock();
        assert!(watches.iter().all(|(_, is_metadata)| *is_metadata), "{watches:?}");
        let kinds = ["secrets", "services", "statefulsets", "pods", "persistentvolumeclaims"];
        kinds.iter().all(|kind| watches.iter().any(|(watched, _)| watched == kind)).then_some(())
    })
    .await;
}
