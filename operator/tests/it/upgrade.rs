//! The operator takes over a running cluster that the release without replication created.
//!
//! `testdata/before-replication` holds what that release rendered for the spec below. Never regenerate it.

use ::crd::NatsCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{ListParams, PatchParams};
use operator::x509;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::storage::{ask, connect, connect_as, keep_a_message_over, read_it_back};
use crate::support::objects::{user, with};
use crate::support::until;
use crate::support::world::World;

const OBJECTS: &str = include_str!("../testdata/before-replication/objects.yaml");
const CONFIG: &str = include_str!("../testdata/before-replication/nats.conf");

/// The spec as the API server stored it, with the old default of the memory store.
fn spec() -> Value {
    json!({
        "replicas": 1, "jetstream": { "memoryStore": { "maxSize": 0 } },
        "auth": { "accounts": [{ "name": "APP", "users": [user("app")] }] },
    })
}

async fn install_old_objects(world: &World, cluster: &NatsCluster) {
    let text = OBJECTS.replace("prod", &world.namespace).replace("uid-1", &cluster.uid().unwrap());
    let documents = serde_yaml::Deserializer::from_str(&text);
    let mut objects: Vec<Value> = documents.map(|part| Value::deserialize(part).unwrap()).collect();
    let metadata = objects[0]["metadata"].clone();
    let secret = |name: &str, type_: &str, data: Value| {
        let metadata = with(metadata.clone(), json!({ "name": name }));
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": type_, "stringData": data })
    };
    let mut config = secret("demo-config", "Opaque", json!({ "nats.conf": CONFIG }));
    config["metadata"]["annotations"] = objects[0]["spec"]["template"]["metadata"]["annotations"].clone();
    config["metadata"]["annotations"]["myelin.dev/config-hash"] = json!("25358ca201b0dace");
    let login = json!({ "username": "myelin-operator", "password": "bcrypt of the operator", "salt": "s" });
    let ca = x509::new_authority("demo", Timestamp::now()).unwrap();
    let pair = json!({ "tls.crt": ca.certificate, "tls.key": ca.key, "ca.crt": ca.certificate });
    objects.extend([
        config,
        secret("demo-operator", "Opaque", login),
        secret("demo-routes-tls", "kubernetes.io/tls", pair),
    ]);
    // The StatefulSet comes last, after its ServiceAccount and Secrets.
    objects.reverse();
    crate::rights::apply_all(&world.client, objects, PatchParams::apply(::crd::FIELD_MANAGER)).await;
}

/// Everything that a disruptive upgrade would change.
async fn identities(world: &World) -> Value {
    let set = world.api::<StatefulSet>().get("demo").await.unwrap();
    let claims = world.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    let claims: Vec<_> = claims.iter().map(|claim| (claim.name_any(), claim.uid())).collect();
    json!([set.uid(), set.spec.template, claims, world.pods().await[0].uid()])
}

#[tokio::test]
async fn an_operator_upgrade_restarts_nothing_and_the_server_can_then_grow_into_a_cluster() {
    let mut world = World::with_node().await;
    world.secret("users", &[("app", "x")]).await;
    install_old_objects(&world, &world.apply("demo", spec()).await.unwrap()).await;
    until("the old pod", async || {
        let conditions = world.pods().await.pop()?.status?.conditions?;
        conditions.iter().any(|it| it.type_ == "Ready" && it.status == "True").then_some(())
    })
    .await;
    keep_a_message_over(connect_as(&world, "app", "bcrypt of app").await).await;
    let before = identities(&world).await;

    world.start_operator().await;
    world.until_ready("demo").await;
    assert_eq!(identities(&world).await, before);
    read_it_back(&world).await;

    world.apply("demo", with(spec(), json!({ "replicas": 3 }))).await.unwrap();
    assert_eq!(world.until_ready("demo").await.status.unwrap().meta_group.unwrap().size, 3);
    assert_eq!(world.pods().await[0].uid().as_deref(), before[3].as_str());
    let info = ask(&mut connect(&world).await, "$JS.API.STREAM.INFO.ORDERS", Value::Null).await;
    assert_eq!(info["state"]["messages"], 1, "{info}");
}

#[tokio::test]
async fn the_upgrade_of_an_old_store_is_held_and_then_finalized_on_request() {
    let store = tempfile::tempdir().unwrap();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../testing/blackbox/tests/jetstream/fixtures/wal2-plain.tar.gz"
    );
    assert!(
        std::process::Command::new("tar")
            .args(["-xzf", archive])
            .current_dir(&store)
            .status()
            .unwrap()
            .success()
    );
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    for (upgrade, state, version) in [
        (json!({ "hold": true, "finalizeAfter": "0s" }), "Held", 7),
        (json!({}), "Pending", 7),
        (json!({ "finalizeAfter": "0s" }), "Finalized", 8),
    ] {
        let changes = json!({
            "jetstream": { "upgrade": upgrade }, "allowOverrides": true,
            "additionalConfig": { "jetstream": { "store_dir": store.path() } },
        });
        world.apply("demo", with(spec(), changes)).await.unwrap();
        let status =
            until(state, async || world.cluster("demo").await.status?.upgrade.filter(|it| it.state == state))
                .await;
        assert_eq!((status.cluster_version, status.supported_version), (version, 8));
    }
}
