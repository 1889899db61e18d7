//! Permissions for the trace destination, and permission errors in traces.

use testkit::Client;
use testkit::jetstream::headers;

use super::{TRACE_ONLY, TRACED, TRACEPARENT, document, events, expect_no_trace, send, subscriber, trace};
use crate::{server, target};

const CONFIG: &str = "accounts { A {
    msg_trace: { dest: secret.traces }
    users: [
      {user: admin, password: admin}
      {user: a, password: a, permissions: {publish: {deny: ['secret.>']}, subscribe: {deny: ['hidden.x']}}}
      {user: service, password: service, permissions: {publish: {allow: [foo]}, allow_responses: true}}
    ] } }";

async fn expect_violation(client: &mut Client, subject: &str) {
    client.expect_error(&format!("Permissions Violation for Publish to \"{subject}\"")).await;
}

/// CVE-2026-33249.
#[tokio::test]
async fn the_sender_must_be_allowed_to_publish_to_the_destination() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut admin = subscriber(&server, "admin", "secret.>").await;
    admin.subscribe("foo", "2").await;
    for destination in ["secret.x", "$NRG.x", "_GR_.abcdef.abcdef.x"] {
        for only in ["true", "false"] {
            send(&mut sender, "foo", &[("Nats-Trace-Dest", destination), ("Nats-Trace-Only", only)]).await;
            expect_violation(&mut sender, destination).await;
        }
    }
    send(&mut sender, "foo", &[TRACEPARENT]).await;
    expect_violation(&mut sender, "secret.traces").await;
    expect_no_trace(&mut sender).await;
    admin.expect_silence().await;
}

#[tokio::test]
async fn a_response_permission_does_not_cover_traces() {
    let server = server(CONFIG).await;
    let mut service = subscriber(&server, "service", "ask").await;
    let mut admin = subscriber(&server, "admin", "inbox").await;
    admin.request("ask", "inbox", "").await;
    service.message().await;
    send(&mut service, "foo", &[("Nats-Trace-Dest", "inbox")]).await;
    expect_violation(&mut service, "inbox").await;
    // nats-server caches the refusal, and so refuses the response too.
    if target().is_myelin() {
        service.publish("inbox", "answer").await;
        assert_eq!(admin.message().await.payload, "answer");
    }
}

#[tokio::test]
async fn a_refused_publish_is_traced_with_its_error() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    send(&mut sender, "secret.x", TRACED).await;
    expect_violation(&mut sender, "secret.x").await;
    let expected =
        "in acc=A error=Permissions Violation for Publish to \"secret.x\" kind=0 name=a subj=secret.x";
    assert_eq!(events(&document(&mut sender).await), [expected]);
}

#[tokio::test]
async fn an_oversized_message_is_traced_to_a_permitted_destination_in_its_headers() {
    let server = server(CONFIG).await;
    let mut admin = subscriber(&server, "admin", "traces").await;
    admin.subscribe("secret.x", "2").await;
    let (secret, open) =
        (headers(&[("Nats-Trace-Dest", "secret.x")]), headers(&[("Nats-Trace-Dest", "traces")]));
    for (text, header_len) in [(&secret, secret.len()), (&open, "NATS/1.0\r\n".len()), (&open, open.len())] {
        let mut sender = super::login(&server, "a").await;
        sender.send(format!("HPUB foo {header_len} 2000000\r\n{text}")).await;
        sender.read_until_lost().await;
    }
    let document = document(&mut admin).await;
    assert_eq!(events(&document), ["in acc=A error=maximum payload exceeded kind=0 name=a subj=foo"]);
    assert_eq!(document["request"]["header"]["Nats-Trace-Dest"][0], "traces");
    assert_eq!(document["request"]["msgsize"], 2_000_000);
    admin.expect_silence().await;
}

#[tokio::test]
async fn a_trace_says_that_a_subscription_denies_the_subject() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "admin", "traces").await;
    let mut receiver = subscriber(&server, "a", "hidden.*").await;
    for fields in [TRACED, TRACE_ONLY] {
        let expected =
            "eg error=Not delivered because subscription denies this subject kind=0 name=a sub=hidden.*";
        assert_eq!(trace(&mut sender, "hidden.x", fields).await[1..], [expected]);
    }
    receiver.expect_silence().await;
}
