//! JetStream in accounts that come and go.

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, is_status};
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::jwt::Key;
use testkit::{Server, before_expiry, eventually};

use super::url::AccountServer;
use super::{EXPIRED, FULL, Issuer, connect, requester};
use crate::{monitored, target};

const NOT_ENABLED: u64 = 10039;

fn unlimited() -> Value {
    json!({"limits": {"disk_storage": -1, "mem_storage": -1}})
}

async fn start(issuer: &Issuer) -> Server {
    monitored(&format!("{CONFIG}{}", issuer.config(FULL, &[]))).await
}

async fn messages(server: &Server, key: &Key) -> Value {
    requester(server, key).await.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"].take()
}

async fn create_error(client: &mut JetStream, config: Value) -> Value {
    let subject = format!("STREAM.CREATE.{}", config["name"].as_str().unwrap());
    client.api(&subject, &config).await["error"]["err_code"].take()
}

#[tokio::test]
async fn limits_come_from_the_claims() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = start(&issuer).await;
    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    let mut client = requester(&server, &key).await;
    assert_eq!(client.api("INFO", &Value::Null).await["error"]["err_code"], NOT_ENABLED);
    let limits = json!({"disk_storage": 4096, "streams": 1, "consumer": 2, "max_bytes_required": true});
    issuer.push(&server, &issuer.account(&key, json!({"limits": limits}))).await;
    let expected = json!({
        "max_memory": 0, "max_storage": 4096, "max_streams": 1, "max_consumers": 2, "max_ack_pending": -1,
        "memory_max_stream_bytes": -1, "storage_max_stream_bytes": -1, "max_bytes_required": true,
    });
    assert_eq!(client.ok("INFO", Value::Null).await["limits"], expected);
    assert_eq!(create_error(&mut client, json!({"name": "A"})).await, 10113);
    assert_eq!(
        create_error(&mut client, json!({"name": "A", "max_bytes": 1, "storage": "memory"})).await,
        10028
    );
    client.stream(json!({"name": "A", "max_bytes": 1024})).await;
    assert_eq!(create_error(&mut client, json!({"name": "B", "max_bytes": 1024})).await, 10027);
}

#[tokio::test]
async fn accounts_of_one_name_are_told_apart_by_their_keys() {
    let (issuer, keys) = (Issuer::new(), [Key::account(), Key::account()]);
    let server = start(&issuer).await;
    for key in &keys {
        issuer.push(&server, &issuer.account_with(key, json!({"name": "APP", "nats": unlimited()}))).await;
        requester(&server, key).await.stream(json!({"name": "S"})).await;
    }
    let jsz = server.get_json("/jsz?accounts=1").await;
    for key in keys.iter().map(Key::public) {
        let own = jsz["account_details"].as_array().unwrap().iter().find(|account| account["id"] == key);
        assert_eq!(own.unwrap()["name"], "APP");
        if target().is_myelin() {
            let labels = format!(r#"account="{key}",account_name="APP",account_id="{key}",stream_name="S""#);
            let metrics = server.get("/metrics").await.body;
            let is_own =
                |line: &&str| line.starts_with("jetstream_stream_total_bytes{") && line.contains(&labels);
            assert_eq!(metrics.lines().filter(is_own).count(), 1, "{metrics}");
        }
    }
}

#[tokio::test]
async fn streams_outlive_updates_expiry_and_deletion() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = start(&issuer).await;
    let enable = async || issuer.push(&server, &issuer.account(&key, unlimited())).await;
    enable().await;
    let mut client = requester(&server, &key).await;
    client.stream(json!({"name": "S"})).await;
    client.publish("S", "one").await;
    enable().await;
    server.reload_as_is().await.unwrap();
    assert_eq!(client.publish("S", "two").await, 2);

    issuer.push(&server, &issuer.account(&key, json!({}))).await;
    assert_eq!(client.api("STREAM.INFO.S", &Value::Null).await["error"]["err_code"], NOT_ENABLED);
    enable().await;
    assert_eq!(messages(&server, &key).await, 2);

    let mut client = connect(&server, &key).await;
    before_expiry(async |exp| {
        issuer.push(&server, &issuer.account_with(&key, json!({"exp": exp, "nats": unlimited()}))).await;
    })
    .await;
    client.expect_fatal(EXPIRED).await;
    enable().await;
    assert_eq!(messages(&server, &key).await, 2);

    issuer.delete(&server, &key).await;
    enable().await;
    assert_eq!(messages(&server, &key).await, 2);
    assert_eq!(requester(&server, &key).await.publish("S", "three").await, 3);
}

