//! `myelin dead-letters`, and the requests behind it.

use std::collections::BTreeSet;
use std::process::Stdio;

use serde_json::{Value, json};
use testkit::jetstream::{self, JetStream};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Message, Server, Target};
use tokio::process::Command;

use super::{old_stores, snapshot};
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
    js.consumer("WORK", worker()).await;
    for job in 0..jobs {
        js.publish_with(&format!("work.{}", job % 2), &[("Trace", "t")], &format!("job {job}")).await;
    }
    fail(&mut js, "WORK", jobs).await;
    Some((server, js))
}

fn worker() -> Value {
    json!({"durable_name": "w", "ack_policy": "explicit", "ack_wait": 600_000_000_000_u64, "dead_letter_subject": "DEAD"})
}

/// Answers so many jobs of a consumer, and returns them.
async fn work(
    js: &mut JetStream,
    (stream, consumer): (&str, &str),
    jobs: usize,
    answer: &str,
) -> Vec<Message> {
    let mut all = Vec::new();
    while all.len() < jobs {
        let batch = js.fetch_wait(stream, consumer, (jobs - all.len()).min(500)).await;
        assert!(!batch.is_empty(), "{stream}/{consumer} has delivered {} of {jobs} jobs", all.len());
        for message in &batch {
            js.ack_with(message, answer).await;
        }
        all.extend(batch);
    }
    let path = format!("CONSUMER.INFO.{stream}.{consumer}");
    js.until(&path, "the jobs are finished", |info| info["num_ack_pending"] == 0).await;
    all
}

pub(crate) async fn fail(js: &mut JetStream, stream: &str, jobs: usize) -> Vec<Message> {
    work(js, (stream, "w"), jobs, "+TERM no database").await
}

async fn backlog(js: &mut JetStream, consumer: &str) -> u64 {
    js.ok(&format!("CONSUMER.INFO.{consumer}"), Value::Null).await["num_pending"].as_u64().unwrap()
}

/// What a worker sees of each job.
fn contents(jobs: &[Message]) -> Vec<(u64, &str, BTreeSet<&str>, &str)> {
    let sequence = |job| jetstream::delivery(job).stream_sequence;
    jobs.iter()
        .map(|job| (sequence(job), &*job.subject, job.headers.lines().collect(), &*job.payload))
        .collect()
}

pub(crate) async fn request(js: &mut JetStream, subject: &str, action: &str, filter: Value) -> Value {
    let headers = jetstream::headers(&[("Myelin-Dead-Letters", action)]);
    serde_json::from_str(&js.request(subject, &headers, &filter.to_string()).await.payload).unwrap()
}

fn queue(mut config: Value) -> Value {
    let fields = json!({"name": "WORK", "subjects": ["work.*"], "retention": "workqueue", "duplicate_window": 100_000_000});
    config.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    config
}

pub(crate) fn command(server: &Server, arguments: &str) -> Command {
    let mut command = Command::new(testkit::broker());
    command
        .args(["dead-letters", "--server", &server.client_addr().to_string()])
        .args(arguments.split(' '))
        .kill_on_drop(true);
    command
}

pub(crate) async fn expect(server: &Server, arguments: &str, code: i32, text: &str) {
    let output = command(server, arguments).output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && printed.contains(text),
        "{arguments}: {}: {printed}",
        output.status
    );
}

#[tokio::test]
async fn the_command_leads_from_the_jobs_to_their_dead_letters() {
    let Some((server, mut js)) = failed_queue(2).await else { return };
    js.until("STREAM.INFO.DEAD", "it has the dead letters", |info| info["state"]["messages"] == 2).await;
    for (arguments, code, text) in [
        ("count WORK", 0, "myelin dead-letters count DEAD --original-stream WORK\n"),
        ("discard WORK --force --consumer WORK/w", 0, "myelin dead-letters discard DEAD\n"),
        ("count DEAD --original-stream WORK", 0, "2 dead letters"),
        ("count DEAD --consumer WORK/w --since 2020-01-01", 0, "2 dead letters"),
        ("count DEAD --consumer OTHER/w", 0, "0 dead letters"),
        ("count DEAD --consumer WORK/w --original-stream OTHER", 2, "different streams"),
        ("count DEAD --consumer WORK/", 2, "NAME or STREAM/NAME"),
    ] {
        expect(&server, arguments, code, text).await;
    }
    let output = command(&server, "count WORK --json").output().await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&output.stdout).unwrap()["count"], 0);
    js.ok("STREAM.DELETE.DEAD", Value::Null).await;
    expect(&server, "list WORK", 0, "\"DEAD\", which no stream of this account stores").await;
}

