//! The README's cluster and work queue as a Helm release, under a publisher, through the accidents that could delete them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::install::CHARTS;
use super::{DEFINITIONS, OPERATOR_NAMESPACE, READY_LIMIT, World};
use crate::client::Client;
use crate::cluster::NatsCluster;
use crate::command::Finished;
use crate::node_pool::with_nodes;
use crate::session::Session;
use crate::status_watch::DISASTER_NAMESPACE;
use crate::wait;

const README: &str = include_str!("../../../../../README.md");
const PAUSE: Duration = Duration::from_millis(100);
/// The acks before and after each accident.
const PROGRESS: usize = 20;

/// The sequence and the subject of each acknowledged job.
type Acks = Vec<(Value, String)>;

pub(super) fn loses_nothing(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let (namespace, user, password) = (DISASTER_NAMESPACE, String::new(), String::new());
    let cluster = NatsCluster { kubernetes, namespace, name: "demo", user, password };
    let chart = write_chart(&cluster)?;
    let helm = |arguments: &[&str]| kubernetes.helm(&[arguments, &["--namespace", namespace]].concat());
    let deploy = |options: &[&str]| -> Result<Finished> {
        helm(&[&["upgrade", "--install", "shop", &chart, "--reset-values"], options].concat())
    };
    with_nodes(kubernetes, false, || {
        kubernetes.create_namespace(namespace)?;
        deploy(&[])?.success()?;
        await_ready(&cluster)?;
        let mut acks = Acks::new();
        let mut survives = |what: &str, accident: &dyn Fn() -> Result<String>| {
            while_publishing(&cluster, &mut acks, accident)
                .and_then(|()| verify(&cluster, &acks))
                .context(what.to_owned())
        };
        survives("a rename", &|| deploy(&["--set=prefix=renamed-"])?.success())?;
        survives("a failed upgrade", &|| {
            deploy(&[
                "--set=prefix=other-,stream=other,workers=true",
                "--rollback-on-failure",
                "--timeout=20s",
            ])?
            .failure()
        })?;
        survives("a rollback", &|| helm(&["rollback", "shop", "1"])?.success())?;
        survives("an uninstall", &|| {
            helm(&["uninstall", "shop", "--wait", "--cascade=foreground"])?.success()?;
            deploy(&[])?.success()
        })?;
        survives("the deletion of the CRDs", &|| {
            kubernetes.kubectl(&[&["delete", "crd", "--timeout=240s"], &DEFINITIONS[..]].concat())?;
            let crds = format!("{CHARTS}/operator-crds");
            kubernetes
                .helm(&["upgrade", "myelin-crds", &crds, "--namespace", OPERATOR_NAMESPACE, "--wait"])?
                .success()?;
            deploy(&[])?.success()
        })?;
        lose_the_leaders_node(&cluster, &mut acks)?;
        eprintln!("the stream has all {} acknowledged jobs", acks.len());
        kubernetes.kubectl(&["delete", "namespace", namespace, "--timeout=240s"]).map(drop)
    })
}

/// The README's manifests, with values for their names. The workers would finish the jobs, so they are deployed only to
/// make an upgrade fail: their image does not exist.
fn write_chart(cluster: &NatsCluster<'_>) -> Result<String> {
    let example = README.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    let documents = Vec::from_iter(example.context("the README has no example")?.split("---\n"));
    let [servers, stream, consumer, workers, _] = documents[..] else {
        return Err(anyhow!("the README's example has {} manifests", documents.len()));
    };
    let queue = format!("{stream}---\n{consumer}")
        .replace("metadata: { name: ", "metadata: { name: {{ .Values.prefix }}")
        .replace("ame: jobs,", "ame: {{ .Values.stream }},");
    let templates =
        format!("{servers}---\n{queue}{{{{ if .Values.workers }}}}\n---\n{workers}{{{{ end }}}}\n");
    let chart = cluster.kubernetes.scratch_file("readme");
    std::fs::create_dir_all(chart.join("templates"))?;
    std::fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: shop, version: 0.1.0}")?;
    std::fs::write(chart.join("values.yaml"), "{prefix: '', stream: jobs, workers: false}")?;
    std::fs::write(chart.join("templates/objects.yaml"), templates)?;
    Ok(chart.to_string_lossy().into_owned())
}

