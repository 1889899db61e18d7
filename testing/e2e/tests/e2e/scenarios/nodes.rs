//! Drains and the loss of a node, with a publisher and autoscaled workers running.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::autoscaling::QueueGroup;
use super::ordered::with_workers;
use super::release::Release;
use super::workers::{await_workers, deployment};
use super::{LOGIN, OPERATOR_NAMESPACE, READY_LIMIT, World, jetstream_object, users};
use crate::cluster::{NatsCluster, condition};
use crate::kubernetes::Kubernetes;
use crate::node_pool::{NODES, drain, with_nodes};
use crate::session::Session;
use crate::status_watch::{DISASTER_NAMESPACE, StatusWatch};
use crate::stream_load::StreamLoad;
use crate::wait;
use crate::worker::{DONE, WORK, Worker};

/// Keeps two workers busy for at least two minutes.
const JOBS: usize = 1200;
const LIMIT: Duration = Duration::from_secs(420);
/// An R3 stream in memory, which every eviction empties on one server.
const MEMORY: &str = "memory";

pub(super) fn drained(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let object = jetstream_object(3, "256Mi");
    forbid_blocking_budgets(kubernetes, "e2e-drain")?;
    with_nodes(kubernetes, true, || {
        let release = Release::install(kubernetes, "e2e-drain", vec![users(&[LOGIN]), object.clone()])?;
        under_load(world, "e2e-drain", &object, |cluster, load| {
            release.check_renames(cluster)?;
            migrate_to_zonal_volumes(cluster)?;
            drain_without_the_operator(cluster, load)?;
            // Only the budgets hold a drain back.
            for node in NODES {
                drain(kubernetes, node, "300s")?;
                kubernetes.kubectl(&["uncordon", node])?;
            }
            cluster.await_ready(3, LIMIT)?;
            // Unlike the status watch, this allows no `SlowDisk`.
            let selector =
                "--field-selector=type=Warning,involvedObject.kind=NatsCluster,reason!=VolumeReplaced";
            let warnings = cluster.kubectl(&["get", "events", selector, "--no-headers"])?;
            ensure!(warnings.is_empty(), "there are warnings:\n{warnings}");
            Ok(())
        })
    })
}

