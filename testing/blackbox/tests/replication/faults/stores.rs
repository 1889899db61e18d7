//! One server comes back with a wiped, old or corrupted store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::workload::{STREAMS, Workload};

use super::{assert_counted, common_leader, loaded};

/// Long enough for several rounds of elections.
const ELECTIONS: Duration = Duration::from_secs(10);

/// Restarts a server and at once asks for it to lead, before it can have repaired itself.
async fn restart_as_leader(cluster: &mut JetStreamCluster, load: Workload, at: usize) {
    cluster[at].restart().await;
    let body = json!({"placement": {"preferred": format!("n{at}")}});
    for stream in STREAMS {
        // A refusal is as good as a handover. `verify` insists later.
        let _ = cluster.try_api((at + 1) % 3, &format!("STREAM.LEADER.STEPDOWN.{stream}"), &body).await;
    }
    load.verify(cluster).await;
}

#[tokio::test]
async fn the_store_of_the_leader_is_wiped() {
    let (mut cluster, load) = loaded("file").await;
    let leader = common_leader(&cluster, &load).await;
    cluster[leader].kill().await;
    fs::remove_dir_all(cluster.store_dir(leader)).unwrap();
    restart_as_leader(&mut cluster, load, leader).await;
}

/// Only `n2` has the latest writes. The other two are a majority, and must not continue without it.
#[tokio::test]
#[ignore = "long"]
async fn long_a_wiped_server_meets_one_that_is_behind() {
    let (mut cluster, load) = loaded("file").await;
    cluster[0].kill().await;
    load.await_progress().await;
    cluster[1].kill().await;
    cluster[2].kill().await;
    fs::remove_dir_all(cluster.store_dir(1)).unwrap();
    cluster[0].restart().await;
    cluster[1].restart().await;
    let progress = tokio::time::timeout(ELECTIONS, load.await_progress()).await;
    cluster[2].restart().await;
    load.verify(&cluster).await;
    assert!(progress.is_err(), "writes were accepted without the only current replica");
}

#[tokio::test]
async fn the_store_of_the_leader_is_rolled_back() {
    let (mut cluster, load) = loaded("file").await;
    let (store, copy) = (cluster.store_dir(0), cluster[0].dir().join("copy"));
    cluster[0].stop().await;
    assert!(Command::new("cp").arg("-a").args([&store, &copy]).status().unwrap().success());
    cluster[0].restart().await;
    for stream in STREAMS {
        cluster.move_leader(stream, 0).await;
    }
    load.await_progress().await;
    cluster[0].kill().await;
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&copy, &store).unwrap();
    restart_as_leader(&mut cluster, load, 0).await;
}

#[tokio::test]
async fn bits_flip_in_a_closed_block() {
    corrupt(Files::Largest, flip_bits).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_closed_block_is_truncated() {
    corrupt(Files::Largest, truncate).await;
}

#[tokio::test]
async fn bits_flip_in_every_file_with_messages() {
    corrupt(Files::All, flip_bits).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_every_file_with_messages_is_truncated() {
    corrupt(Files::All, truncate).await;
}

enum Files {
    /// The largest message block, after a clean stop.
    Largest,
    /// Blocks and logs, after a kill.
    All,
}

async fn corrupt(which: Files, damage: fn(&mut Vec<u8>, &[usize])) {
    let (mut cluster, load) = loaded("file").await;
    if matches!(which, Files::Largest) {
        load.fill(&cluster[0], 5, true).await;
    }
    let victim = common_leader(&cluster, &load).await;
    cluster[victim].stop().await;
    let paths = match which {
        Files::Largest => {
            let mut blocks = files(&cluster.store_dir(victim));
            // nats-server keeps Raft logs in blocks too, under the system account.
            blocks.retain(|path| path.extension().is_some_and(|extension| extension == "blk"));
            blocks.retain(|path| path.iter().any(|part| part == "streams"));
            Vec::from_iter(blocks.into_iter().max_by_key(|path| path.metadata().unwrap().len()))
        }
        Files::All => {
            cluster[victim].restart().await;
            cluster.await_healthy().await;
            load.await_progress().await;
            cluster[victim].kill().await;
            files(&cluster.store_dir(victim))
        }
    };
    let mut damaged = 0;
    for path in paths {
        let mut bytes = fs::read(&path).unwrap();
        let messages = message_offsets(&bytes);
        if !messages.is_empty() {
            damage(&mut bytes, &messages);
            fs::write(&path, bytes).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0, "no file holds messages");
    restart_as_leader(&mut cluster, load, victim).await;
    let event = if matches!(which, Files::Largest) { "repairs" } else { "snapshots_installed" };
    assert_counted(&cluster[victim], event).await;
}

fn message_offsets(bytes: &[u8]) -> Vec<usize> {
    // Most of a WAL segment is preallocated zeros, which are slow to search in a debug build.
    let pages = bytes.chunks(4096).enumerate().filter(|(_, page)| **page != [0; 4096]);
    let offsets = pages.flat_map(|(number, page)| number * 4096..number * 4096 + page.len());
    offsets.filter(|at| bytes[*at] == b'm' && bytes[*at..].starts_with(b"message-")).collect()
}

/// Hits several neighbouring messages, because some are deleted.
fn flip_bits(bytes: &mut Vec<u8>, messages: &[usize]) {
    for at in messages.iter().skip(messages.len() / 2).take(10) {
        bytes.as_mut_slice()[*at] ^= 1;
    }
}

fn truncate(bytes: &mut Vec<u8>, messages: &[usize]) {
    bytes.truncate(messages[messages.len() / 2]);
}

fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    fs::read_dir(path).unwrap().flat_map(|entry| files(&entry.unwrap().path())).collect()
}
