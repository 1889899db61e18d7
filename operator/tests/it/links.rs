//! Gateways, leafnodes and MQTT: consent between clusters, link state, and a shared meta group.
//!
//! The stand-in kubelet has no DNS and drops TLS from links. The end-to-end tests cover it.

use k8s_openapi::api::core::v1::{Secret, Service};
use kube::ResourceExt;
use operator::cluster::tls;
use operator::objects::secrets::text;
use serde_json::{Value, json};

use crate::jetstream::until_gone;
use crate::support::apiserver;
use crate::support::objects::{spec, with};
use crate::support::world::{World, context_at, message};

const LINKS: &str = "LinksConnected";

/// Two namespaces without pods, and one operator that watches both.
async fn two_namespaces() -> (World, World) {
    let (mut one, two) = (World::empty().await, World::empty().await);
    let both = format!("{},{}", one.namespace, two.namespace);
    one.run_operator(context_at(apiserver::operator().await, &both));
    for world in [&one, &two] {
        world.secret("users", &[("app", "x")]).await;
    }
    (one, two)
}

async fn value(world: &World, secret: &str, key: &str) -> Option<String> {
    text(&world.api::<Secret>().get_opt(secret).await.unwrap()?, key)
}

async fn restart_hash(world: &World, cluster: &str) -> String {
    let config = world.api::<Secret>().get(&format!("{cluster}-config")).await.unwrap();
    config.annotations()[::crd::annotation::RESTART_HASH].clone()
}

fn gateway_to(world: &World, name: &str) -> Value {
    json!({ "remotes": [{ "name": name, "clusterRef": { "name": name, "namespace": world.namespace } }] })
}

#[tokio::test]
async fn gateways_exchange_cas_only_while_both_clusters_list_each_other() {
    let (east, west) = two_namespaces().await;
    east.apply("east", with(spec(1), json!({ "gateway": gateway_to(&west, "west") }))).await.unwrap();
    let missing = message(&east.until_condition("east", LINKS, "False", "GrantMissing").await, LINKS);
    let (own, hash) = (value(&east, "east-ca", "tls.crt").await.unwrap(), restart_hash(&east, "east").await);
    let trusted = async || value(&east, "east-config", "gateway-ca.crt").await.unwrap();

    west.apply("west", with(spec(1), json!({ "gateway": {} }))).await.unwrap();
    west.until_condition("west", "Reconciled", "True", "Success").await;
    east.apply("east", with(spec(2), json!({ "gateway": gateway_to(&west, "west") }))).await.unwrap();
    let refused = message(&east.until_condition("east", LINKS, "False", "GrantMissing").await, LINKS);
    assert_eq!(refused, missing, "the status must not reveal that the other cluster exists");
    assert_eq!(trusted().await, own);

    west.apply("west", with(spec(1), json!({ "gateway": gateway_to(&east, "east") }))).await.unwrap();
    east.until_condition("east", LINKS, "Unknown", "NoServers").await;
    assert_eq!(trusted().await, own.clone() + &value(&west, "west-ca", "tls.crt").await.unwrap());
    assert_eq!(restart_hash(&east, "east").await, hash);
    let certificate = value(&east, "east-gateway-tls", "tls.crt").await.unwrap();
    assert!(tls::read(&certificate).unwrap().names.contains(&format!("east-gateway.{}.svc", east.namespace)));

    let mut other = with(spec(1), json!({ "gateway": gateway_to(&east, "east") }));
    other["auth"]["systemAccount"] = json!("ADMIN");
    west.apply("west", other).await.unwrap();
    east.apply("east", with(spec(1), json!({ "gateway": gateway_to(&west, "west") }))).await.unwrap();
    let cluster = east.until_condition("east", LINKS, "False", "Incompatible").await;
    assert!(message(&cluster, LINKS).contains("auth.systemAccount"));
    assert_eq!(trusted().await, own);

    east.apply("east", spec(1)).await.unwrap();
    east.until_condition("east", LINKS, "True", "NoLinks").await;
    until_gone::<Service>(&east, "east-gateway").await;
}

#[tokio::test]
async fn a_leaf_gets_the_ca_of_a_hub_that_allows_its_namespace() {
    let (edge, core) = two_namespaces().await;
    let hub = |listener: Value| with(spec(1), json!({ "leafnodes": { "listener": listener } }));
    let leaf = |account: &str| {
        let reference = json!({ "name": "hub", "namespace": core.namespace });
        let remote = json!({ "name": "up", "account": account, "clusterRef": reference, "authSecretRef": { "name": "login" } });
        with(spec(1), json!({ "leafnodes": { "remotes": [remote] } }))
    };
    // The grant for accounts and streams does not cover leafnodes.
    core.apply("hub", with(hub(json!({})), json!({ "allowedNamespaces": { "from": "All" } }))).await.unwrap();
    core.until_condition("hub", "Reconciled", "True", "Success").await;
    edge.apply("edge", leaf("APP")).await.unwrap();
    edge.until_condition("edge", LINKS, "False", "GrantMissing").await;
    edge.until_condition("edge", "Reconciled", "True", "Success").await;
    let hash = restart_hash(&edge, "edge").await;
    assert_eq!(value(&edge, "edge-config", "leafnode-up.ca.crt").await, None);

    core.apply("hub", hub(json!({ "port": 7000, "allowedNamespaces": { "names": [edge.namespace] } })))
        .await
        .unwrap();
    edge.until_condition("edge", LINKS, "False", "SecretMissing").await;
    edge.secret("login", &[("username", "app"), ("password", "p@ss\n")]).await;
    edge.until_condition("edge", LINKS, "Unknown", "NoServers").await;
    let ca = value(&core, "hub-ca", "tls.crt").await.unwrap();
    assert_eq!(value(&edge, "edge-config", "leafnode-up.ca.crt").await, Some(ca));
    let config = value(&edge, "edge-config", "nats.conf").await.unwrap();
    assert!(
        config.contains(&format!("\"tls://app:p%40ss@hub-leafnodes.{}.svc:7000\"", core.namespace)),
        "{config}"
    );

    edge.apply("edge", leaf("OTHER")).await.unwrap();
    edge.until_condition("edge", LINKS, "False", "AccountMissing").await;
    core.apply("hub", hub(json!({}))).await.unwrap();
    edge.apply("edge", leaf("APP")).await.unwrap();
    edge.until_condition("edge", LINKS, "False", "GrantMissing").await;
    assert_eq!(value(&edge, "edge-config", "leafnode-up.ca.crt").await, None);
    assert_eq!(restart_hash(&edge, "edge").await, hash);
}
