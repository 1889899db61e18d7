//! The CronJob of the backup guide, and a restore from its volume.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::World;
use super::stored::store;

const GUIDE: &str = include_str!("../../../../../docs/guides/backup.md");

pub(super) fn restores_a_deleted_stream(world: &World) -> Result<()> {
    let cluster = store(world)?;
    let (kubernetes, namespace) = (&world.kubernetes, cluster.namespace);
    let mut blocks = GUIDE.split("```yaml\n").filter_map(|rest| rest.split("```").next());
    let manifest =
        blocks.find(|block| block.contains("kind: CronJob")).context("the guide has no CronJob")?;
    kubernetes.try_kubectl(&["apply", "--namespace", namespace, "--filename=-"], manifest)?.success()?;
    let complete =
        |job: &str| cluster.kubectl(&["wait", "job", job, "--for=condition=Complete", "--timeout=240s"]);

    cluster.nats(0, &["request", "events.saved", "from the backup"])?;
    cluster.kubectl(&["create", "job", "backup", "--from=cronjob/demo-backup"])?;
    complete("backup")?;
    let succeeded = ["--selector=job-name=backup", "--field-selector=status.phase=Succeeded"];
    let pod = cluster.kubectl(
        &[&["get", "pods", "--output=jsonpath={.items[0].metadata.name}"], &succeeded[..]].concat(),
    )?;
    cluster.kubectl(&["delete", "stream", "events", "--timeout=120s"])?;
    cluster.try_nats(0, &["stream", "info", "events"])?.failure()?;

    let create = [
        "create",
        "job",
        "restore",
        "--from=cronjob/demo-backup",
        "--dry-run=client",
        "--namespace",
        namespace,
    ];
    let mut job = kubernetes.json(&create)?;
    job["spec"]["template"]["spec"]["containers"][0]["command"] =
        json!(["nats", "backup", "restore", "stream", format!("/backups/{pod}/events")]);
    kubernetes.apply(namespace, &job)?;
    complete("restore")?;
    let message = cluster.nats(0, &["stream", "get", "events", "--last-for=events.saved"])?;
    ensure!(message.contains("from the backup"), "{message}");
    kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
}
