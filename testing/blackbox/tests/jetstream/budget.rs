//! Working memory is bounded: who hoards requests or messages is held back, and everybody else goes on.

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream, ack_subject, is_status};
use testkit::{Builder, Server, eventually_ok};

use crate::target;

/// Bytes of working memory; seven eighths of it are for what waits.
const MEMORY: u64 = 2 << 20;
const WAITING_MAX: u64 = MEMORY / 8 * 7;
/// What a stream may deliver in one turn comes on top.
const TURN_BYTES: u64 = 2048 * 96;
/// More than fits.
const MANY: usize = 100_000;

fn config(memory: u64) -> String {
    format!("server_name: js\njetstream {{ store_dir: \"%DIR%/js\", max_working_memory: {memory} }}")
}

async fn start(memory: u64) -> Server {
    Builder::new(&target()).config(config(memory)).monitoring().start().await
}

/// What the page says of working memory; with very much to do the shards may be too busy to tell at first.
async fn memory(server: &Server) -> Value {
    eventually_ok("the page", async || {
        let page = server.get("/jsz").await;
        if page.status == 200 { Ok(page.json()["working_memory"].clone()) } else { Err(page.body) }
    })
    .await
}

fn number(memory: &Value, name: &str) -> u64 {
    memory[name].as_u64().unwrap()
}

async fn fill(client: &mut JetStream, messages: usize) {
    client.stream(json!({"name": "S", "subjects": ["s"], "storage": "memory", "max_consumers": -1})).await;
    for _ in 0..messages / 10_000 {
        client.client.send("PUB s 1\r\nx\r\n".repeat(10_000)).await;
        client.publish("s", "x").await;
    }
}

#[tokio::test]
async fn requests_beyond_the_bound_are_refused_and_others_go_on() {
    if !target().is_myelin() {
        return;
    }
    let server = start(MEMORY).await;
    let mut client = JetStream::connect(&server).await;
    client.stream(json!({"name": "S", "subjects": ["s"], "storage": "memory"})).await;
    let config = json!({"durable_name": "HOG", "ack_policy": "explicit", "max_waiting": MANY});
    client.consumer("S", config).await;
    client.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    let mut hog = JetStream::connect(&server).await;
    let body = r#"{"batch":1,"expires":600000000000}"#;
    let pull =
        format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.HOG {} {}\r\n{body}\r\n", hog.new_inbox(), body.len());
    // Waiting in steps keeps each wait short on a loaded machine.
    const STEP: usize = 10_000;
    for sent in (STEP..=MANY).step_by(STEP) {
        hog.client.send(pull.repeat(STEP)).await;
        eventually_ok("all requests to be seen", async || {
            let used = memory(&server).await;
            let seen = number(&used, "pull_requests") + number(&used, "refused");
            if seen == sent as u64 { Ok(()) } else { Err(used) }
        })
        .await;
    }
    let refusal = hog.client.message().await;
    assert_eq!(refusal.headers, "NATS/1.0 409 Exceeded MaxWaiting\r\n\r\n");
    let used = memory(&server).await;
    assert_eq!(number(&used, "max"), MEMORY);
    assert!(number(&used, "waiting") <= WAITING_MAX + 512, "{used}");
    assert!(number(&used, "pull_requests") > 1_000, "{used}");
    client.publish("s", "x").await;
    assert_eq!(client.fetch("S", "C", 1).await.len(), 1);
    client.ok("CONSUMER.DELETE.S.HOG", Value::Null).await;
    let used = memory(&server).await;
    // The pending ack of `C` remains, and its worker.
    assert!(number(&used, "pull_requests") == 0 && number(&used, "waiting") <= 2 * 96, "{used}");
}

#[tokio::test]
async fn messages_beyond_the_bound_are_not_delivered_before_acks_come() {
    if !target().is_myelin() {
        return;
    }
    let server = start(MEMORY).await;
    let mut client = JetStream::connect(&server).await;
    fill(&mut client, MANY).await;
    let mut hog = JetStream::connect(&server).await;
    let config = json!({"durable_name": "HOG", "ack_policy": "all", "max_ack_pending": -1});
    hog.consumer("S", config).await;
    let body = json!({"batch": MANY, "expires": 600_000_000_000_u64}).to_string();
    let inbox = hog.new_inbox();
    hog.send("$JS.API.CONSUMER.MSG.NEXT.S.HOG", &inbox, "", &body).await;
    let (mut got, mut last) = (0, None);
    let used = eventually_ok("the consumer to be held", async || {
        let mut frames = hog.client.drain().await;
        got += frames.len();
        last = frames.pop().or_else(|| last.take());
        let used = memory(&server).await;
        if number(&used, "held") > 0 { Ok(used) } else { Err(used) }
    })
    .await;
    assert!(number(&used, "waiting") <= WAITING_MAX + TURN_BYTES, "{used}");
    assert!(number(&used, "caches") <= MEMORY / 4, "{used}");
    assert!(number(&used, "ack_pending") < MANY as u64 / 2, "{used}");
    client.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    assert_eq!(client.fetch("S", "C", 100).await.len(), 100);
    let metrics = server.get("/metrics").await.body;
    assert!(metrics.contains("\nmyelin_jetstream_waiting_acks"), "{metrics}");
    // Everything that was delivered may have been read already.
    if let Some(frame) = last {
        hog.client.publish(ack_subject(&frame.message()), "").await;
    }
    while got < MANY / 2 {
        let message = hog.client.message().await;
        assert!(!is_status(&message), "{message:?}");
        got += 1;
        if got % 100 == 0 {
            let ack = ack_subject(&message).to_owned();
            hog.client.publish(&ack, "").await;
        }
    }
}

