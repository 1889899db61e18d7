//! JetStream with little disk space, memory or file descriptors.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::jetstream_cluster::{self, ACCOUNTS, JetStreamCluster};
use testkit::volume::Volume;
use testkit::{Builder, Client, Server, eventually};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::target;

const MIB: u64 = 1 << 20;
/// Larger than a stream's write buffer, so that every message reaches a file.
const BODY_BYTES: u64 = MIB / 4;

fn body() -> String {
    "x".repeat(BODY_BYTES as usize)
}

/// A server with a stream `S` on a volume of 32 MiB.
pub(super) async fn on_small_volume(options: &str) -> Option<(Volume, Server, JetStream)> {
    let volume = target().is_myelin().then(|| Volume::mount(32))??;
    let config = format!("jetstream {{ store_dir: \"{}\"\n{options} }}", volume.path().display());
    let server = Builder::new(&target()).config(config).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "allow_direct": true})).await;
    Some((volume, server, js))
}

async fn publish(js: &mut JetStream, stream: &str, bytes: u64) {
    for _ in 0..bytes / BODY_BYTES {
        js.publish(stream, &body()).await;
    }
}

/// Returns the number of messages stored before "insufficient resources".
pub(super) async fn publish_until_refused(js: &mut JetStream) -> u64 {
    for stored in 0..32 * MIB / BODY_BYTES {
        if let Some(error) = js.publish_with("S", &[], &body()).await.get("error") {
            assert_eq!(error["err_code"], 10023, "{error}");
            return stored;
        }
    }
    panic!("the volume holds more than its size");
}

async fn publish_when_accepted(js: &mut JetStream) -> u64 {
    eventually("a publish is accepted", async || {
        js.publish_with("S", &[], "x").await["seq"].as_u64().filter(|seq| *seq > 0)
    })
    .await
}

async fn assert_readable(js: &mut JetStream, last: u64) {
    for seq in 1..=last {
        let message = js.request("$JS.API.DIRECT.GET.S", "", &json!({"seq": seq}).to_string()).await;
        assert!(message.payload == body(), "message {seq}: {}", message.headers);
    }
}

#[tokio::test]
async fn a_bounded_stream_takes_several_times_its_volume_also_in_bursts() {
    let Some((_volume, _server, mut js)) = on_small_volume("").await else { return };
    js.ok("STREAM.UPDATE.S", json!({"name": "S", "max_bytes": 10 * MIB})).await;
    publish(&mut js, "S", 40 * MIB).await;
    let (inbox, burst) = (js.new_inbox(), 40 * MIB / BODY_BYTES);
    for _ in 0..burst {
        js.send("S", &inbox, "", &body()).await;
    }
    for _ in 0..burst {
        let ack = js.client.message().await.payload;
        assert!(!ack.contains("error"), "{ack}");
    }
}

