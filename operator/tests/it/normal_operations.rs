//! Installation, rollouts, scaling and hibernation publish no Warning event on any resource.

use std::sync::Arc;
use std::time::Duration;

use ::crd::annotation::RESTART_AT;
use ::crd::jetstream::{Account, Consumer, Stream};
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use operator::context::Context;
use operator::metrics::Metrics;
use operator::settings::Settings;
use serde_json::{Value, json};

use crate::autoscaler;
use crate::jetstream::{apply, until_account, until_ready, until_says};
use crate::lifecycle::event_reasons;
use crate::support::kubelet::BROKEN;
use crate::support::objects::{spec, with};
use crate::support::world::{World, settings};
use crate::support::{apiserver, until};

/// The names and replicas of the streams.
const STREAMS: [(&str, i32); 4] = [("a", 1), ("b", 1), ("c", 2), ("d", 3)];

fn servers(replicas: i32) -> Value {
    with(spec(replicas), json!({ "jetstream": {}, "lameDuck": { "gracePeriod": "100ms" } }))
}

fn stream(name: &str, replicas: i32) -> Value {
    json!({ "clusterRef": { "name": "demo" }, "name": name, "storage": "file", "replicas": replicas })
}

/// Applies a cluster and its resources at once, as `kubectl apply` does with a directory.
async fn install(size: i32) -> World {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", servers(size)).await.unwrap();
    apply::<Account>(&world, "main", json!({ "clusterRef": { "name": "demo" } })).await.unwrap();
    for (name, replicas) in STREAMS {
        apply::<Stream>(&world, name, stream(name, replicas.min(size))).await.unwrap();
    }
    let consumer = json!({ "clusterRef": { "name": "demo" }, "streamName": "a", "durableName": "reader" });
    apply::<Consumer>(&world, "reader", consumer).await.unwrap();
    until_ready::<Stream>(&world, "a").await;
    autoscaler::deploy(&world, 0).await;
    let source = json!({ "clusterRef": { "name": "demo" }, "workqueue": { "stream": "a", "target": 10 } });
    autoscaler::apply(&world, "scaler", autoscaler::quick(source, json!({}))).await.unwrap();
    assert_settles_quietly(&world).await;
    world
}

/// The operator's warnings. Those of Kubernetes' own controllers are left out.
async fn warnings(world: &World) -> Vec<String> {
    let events = world.api::<Event>().list(&ListParams::default()).await.unwrap();
    let warning = |event: Event| {
        let object = event.regarding?;
        let version = object.api_version?;
        let is_ours = version.starts_with("myelin.dev/") || version.starts_with("jetstream.nats.io/");
        (is_ours && event.type_? == "Warning")
            .then_some(format!("{} {}: {}", object.name?, event.reason?, event.note?))
    };
    events.into_iter().filter_map(warning).collect()
}

async fn assert_settles_quietly(world: &World) {
    world.until_ready("demo").await;
    until_account(world, "main").await;
    for (name, _) in STREAMS {
        until_ready::<Stream>(world, name).await;
    }
    until_ready::<Consumer>(world, "reader").await;
    autoscaler::until_condition(world, "scaler", "MetricsAvailable", "True", "Read").await;
    assert_eq!(warnings(world).await, [""; 0]);
}

async fn roll(world: &World, size: i32) {
    world.apply_with("demo", servers(size), json!({ RESTART_AT: "now" })).await.unwrap();
    until("the end of the rollout", async || {
        event_reasons(world, "demo").await.into_iter().find(|it| it == "RolloutFinished")
    })
    .await;
    assert_settles_quietly(world).await;
}

#[tokio::test]
async fn a_cluster_is_installed_and_rolled_without_a_warning() {
    roll(&install(3).await, 3).await;
}

#[tokio::test]
async fn a_single_server_is_installed_and_rolled_without_a_warning() {
    roll(&install(1).await, 1).await;
}

#[tokio::test]
async fn a_cluster_scales_down_hibernates_and_wakes_without_a_warning() {
    let world = install(4).await;
    world.apply("demo", servers(3)).await.unwrap();
    assert_settles_quietly(&world).await;

    world.apply("demo", with(servers(3), json!({ "hibernate": true }))).await.unwrap();
    world.until_condition("demo", "Ready", "True", "Hibernating").await;
    until_says::<Stream>(&world, "d", ("Ready", "False", "Hibernating")).await;
    autoscaler::until_condition(&world, "scaler", "MetricsAvailable", "False", "Hibernating").await;
    world.apply("demo", servers(3)).await.unwrap();
    assert_settles_quietly(&world).await;
}

#[tokio::test]
async fn streams_warn_once_a_rollout_has_stalled() {
    let world = install(1).await;
    let image = json!({ "image": { "repository": BROKEN, "tag": "1" } });
    world.apply("demo", with(servers(1), image)).await.unwrap();
    world.until_condition("demo", "Stalled", "True", "RolloutStalled").await;
    until_says::<Stream>(&world, "a", ("Ready", "False", "Errored")).await;
    until("the warning", async || {
        warnings(&world).await.into_iter().find(|it| it.starts_with("a Unreachable"))
    })
    .await;
}

#[tokio::test]
async fn a_passing_reason_gets_a_warning_only_if_it_lasts() {
    let mut world = World::empty().await;
    let settings = Settings { warning_delay: Duration::from_secs(40), ..settings(&world.namespace) };
    world.run_operator(Arc::new(Context::new(
        apiserver::operator().await,
        settings,
        Metrics::new().unwrap(),
        None,
    )));
    let apply_early = async |name: &str, cluster: &str| {
        let spec = with(stream(name, 1), json!({ "clusterRef": { "name": cluster } }));
        apply::<Stream>(&world, name, spec).await.unwrap();
        until("the event", async || {
            event_reasons(&world, name).await.into_iter().find(|it| it == "ClusterMissing")
        })
        .await;
    };
    world.secret("users", &[("app", "x")]).await;
    apply_early("early", "demo").await;
    world.apply("demo", servers(1)).await.unwrap();
    apply_early("mistyped", "deom").await;
    let found = until("a warning", async || Some(warnings(&world).await).filter(|all| !all.is_empty())).await;
    assert!(found.len() == 1 && found[0].starts_with("mistyped ClusterMissing"), "{found:?}");
}
