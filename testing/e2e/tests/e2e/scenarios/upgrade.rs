//! `helm upgrade` from the last release, first of the operator and then of the broker.
//!
//! `MYELIN_PREVIOUS_RELEASE` names the directory that `testing/tools/previous.sh --kubernetes` prints.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::install::CHARTS;
use super::{
    BROKER_IMAGE, DEFINITIONS, OPERATOR_NAMESPACE, READY_LIMIT, World, changing_object,
    with_jetstream_cluster,
};
use crate::cluster::NatsCluster;
use crate::kubernetes::Kubernetes;
use crate::stream_load::StreamLoad;
use crate::wait;

const PREVIOUS_BROKER: &str = "myelin/broker:previous";
const KINDS: &str = "natsclusters,streams,consumers,keyvalues,natsaccounts,natsusers";

pub(super) fn from_the_last_release(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let release = std::env::var("MYELIN_PREVIOUS_RELEASE")
        .context("set MYELIN_PREVIOUS_RELEASE to the output of testing/tools/previous.sh --kubernetes")?;
    for archive in ["broker.tar", "operator.tar"] {
        kubernetes.load_image(Path::new(&release).join(archive))?;
    }
    remove_operator(kubernetes)?;
    helm(kubernetes, "install", &format!("{release}/charts"), "previous", PREVIOUS_BROKER)?;
    with_jetstream_cluster(world, "e2e-upgrade", 3, "256Mi", |cluster| {
        let mut load = StreamLoad::start(cluster, 3)?;
        create_resources(cluster)?;
        wait::until("the configuration has its rebalancing option", READY_LIMIT, || {
            let rebalance = cluster.object()?["status"]["rebalance"].take();
            ensure!(rebalance["state"] == "Balanced", "{rebalance}");
            Ok(())
        })?;
        let (resources, pods, config) = (ready_resources(cluster)?, cluster.pods()?, config_hash(cluster)?);

        helm(kubernetes, "upgrade", CHARTS, "dev", PREVIOUS_BROKER)?;
        cluster.kubectl(&["annotate", "natscluster", cluster.name, "myelin.dev/reconcile-at=upgraded"])?;
        wait::until("the operator has reconciled", READY_LIMIT, || {
            let status = cluster.object()?["status"].take();
            ensure!(status["lastHandledReconcileAt"] == "upgraded", "{status}");
            Ok(())
        })?;
        new_cluster_runs_the_old_image(cluster)?;
        load.await_progress()?;
        let now = ready_resources(cluster)?;
        ensure!(now == resources, "the resources changed from {resources:#?} to {now:#?}");
        ensure!(
            cluster.pods()? == pods && config_hash(cluster)? == config,
            "the servers were restarted or reloaded"
        );

        helm(kubernetes, "upgrade", CHARTS, "dev", BROKER_IMAGE)?;
        wait::until("all servers run the new image", READY_LIMIT * 2, || {
            let pods = cluster.pods()?;
            ensure!(
                pods.len() == 3 && pods.iter().all(|pod| pod.ready && pod.image == BROKER_IMAGE),
                "{pods:?}"
            );
            Ok(())
        })?;
        let specs = |all: Vec<Value>| all.into_iter().map(|mut it| it["spec"].take()).collect::<Vec<_>>();
        ensure!(specs(ready_resources(cluster)?) == specs(resources), "a spec changed");
        wait::until("the upgrade waits for its finalization", READY_LIMIT, || {
            let upgrade = cluster.object()?["status"]["upgrade"].take();
            ensure!(upgrade["state"] == "Pending" && upgrade["clusterVersion"] == 3, "{upgrade}");
            Ok(())
        })?;
        load.verify(3)
    })
}

fn remove_operator(kubernetes: &Kubernetes) -> Result<()> {
    kubernetes.kubectl(&["delete", KINDS, "--all", "--all-namespaces", "--timeout=240s"])?;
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
        .success()
        .map(drop)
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
    ensure!(upgrade.is_null(), "{upgrade}");
    cluster
        .kubectl(&["delete", "natscluster", cluster.name, "--cascade=foreground", "--timeout=240s"])
        .map(drop)
}