fn await_ready(cluster: &NatsCluster<'_>) -> Result<()> {
    cluster.await_ready(3, READY_LIMIT * 2)?;
    cluster
        .kubectl(&["wait", "streams,consumers", "--all", "--for=condition=Ready", "--timeout=240s"])
        .map(drop)
}

fn lose_the_leaders_node(cluster: &NatsCluster<'_>, acks: &mut Acks) -> Result<()> {
    let info = Session::new(cluster)?.request("$JS.API.STREAM.INFO.jobs", "")?;
    let leader = info["cluster"]["leader"].as_str().context("the stream has no leader")?;
    let node = cluster.kubectl(&["get", "pod", leader, "--output=jsonpath={.spec.nodeName}"])?;
    publish_during(cluster, acks, || cluster.kubernetes.node(&["kill", &node]))?;
    verify(cluster, acks).context("the loss of a node")?;
    // The namespace can go only once its pods have.
    cluster.kubernetes.node(&["start", &node, ""])?;
    await_ready(cluster)
}

fn while_publishing(
    cluster: &NatsCluster<'_>,
    acks: &mut Acks,
    accident: &dyn Fn() -> Result<String>,
) -> Result<()> {
    publish_during(cluster, acks, || accident().and_then(|_| await_ready(cluster)))
}

/// Publishes from before `accident` until jobs are acknowledged after it.
fn publish_during(
    cluster: &NatsCluster<'_>,
    acks: &mut Acks,
    accident: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let (_forward, addresses) = cluster.forward_clients(&[cluster.service()])?;
    let (count, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let await_progress = || {
        let goal = count.load(Ordering::SeqCst) + PROGRESS;
        wait::until("jobs are acknowledged", READY_LIMIT, || {
            ensure!(count.load(Ordering::SeqCst) >= goal, "too few");
            Ok(())
        })
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let (round, mut connection) = (acks.len(), None);
            for number in (0_u64..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                let subject = format!("jobs.{round}.{number}");
                let client = connection.take().map_or_else(|| Client::connect(&addresses[0], "", ""), Ok);
                // A job without an ack may or may not be stored.
                if let Ok((mut ack, client)) =
                    client.and_then(|mut it| Ok((it.request(&subject, "job")?, it)))
                {
                    acks.push((ack["seq"].take(), subject));
                    count.fetch_add(1, Ordering::SeqCst);
                    connection = Some(client);
                }
                wait::pause(PAUSE);
            }
        });
        let result = await_progress().and_then(|()| accident()).and_then(|()| await_progress());
        is_done.store(true, Ordering::SeqCst);
        result
    })
}

/// Checks that each acknowledged job is at its sequence, in a replicated file stream, and waits for the consumer.
fn verify(cluster: &NatsCluster<'_>, acks: &Acks) -> Result<()> {
    let mut session = Session::new(cluster)?;
    let info = session.request("$JS.API.STREAM.INFO.jobs", "")?;
    ensure!(info["config"]["storage"] == "file" && info["config"]["num_replicas"] == 3, "{info}");
    let consumer = session.request("$JS.API.CONSUMER.INFO.jobs.workers", "")?;
    ensure!(consumer["num_pending"] == info["state"]["messages"], "{consumer} of {info}");
    for (sequence, subject) in acks {
        let stored = session.request("$JS.API.STREAM.MSG.GET.jobs", &json!({"seq": sequence}).to_string())?;
        ensure!(stored["message"]["subject"] == **subject, "sequence {sequence} has {stored}, not {subject}");
    }
    Ok(())
}