/// Stores a dead letter of a consumer that does not exist.
async fn forge(js: &mut JetStream, stream: &str, subject: &str, body: &str) {
    let origin = [
        ("Nats-Dead-Letter-Stream", stream),
        ("Nats-Dead-Letter-Consumer", "gone"),
        ("Nats-Dead-Letter-Subject", subject),
        ("Nats-Dead-Letter-Sequence", "1"),
        ("Nats-Dead-Letter-Time-Stamp", "2026-01-01T00:00:00Z"),
    ];
    js.publish_with("DEAD", &origin, body).await;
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
    for (filter, count) in [
        ("--since 1h", 6),
        ("--until 1h", 0),
        ("--since 2200-01-01T00:00:00Z", 0),
        ("--start-seq 2 --end-seq 3", 2),
        ("--exact-reason terminated", 0),
        ("--original-stream OTHER", 0),
        ("--subject other", 0),
        ("--limit 4", 4),
    ] {
        expect(&server, &format!("count DEAD --json {filter}"), 0, &format!(r#"{{"count":{count},"#)).await;
    }
    expect(&server, "count DEAD", 0, "6      WORK/w    terminated no database").await;
    expect(&server, "replay DEAD --republish --original-subject *.0", 0, "3 dead letters republished").await;
    expect(&server, "discard DEAD --limit 1 --force", 0, "1 dead letter to discard\n1 dead letter discarded")
        .await;
    expect(&server, "discard DEAD --consumer= --force", 2, "a value is required").await;
    expect(&server, "discard DEAD", 2, "add --force").await;
    expect(&server, "discard DEAD --force", 0, "2 dead letters discarded").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [3, 1]);
    let job = js.fetch_wait("WORK", "w", 1).await.remove(0);
    assert!(job.headers.contains("Trace: t") && !job.headers.contains("Dead-Letter"), "{job:?}");
    let id_of_earlier_releases = format!("replay:DEAD:1:{}", first["message"]["time"].as_str().unwrap());
    assert_eq!(jetstream::header(&job.headers, "Nats-Msg-Id"), Some(&*id_of_earlier_releases));
}

#[tokio::test]
async fn a_consumer_warns_only_of_the_letters_that_are_left() {
    let Some((server, mut js)) = failed_queue(4).await else { return };
    let warning = async |js: &mut JetStream| {
        let answer = js.ok("PROBLEMS", Value::Null).await;
        let mut problems = answer["problems"].as_array().into_iter().flatten();
        let detail = problems.find(|own| own["kind"] == "DeadLetters").map(|own| own["detail"].to_string());
        detail.and_then(|text| text.split(' ').find_map(|word| word.parse::<u64>().ok()))
    };
    // A copy of a letter is discarded too, and must not hide a later one.
    let original = [("Stream", "WORK"), ("Consumer", "w"), ("Subject", "work.0")];
    let names = original.map(|(name, _)| format!("Nats-Dead-Letter-{name}"));
    js.publish_with("DEAD", &[0, 1, 2].map(|at| (&*names[at], original[at].1)), "copy").await;
    for (arguments, left) in [
        ("count DEAD", Some(4)),
        ("discard DEAD --force --limit 1", Some(3)),
        ("replay DEAD --limit 1", Some(2)),
        ("replay DEAD --republish --limit 1", Some(1)),
        ("discard DEAD --force", None),
    ] {
        expect(&server, arguments, 0, "dead letter").await;
        assert_eq!(warning(&mut js).await, left, "{arguments}");
    }
    fail(&mut js, "WORK", 2).await;
    assert_eq!(warning(&mut js).await, Some(2));

    js.ok("CONSUMER.RESET.WORK.w", Value::Null).await;
    js.publish("work.0", "job").await;
    fail(&mut js, "WORK", 1).await;
    assert_eq!(warning(&mut js).await, Some(1));
}

#[tokio::test]
async fn a_republish_that_is_killed_with_its_server_stores_each_job_once() {
    const JOBS: usize = 600;
    let Some((mut server, mut js)) = failed_queue(JOBS).await else { return };
    for progress in [1, 150, 300] {
        let mut replay = command(&server, "replay DEAD --republish --wait 0s")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        js.until("STREAM.INFO.WORK", "the replay advances", |info| {
            info["state"]["messages"].as_u64() >= Some(progress)
        })
        .await;
        server.kill().await;
        replay.kill().await.unwrap();
        server.restart().await;
        js = JetStream::connect(&server).await;
    }
    expect(&server, "replay DEAD --republish --wait 0s", 0, "republished").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [JOBS as u64, 0]);
    let jobs = js.fetch_wait("WORK", "w", JOBS).await.into_iter().map(|job| job.payload);
    assert_eq!(BTreeSet::from_iter(jobs).len(), JOBS);
}

