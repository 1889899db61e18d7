//! `helm upgrade` from the last release and `helm rollback`, first of the operator alone and then with the broker.
//!
//! `MYELIN_PREVIOUS_RELEASE` names the directory that `testing/tools/previous.sh --kubernetes` prints.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::install::CHARTS;
use super::nodes::under_load;
use super::{
    BROKER_IMAGE, DEFINITIONS, OPERATOR_NAMESPACE, READY_LIMIT, World, changing_object, jetstream_object,
};
use crate::cluster::NatsCluster;
use crate::kubernetes::Kubernetes;
use crate::node_pool::with_nodes;
use crate::session::Session;
use crate::status_watch::StatusWatch;
use crate::stream_load::StreamLoad;
use crate::wait;

const PREVIOUS_BROKER: &str = "myelin/broker:previous";
const KINDS: &str =
    "natsclusters,streams,consumers,keyvalues,objectstores,natsaccounts,natsusers,natsautoscalers";
/// The streams and the consumer of resources that rely on the last release's defaults.
const BARE: [&str; 4] =
    ["STREAM.INFO.bare", "STREAM.INFO.KV_bare", "STREAM.INFO.OBJ_bare", "CONSUMER.INFO.bare.bare"];

pub(super) fn from_the_last_release(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let release = std::env::var("MYELIN_PREVIOUS_RELEASE")
        .context("set MYELIN_PREVIOUS_RELEASE to the output of testing/tools/previous.sh --kubernetes")?;
    remove_operator(kubernetes)?;
    with_nodes(kubernetes, true, || {
        for archive in ["broker.tar", "operator.tar"] {
            kubernetes.load_image(Path::new(&release).join(archive))?;
        }
        helm(kubernetes, "install", &format!("{release}/charts"), "previous", PREVIOUS_BROKER)?;
        // The scenario's own watch of the NatsClusters has ended with their CRD.
        let mut watch = StatusWatch::start(kubernetes)?;
        under_load(world, "e2e-upgrade", &jetstream_object(3, "256Mi"), |cluster, load| {
            create_resources(cluster)?;
            change_the_operator(cluster, load)?;
            change_the_broker_too(cluster, load)
        })?;
        watch.check()?;
        // Later scenarios need this release.
        helm(kubernetes, "upgrade", CHARTS, "dev", BROKER_IMAGE)
    })
}

/// No server restarts or reloads, every resource stays Ready, and no stream or consumer changes.
fn change_the_operator(cluster: &NatsCluster<'_>, load: &mut StreamLoad<'_>) -> Result<()> {
    wait::until("the configuration has its rebalancing option", READY_LIMIT, || {
        let rebalance = cluster.object()?["status"]["rebalance"].take();
        ensure!(rebalance["state"] == "Balanced", "{rebalance}");
        Ok(())
    })?;
    create_bare_resources(cluster)?;
    let state = || {
        anyhow::Ok((ready_resources(cluster)?, cluster.pods()?, config_hash(cluster)?, bare_data(cluster)?))
    };
    let before = state()?;
    let mut check = |step| {
        await_reconcile(cluster, step)?;
        load.await_progress()?;
        let now = state()?;
        ensure!(now == before, "the {step} changed {before:#?} to {now:#?}");
        Ok(())
    };
    helm(cluster.kubernetes, "upgrade", CHARTS, "dev", PREVIOUS_BROKER)?;
    new_cluster_runs_the_old_image(cluster)?;
    check("upgrade")?;
    roll_back(cluster)?;
    check("rollback")
}

fn apply_bare(cluster: &NatsCluster<'_>, kind: &str, mut spec: Value) -> Result<()> {
    spec["clusterRef"] = json!({"name": cluster.name});
    let metadata = json!({"name": "bare"});
    let object =
        json!({"apiVersion": "jetstream.nats.io/v1beta2", "kind": kind, "metadata": metadata, "spec": spec});
    cluster.kubernetes.apply(cluster.namespace, &object).map(drop)
}

