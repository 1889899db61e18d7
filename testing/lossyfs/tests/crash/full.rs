//! A disk without space: the server refuses and says so, and has everything when there is space again.
//!
//! This file system cannot preallocate, so the server has no reserve to draw on.

use std::fs;
use std::io::Write;

use lossyfs::Mounted;
use serde_json::json;
use testkit::jetstream::JetStream;
use testkit::{Builder, Client, Target, eventually};

use crate::files::sync_directory;

/// Bytes that the file system holds, and those of a file that makes space when it goes.
const CAPACITY: u64 = 12 << 20;
const BALLAST: usize = 4 << 20;
/// Bytes of a message, and how many there may be.
const BODY: usize = 200_000;
const MESSAGES: u64 = 400;

/// A user who hears what the server tells of itself; everybody else is in the global account.
const SYSTEM: &str = "accounts { $SYS { users: [{user: s, password: s}] } }\n";

fn body(number: u64) -> String {
    format!("{number},").repeat(BODY / 8)
}

async fn get(js: &mut JetStream, sequence: u64) -> String {
    js.request("$JS.API.DIRECT.GET.S", "", &json!({"seq": sequence}).to_string()).await.payload
}

/// Takes the rest of the disk, and returns the file that holds it.
fn fill(disk: &Mounted) -> std::path::PathBuf {
    let path = disk.path().join("rest");
    let mut file = fs::File::create(&path).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    path
}

async fn fill_and_end(kills: bool) {
    let disk = Mounted::new(CAPACITY).unwrap();
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; BALLAST]).unwrap();
    let config = format!(
        "server_name: js\njetstream {{ store_dir: \"{}/js\", max_file_store: 1GB }}\n{SYSTEM}",
        disk.path().display()
    );
    let mut server = Builder::new(&Target::myelin()).config(config).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    for (name, storage) in [("S", "file"), ("OTHER", "file"), ("M", "memory")] {
        let config = json!({"name": name, "subjects": [name], "storage": storage, "allow_direct": true});
        js.stream(config).await;
    }
    js.publish("OTHER", "x").await;
    let mut system = Client::user(&server, "s", "s").await;
    system.subscribe("$JS.EVENT.ADVISORY.SERVER.OUT_OF_STORAGE", "full").await;
    system.subscribe("$JS.EVENT.ADVISORY.STREAM.FAILED.S", "failed").await;
    system.flush().await;
    let mut stored = 0;
    while js.publish_with("S", &[], &body(stored + 1)).await.get("error").is_none() {
        stored += 1;
        assert!(stored < MESSAGES, "the disk takes everything");
    }
    assert_eq!(js.publish("M", "x").await, 1);
    let advisory = system.message().await.payload;
    assert!(
        advisory.contains("v1.server_out_of_space") && advisory.contains(r#""server":"js""#),
        "{advisory}"
    );
    system.expect_silence().await;
    assert_eq!(get(&mut js, stored).await, body(stored));
    let read = js.ok("STREAM.MSG.GET.S", json!({"last_by_subj": "S"})).await;
    assert_eq!(read["message"]["seq"], stored, "{read}");
    assert_eq!(server.get("/healthz").await.status, 200, "{}", server.log());
    if kills {
        server.kill().await;
        disk.crash(1);
    } else {
        server.stop().await;
    }
    fs::remove_file(&ballast).unwrap();

    // What a crash could bring back still takes space.
    sync_directory(disk.path());
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!(server.get("/healthz").await.status, 200, "{}", server.log());
    for sequence in 1..=stored {
        assert!(get(&mut js, sequence).await == body(sequence), "{sequence} is gone");
    }
    assert!(js.publish("S", "x").await > stored);
    assert_eq!(js.publish("OTHER", "x").await, 2);
    assert_eq!(server.get("/healthz").await.status, 200, "{}", server.log());
}

/// The WAL resumes once there is space again. A stop does not wait for that.
async fn stall_and_resume(stops: bool) {
    let disk = Mounted::new(8 << 20).unwrap();
    let config = format!("jetstream {{ store_dir: \"{}/js\" }}", disk.path().display());
    let mut server = Builder::new(&Target::myelin()).config(config).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "allow_direct": true})).await;
    js.publish("S", "first").await;
    let (rest, inbox) = (fill(&disk), js.new_inbox());
    // Unlike messages, these are not refused on a full disk. Together they exceed the WAL's current segment.
    for name in ["a", "b", "c"] {
        let request =
            json!({"stream_name": "S", "config": {"durable_name": name, "metadata": {"a": body(0)}}});
        js.send(&format!("$JS.API.CONSUMER.CREATE.S.{name}"), &inbox, "", &request.to_string()).await;
    }
    server.await_log("cannot be written and is retrying").await;
    let health = server.get("/healthz").await;
    assert!(health.status == 503 && health.body.contains("No space left"), "{health:?}");
    assert_eq!(server.get("/healthz?js-enabled-only=true").await.status, 200);
    if stops {
        server.stop().await;
    }
    fs::remove_file(rest).unwrap();
    sync_directory(disk.path());
    if stops {
        server.restart().await;
    }
    eventually("it is healthy", async || (server.get("/healthz").await.status == 200).then_some(())).await;
    let mut js = JetStream::connect(&server).await;
    eventually("it accepts messages", async || {
        (js.publish_with("S", &[], "second").await["seq"] == 2).then_some(())
    })
    .await;
    server.kill().await;
    disk.crash(1);
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert_eq!([get(&mut js, 1).await, get(&mut js, 2).await], ["first", "second"]);
}

/// The disk fills up under load; then the power is lost, or the server stops.
pub(crate) fn a_full_disk_refuses_and_loses_nothing() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for kills in [true, false] {
        runtime.block_on(fill_and_end(kills));
        runtime.block_on(stall_and_resume(!kills));
    }
}