#[tokio::test]
async fn a_dead_letter_stays_if_its_republish_would_lose_a_message() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    for (config, text, kept) in [
        (json!({"max_msg_size": 10}), "6 kept, the first at sequence 1: the stream rejects", 6),
        (json!({"max_msgs": 2}), "would remove unfinished messages", 4),
        (json!({"max_msgs_per_subject": 1}), "would replace a message of its subject", 4),
        (json!({"max_msgs": 3, "discard": "new"}), "maximum messages exceeded", 3),
    ] {
        js.ok("STREAM.UPDATE.WORK", queue(config)).await;
        expect(&server, "replay DEAD --republish --wait 0s", 1, text).await;
        assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [6 - kept, kept], "{text}");
    }
    js.ok("STREAM.UPDATE.WORK", queue(json!({}))).await;
    forge(&mut js, "WORK", "$JS.API.STREAM.PURGE.WORK", "{}").await;
    expect(&server, "replay DEAD --republish --wait 0s --contains {}", 1, "a reserved subject").await;
    js.ok("CONSUMER.DELETE.WORK.w", Value::Null).await;
    expect(&server, "replay DEAD --republish", 1, "no consumer would receive it").await;
    js.ok("STREAM.UPDATE.DEAD", json!({"name": "DEAD", "deny_delete": true})).await;
    expect(&server, "replay DEAD --republish --wait 0s", 1, "a stream that allows deletes").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [3, 4]);
}

#[tokio::test]
async fn the_command_reports_the_letters_that_left_without_being_counted() {
    let Some((server, mut js)) = failed_queue(3).await else { return };
    js.until("STREAM.INFO.DEAD", "it has the dead letters", |info| info["state"]["messages"] == 3).await;
    js.ok("STREAM.UPDATE.WORK", queue(json!({"max_msgs": 1}))).await;
    let interfere = async {
        js.until("STREAM.INFO.WORK", "the first job is back", |info| info["state"]["messages"] == 1).await;
        js.ok("STREAM.MSG.DELETE.DEAD", json!({"seq": 3})).await;
        js.ok("STREAM.UPDATE.WORK", queue(json!({}))).await;
    };
    tokio::join!(
        expect(&server, "replay DEAD --republish", 0, "1 dead letter left the stream uncounted"),
        interfere
    );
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
    forge(&mut js, "LOG", "LOG", &large).await;
    expect(&server, "replay DEAD --republish --wait 0s", 1, "would remove unfinished messages").await;
    assert_eq!(count(&mut js, "LOG").await, 10);
}

#[tokio::test]
async fn restored_dead_letters_whose_jobs_are_restored_too_are_not_stored_twice() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    let dead = snapshot::take(&mut js, "DEAD", json!({})).await;
    expect(&server, "replay DEAD --republish --wait 0s", 0, "6 dead letters").await;
    let work = snapshot::take(&mut js, "WORK", json!({})).await;
    for (name, copy) in [("DEAD", dead), ("WORK", work)] {
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        assert_eq!(snapshot::put(&mut js, name, &copy, 4096).await["error"], Value::Null);
    }
    testkit::eventually("the duplicate window has passed", async || {
        (js.publish_with("work.0", &[("Nats-Msg-Id", "clock")], "").await["seq"] == 14).then_some(())
    })
    .await;
    expect(&server, "replay DEAD --republish --wait 0s", 0, "6 dead letters").await;
    assert_eq!([count(&mut js, "WORK").await, count(&mut js, "DEAD").await], [8, 0]);
}

