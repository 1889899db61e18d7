//! Autoscaled workers on a consumer with an ordering key.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::workers::{autoscaler, await_workers, backlog, deployment};
use super::{World, jetstream_object, with_cluster};
use crate::cluster::{NatsCluster, condition};
use crate::session::Session;
use crate::stream_load::stream_resource;
use crate::wait;
use crate::worker::{DONE, WORK, Worker};

const KEYS: usize = 1000;
/// Messages per key.
const ROUNDS: usize = 4;
const LIMIT: Duration = Duration::from_secs(600);

pub(super) fn many_keys(world: &World) -> Result<()> {
    with_workers(world, "e2e-many-keys", &jetstream_object(3, "256Mi"), |cluster, session| {
        // A key's messages are adjacent, so that without ordering several workers would have them at once.
        let publish = |session: &mut Session<'_>, keys: std::ops::Range<usize>| {
            keys.flat_map(|key| (0..ROUNDS).map(move |round| (key, round))).try_for_each(|(key, round)| {
                session.request(&format!("{WORK}.{key}.{round}"), &format!("{key} {round}")).map(drop)
            })
        };
        publish(session, 0..KEYS * 3 / 4)?;
        resume(cluster)?;
        await_workers(cluster, WORK, 10)?;
        let info = consumer(session)?;
        ensure!(info["num_pending"] != 0, "the work was done before the leader could be deleted");
        let leader = info["cluster"]["leader"].as_str().context("the consumer has no leader")?;
        cluster.kubectl(&["delete", "pod", leader, "--now", "--wait=false"])?;
        publish(session, KEYS * 3 / 4..KEYS)?;
        await_workers(cluster, WORK, 0)?;

        let mut processed = BTreeMap::<String, Vec<usize>>::new();
        let results = session.read(DONE)?;
        // Only the leader change and the killed workers cause repetitions.
        ensure!(results.len() < KEYS * ROUNDS * 11 / 10, "{} results", results.len());
        for payload in results {
            let (key, round) = payload.split_once(' ').context("not a result")?;
            processed.entry(key.to_owned()).or_default().push(round.parse()?);
        }
        ensure!(processed.len() == KEYS, "only {} keys were processed", processed.len());
        for (key, mut rounds) in processed {
            // Delivery is at least once, but a repetition must precede the key's next message.
            rounds.dedup();
            ensure!(rounds.iter().copied().eq(0..ROUNDS), "key {key} was processed as {rounds:?}");
        }
        Ok(())
    })
}

pub(super) fn one_key(world: &World) -> Result<()> {
    with_workers(world, "e2e-one-key", &jetstream_object(3, "256Mi"), |cluster, session| {
        for number in 0..10_000 {
            session.request(&format!("{WORK}.busy.{number}"), "x")?;
        }
        resume(cluster)?;
        await_workers(cluster, WORK, 2)?;
        let acknowledged = |session: &mut Session<'_>| {
            consumer(session)?["ack_floor"]["stream_seq"].as_u64().context("no ack floor")
        };
        let scaler =
            || world.kubernetes.json(&["get", "natsautoscaler", WORK, "--namespace", cluster.namespace]);
        let settled = wait::until("ordering limits the workers", LIMIT, || {
            let scaler = scaler()?;
            let (_, reason, message) = condition(&scaler, "ScalingActive")?;
            ensure!(
                reason == "LimitedByOrdering" && scaler["status"]["currentReplicas"] == 2,
                "{reason}: {message}"
            );
            Ok(scaler)
        })?;
        let first = acknowledged(session)?;
        wait::until("the workers make progress", LIMIT, || {
            ensure!(acknowledged(session)? >= first + 150, "too few messages are acknowledged");
            Ok(())
        })?;
        let (before, status) = (&settled["status"], &scaler()?["status"]);
        ensure!(status["lastScaleTime"] == before["lastScaleTime"], "it scaled again: {status}");
        ensure!(status["sources"][0]["usefulReplicas"] == 2, "{status}");
        Ok(())
    })
}

fn consumer(session: &mut Session<'_>) -> Result<Value> {
    session.request(&format!("$JS.API.CONSUMER.INFO.{WORK}.{WORK}"), "")
}

fn resume(cluster: &NatsCluster<'_>) -> Result<()> {
    let patch = json!({"spec": {"paused": false}}).to_string();
    cluster.kubectl(&["patch", "natsautoscaler", WORK, "--type=merge", "--patch", &patch]).map(drop)
}

/// Runs a test on a new cluster with both streams, the consumer, no workers yet and a paused autoscaler.
pub(super) fn with_workers(
    world: &World,
    namespace: &'static str,
    object: &Value,
    test: impl FnOnce(&NatsCluster<'_>, &mut Session<'_>) -> Result<()>,
) -> Result<()> {
    Worker::Abrupt.load_image(&world.kubernetes)?;
    with_cluster(world, namespace, object, |cluster| {
        let reference = json!({"name": cluster.name});
        let consumer = json!({
            "apiVersion": "jetstream.nats.io/v1beta2", "kind": "Consumer", "metadata": {"name": WORK},
            "spec": {
                "clusterRef": reference, "streamName": WORK, "durableName": WORK,
                "ackPolicy": "explicit", "ackWait": "20s", "orderingKey": "tokens:2",
            },
        });
        let mut scaler = autoscaler(WORK, &backlog(json!({"clusterRef": reference})));
        scaler["spec"]["paused"] = json!(true);
        let workers = deployment(cluster, WORK, Worker::Abrupt, &format!("{}:4222", cluster.service()));
        let streams = [stream_resource(cluster, WORK, "work.>", 3), stream_resource(cluster, DONE, DONE, 3)];
        for object in streams.into_iter().chain([consumer, workers]) {
            world.kubernetes.apply(namespace, &object)?;
        }
        cluster.kubectl(&[
            "wait",
            "streams,consumers",
            "--all",
            "--for=condition=Ready",
            "--timeout=120s",
        ])?;
        world.kubernetes.apply(namespace, &scaler)?;
        test(cluster, &mut Session::new(cluster)?)?;
        cluster.kubectl(&["delete", "natsautoscaler", WORK])?;
        cluster.kubectl(&["delete", "deployment", WORK, "--cascade=foreground"]).map(drop)
    })
}
