//! Large messages that arrive slowly at a server with a memory limit.

use std::time::{Duration, Instant};

use serde_json::json;
use testkit::jetstream::JetStream;
use testkit::{Builder, Client, PATIENCE, Server, Target};
use tokio::task::JoinSet;

const SIZE: usize = 900_000;
/// The part of each message that arrives at once.
const START: usize = 70_000;
/// Longer than a message may go without progress.
const DURATION: Duration = Duration::from_secs(13);

/// A server with room for two large messages, and three clients of one account that have begun one each.
async fn begin_uploads() -> (Server, Vec<Client>) {
    let accounts =
        "accounts { A { users: [{user: a, password: p}] }, B { users: [{user: b, password: p}] } }";
    let server = Builder::new(&Target::myelin()).env("GOMEMLIMIT", "16MiB").config(accounts).start().await;
    let mut cameras = Vec::new();
    for _ in 0..3 {
        let mut camera = Client::user(&server, "a", "p").await;
        camera.send(format!("PUB picture {SIZE}\r\n{}", "x".repeat(START))).await;
        cameras.push(camera);
    }
    (server, cameras)
}

/// Sends the uploads in small pieces, at least one, for this long. Another account publishes meanwhile.
async fn upload_slowly(duration: Duration) {
    let (server, mut cameras) = begin_uploads().await;
    let (mut other, began, mut sent) = (Client::user(&server, "b", "p").await, Instant::now(), START);
    while sent == START || began.elapsed() < duration {
        other.publish("document", &"x".repeat(100_000)).await;
        other.flush().await;
        assert!(other.next_within(Duration::from_millis(500)).await.is_none());
        for camera in &mut cameras {
            camera.send([b'x'; 4096]).await;
        }
        sent += 4096;
    }
    let finish = |mut camera: Client| async move {
        camera.send(format!("{}\r\n", "x".repeat(SIZE - sent))).await;
        camera.flush().await;
    };
    JoinSet::from_iter(cameras.into_iter().map(finish)).join_all().await;
}

#[tokio::test]
async fn slow_uploads_finish_and_do_not_hold_up_another_account() {
    upload_slowly(Duration::ZERO).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_slow_uploads_outlast_the_limit_for_a_stall() {
    upload_slowly(DURATION).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_an_upload_that_stalls_is_closed_while_others_wait() {
    let (_server, cameras) = begin_uploads().await;
    let listen = |mut camera: Client| async move { camera.next_within(DURATION + PATIENCE).await };
    let first = JoinSet::from_iter(cameras.into_iter().map(listen)).join_next().await.unwrap().unwrap();
    assert_eq!(first.unwrap().bytes, b"-ERR 'Stale Connection'\r\n");
}

#[tokio::test]
async fn uploads_that_finish_together_do_not_overflow_the_queue_of_their_stream() {
    let config = r#"jetstream { store_dir: "%DIR%/js", max_buffered_size: 8MB }"#;
    let server = Builder::new(&Target::myelin()).config(config).start().await;
    JetStream::connect(&server).await.stream(json!({"name": "pictures"})).await;
    let mut cameras = Vec::new();
    for _ in 0..32 {
        let mut camera = JetStream::connect(&server).await;
        let inbox = camera.new_inbox();
        camera.client.send(format!("PUB pictures {inbox} {SIZE}\r\n{}", "x".repeat(SIZE))).await;
        cameras.push(camera.client);
    }
    for camera in &mut cameras {
        camera.send("\r\n").await;
    }
    for camera in &mut cameras {
        let ack = camera.message().await.payload;
        assert!(!ack.contains("error"), "{ack}");
    }
}
