//! Two of three servers return with empty stores, in a cluster that has no system user.

use std::fs;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};

use crate::target;

/// Replaces the stores of `n1` and `n2`. `n0` restarts too, so it is no witness of their end.
async fn after_unwitnessed_loss(config: &str) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::start_with(&target(), 3, |_| format!("{CONFIG}{config}")).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    JetStream::connect(&cluster[0]).await.publish("S", "kept").await;
    cluster.kill_all().await;
    for at in [1, 2] {
        fs::remove_dir_all(cluster.store_dir(at)).unwrap();
    }
    for at in 0..3 {
        cluster[at].restart().await;
    }
    cluster
}

async fn assert_served(cluster: &JetStreamCluster) {
    cluster.await_healthy().await;
    let info =
        recovers("S has a leader", async || cluster.try_api(1, "STREAM.INFO.S", &Value::Null).await).await;
    assert_eq!(info["state"]["messages"], 1);
}

#[tokio::test]
async fn nobody_waits_for_ephemeral_stores() {
    let config = |value| format!("server_metadata {{ \"myelin.dev/ephemeral-storage\": {value:?} }}");
    let mut cluster = after_unwitnessed_loss(&config("true")).await;
    assert_served(&cluster).await;
    let misspelled = cluster.config(0, &format!("{CONFIG}{}", config("yes")));
    let error = cluster[0].reload(&misspelled).await.unwrap_err();
    assert!(error.contains("invalid myelin.dev/ephemeral-storage: \"yes\""), "{error}");
}
