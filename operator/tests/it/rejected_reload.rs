//! A configuration that passes the operator's checks and fails on the servers.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::DeleteParams;
use operator::objects::secrets::text;
use serde_json::{Value, json};

use crate::support::kubelet::MAY_CRASH;
use crate::support::objects::{spec, with};
use crate::support::until;
use crate::support::world::{World, message};

#[tokio::test]
async fn pods_restart_with_the_last_accepted_configuration() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", spec(2)).await.unwrap();
    let hash = world.until_ready("demo").await.status.unwrap().config.unwrap().hash;
    let secrets = world.api::<Secret>();
    let mounted = async || text(&secrets.get("demo-config").await.unwrap(), "nats.conf").unwrap();
    let accepted = mounted().await;

    let folder = tempfile::tempdir().unwrap();
    let log = json!({ "additionalConfig": { "log_file": folder.path().join("missing/nats.log") } });
    world.apply("demo", with(spec(2), log)).await.unwrap();
    until("the rollback", async || {
        let cluster = world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;
        message(&cluster, "ConfigApplied").contains("last accepted").then_some(())
    })
    .await;
    assert_eq!(mounted().await, accepted);

    let before = world.cluster("demo").await.status.unwrap().servers;
    for pod in ["demo-0", "demo-1"] {
        world.api::<Pod>().delete(pod, &DeleteParams::default()).await.unwrap();
    }
    until("new servers with the accepted configuration", async || {
        let servers = world.cluster("demo").await.status?.servers;
        let is_new = |id: &Option<String>| before.iter().all(|old| old.server_id != *id);
        let restarted =
            servers.iter().filter(|it| is_new(&it.server_id) && it.config_hash.as_ref() == Some(&hash));
        (restarted.count() == 2).then_some(())
    })
    .await;
    world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;

    world.apply("demo", with(spec(2), json!({ "additionalConfig": { "debug": true } }))).await.unwrap();
    world.until_ready("demo").await;
    assert!(mounted().await.contains("debug"));
    assert!(secrets.get_opt("demo-config-accepted").await.unwrap().is_none());
}

/// Applies the `changes` in turn to a running cluster, the last of which starts a server that exits.
async fn a_failed_start_is_rolled_back(replicas: i32, changes: &[Value]) {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let template = json!({ "annotations": { MAY_CRASH: "true" } });
    let good = with(spec(replicas), json!({ "jetstream": {}, "podTemplate": template }));
    world.apply("demo", good.clone()).await.unwrap();
    world.until_ready("demo").await;
    for change in changes {
        world.apply("demo", with(good.clone(), change.clone())).await.unwrap();
        if change["hibernate"] == true {
            world.until_condition("demo", "Ready", "True", "Hibernating").await;
        }
    }
    until("servers that run the last accepted configuration", async || {
        let cluster = world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;
        let is_rolled_back = message(&cluster, "ConfigApplied").contains("last accepted");
        (is_rolled_back && cluster.status?.ready_replicas == replicas).then_some(())
    })
    .await;

    world.apply("demo", with(good, json!({ "additionalConfig": { "debug": true } }))).await.unwrap();
    world.until_ready("demo").await;
    assert!(world.api::<Secret>().get_opt("demo-config-accepted").await.unwrap().is_none());
}

/// A reloadable option with which a server exits, because `/dev/null` is no directory.
fn bad_log_file(hibernate: bool) -> Value {
    json!({ "hibernate": hibernate, "additionalConfig": { "log_file": "/dev/null/nats.log" } })
}

#[tokio::test]
async fn a_cluster_wakes_with_the_last_configuration_that_a_server_ran() {
    let untried = json!({ "hibernate": true, "additionalConfig": { "log_file": "/dev/null/other.log" } });
    let changes = [json!({ "hibernate": true }), untried, bad_log_file(true), bad_log_file(false)];
    a_failed_start_is_rolled_back(3, &changes).await;
}

#[tokio::test]
async fn a_single_server_wakes_although_it_was_hibernated_with_a_bad_option() {
    a_failed_start_is_rolled_back(1, &[bad_log_file(true), bad_log_file(false)]).await;
}

#[tokio::test]
async fn a_single_server_restarts_although_a_restart_option_stops_it() {
    let taken_port = json!({ "allowOverrides": true, "additionalConfig": { "http_port": 4222 } });
    a_failed_start_is_rolled_back(1, &[taken_port]).await;
}

#[tokio::test]
async fn a_bad_option_is_rolled_back_although_the_image_changed_too_and_is_tried_with_the_next_image() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let good = with(spec(1), json!({ "podTemplate": { "annotations": { MAY_CRASH: "true" } } }));
    world.apply("demo", good.clone()).await.unwrap();
    world.until_ready("demo").await;
    let bad = with(good, json!({ "allowOverrides": true, "additionalConfig": { "http_port": 4222 } }));
    for tag in ["2", "3"] {
        let image = json!({ "image": { "repository": "myelin/broker", "tag": tag } });
        world.apply("demo", with(bad.clone(), image)).await.unwrap();
        until("a server that runs the last accepted configuration", async || {
            let cluster = world.until_condition("demo", "ConfigApplied", "False", "ReloadRejected").await;
            let text = message(&cluster, "ConfigApplied");
            let is_rolled_back =
                text.contains(&format!("myelin/broker:{tag}")) && text.contains("last accepted");
            (is_rolled_back && cluster.status?.ready_replicas == 1).then_some(())
        })
        .await;
    }
}
