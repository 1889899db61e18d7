//! Single-server features on replicated streams. The checks share one encrypted cluster to save CPU.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, headers};
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};
use testkit::{Client, Wire};

use super::api::{myelin, refusal};
use crate::jetstream::{files, snapshot};

/// Stream, consumer and subject. On a route, `@` also separates an ack subject from the message's subject.
const NAMES: [(&str, &str, &str); 3] = [
    ("größe-流", "käufer-消", "größe.流"),
    ("a@b:c=$d%2E#", "e@f:g=$h%2E#", "$a.b@c.@"),
    ("\"a\",{b}'", "[c];\"d\"?", "a*b.c>d.\"e\""),
];
/// The streams of [`NAMES`], the bucket and the stream with the secret.
const HA_ASSETS: usize = NAMES.len() + 2;
const KEYS: u64 = 48;
const SECRET: &str = "open-sesame";

#[tokio::test]
async fn backup_names_encryption_limits_and_advisories_work_on_r3() {
    let mut cluster = JetStreamCluster::start_with(&myelin(), 3, |at| {
        let options = format!("cipher: aes, key: \"key-of-n{at}\", limits {{ max_ha_assets: {HA_ASSETS} }}");
        format!("jetstream {{ store_dir: \"%DIR%/js\", {options} }}\n{ACCOUNTS}")
    })
    .await;
    // First, because leader balancing leaves a cluster with one stream alone.
    a_backup_is_a_point_in_time_and_restores_as_r3(&cluster).await;
    a_backup_waits_for_its_subscriber_on_another_server(&cluster).await;
    a_wildcard_on_another_server_binds_no_push_consumer(&cluster).await;
    unusual_names_work_through_a_follower(&cluster).await;
    an_encrypted_stream_survives_a_wipe(&mut cluster).await;
    max_ha_assets_limits_only_replicated_streams(&cluster).await;
    removing_a_server_sends_an_advisory(&cluster).await;
}

fn r3(name: &str, subject: &str) -> Value {
    json!({"name": name, "subjects": [subject], "storage": "file", "num_replicas": 3})
}

async fn follower(cluster: &JetStreamCluster, stream: &str) -> usize {
    cluster.await_replicas(0, stream).await[1]
}

/// Stores a message exactly once, and returns its sequence. `id` is its `Nats-Msg-Id`.
async fn store(cluster: &JetStreamCluster, via: usize, subject: &str, id: &str, body: &str) -> u64 {
    recovers(&format!("a message on {subject} is stored"), async || {
        let mut wire = Wire::login(cluster[via].client_addr(), None).await.unwrap();
        let block = headers(&[("Nats-Msg-Id", id)]);
        let ack = wire.request(subject, &block, body).await.map_err(|error| error.to_string())?;
        ack["seq"].as_u64().filter(|sequence| *sequence > 0).ok_or_else(|| ack.to_string())
    })
    .await
}

/// About 20 kB that the archive's compression cannot shrink.
fn noise(seed: u64) -> String {
    let (mut hasher, mut text) = (DefaultHasher::new(), String::new());
    for _ in 0..1024 {
        hasher.write_u64(seed);
        text.push_str(&hasher.finish().to_string());
    }
    text
}

async fn a_backup_is_a_point_in_time_and_restores_as_r3(cluster: &JetStreamCluster) {
    let mut bucket = r3("KV_b", "$KV.b.>");
    bucket["max_msgs_per_subject"] = json!(1);
    cluster.api(0, "STREAM.CREATE.KV_b", &bucket).await;
    let via = follower(cluster, "KV_b").await;
    for key in 1..=KEYS {
        store(cluster, via, &format!("$KV.b.{key}"), &format!("old{key}"), &noise(key)).await;
    }
    let last_key = json!({"last_by_subj": format!("$KV.b.{KEYS}")});
    let before = cluster.api(via, "STREAM.MSG.GET.KV_b", &last_key).await;
    let copy = back_up_under_writes(cluster, via).await;
    assert!(copy.chunks > 2, "{} chunks, then {:?}", copy.chunks, copy.end);

    let mut js = JetStream::connect(&cluster[via]).await;
    js.ok("STREAM.DELETE.KV_b", Value::Null).await;
    let restored = snapshot::put(&mut js, "KV_b", &copy, 128 << 10).await;
    assert!(restored.get("error").is_none(), "{restored}");
    assert_eq!(cluster.await_replicas(via, "KV_b").await.len(), 3);
    let info = cluster.api(via, "STREAM.INFO.KV_b", &Value::Null).await;
    for field in ["messages", "num_subjects", "last_seq"] {
        assert_eq!(info["state"][field], KEYS, "{info}");
    }
    assert_eq!(cluster.api(via, "STREAM.MSG.GET.KV_b", &last_key).await["message"], before["message"]);
    cluster.assert_same_digest("KV_b", &[0, 1, 2]).await;
}

