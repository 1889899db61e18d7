//! Follows the backup guide against MinIO, with its own manifests and commands. The cluster is lost under load.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{READY_LIMIT, World};
use crate::bucket::Bucket;
use crate::cluster::NatsCluster;
use crate::stream_load::StreamLoad;
use crate::wait;

const INSTALL_GUIDE: &str = include_str!("../../../../../docs/guides/install.md");
const GUIDE: &str = include_str!("../../../../../docs/guides/backup.md");
/// With an interval of 10 s, messages that were acknowledged this long before the disaster must come back.
const LOSS_MAX: Duration = Duration::from_secs(15);

pub(super) fn as_documented(world: &World) -> Result<()> {
    let (kubernetes, namespace) = (&world.kubernetes, "e2e-backup");
    let (user, password) = ("app".to_owned(), "change-me-please".to_owned());
    let cluster = NatsCluster { kubernetes, namespace, name: "demo", user, password };
    let (_bucket, reader) = (Bucket::start(kubernetes)?, Reader { cluster: &cluster });
    kubernetes.create_namespace(namespace)?;
    let (_, manifest) = blocks(INSTALL_GUIDE, "Create a cluster")?.remove(0);
    reader.apply(manifest)?;
    reader.run("kubectl wait natscluster/demo stream/orders --for=condition=Ready --timeout=5m")?;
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

    let mut load = StreamLoad::start(&cluster, 3)?;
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
    reader.follow("Restore a whole cluster")?;
    load.verify_until(3, disaster - LOSS_MAX)?;
    ensure!(orders("orders")? == 3, "the bootstrap lost orders");

    let warnings = cluster.kubectl(&[
        "get",
        "events",
        "--field-selector=type=Warning",
        "--output=jsonpath={..reason}",
    ])?;
    for alarm in ["BackupFailing", "BackupLagging", "StreamVanished", "StreamReset"] {
        ensure!(!warnings.contains(alarm), "a false alarm: {warnings}");
    }
    kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
}

/// Applies the guide's examples with the endpoint of the test's bucket.
struct Reader<'a> {
    cluster: &'a NatsCluster<'a>,
}

impl Reader<'_> {
    fn follow(&self, heading: &str) -> Result<()> {
        for (language, block) in blocks(GUIDE, heading)? {
            match language {
                "yaml" => self.apply(block)?,
                _ => block.lines().try_for_each(|line| self.run(line))?,
            }
        }
        Ok(())
    }

    fn apply(&self, block: &str) -> Result<()> {
        let text = block
            .replace("https://s3.example.com", &Bucket::endpoint())
            .replace("interval: 1m", "interval: 10s");
        if text.starts_with("# Merge into NatsCluster demo") {
            return self
                .cluster
                .kubectl(&["patch", "natscluster", "demo", "--type=merge", "--patch", &text])
                .map(drop);
        }
        let arguments = ["apply", "--namespace", self.cluster.namespace, "--filename=-"];
        self.cluster.kubernetes.try_kubectl(&arguments, &text)?.success().map(drop)
    }

    fn run(&self, line: &str) -> Result<()> {
        let line = line.replace('\'', "");
        match &line.split_whitespace().collect::<Vec<_>>()[..] {
            // The cluster has been deleted already, more abruptly.
            ["kubectl", "delete", "natscluster", ..] => Ok(()),
            ["kubectl", arguments @ ..] => self.cluster.kubectl(arguments).map(drop),
            ["nats", arguments @ ..] => self.cluster.nats(0, arguments).map(drop),
            _ => anyhow::bail!("unknown command: {line}"),
        }
    }
}

/// The language and the text of each code block in a section.
fn blocks<'a>(page: &'a str, heading: &str) -> Result<Vec<(&'a str, &'a str)>> {
    let section = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let fenced = section.with_context(|| format!("no section {heading:?}"))?.split("```").skip(1).step_by(2);
    let blocks: Vec<_> = fenced.filter_map(|block| block.split_once('\n')).collect();
    ensure!(!blocks.is_empty(), "the section {heading:?} has no examples");
    Ok(blocks)
}
