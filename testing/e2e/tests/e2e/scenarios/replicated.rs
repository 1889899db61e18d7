//! Replicated streams under publish load while pods, images, cluster sizes and volumes change.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::roll::{NEW_IMAGE, await_roll};
use super::stored::store;
use super::{BROKER_IMAGE, World, with_jetstream_cluster};
use crate::cluster::{NatsCluster, condition};
use crate::stream_load::StreamLoad;
use crate::wait;

/// Limit for a change that restarts or evacuates several servers.
const CHANGE_LIMIT: Duration = Duration::from_secs(420);

pub(super) fn leader_deleted(world: &World) -> Result<()> {
    let cluster = store(world)?;
    let mut load = StreamLoad::start(&cluster, 3)?;
    let leader = load.await_replicas(3)?.remove(0);
    cluster.replace_pod(&leader, &["--now"])?;
    load.await_progress()?;
    cluster.await_ready(3, CHANGE_LIMIT)?;
    load.verify(3)
}

pub(super) fn rollout(world: &World) -> Result<()> {
    world.kubernetes.tag_image(BROKER_IMAGE, NEW_IMAGE)?;
    with_jetstream_cluster(world, "e2e-rollout", 3, "256Mi", |cluster| {
        let load = StreamLoad::start(cluster, 3)?;
        cluster.patch(&json!({"image": {"repository": "myelin/broker", "tag": "dev2"}}))?;
        await_roll(cluster)?;
        load.verify(3)
    })
}

pub(super) fn resize(world: &World) -> Result<()> {
    with_jetstream_cluster(world, "e2e-resize", 1, "256Mi", |cluster| {
        let mut load = StreamLoad::start(cluster, 1)?;
        for size in [3_u8, 5] {
            cluster.patch(&json!({"replicas": size}))?;
            await_size(cluster, size.into())?;
            load.set_replicas(size.into())?;
        }

        // An R5 stream does not fit on three servers, so the scale-down waits until it is R3.
        cluster.patch(&json!({"replicas": 3}))?;
        wait::until("the scale-down is refused", CHANGE_LIMIT, || {
            let object = cluster.object()?;
            let (_, reason, message) = condition(&object, "Stalled")?;
            ensure!(reason == "ScaleDownBlocked" && message.contains("load"), "{reason}: {message}");
            Ok(())
        })?;
        ensure!(cluster.pods()?.len() == 5, "a server was removed: {:?}", cluster.pods()?);
        load.set_replicas(3)?;
        await_size(cluster, 3)?;
        load.verify(3)
    })
}

pub(super) fn volume_deleted(world: &World) -> Result<()> {
    with_jetstream_cluster(world, "e2e-volume", 3, "256Mi", |cluster| {
        let mut load = StreamLoad::start(cluster, 3)?;
        // Pod 0 founded the cluster, and must not found a second one when it returns empty.
        for pod in [load.await_replicas(3)?.remove(0), format!("{}-0", cluster.name)] {
            let claim = format!("pvc/js-{pod}");
            let volume = || cluster.kubectl(&["get", &claim, "--output=jsonpath={.spec.volumeName}"]);
            let before = volume()?;
            cluster.kubectl(&["delete", &claim, "--wait=false"])?;
            cluster.replace_pod(&pod, &["--now"])?;
            ensure!(volume()? != before, "{pod} still has the volume {before}");
            await_size(cluster, 3)?;
            load.await_replicas(3)?;
            load.await_progress()?;
        }
        load.verify(3)
    })
}

/// Waits until the cluster is Ready, and every server is healthy and in a meta group of this size.
fn await_size(cluster: &NatsCluster<'_>, servers: usize) -> Result<()> {
    cluster.await_ready(servers.try_into()?, CHANGE_LIMIT)?;
    wait::until(&format!("the meta group has {servers} members"), CHANGE_LIMIT, || {
        (0..servers).try_for_each(|ordinal| {
            cluster.monitoring(ordinal, "healthz")?;
            let meta = &cluster.monitoring(ordinal, "jsz")?["meta_cluster"];
            ensure!(meta["cluster_size"] == servers, "server {ordinal} reports {meta}");
            Ok(())
        })
    })
}