fn forbid_blocking_budgets(kubernetes: &Kubernetes, namespace: &str) -> Result<()> {
    let rule = json!({
        "apiGroups": ["policy"], "apiVersions": ["v1"], "resources": ["poddisruptionbudgets"],
        "operations": ["CREATE", "UPDATE"],
    });
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
    let policy = json!({
        "matchConstraints": {"namespaceSelector": selector, "resourceRules": [rule]},
        "validations": [{"expression": "object.spec.maxUnavailable != 0"}],
    });
    let binding = json!({"policyName": namespace, "validationActions": ["Deny"]});
    for (kind, spec) in [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
    {
        let version = "admissionregistration.k8s.io/v1";
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": namespace}, "spec": spec});
        kubernetes.apply("default", &object)?;
    }
    Ok(())
}

/// Changes the storage class as the guide says.
fn migrate_to_zonal_volumes(cluster: &NatsCluster<'_>) -> Result<()> {
    cluster.patch(&json!({"storage": {"volume": {"storageClassName": "zonal"}}}))?;
    cluster.await_ready(3, LIMIT)?;
    for ordinal in 0..3 {
        cluster.kubectl(&["delete", "pvc", &format!("js-nats-{ordinal}"), "--timeout=240s"])?;
    }
    cluster.await_ready(3, LIMIT)?;
    let classes = cluster.kubectl(&["get", "pvc", "--output=jsonpath={.items[*].spec.storageClassName}"])?;
    ensure!(classes == "zonal zonal zonal", "the PVCs have the classes {classes}");
    Ok(())
}

fn drain_without_the_operator(cluster: &NatsCluster<'_>, load: &mut StreamLoad<'_>) -> Result<()> {
    let kubernetes = cluster.kubernetes;
    let operator =
        |arguments: &[&str]| kubernetes.kubectl(&[&["--namespace", OPERATOR_NAMESPACE], arguments].concat());
    let budget = |name, field: &str| {
        cluster.kubectl(&[
            "wait",
            "pdb",
            name,
            &format!("--for=jsonpath={{.status.{field}}}=1"),
            "--timeout=240s",
        ])
    };
    budget("nats", "disruptionsAllowed")?;
    operator(&["scale", "deployment/myelin-operator", "--replicas=0"])?;
    operator(&["delete", "pods", "--all"])?;
    let first = nodes_of(cluster)?.remove(0);
    drain(kubernetes, &first, "240s")?;
    kubernetes.kubectl(&["uncordon", &first])?;
    budget("nats-catching-up", "currentHealthy")?;
    wait::until("the new pod gets clients", READY_LIMIT, || {
        let output = "--output=jsonpath={..endpoints[?(@.conditions.ready==true)].targetRef.name}";
        let pods = cluster.kubectl(&[
            "get",
            "endpointslices",
            "--selector=kubernetes.io/service-name=nats",
            output,
        ])?;
        ensure!(pods.contains("nats-0"), "the Service has {pods}");
        Ok(())
    })?;
    for node in nodes_of(cluster)? {
        let refusal = drain(kubernetes, &node, "3s").err().context("a second server was evicted")?;
        ensure!(refusal.to_string().contains("disruption budget"), "{refusal}");
        kubernetes.kubectl(&["uncordon", &node])?;
    }
    load.await_progress()?;
    operator(&["scale", "deployment/myelin-operator", "--replicas=1"]).map(drop)
}

/// One cluster replaces its volume itself. For the other, the test runs the commands in the status.
pub(super) fn one_is_lost(world: &World) -> Result<()> {
    let (kubernetes, spare) = (&world.kubernetes, NODES[3]);
    let mut object = jetstream_object(3, "256Mi");
    object["spec"]["storage"]["replaceAfterNodeLoss"] = json!("10s");
    with_nodes(kubernetes, false, || {
        kubernetes.kubectl(&["cordon", spare])?;
        under_load(world, DISASTER_NAMESPACE, &object, |cluster, load| {
            let watch = StatusWatch::start(kubernetes)?;
            let manual = cluster_on_uneven_nodes(cluster)?;
            kubernetes.kubectl(&["uncordon", spare])?;
            let group = QueueGroup::create(cluster, spare)?;
            let leader = load.await_replicas(3)?.remove(0);
            let node = cluster.kubectl(&["get", "pod", &leader, "--output=jsonpath={.spec.nodeName}"])?;
            for (action, is_back) in
                [("partition", false), ("reconnect", true), ("reboot", true), ("kill", false)]
            {
                kubernetes.node(&[action, &node])?;
                load.await_progress()?;
                if is_back {
                    load.await_replicas(3)?;
                }
            }
            group.check_scale_up(usize::from(leader == "nats-0"))?;
            follow_advice(&manual, "NodeUnresponsive", &node)?;
            kubernetes.kubectl(&["delete", "node", &node])?;
            let deleted = Instant::now();
            follow_advice(&manual, "NodeLost", &node)?;
            for cluster in [cluster, &manual] {
                cluster.await_ready(3, LIMIT)?;
                ensure!(
                    nodes_of(cluster)?.iter().any(|node| node == spare),
                    "no server is on the spare node"
                );
            }
            eprintln!("both clusters were Ready {:.0?} after the Node was deleted", deleted.elapsed());
            ensure!(watch.destructive().next().is_some(), "the watch has missed the advice");
            Ok(())
        })
    })
}

/// Creates a second cluster while one node has much more room than the others, which tempts the scheduler.
fn cluster_on_uneven_nodes<'a>(beside: &NatsCluster<'a>) -> Result<NatsCluster<'a>> {
    let cluster = NatsCluster {
        name: "manual",
        user: beside.user.clone(),
        password: beside.password.clone(),
        ..*beside
    };
    let cpu = format!("{}m", std::thread::available_parallelism()?.get() * 300);
    for node in &NODES[1..3] {
        let mut spec = deployment(&cluster, node, Worker::Abrupt, "")["spec"]["template"]["spec"].take();
        spec["nodeName"] = json!(node);
        spec["containers"][0]["image"] = json!("kubenode/pause:1");
        spec["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": spec});
        cluster.kubernetes.apply(cluster.namespace, &pod)?;
    }
    let mut object = jetstream_object(3, "256Mi");
    object["metadata"]["name"] = json!(cluster.name);
    // These shorten the eight minutes until a pod on a dead node is overdue.
    object["spec"]["update"]["readyTimeout"] = json!("20s");
    object["spec"]["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1}]);
    cluster.kubernetes.apply(cluster.namespace, &object)?;
    cluster.await_ready(3, READY_LIMIT)?;
    nodes_of(&cluster)?;
    Ok(cluster)
}

