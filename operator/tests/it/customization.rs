//! The settings that shape a cluster's Services and pods.

use ::crd::nats_cluster::overlay;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use operator::kubernetes::writer::Object;
use serde_json::{Value, json};

use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

async fn get<K: Object>(world: &World, name: &str) -> Value {
    json!(world.api::<K>().get(name).await.unwrap())
}

#[tokio::test]
async fn services_get_node_ports_and_source_ranges_and_all_objects_the_common_labels() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    // Kubernetes keeps the lowest node ports for fixed assignments.
    let first = 30_000;
    let ranges = json!(["192.0.2.0/24"]);
    let settings = json!({
        "jetstream": {},
        "clients": { "noTls": true },
        "commonLabels": { "team": "a", "app.kubernetes.io/name": "other" },
        "service": { "type": "LoadBalancer", "nodePort": first, "loadBalancerSourceRanges": ranges, "labels": { "team": "b" } },
        "websocket": { "noTls": true, "nodePort": first + 1 },
        "externalAccess": { "domain": "example.com", "loadBalancerSourceRanges": ranges },
    });
    let monitoring = json!({ "monitoring": { "service": { "type": "NodePort", "nodePort": first + 2 } } });
    world.apply("demo", with(with(spec(1), settings.clone()), monitoring)).await.unwrap();
    world.until_ready("demo").await;

    let client = get::<Service>(&world, "demo").await;
    let monitoring = get::<Service>(&world, "demo-monitoring").await;
    let ports =
        [&client, &monitoring].into_iter().flat_map(|service| service["spec"]["ports"].as_array().unwrap());
    let ports: Value = ports.map(|port| json!([port["port"], port["nodePort"]])).collect();
    assert_eq!(ports, json!([[4222, first], [8080, first + 1], [8222, first + 2]]));
    assert_eq!(client["spec"]["loadBalancerSourceRanges"], ranges);
    assert_eq!(get::<Service>(&world, "demo-0-external").await["spec"]["loadBalancerSourceRanges"], ranges);
    assert_eq!(client["metadata"]["labels"]["team"], "b");
    for object in [
        monitoring,
        get::<StatefulSet>(&world, "demo").await,
        get::<Pod>(&world, "demo-0").await,
        get::<PersistentVolumeClaim>(&world, "js-demo-0").await,
        get::<Secret>(&world, "demo-config").await,
    ] {
        let labels = &object["metadata"]["labels"];
        assert_eq!([&labels["team"], &labels["app.kubernetes.io/name"]], ["a", "nats"], "{}", object["kind"]);
    }

    world.apply("demo", with(spec(1), settings)).await.unwrap();
    until("the monitoring Service to go", async || {
        world.api::<Service>().get_opt("demo-monitoring").await.unwrap().is_none().then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_overlay_adds_to_the_pods_and_a_faulty_one_leaves_them_alone() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let with_overlay = |pod: Value| with(spec(1), json!({ "jetstream": {}, "podTemplate": { "spec": pod } }));
    let restricted = json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } });
    let added = |name: &str| json!({ "name": name, "image": "i", "securityContext": restricted, "resources": { "limits": { "cpu": 1 } } });
    let server = json!({
        "name": "nats", "env": [{ "name": "TZ", "value": "UTC" }], "volumeMounts": [{ "name": "extra", "mountPath": "/extra" }],
    });
    let pod = json!({
        "containers": [added("sidecar"), server], "initContainers": [added("setup")],
        "volumes": [{ "name": "extra", "emptyDir": {} }],
    });
    world.apply("demo", with_overlay(pod)).await.unwrap();
    world.until_ready("demo").await;

    let pod = get::<Pod>(&world, "demo-0").await;
    let assert_names = |list: &Value, key: &str, generated: &[&str], added: &str| {
        let mut names: Vec<_> = list.as_array().unwrap().iter().map(|it| it[key].as_str().unwrap()).collect();
        let mut expected = [generated, &[added]].concat();
        names.sort_unstable();
        expected.sort_unstable();
        assert_eq!(names, expected);
    };
    let server = &pod["spec"]["containers"][0];
    assert_eq!(server["image"], "myelin/broker:test");
    assert_names(&pod["spec"]["containers"], "name", &["nats"], "sidecar");
    assert_names(&pod["spec"]["initContainers"], "name", &[], "setup");
    assert_names(&pod["spec"]["volumes"], "name", &overlay::VOLUMES, "extra");
    assert_names(&server["volumeMounts"], "mountPath", &overlay::MOUNT_PATHS, "/extra");
    assert_names(&server["env"], "name", &overlay::VARIABLES, "TZ");

    world.apply("demo", with_overlay(json!({ "volume": [{}] }))).await.unwrap();
    let stalled = world.until_condition("demo", "Stalled", "True", "InvalidSpec").await;
    assert!(message(&stalled, "Stalled").contains("podTemplate.spec.volume is not a field"));
    assert_eq!(get::<Pod>(&world, "demo-0").await["metadata"]["uid"], pod["metadata"]["uid"]);

    world.apply("demo", with_overlay(json!({}))).await.unwrap();
    world.until_ready("demo").await;
    assert_eq!(world.pods().await[0].spec.as_ref().unwrap().containers.len(), 1);
}
