//! Gateways, leafnodes and MQTT: consent between clusters, link state, and a shared meta group.
//!
//! The stand-in kubelet has no DNS and drops TLS from links. The end-to-end tests cover it.

use ::crd::jetstream::Stream;
use ::crd::{NatsCluster, NatsUser};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret, Service};
use kube::ResourceExt;
use kube::api::DeleteParams;
use operator::objects::secrets::text;
use operator::x509;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::jetstream::{apply, until_gone, until_ready};
use crate::lifecycle::event_reasons;
use crate::support::objects::{spec, with};
use crate::support::world::{World, context_at, message};
use crate::support::{apiserver, until};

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
    assert!(
        x509::read(&certificate).unwrap().names.contains(&format!("east-gateway.{}.svc", east.namespace))
    );

    let moved = with(gateway_to(&east, "east"), json!({ "port": 7000 }));
    west.apply("west", with(spec(1), json!({ "gateway": moved }))).await.unwrap();
    let cluster = east.until_condition("east", LINKS, "False", "Incompatible").await;
    assert!(message(&cluster, LINKS).contains("gateway port 7000"));
    assert_eq!(restart_hash(&east, "east").await, hash);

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

#[tokio::test]
async fn links_keep_the_ca_of_a_peer_whose_certificate_is_missing_until_it_withdraws_consent() {
    let (near, far) = two_namespaces().await;
    near.secret("login", &[("username", "app"), ("password", "x")]).await;
    let allowed = json!({ "allowedNamespaces": { "names": [near.namespace] } });
    let peer = |listener: &Value, gateway: Value, tls: Value| {
        let links = json!({ "leafnodes": { "listener": with(listener.clone(), tls.clone()) }, "gateway": with(gateway, tls) });
        with(spec(1), links)
    };
    // Each call is a new generation, so the wait ends with a reconcile that saw the peer's current spec.
    let mut generation = 0;
    let mut configure = async |hub: &str| {
        generation += 1;
        let reference = json!({ "name": hub, "namespace": far.namespace });
        let remote = json!({ "name": "up", "account": "APP", "clusterRef": reference, "authSecretRef": { "name": "login" } });
        let links = json!({
            "leafnodes": { "remotes": [remote] }, "gateway": gateway_to(&far, "far"),
            "update": { "settle": format!("{generation}s") },
        });
        near.apply("near", with(spec(1), links)).await.unwrap();
        near.until_condition("near", "Reconciled", "True", "Success").await;
        let file = async |key| value(&near, "near-config", key).await;
        (file("leafnode-up.ca.crt").await, file("gateway-ca.crt").await.unwrap(), file("nats.conf").await)
    };
    far.apply("far", peer(&allowed, gateway_to(&near, "near"), json!({}))).await.unwrap();
    far.until_condition("far", "Reconciled", "True", "Success").await;
    let ca = value(&far, "far-ca", "tls.crt").await.unwrap();
    let linked = configure("far").await;
    assert!(linked.0.as_ref() == Some(&ca) && linked.1.contains(&ca));

    let absent = json!({ "tls": { "secret": { "name": "absent" } } });
    far.apply("far", peer(&allowed, gateway_to(&near, "near"), absent.clone())).await.unwrap();
    assert_eq!(configure("far").await, linked);

    far.apply("far", peer(&allowed, json!({}), absent.clone())).await.unwrap();
    let (hub_ca, gateway_cas, _) = configure("far").await;
    assert!(hub_ca.is_some() && !gateway_cas.contains(&ca), "only the gateway's consent was withdrawn");
    far.apply("other", peer(&allowed, json!({}), absent.clone())).await.unwrap();
    assert_eq!(configure("other").await.0, None, "one hub's CA must not be trusted for another");

    far.apply("far", peer(&allowed, json!({}), json!({}))).await.unwrap();
    until("the hub's CA", async || configure("far").await.0).await;
    far.apply("far", peer(&json!({}), json!({}), absent)).await.unwrap();
    assert_eq!(configure("far").await.0, None);
}

