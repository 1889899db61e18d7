//! `myelin dead-letters`.

use std::process::Stdio;

use serde_json::{Value, json};
use testkit::Server;
use testkit::jetstream::{self, JetStream};
use tokio::process::Command;

use super::snapshot;
use crate::target;

/// A work queue whose jobs have all become dead letters. Even ones have the subject `work.0`.
async fn failed_queue(jobs: usize) -> Option<(Server, JetStream)> {
    if !target().is_myelin() {
        return None;
    }
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(queue(json!({}))).await;
    js.stream(json!({"name": "DEAD"})).await;
    js.consumer(
        "WORK",
        json!({"durable_name": "w", "ack_policy": "explicit", "dead_letter_subject": "DEAD"}),
    )
    .await;
    for job in 0..jobs {
        js.publish_with(&format!("work.{}", job % 2), &[("Trace", "t")], &format!("job {job}")).await;
    }
    for message in js.fetch_wait("WORK", "w", jobs).await {
        js.ack_with(&message, "+TERM no database").await;
    }
    js.until("STREAM.INFO.WORK", "all jobs have failed", |info| info["state"]["messages"] == 0).await;
    Some((server, js))
}

fn queue(mut config: Value) -> Value {
    let fields = json!({"name": "WORK", "subjects": ["work.*"], "retention": "workqueue", "duplicate_window": 100_000_000});
    config.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    config
}

fn command(server: &Server, arguments: &str) -> Command {
    let mut command = Command::new(testkit::broker());
    command
        .args(["dead-letters", "--server", &server.client_addr().to_string()])
        .args(arguments.split(' '))
        .kill_on_drop(true);
    command
}

async fn expect(server: &Server, arguments: &str, code: i32, text: &str) {
    let output = command(server, arguments).output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && printed.contains(text),
        "{arguments}: {}: {printed}",
        output.status
    );
}

async fn count(js: &mut JetStream, stream: &str) -> u64 {
    js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await["state"]["messages"].as_u64().unwrap()
}

#[tokio::test]
async fn filters_select_what_is_listed_replayed_and_discarded() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    js.publish("DEAD", "not a dead letter").await;
    let first = js.ok("STREAM.MSG.GET.DEAD", json!({"seq": 1})).await;
    expect(
        &server,
        "list DEAD --reason database --contains 3",
        0,
        "WORK/w  work.1  terminated no database\n1 dead letter listed",
    )
    .await;
    expect(&server, "list DEAD --consumer other", 0, "0 dead letters").await;
    expect(&server, "replay DEAD --original-subject *.0", 0, "3 dead letters replayed").await;
    expect(&server, "discard DEAD --consumer= --force", 2, "a value is required").await;
    expect(&server, "discard DEAD", 2, "add --force").await;
    expect(&server, "discard DEAD --force", 0, "3 dead letters discarded").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [3, 1]);
    let job = js.fetch_wait("WORK", "w", 1).await.remove(0);
    assert!(job.headers.contains("Trace: t") && !job.headers.contains("Dead-Letter"), "{job:?}");
    let id_of_console = format!("replay:DEAD:1:{}", first["message"]["time"].as_str().unwrap());
    assert_eq!(jetstream::header(&job.headers, "Nats-Msg-Id"), Some(&*id_of_console));
}

#[tokio::test]
async fn a_replay_that_is_killed_with_its_server_stores_each_job_once() {
    const JOBS: usize = 600;
    let Some((mut server, mut js)) = failed_queue(JOBS).await else { return };
    for progress in [1, 150, 300] {
        let mut replay =
            command(&server, "replay DEAD").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        js.until("STREAM.INFO.WORK", "the replay advances", |info| {
            info["state"]["messages"].as_u64() >= Some(progress)
        })
        .await;
        server.kill().await;
        replay.kill().await.unwrap();
        server.restart().await;
        js = JetStream::connect(&server).await;
    }
    expect(&server, "replay DEAD", 0, "replayed").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [JOBS as u64, 0]);
    let jobs = js.fetch_wait("WORK", "w", JOBS).await.into_iter().map(|job| job.payload);
    assert_eq!(std::collections::BTreeSet::from_iter(jobs).len(), JOBS);
}

#[tokio::test]
async fn a_dead_letter_stays_if_its_replay_would_lose_a_message() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    for (config, text, kept) in [
        (json!({"max_msgs_per_subject": 1}), "could overwrite a newer value", 6),
        (
            json!({"subject_transform": {"src": "work.*", "dest": "work.$1.x"}}),
            "would not store it under its subject",
            6,
        ),
        (json!({"max_msg_size": 10}), "6 kept, the first at sequence 1: the stream rejects", 6),
        (json!({"max_msgs": 2}), "would remove unfinished messages", 4),
        (json!({"max_msgs": 3, "discard": "new"}), "maximum messages exceeded", 3),
    ] {
        js.ok("STREAM.UPDATE.WORK", queue(config)).await;
        expect(&server, "replay DEAD", 1, text).await;
        assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [6 - kept, kept], "{text}");
    }
    let origin = [
        ("Nats-Dead-Letter-Stream", "WORK"),
        ("Nats-Dead-Letter-Consumer", "w"),
        ("Nats-Dead-Letter-Subject", "$JS.API.STREAM.PURGE.WORK"),
    ];
    js.publish_with("DEAD", &origin, "{}").await;
    expect(&server, "replay DEAD --contains {}", 1, "reserved or invalid").await;
    js.ok("CONSUMER.DELETE.WORK.w", Value::Null).await;
    expect(&server, "replay DEAD", 1, "the consumer no longer exists").await;
    js.ok("STREAM.UPDATE.DEAD", json!({"name": "DEAD", "deny_delete": true})).await;
    expect(&server, "replay DEAD", 1, "does not allow deleting").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [3, 4]);
}

#[tokio::test]
async fn large_unread_messages_are_not_taken_for_average_ones() {
    let Some((server, mut js)) = failed_queue(1).await else { return };
    js.stream(json!({"name": "LOG", "max_bytes": 25_000})).await;
    let large = "x".repeat(15_000);
    for body in ["small"; 9].into_iter().chain([&*large]) {
        js.publish("LOG", body).await;
    }
    js.consumer("LOG", json!({"durable_name": "LOG", "ack_policy": "all"})).await;
    let last = js.fetch_wait("LOG", "LOG", 9).await.remove(8);
    js.ack(&last).await;
    js.publish_with(
        "DEAD",
        &["Nats-Dead-Letter-Stream", "Nats-Dead-Letter-Consumer", "Nats-Dead-Letter-Subject"]
            .map(|name| (name, "LOG")),
        &large,
    )
    .await;
    expect(&server, "replay DEAD", 1, "would remove unfinished messages").await;
    assert_eq!(count(&mut js, "LOG").await, 10);
}

#[tokio::test]
async fn restored_dead_letters_whose_jobs_are_restored_too_are_not_stored_twice() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    let dead = snapshot::take(&mut js, "DEAD", json!({})).await;
    expect(&server, "replay DEAD", 0, "6 dead letters").await;
    let work = snapshot::take(&mut js, "WORK", json!({})).await;
    for (name, copy) in [("DEAD", dead), ("WORK", work)] {
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        assert_eq!(snapshot::put(&mut js, name, &copy, 4096).await["error"], Value::Null);
    }
    testkit::eventually("the duplicate window has passed", async || {
        (js.publish_with("work.0", &[("Nats-Msg-Id", "clock")], "").await["seq"] == 14).then_some(())
    })
    .await;
    expect(&server, "replay DEAD", 0, "6 dead letters").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [8, 0]);
}