/// Overwrites a key before acknowledging each chunk, starting with the key that the backup reads last.
async fn back_up_under_writes(cluster: &JetStreamCluster, via: usize) -> snapshot::Copy {
    let mut js = JetStream::connect(&cluster[via]).await;
    let request = json!({"chunk_size": 131_072, "window_size": 131_072});
    let (answer, _) = snapshot::begin(&mut js, "KV_b", request).await;
    assert!(answer.get("error").is_none(), "{answer}");
    let (mut archive, mut chunks) = (Vec::new(), 0_usize);
    let end = loop {
        let frame = js.client.next().await;
        if frame.verb() == "HMSG" || frame.payload().is_empty() {
            break frame.text();
        }
        archive.extend_from_slice(frame.payload());
        let key = KEYS - chunks as u64;
        assert!(store(cluster, via, &format!("$KV.b.{key}"), &format!("new{key}"), "new").await > KEYS);
        chunks += 1;
        let line = frame.line();
        if let [_, _, _, reply, _] = line.split(' ').collect::<Vec<_>>()[..] {
            js.client.publish(reply, "").await;
        }
    };
    snapshot::Copy { config: answer["config"].clone(), state: answer["state"].clone(), archive, end, chunks }
}

/// The `nats` CLI subscribes only after the response, and its wildcard inbox matches the deliver subject.
async fn a_backup_waits_for_its_subscriber_on_another_server(cluster: &JetStreamCluster) {
    let server = &cluster[follower(cluster, "KV_b").await];
    let (mut js, mut reader) = (JetStream::connect(server).await, Client::ready(server).await);
    reader.subscribe("late.*", "wildcard").await;
    reader.flush().await;
    let asked = Instant::now();
    js.ok("STREAM.SNAPSHOT.KV_b", json!({"deliver_subject": "late.copy", "window_size": 1024})).await;
    js.ok("STREAM.INFO.KV_b", Value::Null).await;
    reader.subscribe("late.copy", "literal").await;
    let first = reader.next().await.line();
    // The leader waits for two seconds at most.
    if asked.elapsed() < Duration::from_secs(2) {
        let second = reader.next().await.line();
        assert_eq!(first.replace("literal", "wildcard"), second.replace("literal", "wildcard"));
    }
}

