//! Evictions, as Kubernetes' disruption controller decides them.

use ::crd::annotation::{CONFIG_HASH, SAFE_TO_EVICT_VOLUMES};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{EvictParams, ListParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::replication::servers;
use crate::support::apiserver::admin_without_retries;
use crate::support::objects::with;
use crate::support::policy::refuse;
use crate::support::until;
use crate::support::world::World;

/// Waits until the budgets have counted all three ready pods, and allow this many evictions.
pub(crate) async fn until_allowed(world: &World, evictions: i32) {
    until("the budgets", async || {
        let (mut ready, mut allowed) = (0, 0);
        for budget in world.api::<PodDisruptionBudget>().list(&ListParams::default()).await.unwrap() {
            let status = budget.status.filter(|it| it.observed_generation == budget.metadata.generation)?;
            ready += status.current_healthy.unwrap_or(0);
            allowed += status.disruptions_allowed.unwrap_or(0);
        }
        (ready == 3 && allowed == evictions).then_some(())
    })
    .await;
}

async fn assert_no_pod_can_be_evicted(world: &World) {
    until_allowed(world, 0).await;
    let pods = Api::<Pod>::namespaced(admin_without_retries().await, &world.namespace);
    for pod in ["demo-0", "demo-1", "demo-2"] {
        let refusal = pods.evict(pod, &EvictParams::default()).await.unwrap_err();
        assert!(refusal.to_string().contains("disruption budget"), "{refusal}");
    }
}

#[tokio::test]
async fn evictions_wait_for_a_rollout_and_for_the_operator_without_a_budget_of_zero() {
    let mut world = World::with_servers().await;
    refuse(&world, "poddisruptionbudgets", "object != null && object.spec.maxUnavailable == 0").await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", servers(3)).await.unwrap();
    world.until_ready("demo").await;
    until_allowed(&world, 1).await;
    let outdated = json!({ "image": { "repository": "r", "tag": "2" }, "update": { "strategy": "Manual" } });
    world.apply("demo", with(servers(3), outdated)).await.unwrap();
    world.until_condition("demo", "Progressing", "False", "AwaitingApproval").await;
    assert_no_pod_can_be_evicted(&world).await;

    world.apply("demo", servers(3)).await.unwrap();
    world.until_ready("demo").await;
    let pods = Api::<Pod>::namespaced(admin_without_retries().await, &world.namespace);
    until_allowed(&world, 1).await;
    world.stop_operator().await;
    let evicted = pods.get("demo-0").await.unwrap().uid();
    pods.evict("demo-0", &EvictParams::default()).await.unwrap();
    let is_ready = |pod: &Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.uid() != evicted && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    };
    until("the new pod", async || pods.get_opt("demo-0").await.unwrap().filter(is_ready)).await;
    assert_no_pod_can_be_evicted(&world).await;

    world.start_operator().await;
    until_allowed(&world, 1).await;
    world.apply("demo", with(servers(3), json!({ "disruption": { "mode": "Static" } }))).await.unwrap();
    world.until_ready("demo").await;
    assert_eq!(world.api::<PodDisruptionBudget>().get_opt("demo-catching-up").await.unwrap(), None);
    until_allowed(&world, 1).await;
}

#[tokio::test]
async fn cluster_autoscaler_may_discard_every_local_volume_but_an_ephemeral_store() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.secret("users", &[("app", "x")]).await;
    let ephemeral = json!({ "storage": { "ephemeral": {} } });
    let own_list = json!({ "podTemplate": { "annotations": { SAFE_TO_EVICT_VOLUMES: "run,tmp,js" } } });
    for (name, changes, kept) in [
        ("a", json!({}), vec![]),
        ("b", ephemeral.clone(), vec!["js"]),
        ("c", with(ephemeral, own_list), vec![]),
    ] {
        world.apply(name, with(servers(1), changes)).await.unwrap();
        let pod = until("the operator to annotate the pod", async || {
            let pod = world.api::<Pod>().get_opt(&format!("{name}-0")).await.unwrap()?;
            pod.annotations().contains_key(CONFIG_HASH).then_some(pod)
        })
        .await;
        let listed = pod.annotations()[SAFE_TO_EVICT_VOLUMES].clone();
        let local = pod.spec.unwrap().volumes.unwrap().into_iter().filter(|it| it.empty_dir.is_some());
        let unlisted = local.map(|it| it.name).filter(|name| listed.split(',').all(|it| it != name));
        assert_eq!(Vec::from_iter(unlisted), kept);
    }
}
