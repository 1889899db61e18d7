//! Stores written by earlier releases open with all their data.
//!
//! Commit 2ffffd4 wrote `fixtures/wal2-*.tar.gz` in two rounds. The first ended in a clean stop, so it is in
//! checkpoints. The second ended in `kill -9`, so it is only in the WAL. Each round did this:
//!
//! - published five messages with ids to `ORDERS` and deleted the fourth;
//! - as `worker`, acked the first and fifth, terminated the second into `DEAD` and left the third pending;
//! - as `undeliverable`, terminated one message whose dead letter no stream accepts;
//! - wrote two keys of bucket `B` and a message to `MEMORY`, and deleted a stream and a consumer.
//!
//! The second round also created `TAIL`. Ack waits and the duplicate window are 50 years.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::jetstream::JetStream;
use testkit::{Builder, Server};

use crate::target;

#[tokio::test]
async fn a_plain_store_with_wal_version_2_opens_whole() {
    opens_whole("wal2-plain.tar.gz", "").await;
}

#[tokio::test]
async fn an_encrypted_store_with_wal_version_2_opens_whole() {
    opens_whole("wal2-encrypted.tar.gz", "key: fixture").await;
}

/// Commit de450b00 wrote the fixture: `all` has sourced the three messages of `orders`, and has deleted the last one.
#[tokio::test]
async fn a_source_position_without_earlier_origins_is_kept() {
    if !target().is_myelin() {
        return;
    }
    let (_store, server) = start_on("source-position.tar.gz", "").await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!(js.publish("orders", "new").await, 4);
    js.until("STREAM.INFO.all", "it has a new message", |info| info["state"]["last_seq"] != 3).await;
    assert_eq!(get(&mut js, "all", json!({"seq": 4})).await, "new");
}

/// Commit 068e3bd wrote the fixture, with consumer state 4. The work queue `JOBS` has had two jobs each of `a`, `b` and `c`. Its fair
/// consumer for `a` and `b` has finished the first, and the third waits 50 years for its retry.
#[tokio::test]
async fn a_fair_consumer_keeps_its_parked_and_retrying_jobs_and_takes_a_wider_filter() {
    if !target().is_myelin() {
        return;
    }
    let (_store, mut server) = start_on("consumer-state4.tar.gz", "").await;
    let mut js = JetStream::connect(&server).await;
    let mut info = js.ok("CONSUMER.INFO.JOBS.w", Value::Null).await;
    assert_eq!(json!([info["num_pending"], info["num_ack_pending"]]), json!([2, 1]));
    info["config"]["filter_subjects"] = json!(["jobs.a", "jobs.b", "jobs.c"]);
    js.consumer("JOBS", info["config"].take()).await;
    server.stop().await;
    server.restart().await;
    let jobs = JetStream::connect(&server).await.fetch_wait("JOBS", "w", 4).await;
    let mut payloads = Vec::from_iter(jobs.iter().map(|job| &job.payload));
    // The keys take turns in any order, but the jobs of each keep theirs.
    payloads.sort_by_key(|payload| payload.chars().next());
    assert_eq!(payloads, ["a2", "b2", "c1", "c2"]);
}

/// Commit 08d23c8 wrote the fixture, and was killed before a checkpoint. The WAL has stubs of the last five messages.
#[tokio::test]
async fn stubs_that_refer_to_single_payloads_are_expanded() {
    if !target().is_myelin() {
        return;
    }
    let (_store, mut server) = start_on("wal4-stubs.tar.gz", "").await;
    for last in [8, 9] {
        let mut js = JetStream::connect(&server).await;
        let payload = |seq: u64| seq.to_string().repeat(300_000);
        for seq in 1..=last {
            assert!(get(&mut js, "LARGE", json!({"seq": seq})).await == payload(seq), "message {seq}");
        }
        assert_eq!(js.publish("LARGE", &payload(last + 1)).await, last + 1);
        server.kill().await;
        server.restart().await;
    }
}