#[tokio::test]
async fn a_job_returns_unchanged_and_only_to_its_consumer_in_every_kind_of_stream() {
    let Some((server, mut js)) = failed_queue(0).await else { return };
    js.stream(json!({"name": "ORIGIN"})).await;
    let transform = json!({"src": "S.*", "dest": "S.{{partition(2,1)}}.{{wildcard(1)}}"});
    for (subject, mut config) in [
        ("S", json!({})),
        ("S", json!({"retention": "interest"})),
        ("S", json!({"storage": "memory"})),
        ("S", json!({"max_msgs_per_subject": 3})),
        ("S", json!({"max_msgs": 3, "discard": "new"})),
        ("S.a", json!({"subjects": ["S.*"], "subject_transform": transform})),
        ("ORIGIN", json!({"sources": [{"name": "ORIGIN"}]})),
        ("ORIGIN", json!({"mirror": {"name": "ORIGIN"}})),
    ] {
        config["name"] = json!("S");
        js.ok("STREAM.PURGE.ORIGIN", Value::Null).await;
        let created = js.stream(config.clone()).await["created"].take();
        js.consumer("S", worker()).await;
        js.consumer("S", json!({"durable_name": "other", "ack_policy": "explicit"})).await;
        for job in ["a", "b", "c"] {
            let (id, stream) = (format!("{job}{created}"), subject.trim_end_matches(".a"));
            js.publish_with(
                subject,
                &[("Nats-Msg-Id", &id), ("Nats-Expected-Stream", stream), ("Trace", job)],
                job,
            )
            .await;
        }
        let originals = work(&mut js, ("S", "other"), 3, "+ACK").await;
        for _ in ["fails", "fails again"] {
            assert_eq!(contents(&fail(&mut js, "S", 3).await), contents(&originals), "{config}");
            expect(&server, "replay DEAD", 0, "3 dead letters replayed").await;
        }
        assert_eq!([backlog(&mut js, "S.w").await, backlog(&mut js, "S.other").await], [3, 0], "{config}");
        assert_eq!(contents(&work(&mut js, ("S", "w"), 3, "+ACK").await), contents(&originals), "{config}");
        let info = js.ok("CONSUMER.INFO.S.w", Value::Null).await;
        assert_eq!(info["dead_letters"], json!({"stored": 6, "pending": 0, "replayed": 6}));
        assert!(!js.ok("PROBLEMS", Value::Null).await.to_string().contains("DeadLetters"));
        js.ok("STREAM.DELETE.S", Value::Null).await;
    }
}

#[tokio::test]
async fn replayed_jobs_are_redelivered_and_keep_the_order_of_their_key() {
    let Some((server, mut js)) = failed_queue(0).await else { return };
    let mut config = worker();
    config["max_ack_pending_per_subject"] = json!(1);
    js.consumer("WORK", config).await;
    let mut originals = Vec::new();
    for job in ["1", "2", "3"] {
        js.publish("work.a", job).await;
        originals.extend(fail(&mut js, "WORK", 1).await);
    }
    expect(&server, "replay DEAD --start-seq 2", 0, "2 dead letters replayed").await;
    expect(&server, "replay DEAD", 0, "1 dead letter replayed").await;
    for (job, deliveries, answer) in [("1", 1, "-NAK"), ("1", 2, "+ACK"), ("2", 1, "+ACK"), ("3", 1, "+ACK")]
    {
        let message = js.fetch_wait("WORK", "w", 1).await.remove(0);
        assert_eq!((&*message.payload, jetstream::delivery(&message).deliveries), (job, deliveries));
        // A late answer to the first delivery does not finish the replayed job.
        js.ack_with(&originals[0], "+ACK").await;
        let info = js.ok("CONSUMER.INFO.WORK.w", Value::Null).await;
        assert_eq!(json!([info["num_ack_pending"], info["ack_floor"]["stream_seq"]]), json!([1, 3]));
        let pull = json!({"expires": 50_000_000}).to_string();
        assert!(jetstream::is_status(&js.request("$JS.API.CONSUMER.MSG.NEXT.WORK.w", "", &pull).await));
        js.ack_with(&message, answer).await;
    }
}

#[tokio::test]
async fn a_purge_removes_the_replayed_jobs_of_its_subjects() {
    let Some((server, mut js)) = failed_queue(6).await else { return };
    expect(&server, "replay DEAD", 0, "6 dead letters replayed").await;
    js.fetch_wait("WORK", "w", 2).await;
    for (purge, left) in
        [(json!({"keep": 1}), 6), (json!({"filter": "work.0"}), 3), (json!({"seq": 7}), 3), (json!({}), 0)]
    {
        js.ok("STREAM.PURGE.WORK", purge.clone()).await;
        let info = js.ok("CONSUMER.INFO.WORK.w", Value::Null).await;
        let unfinished = info["num_pending"].as_u64().unwrap() + info["num_ack_pending"].as_u64().unwrap();
        assert_eq!(
            (unfinished, info["dead_letters"]["replaying"].as_u64().unwrap_or(0)),
            (left, left),
            "{purge}"
        );
    }
}

