//! Accounts and users of two namespaces on one cluster: an export, a rotation and ServiceAccount login.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{READY_LIMIT, World, changing_object};
use crate::client::{Client, Event};
use crate::cluster::NatsCluster;
use crate::kubernetes::Kubernetes;
use crate::wait;

/// The namespace of the cluster and of the exporting account.
const PRICES: &str = "e2e-prices";
/// The namespace of the importing account.
const SHOP: &str = "e2e-shop";
const URL: &str = "nats://nats.e2e-prices.svc:4222";
const SERVERS: usize = 2;

pub(super) fn share_a_cluster(world: &World) -> Result<()> {
    let kubernetes = &world.kubernetes;
    let cluster = NatsCluster {
        kubernetes,
        namespace: PRICES,
        name: "nats",
        user: String::new(),
        password: String::new(),
    };
    create_cluster(&cluster)?;
    let servers = cluster.pods()?;
    create_tenants(kubernetes)?;

    let from_secret = |name: &str, key: &str| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "service-nats", "key": key}}});
    let mut responder = pod("responder", &["reply", "price.*", "four"]);
    responder["spec"]["containers"][0]["env"] = json!([
        from_secret("NATS_URL", "url"),
        from_secret("NATS_USER", "username"),
        from_secret("NATS_PASSWORD", "password")
    ]);
    kubernetes.apply(PRICES, &responder)?;

    rotate_under_a_client(&cluster)?;
    log_in_with_tokens(kubernetes)?;

    ensure!(cluster.pods()? == servers, "servers were restarted: {servers:?} became {:?}", cluster.pods()?);
    let responder = kubernetes.json(&["get", "pod", "responder", "--namespace", PRICES])?;
    ensure!(responder["status"]["phase"] == "Running", "the responder ended: {}", responder["status"]);
    kubernetes.kubectl(&["delete", "namespace", SHOP, PRICES, "--timeout=240s"]).map(drop)
}

fn create_cluster(cluster: &NatsCluster<'_>) -> Result<()> {
    for namespace in [PRICES, SHOP] {
        cluster.kubernetes.create_namespace(namespace)?;
    }
    let mut object = changing_object();
    object["spec"]["replicas"] = json!(SERVERS);
    object["spec"]["auth"] = json!({"serviceAccounts": {}});
    object["spec"]["allowedNamespaces"] = json!({"names": [SHOP]});
    cluster.kubernetes.apply(PRICES, &object)?;
    cluster.await_ready(i64::try_from(SERVERS)?, READY_LIMIT)
}

