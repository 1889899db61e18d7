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
//!
//! That commit also wrote `cluster-held3.tar.gz` and `cluster-held5.tar.gz`, on the stores of versions 3 and 5 under a hold.
//! The first has gained the R1 streams `COPY0` to `COPY2`, one on each server. Each has sourced the three messages, was
//! purged, and has lost its position because its source was removed and added again.
//!
//! [`super::stored_jobs`] describes `cluster-held6.tar.gz` and `cluster-version7.tar.gz`, which have `ORDERS` and `CACHE` too.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, Server, Target, eventually_ok};

use super::myelin;
use crate::jetstream::old_stores::unpack;

/// The cluster version of this release.
const LATEST: u8 = 8;
/// That of the last release.
const MINIMUM: u8 = 7;
const NAMES: [&str; 3] = ["n0", "n1", "n2"];
const WAITS: &str = "this server opens no stream until cluster version 7 is finalized";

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

/// Starts so many of three servers on `stores`, under a hold.
pub(super) async fn start_held(target: &Target, stores: &Path, servers: usize) -> JetStreamCluster {
    let mut cluster = JetStreamCluster::plan(3).await;
    for name in &NAMES[..servers] {
        cluster.add(target, &config(stores, name, "never")).await;
    }
    cluster
}

/// Every file of a server's streams, with its content.
fn stream_files(stores: &Path, name: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let streams = stores.join(name).join("jetstream/streams").read_dir().unwrap().flatten();
    let files = streams.flat_map(|stream| stream.path().read_dir().unwrap().flatten());
    files.map(|file| (file.path(), std::fs::read(file.path()).unwrap())).collect()
}

/// Requires that the sources of `cluster-held3.tar.gz` take a new message, and none of the earlier ones again.
async fn assert_not_copied_again(cluster: &JetStreamCluster) {
    cluster.await_replicas(0, "ORDERS").await;
    assert_eq!(JetStream::connect(&cluster[0]).await.publish("orders", "new").await, 4);
    for number in 0..3 {
        let next = cluster.api(0, &format!("STREAM.MSG.GET.COPY{number}"), &json!({"seq": 4})).await;
        assert_eq!(next["message"]["data"], "bmV3", "COPY{number}");
    }
}

/// The file names of all stored clusters.
fn cluster_fixtures() -> Vec<String> {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/jetstream/fixtures").read_dir().unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let clusters = Vec::from_iter(names.filter(|name| name.starts_with("cluster-")));
    assert!(
        clusters.contains(&format!("cluster-version{MINIMUM}.tar.gz")),
        "the last release has no fixture"
    );
    clusters
}

