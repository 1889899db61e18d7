//! Mirrors and sources of one server: what they take, what they leave at their origin, and changes under way.

use serde_json::{Value, json};
use testkit::Builder;
use testkit::jetstream::{self, JetStream};

use super::snapshot::{put, take};
use crate::target;

transcripts! { "sources":
    mirror_of_a_queue,
    source_of_a_queue,
    queues_after_a_restart,
    queue_with_other_sources,
}

async fn until_it_has(js: &mut JetStream, stream: &str, messages: u64) {
    js.until(&format!("STREAM.INFO.{stream}"), "all have come", |info| info["state"]["messages"] == messages)
        .await;
}

#[tokio::test]
async fn a_source_gets_everything_of_an_origin_in_memory_after_a_restart() {
    let mut server = jetstream::server(&target()).await;
    for round in 1..=2 {
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "M", "subjects": ["m"], "storage": "memory"})).await;
        js.stream(json!({"name": "F", "sources": [{"name": "M"}]})).await;
        for _ in 0..3 {
            js.publish("m", "x").await;
        }
        until_it_has(&mut js, "F", 3 * round).await;
        server.stop().await;
        server.restart().await;
    }
}

#[tokio::test]
async fn a_mirror_stops_if_a_recreated_origin_has_used_its_sequences_before_it_reconnects() {
    if !target().is_myelin() {
        return;
    }
    for (retention, first_seq, published, stops) in [
        ("workqueue", 1, 2, true),
        ("workqueue", 1, 5, true),
        ("interest", 1, 5, true),
        ("workqueue", 4, 2, false),
        ("limits", 1, 5, true),
        ("limits", 4, 2, false),
    ] {
        let mut server = jetstream::server(&target()).await;
        let mut js = JetStream::connect(&server).await;
        let worker = json!({"stream_name": "O", "config": {"durable_name": "w", "ack_policy": "explicit"}});
        let create = async |js: &mut JetStream, first_seq: u64, messages: u64| {
            js.stream(json!({"name": "O", "retention": retention, "first_seq": first_seq})).await;
            js.ok("CONSUMER.CREATE.O.w", worker.clone()).await;
            for _ in 0..messages {
                js.publish("O", "x").await;
            }
        };
        create(&mut js, 1, 3).await;
        js.stream(json!({"name": "M", "mirror": {"name": "O"}})).await;
        until_it_has(&mut js, "M", 3).await;
        js.ok("STREAM.DELETE.O", json!(null)).await;
        create(&mut js, first_seq, published).await;
        // The mirror reconnects without waiting for a missed heartbeat.
        server.stop().await;
        server.restart().await;
        let mut js = JetStream::connect(&server).await;
        if !stops {
            until_it_has(&mut js, "M", 5).await;
            continue;
        }
        js.until("STREAM.INFO.M", "it has stopped", |info| info["mirror"]["error"]["err_code"] == 10029)
            .await;
        js.ok("CONSUMER.DELETE.O.w", json!(null)).await;
        for (stream, messages) in [("O", published), ("M", 3)] {
            let info = js.ok(&format!("STREAM.INFO.{stream}"), json!(null)).await;
            assert_eq!(info["state"]["messages"], messages, "{retention}: {info}");
        }
    }
}

/// Account `B` may read the streams of `A`.
const ACCOUNTS: &str = r#"
jetstream { store_dir: "%DIR%/js" }
accounts {
  A { jetstream: enabled, users: [{user: a, password: a}], exports: [
    {service: "$JS.API.CONSUMER.>", response_type: stream}, {service: "$JS.FC.>"}, {stream: "to.b.>"}
  ] }
  B { jetstream: enabled, users: [{user: b, password: b}], imports: [
    {service: {account: A, subject: "$JS.API.CONSUMER.>"}, to: "of.a.CONSUMER.>"}
    {service: {account: A, subject: "$JS.FC.>"}}
    {stream: {account: A, subject: "to.b.>"}}
  ] }
}
"#;

#[tokio::test]
async fn mirrors_and_sources_read_another_account_and_go_on_after_a_crash() {
    let mut server = Builder::new(&target()).config(ACCOUNTS).start().await;
    let external = json!({"api": "of.a", "deliver": "to.b"});
    let transforms = json!([{"src": "o.even", "dest": "taken"}]);
    let source = json!({"name": "O", "external": external, "subject_transforms": transforms});
    // So much that flow control has to find its way back.
    let body = "x".repeat(100_000);
    for round in 1..=2 {
        let mut a = JetStream::user(&server, "a", "a").await;
        let mut b = JetStream::user(&server, "b", "b").await;
        a.stream(json!({"name": "O", "subjects": ["o.*"]})).await;
        b.stream(json!({"name": "M", "mirror": {"name": "O", "external": external}})).await;
        b.stream(json!({"name": "S", "sources": [source]})).await;
        for subject in ["o.odd", "o.even"].repeat(30) {
            a.publish(subject, &body).await;
        }
        for (stream, last, subject) in [("M", 60 * round, "o.even"), ("S", 30 * round, "taken")] {
            until_it_has(&mut b, stream, last).await;
            let got = b.ok(&format!("STREAM.MSG.GET.{stream}"), json!({"seq": last})).await;
            assert_eq!(got["message"]["subject"], subject);
        }
        server.kill().await;
        server.restart().await;
    }
}