#[tokio::test]
async fn a_purged_replayed_job_keeps_its_ordering_key_until_its_worker_answers() {
    let Some((server, mut js)) = failed_queue(1).await else { return };
    let mut ordered = worker();
    ordered["max_ack_pending_per_subject"] = json!(1);
    js.consumer("WORK", ordered).await;
    expect(&server, "replay DEAD", 0, "1 dead letter replayed").await;
    let running = js.fetch_wait("WORK", "w", 1).await.remove(0);
    js.ok("STREAM.PURGE.WORK", Value::Null).await;
    js.publish("work.0", "next").await;
    let refused = js.request("$JS.API.CONSUMER.MSG.NEXT.WORK.w", "", r#"{"no_wait": true}"#).await;
    assert!(jetstream::is_status(&refused), "{refused:?}");
    js.request(jetstream::ack_subject(&running), "", "+ACK").await;
    assert_eq!(js.fetch_wait("WORK", "w", 1).await[0].payload, "next");
}

#[tokio::test]
async fn replayed_jobs_outlive_another_purge_a_reset_a_restore_and_their_consumer() {
    let Some((server, mut js)) = failed_queue(4).await else { return };
    let dead = snapshot::take(&mut js, "DEAD", json!({})).await;
    expect(&server, "replay DEAD --limit 3", 0, "3 dead letters replayed").await;
    js.fetch_wait("WORK", "w", 1).await;
    js.ok("STREAM.PURGE.WORK", json!({"filter": "work.other"})).await;
    assert_eq!(js.ok("CONSUMER.RESET.WORK.w", json!({"seq": 1})).await["num_pending"], 3);
    let queue = snapshot::take(&mut js, "WORK", json!({})).await;
    let restored = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&restored).await;
    for (name, copy) in [("DEAD", dead), ("WORK", queue)] {
        assert_eq!(snapshot::put(&mut js, name, &copy, 4096).await["error"], Value::Null);
    }
    assert_eq!(backlog(&mut js, "WORK.w").await, 3);
    expect(&restored, "replay DEAD", 0, "4 dead letters replayed").await;
    assert_eq!(backlog(&mut js, "WORK.w").await, 4);
    js.ok("CONSUMER.DELETE.WORK.w", Value::Null).await;
    assert_eq!(count(&mut js, "DEAD").await, 4);
    js.consumer("WORK", worker()).await;
    expect(&restored, "replay DEAD", 0, "4 dead letters replayed").await;
    assert_eq!([backlog(&mut js, "WORK.w").await, count(&mut js, "WORK").await], [4, 0]);
}

#[tokio::test]
async fn a_recreated_consumer_takes_only_the_letters_that_a_publish_could_have_given_it() {
    let transform = json!({"subject_transform": {"src": "work.*", "dest": "work.new.{{wildcard(1)}}"}});
    let (kept, taken) =
        ((1, "the consumer that gave it up no longer exists"), (0, "2 dead letters replayed"));
    for (config, subject, (code, text)) in
        [(json!({}), "DEAD", taken), (json!({}), "elsewhere", kept), (transform, "DEAD", kept)]
    {
        let Some((server, mut js)) = failed_queue(2).await else { return };
        js.ok("CONSUMER.DELETE.WORK.w", Value::Null).await;
        js.ok("STREAM.UPDATE.WORK", queue(config)).await;
        let mut successor = worker();
        successor["dead_letter_subject"] = json!(subject);
        js.consumer("WORK", successor).await;
        expect(&server, "replay DEAD", code, text).await;
        expect(&server, "replay DEAD --republish", 0, "republished").await;
        assert_eq!(backlog(&mut js, "WORK.w").await, 2);
    }
}

#[tokio::test]
async fn unsigned_letters_are_replayed_after_a_restore() {
    if !target().is_myelin() {
        return;
    }
    let (_store, old) = old_stores::start_on("wal2-plain.tar.gz", "").await;
    let server = jetstream::server(&target()).await;
    let (mut source, mut js) = (JetStream::connect(&old).await, JetStream::connect(&server).await);
    for name in ["DEAD", "ORDERS"] {
        let copy = snapshot::take(&mut source, name, json!({})).await;
        assert_eq!(snapshot::put(&mut js, name, &copy, 4096).await["error"], Value::Null);
    }
    expect(&server, "replay DEAD", 0, "2 dead letters replayed").await;
}