#[tokio::test]
async fn a_majority_of_a_stopped_cluster_finalizes_the_minimum_despite_a_hold() {
    for fixture in cluster_fixtures() {
        let stores = unpack(&fixture);
        let mut cluster = start_held(&myelin(), stores.path(), 2).await;
        await_upgrade(&cluster[0], MINIMUM, "waiting").await;
        assert_whole(&cluster).await;
        assert_refused(&cluster, "META.UPGRADE.FINALIZE", &Value::Null, "is offline; start or remove it")
            .await;

        cluster.add(&myelin(), &config(stores.path(), "n2", "never")).await;
        cluster.await_healthy().await;
        await_upgrade(&cluster[0], MINIMUM, "held").await;
        let follower = (cluster.meta_leader(0).await + 1) % 3;
        cluster.try_system_api(follower, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
        for server in cluster.servers() {
            await_upgrade(server, LATEST, "finalized").await;
        }
        assert_whole(&cluster).await;
        cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
    }
}

#[tokio::test]
async fn a_cluster_that_is_killed_while_it_finalizes_the_minimum_opens_whole() {
    // A leader proposes the finalization as it logs its election.
    let moments = ["is now the meta leader", "cluster version 7 is finalized"];
    let fixtures = ["held3", "held5", "version6"];
    for (fixture, moment) in fixtures.into_iter().flat_map(|own| moments.map(|moment| (own, moment))) {
        let stores = unpack(&format!("cluster-{fixture}.tar.gz"));
        let mut cluster = start_held(&myelin(), stores.path(), 3).await;
        await_first_log(&cluster, moment).await;
        cluster.kill_all().await;
        for at in 0..3 {
            cluster[at].restart().await;
        }
        cluster.await_healthy().await;
        await_upgrade(&cluster[0], MINIMUM, "held").await;
        assert_whole(&cluster).await;
        if fixture == "held3" {
            assert_not_copied_again(&cluster).await;
        }
    }
}

/// Waits until any server has logged this text.
async fn await_first_log(cluster: &JetStreamCluster, text: &str) {
    let has_logged = || cluster.servers().iter().any(|server| server.log().contains(text));
    eventually_ok(text, async || has_logged().then_some(()).ok_or_else(String::new)).await;
}

#[tokio::test]
async fn a_server_without_a_majority_opens_no_stream_until_it_is_rescued() {
    let stores = unpack("cluster-held5.tar.gz");
    let files = stream_files(stores.path(), "n0");
    let mut cluster = start_held(&myelin(), stores.path(), 1).await;
    cluster[0].await_log(&format!("{WAITS}, and that takes a majority of the servers")).await;
    assert_eq!(cluster[0].get("/healthz").await.status, 503);
    assert!(cluster[0].get("/healthz?details=true").await.body.contains(WAITS));
    cluster[0].stop().await;
    assert!(stream_files(stores.path(), "n0") == files);

    cluster[0].restart().await;
    recovers("the rescue", async || {
        cluster.try_system_api(0, "META.RESCUE", &json!({"quorum_needed": 1})).await
    })
    .await;
    await_upgrade(&cluster[0], MINIMUM, "waiting").await;
    cluster.api(0, "STREAM.RESCUE.ORDERS", &Value::Null).await;
    assert_whole(&cluster).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_leader_of_the_last_release_grants_the_minimum_and_can_still_be_returned_to() {
    let Some(last) = Target::last_release() else { return };
    for (version, is_killed) in [(3, false), (3, true), (6, false), (6, true)] {
        let stores = unpack(&format!("cluster-held{version}.tar.gz"));
        let mut cluster = start_held(&last, stores.path(), 3).await;
        cluster.await_healthy().await;
        await_upgrade(&cluster[0], MINIMUM - 1, "held").await;
        // The leader keeps its quorum, so the new release cannot win an election.
        let leader = cluster.meta_leader(0).await;
        let new = (leader + 1) % 3;
        cluster[new].stop().await;
        cluster[new].restart_as(&myelin()).await;
        if is_killed {
            await_first_log(&cluster, "cluster version 7 is finalized").await;
            cluster.kill_all().await;
            for at in 0..3 {
                cluster[at].restart().await;
            }
        }
        cluster.await_healthy().await;
        await_upgrade(&cluster[new], MINIMUM, "waiting").await;
        await_upgrade(&cluster[leader], MINIMUM, "finalized").await;
        assert_whole(&cluster).await;
        if version == 3 {
            assert_not_copied_again(&cluster).await;
        }

        cluster.upgrade([new], &last).await;
        await_upgrade(&cluster[new], MINIMUM, "finalized").await;
        cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
    }
}

#[tokio::test]
async fn a_new_store_follows_an_upgraded_cluster_which_finalizes_when_all_servers_are_due() {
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
    await_upgrade(&cluster[2], MINIMUM, "pending").await;

    let due = cluster.config(1, &config(stores.path(), "n1", "1s"));
    cluster[1].reload(&due).await.unwrap();
    for server in cluster.servers() {
        await_upgrade(server, LATEST, "finalized").await;
    }
    assert_whole(&cluster).await;
}

#[tokio::test]
async fn stores_of_version_4_continue_their_source_and_get_the_newer_records() {
    let stores = unpack("cluster-version4.tar.gz");
    let is_stored =
        |text: &str| Command::new("grep").args(["-rqF", text]).arg(stores.path()).status().unwrap().success();
    let records = || ["\"receipts\"", "record_durables"].map(is_stored);
    assert_eq!(records(), [false; 2]);
    let cluster = start_held(&myelin(), stores.path(), 3).await;
    cluster.await_healthy().await;
    assert_whole(&cluster).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    assert_eq!(js.publish("orders", "new").await, 4);
    js.until("STREAM.INFO.ALL", "it has the message", |info| info["state"]["messages"] == 4).await;
    recovers("the records are stored", async || {
        (records() == [true; 2]).then_some(()).ok_or_else(String::new)
    })
    .await;
}

#[tokio::test]
async fn stores_of_version_5_keep_their_held_back_messages_and_take_a_fairness_key() {
    let stores = unpack("cluster-version5.tar.gz");
    let cluster = start_held(&myelin(), stores.path(), 3).await;
    cluster.await_healthy().await;
    await_upgrade(&cluster[0], MINIMUM, "held").await;
    let mut keyed = cluster.api(0, "CONSUMER.INFO.ORDERS.keyed", &Value::Null).await;
    assert_eq!(json!([keyed["num_ack_pending"], keyed["subjects_ack_pending"]["held_back"]]), json!([1, 2]));
    keyed["config"]["fairness_key"] = json!("subject");
    let (subject, update) =
        ("CONSUMER.CREATE.ORDERS.keyed", json!({"stream_name": "ORDERS", "config": keyed["config"]}));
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
async fn stores_of_version_6_open_whole_and_get_final_logs() {
    let stores = unpack("cluster-version6.tar.gz");
    let mut cluster = start_held(&myelin(), stores.path(), 3).await;
    cluster.await_healthy().await;
    await_upgrade(&cluster[2], MINIMUM, "held").await;
    assert_whole(&cluster).await;
    cluster.await_replicas(0, "CACHE").await;
    cluster[2].stop().await;
    assert!(stores.path().join("n2/jetstream/final-logs").exists());
}

#[tokio::test]
async fn a_single_server_finalizes_after_its_time_or_a_reload_and_for_good() {
    for is_reloaded in [false, true] {
        let store = unpack("wal2-plain.tar.gz");
        let config = |after| config(store.path(), "", after);
        let mut server = Builder::new(&myelin()).config(config("never")).monitoring().start().await;
        await_upgrade(&server, MINIMUM, "held").await;
        assert!(server.get("/metrics").await.body.lines().any(|line| {
            line.split(['{', ' ']).next() == Some("myelin_jetstream_cluster_version") && line.ends_with(" 7")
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
async fn a_checkpoint_of_an_old_store_records_a_loss() {
    let store = unpack("source-position.tar.gz");
    let orders = store.path().join("jetstream/streams/0000000000000010");
    std::fs::remove_file(orders.join("1.blk")).unwrap();
    let mut server = Builder::new(&myelin()).config(config(store.path(), "", "never")).start().await;
    assert_eq!(JetStream::connect(&server).await.publish("orders", "new").await, 4);
    server.stop().await;
    let checkpoint = std::fs::read(orders.join("checkpoint")).unwrap();
    assert!(checkpoint.windows(4).any(|item| item == b"loss"));
}

/// Commit 08d23c8 wrote the fixture. Its stream `COPY` has lost its position like those of `cluster-held3.tar.gz`.
#[tokio::test]
async fn a_source_from_before_version_4_copies_nothing_again_if_its_first_start_is_killed() {
    let mut server = Builder::new(&myelin()).config(CONFIG).monitoring().start().await;
    for moment in ["Starting JetStream", "cluster version 7 is finalized", "Server is ready"] {
        let store = unpack("source-without-position.tar.gz");
        server.kill().await;
        server.write_config(&config(store.path(), "", "never"));
        server.begin_restart();
        server.await_log(moment).await;
        server.kill().await;
        server.restart().await;
        await_upgrade(&server, MINIMUM, "held").await;
        let mut js = JetStream::connect(&server).await;
        assert_eq!(js.publish("orders", "new").await, 4);
        js.until("STREAM.INFO.COPY", "it has a new message", |info| info["state"]["last_seq"] != 3).await;
        assert_eq!(
            js.ok("STREAM.MSG.GET.COPY", json!({"seq": 4})).await["message"]["data"],
            "bmV3",
            "{moment}"
        );
    }
}

#[tokio::test]
async fn a_source_that_is_added_to_a_stream_from_before_version_4_copies_its_backlog() {
    let store = unpack("source-without-position.tar.gz");
    let server = Builder::new(&myelin()).config(config(store.path(), "", "never")).start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "OTHER"})).await;
    js.publish("OTHER", "backlog").await;
    assert_eq!(js.publish("COPY", "own").await, 4);
    let sources = json!([{"name": "ORDERS"}, {"name": "OTHER"}]);
    js.ok("STREAM.UPDATE.COPY", json!({"name": "COPY", "subjects": ["COPY"], "sources": sources})).await;
    js.until("STREAM.INFO.COPY", "it has the backlog", |info| info["state"]["last_seq"] == 5).await;
}

#[tokio::test]
async fn new_stores_start_finalized() {
    let single = Builder::new(&myelin()).config(CONFIG).monitoring().start().await;
    for server in JetStreamCluster::start(&myelin(), 2).await.servers().iter().chain([&single]) {
        await_upgrade(server, LATEST, "finalized").await;
    }
}

#[tokio::test]
async fn stores_from_before_super_clusters_take_a_staged_stream_and_a_remote_server() {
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
    cluster.api(0, "STREAM.CREATE.COPY", &staged).await;
    let remote = format!("gateways: [{{name: c1, url: \"nats://{}\"}}]", cluster[0].gateway_addr());
    let west = format!("server_name: w0\n{CONFIG}{ACCOUNTS}{}", gateway("west", &remote));
    let west = Builder::new(&myelin()).config(west).monitoring().start().await;

    cluster.add(&myelin(), &config("n2")).await;
    west.await_json("/jsz", "w0 has joined", |jsz| jsz["meta_cluster"]["cluster_size"] == 4).await;
    cluster.assert_same_digest("ORDERS", &cluster.await_replicas(0, "ORDERS").await).await;
}
