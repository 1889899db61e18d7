//! Who reaches a cluster's ports and inline accounts by default.

use std::sync::Arc;

use ::crd::NatsCluster;
use ::crd::jetstream::{Account, Stream};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{Patch, PatchParams};
use operator::context::Context;
use operator::metrics::Metrics;
use operator::settings::Settings;
use serde_json::{Value, json};

use super::resources::two_namespaces;
use super::{cluster, merge};
use crate::chart::rendered;
use crate::jetstream::{apply, delete, until_gone, until_ready, until_says};
use crate::support::objects::{spec, with};
use crate::support::world::{World, message, settings};
use crate::support::{apiserver, until};

async fn reconcile(world: &World, token: &str) {
    let annotations = json!({ ::crd::annotation::RECONCILE_AT: token });
    merge::<NatsCluster>(world, "demo", json!({ "metadata": { "annotations": annotations } })).await;
    until("the reconcile", async || {
        world.cluster("demo").await.status?.last_handled_reconcile_at.filter(|it| it == token)
    })
    .await;
}

/// The peers of each rule that covers a TCP port. `null` admits every address.
async fn admitted(world: &World, name: &str, number: i64) -> Vec<Value> {
    let policy = json!(world.api::<NetworkPolicy>().get("demo").await.unwrap());
    let covers = |port: &Value| {
        let range = port["port"].as_i64().zip(port["endPort"].as_i64());
        port["protocol"] == "TCP"
            && (port["port"] == name || range.is_some_and(|(first, last)| (first..=last).contains(&number)))
    };
    let rules = policy["spec"]["ingress"].as_array().unwrap().iter();
    rules
        .filter(|rule| rule["ports"].as_array().unwrap().iter().any(covers))
        .map(|rule| rule["from"].clone())
        .collect()
}

