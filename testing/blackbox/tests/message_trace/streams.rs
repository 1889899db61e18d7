//! Traces of messages that streams receive.

use serde_json::json;
use testkit::jetstream::{CONFIG, JetStream, header};
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Client, Server};

use super::{TRACE_ONLY, TRACED, TRACEPARENT, document, events, expect_no_trace, send, trace};
use crate::cluster::settle;
use crate::{server, target};

async fn tracer(server: &Server) -> Client {
    let mut client = Client::ready(server).await;
    client.subscribe("traces", "1").await;
    client
}

#[tokio::test]
async fn a_stream_stores_a_traced_message_with_tracing_disabled() {
    let server = server(CONFIG).await;
    let (mut js, mut sender) = (JetStream::connect(&server).await, tracer(&server).await);
    let transform = json!({"src": "in.*", "dest": "stored.{{wildcard(1)}}"});
    js.stream(json!({"name": "S", "subjects": ["in.*"], "subject_transform": transform})).await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    assert_eq!(trace(&mut sender, "in.a", TRACE_ONLY).await[1..], ["js stream=S subject=stored.a"]);
    assert_eq!(trace(&mut sender, "in.b", TRACED).await[1..], ["js stream=S subject=stored.b"]);
    assert_eq!(js.publish("in.c", "").await, 2);
    let stored = js.fetch_wait("S", "C", 1).await.remove(0);
    assert_eq!((&*stored.subject, &*stored.payload), ("stored.b", "hello"));
    assert_eq!(header(&stored.headers, "Nats-Trace-Dest"), Some("trace disabled"));
    expect_no_trace(&mut sender).await;
}

#[tokio::test]
async fn a_trace_says_why_a_stream_does_not_store_a_message() {
    let server = server(CONFIG).await;
    let (mut js, mut sender) = (JetStream::connect(&server).await, tracer(&server).await);
    js.stream(json!({"name": "S", "subjects": ["s"], "max_msg_size": 200})).await;
    js.stream(json!({"name": "I", "subjects": ["i"], "retention": "interest"})).await;
    js.publish_with("s", &[("Nats-Msg-Id", "used")], "").await;
    let long = "x".repeat(200);
    let table = [
        (("Nats-Msg-Id", "used"), "duplicate"),
        (("Nats-Expected-Stream", "T"), "expected stream does not match"),
        (("Nats-Expected-Last-Sequence", "7"), "last sequence"),
        (("Padding", &long), "maximum"),
    ];
    for fields in [TRACE_ONLY, TRACED] {
        for (field, error) in table {
            let events = trace(&mut sender, "s", &[fields, &[field]].concat()).await;
            assert!(events[1].starts_with("js error=") && events[1].contains(error), "{events:?}");
        }
        assert_eq!(trace(&mut sender, "i", fields).await[1..], ["js nointerest=true stream=I subject=i"]);
    }
    // A trace-only message does not use up its ID.
    trace(&mut sender, "s", &[TRACE_ONLY, &[("Nats-Msg-Id", "new")]].concat()).await;
    let ack = js.publish_with("s", &[("Nats-Msg-Id", "new")], "").await;
    assert_eq!((&ack["seq"], ack.get("duplicate")), (&json!(2), None));
}

#[tokio::test]
async fn a_stream_behind_an_import_without_allow_trace_is_not_shown() {
    let accounts = "no_auth_user: a
        accounts {
          A { users: [{user: a, password: a}], exports: [{stream: s}] }
          B { jetstream: enabled, users: [{user: b, password: b}], imports: [{stream: {account: A, subject: s}}] } }";
    let server = server(&format!("{CONFIG}{accounts}")).await;
    let (mut js, mut sender) = (JetStream::user(&server, "b", "b").await, tracer(&server).await);
    js.stream(json!({"name": "S", "subjects": ["s"]})).await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    assert_eq!(trace(&mut sender, "s", TRACED).await[1..], ["se acc=B to=s"]);
    let stored = js.fetch_wait("S", "C", 1).await.remove(0);
    let expected = if target().is_myelin() { "trace disabled" } else { "traces" };
    assert_eq!(header(&stored.headers, "Nats-Trace-Dest"), Some(expected));
}

