//! Clusters whose stores were written by earlier versions.
//!
//! Commit 6c9e81f wrote the three stores of `cluster-without-links.tar.gz`, and ended in `kill -9`. They hold the R3
//! stream `ORDERS` with three messages, of which the consumer `worker` has acked the first. That was before
//! super-clusters and staged streams existed. Commit c2b5ce5 wrote `cluster-protocol2.tar.gz` in the same way, before
//! the catalogue recorded the runs of stores and a ranking of voters.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::Builder;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};

use super::myelin;

fn gateway(name: &str, lines: &str) -> String {
    format!("gateway {{ name: {name}, listen: \"127.0.0.1:%GATEWAY_PORT%\"\n{lines} }}")
}

fn unpack(fixture: &str) -> tempfile::TempDir {
    let stores = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/jetstream/fixtures").join(fixture);
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(&stores).status().unwrap().success());
    stores
}

async fn assert_whole(cluster: &JetStreamCluster) {
    assert_eq!(cluster.api(0, "STREAM.INFO.ORDERS", &Value::Null).await["state"]["messages"], 3);
    let worker = cluster.api(0, "CONSUMER.INFO.ORDERS.worker", &Value::Null).await;
    assert_eq!((&worker["ack_floor"]["stream_seq"], &worker["num_pending"]), (&json!(1), &json!(2)));
}

#[tokio::test]
async fn the_stores_of_peer_protocol_2_open_whole() {
    let stores = unpack("cluster-protocol2.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1", "n2"] {
        let config = format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}", stores.path().join(name));
        cluster.add(&myelin(), &config).await;
    }
    cluster.await_healthy().await;
    assert_whole(&cluster).await;
    cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
}

#[tokio::test]
async fn the_stores_open_whole_and_new_features_wait_for_the_last_server() {
    let stores = unpack("cluster-without-links.tar.gz");
    let config = |name: &str| {
        format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}{}", stores.path().join(name), gateway("c1", ""))
    };
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1"] {
        cluster.add(&myelin(), &config(name)).await;
    }
    assert_whole(&cluster).await;

    // The catalogue still lists n2 with its old version.
    let staged = json!({"name": "COPY", "metadata": {"_myelin.staged": "2020-01-02T03:04:05Z"}});
    recovers("a staged stream is refused", async || {
        let error = cluster.try_api(0, "STREAM.CREATE.COPY", &staged).await.unwrap_err();
        if error.contains("upgrade every server before a migration") { Ok(()) } else { Err(error) }
    })
    .await;
    let remote = format!("gateways: [{{name: c1, url: \"nats://{}\"}}]", cluster[0].gateway_addr());
    let west = format!("server_name: w0\n{CONFIG}{ACCOUNTS}{}", gateway("west", &remote));
    let west = Builder::new(&myelin()).config(west).monitoring().start().await;
    west.await_log("does not support super-clusters; upgrade or remove it").await;

    cluster.add(&myelin(), &config("n2")).await;
    cluster.api(0, "STREAM.CREATE.COPY", &staged).await;
    west.await_json("/jsz", "w0 has joined", |jsz| jsz["meta_cluster"]["cluster_size"] == 4).await;
    cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
}
