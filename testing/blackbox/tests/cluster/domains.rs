//! Routed servers whose JetStream domains differ.

use std::fs;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};
use testkit::{Client, Target};

/// Restarts a server with these lines in its `jetstream` block.
async fn restart(cluster: &mut JetStreamCluster, at: usize, lines: &str, is_wiped: bool) {
    cluster[at].stop().await;
    if is_wiped {
        fs::remove_dir_all(cluster.store_dir(at)).unwrap();
    }
    let config = cluster.config(at, &config(lines));
    cluster[at].write_config(&config);
    cluster[at].restart().await;
}

fn config(lines: &str) -> String {
    format!("jetstream {{ store_dir: \"%DIR%/js\"\n{lines} }}\n{ACCOUNTS}")
}

async fn meta(cluster: &JetStreamCluster, at: usize) -> Value {
    cluster[at].get_json("/jsz").await["meta_cluster"].take()
}

async fn with_stream() -> JetStreamCluster {
    let cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.await_replicas(0, "S").await;
    cluster
}

/// Publishes the message with this sequence.
async fn publish(cluster: &JetStreamCluster, via: usize, sequence: usize) {
    recovers("the message is stored", async || {
        let mut wire = testkit::Wire::login(cluster[via].client_addr(), None).await.unwrap();
        let headers = testkit::jetstream::headers(&[("Nats-Msg-Id", &sequence.to_string())]);
        let ack = wire.request("S", &headers, "").await.map_err(|error| error.to_string())?;
        if ack["seq"] == sequence { Ok(()) } else { Err(ack.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_rollout_adds_a_domain_while_every_server_stays_healthy() {
    let mut cluster = with_stream().await;
    for at in 0..3 {
        restart(&mut cluster, at, "domain: hub", false).await;
        cluster.await_healthy().await;
        cluster.move_leader("S", at).await;
        publish(&cluster, (at + 1) % 3, at + 1).await;
        let info = Client::ready(&cluster[at]).await.ask("$JS.hub.API.STREAM.INFO.S", "").await;
        assert_eq!(info["state"]["messages"], at + 1, "{info}");
    }
}

#[tokio::test]
async fn an_empty_server_joins_through_its_cluster_id_or_a_member_in_its_domain() {
    let mut cluster = with_stream().await;
    publish(&cluster, 0, 1).await;
    let id = meta(&cluster, 0).await["cluster_id"].take();
    for (at, lines) in [(0, format!("domain: hub, cluster_id: {id}")), (1, "domain: hub".to_owned())] {
        restart(&mut cluster, at, &lines, true).await;
        cluster.await_healthy().await;
        assert_eq!(meta(&cluster, at).await["cluster_id"], id);
        cluster.await_replicas(at, "S").await;
    }
    // The majority is now the server that has joined last and the one without a domain.
    cluster[0].stop().await;
    publish(&cluster, 2, 2).await;
}

#[tokio::test]
async fn separate_clusters_in_other_domains_stay_separate() {
    let mut cluster =
        JetStreamCluster::start_with(&Target::myelin(), 2, |at| config(&format!("domain: d{at}"))).await;
    for at in 0..2 {
        let mut client = JetStream::connect(&cluster[at]).await;
        let created = client.api(&format!("STREAM.CREATE.S{at}"), &json!({"name": format!("S{at}")})).await;
        assert!(created["error"].is_null(), "{created}");
    }
    // The routes now open between servers that have cluster ids.
    restart(&mut cluster, 0, "domain: d0", false).await;
    cluster[0].await_json("/routez", "the routes are open", |routez| routez["num_routes"] == 4).await;
    cluster.await_healthy().await;
    assert_ne!(meta(&cluster, 0).await["cluster_id"], meta(&cluster, 1).await["cluster_id"]);
    for at in 0..2 {
        let names = cluster.api(at, "STREAM.NAMES", &Value::Null).await;
        assert_eq!(names["streams"], json!([format!("S{at}")]));
        assert_eq!(cluster[at].get_json("/healthz?details=true").await, json!({"status": "ok"}));
    }
}