#[tokio::test]
async fn overwritten_keys_do_not_fill_a_volume_below_the_storage_limit() {
    let Some((_volume, _server, mut js)) = on_small_volume("").await else { return };
    let config = json!({"name": "KV", "subjects": ["kv.*"], "max_msgs_per_subject": 1});
    js.stream(config).await;
    // A third of each block is overwritten, so 23 MiB of values would take more than the volume.
    let value = "x".repeat(32 << 10);
    for number in 0..23 * 32 * 3 / 2 {
        let subject = if number % 3 == 0 { "kv.hot".to_owned() } else { format!("kv.{number}") };
        eventually("the value is stored", async || {
            js.publish_with(&subject, &[], &value).await.get("error").is_none().then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn the_default_limit_is_reached_before_the_disk_is_full_and_survives_a_restart() {
    let Some((volume, mut server, mut js)) = on_small_volume("").await else { return };
    let limit = async |server: &Server| server.get_json("/jsz").await["config"]["max_storage"].clone();
    assert_eq!(limit(&server).await, 24 * MIB);
    assert_eq!(publish_until_refused(&mut js).await, 24 * MIB / BODY_BYTES - 1);
    server.stop().await;
    volume.fill();
    server.restart().await;
    assert_eq!(limit(&server).await, 24 * MIB);
}

/// Publishes in batches until a message is refused, and returns the error's description.
pub(crate) async fn flood(js: &mut JetStream, message: impl Fn(u64) -> (String, String, String)) -> String {
    const BATCH: u64 = 100;
    let inbox = js.new_inbox();
    for first in (0..1_000_000).step_by(BATCH as usize) {
        for (subject, headers, body) in (first..first + BATCH).map(&message) {
            js.send(&subject, &inbox, &headers, &body).await;
        }
        let mut refusal = None;
        for _ in 0..BATCH {
            let ack = js.client.message().await.payload;
            refusal = refusal.or_else(|| Some(ack).filter(|ack| ack.contains("error")));
        }
        if let Some(ack) = refusal {
            let error = &serde_json::from_str::<Value>(&ack).unwrap()["error"];
            assert_eq!(error["err_code"], 10023, "{error}");
            return error["description"].as_str().unwrap().to_owned();
        }
    }
    panic!("no message was refused");
}

#[tokio::test]
async fn small_messages_with_ids_reach_the_storage_limit_before_the_disk_is_full() {
    let Some((_volume, server, mut js)) = on_small_volume("max_file_store: 27MB").await else { return };
    js.stream(json!({"name": "IDS", "subjects": ["ids.*"], "duplicate_window": 3_600_000_000_000_i64})).await;
    // Long subjects fill the indexes with fewer messages.
    let message = |number| {
        (format!("ids.{number:01000}"), format!("NATS/1.0\r\nNats-Msg-Id: {number}\r\n\r\n"), "x".repeat(100))
    };
    let refusal = flood(&mut js, message).await;
    assert!(refusal.contains("have reached the storage limit"), "{refusal}");
    assert!(!server.log().contains("is full"), "{}", server.log());
    let bytes = js.ok("STREAM.INFO.IDS", Value::Null).await["state"]["bytes"].clone();
    assert_eq!(js.ok("INFO", Value::Null).await["storage"], bytes);
    js.ok("STREAM.PURGE.IDS", Value::Null).await;
    js.publish("ids.after", &"x".repeat(2000)).await;
}

#[tokio::test]
async fn tiny_messages_and_many_subjects_are_refused_before_the_memory_runs_out() {
    if !target().is_myelin() {
        return;
    }
    // Streams and their indexes may use up to 1,680 KiB.
    let config = "jetstream { store_dir: \"%DIR%/js\" }";
    let server = Builder::new(&target()).config(config).env("GOMEMLIMIT", "2MiB").start().await;
    let mut js = JetStream::connect(&server).await;
    for (storage, subjects) in [("memory", 1), ("memory", u64::MAX), ("file", u64::MAX)] {
        js.stream(json!({"name": "S", "subjects": ["s.*"], "storage": storage})).await;
        let refusal =
            flood(&mut js, |number| (format!("s.{}", number % subjects), String::new(), "x".into())).await;
        assert!(refusal.contains("used up the server's memory"), "{refusal}");
        let messages = js.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"].as_u64().unwrap();
        assert!((9_000..35_000).contains(&messages), "{storage}: {messages}");
        js.ok("STREAM.PURGE.S", Value::Null).await;
        assert_eq!(js.publish("s.after", "x").await, messages + 1);
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

#[tokio::test]
async fn a_stream_that_cannot_replay_on_a_full_disk_can_be_purged() {
    let Some((volume, mut server, mut js)) = on_small_volume("max_file_store: 8MB").await else { return };
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "explicit"})).await;
    // The WAL holds the whole of messages that are a little smaller.
    for _ in 0..2 {
        js.publish("S", &body()[1024..]).await;
    }
    server.kill().await;
    // The unsynced blocks are lost and most of the reserve is used, so the replay has no room.
    let blocks = super::files(&volume.path().join("jetstream/streams"));
    assert!(blocks.iter().all(|file| file.extension().is_some_and(|end| end == "blk")), "{blocks:?}");
    blocks.iter().for_each(|block| std::fs::remove_file(block).unwrap());
    let reserve = std::fs::File::options().write(true).open(volume.path().join("jetstream/reserve"));
    reserve.unwrap().set_len(3 * MIB / 8).unwrap();
    volume.fill();
    server.restart().await;
    server.await_log("No space left on device").await;
    let mut js = JetStream::connect(&server).await;
    let partial = js.request("$JS.API.STREAM.PURGE.S", "", r#"{"keep":1}"#).await.payload;
    assert!(partial.contains("purge it without filter, seq and keep"), "{partial}");
    assert_eq!(js.ok("STREAM.PURGE.S", Value::Null).await["purged"], 2);
    await_health(&server, "/healthz", 200).await;
    server.kill().await;
    volume.unfill();
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!(publish_when_accepted(&mut js).await, 3);
    assert_eq!(js.ok("CONSUMER.INFO.S.c", Value::Null).await["num_pending"], 1);
}

#[tokio::test]
async fn with_a_limit_above_the_volume_publishes_are_refused_until_a_purge() {
    let Some((_volume, server, mut js)) = on_small_volume("max_file_store: 1GB").await else { return };
    let stored = publish_until_refused(&mut js).await;
    assert!(stored * BODY_BYTES > 24 * MIB, "{stored} messages");
    assert_eq!(server.get("/healthz").await.status, 200, "clients must reach the server to purge");
    assert_eq!(js.ok("STREAM.PURGE.S", Value::Null).await["purged"], stored);
    assert_eq!(publish_when_accepted(&mut js).await, stored + 1);
}

#[tokio::test]
async fn a_server_starts_on_a_full_disk_and_can_read_purge_and_delete() {
    for request in ["STREAM.PURGE.OTHER", "STREAM.DELETE.OTHER"] {
        let Some((volume, mut server, mut js)) = on_small_volume("").await else { return };
        js.stream(json!({"name": "OTHER"})).await;
        publish(&mut js, "OTHER", 8 * MIB).await;
        publish(&mut js, "S", 5 * BODY_BYTES).await;
        server.kill().await;
        volume.fill();
        server.restart().await;
        let mut js = JetStream::connect(&server).await;
        assert_readable(&mut js, 5).await;
        js.ok(request, Value::Null).await;
        assert_eq!(publish_when_accepted(&mut js).await, 6);
    }
}

#[tokio::test]
async fn deleting_a_stream_of_many_blocks_frees_its_space() {
    let Some((volume, _server, mut js)) = on_small_volume("max_file_store: 1GB").await else { return };
    publish_until_refused(&mut js).await;
    let streams = volume.path().join("jetstream/streams");
    assert!(super::files(&streams).len() > 64, "a worker thread has to delete them");
    js.ok("STREAM.DELETE.S", Value::Null).await;
    js.stream(json!({"name": "S"})).await;
    eventually("its directory is gone", async || streams.read_dir().unwrap().next().is_none().then_some(()))
        .await;
    assert_eq!(publish_when_accepted(&mut js).await, 1);
}

#[tokio::test]
async fn a_volume_without_free_inodes_starts_reads_and_deletes() {
    let Some((volume, mut server, mut js)) = on_small_volume("").await else { return };
    publish(&mut js, "S", 2 * BODY_BYTES).await;
    server.stop().await;
    volume.fill_inodes();
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_readable(&mut js, 2).await;
    assert_eq!(js.ok("STREAM.DELETE.S", Value::Null).await["success"], true);
}

#[tokio::test]
async fn a_purge_reaches_a_follower_whose_disk_is_full() {
    let Some(volume) = target().is_myelin().then(|| Volume::mount(32)).flatten() else { return };
    let small = format!("jetstream {{ store_dir: \"{}\" }}\n", volume.path().display());
    let config = |at| format!("{}{ACCOUNTS}", if at == 2 { &small } else { jetstream_cluster::CONFIG });
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    let mut js = JetStream::connect(&cluster.servers()[0]).await;
    publish(&mut js, "S", 8 * MIB).await;
    let replicas = cluster.await_replicas(0, "S").await;
    volume.fill();
    publish(&mut js, "S", 2 * MIB).await;
    cluster.servers()[2].await_log("waits for room on this server").await;
    cluster.api(0, "STREAM.PURGE.S", &Value::Null).await;
    cluster.await_healthy().await;
    cluster.assert_same_digest("S", &replicas).await;
}

#[tokio::test]
async fn a_compressed_stream_gets_a_replica_on_a_volume_that_is_smaller_than_its_messages() {
    let Some(volume) = target().is_myelin().then(|| Volume::mount(32)).flatten() else { return };
    let small =
        format!("jetstream {{ store_dir: \"{}\", max_file_store: 100MB }}\n", volume.path().display());
    let config = |at| {
        if at == 2 {
            format!("{small}{ACCOUNTS}")
        } else {
            format!("{}{ACCOUNTS}server_tags: large", jetstream_cluster::CONFIG)
        }
    };
    let cluster = JetStreamCluster::start_with(&target(), 3, config).await;
    let stream = json!({"name": "S", "compression": "s2", "placement": {"tags": ["large"]}});
    cluster.api(0, "STREAM.CREATE.S", &stream).await;
    let mut js = JetStream::connect(&cluster.servers()[0]).await;
    for _ in 0..72 {
        js.publish("S", &"x".repeat(MIB as usize / 2)).await;
    }
    let meta_leader = cluster.meta_leader(0).await;
    eventually("the meta leader knows the size", async || {
        let info = cluster.api(meta_leader, "INFO", &Value::Null).await;
        info["storage"].as_u64().filter(|bytes| *bytes >= 36 * MIB)
    })
    .await;
    cluster.api(0, "STREAM.UPDATE.S", &json!({"name": "S", "compression": "s2", "num_replicas": 3})).await;
    assert_eq!(cluster.await_replicas(0, "S").await.len(), 3);
}

#[tokio::test]
async fn publishing_resumes_when_another_program_frees_the_disk() {
    let Some((volume, server, mut js)) = on_small_volume("").await else { return };
    volume.fill();
    let stored = publish_until_refused(&mut js).await;
    server
        .await_json("/jsz", "the volume is full", |jsz| {
            jsz["volume_full"] == true && jsz["volume_low"] == true
        })
        .await;
    volume.unfill();
    assert_eq!(publish_when_accepted(&mut js).await, stored + 1);
    server.await_json("/jsz", "the volume has space", |jsz| jsz["volume_full"].is_null()).await;
    assert_readable(&mut js, stored).await;
}

async fn await_health(server: &Server, path: &str, status: u16) {
    eventually(&format!("{path} is {status}"), async || {
        (server.get(path).await.status == status).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_failure_that_needs_a_restart_fails_the_liveness_probe() {
    if !target().is_myelin() {
        return;
    }
    for directory in ["log", "streams"] {
        // The limit makes WAL segments and blocks small, so that a new file is needed soon.
        let builder = Builder::new(&target()).config(CONFIG).env("GOMEMLIMIT", "64MiB");
        let mut server = builder.monitoring().obeys_modes().start().await;
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "S", "allow_direct": true})).await;
        js.publish("S", &body()).await;
        let path = super::storage::store(&server).join(directory);
        let path =
            if directory == "log" { path } else { path.read_dir().unwrap().next().unwrap().unwrap().path() };
        set_permissions(&path, Permissions::from_mode(0o500)).unwrap();
        for _ in 0..3 * MIB / BODY_BYTES {
            js.send("S", "unanswered", "", &body()).await;
        }
        await_health(&server, "/healthz?js-enabled-only=true", 503).await;
        await_health(&server, "/healthz?js-server-only=true", 503).await;
        set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
        server.kill().await;
        server.restart().await;
        assert_eq!(server.get("/healthz").await.status, 200);
        assert_readable(&mut JetStream::connect(&server).await, 1).await;
    }
}

fn limit_open_files(server: &Server, soft: u32) {
    let arguments = [format!("--pid={}", server.pid()), format!("--nofile={soft}:")];
    assert!(Command::new("prlimit").args(arguments).status().unwrap().success());
}

#[tokio::test]
async fn a_stream_reopens_after_file_descriptors_ran_out() {
    if !target().is_myelin() {
        return;
    }
    let mut server = Builder::new(&target()).config(CONFIG).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "allow_direct": true})).await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "explicit"})).await;
    js.publish("S", &body()).await;
    limit_open_files(&server, 0);
    js.send("S", "unanswered", "", &body()).await;
    server.await_log("Too many open files").await;
    limit_open_files(&server, 256);
    await_health(&server, "/healthz", 200).await;
    js.until("STREAM.INFO.S", "its log is replayed", |info| info["state"]["messages"] == 2).await;
    assert_eq!(js.publish("S", &body()).await, 3);
    assert_eq!(js.fetch_wait("S", "c", 3).await.len(), 3);
    let bytes = js.ok("STREAM.INFO.S", Value::Null).await["state"]["bytes"].clone();
    assert_eq!(js.ok("INFO", Value::Null).await["storage"], bytes);
    server.kill().await;
    server.restart().await;
    assert_readable(&mut JetStream::connect(&server).await, 3).await;
}

