//! Autoscaling on four nodes: jobs of very different lengths, and a core queue group while a server is gone.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::workers::{autoscaler, await_workers, deployment};
use super::{World, jetstream_object, with_cluster};
use crate::cluster::NatsCluster;
use crate::node_pool::with_nodes;
use crate::session::Session;
use crate::stream_load::stream_resource;
use crate::wait;
use crate::worker::{DONE, WORK, Worker};

const POISON_JOBS: usize = 100;
/// One arrives each second.
const GOOD_JOBS: usize = 90;
/// The positions and seconds of the jobs that outlast the pods' grace period. The last ones run while the load falls.
const LONG_JOBS: [(usize, u64); 5] = [(10, 60), (40, 45), (70, 120), (80, 90), (85, 120)];
const SHORT_SECONDS: [u64; 5] = [1, 3, 1, 8, 2];
const LIMIT: Duration = Duration::from_secs(600);

pub(super) fn mixed_jobs(world: &World) -> Result<()> {
    with_nodes(&world.kubernetes, true, || {
        Worker::Draining.load_image(&world.kubernetes)?;
        with_cluster(world, "e2e-mixed-jobs", &jetstream_object(3, "256Mi"), |cluster| {
            create_queue(cluster)?;
            let mut session = Session::new(cluster)?;
            publish_jobs(&mut session)?;
            let results = wait::until("the good jobs are done", LIMIT, || {
                let info = session.request(&format!("$JS.API.STREAM.INFO.{DONE}"), "")?;
                ensure!(info["state"]["messages"].as_u64() >= Some(GOOD_JOBS as u64), "{}", info["state"]);
                session.read(DONE)
            })?;
            await_workers(cluster, WORK, 0)?;
            let (selector, output) = (
                "--field-selector=involvedObject.kind=NatsAutoscaler",
                "--output=custom-columns=TIME:.metadata.creationTimestamp,EVENT:.message",
            );
            eprintln!("{}", cluster.kubectl(&["get", "events", selector, output])?);
            check_results(&results)?;
            cluster.kubectl(&["delete", "natsautoscaler,deployment", WORK, "--cascade=foreground"]).map(drop)
        })
    })
}

fn create_queue(cluster: &NatsCluster<'_>) -> Result<()> {
    let reference = json!({"name": cluster.name});
    let consumer = json!({
        "apiVersion": "jetstream.nats.io/v1beta2", "kind": "Consumer", "metadata": {"name": WORK},
        "spec": {
            "clusterRef": reference, "streamName": WORK, "durableName": WORK,
            "ackPolicy": "explicit", "ackWait": "30s", "maxDeliver": 6,
        },
    });
    let workers = deployment(cluster, WORK, Worker::Draining, &cluster.service());
    for object in [WORK, DONE]
        .map(|name| stream_resource(cluster, name, name, 3))
        .into_iter()
        .chain([consumer, workers])
    {
        cluster.kubernetes.apply(cluster.namespace, &object)?;
    }
    cluster.kubectl(&["wait", "streams,consumers", "--all", "--for=condition=Ready", "--timeout=120s"])?;
    let consumer = json!({"stream": WORK, "consumer": WORK, "startWithin": "30s"});
    let mut scaler = autoscaler(WORK, &json!({"clusterRef": reference, "consumer": consumer}));
    scaler["spec"]["behavior"].take();
    scaler["spec"]["pollInterval"].take();
    cluster.kubernetes.apply(cluster.namespace, &scaler)?;
    cluster.kubectl(&["wait", "natsautoscaler", WORK, "--for=condition=Ready", "--timeout=120s"]).map(drop)
}

fn publish_jobs(session: &mut Session<'_>) -> Result<()> {
    (0..POISON_JOBS).try_for_each(|_| session.request(WORK, "poison").map(drop))?;
    for job in 0..GOOD_JOBS {
        let long = LONG_JOBS.iter().find(|(position, _)| *position == job);
        let seconds = long.map_or(SHORT_SECONDS[job % SHORT_SECONDS.len()], |(_, seconds)| *seconds);
        session.request(WORK, &format!("{seconds}s"))?;
        wait::pause(Duration::from_secs(1));
    }
    Ok(())
}

/// A job that was cut short would have needed a second attempt.
fn check_results(results: &[String]) -> Result<()> {
    let results: Vec<Value> = results.iter().map(|it| serde_json::from_str(it)).collect::<Result<_, _>>()?;
    let waits = Vec::from_iter(results.iter().filter_map(|result| result["waited"].as_u64()));
    let (late, longest) = (waits.iter().filter(|wait| **wait > 30).count(), waits.iter().max().unwrap_or(&0));
    eprintln!("{late} of {GOOD_JOBS} good jobs started late, and the longest wait was {longest} s");
    let repeated = results.iter().filter(|result| result["attempt"] != 1).count();
    ensure!(repeated == 0, "{repeated} jobs were cut short");
    // One worker alone would keep the last job waiting for ten minutes.
    ensure!(*longest < 120, "the workers did not follow the load");
    Ok(())
}

/// Autoscaled members of a core queue group.
pub(super) struct QueueGroup<'a>(&'a NatsCluster<'a>);

impl<'a> QueueGroup<'a> {
    const NAME: &'static str = "members";
    const MEMBERS_MAX: u64 = 3;

    /// Creates the group without members. They will run on `node`.
    pub(super) fn create(cluster: &'a NatsCluster<'a>, node: &str) -> Result<Self> {
        let mut members = deployment(cluster, Self::NAME, Worker::QueueGroup, &cluster.service());
        members["spec"]["template"]["spec"]["nodeName"] = json!(node);
        let group = json!({"subject": "core", "queue": "workers", "messageRatePerMember": 2, "activation": "NoResponders"});
        let mut scaler =
            autoscaler(Self::NAME, &json!({"clusterRef": {"name": cluster.name}, "queueGroup": group}));
        scaler["spec"]["maxReplicas"] = json!(Self::MEMBERS_MAX);
        for object in [members, scaler] {
            cluster.kubernetes.apply(cluster.namespace, &object)?;
        }
        cluster.kubectl(&[
            "wait",
            "natsautoscaler",
            Self::NAME,
            "--for=condition=Ready",
            "--timeout=120s",
        ])?;
        await_workers(cluster, Self::NAME, 0)?;
        Ok(Self(cluster))
    }

    /// Publishes through one server until all members run, and then removes the group.
    pub(super) fn check_scale_up(self, ordinal: usize) -> Result<()> {
        let (cluster, began) = (self.0, Instant::now());
        let publisher =
            cluster.start_nats(ordinal, &["publish", "core", "x", "--count=3000", "--sleep=100ms"])?;
        await_workers(cluster, Self::NAME, Self::MEMBERS_MAX)?;
        eprintln!("the queue group went from 0 to {} members in {:.0?}", Self::MEMBERS_MAX, began.elapsed());
        drop(publisher);
        cluster.kubectl(&["delete", "natsautoscaler,deployment", Self::NAME, "--wait=false"]).map(drop)
    }
}
