//! Backups with the official command line tool, from each server into each server, whatever their stores are like.

use std::path::Path;

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream};
use testkit::{Builder, Server, Target, tools};

use super::snapshot::noise;
use crate::reference;

pub(super) async fn run(tool: &Path, server: &Server, args: &[&str]) -> String {
    let mut command = tools::nats_command(tool, server.dir());
    // A busy machine may need longer for the last answer than the tool waits by itself.
    command.args(["--timeout", "60s", "-s"]).arg(format!("nats://{}", server.client_addr())).args(args);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{args:?}: {text}");
    text
}

/// Everything of a stream: its messages with their headers, subjects and times, its state, and where its consumers are.
struct Content {
    messages: Vec<(String, String)>,
    state: Value,
    consumers: Vec<Value>,
}

async fn content(js: &mut JetStream) -> Content {
    let info = js.ok("STREAM.INFO.S", Value::Null).await;
    let mut messages = Vec::new();
    for sequence in 1..=info["state"]["last_seq"].as_u64().unwrap() {
        let message = js.request("$JS.API.DIRECT.GET.S", "", &json!({"seq": sequence}).to_string()).await;
        messages.push((message.headers, message.payload));
    }
    let mut consumers = Vec::new();
    for name in ["C", "D"] {
        let info = js.ok(&format!("CONSUMER.INFO.S.{name}"), Value::Null).await;
        let place = |member: &str| json!([info[member]["consumer_seq"], info[member]["stream_seq"]]);
        consumers.push(json!([
            info["config"],
            place("delivered"),
            info["ack_floor"]["consumer_seq"],
            info["num_ack_pending"],
            info["num_pending"]
        ]));
    }
    Content { messages, state: info["state"].clone(), consumers }
}

/// Fills a stream with these bodies, one of them deleted, and leaves two consumers in the middle of their work.
async fn fill(js: &mut JetStream, mut config: Value, bodies: &[String]) {
    config["name"] = json!("S");
    config["subjects"] = json!(["s.>"]);
    config["allow_direct"] = json!(true);
    js.stream(config).await;
    for (number, body) in bodies.iter().enumerate() {
        let stored = js
            .publish_with(&format!("s.{}", number % 4), &[("Nats-Msg-Id", &format!("id-{number}"))], body)
            .await;
        assert_eq!(stored["seq"], number + 1, "{stored}");
    }
    js.ok("STREAM.MSG.DELETE.S", json!({"seq": bodies.len() / 2})).await;
    let wait = 300_000_000_000_u64;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": wait})).await;
    js.consumer("S", json!({"durable_name": "D", "ack_policy": "all", "ack_wait": wait})).await;
    let fetched = js.fetch("S", "C", 12).await;
    js.ack(&fetched[0]).await;
    js.ack(&fetched[7]).await;
    let fetched = js.fetch("S", "D", 11).await;
    js.ack(&fetched[9]).await;
}

/// Carries such a stream with the tool, and looks whether all of it arrived.
async fn carry(tool: &Path, from: &Server, to: &Server, config: Value, bodies: &[String]) {
    let way = format!("{:?} -> {:?}, {config}", from.target().kind, to.target().kind);
    let mut js = JetStream::connect(from).await;
    fill(&mut js, config, bodies).await;
    let before = content(&mut js).await;
    let dir = to.dir().join("backup");
    let path = dir.to_str().unwrap();
    run(tool, from, &["stream", "backup", "S", path, "--no-progress"]).await;
    run(tool, to, &["stream", "restore", path, "--no-progress"]).await;
    let mut js = JetStream::connect(to).await;
    let after = content(&mut js).await;
    assert_eq!((after.state, after.consumers), (before.state, before.consumers), "{way}");
    assert_eq!(after.messages.len(), before.messages.len());
    for (number, (after, before)) in after.messages.iter().zip(&before.messages).enumerate() {
        assert_eq!(after.0, before.0, "{way}: {number}");
        assert!(after.1 == before.1, "{way}: {number} has another body");
    }
    if to.target().is_myelin() {
        let id = format!("id-{}", bodies.len() - 1);
        assert_eq!(js.publish_with("s.1", &[("Nats-Msg-Id", &id)], "").await["duplicate"], true);
    }
}

#[tokio::test]
async fn the_tool_carries_streams_between_servers() {
    let (Some(reference), Some(tool)) = (reference(), tools::nats()) else { return };
    let ours = Target::myelin();
    let bodies: Vec<String> = (0..600_u32)
        .map(|number| {
            format!("{} {}", "some text ".repeat(number as usize % 50), noise(700, u64::from(number) + 1))
        })
        .collect();
    for (from, to) in [(&reference, &ours), (&ours, &reference), (&ours, &ours), (&reference, &reference)] {
        let (from, to) = (jetstream::server(from).await, jetstream::server(to).await);
        carry(&tool, &from, &to, json!({"max_msgs_per_subject": 200}), &bodies).await;
    }
}

/// A server that seals what it writes, and takes messages of up to 8 MiB.
async fn sealed(target: &Target, cipher: &str) -> Server {
    let config = format!(
        "server_name: js\nmax_payload: 8MB\njetstream {{ store_dir: \"%DIR%/js\", cipher: {cipher}, key: \"{cipher} key\" }}\n"
    );
    Builder::new(target).config(config).start().await
}

#[tokio::test]
async fn the_tool_carries_large_messages_between_sealed_and_compressed_stores() {
    let (Some(reference), Some(tool)) = (reference(), tools::nats()) else { return };
    let ours = Target::myelin();
    // Around the size of the tool's chunks, of blocks, and of the largest message; half of them can be compressed.
    let sizes = [0, 1, 131_071, 131_072, 1 << 20, (8 << 20) - 100];
    let bodies: Vec<String> = sizes
        .iter()
        .zip(1..)
        .flat_map(|(&size, seed)| [noise(size, seed), "compressible ".repeat(size / 13)])
        .collect();
    for (from, to) in [(&reference, &ours), (&ours, &reference)] {
        for (compression, ciphers) in [("s2", ["aes", "chacha"]), ("none", ["chacha", "aes"])] {
            let (from, to) = (sealed(from, ciphers[0]).await, sealed(to, ciphers[1]).await);
            carry(&tool, &from, &to, json!({"compression": compression}), &bodies).await;
        }
    }
}