#[tokio::test]
async fn a_replay_of_more_than_a_consumer_holds_waits_for_its_workers() {
    let Some((server, mut js)) = failed_queue(0).await else { return };
    for _ in 0..12 {
        js.publish("work.a", &"x".repeat(1_000_000)).await;
    }
    fail(&mut js, "WORK", 12).await;
    expect(&server, "replay DEAD --wait 0s", 1, "its workers must finish some").await;
    assert_eq!([backlog(&mut js, "WORK.w").await, count(&mut js, "DEAD").await], [8, 4]);
    tokio::join!(
        expect(&server, "replay DEAD", 0, "4 dead letters replayed"),
        work(&mut js, ("WORK", "w"), 4, "+ACK")
    );
    assert_eq!(backlog(&mut js, "WORK.w").await, 8);
}

#[tokio::test]
async fn a_consumer_takes_no_altered_letter_and_no_job_that_it_could_not_finish() {
    let Some((server, mut js)) = failed_queue(1).await else { return };
    js.consumer("DEAD", json!({"durable_name": "reader"})).await;
    let headers = js.fetch_wait("DEAD", "reader", 1).await.remove(0).headers;
    let id = jetstream::header(&headers, "Nats-Msg-Id").unwrap();
    let changes = [
        ("", "", "other"),
        ("Trace: t", "Trace: u", "job 0"),
        ("work.0", "work.1", "job 0"),
        ("-Signature", "-X", "job 0"),
    ];
    for (number, (old, new, body)) in changes.into_iter().enumerate() {
        js.request("DEAD", &headers.replace(id, &format!("{id}{number}")).replace(old, new), body).await;
    }
    expect(
        &server,
        "replay DEAD --start-seq 2",
        1,
        "4 kept, the first at sequence 2: it lacks the consumer's signature",
    )
    .await;
    js.request("DEAD", &headers.replace(id, "a").replace("Sequence: 1", "Sequence: x"), "").await;
    expect(&server, "replay DEAD --start-seq 6", 1, "incomplete or invalid").await;
    forge(&mut js, "MISSING", "a", "").await;
    expect(&server, "replay DEAD --start-seq 7", 1, "its stream does not exist").await;
    let mut config = worker();
    config["filter_subject"] = json!("work.1");
    js.consumer("WORK", config).await;
    expect(&server, "replay DEAD --end-seq 1", 1, "filter no longer matches").await;
    js.consumer("WORK", worker()).await;
    expect(&server, "replay DEAD --end-seq 1", 0, "1 dead letter replayed").await;
    assert_eq!([backlog(&mut js, "WORK.w").await, count(&mut js, "DEAD").await], [1, 6]);
}

#[tokio::test]
async fn a_job_that_a_backup_could_not_hold_is_only_republished() {
    let server = Server::start(&Target::myelin(), &format!("{}max_payload: 40MB", jetstream::CONFIG)).await;
    let mut js = JetStream::connect(&server).await;
    for name in ["DEAD", "LARGE"] {
        js.stream(json!({"name": name})).await;
    }
    js.consumer("LARGE", worker()).await;
    js.publish("LARGE", &"x".repeat(32 << 20)).await;
    fail(&mut js, "LARGE", 1).await;
    expect(&server, "replay DEAD", 1, "larger than 32 MiB").await;
    expect(&server, "replay DEAD --republish", 0, "1 dead letter republished").await;
}

#[tokio::test]
async fn a_consumer_and_its_subject_stay_until_its_replayed_jobs_are_dead_letters_again() {
    let mut without_subject = worker();
    without_subject["dead_letter_subject"] = json!("");
    let removal = json!({"stream_name": "WORK", "config": without_subject});
    for (path, body, then) in [
        ("CONSUMER.DELETE.WORK.w", Value::Null, "no longer exists"),
        ("CONSUMER.CREATE.WORK.w", removal, "has no dead-letter subject any more"),
    ] {
        let Some((server, mut js)) = failed_queue(3).await else { return };
        expect(&server, "replay DEAD", 0, "3 dead letters replayed").await;
        js.fetch_wait("WORK", "w", 1).await;
        js.ok("STREAM.DELETE.DEAD", Value::Null).await;
        let error = js.api(path, &body).await["error"].take();
        assert!(error["err_code"] == 20_009 && error.to_string().contains("3 now return"), "{error}");
        js.stream(json!({"name": "DEAD"})).await;
        // The request waits for the next attempt to store them.
        js.ok(path, body).await;
        expect(&server, "replay DEAD", 1, then).await;
        assert_eq!(count(&mut js, "DEAD").await, 3);
    }
}