#[tokio::test]
async fn held_back_messages_stop_at_the_bound_and_are_still_delivered() {
    if !target().is_myelin() {
        return testkit::skip("only Myelin has ordering keys");
    }
    let mut server = start(MEMORY).await;
    let mut client = JetStream::connect(&server).await;
    fill(&mut client, MANY / 2).await;
    // Only with a header as its key does each held message take memory of its own.
    let ordered = json!({"myelin.dev/ordering-key": "header:Key"});
    client.consumer("S", json!({"durable_name": "HOG", "ack_policy": "explicit", "metadata": ordered})).await;
    let mut worker = testkit::Client::ready(&server).await;
    worker.subscribe("jobs", "1").await;
    worker.request("$JS.API.CONSUMER.MSG.NEXT.S.HOG", "jobs", "10").await;
    let is_held = async || Some(memory(&server).await).filter(|used| number(used, "held") > 0);
    let used = testkit::eventually("the consumer to be held", is_held).await;
    assert!(number(&used, "waiting") <= WAITING_MAX + 3 * TURN_BYTES, "{used}");
    for sequence in 1..=3 {
        let message = worker.message().await;
        assert_eq!(jetstream::delivery(&message).stream_sequence, sequence);
        worker.publish(ack_subject(&message), "").await;
    }
    worker.message().await;
    let keys = |info: &Value| info["subjects_ack_pending"].clone();
    client.until("CONSUMER.INFO.S.HOG", "it is blocked", |info| keys(info)["is_blocked"] == true).await;
    server.reload(&config(32 * MEMORY)).await.unwrap();
    client
        .until("CONSUMER.INFO.S.HOG", "it reads on", |info| keys(info)["held_back"] == info["num_pending"])
        .await;
}

#[tokio::test]
async fn a_reload_gives_more_memory() {
    if !target().is_myelin() {
        return;
    }
    let mut server = start(MEMORY).await;
    assert_eq!(number(&memory(&server).await, "max"), MEMORY);
    server.reload(&config(4 * MEMORY)).await.unwrap();
    assert_eq!(number(&memory(&server).await, "max"), 4 * MEMORY);
}

/// Bytes that go through a queue, and what a server may take for it: less than if it kept them. The reference collects its garbage when it likes.
const FLOW_BYTES: usize = 128 << 20;
const FLOW_MEMORY: u64 = 112 << 20;
/// Bytes of one message, and publishes on their way.
const FLOW_MESSAGE: usize = 64 << 10;
const FLOW_WINDOW: usize = 64;

/// A queue that is filled as fast as the server lets it, and worked off by several consumers, goes through
/// little memory.
#[tokio::test]
async fn a_fast_queue_needs_little_memory() {
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "W", "subjects": ["w.*"], "retention": "workqueue"})).await;
    let count = FLOW_BYTES / FLOW_MESSAGE;
    let mut workers = tokio::task::JoinSet::new();
    for number in 0..2 {
        let name = format!("c{number}");
        js.consumer(
            "W",
            json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": format!("w.{number}")}),
        )
        .await;
        let mut worker = JetStream::connect(&server).await;
        workers.spawn(async move {
            let mut done = 0;
            while done < count / 2 {
                for message in worker.fetch_wait("W", &name, 20.min(count / 2 - done)).await {
                    worker.ack_with(&message, "").await;
                    done += 1;
                }
            }
            worker.client.flush().await;
        });
    }
    let body = "x".repeat(FLOW_MESSAGE);
    let mut publisher = JetStream::connect(&server).await;
    for number in 0..count + FLOW_WINDOW {
        if number >= FLOW_WINDOW {
            let stored = publisher.client.message().await;
            assert!(stored.payload.starts_with("{\"stream\":\"W\""), "{stored:?}");
        }
        if number < count {
            let inbox = publisher.new_inbox();
            publisher.send(&format!("w.{}", number % 2), &inbox, "", &body).await;
        }
    }
    while let Some(ended) = workers.join_next().await {
        ended.unwrap();
    }
    js.until("STREAM.INFO.W", "an empty queue", |info| info["state"]["messages"] == 0).await;
    let peak = server.memory_peak();
    assert!(!target().is_myelin() || peak < FLOW_MEMORY, "{peak}");
}

/// Messages that a client sends without waiting, of a megabyte each: they come faster than a disk takes them.
const BURST: u64 = 100;

#[tokio::test]
async fn a_burst_of_large_messages_is_stored() {
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s"]})).await;
    let (inbox, body) = (js.new_inbox(), "x".repeat(1_000_000));
    for _ in 0..BURST {
        js.send("s", &inbox, "", &body).await;
    }
    for sequence in 1..=BURST {
        let stored: Value = serde_json::from_str(&js.client.message().await.payload).unwrap();
        assert_eq!(stored["seq"], sequence, "{stored}");
    }
    assert_eq!(js.publish("s", "after it").await, BURST + 1);
}