#[tokio::test]
async fn a_trace_only_api_request_has_no_effect() {
    let server = server(CONFIG).await;
    let (mut js, mut sender) = (JetStream::connect(&server).await, tracer(&server).await);
    js.stream(json!({"name": "S", "subjects": ["s"]})).await;
    let block = testkit::jetstream::headers(TRACE_ONLY);
    sender.send(format!("HPUB $JS.API.STREAM.DELETE.S inbox {0} {0}\r\n{block}\r\n", block.len())).await;
    document(&mut sender).await;
    js.stream(json!({"name": "BARRIER"})).await;
    assert_eq!(js.publish("s", "").await, 1);
}

#[tokio::test]
async fn the_leader_of_a_replicated_stream_traces_once() {
    let cluster = JetStreamCluster::start(&target(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s"], "num_replicas": 3})).await;
    let leader = cluster.stream_leader(0, "S").await;
    let (here, there) = (&cluster.servers()[(leader + 1) % 3], &cluster.servers()[leader]);
    let mut js = JetStream::connect(here).await;
    let (mut sender, mut far) = (tracer(here).await, Client::ready(there).await);
    settle(&mut far, &mut sender).await;
    settle(&mut sender, &mut far).await;
    js.consumer("S", json!({"durable_name": "C", "ack_policy": "explicit"})).await;
    for fields in [TRACE_ONLY, TRACED] {
        send(&mut sender, "s", fields).await;
        let mut documents = [document(&mut sender).await, document(&mut sender).await];
        documents.sort_by_key(|document| document.get("hops").is_none());
        assert_eq!(events(&documents[1])[1..], ["js stream=S subject=s"]);
    }
    let stored = js.fetch_wait("S", "C", 1).await.remove(0);
    assert_eq!(header(&stored.headers, "Nats-Trace-Dest"), Some("trace disabled"));
    assert_eq!(js.publish("s", "").await, 2);
    expect_no_trace(&mut sender).await;
}

/// Without `msg_trace`, a `traceparent` header is stored as it is.
#[tokio::test]
async fn a_message_stored_before_tracing_was_configured_is_not_traced_on_delivery() {
    let config = |at: usize, setting: &str| {
        format!(
            "jetstream {{ store_dir: \"%DIR%/js\" }}\nserver_tags: [t{at}]\nno_auth_user: a
             accounts {{ A {{ jetstream: enabled, users: [{{user: a, password: a}}]\n{setting} }}
                         $SYS {{ users: [{{user: sys, password: sys}}] }} }}\n"
        )
    };
    let mut cluster = JetStreamCluster::start_with(&target(), 2, |at| config(at, "")).await;
    let stream = json!({"name": "S", "subjects": ["s"], "allow_direct": true, "placement": {"tags": ["t0"]}});
    cluster.api(0, "STREAM.CREATE.S", &stream).await;
    JetStream::connect(&cluster[0])
        .await
        .publish_with("s", &[TRACEPARENT, ("Nats-Trace-Hop", "1")], "old")
        .await;
    for at in 0..2 {
        let text = cluster.config(at, &config(at, "msg_trace: { dest: traces }"));
        cluster[at].reload(&text).await.unwrap();
    }
    let mut receiver = tracer(&cluster[1]).await;
    receiver.subscribe("inbox", "2").await;
    settle(&mut receiver, &mut Client::ready(&cluster[0]).await).await;
    receiver.request("$JS.API.DIRECT.GET.S.s", "inbox", "").await;
    assert_eq!(receiver.message().await.payload, "old");
    if !target().is_myelin() {
        return assert!(events(&document(&mut receiver).await)[0].ends_with("subj=inbox"));
    }
    expect_no_trace(&mut receiver).await;
}