fn namespace(name: &str) -> Value {
    json!({ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": name } } })
}

#[tokio::test]
async fn only_the_monitoring_port_is_closed_and_a_pod_monitor_that_cannot_reach_it_is_reported() {
    for enabled in [false, true] {
        let objects =
            rendered("deployment", json!({ "monitoring": { "podMonitor": { "enabled": enabled } } }))
                .unwrap();
        assert_eq!(json!(objects).to_string().contains("--pod-monitor"), enabled);
    }
    let mut world = World::with_node().await;
    let settings = Settings { pod_monitor: true, ..settings(&world.namespace) };
    let mut operator = namespace(&settings.pod_namespace);
    operator["podSelector"] = json!({ "matchLabels": { "app.kubernetes.io/name": "myelin-operator" } });
    world.run_operator(Arc::new(Context::new(
        apiserver::operator().await,
        settings,
        Metrics::new().unwrap(),
        None,
    )));
    world.apply("demo", cluster(json!({}))).await.unwrap();
    assert!(
        world.until_ready("demo").await.status.unwrap().message.contains("set networkPolicy.monitoringFrom")
    );
    let own = namespace(&world.namespace);
    assert_eq!(admitted(&world, "monitor", 8222).await, [json!([own, operator])]);
    for (name, number) in [("client", 4222), ("cluster", 6222), ("sidecar", 8221), ("sidecar", 8223)] {
        assert_eq!(admitted(&world, name, number).await, [Value::Null], "{number}");
    }

    let policy = json!({ "networkPolicy": { "monitoringFrom": [namespace("monitoring")] } });
    world.apply("demo", cluster(policy)).await.unwrap();
    assert_eq!(world.until_ready("demo").await.status.unwrap().message, "");
    assert_eq!(admitted(&world, "monitor", 8222).await, [json!([own, operator, namespace("monitoring")])]);
}

#[tokio::test]
async fn the_default_network_policy_opens_nothing_that_another_has_closed() {
    let mut world = World::empty().await;
    world.start_operator().await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    for (name, selector, direction, stays) in [
        ("other-pods", json!({ "matchLabels": { "app": "web" } }), "Ingress", true),
        ("egress", json!({}), "Egress", true),
        ("deny-all", json!({}), "Ingress", false),
    ] {
        let policy = json!({ "podSelector": selector, "policyTypes": [direction] });
        apply::<NetworkPolicy>(&world, name, policy).await.unwrap();
        reconcile(&world, name).await;
        assert_eq!(world.api::<NetworkPolicy>().get_opt("demo").await.unwrap().is_some(), stays, "{name}");
    }
    for (token, changes) in [("asked for", json!({ "networkPolicy": {} })), ("alone", json!({}))] {
        world.apply("demo", cluster(changes)).await.unwrap();
        if token == "alone" {
            until_gone::<NetworkPolicy>(&world, "demo").await;
            delete::<NetworkPolicy>(&world, "deny-all").await;
        }
        reconcile(&world, token).await;
        world.api::<NetworkPolicy>().get("demo").await.unwrap();
    }
}

#[tokio::test]
async fn a_network_policy_that_has_the_name_of_the_default_one_stays_and_stops_no_reload() {
    let world = World::with_servers().await;
    let egress = json!({ "podSelector": { "matchLabels": { "app": "web" } }, "policyTypes": ["Egress"] });
    let own = apply::<NetworkPolicy>(&world, "demo", egress).await.unwrap();
    for limit in [8, 9] {
        world.apply("demo", cluster(json!({ "clients": { "maxConnections": limit } }))).await.unwrap();
        let status = world.until_condition("demo", "ConfigApplied", "True", "Applied").await.status.unwrap();
        assert!(status.message.contains("NetworkPolicy `demo` exists"), "{}", status.message);
    }
    assert_eq!(world.api::<NetworkPolicy>().get("demo").await.unwrap(), own);
    delete::<NetworkPolicy>(&world, "demo").await;
    world.until_ready("demo").await;
    assert_eq!(admitted(&world, "monitor", 8222).await.len(), 1);
}

async fn service_type(world: &World) -> Option<String> {
    world.api::<Service>().get_opt("demo").await.unwrap()?.spec?.type_
}

#[tokio::test]
async fn a_service_leaves_the_cluster_only_with_tls_or_a_confirmation() {
    let mut world = World::empty().await;
    world.start_operator().await;
    let balancer = json!({ "service": { "type": "LoadBalancer" } });
    let cases = [
        (balancer.clone(), "clients"),
        (json!({ "externalAccess": { "domain": "example.com" } }), "clients"),
        (json!({ "mqtt": { "service": { "type": "NodePort" } } }), "mqtt"),
    ];
    for (exposed, listener) in &cases {
        world.apply("demo", cluster(exposed.clone())).await.unwrap();
        let status = world.until_condition("demo", "Stalled", "True", "InvalidSpec").await.status.unwrap();
        assert!(status.message.contains(&format!("{listener}.noTls")), "{}", status.message);
        assert_eq!(service_type(&world).await, None);
        delete::<NatsCluster>(&world, "demo").await;
    }

    for (mut exposed, listener) in cases {
        world.apply("demo", cluster(json!({}))).await.unwrap();
        let refusal = world.apply("demo", cluster(exposed.clone())).await.unwrap_err().to_string();
        assert!(refusal.contains(&format!("{listener}.noTls")), "{refusal}");
        exposed[listener]["noTls"] = json!(true);
        world.apply("demo", cluster(exposed)).await.unwrap();
        world.until_condition("demo", "Reconciled", "True", "Success").await;
    }

    // The listener keeps its earlier settings while it has no certificate.
    world.apply("demo", cluster(json!({}))).await.unwrap();
    world.until_condition("demo", "Reconciled", "True", "Success").await;
    let tls = |source: Value| cluster(with(balancer.clone(), json!({ "clients": { "tls": source } })));
    world.apply("demo", tls(json!({ "secret": { "name": "missing" } }))).await.unwrap();
    world.until_condition("demo", "Reconciled", "False", "SecretMissing").await;
    assert_eq!(service_type(&world).await.unwrap(), "ClusterIP");
    world.apply("demo", tls(json!({ "builtin": {} }))).await.unwrap();
    world.until_condition("demo", "Reconciled", "True", "Success").await;
    assert_eq!(service_type(&world).await.unwrap(), "LoadBalancer");
}

#[tokio::test]
async fn a_cluster_that_was_exposed_before_keeps_running_and_can_be_edited() {
    let mut world = World::with_node().await;
    let exposed = |changes| cluster(with(json!({ "service": { "type": "LoadBalancer" } }), changes));
    world.apply("demo", exposed(json!({}))).await.unwrap();
    let configured = Patch::Merge(json!({ "status": { "config": { "hash": "earlier" } } }));
    world.api::<NatsCluster>().patch_status("demo", &PatchParams::default(), &configured).await.unwrap();
    world.start_operator().await;
    world.apply("demo", exposed(json!({ "clients": { "maxConnections": 9 } }))).await.unwrap();
    assert!(message(&world.until_ready("demo").await, "SettingsPlausible").contains("clients.noTls"));
    world.apply("demo", exposed(json!({ "clients": { "noTls": true } }))).await.unwrap();
    world.until_condition("demo", "SettingsPlausible", "True", "Plausible").await;
}

#[tokio::test]
async fn a_tenant_reaches_an_inline_account_only_through_an_account_beside_the_cluster() {
    let (home, tenant) = two_namespaces().await;
    home.secret("users", &[("app", "x")]).await;
    let grant = json!({ "allowedNamespaces": { "names": [tenant.namespace] } });
    home.apply("demo", with(with(spec(1), json!({ "jetstream": {} })), grant.clone())).await.unwrap();
    home.until_ready("demo").await;
    let there = json!({ "name": "demo", "namespace": home.namespace });
    apply::<Account>(&tenant, "own", json!({ "clusterRef": there })).await.unwrap();
    apply::<Account>(&home, "shared", with(grant, json!({ "clusterRef": there }))).await.unwrap();
    let stream = |name: &str, how: Value| with(json!({ "name": name, "storage": "file" }), how);
    for (name, how) in [
        ("implied", json!({ "clusterRef": there })),
        ("named", json!({ "clusterRef": with(there.clone(), json!({ "account": "APP" })) })),
        ("around", json!({ "account": "own" })),
    ] {
        apply::<Stream>(&tenant, name, stream(name, how)).await.unwrap();
        until_says::<Stream>(&tenant, name, ("Stalled", "True", "GrantMissing")).await;
    }
    let shared = json!({ "accountRef": { "name": "shared", "namespace": home.namespace } });
    apply::<Stream>(&tenant, "shared", stream("shared", shared)).await.unwrap();
    until_ready::<Stream>(&tenant, "shared").await;
}