/// Resources without `storage`, `replicas`, `retention`, `history`, `ackPolicy` and `deletionPolicy`.
fn create_bare_resources(cluster: &NatsCluster<'_>) -> Result<()> {
    for (kind, spec) in [
        ("Stream", json!({"name": "bare"})),
        ("Consumer", json!({"streamName": "bare", "durableName": "bare"})),
        ("KeyValue", json!({"bucket": "bare"})),
        ("ObjectStore", json!({"bucket": "bare"})),
    ] {
        apply_bare(cluster, kind, spec)?;
    }
    ready_resources(cluster)?;
    let mut session = Session::new(cluster)?;
    ["bare", "$KV.bare.key"].into_iter().try_for_each(|subject| session.request(subject, "kept").map(drop))
}

/// The configuration, the creation time and the messages of each.
fn bare_data(cluster: &NatsCluster<'_>) -> Result<Vec<Value>> {
    let mut session = Session::new(cluster)?;
    let summary = |info: Value| json!([info["config"], info["created"], info["state"]["messages"]]);
    BARE.iter().map(|request| session.request(&format!("$JS.API.{request}"), "").map(summary)).collect()
}

fn change_the_broker_too(cluster: &NatsCluster<'_>, load: &mut StreamLoad<'_>) -> Result<()> {
    let before = ready_resources(cluster)?;
    let mut await_rollout = |image: &str| {
        wait::until(&format!("all servers run {image}"), READY_LIMIT * 2, || {
            let pods = cluster.pods()?;
            ensure!(pods.len() == 3 && pods.iter().all(|pod| pod.ready && pod.image == image), "{pods:?}");
            Ok(())
        })?;
        let now = ready_resources(cluster)?;
        ensure!(now.iter().map(|it| &it["spec"]).eq(before.iter().map(|it| &it["spec"])), "a spec changed");
        // A NatsCluster is not Ready while its pods roll.
        let interrupted =
            Vec::from_iter(now.iter().filter(|it| !before.contains(it) && it["kind"] != "NatsCluster"));
        ensure!(interrupted.is_empty(), "not Ready throughout the rollout of {image}: {interrupted:?}");
        load.await_progress()
    };
    helm(cluster.kubernetes, "upgrade", CHARTS, "dev", BROKER_IMAGE)?;
    await_rollout(BROKER_IMAGE)?;
    wait::until("the upgrade waits for its finalization", READY_LIMIT, || {
        let status = cluster.object()?["status"].take();
        let (upgrade, version) = (&status["upgrade"], &status["version"]);
        ensure!(upgrade["state"] == "Pending" && upgrade["clusterVersion"] == 7, "{upgrade}");
        ensure!(version["current"] == env!("CARGO_PKG_VERSION"), "{version}");
        Ok(())
    })?;
    roll_back(cluster)?;
    await_rollout(PREVIOUS_BROKER)?;
    let node = cluster.kubectl(&["get", "pod", "nats-0", "--output=jsonpath={.spec.nodeName}"])?;
    let selector = "--pod-selector=myelin.dev/cluster";
    cluster
        .kubectl(&["drain", &node, selector, "--delete-emptydir-data", "--dry-run=server", "--timeout=120s"])
        .map(drop)
}

/// Returns to the installed release, as the upgrade guide says.
fn roll_back(cluster: &NatsCluster<'_>) -> Result<()> {
    let kubernetes = cluster.kubernetes;
    kubernetes.helm(&["rollback", "myelin", "1", "--namespace", OPERATOR_NAMESPACE, "--wait"])?.success()?;
    await_one_operator(kubernetes)
}

/// Helm does not wait for the former pods to end.
fn await_one_operator(kubernetes: &Kubernetes) -> Result<()> {
    wait::until("the former operator has stopped", READY_LIMIT, || {
        let output = "--output=jsonpath={.items[*].spec.containers[0].image}";
        let images = kubernetes.kubectl(&["get", "pods", "--namespace", OPERATOR_NAMESPACE, output])?;
        ensure!(!(images.contains(":dev") && images.contains(":previous")), "{images}");
        Ok(())
    })
}