#[tokio::test]
async fn a_follower_catches_up_after_file_descriptors_ran_out() {
    if !target().is_myelin() {
        return;
    }
    let cluster = JetStreamCluster::start(&target(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    let replicas = cluster.await_replicas(0, "S").await;
    let leader = cluster.stream_leader(0, "S").await;
    let follower = &cluster.servers()[(leader + 1) % 3];
    limit_open_files(follower, 0);
    publish(&mut JetStream::connect(&cluster.servers()[leader]).await, "S", MIB).await;
    follower.await_log("is being reopened").await;
    limit_open_files(follower, 256);
    cluster.await_healthy().await;
    cluster.assert_same_digest("S", &replicas).await;
}

#[tokio::test]
async fn connections_leave_file_descriptors_to_the_store() {
    if !target().is_myelin() {
        return;
    }
    let server = Builder::new(&target()).config(CONFIG).open_files(128, 128).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    let mut leaked = Vec::new();
    loop {
        let mut connection = TcpStream::connect(server.client_addr()).await.unwrap();
        if connection.read_u8().await.is_err() {
            break;
        }
        leaked.push(connection);
    }
    publish(&mut js, "S", MIB).await;
    assert_eq!(server.get("/healthz").await.status, 200);
    assert!(leaked.len() > 64, "{} connections", leaked.len());
}

#[tokio::test]
async fn the_default_memory_store_follows_gomemlimit() {
    let config = "jetstream { store_dir: \"%DIR%/js\" }";
    let server =
        Builder::new(&target()).config(config).env("GOMEMLIMIT", "256MiB").monitoring().start().await;
    assert_eq!(server.get_json("/jsz").await["config"]["max_memory"], 192 * MIB);
}

#[tokio::test]
async fn large_messages_of_many_clients_share_a_small_read_budget() {
    let server = Builder::new(&target()).env("GOMEMLIMIT", "16MiB").start().await;
    let mut publishers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let mut client = Client::ready(&server).await;
        publishers.spawn(async move {
            for bytes in [100_000, 1 << 20, 10, 1 << 20] {
                client.publish("large", &"x".repeat(bytes)).await;
            }
            client.flush().await;
            client
        });
    }
    assert_eq!(publishers.join_all().await.len(), 8);
}
