//! Clusters whose stores were written by earlier versions.
//!
//! Commit 6c9e81f wrote the three stores of `cluster-without-links.tar.gz`, and ended in `kill -9`. They hold the R3
//! stream `ORDERS` with three messages, of which the consumer `worker` has acked the first. That was before
//! super-clusters and staged streams existed. Commit c2b5ce5 wrote `cluster-protocol2.tar.gz` in the same way, before
//! the catalogue recorded the runs of stores and a ranking of voters. Commit 08d23c8 wrote `cluster-version3.tar.gz`,
//! before upgrades were finalized. Commit 43e1cb7 wrote `cluster-version4.tar.gz`, in which the stream `ALL` has also
//! sourced the three messages. Commit 5fd58f9 wrote `cluster-version5.tar.gz`, whose ordered consumer `keyed` also has the first
//! message in flight, and holds back the others. Commit 068e3bd wrote `cluster-version6.tar.gz`, which also has the R3 memory
//! stream `CACHE`.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, Server};

use super::myelin;
use crate::jetstream::old_stores::unpack;

/// The cluster version of this release.
const LATEST: u8 = 7;

fn gateway(name: &str, lines: &str) -> String {
    format!("gateway {{ name: {name}, listen: \"127.0.0.1:%GATEWAY_PORT%\"\n{lines} }}")
}

async fn assert_whole(cluster: &JetStreamCluster) {
    assert_eq!(cluster.api(0, "STREAM.INFO.ORDERS", &Value::Null).await["state"]["messages"], 3);
    let worker = cluster.api(0, "CONSUMER.INFO.ORDERS.worker", &Value::Null).await;
    assert_eq!((&worker["ack_floor"]["stream_seq"], &worker["num_pending"]), (&json!(1), &json!(2)));
}

/// The configuration of a server on one of `stores`, which finalizes after this time.
fn config(stores: &Path, name: &str, after: &str) -> String {
    let metadata = format!("server_metadata {{ \"myelin.dev/finalize-upgrade-after\": {after:?} }}");
    format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}{metadata}\n", stores.join(name))
}

async fn await_upgrade(server: &Server, version: u8, state: &str) {
    let is_reached =
        |jsz: &Value| jsz["upgrade"]["cluster_version"] == version && jsz["upgrade"]["state"] == state;
    server.await_json("/jsz", &format!("version {version} is {state}"), is_reached).await;
}

async fn assert_refused(cluster: &JetStreamCluster, subject: &str, body: &Value, text: &str) {
    recovers("the request gets error 20005", async || {
        let answer = match subject.starts_with("META") {
            true => cluster.try_system_api(0, subject, body).await,
            false => cluster.try_api(0, subject, body).await,
        };
        let error = answer.unwrap_err();
        if error.contains("20005") && error.contains(text) { Ok(()) } else { Err(error) }
    })
    .await;
}

