//! Follows the backup guide against MinIO, with its own manifests and commands. The cluster is lost under load.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{READY_LIMIT, World};
use crate::bucket::Bucket;
use crate::guide::Reader;
use crate::stream_load::StreamLoad;
use crate::wait;

const GUIDE: &str = include_str!("../../../../../docs/guides/backup.md");
/// With an interval of 10 s, messages that were acknowledged this long before the disaster must come back.
const LOSS_MAX: Duration = Duration::from_secs(15);

pub(super) fn as_documented(world: &World) -> Result<()> {
    let (kubernetes, namespace) = (&world.kubernetes, "e2e-backup");
    let _bucket = Bucket::start(kubernetes)?;
    let reader = Reader::start(kubernetes, namespace, GUIDE)?;
    let cluster = &reader.cluster;
    let orders = |stream: &str| -> Result<u64> {
        let info = cluster.nats(0, &["stream", "info", stream, "--json"])?;
        serde_json::from_str::<serde_json::Value>(&info)?["state"]["messages"].as_u64().context(info)
    };

    cluster.nats(0, &["publish", "--jetstream", "orders.new", "coffee", "--count=3"])?;
    reader.follow("Back up continuously")?;
    reader.follow("Keep a named backup")?;
    cluster.nats(0, &["stream", "purge", "orders", "--force"])?;
    reader.follow("Restore a copy")?;
    ensure!((orders("orders")?, orders("orders-copy")?) == (0, 3), "the copy differs from the backup");
    reader.follow("Restore a stream")?;
    ensure!(orders("orders")? == 3, "the purge was not undone");

    let mut load = StreamLoad::start(cluster, 3)?;
    let started = Instant::now();
    while started.elapsed() < 3 * LOSS_MAX {
        load.await_progress()?;
    }
    // Servers that are stopped gracefully would have time for another upload.
    let disaster = Instant::now();
    cluster.kubectl(&["delete", "natscluster,pods", "--all", "--now", "--wait=false"])?;
    wait::until("the cluster is gone", READY_LIMIT, || {
        let left = cluster.kubectl(&["get", "natscluster,pods", "--output=name"])?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })?;
    load.stop()?;
    let recreated = Instant::now();
    reader.follow("Restore a whole cluster")?;
    let recovery = recreated.elapsed();
    let (kept, lost) = load.verify_until(3, disaster - LOSS_MAX)?;
    let gap = lost.first().map(|first| disaster.saturating_duration_since(*first)).unwrap_or_default();
    eprintln!(
        "bootstrapped in {recovery:.0?}: {kept} acknowledged messages are back, and {} of the last {gap:.1?} are lost",
        lost.len()
    );
    ensure!(orders("orders")? == 3, "the bootstrap lost orders");
    kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
}