#[tokio::test]
async fn a_restart_loads_the_owners_of_streams_without_a_login() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let mut server = start(&issuer).await;
    issuer.push(&server, &issuer.account(&key, unlimited())).await;
    let mut client = requester(&server, &key).await;
    client.stream(json!({"name": "S"})).await;
    client.publish("S", "one").await;
    server.stop().await;
    server.restart().await;
    let jsz = server.get_json("/jsz?accounts=true").await;
    assert_eq!((&jsz["messages"], &jsz["account_details"][0]["id"]), (&json!(1), &json!(key.public())));
}

#[tokio::test]
async fn streams_wait_for_an_account_server_that_is_down_at_the_start() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let accounts = AccountServer::start(&issuer, None).await;
    let token = issuer.account(&key, unlimited());
    accounts.set(&key, Some(token.clone()));
    let mut server = monitored(&format!("{CONFIG}{}", accounts.config(&issuer))).await;
    let mut client = requester(&server, &key).await;
    client.stream(json!({"name": "S"})).await;
    client.publish("S", "one").await;
    server.stop().await;
    accounts.set(&key, Some(String::new()));
    server.restart().await;
    accounts.set(&key, Some(token));
    if target().is_myelin() {
        server.await_json("/jsz", "the stream is back without a login", |jsz| jsz["messages"] == 1).await;
    }
    assert_eq!(messages(&server, &key).await, 1);
}

#[tokio::test]
async fn tiers_limit_and_report_streams_by_their_replicas() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let tiers =
        json!({"R1": {"disk_storage": 3000, "streams": 3}, "R3": {"disk_storage": 1 << 20, "streams": 1}});
    let token = issuer.account(&key, json!({"limits": {"tiered_limits": tiers}}));
    let config = |at| format!("{CONFIG}server_tags: [n{at}]\n{}", issuer.config("MEMORY", &[&token]));
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    // Only this server has loaded the account when the first request arrives.
    let mut client = requester(&cluster[0], &key).await;
    client.stream(json!({"name": "R", "num_replicas": 3, "max_bytes": 5000})).await;
    client.consumer("R", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    assert_eq!(create_error(&mut client, json!({"name": "X", "num_replicas": 3})).await, 10027);
    assert_eq!(create_error(&mut client, json!({"name": "X", "num_replicas": 2})).await, 10120);
    for (name, tag) in [("A", "n1"), ("B", "n2")] {
        client.stream(json!({"name": name, "placement": {"tags": [tag]}})).await;
    }
    client.publish("A", &"x".repeat(2000)).await;
    for via in 0..3 {
        let mut client = requester(&cluster[via], &key).await;
        let has_usage = |info: &Value| {
            info["tiers"]["R1"]["storage"].as_u64() > Some(2000) && info["tiers"]["R3"]["consumers"] == 1
        };
        let info = client.until("INFO", "the usage of all servers", has_usage).await;
        let (r1, r3) = (&info["tiers"]["R1"], &info["tiers"]["R3"]);
        assert_eq!((&r1["streams"], &r1["limits"]["max_storage"]), (&json!(2), &json!(3000)), "{info}");
        assert_eq!((&r3["streams"], &r3["reserved_storage"]), (&json!(1), &json!(5000)), "{info}");
        assert_eq!((&info["streams"], &r3["storage"]), (&json!(3), &json!(0)), "{info}");
    }
    // The stream on another server has used up the tier. Each attempt is purged, so B alone stays below it.
    eventually("the tier's storage is exhausted", async || {
        let answer = client.publish_with("B", &[], &"x".repeat(2000)).await;
        client.ok("STREAM.PURGE.B", Value::Null).await;
        (answer["error"]["err_code"] == 10002).then_some(())
    })
    .await;
    client.publish("R", &"x".repeat(2000)).await;
}

