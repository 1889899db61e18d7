//! Files that remain when a server crashes while it deletes a replica.

use std::fs;
use std::path::PathBuf;

use serde_json::json;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::api::{myelin, publish};

#[tokio::test]
async fn a_stream_returns_to_its_half_deleted_copy_without_a_damage_report() {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    let config = |replicas: u8| json!({"name": "S", "storage": "file", "num_replicas": replicas});
    cluster.api(0, "STREAM.CREATE.S", &config(3)).await;
    publish(&cluster, 0, "S").await;
    // A leader has applied the message, and a clean stop writes it to the stream's files.
    cluster.move_leader("S", 2).await;
    cluster[2].stop().await;
    let list = |path: &PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let directory = list(&cluster.store_dir(2).join("jetstream/streams")).next().unwrap();
    let without_blocks = list(&directory).filter(|path| path.extension().is_none_or(|kind| kind != "blk"));
    let leftovers: Vec<_> = without_blocks.map(|path| (fs::read(&path).unwrap(), path)).collect();
    cluster[2].restart().await;
    cluster.await_healthy().await;

    cluster.move_leader("S", 0).await;
    cluster.api(0, "STREAM.UPDATE.S", &config(1)).await;
    recovers("n2 deletes its copy", async || (!directory.exists()).then_some(()).ok_or_else(String::new))
        .await;
    fs::create_dir(&directory).unwrap();
    for (bytes, path) in leftovers {
        fs::write(path, bytes).unwrap();
    }

    cluster.api(0, "STREAM.UPDATE.S", &config(3)).await;
    cluster[2].await_log("has an incomplete old copy").await;
    cluster.move_leader("S", 2).await;
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
    assert!(!cluster[2].log().contains("is damaged"), "{}", cluster[2].log());
}
