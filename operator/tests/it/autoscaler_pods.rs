//! Workers that cannot work, and jobs that end between two polls.

use crd::NatsAutoscaler;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::autoscaler::{
    Plain, address, apply, consumer, deploy, publish, quick, replicas, stays, until_condition, until_replicas,
};
use crate::autoscaler_idle::{take_job, until_message, world_with_work_queue};
use crate::jetstream::delete;
use crate::support::until;
use crate::support::world::World;

/// A pod of the target. Its scheduling gate keeps the kubelet away.
pub(super) fn gated_pod(name: &str) -> Value {
    let pod = json!({
        "serviceAccountName": "demo", "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 0,
        "schedulingGates": [{ "name": "test" }],
        "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
        "containers": [{ "name": "w", "image": "w", "securityContext": {
            "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
        } }],
    });
    let metadata = json!({ "name": name, "labels": { "app": "workers" } });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod })
}

/// Gives such a pod this status.
async fn set_pod(world: &World, name: &str, status: Value) {
    let pods = world.api::<Pod>();
    pods.patch(name, &PatchParams::apply("person"), &Patch::Apply(gated_pod(name))).await.unwrap();
    pods.patch_status(name, &PatchParams::default(), &Patch::Merge(json!({ "status": status })))
        .await
        .unwrap();
}

fn running(is_ready: bool, mut container: Value) -> Value {
    (container["name"], container["image"], container["imageID"]) = (json!("w"), json!("w"), json!(""));
    container["ready"] = json!(is_ready);
    let ready = json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" } });
    json!({ "phase": "Running", "conditions": [ready], "containerStatuses": [container] })
}

/// It has recovered from earlier crashes.
fn working() -> Value {
    let state = json!({ "running": { "startedAt": "2026-01-01T00:00:00Z" } });
    running(
        true,
        json!({ "restartCount": 4, "state": state, "lastState": { "terminated": { "exitCode": 1 } } }),
    )
}

fn crashing() -> Value {
    let state = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    running(
        false,
        json!({ "restartCount": 4, "state": state, "lastState": { "terminated": { "exitCode": 1 } } }),
    )
}

async fn deploy_with(world: &World, wanted: i32, present: i32) {
    deploy(world, wanted).await;
    let status = Patch::Merge(json!({ "status": { "replicas": present } }));
    world.api::<Deployment>().patch_status("workers", &PatchParams::default(), &status).await.unwrap();
}

async fn limit(world: &World) -> Option<String> {
    world.api::<NatsAutoscaler>().get("scaler").await.unwrap().status?.limited_by
}

#[tokio::test]
async fn evicted_pods_do_not_stand_in_for_busy_ones() {
    let world = world_with_work_queue().await;
    publish(&world, 1).await;
    set_pod(&world, "evicted", json!({ "phase": "Failed", "reason": "Evicted" })).await;
    for name in ["one", "two"] {
        set_pod(&world, name, working()).await;
    }
    // Either of the two may have this job.
    let mut worker = Plain::connect(&address(&world).await).await;
    take_job(&mut worker).await;
    deploy_with(&world, 2, 2).await;
    apply(&world, "scaler", quick(consumer(), json!({}))).await.unwrap();
    until_condition(&world, "scaler", "ScalingActive", "True", "JobsRunning").await;
    assert_eq!(replicas(&world).await, 2);
}

#[tokio::test]
async fn crashing_pods_are_reported_and_raise_no_demand() {
    let world = world_with_work_queue().await;
    publish(&world, 50).await;
    for (name, status) in [("a", crashing()), ("b", crashing()), ("c", working())] {
        set_pod(&world, name, status).await;
    }
    deploy_with(&world, 3, 3).await;
    let mut utilization = consumer();
    utilization["consumer"] =
        json!({ "stream": "ORDERS", "consumer": "workers", "pullUtilizationPercent": 70 });
    for source in [utilization.clone(), consumer()] {
        apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
        until_condition(&world, "scaler", "Active", "True", "Work").await;
        until_message(&world, "2 pods are crashing").await;
        assert_eq!((replicas(&world).await, limit(&world).await.as_deref()), (3, Some("CrashingPods")));
    }
    // One bad pod does not stop the others from growing, but it is not busy either.
    apply(&world, "scaler", quick(utilization, json!({}))).await.unwrap();
    until_condition(&world, "scaler", "Active", "True", "Work").await;
    set_pod(&world, "b", working()).await;
    until_message(&world, "1 pod is crashing").await;
    assert_eq!(replicas(&world).await, 3);
    apply(&world, "scaler", quick(consumer(), json!({}))).await.unwrap();
    until_replicas(&world, 5).await;
}

#[tokio::test]
async fn refused_pods_are_reported_and_raise_no_demand() {
    let world = world_with_work_queue().await;
    publish(&world, 50).await;
    set_pod(&world, "a", working()).await;
    deploy_with(&world, 3, 1).await;
    for (set, note, second) in
        [("workers-5d4f8", "exceeded quota: pods", 1), ("workers-other-5d4f8", "another", 2)]
    {
        let event = json!({
            "metadata": { "name": set }, "reason": "FailedCreate", "message": note,
            "lastTimestamp": Timestamp::from_second(second).unwrap().to_string(),
            "involvedObject": { "kind": "ReplicaSet", "name": set, "namespace": world.namespace },
        });
        world
            .api::<Event>()
            .create(&PostParams::default(), &serde_json::from_value(event).unwrap())
            .await
            .unwrap();
    }
    apply(&world, "scaler", quick(consumer(), json!({}))).await.unwrap();
    until_message(&world, "2 pods cannot be created: exceeded quota: pods").await;
    assert_eq!((replicas(&world).await, limit(&world).await.as_deref()), (3, Some("RefusedPods")));
    for name in ["b", "c"] {
        set_pod(&world, name, working()).await;
    }
    until_replicas(&world, 5).await;
}

#[tokio::test]
async fn quick_jobs_are_activity_and_a_deleted_autoscaler_leaves_its_target_alone() {
    let world = world_with_work_queue().await;
    deploy(&world, 1).await;
    let mut worker = Plain::connect(&address(&world).await).await;
    for filter in [json!({}), json!({ "filter": "orders.*" })] {
        // The backlog never exceeds the threshold, so only finished jobs can show the work.
        let queue = crate::support::objects::with(
            filter,
            json!({ "stream": "ORDERS", "target": 10, "activationThreshold": 5 }),
        );
        let source = json!({ "clusterRef": { "name": "demo" }, "workqueue": queue });
        apply(&world, "scaler", quick(source, json!({ "cooldown": "1h" }))).await.unwrap();
        until_condition(&world, "scaler", "Active", "False", "NoWork").await;
        until("activity", async || {
            publish(&world, 1).await;
            let reply = take_job(&mut worker).await;
            worker.write(&format!("PUB {reply} 0\r\n\r\n")).await;
            let status = world.api::<NatsAutoscaler>().get("scaler").await.unwrap().status?;
            (crd::conditions::find(&status.conditions, "Active")?.status == "True").then_some(())
        })
        .await;
    }
    apply(&world, "scaler", quick(consumer(), json!({ "minReplicas": 1, "idleReplicas": 0 }))).await.unwrap();
    until_replicas(&world, 0).await;
    delete::<NatsAutoscaler>(&world, "scaler").await;
    publish(&world, 1).await;
    stays(&world, 0).await;
}
