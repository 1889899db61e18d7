//! Files that remain when a server crashes while it deletes a replica.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::api::{myelin, publish};

/// Returns a stream to a server that has an old copy of it. `change` gives each file's content, or `None` to omit it.
async fn return_to_old_copy(change: fn(&Path, Vec<u8>) -> Option<Vec<u8>>) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    let config = |replicas: u8| json!({"name": "S", "storage": "file", "num_replicas": replicas});
    cluster.api(0, "STREAM.CREATE.S", &config(3)).await;
    publish(&cluster, 0, "S").await;
    // A leader has applied the message, and a clean stop writes it to the stream's files.
    cluster.move_leader("S", 2).await;
    cluster[2].stop().await;
    let list = |path: &PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let directory = list(&cluster.store_dir(2).join("jetstream/streams")).next().unwrap();
    let changed = |path: PathBuf| Some((change(&path, fs::read(&path).unwrap())?, path));
    let leftovers: Vec<_> = list(&directory).filter_map(changed).collect();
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
    cluster
}

fn is_block(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "blk")
}

#[tokio::test]
async fn corruption_in_an_old_copy_is_reported() {
    let cluster = return_to_old_copy(|path, mut bytes| {
        if is_block(path) {
            *bytes.last_mut()? ^= 1;
        }
        Some(bytes)
    })
    .await;
    cluster[2].await_log("is damaged").await;
    cluster.move_leader("S", 2).await;
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
}

#[tokio::test]
async fn a_stream_returns_to_its_half_deleted_copy_without_a_damage_report() {
    let cluster = return_to_old_copy(|path, bytes| (!is_block(path)).then_some(bytes)).await;
    cluster[2].await_log("has an incomplete old copy").await;
    cluster.move_leader("S", 2).await;
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
    cluster[2].await_log("has removed the incomplete copy").await;
    assert!(!cluster[2].log().contains("damaged"), "{}", cluster[2].log());
}