#[tokio::test]
async fn a_refused_deletion_keeps_the_order_of_keys() {
    let Some((server, mut js)) = failed_queue(4).await else { return };
    let mut config = worker();
    config["max_ack_pending_per_subject"] = json!(1);
    js.consumer("WORK", config).await;
    expect(&server, "replay DEAD", 0, "4 dead letters replayed").await;
    js.fetch_wait("WORK", "w", 1).await;
    for job in ["first", "second"] {
        js.publish("work.0", job).await;
    }
    js.ok("STREAM.DELETE.DEAD", Value::Null).await;
    assert_eq!(js.api("CONSUMER.DELETE.WORK.w", &Value::Null).await["error"]["err_code"], 20_009);
    js.stream(json!({"name": "DEAD"})).await;
    for job in ["first", "second"] {
        assert_eq!(work(&mut js, ("WORK", "w"), 1, "+ACK").await[0].payload, job);
    }
    expect(&server, "replay DEAD --reason deleted", 0, "4 dead letters replayed").await;
}

#[tokio::test]
async fn a_consumer_in_memory_outlasts_a_restart_only_while_it_has_replayed_jobs() {
    let Some((mut server, mut js)) = failed_queue(0).await else { return };
    let mut config = worker();
    config["mem_storage"] = json!(true);
    js.stream(json!({"name": "S"})).await;
    js.consumer("S", config).await;
    js.publish("S", "job").await;
    fail(&mut js, "S", 1).await;
    expect(&server, "replay DEAD", 0, "1 dead letter replayed").await;
    for (is_kill, deliveries) in [(true, 2), (false, 1)] {
        if is_kill {
            server.kill().await;
        } else {
            server.stop().await;
        }
        server.restart().await;
        js = JetStream::connect(&server).await;
        let job = work(&mut js, ("S", "w"), 1, "+ACK").await.remove(0);
        assert_eq!((&*job.payload, jetstream::delivery(&job).consumer_sequence), ("job", deliveries));
    }
}

/// The transform keeps a new consumer from taking the letters as those of its predecessor.
#[tokio::test]
async fn a_durable_that_returns_empty_keeps_its_creation_time_and_its_letters() {
    for (storage, mem_storage) in [("memory", false), ("file", true)] {
        let Some((mut server, mut js)) = failed_queue(0).await else { return };
        let transform = json!({"src": "S", "dest": "stored"});
        js.stream(json!({"name": "S", "storage": storage, "retention": "workqueue", "subject_transform": transform})).await;
        let mut config = worker();
        config["mem_storage"] = json!(mem_storage);
        let created = js.consumer("S", config.clone()).await["created"].take();
        for job in ["first", "second"] {
            js.publish("S", job).await;
            fail(&mut js, "S", 1).await;
            server.stop().await;
            server.restart().await;
            js = JetStream::connect(&server).await;
            assert_eq!(js.consumer("S", config.clone()).await["created"], created, "{storage}");
        }
        for job in ["first", "second"] {
            expect(&server, "replay DEAD --limit 1", 0, "1 dead letter replayed").await;
            assert_eq!(work(&mut js, ("S", "w"), 1, "+ACK").await[0].payload, job);
        }
        js.ok("CONSUMER.DELETE.S.w", Value::Null).await;
        assert_ne!(js.consumer("S", config).await["created"], created);
    }
}

#[tokio::test]
async fn a_message_that_fails_again_after_a_reset_gets_a_new_letter() {
    let Some((server, mut js)) = failed_queue(0).await else { return };
    js.stream(json!({"name": "S"})).await;
    js.consumer("S", worker()).await;
    js.publish("S", "job").await;
    for _ in ["fails", "fails again"] {
        fail(&mut js, "S", 1).await;
        expect(&server, "discard DEAD --force", 0, "1 dead letter discarded").await;
        js.ok("CONSUMER.RESET.S.w", json!({"seq": 1})).await;
    }
}

#[tokio::test]
async fn a_request_that_could_delete_more_than_was_meant_is_refused() {
    let Some((_server, mut js)) = failed_queue(2).await else { return };
    for (verb, action, filter, problem) in [
        ("DELETE", "discard", json!({}), "needs an end_seq"),
        ("DELETE", "discard", json!({"end_seq": 9, "reasons": "x"}), "unknown field `reasons`"),
        ("DELETE", "discard", json!({"end_seq": 9, "subject": ""}), "invalid subject filter"),
        ("DELETE", "discard", json!({"end_seq": 9, "limit": 0}), "a limit of 0"),
        ("DELETE", "drop", json!({"end_seq": 9}), "use one of list, count"),
        ("GET", "discard", json!({"end_seq": 9}), "must be sent to $JS.API.STREAM.MSG.DELETE.DEAD"),
    ] {
        let error =
            request(&mut js, &format!("$JS.API.STREAM.MSG.{verb}.DEAD"), action, filter).await["error"]
                .take();
        assert!(error["err_code"] == 20_007 && error.to_string().contains(problem), "{error}");
    }
    assert_eq!(count(&mut js, "DEAD").await, 2);
}

