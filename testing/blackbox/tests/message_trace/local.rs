//! Traces on one server and in one account.

use std::io::Read;

use serde_json::{Value, json};
use testkit::Client;
use testkit::jetstream::{header, headers};

use super::{
    TRACE_ONLY, TRACED, TRACEPARENT, document, events, expect_no_trace, login, send, subscriber, trace,
};
use crate::{server, target};

const CONFIG: &str = "server_name: one
    accounts { A { users: [{user: a, password: a}, {user: b, password: b}], mappings: { old: foo } } }";

#[tokio::test]
async fn a_trace_describes_the_server_the_request_and_each_receiver() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "foo").await;
    receiver.queue_subscribe("foo", "workers", "2").await;
    let fields = [("Nats-Trace-Dest", "traces"), ("twice", "1"), ("twice", "2")];
    send(&mut sender, "old", &fields).await;
    let document = document(&mut sender).await;
    let expected = [
        "in acc=A kind=0 name=a subj=old",
        "sm to=foo",
        "eg kind=0 name=b sub=foo",
        "eg kind=0 name=b queue=workers sub=foo",
    ];
    assert_eq!(events(&document), expected);
    assert_eq!(document["events"][0]["cid"], sender.info()["client_id"]);
    assert_eq!(document["events"][2]["cid"], receiver.info()["client_id"]);
    assert_eq!(
        (&document["server"]["name"], &document["server"]["id"]),
        (&json!("one"), &sender.info()["server_id"])
    );
    let header = json!({"Nats-Trace-Dest": ["traces"], "twice": ["1", "2"]});
    assert_eq!(document["request"], json!({"header": header, "msgsize": headers(&fields).len() + 5}));
    assert_eq!(document.get("hops"), None);
    for frame in receiver.take(2).await {
        assert_eq!((frame.message().headers, &*frame.message().payload), (headers(&fields), "hello"));
    }
}

#[tokio::test]
async fn a_trace_only_message_is_neither_delivered_nor_counted() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "foo").await;
    receiver.op("UNSUB 1 1").await;
    receiver.flush().await;
    for value in ["true", "ON", "1"] {
        let events = trace(&mut sender, "foo", &[TRACED[0], ("Nats-Trace-Only", value)]).await;
        assert_eq!(events[1..], ["eg kind=0 name=b sub=foo"]);
    }
    receiver.expect_silence().await;
    trace(&mut sender, "foo", &[TRACED[0], ("Nats-Trace-Only", "false")]).await;
    assert_eq!(receiver.message().await.payload, "hello");
}

#[tokio::test]
async fn a_trace_says_that_echo_is_off() {
    let server = server(CONFIG).await;
    let mut sender = Client::ready_with(&server, json!({"user": "a", "pass": "a", "echo": false})).await;
    sender.subscribe("traces", "1").await;
    sender.subscribe("foo", "2").await;
    let events = trace(&mut sender, "foo", TRACED).await;
    assert_eq!(events[1..], ["eg error=Not delivered because of no echo kind=0 sub=foo"]);
}

#[tokio::test]
async fn an_unusable_destination_gives_no_trace() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "foo").await;
    let destination = |subject| vec![("Nats-Trace-Dest", subject)];
    let with_account = vec![TRACED[0], ("Nats-Trace-Origin-Account", "$SYS")];
    for fields in [destination("*"), destination("traces 1"), destination("traces\nPING"), with_account] {
        send(&mut sender, "foo", &[&fields[..], &[("Nats-Trace-Only", "true")]].concat()).await;
        send(&mut sender, "foo", &fields).await;
        expect_no_trace(&mut sender).await;
        let delivered = receiver.drain().await;
        assert_eq!(delivered.len(), 1, "{delivered:?}");
        assert_eq!(header(&delivered[0].message().headers, "Nats-Trace-Only"), None);
    }
}

#[tokio::test]
async fn a_traceparent_cannot_name_another_account() {
    let server = server(CONFIG).await;
    let mut client = subscriber(&server, "a", "foo").await;
    send(&mut client, "foo", &[TRACEPARENT, ("Nats-Trace-Origin-Account", "B")]).await;
    assert_eq!(header(&client.message().await.headers, "Nats-Trace-Dest"), Some("trace disabled"));
}

