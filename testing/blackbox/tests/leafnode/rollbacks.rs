//! A hub copies the stream of an edge site, whose disk returns to an earlier image.

use std::process::Command;

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Server, Target};

use super::domains::jetstream;
use super::{await_leaves, hub, remote, spoke_config, start};
use crate::target;

struct Sites {
    hub: Server,
    edge: Server,
}

async fn connect(server: &Server) -> JetStream {
    JetStream::user(server, "a", "a").await
}

impl Sites {
    /// The edge has the stream `OUT`. The hub has a source `ALL` and a mirror `COPY` of it.
    async fn start(target: &Target, retention: &str) -> Self {
        let hub = hub(target, &jetstream("domain: hub"), "", "").await;
        let remotes = [remote(&hub, "a:a@", "account: A")];
        let edge = start(target, spoke_config(&jetstream("domain: edge"), &remotes)).await;
        await_leaves(&hub, 1).await;
        let (mut centre, mut site) = (connect(&hub).await, connect(&edge).await);
        site.stream(json!({"name": "OUT", "subjects": ["out"], "retention": retention})).await;
        let origin = json!({"name": "OUT", "external": {"api": "$JS.edge.API"}});
        centre.stream(json!({"name": "ALL", "sources": [origin]})).await;
        centre.stream(json!({"name": "COPY", "mirror": origin})).await;
        if retention != "limits" {
            site.until("STREAM.INFO.OUT", "both read", |info| info["state"]["consumer_count"] == 2).await;
        }
        Self { hub, edge }
    }

    /// Publishes one message per letter.
    async fn publish(&self, letters: &str) {
        let mut site = connect(&self.edge).await;
        for letter in letters.chars() {
            site.publish("out", &letter.to_string()).await;
        }
    }

    /// Waits until a stream of the hub has at least so many messages, and returns its info.
    async fn await_copied(&self, stream: &str, count: usize) -> Value {
        let has_all = |info: &Value| info["state"]["messages"].as_u64() >= Some(count as u64);
        connect(&self.hub).await.until(&format!("STREAM.INFO.{stream}"), "it has all", has_all).await
    }

    /// Stops the edge, runs a shell command in its directory, and starts it again.
    async fn restart_edge_after(&mut self, command: &str) {
        self.edge.stop().await;
        assert!(
            Command::new("sh").args(["-c", command]).current_dir(self.edge.dir()).status().unwrap().success()
        );
        self.edge.restart().await;
    }
}

/// The hub has `abcd`. While it is down, the edge returns to `ab` and gets `new`.
async fn roll_back(retention: &str, new: &str) {
    if !target().is_myelin() {
        return;
    }
    let mut sites = Sites::start(&target(), retention).await;
    sites.publish("ab").await;
    sites.restart_edge_after("cp -a js image").await;
    sites.publish("cd").await;
    for stream in ["ALL", "COPY"] {
        sites.await_copied(stream, 4).await;
    }
    sites.hub.stop().await;
    sites.restart_edge_after("rm -r js && mv image js").await;
    sites.publish(new).await;
    sites.hub.restart().await;

    sites.await_copied("ALL", 4 + new.len()).await;
    let (mut centre, mut copied) = (connect(&sites.hub).await, String::new());
    centre.consumer("ALL", json!({"durable_name": "c", "ack_policy": "none"})).await;
    copied.extend(centre.fetch("ALL", "c", 20).await.into_iter().map(|message| message.payload));
    assert_eq!(copied, format!("abcd{new}"));
    let has_stopped = |info: &Value| info["mirror"]["error"].to_string().contains("sequences up to 2 ");
    let mirror = centre.until("STREAM.INFO.COPY", "the mirror stops", has_stopped).await;
    assert_eq!(mirror["state"]["messages"], 4);
    for sequence in 3..3 + new.len() {
        connect(&sites.edge).await.ok("STREAM.MSG.GET.OUT", json!({"seq": sequence})).await;
    }
}

#[tokio::test]
async fn a_work_queue_that_is_behind_its_readers_loses_no_new_message() {
    roll_back("workqueue", "x").await;
}

#[tokio::test]
async fn an_interest_stream_that_has_passed_its_readers_again_loses_no_new_message() {
    roll_back("interest", "xyz").await;
}

#[tokio::test]
async fn the_readers_of_a_limits_stream_skip_no_new_message() {
    tokio::join!(roll_back("limits", "x"), roll_back("limits", "xyz"));
}

#[tokio::test]
async fn an_interest_stream_keeps_messages_for_a_mirror_that_is_newer_than_its_image() {
    if !target().is_myelin() {
        return;
    }
    let mut sites = Sites::start(&target(), "interest").await;
    let mut centre = connect(&sites.hub).await;
    centre.ok("STREAM.DELETE.ALL", Value::Null).await;
    centre.ok("STREAM.DELETE.COPY", Value::Null).await;
    let has_consumers = |count: u64| move |info: &Value| info["state"]["consumer_count"] == count;
    connect(&sites.edge).await.until("STREAM.INFO.OUT", "nobody reads", has_consumers(0)).await;
    sites.restart_edge_after("cp -a js image").await;
    centre
        .stream(json!({"name": "NEW", "mirror": {"name": "OUT", "external": {"api": "$JS.edge.API"}}}))
        .await;
    connect(&sites.edge).await.until("STREAM.INFO.OUT", "the mirror reads", has_consumers(1)).await;
    sites.publish("ab").await;
    sites.await_copied("NEW", 2).await;

    sites.hub.stop().await;
    sites.restart_edge_after("rm -r js && mv image js").await;
    sites.hub.restart().await;
    let has_stopped = |info: &Value| info["mirror"]["error"].to_string().contains("sequences up to 0 ");
    connect(&sites.hub).await.until("STREAM.INFO.NEW", "the mirror stops", has_stopped).await;
    sites.publish("xyz").await;
    let state = connect(&sites.edge).await.ok("STREAM.INFO.OUT", Value::Null).await["state"].take();
    assert_eq!((&state["messages"], &state["consumer_count"]), (&json!(3), &json!(1)));
}