async fn a_wildcard_on_another_server_binds_no_push_consumer(cluster: &JetStreamCluster) {
    let server = &cluster[follower(cluster, "KV_b").await];
    let (mut js, mut reader) = (JetStream::connect(server).await, Client::ready(server).await);
    reader.subscribe("push.>", "wildcard").await;
    reader.flush().await;
    let config = json!({"durable_name": "p", "deliver_subject": "push.p", "deliver_policy": "new"});
    js.ok("CONSUMER.CREATE.KV_b.p", json!({"stream_name": "KV_b", "config": config})).await;
    assert_eq!(js.ok("CONSUMER.INFO.KV_b.p", Value::Null).await["push_bound"], Value::Null);
    reader.subscribe("push.p", "literal").await;
    reader.flush().await;
    recovers("the consumer is bound", async || {
        let info = cluster.try_api(0, "CONSUMER.INFO.KV_b.p", &Value::Null).await?;
        if info["push_bound"] == true { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
}

async fn unusual_names_work_through_a_follower(cluster: &JetStreamCluster) {
    for (stream, consumer, subject) in NAMES {
        let via = (cluster.meta_leader(0).await + 1) % 3;
        cluster.api(via, &format!("STREAM.CREATE.{stream}"), &r3(stream, subject)).await;
        let via = follower(cluster, stream).await;
        assert_eq!(store(cluster, via, subject, "only", "data").await, 1);
        // The short ack wait repeats a delivery that a leader change has lost.
        let config = json!({"durable_name": consumer, "ack_policy": "explicit", "ack_wait": 1_000_000_000});
        let request = json!({"stream_name": stream, "config": config});
        cluster.api(via, &format!("CONSUMER.DURABLE.CREATE.{stream}.{consumer}"), &request).await;
        let next = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}");
        let message = recovers(&next, async || {
            let mut wire = Wire::login(cluster[via].client_addr(), None).await.unwrap();
            wire.publish(&next, "pull", "", r#"{"batch":1,"no_wait":true}"#).await.unwrap();
            let message = wire.response().await.map_err(|error| error.to_string())?;
            if message.payload == "data" { Ok(message) } else { Err(format!("{message:?}")) }
        })
        .await;
        assert_eq!(message.subject, subject);
        let ack = message.reply.unwrap();
        let mut client = Client::ready(&cluster[via]).await;
        let info_subject = format!("CONSUMER.INFO.{stream}.{consumer}");
        recovers(&ack, async || {
            client.publish(&ack, "").await;
            let info = cluster.try_api(via, &info_subject, &Value::Null).await?;
            if info["ack_floor"]["stream_seq"] == 1 { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
}

async fn an_encrypted_stream_survives_a_wipe(cluster: &mut JetStreamCluster) {
    cluster.api(0, "STREAM.CREATE.E", &r3("E", SECRET)).await;
    store(cluster, 0, SECRET, SECRET, SECRET).await;
    let first = json!({"seq": 1});
    let before = cluster.api(0, "STREAM.MSG.GET.E", &first).await;
    let wiped = cluster.await_replicas(0, "E").await[0];
    cluster[wiped].kill().await;
    fs::remove_dir_all(cluster.store_dir(wiped)).unwrap();
    cluster[wiped].restart().await;
    cluster.await_healthy().await;
    cluster.move_leader("E", wiped).await;
    assert_eq!(cluster.api(wiped, "STREAM.MSG.GET.E", &first).await["message"], before["message"]);

    // Killing the servers keeps their WALs, and no file changes during the search.
    cluster.kill_all().await;
    for at in 0..3 {
        let paths = files(&cluster.store_dir(at));
        assert!(!paths.is_empty());
        for path in paths {
            let bytes = fs::read(&path).unwrap();
            assert!(!String::from_utf8_lossy(&bytes).contains(SECRET), "plain text in {}", path.display());
        }
        cluster[at].restart().await;
    }
    cluster.await_healthy().await;
    cluster.assert_same_digest("E", &[0, 1, 2]).await;
}

async fn max_ha_assets_limits_only_replicated_streams(cluster: &JetStreamCluster) {
    let mut config = r3("X", "x");
    let text = refusal(10005, async || cluster.try_api(0, "STREAM.CREATE.X", &config).await).await;
    assert!(text.contains("miscellaneous issue"), "{text}");
    config["num_replicas"] = json!(1);
    cluster.api(0, "STREAM.CREATE.X", &config).await;
    // The operator's scale-down check relies on these two values. `ha_assets` includes the meta group.
    let jsz = cluster[0].get_json("/jsz").await;
    assert_eq!(jsz["limits"]["max_ha_assets"], HA_ASSETS);
    assert_eq!(jsz["ha_assets"], HA_ASSETS + 1);
}

async fn removing_a_server_sends_an_advisory(cluster: &JetStreamCluster) {
    let leader = cluster.meta_leader(0).await;
    let removed = (leader + 1) % 3;
    let jsz = cluster[removed].get_json("/jsz").await;
    assert!(jsz["meta_cluster"].get("non_voter").is_none(), "{jsz}");
    let mut listener = Client::user(&cluster[leader], "sys", "sys").await;
    listener.subscribe("$JS.EVENT.ADVISORY.SERVER.REMOVED", "1").await;
    let request = json!({"peer": format!("n{removed}")});
    recovers("the server is removed", async || {
        match cluster.try_system_api(leader, "SERVER.REMOVE", &request).await {
            // An earlier attempt timed out, but succeeded.
            Err(error) if error.contains("10044") => Ok(Value::Null),
            result => result,
        }
    })
    .await;
    let advisory: Value = serde_json::from_str(&listener.message().await.payload).unwrap();
    assert_eq!(
        json!([advisory["type"], advisory["server"], advisory["server_id"], advisory["cluster"]]),
        json!(["io.nats.jetstream.advisory.v1.server_removed", request["peer"], jsz["server_id"], "c1"])
    );
}
