//! Two NatsClusters joined by gateways and a third as a leaf, in three namespaces and with the built-in CAs.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{READY_LIMIT, World, changing_object, users};
use crate::cluster::{NatsCluster, condition};
use crate::wait;

const EAST: &str = "e2e-east";
const WEST: &str = "e2e-west";
const EDGE: &str = "e2e-edge";
const PASSWORD: &str = "load-password";

pub(super) fn leaf_mirrors_a_stream_of_a_super_cluster(world: &World) -> Result<()> {
    let [east, west, edge] = [(EAST, "east"), (WEST, "west"), (EDGE, "edge")].map(|(namespace, name)| {
        let (user, password) = ("load".to_owned(), PASSWORD.to_owned());
        NatsCluster { kubernetes: &world.kubernetes, namespace, name, user, password }
    });
    let gateway =
        |other: &NatsCluster<'_>| json!({"remotes": [{"name": other.name, "clusterRef": reference(other)}]});
    let listener = json!({"listener": {"allowedNamespaces": {"names": [EDGE]}}});
    let remote = json!({"name": "hub", "account": "LOAD", "clusterRef": reference(&east), "authSecretRef": {"name": "login"}});
    create(&east, "core", &json!({"gateway": gateway(&west), "leafnodes": listener}))?;
    create(&west, "core", &json!({"replicas": 2, "gateway": gateway(&east)}))?;
    create(&edge, "edge", &json!({"leafnodes": {"remotes": [remote]}}))?;
    let login = json!({"username": "load", "password": PASSWORD});
    let login =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": login});
    world.kubernetes.apply(EDGE, &login)?;
    for (cluster, servers) in [(&east, 1), (&west, 2), (&edge, 1)] {
        cluster.await_ready(servers, READY_LIMIT)?;
        await_links(cluster)?;
    }
    let members = east.object()?["status"]["metaGroup"]["members"].take();
    ensure!(members == json!(["east-0", "west-0", "west-1"]), "the meta group has {members}");

    // The mirror's messages cross both links: the stream is in the cluster that the leaf is not connected to.
    stream(
        &east,
        "orders",
        json!({"subjects": ["orders.>"], "replicas": 2, "placement": {"cluster": "west"}}),
    )?;
    stream(&edge, "copy", json!({"mirror": {"name": "orders", "externalApiPrefix": "$JS.core.API"}}))?;
    let info: Value = serde_json::from_str(&east.nats(0, &["stream", "info", "orders", "--json"])?)?;
    ensure!(info["cluster"]["name"] == "west", "the stream is in {}", info["cluster"]);
    publish_and_find(&east, &edge, 1)?;

    let untouched = (west.pods()?, edge.pods()?);
    let before = east.pods()?;
    east.kubectl(&["annotate", "natscluster", "east", "myelin.dev/restart-at=now"])?;
    wait::until("the hub is replaced", READY_LIMIT, || {
        let now = east.pods()?;
        ensure!(now.first().is_some_and(|pod| pod.ready && pod.uid != before[0].uid), "{now:?}");
        Ok(())
    })?;
    east.await_ready(1, READY_LIMIT)?;
    publish_and_find(&west, &edge, 2)?;
    ensure!((west.pods()?, edge.pods()?) == untouched, "servers of the other clusters were restarted");
    for cluster in [&east, &west, &edge] {
        await_links(cluster)?;
        cluster.check_no_restarts()?;
    }
    for cluster in [&edge, &east] {
        cluster.kubectl(&["delete", "streams", "--all", "--timeout=120s"])?;
    }
    world.kubernetes.kubectl(&["delete", "namespace", EAST, WEST, EDGE, "--timeout=240s"]).map(drop)
}

fn reference(cluster: &NatsCluster<'_>) -> Value {
    json!({"name": cluster.name, "namespace": cluster.namespace})
}

/// Creates a cluster of one server, unless `changes` say otherwise.
fn create(cluster: &NatsCluster<'_>, domain: &str, changes: &Value) -> Result<()> {
    let mut object = changing_object();
    object["metadata"]["name"] = json!(cluster.name);
    object["spec"]["replicas"] = json!(1);
    object["spec"]["jetstream"] = json!({"domain": domain});
    for (key, value) in changes.as_object().into_iter().flatten() {
        object["spec"][key] = value.clone();
    }
    cluster.kubernetes.create_namespace(cluster.namespace)?;
    cluster.kubernetes.apply(cluster.namespace, &users(&[("load", PASSWORD)]))?;
    cluster.kubernetes.apply(cluster.namespace, &object).map(drop)
}

fn await_links(cluster: &NatsCluster<'_>) -> Result<()> {
    wait::until(&format!("the links of {} are connected", cluster.name), READY_LIMIT, || {
        let object = cluster.object()?;
        let (_, reason, message) = condition(&object, "LinksConnected")?;
        ensure!(reason == "Connected", "{reason}: {message}");
        Ok(())
    })
}

fn stream(cluster: &NatsCluster<'_>, name: &str, mut spec: Value) -> Result<()> {
    spec["clusterRef"] = json!({"name": cluster.name});
    spec["name"] = json!(name);
    spec["storage"] = json!("file");
    let object = json!({"apiVersion": "jetstream.nats.io/v1beta2", "kind": "Stream", "metadata": {"name": name}, "spec": spec});
    cluster.kubernetes.apply(cluster.namespace, &object)?;
    cluster.kubectl(&["wait", "stream", name, "--for=condition=Ready", "--timeout=240s"]).map(drop)
}

/// Publishes the stream's next message, and waits until the leaf's mirror has it at the same sequence.
fn publish_and_find(source: &NatsCluster<'_>, leaf: &NatsCluster<'_>, sequence: u64) -> Result<()> {
    let text = format!("order {sequence}");
    let id = format!("--header=Nats-Msg-Id:{sequence}");
    wait::until("the stream acknowledges", READY_LIMIT, || {
        let ack: Value =
            serde_json::from_str(&source.nats(0, &["request", "orders.new", &text, &id, "--raw"])?)?;
        ensure!(ack["seq"] == sequence, "{ack}");
        Ok(())
    })?;
    wait::until("the mirror has the message", READY_LIMIT, || {
        let message = leaf.nats(0, &["stream", "get", "copy", &sequence.to_string()])?;
        ensure!(message.contains(&text), "{message}");
        Ok(())
    })
}