#[tokio::test]
async fn layers_of_many_sources_and_long_transforms_cost_little() {
    if !target().is_myelin() {
        return;
    }
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "L0"})).await;
    for layer in 1..=7 {
        let source =
            |number| json!({"name": format!("L{}", layer - 1), "filter_subject": format!("s.{number}")});
        js.stream(json!({"name": format!("L{layer}"), "sources": Vec::from_iter((0..16).map(source))})).await;
    }
    for (uses, is_refused) in [(65, true), (64, false)] {
        let republish = json!({"src": "a.*", "dest": format!("b{}", ".$1".repeat(uses))});
        let answer = js
            .api("STREAM.CREATE.R", &json!({"name": "R", "subjects": ["a.*"], "republish": republish}))
            .await;
        assert_eq!(answer.get("error").is_some(), is_refused, "{answer}");
    }
}

#[tokio::test]
async fn an_edit_after_a_restore_copies_nothing_twice() {
    let myelin = testkit::Target::myelin();
    let servers = [jetstream::server(&myelin).await, jetstream::server(&myelin).await];
    let (mut old, mut new) = (JetStream::connect(&servers[0]).await, JetStream::connect(&servers[1]).await);
    let copy = |filter| json!({"name": "COPY", "subjects": ["own"], "sources": [{"name": "A", "filter_subject": filter}]});
    old.stream(json!({"name": "A", "subjects": ["a.>"]})).await;
    old.stream(copy("a.*")).await;
    for subject in ["a.x", "a.x.1", "a.y"] {
        old.publish(subject, "before").await;
    }
    old.until("STREAM.INFO.COPY", "it has copied", |info| info["state"]["messages"] == 2).await;
    for stream in ["A", "COPY"] {
        let snapshot = take(&mut old, stream, json!({})).await;
        assert_eq!(put(&mut new, stream, &snapshot, 1 << 16).await["error"], Value::Null);
    }
    new.publish("own", "between").await;
    new.ok("STREAM.UPDATE.COPY", copy("a.>")).await;
    new.publish("a.last", "after").await;
    let has_last = |info: &Value| info["sources"][0]["seq"] == 4;
    assert_eq!(new.until("STREAM.INFO.COPY", "it has caught up", has_last).await["state"]["messages"], 5);
}

#[tokio::test]
async fn a_mirror_stops_when_its_origin_on_nats_server_is_created_again() {
    let Some(reference) = crate::reference() else { return };
    let jetstream =
        |domain| format!("server_name: {domain}\njetstream {{ store_dir: \"%DIR%/js\", domain: {domain} }}");
    let hub = format!("{}\nleafnodes {{ listen: \"127.0.0.1:-1\" }}", jetstream("hub"));
    let hub = testkit::Server::start(&reference, &hub).await;
    let remote = format!("leafnodes {{ remotes: [{{ url: \"nats://{}\" }}] }}", hub.leafnode_addr());
    let mut leaf =
        testkit::Server::start(&testkit::Target::myelin(), &format!("{}\n{remote}", jetstream("leaf"))).await;
    let mut origin = JetStream::connect(&hub).await;
    origin.stream(json!({"name": "O"})).await;
    origin.publish("O", "old").await;
    let mut js = JetStream::connect(&leaf).await;
    js.stream(json!({"name": "M", "mirror": {"name": "O", "external": {"api": "$JS.hub.API"}}})).await;
    until_it_has(&mut js, "M", 1).await;
    for is_recreated in [false, true] {
        leaf.stop().await;
        if is_recreated {
            origin.ok("STREAM.DELETE.O", Value::Null).await;
            origin.stream(json!({"name": "O"})).await;
        }
        for _ in 0..if is_recreated { 5 } else { 1 } {
            origin.publish("O", "new").await;
        }
        leaf.restart().await;
        js = JetStream::connect(&leaf).await;
        js.until("STREAM.INFO.M", "it follows only the first stream", |info| {
            info["state"]["messages"] == 2 && (info["mirror"]["error"]["err_code"] == 10029) == is_recreated
        })
        .await;
    }
}
