//! Evictions, as Kubernetes' disruption controller decides them.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{EvictParams, ListParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::replication::{servers, start};
use crate::support::apiserver::admin_without_retries;
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::World;

/// Waits until the budgets have counted all three ready pods, and allow this many evictions.
async fn until_allowed(world: &World, evictions: i32) {
    until("the budgets", async || {
        let (mut ready, mut allowed) = (0, 0);
        for budget in world.api::<PodDisruptionBudget>().list(&ListParams::default()).await.unwrap() {
            let status = budget.status.filter(|it| it.observed_generation == budget.metadata.generation)?;
            ready += status.current_healthy;
            allowed += status.disruptions_allowed;
        }
        (ready == 3 && allowed == evictions).then_some(())
    })
    .await;
}

#[tokio::test]
async fn without_the_operator_only_one_pod_can_be_evicted() {
    let (mut world, _) = start(servers(3)).await;
    let pods = Api::<Pod>::namespaced(admin_without_retries().await, &world.namespace);
    let parameters = EvictParams::default();
    until_allowed(&world, 1).await;
    world.stop_operator().await;
    let evicted = pods.get("demo-0").await.unwrap().uid();
    pods.evict("demo-0", &parameters).await.unwrap();
    let is_ready = |pod: &Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.uid() != evicted && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    };
    until("the new pod", async || pods.get_opt("demo-0").await.unwrap().filter(is_ready)).await;
    until_allowed(&world, 0).await;
    for pod in ["demo-0", "demo-1"] {
        let refusal = pods.evict(pod, &parameters).await.unwrap_err();
        assert!(refusal.to_string().contains("disruption budget"), "{refusal}");
    }

    world.start_operator().await;
    until_allowed(&world, 1).await;
    world.apply("demo", with(servers(3), json!({ "disruption": { "mode": "Static" } }))).await.unwrap();
    world.until_ready("demo").await;
    assert_eq!(world.api::<PodDisruptionBudget>().get_opt("demo-catching-up").await.unwrap(), None);
    until_allowed(&world, 1).await;
}
