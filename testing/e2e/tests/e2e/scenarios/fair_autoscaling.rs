//! The autoscaler of a fair consumer, while one tenant's jobs fail and another's are good.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::workers::{autoscaler, deployment};
use super::{World, jetstream_object, with_cluster};
use crate::cluster::NatsCluster;
use crate::session::Session;
use crate::stream_load::stream_resource;
use crate::wait;
use crate::worker::{DONE, WORK, Worker};

const START_WITHIN: u64 = 30;
const SECONDS: u64 = 90;
const LIMIT: Duration = Duration::from_mins(5);

pub(super) fn one_tenant_fails(world: &World) -> Result<()> {
    Worker::Draining.load_image(&world.kubernetes)?;
    with_cluster(world, "e2e-fair-jobs", &jetstream_object(1, "256Mi"), |cluster| {
        create_queue(cluster)?;
        let mut session = Session::new(cluster)?;

        // The good jobs need four workers.
        declare_consumer(cluster, 2, 1000)?;
        let good = publish(&mut session, |_| (4, 2))?;
        ensure!(replicas(cluster)? >= 4, "the failing tenant holds the workers back");
        await_jobs_in_time(&mut session, good)?;

        // 250 jobs wait behind the retries of their key, and the good ones need half a worker.
        session.request(&format!("$JS.API.STREAM.PURGE.{WORK}"), "")?;
        declare_consumer(cluster, 100, 50)?;
        let more =
            publish(&mut session, |second| (if second == 0 { 300 } else { 0 }, u64::from(second % 4 == 0)))?;
        let left = replicas(cluster)?;
        ensure!(left <= 1, "{left} workers stay for the jobs of a blocked key");
        await_jobs_in_time(&mut session, good + more)?;
        cluster.kubectl(&["delete", "natsautoscaler,deployment", WORK, "--cascade=foreground"]).map(drop)
    })
}

fn create_queue(cluster: &NatsCluster<'_>) -> Result<()> {
    let streams = [(WORK, "work.>"), (DONE, DONE), ("dead", "dead")];
    let consumer = json!({"stream": WORK, "consumer": WORK, "startWithin": format!("{START_WITHIN}s")});
    let mut scaler = autoscaler(WORK, &json!({"clusterRef": {"name": cluster.name}, "consumer": consumer}));
    (scaler["spec"]["minReplicas"], scaler["spec"]["maxReplicas"]) = (1.into(), 8.into());
    let mut workers = deployment(cluster, WORK, Worker::Draining, &cluster.service());
    workers["spec"]["replicas"] = 1.into();
    for object in streams
        .map(|(name, subject)| stream_resource(cluster, name, subject, 1))
        .into_iter()
        .chain([workers, scaler])
    {
        cluster.kubernetes.apply(cluster.namespace, &object)?;
    }
    Ok(())
}

fn declare_consumer(cluster: &NatsCluster<'_>, max_deliver: u64, max_ack_pending: u64) -> Result<()> {
    let consumer = json!({
        "apiVersion": "jetstream.nats.io/v1beta2", "kind": "Consumer", "metadata": {"name": WORK},
        "spec": {
            "clusterRef": {"name": cluster.name}, "streamName": WORK, "durableName": WORK, "ackPolicy": "explicit",
            "fairnessKey": "tokens:2", "deadLetterSubject": "dead", "maxDeliver": max_deliver, "maxAckPending": max_ack_pending,
        },
    });
    cluster.kubernetes.apply(cluster.namespace, &consumer)?;
    let ready =
        ["wait", "streams,consumers,natsautoscalers", "--all", "--for=condition=Ready", "--timeout=120s"];
    cluster.kubectl(&ready).map(drop)
}

/// `load` gives the failing and the good jobs of each second. Returns the number of good ones.
fn publish(session: &mut Session<'_>, load: impl Fn(u64) -> (u64, u64)) -> Result<u64> {
    let began = Instant::now();
    for second in 0..SECONDS {
        let (failing, good) = load(second);
        (0..failing).try_for_each(|_| session.request("work.failing", "poison").map(drop))?;
        (0..good).try_for_each(|_| session.request("work.good", "2s").map(drop))?;
        wait::pause(Duration::from_secs(second + 1).saturating_sub(began.elapsed()));
    }
    Ok((0..SECONDS).map(|second| load(second).1).sum())
}

fn replicas(cluster: &NatsCluster<'_>) -> Result<u64> {
    let workers = cluster.kubernetes.json(&["get", "deployment", WORK, "--namespace", cluster.namespace])?;
    eprintln!("{} workers", workers["spec"]["replicas"]);
    workers["spec"]["replicas"].as_u64().context("no replicas")
}

fn await_jobs_in_time(session: &mut Session<'_>, jobs: u64) -> Result<()> {
    let results = wait::until("the good jobs are done", LIMIT, || {
        let info = session.request(&format!("$JS.API.STREAM.INFO.{DONE}"), "")?;
        ensure!(info["state"]["messages"].as_u64() >= Some(jobs), "{}", info["state"]);
        session.read(DONE)
    })?;
    let results: Vec<Value> = results.iter().map(|it| serde_json::from_str(it)).collect::<Result<_, _>>()?;
    let longest = results.iter().filter_map(|result| result["waited"].as_u64()).max().context("no waits")?;
    eprintln!("the longest wait of {jobs} good jobs was {longest} s");
    ensure!(longest <= START_WITHIN, "a good job has started late");
    Ok(())
}
