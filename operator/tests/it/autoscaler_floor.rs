//! Workloads at zero whose source cannot be read, and workloads in a rollout.

use ::crd::conditions;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::autoscaler::{
    apply, ask, consumer, deploy, make_stream_and_consumer, publish, quick, stays, until_condition,
    until_replicas, world,
};

#[tokio::test]
async fn a_queue_group_that_was_paused_at_zero_returns_to_its_minimum() {
    let world = world().await;
    let source = json!({ "clusterRef": { "name": "demo" },
                         "queueGroup": { "subject": "work.*", "queue": "crew", "messageRatePerMember": 10 } });
    deploy(&world, 2).await;
    let paused = json!({ "minReplicas": 2, "paused": true, "pausedReplicas": 0 });
    apply(&world, "scaler", quick(source.clone(), paused)).await.unwrap();
    until_replicas(&world, 0).await;
    apply(&world, "scaler", quick(source, json!({ "minReplicas": 2 }))).await.unwrap();
    until_replicas(&world, 2).await;
}

#[tokio::test]
async fn a_consumer_that_expires_without_workers_is_reported_and_gets_one() {
    let world = world().await;
    make_stream_and_consumer(&world).await;
    let config = json!({ "durable_name": "brief", "ack_policy": "explicit", "inactive_threshold": 3_600_000_000_000_u64 });
    let request = json!({ "stream_name": "ORDERS", "config": config });
    assert!(ask(&world, "$JS.API.CONSUMER.CREATE.ORDERS.brief", request).await["error"].is_null());
    let mut source = consumer();
    source["consumer"]["consumer"] = json!("brief");
    deploy(&world, 1).await;
    apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    let status =
        until_condition(&world, "scaler", "ScalingActive", "True", "ScaledToZero").await.status.unwrap();
    let message = &conditions::find(&status.conditions, "ScalingActive").unwrap().message;
    assert!(message.contains("the consumer expires after 1h"), "{message}");
    until_replicas(&world, 0).await;
    ask(&world, "$JS.API.CONSUMER.DELETE.ORDERS.brief", Value::Null).await;
    until_replicas(&world, 1).await;
}

#[tokio::test]
async fn the_additional_pods_of_a_rollout_change_no_demand() {
    let world = world().await;
    make_stream_and_consumer(&world).await;
    publish(&world, 5).await;
    deploy(&world, 2).await;
    let surge = Patch::Merge(json!({ "status": { "replicas": 3 } }));
    world.api::<Deployment>().patch_status("workers", &PatchParams::default(), &surge).await.unwrap();
    // Until a job ends, this measure asks for the workers that there are.
    let source = json!({ "clusterRef": { "name": "demo" },
        "consumer": { "stream": "ORDERS", "consumer": "workers", "drainTime": { "target": "30s" } } });
    apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    until_condition(&world, "scaler", "MetricsAvailable", "True", "Read").await;
    stays(&world, 2).await;
}
