//! MQTT 5 workers in a shared subscription scale from zero and back, with the manifests of their guide.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::workers::{await_workers, deployment};
use super::{READY_LIMIT, World};
use crate::cluster::{NatsCluster, condition};
use crate::guide::Reader;
use crate::mqtt::Mqtt;
use crate::session::Session;
use crate::stream_load::stream_resource;
use crate::wait;
use crate::worker::{DONE, SHARED, Worker};

const GUIDE: &str = include_str!("../../../../../docs/guides/autoscaling-mqtt.md");
/// The guide's Deployment and NatsAutoscaler.
const WORKERS: &str = "job-workers";
/// The backlog of the first round, which needs the guide's `maxReplicas`.
const BURST: usize = 600;
const REPLICAS_MAX: u64 = 5;
/// Longer than the minute for which a group would outlive the workers' own sessions.
const IDLE: Duration = Duration::from_secs(75);

pub(super) fn as_documented(world: &World) -> Result<()> {
    let (kubernetes, namespace) = (&world.kubernetes, "e2e-mqtt");
    Worker::Mqtt.load_image(kubernetes)?;
    let reader = Reader::start(kubernetes, namespace, GUIDE)?;
    let cluster = &reader.cluster;
    reader.follow("Enable MQTT")?;
    let service = format!("demo-mqtt.{namespace}.svc.cluster.local:1883");
    let (_forward, addresses) = kubernetes.forward(std::slice::from_ref(&service))?;
    let connect = |expiry| Mqtt::connect(&addresses[0], &cluster.user, &cluster.password, expiry);
    wait::until("the group is created", READY_LIMIT, || connect(u32::MAX)?.subscribe(SHARED))?;
    kubernetes.apply(namespace, &stream_resource(cluster, DONE, DONE, 3))?;
    cluster.kubectl(&["wait", "stream", DONE, "--for=condition=Ready", "--timeout=120s"])?;
    kubernetes.apply(namespace, &deployment(cluster, WORKERS, Worker::Mqtt, &service))?;
    reader.follow("Scale the workers")?;
    let hurry = json!({"spec": {"cooldown": "10s", "pollInterval": "2s"}}).to_string();
    cluster.kubectl(&["patch", "natsautoscaler", WORKERS, "--type=merge", "--patch", &hurry])?;

    let mut session = Session::new(cluster)?;
    for (jobs, replicas, idle) in [(0..BURST, REPLICAS_MAX, Duration::ZERO), (BURST..BURST + 1, 1, IDLE)] {
        let idle_since = Instant::now();
        while idle_since.elapsed() < idle {
            check_scaled_to_zero(cluster)?;
            wait::pause(idle / 15);
        }
        let (mut publisher, started) = (connect(0)?, Instant::now());
        jobs.clone().try_for_each(|job| publisher.publish(&format!("jobs/{job}"), &job.to_string()))?;
        await_workers(cluster, WORKERS, replicas)?;
        let scaled_up = started.elapsed();
        wait::until("the workers are gone", READY_LIMIT, || check_scaled_to_zero(cluster))?;
        let results = session.read(DONE)?;
        let done: BTreeSet<usize> = results.iter().map(|job| job.parse()).collect::<Result<_, _>>()?;
        ensure!(done.iter().copied().eq(0..jobs.end), "only {} of {} jobs are done", done.len(), jobs.end);
        // A group delivers each message to one member. Only a killed worker causes a repetition.
        ensure!(results.len() < jobs.end * 11 / 10, "{} results for {} jobs", results.len(), jobs.end);
        eprintln!(
            "{} jobs: {replicas} workers after {scaled_up:.0?}, none after {:.0?}, {} repetitions",
            jobs.len(),
            started.elapsed(),
            results.len() - jobs.end
        );
    }
    cluster.check_no_restarts()?;
    kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
}

fn check_scaled_to_zero(cluster: &NatsCluster<'_>) -> Result<()> {
    let scaler =
        cluster.kubernetes.json(&["get", "natsautoscaler", WORKERS, "--namespace", cluster.namespace])?;
    let (_, reason, message) = condition(&scaler, "ScalingActive")?;
    ensure!(reason == "ScaledToZero", "{reason}: {message}");
    let pods = cluster.kubectl(&["get", "pods", &format!("--selector=app={WORKERS}"), "--output=name"])?;
    ensure!(pods.is_empty(), "{pods}");
    Ok(())
}