#[tokio::test]
async fn a_tier_limits_one_replica_and_must_admit_a_stream_that_scales_up() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let tiers = json!({"R1": {"disk_storage": -1}, "R2": {"mem_storage": -1}, "R3": {"disk_storage": 10_000, "streams": 1}});
    let token = issuer.account(&key, json!({"limits": {"tiered_limits": tiers}}));
    let config = |_| format!("{CONFIG}{}", issuer.config("MEMORY", &[&token]));
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    let mut client = requester(&cluster[0], &key).await;
    client.stream(json!({"name": "R", "num_replicas": 3})).await;
    for _ in 0..9 {
        client.publish("R", &"x".repeat(1000)).await;
    }
    assert_eq!(client.publish_with("R", &[], &"x".repeat(9000)).await["error"]["err_code"], 10002);
    client.stream(json!({"name": "S"})).await;
    for (replicas, code) in [(2, 10047), (3, 10027)] {
        let answer = client.api("STREAM.UPDATE.S", &json!({"name": "S", "num_replicas": replicas})).await;
        assert_eq!(answer["error"]["err_code"], code, "{answer}");
    }
    assert_eq!(client.publish("S", "x").await, 1);
}

#[tokio::test]
async fn a_publish_names_the_missing_tier() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let server = start(&issuer).await;
    let with_tier =
        |name: &str| issuer.account(&key, json!({"limits": {"tiered_limits": {name: {"disk_storage": -1}}}}));
    issuer.push(&server, &with_tier("R1")).await;
    let mut client = requester(&server, &key).await;
    client.stream(json!({"name": "S"})).await;
    issuer.push(&server, &with_tier("R3")).await;
    assert_eq!(client.publish_with("S", &[], "x").await["error"]["err_code"], 10120);
}

#[tokio::test]
async fn a_cluster_recovers_the_streams_of_resolved_accounts() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let accounts = AccountServer::start(&issuer, None).await;
    accounts.set(&key, Some(issuer.account(&key, unlimited())));
    let config = |_| format!("{CONFIG}{}", accounts.config(&issuer));
    let mut cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    let mut client = requester(&cluster[1], &key).await;
    client.stream(json!({"name": "S", "num_replicas": 3})).await;
    client.publish("S", "one").await;
    for at in 0..3 {
        cluster[at].stop().await;
    }
    for at in 0..3 {
        cluster[at].restart().await;
    }
    cluster.await_healthy().await;
    for server in cluster.servers() {
        recovers("the replica is open without a login", async || {
            let jsz = server.get_json("/jsz").await;
            if jsz["messages"] == 1 { Ok(()) } else { Err(jsz.to_string()) }
        })
        .await;
    }
}

#[tokio::test]
async fn a_server_that_cannot_load_an_account_does_not_keep_leading_its_streams() {
    if !target().is_myelin() {
        return;
    }
    let (issuer, key) = (Issuer::new(), Key::account());
    let token = issuer.account(&key, unlimited());
    let config = |accounts: &[&str]| format!("{CONFIG}{}", issuer.config("MEMORY", accounts));
    let mut cluster = JetStreamCluster::start_with(&target(), 3, |_| config(&[&token])).await;
    let mut client = requester(&cluster[0], &key).await;
    client.stream(json!({"name": "S", "num_replicas": 3})).await;
    client.publish("S", "one").await;
    let leader = client.ok("STREAM.INFO.S", Value::Null).await["cluster"]["leader"].take();
    let at = (0..3).find(|at| leader == format!("n{at}")).unwrap();
    let without = cluster.config(at, &config(&[]));
    cluster[at].reload(&without).await.unwrap();

    let other = &cluster[(at + 1) % 3];
    recovers("another server leads", async || {
        let jsz = other.get_json("/jsz?streams=true").await;
        let now = &jsz["account_details"][0]["stream_detail"][0]["cluster"]["leader"];
        if now.is_string() && *now != leader { Ok(()) } else { Err(jsz.to_string()) }
    })
    .await;
    assert_eq!(messages(other, &key).await, 1);
}

