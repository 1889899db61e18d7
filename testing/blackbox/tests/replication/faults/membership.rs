//! Changes to the set of replicas: scaling, growth from a single server, and rescue after quorum loss.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::workload::{STREAMS, Workload};

use super::{common_leader, loaded};
use crate::target;

#[tokio::test]
async fn streams_scale_from_one_replica_to_three_and_back() {
    let cluster = JetStreamCluster::start(&target(), 3).await;
    let load = Workload::start(&cluster, "file", 1).await;
    let origin = async |stream| (stream, cluster.stream_leader(0, stream).await);
    let origins = [origin(STREAMS[0]).await, origin(STREAMS[1]).await, origin(STREAMS[2]).await];
    load.scale(&cluster, 3).await;
    // The leader's replica is the one that stays, so the data must have survived a transfer.
    for (stream, origin) in origins {
        cluster.move_leader(stream, (origin + 1) % 3).await;
    }
    load.await_progress().await;
    load.scale(&cluster, 1).await;
    load.verify(&cluster).await;
}

/// The fixture is described in `jetstream::old_stores`. nats-server cannot read it.
#[tokio::test]
async fn a_store_of_the_first_release_grows_into_a_cluster() {
    let target = target();
    let store = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/jetstream/fixtures/wal2-plain.tar.gz");
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(&store).status().unwrap().success());
    let mut cluster = JetStreamCluster::plan(3).await;
    cluster.add(&target, &format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}", store.path())).await;
    let load = Workload::start(&cluster, "file", 1).await;
    for _ in 1..3 {
        cluster.add(&target, &format!("{CONFIG}{ACCOUNTS}")).await;
    }
    cluster.await_healthy().await;
    load.scale(&cluster, 3).await;
    for stream in ["ORDERS", "KV_B", "TAIL"] {
        let mut info = cluster.api(1, &format!("STREAM.INFO.{stream}"), &Value::Null).await;
        info["config"]["num_replicas"] = 3.into();
        cluster.api(1, &format!("STREAM.UPDATE.{stream}"), &info["config"]).await;
        cluster.assert_same_digest(stream, &cluster.await_replicas(1, stream).await).await;
    }
    load.verify(&cluster).await;

    cluster[0].kill().await;
    assert_eq!(cluster.api(1, "STREAM.INFO.ORDERS", &Value::Null).await["state"]["messages"], 8);
    let worker = cluster.api(1, "CONSUMER.INFO.ORDERS.worker", &Value::Null).await;
    assert_eq!((&worker["ack_floor"]["stream_seq"], &worker["num_ack_pending"]), (&json!(2), &json!(2)));
    let mut js = JetStream::connect(&cluster[cluster.stream_leader(1, "ORDERS").await]).await;
    let again = js.publish_with("orders.again", &[("Nats-Msg-Id", "id7")], "").await;
    assert_eq!(again, json!({"stream": "ORDERS", "seq": 7, "duplicate": true}));
}

/// nats-server has no rescue for streams.
#[tokio::test]
async fn the_last_server_is_rescued_with_its_data() {
    let (mut cluster, mut load) = loaded("file").await;
    let survivor = common_leader(&cluster, &load).await;
    cluster[(survivor + 1) % 3].kill().await;
    // From here on every commit needs the survivor, so it has all acknowledged messages.
    load.await_progress().await;
    cluster[(survivor + 2) % 3].kill().await;
    recovers("the meta group is rescued", async || {
        cluster.try_system_api(survivor, "META.RESCUE", &json!({"quorum_needed": 1})).await
    })
    .await;
    for stream in STREAMS {
        recovers("the stream is rescued", async || {
            let rescue = cluster.try_api(survivor, &format!("STREAM.RESCUE.{stream}"), &Value::Null).await;
            let get = json!({"last_by_subj": format!("{stream}.*")});
            rescue.or(cluster.try_api(survivor, &format!("STREAM.MSG.GET.{stream}"), &get).await)
        })
        .await;
    }
    load.await_progress().await;
    load.stop().await;
    for stream in STREAMS {
        load.verify_replica(&cluster, stream, survivor).await;
    }
}