#[tokio::test]
async fn stores_of_version_2_refuse_newer_options_and_finalization_until_the_last_server_is_upgraded() {
    let stores = unpack("cluster-protocol2.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1"] {
        cluster.add(&myelin(), &config(stores.path(), name, "0s")).await;
    }
    assert_whole(&cluster).await;
    let keyed = json!({"durable_name": "keyed", "ack_policy": "explicit", "ordering_key": "subject"});
    let requests = [
        ("CONSUMER.CREATE.ORDERS.keyed", json!({"stream_name": "ORDERS", "config": keyed})),
        ("STREAM.CREATE.S", json!({"name": "S", "metadata": {"myelin.dev/direct-gets": "replicas"}})),
    ];
    for (subject, body) in &requests {
        assert_refused(&cluster, subject, body, "it needs cluster version 3, and 2 is active").await;
    }
    assert_refused(&cluster, "META.UPGRADE.FINALIZE", &Value::Null, "is offline; start or remove it").await;
    await_upgrade(&cluster[0], 2, "waiting").await;

    cluster.add(&myelin(), &config(stores.path(), "n2", "never")).await;
    cluster.await_healthy().await;
    for (subject, body) in &requests {
        cluster.api(0, subject, body).await;
    }
    await_upgrade(&cluster[0], 3, "held").await;
    let follower = (cluster.meta_leader(0).await + 1) % 3;
    cluster.try_system_api(follower, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
    for server in cluster.servers() {
        await_upgrade(server, LATEST, "finalized").await;
    }
    assert_whole(&cluster).await;
    cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
}

#[tokio::test]
async fn a_new_store_follows_a_cluster_of_version_3_which_finalizes_when_all_servers_are_due() {
    let stores = unpack("cluster-version3.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for (name, after) in [("n0", "0s"), ("n1", "1h"), ("empty", "0s")] {
        cluster.add(&myelin(), &config(stores.path(), name, after)).await;
    }
    cluster.await_healthy().await;
    let stepdown = json!({"placement": {"preferred": "n2"}});
    recovers("the new store leads", async || match cluster.meta_leader(2).await {
        2 => Ok(()),
        _ => Err(format!("{:?}", cluster.try_system_api(2, "META.LEADER.STEPDOWN", &stepdown).await)),
    })
    .await;
    cluster.api(2, "STREAM.CREATE.S", &json!({"name": "S"})).await;
    await_upgrade(&cluster[2], 3, "pending").await;

    let due = cluster.config(1, &config(stores.path(), "n1", "1s"));
    cluster[1].reload(&due).await.unwrap();
    for server in cluster.servers() {
        await_upgrade(server, LATEST, "finalized").await;
    }
    assert_whole(&cluster).await;
}

#[tokio::test]
async fn stores_of_version_4_get_no_newer_record_until_they_are_finalized() {
    let stores = unpack("cluster-version4.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1", "n2"] {
        cluster.add(&myelin(), &config(stores.path(), name, "never")).await;
    }
    cluster.await_healthy().await;
    await_upgrade(&cluster[0], 4, "held").await;
    assert_whole(&cluster).await;
    let is_stored =
        |text: &str| Command::new("grep").args(["-rqF", text]).arg(stores.path()).status().unwrap().success();
    for (sequence, is_finalized) in [(4, false), (5, true)] {
        if is_finalized {
            cluster.try_system_api(0, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
            for server in cluster.servers() {
                await_upgrade(server, LATEST, "finalized").await;
            }
        }
        let mut js = JetStream::connect(&cluster[0]).await;
        assert_eq!(js.publish("orders", "new").await, sequence);
        js.until("STREAM.INFO.ALL", "it has the message", |info| info["state"]["messages"] == sequence).await;
        recovers("the records follow the version", async || {
            if ["\"receipts\"", "record_durables"].map(is_stored) == [is_finalized; 2] {
                Ok(())
            } else {
                Err(String::new())
            }
        })
        .await;
    }
}

#[tokio::test]
async fn stores_of_version_5_keep_their_held_back_messages_and_take_a_fairness_key_once_finalized() {
    let stores = unpack("cluster-version5.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1", "n2"] {
        cluster.add(&myelin(), &config(stores.path(), name, "never")).await;
    }
    cluster.await_healthy().await;
    await_upgrade(&cluster[0], 5, "held").await;
    let mut keyed = cluster.api(0, "CONSUMER.INFO.ORDERS.keyed", &Value::Null).await;
    assert_eq!(json!([keyed["num_ack_pending"], keyed["subjects_ack_pending"]["held_back"]]), json!([1, 2]));
    keyed["config"]["fairness_key"] = json!("subject");
    let (subject, update) =
        ("CONSUMER.CREATE.ORDERS.keyed", json!({"stream_name": "ORDERS", "config": keyed["config"]}));
    assert_refused(&cluster, subject, &update, "it needs cluster version 6, and 5 is active").await;

    cluster.try_system_api(0, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
    for server in cluster.servers() {
        await_upgrade(server, LATEST, "finalized").await;
    }
    cluster.api(0, subject, &update).await;
    assert_whole(&cluster).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    for sequence in 1..=3 {
        let job = recovers("the next job comes", async || {
            js.fetch_wait("ORDERS", "keyed", 1).await.pop().ok_or_else(String::new)
        })
        .await;
        assert_eq!(testkit::jetstream::delivery(&job).stream_sequence, sequence);
        js.ack(&job).await;
    }
}

#[tokio::test]
async fn stores_of_version_6_open_whole_and_get_final_logs_once_finalized() {
    let stores = unpack("cluster-version6.tar.gz");
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in ["n0", "n1", "n2"] {
        cluster.add(&myelin(), &config(stores.path(), name, "never")).await;
    }
    for (version, state) in [(6, "held"), (LATEST, "finalized")] {
        cluster.await_healthy().await;
        if version == LATEST {
            cluster.try_system_api(0, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
        }
        await_upgrade(&cluster[2], version, state).await;
        assert_whole(&cluster).await;
        cluster.await_replicas(0, "CACHE").await;
        cluster[2].stop().await;
        assert_eq!(stores.path().join("n2/jetstream/final-logs").exists(), version == LATEST);
        cluster[2].restart().await;
    }
}

#[tokio::test]
async fn a_single_server_finalizes_after_its_time_or_a_reload_and_for_good() {
    for is_reloaded in [false, true] {
        let store = unpack("wal2-plain.tar.gz");
        let config = |after| config(store.path(), "", after);
        let mut server = Builder::new(&myelin()).config(config("never")).monitoring().start().await;
        await_upgrade(&server, 3, "held").await;
        assert!(server.get("/metrics").await.body.lines().any(|line| {
            line.split(['{', ' ']).next() == Some("myelin_jetstream_cluster_version") && line.ends_with(" 3")
        }));
        if is_reloaded {
            let error = server.reload(&config("soon")).await.unwrap_err();
            assert!(error.contains("invalid myelin.dev/finalize-upgrade-after"), "{error}");
            server.reload(&config("0s")).await.unwrap();
        } else {
            server.stop().await;
            server.write_config(&config("1s"));
            server.restart().await;
        }
        await_upgrade(&server, LATEST, "finalized").await;
        server.kill().await;
        server.write_config(&config("never"));
        server.restart().await;
        await_upgrade(&server, LATEST, "finalized").await;
    }
}

#[tokio::test]
async fn a_checkpoint_records_a_loss_only_after_finalization() {
    for (after, version, state) in [("never", 3, "held"), ("0s", LATEST, "finalized")] {
        let store = unpack("source-position.tar.gz");
        let orders = store.path().join("jetstream/streams/0000000000000010");
        std::fs::remove_file(orders.join("1.blk")).unwrap();
        let mut server =
            Builder::new(&myelin()).config(config(store.path(), "", after)).monitoring().start().await;
        await_upgrade(&server, version, state).await;
        assert_eq!(JetStream::connect(&server).await.publish("orders", "new").await, 4);
        server.stop().await;
        let checkpoint = std::fs::read(orders.join("checkpoint")).unwrap();
        assert_eq!(checkpoint.windows(4).any(|item| item == b"loss"), version == LATEST, "{after}");
    }
}

#[tokio::test]
async fn new_stores_start_finalized() {
    let single = Builder::new(&myelin()).config(CONFIG).monitoring().start().await;
    for server in JetStreamCluster::start(&myelin(), 2).await.servers().iter().chain([&single]) {
        await_upgrade(server, LATEST, "finalized").await;
    }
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
        if error.contains("it needs cluster version 2, and 1 is active") { Ok(()) } else { Err(error) }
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
