//! Routed servers whose JetStream domains differ.

use std::fs;

use serde_json::{Value, json};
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
async fn an_empty_server_in_the_new_domain_joins_the_cluster_that_its_cluster_id_names() {
    let mut cluster = with_stream().await;
    publish(&cluster, 0, 1).await;
    let id = meta(&cluster, 0).await["cluster_id"].take();
    let pinned = format!("domain: hub, cluster_id: {id}");
    restart(&mut cluster, 0, &pinned, true).await;
    cluster.await_healthy().await;
    cluster.await_replicas(0, "S").await;

    // This server gets the id only after its routes have opened.
    restart(&mut cluster, 1, "domain: hub", true).await;
    cluster[1].await_json("/routez", "the routes are open", |routez| routez["num_routes"] == 8).await;
    let config = cluster.config(1, &config(&pinned));
    cluster[1].reload(&config).await.unwrap();
    cluster.await_healthy().await;
    cluster.await_replicas(1, "S").await;
    cluster[0].stop().await;
    publish(&cluster, 2, 2).await;
}

#[tokio::test]
async fn separate_clusters_in_other_domains_stay_separate() {
    let mut cluster = JetStreamCluster::plan(2).await;
    for at in 0..2 {
        cluster.add(&Target::myelin(), &config(&format!("domain: d{at}"))).await;
    }
    for at in 0..2 {
        assert_eq!(cluster.meta_leader(at).await, at);
        cluster.api(at, &format!("STREAM.CREATE.S{at}"), &json!({"name": format!("S{at}")})).await;
    }
    // The routes now open between servers that have cluster ids.
    restart(&mut cluster, 0, "domain: d0", false).await;
    cluster[0].await_json("/routez", "the routes are open", |routez| routez["num_routes"] == 4).await;
    assert_ne!(meta(&cluster, 0).await["cluster_id"], meta(&cluster, 1).await["cluster_id"]);
    for at in 0..2 {
        recovers("the server reports no conflict", async || {
            let health = cluster[at].get("/healthz?details=true").await;
            if health.json() == json!({"status": "ok"}) { Ok(()) } else { Err(health.body) }
        })
        .await;
        let names = Client::ready(&cluster[at]).await.ask(&format!("$JS.d{at}.API.STREAM.NAMES"), "").await;
        assert_eq!(names["streams"], json!([format!("S{at}")]));
    }
}