fn follow_advice(cluster: &NatsCluster<'_>, expected: &str, node: &str) -> Result<()> {
    let command = wait::until(expected, LIMIT, || {
        let object = cluster.object()?;
        let (_, reason, message) = condition(&object, "Stalled")?;
        ensure!(reason == expected && message.contains(node), "{reason}: {message}");
        Ok(message.split_once("kubectl ").context("there is no command")?.1.to_owned())
    })?;
    cluster.kubernetes.kubectl(&Vec::from_iter(command.split(' '))).map(drop)
}

/// The nodes of the three servers, which must differ.
fn nodes_of(cluster: &NatsCluster<'_>) -> Result<Vec<String>> {
    let selector = format!("--selector=myelin.dev/cluster={}", cluster.name);
    let nodes =
        cluster.kubectl(&["get", "pods", &selector, "--output=jsonpath={.items[*].spec.nodeName}"])?;
    ensure!(BTreeSet::from_iter(nodes.split(' ')).len() == 3, "the servers run on {nodes}");
    Ok(nodes.split(' ').map(str::to_owned).collect())
}

/// Runs a disturbance, and checks that no acknowledged message is lost and that every job is done.
pub(super) fn under_load(
    world: &World,
    namespace: &'static str,
    object: &Value,
    disturb: impl FnOnce(&NatsCluster<'_>, &mut StreamLoad<'_>) -> Result<()>,
) -> Result<()> {
    with_workers(world, namespace, object, |cluster, session| {
        let config = json!({"name": MEMORY, "storage": "memory", "num_replicas": 3});
        session.request(&format!("$JS.API.STREAM.CREATE.{MEMORY}"), &config.to_string())?;
        for job in 0..JOBS {
            session.request(&format!("{WORK}.{job}"), &job.to_string())?;
            session.request(MEMORY, &job.to_string())?;
        }
        let patch = json!({"spec": {"paused": false, "maxReplicas": 2}}).to_string();
        cluster.kubectl(&["patch", "natsautoscaler", WORK, "--type=merge", "--patch", &patch])?;
        await_workers(cluster, WORK, 2)?;
        let mut load = StreamLoad::start(cluster, 3)?;
        disturb(cluster, &mut load)?;
        load.await_progress()?;
        load.stop()?;
        let (kept, _) = load.verify_until(3, Instant::now())?;
        eprintln!("every replica has all {kept} acknowledged messages");
        await_workers(cluster, WORK, 0)?;
        [DONE, MEMORY].into_iter().try_for_each(|stream| check_jobs(session, stream))
    })
}

fn check_jobs(session: &mut Session<'_>, stream: &str) -> Result<()> {
    let jobs = BTreeSet::from_iter(session.read(stream)?).len();
    ensure!(jobs == JOBS, "stream {stream} has {jobs} of {JOBS} jobs");
    Ok(())
}