#[tokio::test]
async fn a_trace_is_compressed_as_the_sender_accepts() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    for (accepted, expected) in [("gzip", "gzip"), ("snappy", "snappy"), ("S2", "snappy"), ("br", "identity")]
    {
        send(&mut sender, "foo", &[TRACED[0], ("Accept-Encoding", accepted)]).await;
        let frame = sender.next().await;
        let block = headers(&[("Content-Encoding", expected)]);
        let mut body = frame.payload().strip_prefix(block.as_bytes()).unwrap();
        let mut json = Vec::new();
        match expected {
            "gzip" => flate2::read::GzDecoder::new(body).read_to_end(&mut json).unwrap(),
            "snappy" => snap::read::FrameDecoder::new(body).read_to_end(&mut json).unwrap(),
            _ => body.read_to_end(&mut json).unwrap(),
        };
        let document: Value = serde_json::from_slice(&json).unwrap();
        assert_eq!(events(&document), ["in acc=A kind=0 name=a subj=foo"]);
    }
}

fn with_account_trace(setting: &str) -> String {
    format!("accounts {{ A {{ users: [{{user: a, password: a}}, {{user: b, password: b}}]\n {setting} }} }}")
}

#[tokio::test]
async fn traceparent_traces_while_the_account_has_a_destination() {
    let mut server = server(&with_account_trace("")).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "foo").await;
    send(&mut sender, "foo", &[TRACEPARENT]).await;
    expect_no_trace(&mut sender).await;
    assert_eq!(receiver.message().await.headers, headers(&[TRACEPARENT]));

    server.reload(&with_account_trace("msg_trace: { dest: traces }")).await.unwrap();
    send(&mut sender, "foo", &[("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00")])
        .await;
    expect_no_trace(&mut sender).await;
    // Trace-only needs an explicit destination.
    let events = trace(&mut sender, "foo", &[("TraceParent", TRACEPARENT.1), TRACE_ONLY[1]]).await;
    assert_eq!(events, ["in acc=A kind=0 name=a subj=foo", "eg kind=0 name=b sub=foo"]);
    assert_eq!(receiver.drain().await.len(), 2);

    server.reload(&with_account_trace("")).await.unwrap();
    send(&mut sender, "foo", &[TRACEPARENT]).await;
    expect_no_trace(&mut sender).await;
}

#[tokio::test]
async fn sampling_traces_a_share_and_disables_the_rest() {
    let server = server(&with_account_trace("msg_trace: { dest: traces, sampling: 25 }")).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "foo").await;
    for _ in 0..400 {
        send(&mut sender, "foo", &[TRACEPARENT]).await;
    }
    let delivered = receiver.take(400).await;
    let is_disabled = |frame: &&testkit::Frame| frame.text().contains("Nats-Trace-Dest: trace disabled\r\n");
    let traced = 400 - delivered.iter().filter(is_disabled).count();
    // Seven standard deviations around 100.
    assert!((40..=165).contains(&traced), "{traced}");
    sender.take(traced).await;
    expect_no_trace(&mut sender).await;
}

#[tokio::test]
async fn a_large_trace_is_cut_to_max_payload() {
    let server = server(&format!("max_payload: 32768\n{CONFIG}")).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = login(&server, "b").await;
    receiver.send((0..1000).map(|sid| format!("SUB foo {sid}\r\n")).collect::<String>()).await;
    receiver.flush().await;
    send(&mut sender, "foo", &[TRACED[0], ("Escaped", &"\u{1}".repeat(8000))]).await;
    let payload = sender.message().await.payload;
    assert_eq!(receiver.drain().await.len(), 1000);
    let events = events(&serde_json::from_str(&payload).unwrap());
    if !target().is_myelin() {
        return assert_eq!(events.len(), 1001);
    }
    assert!((16_384..=32_768).contains(&payload.len()), "{}", payload.len());
    let omitted = 1000 - (events.len() - 2) + 1;
    let notice = format!("eg error=Trace is too large: {omitted} events or headers were omitted kind=0");
    assert_eq!(events.last(), Some(&notice));
}
