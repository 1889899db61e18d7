//! The errors of a full server. Each remedy is followed as it is printed. `resources` removes messages.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster};
use testkit::{Builder, Target, eventually};

use super::resources::{flood, on_small_volume, publish_until_refused};

const HOUR: u64 = 3_600_000_000_000;
const BRIEF: u64 = 100_000_000;

fn config(options: &str) -> String {
    format!("jetstream {{ store_dir: \"%DIR%/js\"\n{options} }}\n")
}

async fn update(js: &mut JetStream, stream: &str, option: &str, value: u64) {
    let mut config = js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await["config"].take();
    config[option] = json!(value);
    js.ok(&format!("STREAM.UPDATE.{stream}"), config).await;
}

async fn await_accepted(js: &mut JetStream, remedy: &str, subject: &str, bytes: usize) {
    eventually(remedy, async || {
        let ack = js.publish_with(subject, &[("Nats-Msg-Id", remedy)], &"x".repeat(bytes)).await;
        ack.get("error").is_none().then_some(())
    })
    .await;
}

async fn await_problem(js: &mut JetStream, words: &str) {
    eventually(words, async || {
        js.ok("PROBLEMS", Value::Null).await.to_string().contains(words).then_some(())
    })
    .await;
}

#[tokio::test]
async fn indexes_and_ids_have_filled_the_storage() {
    let Some((mut volume, mut server, mut js)) = on_small_volume("max_file_store: 27MB").await else {
        return;
    };
    js.stream(json!({"name": "IDS", "subjects": ["ids.*"], "duplicate_window": HOUR})).await;
    let remedies =
        ["shorten duplicate_window", "lower max_bytes", "enlarge volume and max_file_store and restart"];
    for (round, remedy) in remedies.into_iter().enumerate() {
        let message = |number| {
            let headers = format!("NATS/1.0\r\nNats-Msg-Id: {round}-{number}\r\n\r\n");
            (format!("ids.{round}{number:01000}"), headers, "x".repeat(100))
        };
        let refusal = flood(&mut js, message).await;
        assert!(refusal.contains(remedy), "{refusal}");
        match round {
            0 => update(&mut js, "IDS", "duplicate_window", BRIEF).await,
            1 => update(&mut js, "IDS", "max_bytes", 4 << 20).await,
            _ => {
                volume.resize(64);
                server.stop().await;
                server.write_config(&format!(
                    "jetstream {{ store_dir: {:?}, max_file_store: 54MB }}",
                    volume.path()
                ));
                server.restart().await;
                js = JetStream::connect(&server).await;
            }
        }
        await_accepted(&mut js, remedy, "ids.after", 300_000).await;
        update(&mut js, "IDS", "duplicate_window", HOUR).await;
        update(&mut js, "IDS", "max_bytes", 0).await;
    }
}

#[tokio::test]
async fn the_volume_is_full() {
    let Some((mut volume, server, mut js)) = on_small_volume("").await else { return };
    volume.fill();
    publish_until_refused(&mut js).await;
    server.await_log("or enlarge the volume").await;
    await_problem(&mut js, "server's file storage is at 100%").await;
    volume.resize(64);
    await_accepted(&mut js, "enlarge the volume", "S", 300_000).await;
}

#[tokio::test]
async fn indexes_have_filled_the_memory() {
    let store = tempfile::tempdir().unwrap();
    let config = format!("jetstream {{ store_dir: {:?} }}", store.path());
    let start = |limit| Builder::new(&Target::myelin()).config(&config).env("GOMEMLIMIT", limit).start();
    let mut server = start("2MiB").await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s.*"]})).await;
    let message = |number| (format!("s.{number}"), String::new(), "x".to_owned());
    let refusal = flood(&mut js, message).await;
    assert!(
        refusal.ends_with("lower max_bytes, use fewer subjects, or raise the memory limit and restart"),
        "{refusal}"
    );
    await_accepted(&mut js, "use fewer subjects", "s.0", 1).await;

    update(&mut js, "S", "max_bytes", 10_000).await;
    update(&mut js, "S", "max_bytes", 0).await;
    for number in 0..1000 {
        js.publish(&format!("s.lowered{number}"), "x").await;
    }

    assert_eq!(flood(&mut js, message).await, refusal);
    server.stop().await;
    let server = start("16MiB").await;
    js = JetStream::connect(&server).await;
    for number in 0..1000 {
        js.publish(&format!("s.raised{number}"), "x").await;
    }
}

#[tokio::test]
async fn ids_have_filled_the_working_memory() {
    let with_memory = |size| config(&format!("max_memory_store: 0, max_working_memory: {size}"));
    for remedy in ["shorten duplicate_window", "raise max_working_memory"] {
        let mut server = Builder::new(&Target::myelin()).config(with_memory("64KB")).start().await;
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "S", "duplicate_window": HOUR})).await;
        let mut ack = Value::Null;
        for id in 0..2000 {
            ack = js.publish_with("S", &[("Nats-Msg-Id", &id.to_string())], "x").await;
        }
        assert!(ack.to_string().contains(remedy), "{ack}");
        if remedy.starts_with("shorten") {
            update(&mut js, "S", "duplicate_window", BRIEF).await;
        } else {
            server.reload(&with_memory("1MB")).await.unwrap();
        }
        await_accepted(&mut js, remedy, "S", 1).await;
    }
}

#[tokio::test]
async fn the_followers_are_full() {
    let limited = |size| config(&format!("max_file_store: {size}")) + ACCOUNTS;
    let sizes = ["64MB", "2MB", "2MB"];
    let mut cluster = JetStreamCluster::start_with(&Target::myelin(), 3, |at| limited(sizes[at])).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    for remedy in ["remove messages", "raise the storage limits"] {
        let refusal = flood(&mut js, |_| ("S".to_owned(), String::new(), "x".repeat(1000))).await;
        assert!(refusal.contains("replicas have room") && refusal.contains(remedy), "{refusal}");
        await_problem(&mut js, "server's file storage").await;
        if remedy == "remove messages" {
            js.ok("STREAM.PURGE.S", Value::Null).await;
        } else {
            let raised = cluster.config(1, &limited("64MB"));
            cluster[1].reload(&raised).await.unwrap();
        }
        await_accepted(&mut js, remedy, "S", 500_000).await;
    }
}