#[tokio::test]
async fn unsigned_letters_return_also_after_their_consumer_has_begun_to_sign() {
    if !target().is_myelin() {
        return;
    }
    let (_store, server) = old_stores::start_on("wal2-plain.tar.gz", "").await;
    let mut js = JetStream::connect(&server).await;
    expect(&server, "replay DEAD --start-seq 2", 0, "1 dead letter replayed").await;
    let letter = js.ok("STREAM.MSG.GET.DEAD", json!({"seq": 1})).await["message"].take();
    let subject = js.ok("STREAM.MSG.GET.ORDERS", json!({"seq": 2})).await["message"]["subject"].take();
    let origin = [
        ("Nats-Dead-Letter-Stream", "ORDERS"),
        ("Nats-Dead-Letter-Consumer", "gone"),
        ("Nats-Dead-Letter-Subject", subject.as_str().unwrap()),
        ("Nats-Dead-Letter-Sequence", "1"),
        ("Nats-Dead-Letter-Time-Stamp", "2026-01-01T00:00:00Z"),
    ];
    js.publish_with(letter["subject"].as_str().unwrap(), &origin, "").await;
    expect(&server, "replay DEAD --consumer gone", 1, "the consumer that gave it up no longer exists").await;
    expect(&server, "discard DEAD --consumer gone --force", 0, "1 dead letter discarded").await;
    // The consumer gets its key with this dead letter.
    let copy = js.fetch_wait("ORDERS", "worker", 1).await.remove(0);
    js.ack_with(&copy, "+TERM").await;
    js.until("STREAM.INFO.DEAD", "it has the new letter", |info| info["state"]["messages"] == 2).await;
    expect(&server, "replay DEAD", 0, "2 dead letters replayed").await;
    let job = js.fetch_wait("ORDERS", "worker", 1).await.remove(0);
    assert_eq!((&*job.payload, jetstream::header(&job.headers, "Nats-Msg-Id")), ("order 2", Some("id2")));
}

#[tokio::test]
#[ignore = "long"]
async fn long_ten_thousand_jobs_of_a_partitioned_stream_return_once_across_a_leader_kill() {
    const JOBS: usize = 10_000;
    let mut cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    let transform = json!({"src": "S.*", "dest": "S.{{partition(4,1)}}.{{wildcard(1)}}"});
    for (name, mut config) in
        [("S", json!({"subjects": ["S.*"], "subject_transform": transform})), ("DEAD", json!({}))]
    {
        (config["name"], config["num_replicas"]) = (json!(name), json!(3));
        cluster.api(0, &format!("STREAM.CREATE.{name}"), &config).await;
        cluster.await_replicas(0, name).await;
        cluster.move_leader(name, 2).await;
    }
    let mut js = JetStream::connect(&cluster[0]).await;
    js.consumer("S", worker()).await;
    js.consumer("S", json!({"durable_name": "other", "ack_policy": "explicit"})).await;
    for job in (0..JOBS).map(|job| job.to_string()) {
        js.publish_with(&format!("S.{job}"), &[("Nats-Msg-Id", &job)], &job).await;
    }
    let originals = work(&mut js, ("S", "other"), JOBS, "+ACK").await;
    fail(&mut js, "S", JOBS).await;
    let replay = command(&cluster[1], "replay DEAD").stdout(Stdio::piped()).spawn().unwrap();
    let info = js.until("CONSUMER.INFO.S.w", "the replay has begun", |info| info["num_pending"] != 0).await;
    cluster[2].kill().await;
    let output = replay.wait_with_output().await.unwrap();
    assert!(info["num_pending"] != JOBS && output.status.success(), "{info}: {output:?}");
    recovers("S has a leader", async || cluster.try_api(0, "STREAM.INFO.S", &Value::Null).await).await;
    // The new leader sends a status to the inbox of an earlier pull.
    let mut js = JetStream::connect(&cluster[0]).await;
    assert!(contents(&work(&mut js, ("S", "w"), JOBS, "+ACK").await) == contents(&originals));
    assert_eq!(
        [backlog(&mut js, "S.w").await, backlog(&mut js, "S.other").await, count(&mut js, "DEAD").await],
        [0; 3]
    );
}
