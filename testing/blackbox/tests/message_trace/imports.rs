//! Traces across accounts, with and without `allow_trace`.

use testkit::jetstream::{header, headers};

use super::{TRACE_ONLY, TRACED, document, events, expect_no_trace, send, subscriber, trace};
use crate::server;

pub(super) const CONFIG: &str = "accounts {
    A { users: [{user: a, password: a}]
        exports: [{stream: 'events.*'}]
        imports: [
          {service: {account: B, subject: open}, to: ask.open}
          {service: {account: B, subject: closed}, to: ask.closed}
          {service: {account: B, subject: relay}, to: ask.relay}
        ] }
    B { users: [{user: b, password: b}]
        exports: [{service: open, allow_trace: true}, {service: closed}, {service: relay, allow_trace: true}]
        imports: [
          {stream: {account: A, subject: events.open}, prefix: from, allow_trace: true}
          {stream: {account: A, subject: events.closed}, prefix: from}
          {service: {account: C, subject: last}, to: relay}
        ] }
    C { users: [{user: c, password: c}], exports: [{service: last, allow_trace: true}] }
}";

#[tokio::test]
async fn a_trace_follows_a_stream_import_only_if_the_importer_allows_it() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut receiver = subscriber(&server, "b", "from.>").await;
    for (fields, delivered) in [(TRACE_ONLY, 0), (TRACED, 2)] {
        let expected = ["se acc=B to=from.events.open", "eg acc=B kind=0 name=b sub=events.open"];
        assert_eq!(trace(&mut sender, "events.open", fields).await[1..], expected);
        assert_eq!(
            trace(&mut sender, "events.closed", fields).await[1..],
            ["se acc=B to=from.events.closed"]
        );
        assert_eq!(receiver.drain().await.len(), delivered);
    }
}

#[tokio::test]
async fn a_trace_follows_a_service_import_only_if_the_exporter_allows_it() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let mut service = subscriber(&server, "b", "*").await;
    for fields in [TRACE_ONLY, TRACED] {
        service.expect_silence().await;
        let expected = ["si acc=B from=ask.open to=open", "eg acc=B kind=0 name=b sub=*"];
        assert_eq!(trace(&mut sender, "ask.open", fields).await[1..], expected);
        assert_eq!(
            trace(&mut sender, "ask.closed", fields).await[1..],
            ["si acc=B from=ask.closed to=closed"]
        );
    }
    let (open, closed) = (service.message().await, service.message().await);
    assert_eq!(header(&closed.headers, "Nats-Trace-Dest"), Some("trace disabled"));
    let return_subject = header(&open.headers, "Nats-Trace-Dest").unwrap();
    assert!(return_subject.starts_with("_R_."), "{open:?}");
    // No peer needs the way back, so it is closed.
    service.publish(return_subject, "not a trace").await;
    service.flush().await;
    expect_no_trace(&mut sender).await;
}

#[tokio::test]
async fn a_trace_follows_a_chain_of_services() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "traces").await;
    let _service = subscriber(&server, "c", "last").await;
    let expected = [
        "si acc=B from=ask.relay to=relay",
        "si acc=C from=relay to=last",
        "eg acc=C kind=0 name=c sub=last",
    ];
    assert_eq!(trace(&mut sender, "ask.relay", TRACE_ONLY).await[1..], expected);
}

#[tokio::test]
async fn a_traced_request_is_answered_and_the_trace_of_the_response_ends_at_the_import() {
    let server = server(CONFIG).await;
    let mut sender = subscriber(&server, "a", "inbox").await;
    let mut service = subscriber(&server, "b", "open").await;
    service.subscribe("traces", "2").await;
    let block = headers(TRACED);
    sender.send(format!("HPUB ask.open inbox {0} {0}\r\n{block}\r\n", block.len())).await;
    let reply = service.message().await.reply.unwrap();
    send(&mut service, &reply, TRACED).await;
    assert_eq!(events(&document(&mut service).await)[1..], [format!("si acc=A from={reply} to=inbox")]);
    let response = sender.message().await;
    assert_eq!(
        (&*response.payload, header(&response.headers, "Nats-Trace-Dest")),
        ("hello", Some("trace disabled"))
    );
}
