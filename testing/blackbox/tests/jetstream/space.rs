//! What streams take of the disk and of descriptors, and that they give it back.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::{Builder, eventually};

use super::files;
use super::storage::{store, stream_dirs};
use crate::target;

/// Files below a directory in which a word stands.
fn having(dir: &Path, word: &str) -> Vec<PathBuf> {
    let mut found = files(dir);
    found.retain(|file| fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(word)));
    found
}

#[tokio::test]
async fn an_update_of_compression_counts_without_a_restart() {
    if !target().is_myelin() {
        // The reference compresses only blocks that are full.
        return;
    }
    let mut server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    let body = "x".repeat(500_000);
    js.stream(json!({"name": "S"})).await;
    js.publish("S", "before").await;
    js.ok("STREAM.UPDATE.S", json!({"name": "S", "compression": "s2", "allow_direct": true})).await;
    js.publish("S", &body).await;
    server.stop().await;
    let bytes: u64 = files(&stream_dirs(&server)[0]).iter().map(|file| file.metadata().unwrap().len()).sum();
    assert!(bytes < 50_000, "{bytes} bytes");
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    assert!(js.request("$JS.API.DIRECT.GET.S.S", "", "").await.payload == body);
}

#[tokio::test]
async fn an_erased_message_is_in_no_file() {
    for crashes in [false, true] {
        let mut server = Builder::new(&target()).config(CONFIG).start().await;
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "S"})).await;
        js.publish_with("S", &[("Nats-Msg-Id", "secret")], "secret").await;
        js.publish("S", "public").await;
        js.ok("STREAM.MSG.DELETE.S", json!({"seq": 1})).await;
        if crashes {
            server.kill().await;
            server.restart().await;
        }
        server.stop().await;
        let [secret, public] = ["secret", "public"].map(|word| having(&store(&server), word));
        assert_eq!((secret, public.len()), (Vec::new(), 1));
    }
}

#[tokio::test]
async fn the_erasure_of_a_compressed_message_continues_after_a_crash_and_during_a_shutdown() {
    if !target().is_myelin() {
        return;
    }
    for waits in [false, true] {
        let mut server = Builder::new(&target()).config(CONFIG).start().await;
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "S", "compression": "s2"})).await;
        js.publish("S", "secret").await;
        js.publish("S", &"x".repeat(1000)).await;
        js.ok("STREAM.MSG.DELETE.S", json!({"seq": 1})).await;
        let streams = store(&server).join("streams");
        // The block has been copied, and the original waits for the next checkpoint.
        let is_index = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "idx");
        eventually("the copy", async || {
            (files(&streams).iter().filter(is_index).count() == 2 || having(&streams, "secret").is_empty())
                .then_some(())
        })
        .await;
        server.kill().await;
        server.restart().await;
        if waits {
            eventually("the erasure ends", async || having(&streams, "secret").is_empty().then_some(()))
                .await;
        }
        server.stop().await;
        assert_eq!(having(&streams, "secret"), [""; 0].map(PathBuf::from));
    }
}

/// The entry of the catalogue that made the stream stands in the first segment.
#[tokio::test]
async fn the_log_does_not_grow_with_what_passes_through_a_stream() {
    if !target().is_myelin() {
        return;
    }
    let server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "retention": "interest"})).await;
    let first = files(&store(&server).join("log")).remove(0);
    let body = "x".repeat(1_000_000);
    // A little more than four segments.
    for _ in 0..280 {
        js.publish("S", &body).await;
    }
    eventually("the first segment goes", async || (!first.exists()).then_some(())).await;
}

#[tokio::test]
async fn what_is_purged_or_erased_leaves_the_files_of_a_stream_at_rest() {
    if !target().is_myelin() {
        // The files of the reference are others.
        return;
    }
    let mut server = Builder::new(&target()).config(CONFIG).start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "PACKED", "compression": "s2"})).await;
    js.stream(json!({"name": "LARGE"})).await;
    js.publish("PACKED", "erased").await;
    js.publish("PACKED", &"x".repeat(1000)).await;
    for _ in 0..12 {
        js.publish("LARGE", &"purged".repeat(160_000)).await;
    }
    server.stop().await;
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    let streams = store(&server).join("streams");
    let blocks = ["erased", "purged"].map(|word| having(&streams, word).remove(0));
    js.ok("STREAM.MSG.DELETE.PACKED", json!({"seq": 1})).await;
    js.ok("STREAM.PURGE.LARGE", Value::Null).await;
    eventually("the blocks go", async || blocks.iter().all(|block| !block.exists()).then_some(())).await;
    assert!(having(&streams, "erased").is_empty());
}

#[tokio::test]
async fn streams_may_be_more_than_open_files() {
    if !target().is_myelin() {
        // The reference closes files by the clock.
        return;
    }
    let server = Builder::new(&target()).config(CONFIG).open_files(8, 64).start().await;
    let mut js = JetStream::connect(&server).await;
    for number in 0..80 {
        let name = format!("S{number}");
        js.stream(json!({"name": name})).await;
        js.publish(&name, "x").await;
        js.publish(&name, "y").await;
        // An erasure makes it write its files.
        js.ok(&format!("STREAM.MSG.DELETE.{name}"), json!({"seq": 2})).await;
        let written =
            || stream_dirs(&server).get(number).filter(|dir| dir.join("checkpoint").exists()).map(drop);
        eventually("it has a checkpoint", async || written()).await;
    }
}

#[tokio::test]
async fn streams_that_are_being_written_may_be_more_than_open_files() {
    if !target().is_myelin() {
        return;
    }
    let mut server = Builder::new(&target()).config(CONFIG).open_files(64, 64).start().await;
    let mut js = JetStream::connect(&server).await;
    let names = Vec::from_iter((0..70).map(|number| format!("S{number}")));
    for name in &names {
        js.stream(json!({"name": name, "allow_direct": true})).await;
    }
    // From the second round on, each message writes the one before to the block.
    let body = |name: &str, sequence: u64| format!("{name}-{sequence}{}", ".".repeat(70_000));
    for sequence in 1..=4 {
        for name in &names {
            assert_eq!(js.publish(name, &body(name, sequence)).await, sequence);
        }
    }
    server.stop().await;
    server.restart().await;
    let mut js = JetStream::connect(&server).await;
    for (name, sequence) in names.iter().flat_map(|name| (1..=4).map(move |sequence| (name, sequence))) {
        let get = json!({"seq": sequence}).to_string();
        assert!(
            js.request(&format!("$JS.API.DIRECT.GET.{name}"), "", &get).await.payload == body(name, sequence)
        );
    }
}