#[tokio::test]
async fn a_new_leaf_starts_only_once_its_system_remote_is_resolved() {
    let (world, _) = two_namespaces().await;
    world.secret("login", &[("username", "sys"), ("password", "x")]).await;
    let remote = json!({ "name": "sys", "account": "SYS", "clusterRef": { "name": "hub" }, "authSecretRef": { "name": "login" } });
    let leaf = with(spec(1), json!({ "jetstream": {}, "leafnodes": { "remotes": [remote] } }));
    world.apply("edge", leaf.clone()).await.unwrap();
    let waiting = world.until_condition("edge", "Reconciled", "False", "HubPending").await;
    assert!(message(&waiting, "Reconciled").contains("remote `sys`"));
    assert!(world.api::<StatefulSet>().get_opt("edge").await.unwrap().is_none());

    let independent = json!({ "additionalConfig": { "jetstream": { "extension_hint": "no_extend" } } });
    world.apply("alone", with(leaf, independent)).await.unwrap();
    world.until_condition("alone", "Reconciled", "True", "Success").await;

    world.apply("hub", with(spec(1), json!({ "leafnodes": { "listener": {} } }))).await.unwrap();
    world.until_condition("edge", "Reconciled", "True", "Success").await;
    assert!(value(&world, "edge-config", "nats.conf").await.unwrap().contains("hub-leafnodes"));

    // A cluster that has volumes is not new, even without its StatefulSet.
    until("the volume", async || world.api::<PersistentVolumeClaim>().get_opt("js-edge-0").await.unwrap())
        .await;
    world.api::<Secret>().delete("login", &DeleteParams::default()).await.unwrap();
    world.until_condition("edge", LINKS, "False", "SecretMissing").await;
    let sets = world.api::<StatefulSet>();
    let old = sets.get("edge").await.unwrap().uid();
    sets.delete("edge", &DeleteParams::default()).await.unwrap();
    until("a new StatefulSet", async || sets.get_opt("edge").await.unwrap().filter(|set| set.uid() != old))
        .await;
}

fn server_ids(cluster: &NatsCluster) -> Vec<String> {
    cluster.status.iter().flat_map(|status| &status.servers).map(|it| it.server_id.clone().unwrap()).collect()
}

#[tokio::test]
async fn a_leafnode_remote_is_reloaded_and_a_lost_hub_does_not_block_a_rollout() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world
        .apply("hub", with(spec(1), json!({ "leafnodes": { "listener": { "noTls": true } } })))
        .await
        .unwrap();
    world.apply("edge", with(spec(1), json!({ "leafnodes": {} }))).await.unwrap();
    apply::<::crd::NatsAccount>(&world, "shop", json!({ "clusterRef": { "name": "hub" } })).await.unwrap();
    let user = json!({ "accountRef": { "name": "shop" }, "connectionTypes": ["Leafnode"] });
    apply::<NatsUser>(&world, "edge", user).await.unwrap();
    let before = server_ids(&world.until_ready("edge").await);

    // A server reports a remote by its configured address, which the stand-in kubelet would rewrite for a clusterRef.
    world.until_ready("hub").await;
    let url = format!("nats-leaf://{}", world.pods().await[1].status.clone().unwrap().pod_ip.unwrap());
    let remote =
        json!({ "name": "up", "account": "APP", "urls": [url], "authSecretRef": { "name": "edge-nats" } });
    let leaf = with(spec(1), json!({ "leafnodes": { "remotes": [remote] } }));
    world.apply("edge", leaf.clone()).await.unwrap();
    let cluster = world.until_condition("edge", LINKS, "True", "Connected").await;
    assert_eq!(server_ids(&cluster), before);
    assert_eq!(cluster.status.unwrap().links[0].connected_servers, 1);

    let asleep = json!({ "leafnodes": { "listener": { "noTls": true } }, "hibernate": true });
    world.apply("hub", with(spec(1), asleep)).await.unwrap();
    world.until_condition("edge", LINKS, "False", "Disconnected").await;
    world.apply("edge", with(leaf, json!({ "podTemplate": { "labels": { "new": "yes" } } }))).await.unwrap();
    assert_ne!(server_ids(&world.until_ready("edge").await), before);
    let reasons = event_reasons(&world, "edge").await;
    assert!(["LinkUp", "LinkDown"].iter().all(|it| reasons.contains(&(*it).to_owned())), "{reasons:?}");
}