#[tokio::test]
async fn a_server_without_jetstream_reaches_a_peer_that_has_not_loaded_the_account() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let config = issuer.config("MEMORY", &[&issuer.account(&key, unlimited())]);
    let cluster = JetStreamCluster::start_with(&target(), 2, |_| format!("{CONFIG}{config}")).await;
    let routes = [0, 1].map(|at| format!("\"nats-route://{}\"", cluster[at].cluster_addr())).join(", ");
    let block = format!("cluster {{ name: c1, listen: \"127.0.0.1:-1\", routes: [{routes}] }}");
    let edge = monitored(&format!("{config}{block}")).await;
    edge.await_json("/routez", "routes to both", |routez| routez["num_routes"] == 8).await;
    // The client has no subscription from which peers could learn of the account.
    connect(&edge, &key).await;
    let path = format!("/accountz?acc={}", key.public());
    if target().is_myelin() {
        eventually("a peer loads the account", async || {
            (cluster[0].get(&path).await.status == 200).then_some(())
        })
        .await;
    }
    let mut client = requester(&edge, &key).await;
    // A login waits for the peers' interest for only a second.
    eventually("a peer serves the API", async || {
        let answer = client.request("$JS.API.STREAM.NAMES", "", "").await;
        (!is_status(&answer)).then_some(())
    })
    .await;
    client.stream(json!({"name": "S"})).await;
}

#[tokio::test]
async fn a_tier_limits_the_consumers_with_its_replicas() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let tier = |consumers: u8| json!({"disk_storage": 1 << 20, "consumer": consumers});
    let token = issuer.account(&key, json!({"limits": {"tiered_limits": {"R1": tier(1), "R3": tier(2)}}}));
    let config = |_| format!("{CONFIG}{}", issuer.config("MEMORY", &[&token]));
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    let mut client = requester(&cluster[0], &key).await;
    client.stream(json!({"name": "S", "num_replicas": 3})).await;
    let mut errors = Vec::new();
    for (name, replicas) in [("a", 3), ("b", 1), ("c", 3), ("d", 1), ("e", 3)] {
        let body = json!({"stream_name": "S", "config": {"durable_name": name, "num_replicas": replicas}});
        errors.push(
            client.api(&format!("CONSUMER.CREATE.S.{name}"), &body).await["error"]["err_code"].as_u64(),
        );
    }
    assert_eq!(errors, [None, None, None, Some(10026), Some(10026)]);
}

#[tokio::test]
async fn a_consumer_counts_in_the_tier_of_its_own_replicas() {
    let (issuer, key) = (Issuer::new(), Key::account());
    let tiers = json!({"R1": {"disk_storage": -1, "consumer": 2}, "R2": {"disk_storage": -1, "consumer": 1}});
    let token = issuer.account(&key, json!({"limits": {"tiered_limits": tiers}}));
    let config = |_| format!("{CONFIG}{}", issuer.config("MEMORY", &[&token]));
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    let mut client = requester(&cluster[0], &key).await;
    client.stream(json!({"name": "S", "num_replicas": 2})).await;
    for (name, replicas) in [("A", 0), ("B", 1), ("C", 1)] {
        client.consumer("S", json!({"durable_name": name, "num_replicas": replicas})).await;
    }
    // One of the servers has no replica, and learns the numbers from the stream's leader.
    for at in 0..3 {
        let in_tiers =
            |info: &Value| info["tiers"]["R1"]["consumers"] == 2 && info["tiers"]["R2"]["consumers"] == 1;
        let stepdown = json!({"placement": {"preferred": format!("n{at}")}});
        let mut system = requester(&cluster[at], &issuer.operator.system).await;
        recovers("the server answers for the account", async || {
            if cluster.meta_leader(at).await == at {
                return Ok(());
            }
            Err(system.api("META.LEADER.STEPDOWN", &stepdown).await.to_string())
        })
        .await;
        requester(&cluster[at], &key).await.until("INFO", "the consumers of both tiers", in_tiers).await;
    }
}
