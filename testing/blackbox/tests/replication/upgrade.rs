//! A cluster of the last release is upgraded, rolled back, upgraded again and finalized, under load.
//!
//! `MYELIN_LAST` names its program, which `testing/tools/previous.sh` builds.
//!
//! Nothing may be lost, and no key-value bucket may refuse writes for more than 5 seconds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};
use testkit::workload::{STREAMS, Workload};
use testkit::{Builder, Target, Wire};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Key-value buckets, named after their storage.
const BUCKETS: [&str; 2] = ["file", "memory"];
/// The longest time for which a bucket may take no write. This is the default timeout of JetStream clients.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
/// A write is tried on the next server after this time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::test]
#[ignore = "long"]
async fn long_an_upgrade_from_the_last_release_loses_nothing() {
    let Some(last) = Target::last_release() else { return };
    upgrade_in_turn(JetStreamCluster::start(&last, 3).await, &last, "file").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_an_upgrade_from_the_last_release_loses_nothing_in_memory() {
    let Some(last) = Target::last_release() else { return };
    upgrade_in_turn(JetStreamCluster::start(&last, 3).await, &last, "memory").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_last_release_is_refused_by_a_finalized_store_and_cluster() {
    let Some(previous) = Target::last_release() else { return };
    let current = Target::myelin();
    let mut cluster = JetStreamCluster::start(&current, 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    JetStream::connect(&cluster[0]).await.publish("S", "kept").await;
    let same_store = format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}", cluster.store_dir(2));
    // The finalization is first only in the WAL, and then in the catalogue file.
    for is_crash in [true, false] {
        if is_crash {
            cluster[2].kill().await;
        } else {
            cluster[2].stop().await;
        }
        let refused = Builder::new(&previous).config(cluster.config(2, &same_store)).run().await;
        assert_eq!(refused.code, Some(1));
        assert!(refused.stderr.contains("so upgrade it"), "{}", refused.stderr);
        cluster[2].restart().await;
        cluster.await_healthy().await;
    }

    cluster[2].stop().await;
    std::fs::remove_dir_all(cluster.store_dir(2)).unwrap();
    cluster[2].restart_as(&previous).await;
    let refusal = "supports cluster version 7, but 8 is active; upgrade that server";
    cluster[2].await_log(refusal).await;
    assert_eq!(cluster[2].get("/healthz").await.status, 503);
    let leader = cluster.meta_leader(0).await;
    assert!(cluster[leader].get("/healthz?details=true").await.body.contains(refusal));
    cluster.upgrade([2], &current).await;
    cluster.assert_same_digest("S", &cluster.await_replicas(0, "S").await).await;
}

/// The checkpoint of a source whose origin was recreated has entries for both origins.
#[tokio::test]
#[ignore = "long"]
async fn long_an_old_server_continues_a_source_from_the_snapshot_of_a_new_one() {
    let Some(previous) = Target::last_release() else { return };
    let mut cluster = JetStreamCluster::start(&previous, 3).await;
    cluster.upgrade(0..2, &Target::myelin()).await;
    let origin = json!({"name": "ORIGIN", "num_replicas": 3});
    cluster.api(0, "STREAM.CREATE.ORIGIN", &origin).await;
    let copy =
        json!({"name": "COPY", "storage": "memory", "num_replicas": 3, "sources": [{"name": "ORIGIN"}]});
    cluster.api(0, "STREAM.CREATE.COPY", &copy).await;
    cluster.move_leader("COPY", 0).await;
    assert_sourced_as(&cluster, 1).await;
    cluster.api(0, "STREAM.DELETE.ORIGIN", &Value::Null).await;
    cluster.api(0, "STREAM.CREATE.ORIGIN", &origin).await;
    assert_sourced_as(&cluster, 2).await;

    // The replica of a memory stream restarts empty.
    cluster[2].kill().await;
    cluster[2].restart().await;
    cluster.await_healthy().await;
    for (leader, sequence) in [(2, 3), (1, 4)] {
        lead_all(&cluster, &["ORIGIN".to_owned(), "COPY".to_owned()], leader).await;
        assert_sourced_as(&cluster, sequence).await;
    }
}

/// Publishes a message to `ORIGIN`, and requires that it gets this sequence in `COPY`.
async fn assert_sourced_as(cluster: &JetStreamCluster, sequence: u64) {
    cluster.await_replicas(0, "ORIGIN").await;
    let published = JetStream::connect(&cluster[0]).await.publish("ORIGIN", &sequence.to_string()).await;
    let original = cluster.api(0, "STREAM.MSG.GET.ORIGIN", &json!({"seq": published})).await;
    let copy = cluster.api(0, "STREAM.MSG.GET.COPY", &json!({"seq": sequence})).await;
    assert_eq!(copy["message"]["data"], original["message"]["data"]);
}

async fn upgrade_in_turn(mut cluster: JetStreamCluster, previous: &Target, storage: &'static str) {
    let load = Workload::start(&cluster, storage, 3).await;
    let mut writers = Vec::new();
    for bucket in BUCKETS {
        writers.push(Writer::start(&cluster, bucket).await);
    }
    let mut streams = Vec::from_iter(STREAMS.map(str::to_owned));
    streams.extend(BUCKETS.map(|bucket| format!("KV_{bucket}")));
    let current = Target::myelin();
    for (step, target) in [[&current; 3], [previous; 3], [&current; 3]].concat().into_iter().enumerate() {
        let at = step % 3;
        // The server leads everything when it stops, and has something to catch up on when it returns.
        lead_all(&cluster, &streams, at).await;
        if step == 4 {
            // The last release has to replay the WAL of this one.
            cluster[at].kill().await;
        } else {
            assert!(cluster[at].stop().await.success(), "n{at} stops cleanly");
        }
        load.await_progress().await;
        load.fill(&cluster[(at + 1) % 3], 1, true).await;
        cluster[at].restart_as(target).await;
        cluster.await_healthy().await;
        let name = format!("AFTER{step}");
        let config = json!({"name": name, "storage": storage, "num_replicas": 3});
        cluster.api(at, &format!("STREAM.CREATE.{name}"), &config).await;
        streams.push(name);
        // Each version leads followers of the other.
        for leader in [at, (at + 1) % 3] {
            lead_all(&cluster, &streams, leader).await;
            load.await_progress().await;
        }
    }
    finalize(&cluster).await;
    load.await_progress().await;
    let mut histories = Vec::new();
    for writer in writers {
        histories.push(writer.stop().await);
    }
    load.verify(&cluster).await;
    for (bucket, history) in BUCKETS.iter().zip(&histories) {
        history.verify(&cluster, bucket).await;
    }
}

async fn finalize(cluster: &JetStreamCluster) {
    assert_eq!(cluster[0].get_json("/jsz").await["upgrade"]["state"], "pending");
    cluster.try_system_api(0, "META.UPGRADE.FINALIZE", &Value::Null).await.unwrap();
    for server in cluster.servers() {
        server.await_json("/jsz", "it is finalized", |jsz| jsz["upgrade"]["state"] == "finalized").await;
    }
}

/// Waits until all replicas are current, and makes one server their leader.
async fn lead_all(cluster: &JetStreamCluster, streams: &[String], leader: usize) {
    for stream in streams {
        assert_eq!(cluster.await_replicas(leader, stream).await.len(), 3);
        cluster.move_leader(stream, leader).await;
    }
}

/// The acknowledged writes to a bucket.
#[derive(Debug, Clone)]
struct History {
    /// The last value of each key. Values only grow.
    values: BTreeMap<u64, u64>,
    count: u64,
    last_ack: Instant,
    outage_max: Duration,
}

impl History {
    fn note_time(&mut self) {
        self.outage_max = self.outage_max.max(self.last_ack.elapsed());
        self.last_ack = Instant::now();
    }

    /// Reads every key from every replica in turn.
    async fn verify(&self, cluster: &JetStreamCluster, bucket: &str) {
        let Self { count, outage_max, .. } = self;
        let stream = format!("KV_{bucket}");
        eprintln!("{stream}: {count} acknowledged, at most {outage_max:.2?} apart");
        let replicas = cluster.await_replicas(0, &stream).await;
        cluster.assert_same_digest(&stream, &replicas).await;
        for at in replicas {
            cluster.move_leader(&stream, at).await;
            let mut client = JetStream::connect(&cluster[at]).await;
            for (key, acknowledged) in &self.values {
                let value = client.api_text(&format!("DIRECT.GET.{stream}.$KV.{bucket}.{key}"), "").await;
                let is_kept = value.parse::<u64>().is_ok_and(|value| value >= *acknowledged);
                assert!(
                    is_kept,
                    "key {key} of {stream} on n{at} is {value:?} after {acknowledged} was acknowledged"
                );
            }
        }
        assert!(*outage_max <= OUTAGE_MAX, "{stream} took no write for {outage_max:?}");
    }
}

/// A client that writes to a bucket without pause, and changes servers when one fails.
struct Writer {
    history: Arc<Mutex<History>>,
    task: JoinHandle<()>,
}

impl Writer {
    async fn start(cluster: &JetStreamCluster, bucket: &'static str) -> Self {
        let config = json!({
            "name": format!("KV_{bucket}"), "subjects": [format!("$KV.{bucket}.>")], "storage": bucket,
            "num_replicas": 3, "max_msgs_per_subject": 1, "allow_direct": true, "discard": "new",
        });
        cluster.api(0, &format!("STREAM.CREATE.KV_{bucket}"), &config).await;
        let history = History {
            values: BTreeMap::new(),
            count: 0,
            last_ack: Instant::now(),
            outage_max: Duration::ZERO,
        };
        let history = Arc::new(Mutex::new(history));
        let servers = cluster.servers().iter().map(testkit::Server::client_addr).collect();
        let task = tokio::spawn(write(servers, bucket, Arc::clone(&history)));
        let has_written = || (history.lock().unwrap().count > 0).then_some(()).ok_or_else(String::new);
        recovers("the bucket takes writes", async || has_written()).await;
        Self { history, task }
    }

    async fn stop(self) -> History {
        self.task.abort();
        assert!(self.task.await.is_err_and(|error| error.is_cancelled()), "the writer failed");
        let mut history = self.history.lock().unwrap().clone();
        history.note_time();
        history
    }
}

async fn write(servers: Vec<SocketAddr>, bucket: &str, history: Arc<Mutex<History>>) {
    let (mut pace, mut value) = (interval(Duration::from_millis(25)), 0_u64);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for server in servers.iter().cycle() {
        pace.tick().await;
        let Ok(mut wire) = Wire::login(*server, None).await else { continue };
        loop {
            value += 1;
            // Each key is written twice, so keys from every stage of the upgrade remain.
            let key = value / 2;
            let (subject, body) = (format!("$KV.{bucket}.{key}"), value.to_string());
            let answer = timeout(ATTEMPT_TIMEOUT, wire.request(&subject, "", &body)).await;
            if !matches!(answer, Ok(Ok(ack)) if ack["error"] == Value::Null) {
                // The write may still arrive, and must not replace a later value.
                value |= 1;
                break;
            }
            {
                let mut history = history.lock().unwrap();
                history.values.insert(key, value);
                history.count += 1;
                history.note_time();
            }
            pace.tick().await;
        }
    }
}
