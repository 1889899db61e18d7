//! Streams that are written only to their blocks, and read back from outside the page cache.

use serde_json::json;
use testkit::jetstream::JetStream;
use testkit::{Builder, Server, Target};

use crate::memory::metric;

const MESSAGES: usize = 1000;
const REFERENCED: &str = "myelin_jetstream_log_referenced_bytes_total";

fn payload(seq: usize) -> String {
    format!("{seq:04}").repeat(750)
}

/// Creates the stream `S` and stores an atomic batch, whose small messages are certain to share a commit.
async fn store_batch(server: &Server, compression: &str) {
    let mut js = JetStream::connect(server).await;
    js.stream(json!({"name": "S", "allow_atomic": true, "allow_direct": true, "compression": compression}))
        .await;
    for seq in 1..=MESSAGES {
        let pairs =
            [("Nats-Batch-Id", "b"), ("Nats-Batch-Sequence", &seq.to_string()), ("Nats-Batch-Commit", "1")];
        let headers = testkit::jetstream::headers(&pairs[..if seq < MESSAGES { 2 } else { 3 }]);
        assert!(!js.request("S", &headers, &payload(seq)).await.payload.contains("error"));
    }
}

fn evict(server: &Server) {
    for file in super::files(server.dir()).iter().flat_map(std::fs::File::open) {
        file.sync_data().unwrap();
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
}

#[tokio::test]
async fn small_messages_are_written_once_and_survive_a_kill_and_a_new_key() {
    let config = |keys: &str| format!("jetstream {{ store_dir: \"%DIR%/js\"\n{keys} }}");
    for (compression, before, after) in
        [("none", "", ""), ("s2", "", "key: one"), ("s2", "key: one", "key: two, prev_key: one")]
    {
        let mut server = Builder::new(&Target::myelin()).config(config(before)).monitoring().start().await;
        store_batch(&server, compression).await;
        assert!(metric(&server, REFERENCED, &[]).await > 3_000_000);
        server.write_config(&config(after));
        for _ in 0..2 {
            server.kill().await;
            server.restart().await;
        }
        let mut js = JetStream::connect(&server).await;
        js.consumer("S", json!({"durable_name": "c", "ack_policy": "none"})).await;
        evict(&server);
        assert_eq!(js.request("$JS.API.DIRECT.GET.S", "", r#"{"seq": 700}"#).await.payload, payload(700));
        let delivered = js.fetch("S", "c", MESSAGES).await.into_iter().map(|message| message.payload);
        assert!(delivered.eq((1..=MESSAGES).map(payload)), "{compression} with {after:?}");
    }
}
