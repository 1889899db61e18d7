//! A rescue gives up volumes that later return. Their copies are set aside, and the administrator recovers them.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};
use testkit::{Client, Server};

use crate::backup::Nats;
use crate::jetstream::files;
use crate::target;

/// Runs `myelin set-aside` on the server's store, and returns its output.
async fn command(server: &Server, arguments: &[&str], code: i32) -> String {
    let mut command = tokio::process::Command::new(&server.target().binary);
    command.current_dir(server.dir()).arg("set-aside").args(arguments).args(["-c", "server.conf"]);
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

async fn await_text(server: &Server, path: &str, holds: impl Fn(&str) -> bool) {
    recovers(path, async || {
        let body = server.get(path).await.body;
        if body.lines().any(&holds) { Ok(()) } else { Err(body) }
    })
    .await;
}

async fn await_count(server: &Server, count: &str) {
    let is_count =
        |line: &str| line.starts_with("myelin_jetstream_set_aside_copies") && line.ends_with(count);
    await_text(server, "/metrics", is_count).await;
}

/// Stream `S` has continued without its second message, which is in the directory `volume` of `n0`.
async fn rescued_cluster() -> JetStreamCluster {
    let config = format!("jetstream {{ store_dir: \"%DIR%/js\", key: secret }}\n{ACCOUNTS}");
    let mut cluster = JetStreamCluster::start_with(&target(), 3, |_| config.clone()).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "explicit"})).await;
    js.publish("S", "early").await;
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
    cluster[2].stop().await;
    js.publish("S", "late").await;
    for at in [0, 1] {
        cluster[at].kill().await;
        fs::rename(cluster.store_dir(at), cluster[at].dir().join("volume")).unwrap();
    }
    for at in [2, 1, 0] {
        cluster[at].restart().await;
    }
    await_text(&cluster[2], "/healthz", |line| line.contains("request $JS.API.META.RESCUE")).await;
    cluster.try_system_api(2, "META.RESCUE", &json!({"quorum_needed": 1})).await.unwrap();
    cluster.await_healthy().await;
    assert_eq!(cluster.api(2, "STREAM.INFO.S", &Value::Null).await["state"]["messages"], 1);
    cluster
}

#[tokio::test]
async fn the_copy_that_a_rescued_stream_lacks_is_reported_exported_and_removed() {
    let mut cluster = rescued_cluster().await;
    cluster[0].stop().await;
    fs::remove_dir_all(cluster.store_dir(0)).unwrap();
    fs::rename(cluster[0].dir().join("volume"), cluster.store_dir(0)).unwrap();
    // The advisory can precede the account's routes, so the watcher subscribes on n0 before that meets its peers.
    cluster.isolate(0);
    cluster[0].restart().await;
    let mut watcher = Client::ready(&cluster[0]).await;
    watcher.subscribe("$JS.EVENT.ADVISORY.STREAM.SET_ASIDE.S", "1").await;
    cluster.heal();
    await_count(&cluster[0], " 1").await;
    let advisory: Value = serde_json::from_str(&watcher.message().await.payload).unwrap();
    let id = advisory["file"].as_str().unwrap();
    cluster.await_healthy().await;
    cluster[0].stop().await;
    cluster[0].restart().await;
    let server = &cluster[0];
    await_text(server, "/healthz?details=true", |line| line.contains(id)).await;

    let listing = command(server, &["list"], 0).await;
    assert!(listing.contains(&format!("{id}  $G/S")) && listing.contains("another copy"), "{listing}");
    let lines = command(server, &["export", id], 0).await;
    let data = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["data"].take());
    assert_eq!(Vec::from_iter(data), ["ZWFybHk=", "bGF0ZQ=="]);
    command(server, &["export", id, "out"], 0).await;
    let is_own_block = |file: &PathBuf| file.to_string_lossy().contains(id) && file.ends_with("1.blk");
    fs::remove_file(files(server.dir()).into_iter().find(is_own_block).unwrap()).unwrap();
    assert!(command(server, &["export", id], 1).await.contains("the export has only its readable part"));
    assert!(command(server, &["remove", "../streams"], 1).await.contains("no copy \"../streams\""));
    command(server, &["remove", id], 0).await;
    await_count(server, " 0").await;

    let other = testkit::jetstream::server(&target()).await;
    let Some(cli) = Nats::new(&other) else { return };
    cli.run(&format!("backup restore stream {}/out", server.dir().display())).await;
    assert_eq!(JetStream::connect(&other).await.fetch("S", "c", 2).await.len(), 2);
}

#[tokio::test]
async fn the_outdated_limits_of_a_rescued_catalogue_remove_no_messages() {
    rescue_outdated_limits(3).await;
}

#[tokio::test]
async fn a_scale_down_after_a_rescue_does_not_bring_outdated_limits_back() {
    rescue_outdated_limits(2).await;
}

async fn rescue_outdated_limits(replicas: u64) {
    let mut cluster = JetStreamCluster::start(&target(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3, "max_msgs": 1})).await;
    cluster.move_leader("S", 0).await;
    cluster.assert_same_digest("S", &[0, 1, 2]).await;
    cluster[2].stop().await;
    cluster.api(0, "STREAM.UPDATE.S", &json!({"name": "S", "num_replicas": 3, "max_msgs": 9})).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    for _ in 0..3 {
        js.publish("S", "kept").await;
    }
    for at in [0, 1] {
        cluster[at].kill().await;
    }
    cluster[2].restart().await;
    let rescue = json!({"quorum_needed": 1});
    recovers("the rescue", async || cluster.try_system_api(2, "META.RESCUE", &rescue).await).await;
    cluster.api(2, "STREAM.NAMES", &Value::Null).await;
    if replicas < 3 {
        // The catalogue records it, whatever the leaderless stream answers.
        let update = json!({"name": "S", "num_replicas": replicas, "max_msgs": 1});
        JetStream::connect(&cluster[2]).await.api("STREAM.UPDATE.S", &update).await;
    }
    for at in [0, 1] {
        cluster[at].restart().await;
    }
    cluster.await_healthy().await;
    // A create succeeds only with the configuration that the catalogue has.
    let info = cluster
        .api(2, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": replicas, "max_msgs": 9}))
        .await;
    assert_eq!(info["state"]["messages"], 3);
}
