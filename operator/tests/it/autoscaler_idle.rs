//! The pods that a scale-down removes first, and those that it leaves alone.

use crd::conditions;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use operator::autoscaler::idle::COST;
use operator::sources::queue::Queue;
use serde_json::{Value, json};

use crate::autoscaler::{
    Plain, address, apply, ask, consumer, deploy, make_stream_and_consumer, publish, quick, replicas,
    until_condition, until_replicas, world, world_with,
};
use crate::support::kubelet::BROKEN;
use crate::support::until;
use crate::support::world::World;

/// Messages of a flood and their length: more than all that a kernel keeps, and less than servers keep for a connection.
const FLOOD: (usize, usize) = (40, 1_000_000);

/// A pod of the target with this address and an earlier deletion cost. Every job outlasts its grace period.
async fn make_a_pod(world: &World, name: &str, ip: &str, cost: Option<&str>) {
    let account = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "workers" } });
    world
        .api::<ServiceAccount>()
        .patch("workers", &PatchParams::apply("person"), &Patch::Apply(account))
        .await
        .unwrap();
    let annotations = cost.map(|cost| json!({ COST: cost }));
    let pods = world.api::<Pod>();
    let pod = json!({
        "metadata": { "name": name, "labels": { "app": "workers" }, "annotations": annotations },
        "spec": {
            "serviceAccountName": "workers", "automountServiceAccountToken": false,
            "terminationGracePeriodSeconds": 0,
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{ "name": "w", "image": BROKEN, "securityContext": {
                "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
            } }],
        },
    });
    pods.create(&PostParams::default(), &serde_json::from_value(pod).unwrap()).await.unwrap();
    until("a pod that has a status", async || {
        pods.get(name).await.unwrap().status?.container_statuses.map(|_| ())
    })
    .await;
    let status = json!({ "status": { "podIP": ip, "podIPs": [{ "ip": ip }] } });
    pods.patch_status(name, &PatchParams::default(), &Patch::Merge(&status)).await.unwrap();
}

async fn cost(world: &World, name: &str) -> i32 {
    world
        .api::<Pod>()
        .get(name)
        .await
        .unwrap()
        .annotations()
        .get(COST)
        .map_or(0, |cost| cost.parse().unwrap())
}

/// The note of the `ScaledDown` event.
async fn told_of_the_change(world: &World) -> String {
    until("the event", async || {
        let events = world.api::<Event>().list(&ListParams::default()).await.unwrap().items;
        let down = events.into_iter().find(|event| event.reason.as_deref() == Some("ScaledDown"));
        down.and_then(|event| event.note)
    })
    .await
}

#[tokio::test]
async fn pods_without_pending_bytes_have_the_lowest_deletion_cost() {
    // The busy client never reads, and must stay connected however long the operator takes.
    let world = world_with(json!({ "clients": { "writeDeadline": "1h" } })).await;
    let server = address(&world).await;
    make_stream_and_consumer(&world).await;
    make_a_pod(&world, "busy", "127.78.0.1", Some("0")).await;
    make_a_pod(&world, "idle", "127.78.0.2", Some("77")).await;
    let mut idle = Plain::connect_from("127.78.0.2", &server).await;
    idle.settle().await;
    let mut busy = Plain::connect_from("127.78.0.1", &server).await;
    busy.write("SUB flood 1\r\n").await;
    busy.settle().await;
    let mut publisher = Plain::connect_from("127.78.0.3", &server).await;
    let message = format!("PUB flood {}\r\n{}\r\n", FLOOD.1, "x".repeat(FLOOD.1));
    for _ in 0..FLOOD.0 {
        publisher.write(&message).await;
    }
    publisher.settle().await;

    deploy(&world, 2).await;
    let settings = json!({ "preferIdlePods": true, "minReplicas": 1, "cooldown": "0s" });
    apply(&world, "scaler", quick(consumer(), settings)).await.unwrap();
    until_replicas(&world, 1).await;
    assert!(cost(&world, "busy").await > 1_000_000, "{}", cost(&world, "busy").await);
    assert_eq!(cost(&world, "idle").await, 0);
    assert_eq!(told_of_the_change(&world).await, "Deployment workers from 2 to 1: no work");
}