#[tokio::test]
async fn an_mqtt_client_logs_in_as_a_user_of_the_cluster() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    world.apply("demo", with(spec(1), json!({ "jetstream": {}, "mqtt": {} }))).await.unwrap();
    let endpoints = world.until_ready("demo").await.status.unwrap().endpoints.unwrap();
    assert_eq!(endpoints.mqtt.unwrap(), format!("mqtt://demo-mqtt.{}.svc:1883", world.namespace));
    let ip = world.pods().await[0].status.clone().unwrap().pod_ip.unwrap();
    for (password, code) in [(b'x', 0), (b'y', 5)] {
        let mut socket = TcpStream::connect((ip.as_str(), 1883)).await.unwrap();
        let connect =
            [b"\x10\x15\0\x04MQTT\x04\xc2\0\0\0\x01c\0\x03app\0\x01".as_slice(), &[password]].concat();
        socket.write_all(&connect).await.unwrap();
        let mut connack = [0; 4];
        socket.read_exact(&mut connack).await.unwrap();
        assert_eq!(connack, [0x20, 2, 0, code]);
    }
}

async fn until_members(world: &World, cluster: &str, expected: &[&str]) {
    until(&format!("{cluster} to see the members {expected:?}"), async || {
        (world.cluster(cluster).await.status?.meta_group?.members == expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_deleted_cluster_puts_the_shared_meta_group_at_risk() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    for (name, replicas, other) in [("east", 2, "west"), ("west", 1, "east")] {
        let member = with(spec(replicas), json!({ "jetstream": {}, "gateway": gateway_to(&world, other) }));
        world.apply(name, member).await.unwrap();
    }
    world.until_ready("east").await;
    until_members(&world, "east", &["east-0", "east-1", "west-0"]).await;
    world.until_condition("east", "JetStreamHealthy", "True", "AllCurrent").await;
    world.api::<NatsCluster>().delete("west", &DeleteParams::default()).await.unwrap();
    until("the risk to show on a cluster that is otherwise ready", async || {
        let status = world.until_ready("east").await.status?;
        (status.phase == "QuorumAtRisk").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_clusters_that_share_a_meta_group_scale_and_roll_only_their_own_servers() {
    let world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let member = |replicas, other| {
        with(spec(replicas), json!({ "jetstream": {}, "gateway": gateway_to(&world, other) }))
    };
    world.apply("east", member(1, "west")).await.unwrap();
    world.apply("west", member(2, "east")).await.unwrap();
    let stream = json!({
        "clusterRef": { "name": "east" }, "name": "orders", "storage": "file", "placement": { "cluster": "west" },
    });
    apply::<Stream>(&world, "orders", stream).await.unwrap();
    until_ready::<Stream>(&world, "orders").await;
    for name in ["east", "west"] {
        until_members(&world, name, &["east-0", "west-0", "west-1"]).await;
        world.until_condition(name, LINKS, "True", "Connected").await;
    }
    let east = server_ids(&world.until_ready("east").await);

    world.apply("west", member(1, "east")).await.unwrap();
    let west = world.until_ready("west").await;
    assert_eq!(
        (west.status.as_ref().unwrap().replicas, west.status.unwrap().jetstream.unwrap().streams),
        (1, 1)
    );
    until_members(&world, "east", &["east-0", "west-0"]).await;
    assert_eq!(server_ids(&world.until_ready("east").await), east);

    world.api::<NatsCluster>().delete("west", &DeleteParams::default()).await.unwrap();
    world.until_condition("east", "JetStreamHealthy", "False", "MetaLeaderMissing").await;
    world
        .apply("east", with(member(1, "west"), json!({ "podTemplate": { "labels": { "new": "yes" } } })))
        .await
        .unwrap();
    until("the rollout", async || {
        let status = world.cluster("east").await.status?;
        status.servers.first()?.server_id.clone().filter(|id| *id != east[0])
    })
    .await;
    let members = world.cluster("east").await.status.unwrap().meta_group.unwrap().members;
    assert_eq!(members, ["east-0", "west-0"]);
}