fn await_reconcile(cluster: &NatsCluster<'_>, mark: &str) -> Result<()> {
    let (kinds, annotation) =
        ("natsclusters,streams,consumers,keyvalues", format!("myelin.dev/reconcile-at={mark}"));
    cluster.kubectl(&["annotate", kinds, "--all", "--overwrite", &annotation])?;
    let handled = format!("--for=jsonpath={{.status.lastHandledReconcileAt}}={mark}");
    cluster.kubectl(&["wait", kinds, "--all", &handled, "--timeout=240s"]).map(drop)
}

fn remove_operator(kubernetes: &Kubernetes) -> Result<()> {
    kubernetes.kubectl(&["delete", &DEFINITIONS.join(","), "--all", "--all-namespaces", "--timeout=240s"])?;
    kubernetes
        .helm(&["uninstall", "myelin", "myelin-crds", "--namespace", OPERATOR_NAMESPACE, "--wait"])?
        .success()?;
    kubernetes.kubectl(&[&["delete", "crd"], &DEFINITIONS[..]].concat()).map(drop)
}

fn helm(kubernetes: &Kubernetes, verb: &str, charts: &str, tag: &str, broker: &str) -> Result<()> {
    let chart = format!("{charts}/operator");
    let values = format!("--set=image.tag={tag},defaults.natsImage={broker},extraArgs={{--bcrypt-cost=4}}");
    kubernetes
        .helm(&[verb, "myelin", &chart, &values, "--namespace", OPERATOR_NAMESPACE, "--wait"])?
        .success()?;
    await_one_operator(kubernetes)
}

fn create_resources(cluster: &NatsCluster<'_>) -> Result<()> {
    let reference = json!({"name": cluster.name});
    let (streams, own) = ("jetstream.nats.io/v1beta2", "myelin.dev/v1alpha1");
    for (version, kind, spec) in [
        (
            streams,
            "Consumer",
            json!({"clusterRef": reference, "streamName": "load", "durableName": "old", "ackPolicy": "explicit"}),
        ),
        (streams, "KeyValue", json!({"clusterRef": reference, "bucket": "old", "replicas": 3})),
        (own, "NatsAccount", json!({"clusterRef": reference})),
        (own, "NatsUser", json!({"accountRef": {"name": "old"}})),
    ] {
        let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "old"}, "spec": spec});
        cluster.kubernetes.apply(cluster.namespace, &object)?;
    }
    cluster.kubectl(&["wait", "natsuser/old", "--for=condition=Ready", "--timeout=240s"]).map(drop)
}

/// Waits until all resources are Ready. Returns their specs, and since when they have been.
fn ready_resources(cluster: &NatsCluster<'_>) -> Result<Vec<Value>> {
    wait::until("all resources are Ready", READY_LIMIT, || {
        let list = cluster.kubernetes.json(&["get", KINDS, "--namespace", cluster.namespace])?;
        let summary = |object: &Value| {
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            let ready = conditions.find(|it| it["type"] == "Ready" && it["status"] == "True");
            let ready =
                ready.with_context(|| format!("{} is not Ready: {}", object["kind"], object["status"]))?;
            Ok(
                json!({"kind": object["kind"], "spec": object["spec"], "readySince": ready["lastTransitionTime"]}),
            )
        };
        list["items"].as_array().into_iter().flatten().map(summary).collect()
    })
}

fn config_hash(cluster: &NatsCluster<'_>) -> Result<Value> {
    Ok(cluster.object()?["status"]["config"]["hash"].take())
}

/// The old broker has to start with the setting that holds an upgrade.
fn new_cluster_runs_the_old_image(beside: &NatsCluster<'_>) -> Result<()> {
    let cluster =
        NatsCluster { name: "new", user: beside.user.clone(), password: beside.password.clone(), ..*beside };
    let mut object = changing_object();
    object["metadata"]["name"] = json!(cluster.name);
    object["spec"]["jetstream"] = json!({"upgrade": {"hold": true}});
    cluster.kubernetes.apply(cluster.namespace, &object)?;
    cluster.await_ready(3, READY_LIMIT)?;
    let upgrade = cluster.object()?["status"]["upgrade"].take();
    ensure!(upgrade["state"] == "Finalized" && upgrade["clusterVersion"] == 7, "{upgrade}");
    cluster
        .kubectl(&["delete", "natscluster", cluster.name, "--cascade=foreground", "--timeout=240s"])
        .map(drop)
}