#[tokio::test]
async fn a_failure_to_rank_pods_does_not_block_scaling() {
    let mut world = World::empty().await;
    world.start_operator().await;
    deploy(&world, 5).await;
    let mut source = consumer();
    source["clusterRef"]["name"] = json!("ghost");
    let settings = json!({ "preferIdlePods": true, "minReplicas": 1, "maxReplicas": 3 });
    apply(&world, "scaler", quick(source, settings)).await.unwrap();
    until_replicas(&world, 3).await;
    let told = told_of_the_change(&world).await;
    let problem = "cannot determine the idle pods: NatsCluster `ghost` not found";
    assert!(told.starts_with("Deployment workers from 5 to 3: ") && told.contains(problem), "{told}");
}

/// Fetches a job without acknowledging it, and returns its reply subject.
pub(super) async fn take_job(worker: &mut Plain) -> String {
    worker
        .write("SUB _INBOX.job 1\r\nPUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers _INBOX.job 0\r\n\r\n")
        .await;
    until("a job", async || {
        let lines = worker.settle().await;
        lines
            .iter()
            .flat_map(|line| line.split(' '))
            .find(|word| word.starts_with("$JS.ACK."))
            .map(str::to_owned)
    })
    .await
}

/// A world with a work queue whose jobs get one attempt of up to an hour.
pub(super) async fn world_with_work_queue() -> World {
    let world = world().await;
    let stream = json!({ "name": "ORDERS", "subjects": ["orders.>"], "retention": "workqueue" });
    assert_eq!(ask(&world, "$JS.API.STREAM.CREATE.ORDERS", stream).await["error"], Value::Null);
    let config = json!({ "durable_name": "workers", "ack_policy": "explicit",
                         "ack_wait": 3_600_000_000_000_i64, "max_deliver": 1 });
    let request = json!({ "stream_name": "ORDERS", "config": config });
    assert_eq!(ask(&world, "$JS.API.CONSUMER.CREATE.ORDERS.workers", request).await["error"], Value::Null);
    world
}

#[tokio::test]
async fn a_progress_report_is_seen_and_an_exhausted_job_keeps_no_worker() {
    let world = world_with_work_queue().await;
    publish(&world, 1).await;
    deploy(&world, 0).await;
    let source =
        json!({ "clusterRef": { "name": "demo" }, "workqueue": { "stream": "ORDERS", "target": 1 } });
    apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    until_replicas(&world, 1).await;
    let mut worker = Plain::connect(&address(&world).await).await;
    let reply = take_job(&mut worker).await;
    let queue = async || {
        let info = ask(&world, "$JS.API.CONSUMER.INFO.ORDERS.workers", Value::Null).await;
        Queue::of(&serde_json::from_value(info).unwrap())
    };
    let before = queue().await;
    until("a progress report", async || {
        worker.write(&format!("PUB {reply} 4\r\n+WPI\r\n")).await;
        queue().await.has_progress_since(&before).then_some(())
    })
    .await;

    worker.write(&format!("PUB {reply} 4\r\n-NAK\r\n")).await;
    until_replicas(&world, 0).await;
    assert_eq!(ask(&world, "$JS.API.STREAM.INFO.ORDERS", Value::Null).await["state"]["messages"], 1);
}