fn create_tenants(kubernetes: &Kubernetes) -> Result<()> {
    let cluster = json!({"name": "nats", "namespace": PRICES});
    let export =
        json!({"type": "Service", "subject": "price.*", "accounts": [{"name": "shop", "namespace": SHOP}]});
    let import = json!({"type": "Service", "subject": "price.*", "accountRef": {"name": "prices", "namespace": PRICES}});
    let checkout =
        json!({"accountRef": {"name": "shop"}, "auth": "ServiceAccount", "serviceAccountName": "checkout"});
    for (namespace, kind, name, spec) in [
        (PRICES, "NatsAccount", "prices", json!({"clusterRef": cluster, "exports": [export]})),
        (PRICES, "NatsUser", "service", json!({"accountRef": {"name": "prices"}})),
        (SHOP, "NatsAccount", "shop", json!({"clusterRef": cluster, "imports": [import]})),
        (SHOP, "NatsUser", "web", json!({"accountRef": {"name": "shop"}})),
        (SHOP, "NatsUser", "checkout", checkout),
    ] {
        let object = json!({"apiVersion": "myelin.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        kubernetes.apply(namespace, &object)?;
    }
    for namespace in [PRICES, SHOP] {
        let ready = ["wait", "natsaccounts,natsusers", "--all", "--for=condition=Ready", "--timeout=240s"];
        kubernetes.kubectl(&[&ready[..], &["--namespace", namespace]].concat())?;
    }
    Ok(())
}

/// The user name and password in a NatsUser's Secret.
fn credentials(kubernetes: &Kubernetes, namespace: &str, secret: &str) -> Result<(String, String)> {
    let template = "--output=go-template={{.data.username | base64decode}} {{.data.password | base64decode}}";
    let text = kubernetes.kubectl(&["get", "secret", secret, "--namespace", namespace, template])?;
    let (user, password) = text.split_once(' ').context("the Secret has no user name and password")?;
    Ok((user.to_owned(), password.to_owned()))
}

/// Rotates a NatsUser's credentials and returns the new ones.
fn rotate(kubernetes: &Kubernetes, namespace: &str, user: &str) -> Result<(String, String)> {
    let secret = format!("{user}-nats");
    let old = credentials(kubernetes, namespace, &secret)?;
    kubernetes.kubectl(&[
        "annotate",
        "natsuser",
        user,
        "myelin.dev/rotate-at=now",
        "--namespace",
        namespace,
    ])?;
    wait::until("the Secret has new credentials", READY_LIMIT, || {
        let new = credentials(kubernetes, namespace, &secret)?;
        ensure!(new != old, "it has the old ones");
        Ok(new)
    })
}

fn ask_price(client: &mut Client) -> Result<()> {
    let reply = client.send_request("price.tea", "")?;
    let answer = Event::Message(reply, "four".to_owned());
    client.await_event(Duration::from_secs(10), |event| *event == answer).map(drop)
}

fn rotate_under_a_client(cluster: &NatsCluster<'_>) -> Result<()> {
    let kubernetes = cluster.kubernetes;
    let hosts: Vec<String> = (0..SERVERS).map(|ordinal| cluster.host(ordinal)).collect();
    let (_forward, addresses) = cluster.forward_clients(&hosts)?;
    let old = credentials(kubernetes, SHOP, "web-nats")?;
    let mut connected = Client::connect(&addresses[0], &old.0, &old.1)?;
    wait::until("the other namespace's service answers", READY_LIMIT, || ask_price(&mut connected))?;

    rotate(kubernetes, PRICES, "service")?;
    let new = rotate(kubernetes, SHOP, "web")?;
    // Every server accepts the new credentials as soon as the Secret has them.
    let mut fresh = addresses
        .iter()
        .map(|address| Client::connect(address, &new.0, &new.1))
        .collect::<Result<Vec<_>>>()?;
    ask_price(&mut connected).context("the connection with the old credentials, during the overlap")?;

    let patch = json!({"spec": {"rotation": {"overlap": "0s"}}}).to_string();
    kubernetes.kubectl(&[
        "patch",
        "natsuser",
        "web",
        "--namespace",
        SHOP,
        "--type=merge",
        "--patch",
        &patch,
    ])?;
    connected.await_event(READY_LIMIT, |event| *event == Event::Closed)?;
    let refused = cluster.try_login(0, &old.0, &old.1)?.failure()?;
    ensure!(refused.contains("Authorization Violation"), "{refused}");
    fresh.iter_mut().try_for_each(ask_price)
}

fn log_in_with_tokens(kubernetes: &Kubernetes) -> Result<()> {
    let user = kubernetes.json(&["get", "natsuser", "checkout", "--namespace", SHOP])?;
    let token = json!({"serviceAccountToken": {"audience": user["status"]["audience"], "path": "token"}});
    let cases = [("checkout", "Succeeded", "four"), ("stranger", "Failed", "Authorization Violation")];
    for (name, _, _) in cases {
        kubernetes.apply(
            SHOP,
            &json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}),
        )?;
        let login = ["--server", URL, "--token=file:///nats-token/token", "--timeout=60s"];
        let mut pod = pod(name, &[&["request", "price.tea", "how much"], &login[..]].concat());
        pod["spec"]["serviceAccountName"] = json!(name);
        pod["spec"]["volumes"] = json!([{"name": "token", "projected": {"sources": [token]}}]);
        pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "token", "mountPath": "/nats-token"}]);
        kubernetes.apply(SHOP, &pod)?;
    }
    for (name, expected, text) in cases {
        let phase = wait::until("the pod ends", READY_LIMIT, || {
            let phase =
                kubernetes.json(&["get", "pod", name, "--namespace", SHOP])?["status"]["phase"].take();
            ensure!(phase == "Succeeded" || phase == "Failed", "{name} is {phase}");
            Ok(phase)
        })?;
        let log = kubernetes.kubectl(&["logs", name, "--namespace", SHOP])?;
        ensure!(phase == expected && log.contains(text), "{name} ended as {phase}: {log}");
    }
    Ok(())
}

/// A restricted pod that runs the nats CLI once.
fn pod(name: &str, arguments: &[&str]) -> Value {
    let container = json!({
        "name": "nats", "image": "natsio/nats-box:0.19.2", "imagePullPolicy": "IfNotPresent",
        "command": ["nats"], "args": arguments,
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container],
            "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        },
    })
}