/// Commit 43e1cb7 wrote the fixture. Its first eleven messages are in closed blocks.
#[tokio::test]
async fn block_indexes_of_version_1_are_read_and_not_rebuilt() {
    if !target().is_myelin() {
        return;
    }
    let (_store, server) = start_on("index1.tar.gz", "").await;
    let mut js = JetStream::connect(&server).await;
    js.ok("STREAM.UPDATE.S", json!({"name": "S", "subjects": ["s.*"], "allow_direct": true})).await;
    for seq in 2..=12 {
        let request = json!({"seq": seq - 1, "next_by_subj": format!("s.{}", seq % 3)});
        assert!(get(&mut js, "S", request).await == (seq % 10).to_string().repeat(900_000), "message {seq}");
    }
    assert!(!server.log().contains("damaged"), "{}", server.log());
}

/// Extracts an archive of `fixtures` into a new directory.
pub(crate) fn unpack(fixture: &str) -> TempDir {
    let store = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/jetstream/fixtures").join(fixture);
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(&store).status().unwrap().success());
    store
}

pub(crate) async fn start_on(fixture: &str, options: &str) -> (TempDir, Server) {
    let store = unpack(fixture);
    let config = format!("jetstream {{ store_dir: \"{}\"\n{options} }}\n", store.path().display());
    (store, Builder::new(&target()).config(config).monitoring().start().await)
}

async fn opens_whole(fixture: &str, options: &str) {
    if !target().is_myelin() {
        return;
    }
    let (_store, mut server) = start_on(fixture, options).await;
    for start in 0..3 {
        let mut js = JetStream::connect(&server).await;
        check_streams(&mut js).await;
        check_consumers(&mut js).await;
        assert_eq!(server.get_json("/healthz?details=true").await["status"], "ok");
        assert_eq!(js.publish("tail", "new").await, 2 + start);
        if start == 0 {
            server.kill().await;
        } else {
            server.stop().await;
        }
        server.restart().await;
    }
}

async fn get(js: &mut JetStream, stream: &str, request: Value) -> String {
    js.request(&format!("$JS.API.DIRECT.GET.{stream}"), "", &request.to_string()).await.payload
}

async fn check_streams(js: &mut JetStream) {
    let names = js.ok("STREAM.NAMES", Value::Null).await;
    assert_eq!(names["streams"], json!(["DEAD", "KV_B", "MEMORY", "ORDERS", "TAIL"]));
    for (stream, messages) in [("DEAD", 2), ("KV_B", 3), ("MEMORY", 0), ("ORDERS", 8)] {
        let info = js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await;
        assert_eq!(info["state"]["messages"], messages, "{info}");
    }
    for seq in [1, 2, 3, 5, 6, 7, 8, 10] {
        assert_eq!(get(js, "ORDERS", json!({"seq": seq})).await, format!("order {seq}"));
        let again = js.publish_with("orders.again", &[("Nats-Msg-Id", &format!("id{seq}"))], "").await;
        assert_eq!(again, json!({"stream": "ORDERS", "seq": seq, "duplicate": true}));
    }
    for (key, value) in [("both", "value 1"), ("only0", "value 0"), ("only1", "value 1")] {
        assert_eq!(get(js, "KV_B", json!({"last_by_subj": format!("$KV.B.{key}")})).await, value);
    }
    assert_eq!(get(js, "DEAD", json!({"seq": 1})).await, "order 2");
    assert_eq!(get(js, "DEAD", json!({"seq": 2})).await, "order 7");
    assert_eq!(get(js, "TAIL", json!({"seq": 1})).await, "only in the WAL");
}

async fn check_consumers(js: &mut JetStream) {
    let names = js.ok("CONSUMER.NAMES.ORDERS", Value::Null).await;
    assert_eq!(names["consumers"], json!(["undeliverable", "worker"]));
    let worker = js.ok("CONSUMER.INFO.ORDERS.worker", Value::Null).await;
    assert_eq!(worker["delivered"]["stream_seq"], 10, "{worker}");
    assert_eq!(worker["ack_floor"]["stream_seq"], 2, "{worker}");
    assert_eq!(worker["num_ack_pending"], 2, "{worker}");
    assert_eq!(worker["dead_letters"]["stored"], 2, "{worker}");
    let undeliverable = js.ok("CONSUMER.INFO.ORDERS.undeliverable", Value::Null).await;
    assert_eq!(undeliverable["dead_letters"]["pending"], 2, "{undeliverable}");
    assert_eq!(undeliverable["num_pending"], 6, "{undeliverable}");
}
