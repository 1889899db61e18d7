//! Sixty replicated streams under publish load, while their cluster grows from three servers to five.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::{READY_LIMIT, World, with_jetstream_cluster};
use crate::cluster::{NatsCluster, condition};
use crate::session::Session;
use crate::stream_load::stream_resource;
use crate::wait;

const STREAMS: usize = 60;
const LIMIT: Duration = Duration::from_secs(900);
const PUBLISH_PAUSE: Duration = Duration::from_millis(20);

/// The sequence and payload of each acknowledged message, by stream.
type Acks = BTreeMap<String, Vec<(usize, String)>>;

pub(super) fn three_to_five(world: &World) -> Result<()> {
    with_jetstream_cluster(world, "e2e-rebalance", 3, "512Mi", |cluster| {
        let streams: Vec<Value> = names().map(|name| stream_resource(cluster, &name, &name, 3)).collect();
        world
            .kubernetes
            .apply(cluster.namespace, &json!({"apiVersion": "v1", "kind": "List", "items": streams}))?;
        cluster.kubectl(&["wait", "streams", "--all", "--for=condition=Ready", "--timeout=240s"])?;
        let is_done = AtomicBool::new(false);
        let acks = thread::scope(|scope| {
            let publisher = scope.spawn(|| publish(cluster, &is_done));
            let result = grow(cluster);
            is_done.store(true, Ordering::SeqCst);
            result.and(publisher.join().map_err(|_| anyhow!("the publisher panicked"))?)
        })?;
        ensure!(acks.len() == STREAMS, "only {} streams got messages", acks.len());

        let mut session = Session::new(cluster)?;
        let (mut replicas, mut leaders) =
            (BTreeMap::<String, usize>::new(), BTreeMap::<String, usize>::new());
        for (stream, acks) in acks {
            let stored = session.read(&stream)?;
            for (sequence, payload) in acks {
                ensure!(stored.get(sequence - 1) == Some(&payload), "{stream} has lost sequence {sequence}");
            }
            let group = session.request(&format!("$JS.API.STREAM.INFO.{stream}"), "")?["cluster"].take();
            let leader = group["leader"].as_str().context("no leader")?;
            *leaders.entry(leader.to_owned()).or_default() += 1;
            let followers =
                group["replicas"].as_array().into_iter().flatten().filter_map(|peer| peer["name"].as_str());
            for server in followers.chain([leader]) {
                *replicas.entry(server.to_owned()).or_default() += 1;
            }
        }
        for (counts, even) in [(replicas, STREAMS * 3 / 5), (leaders, STREAMS / 5)] {
            let is_even = counts.len() == 5 && counts.values().all(|count| count.abs_diff(even) * 10 <= even);
            ensure!(is_even, "not within 10% of {even}: {counts:?}");
        }
        Ok(())
    })
}

fn names() -> impl Iterator<Item = String> + Clone {
    (0..STREAMS).map(|number| format!("s{number}"))
}

fn publish(cluster: &NatsCluster<'_>, is_done: &AtomicBool) -> Result<Acks> {
    let (mut session, mut acks) = (Session::new(cluster)?, Acks::new());
    for (number, stream) in names().cycle().enumerate().take_while(|_| !is_done.load(Ordering::SeqCst)) {
        let sequence = serde_json::from_value(session.request(&stream, &number.to_string())?["seq"].take())?;
        acks.entry(stream).or_default().push((sequence, number.to_string()));
        wait::pause(PUBLISH_PAUSE);
    }
    Ok(acks)
}

/// Adds two servers and waits until the moves have ended. The cluster must stay Ready, with no warning since its creation.
fn grow(cluster: &NatsCluster<'_>) -> Result<()> {
    let await_state = |state: &str| {
        wait::until(&format!("rebalancing is {state}"), LIMIT, || {
            let object = cluster.object()?;
            ensure!(object["status"]["rebalance"]["state"] == state, "{}", object["status"]["rebalance"]);
            Ok(object)
        })
    };
    cluster.patch(&json!({"replicas": 5}))?;
    cluster.await_ready(5, READY_LIMIT)?;
    let ready_since = |object: &Value| {
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        conditions.find(|it| it["type"] == "Ready").map(|it| it["lastTransitionTime"].clone())
    };
    let (moving, balanced) = (await_state("Moving")?, await_state("Balanced")?);
    let (status, _, message) = condition(&balanced, "Ready")?;
    ensure!(status == "True", "{message}");
    ensure!(ready_since(&moving) == ready_since(&balanced), "the cluster was not Ready throughout");
    // All servers share the only node.
    let selector = "--field-selector=type=Warning,involvedObject.kind!=Pod,reason!=SharedNode";
    let warnings = cluster.kubectl(&["get", "events", selector, "--no-headers"])?;
    ensure!(warnings.is_empty(), "there are warnings:\n{warnings}");
    Ok(())
}