#[tokio::test]
async fn running_jobs_keep_their_workers_until_they_are_acknowledged() {
    let world = world_with_work_queue().await;
    let queue = json!({ "stream": "ORDERS", "filter": "orders.*", "target": 10 });
    for source in [consumer(), json!({ "clusterRef": { "name": "demo" }, "workqueue": queue })] {
        publish(&world, 3).await;
        let mut workers = Vec::new();
        for _ in 0..3 {
            let mut worker = Plain::connect(&address(&world).await).await;
            workers.push((take_job(&mut worker).await, worker));
        }
        deploy(&world, 3).await;
        apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
        until_condition(&world, "scaler", "ScalingActive", "True", "JobsRunning").await;
        assert_eq!(replicas(&world).await, 3);
        for (reply, worker) in &mut workers {
            worker.write(&format!("PUB {reply} 0\r\n\r\n")).await;
        }
        until_replicas(&world, 0).await;
        crate::jetstream::delete::<::crd::NatsAutoscaler>(&world, "scaler").await;
    }
}

#[tokio::test]
async fn behind_a_mesh_idle_pods_go_once_the_connections_are_named_after_their_pods() {
    let world = world_with_work_queue().await;
    let server = address(&world).await;
    publish(&world, 1).await;
    for (name, ip) in [("busy", "127.78.1.1"), ("idle", "127.78.1.2"), ("spare", "127.78.1.3")] {
        make_a_pod(&world, name, ip, None).await;
        let ready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } });
        world.api::<Pod>().patch_status(name, &PatchParams::default(), &Patch::Merge(&ready)).await.unwrap();
    }
    let mut proxied = Plain::connect_from("127.0.0.6", &server).await;
    let reply = take_job(&mut proxied).await;
    deploy(&world, 3).await;
    apply(&world, "scaler", quick(consumer(), json!({}))).await.unwrap();
    let held = until_condition(&world, "scaler", "ScalingActive", "True", "JobsRunning").await;
    let message =
        &conditions::find(&held.status.as_ref().unwrap().conditions, "ScalingActive").unwrap().message;
    assert!(message.contains("\"127.0.0.6\" matches no pod"), "{message}");
    assert_eq!(replicas(&world).await, 3);

    publish(&world, 1).await;
    let mut named = Plain::connect_named("shop/busy", "127.0.0.6", &server).await;
    take_job(&mut named).await;
    proxied.write(&format!("PUB {reply} 0\r\n\r\n")).await;
    until_replicas(&world, 1).await;
    assert!(cost(&world, "busy").await > cost(&world, "idle").await.max(cost(&world, "spare").await));
}

pub(super) async fn until_message(world: &World, part: &str) {
    until(part, async || {
        let status = world.api::<crd::NatsAutoscaler>().get("scaler").await.unwrap().status?;
        status.message.contains(part).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_message_names_a_wrong_target_a_wrong_source_a_prefetching_worker_and_pending_pods() {
    let world = world_with_work_queue().await;
    let mistyped = json!({ "scaleTargetRef": { "kind": "Deployment", "name": "wrokers" } });
    apply(&world, "scaler", quick(consumer(), mistyped.clone())).await.unwrap();
    until_message(&world, "Deployment `wrokers` not found").await;
    deploy(&world, 2).await;
    let mut source = consumer();
    source["consumer"]["consumer"] = json!("wrokers");
    apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    until_message(&world, "has no consumer wrokers").await;
    apply(&world, "scaler", quick(consumer(), mistyped)).await.unwrap_err();

    apply(&world, "scaler", quick(consumer(), json!({}))).await.unwrap();
    publish(&world, 20).await;
    let mut workers = Vec::new();
    for inbox in ["greedy", "idle"] {
        let mut worker = Plain::connect(&address(&world).await).await;
        worker
            .write(&format!(
                "SUB {inbox} 1\r\nPUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers {inbox} 3\r\n500\r\n"
            ))
            .await;
        worker.settle().await;
        workers.push(worker);
    }
    until_message(&world, "one worker holds 20 jobs while another has none").await;

    make_a_pod(&world, "pending", "127.78.0.1", None).await;
    let present = Patch::Merge(json!({ "status": { "replicas": 1 } }));
    let deployments = world.api::<k8s_openapi::api::apps::v1::Deployment>();
    deployments.patch_status("workers", &PatchParams::default(), &present).await.unwrap();
    until_message(&world, "1 pod is Pending").await;
}
