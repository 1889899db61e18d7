//! Traces across routes, also with nats-server as a peer.

use serde_json::{Value, json};
use testkit::jetstream::header;
use testkit::{Client, Cluster, Member, Target, tools};

use super::{
    TRACE_ONLY, TRACED, TRACEPARENT, document, events, expect_no_trace, imports, login, send, subscriber,
};
use crate::cluster::{pairs, settle};
use crate::target;

async fn cluster(targets: &[Target], top: &str) -> Cluster {
    Cluster::start(targets.iter().map(|target| Member::new(target).top(top)).collect()).await
}

/// A subscriber on server `at`, once server `known_at` has its interest.
async fn remote(cluster: &Cluster, (at, known_at): (usize, usize), user: &str, subject: &str) -> Client {
    let mut client = subscriber(&cluster[at], user, subject).await;
    settle(&mut login(&cluster[known_at], user).await, &mut client).await;
    client
}

/// The next `count` documents, by server name.
async fn documents(client: &mut Client, count: usize) -> Vec<Value> {
    let mut documents = Vec::new();
    for _ in 0..count {
        documents.push(document(client).await);
    }
    documents.sort_by_key(|document| document["server"]["name"].to_string());
    documents
}

#[tokio::test]
async fn a_route_cannot_have_a_trace_published_to_a_subject_that_is_not_imported() {
    let top = "accounts { A { users: [{user: a, password: a}] } }";
    let member = || Member::new(&Target::myelin()).top(top);
    let cluster =
        Cluster::start(vec![member(), member().cluster("permissions { import { deny: traces } }")]).await;
    let mut receiver = remote(&cluster, (1, 0), "a", "foo").await;
    receiver.subscribe("traces", "2").await;
    let mut sender = login(&cluster[0], "a").await;
    for fields in [TRACE_ONLY, TRACED] {
        send(&mut sender, "foo", fields).await;
    }
    sender.publish("foo", "last").await;
    assert_eq!(receiver.message().await.payload, "last");
    cluster[1].await_log("Publish Violation - Subject \"traces\"").await;
}

#[tokio::test]
async fn each_server_sends_its_part() {
    let top = "accounts { A { users: [{user: a, password: a}], msg_trace: { dest: traces } } }";
    for pair in pairs() {
        let cluster = cluster(&pair, top).await;
        let mut sender = remote(&cluster, (0, 1), "a", "traces").await;
        let mut receiver = remote(&cluster, (1, 0), "a", "foo").await;
        let forged_hop = [TRACED[0], ("Nats-Trace-Hop", "7")];
        for (fields, delivered) in [(TRACE_ONLY, 0), (&forged_hop, 1), (&[TRACEPARENT], 1)] {
            send(&mut sender, "foo", fields).await;
            let documents = documents(&mut sender, 2).await;
            assert_eq!(events(&documents[0]), ["in acc=A kind=0 name=a subj=foo", "eg hop=1 kind=1 name=n1"]);
            assert_eq!(
                events(&documents[1]),
                ["in acc=A kind=1 name=n0 subj=foo", "eg kind=0 name=a sub=foo"]
            );
            assert_eq!((&documents[0]["hops"], documents[1].get("hops")), (&json!(1), None));
            assert_eq!(documents[1]["request"]["header"]["Nats-Trace-Hop"], json!(["1"]));
            assert_eq!(receiver.drain().await.len(), delivered);
        }
    }
}

#[tokio::test]
async fn each_peer_gets_its_own_hop() {
    let cluster = cluster(&[target(), target(), target()], imports::CONFIG).await;
    let mut sender = remote(&cluster, (0, 1), "a", "traces").await;
    settle(&mut login(&cluster[2], "a").await, &mut sender).await;
    let _plain = remote(&cluster, (1, 0), "a", "foo").await;
    let _member = remote(&cluster, (2, 0), "a", "foo workers").await;
    send(&mut sender, "foo", TRACE_ONLY).await;
    let documents = documents(&mut sender, 3).await;
    assert_eq!(documents[0]["hops"], 2);
    let hop = |at: usize| documents[at]["request"]["header"]["Nats-Trace-Hop"][0].as_str().unwrap();
    assert_ne!(hop(1), hop(2));
    for at in [1, 2] {
        assert!(
            events(&documents[0]).contains(&format!("eg hop={} kind=1 name=n{at}", hop(at))),
            "{documents:?}"
        );
    }
    assert_eq!(events(&documents[2])[1..], ["eg kind=0 name=a queue=workers sub=foo"]);
}

#[tokio::test]
async fn a_peer_returns_its_part_through_the_imports() {
    for pair in pairs() {
        let cluster = cluster(&pair, imports::CONFIG).await;
        let mut sender = remote(&cluster, (0, 1), "a", "traces").await;
        let mut closed = remote(&cluster, (1, 0), "b", "closed").await;
        closed.subscribe("traces", "2").await;
        let _open = remote(&cluster, (1, 0), "b", "open").await;
        let _last = remote(&cluster, (1, 0), "c", "last").await;
        for (asked, account, subject) in [("ask.open", "B", "open"), ("ask.relay", "C", "last")] {
            send(&mut sender, asked, TRACE_ONLY).await;
            let documents = documents(&mut sender, 2).await;
            assert_eq!(events(&documents[0]).last().unwrap(), "eg hop=1 kind=1 name=n1");
            let egress = format!("eg kind=0 name={} sub={subject}", account.to_lowercase());
            assert_eq!(
                events(&documents[1]),
                [format!("in acc={account} kind=1 name=n0 subj={subject}"), egress]
            );
        }
        send(&mut sender, "ask.closed", TRACED).await;
        assert_eq!(events(&document(&mut sender).await)[1..], ["si acc=B from=ask.closed to=closed"]);
        assert_eq!(header(&closed.message().await.headers, "Nats-Trace-Dest"), Some("trace disabled"));
        expect_no_trace(&mut closed).await;
    }
}

/// Removing a forged `Nats-Request-Info` line can turn the rest of that field into a field of its own.
#[tokio::test]
async fn a_destination_that_the_first_server_did_not_check_is_not_used() {
    for pair in pairs().into_iter().filter(|pair| pair[0].is_myelin()) {
        let cluster = cluster(&pair, imports::CONFIG).await;
        let mut sender = login(&cluster[0], "a").await;
        let mut service = remote(&cluster, (1, 0), "b", "closed").await;
        service.subscribe("traces", "2").await;
        let fields = [("Nats-Request-Info", "x\nNats-Trace-Dest: traces"), ("Nats-Trace-Hop", "1")];
        send(&mut sender, "ask.closed", &fields).await;
        assert_eq!(header(&service.message().await.headers, "Nats-Trace-Dest"), Some("trace disabled"));
        expect_no_trace(&mut service).await;
    }
}

#[tokio::test]
async fn the_nats_cli_shows_a_trace() {
    let Some(nats) = tools::nats() else { return };
    let cluster = cluster(&[target(), target()], imports::CONFIG).await;
    let mut service = remote(&cluster, (1, 0), "b", "open").await;
    let mut command = tools::nats_command(&nats, cluster[0].dir());
    let url = format!("nats://a:a@{}", cluster[0].client_addr());
    command.args(["--server", &url, "--timeout", "60s", "trace", "ask.open"]);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for expected in
        ["Service Import from:\"ask.open\" to:\"open\" account:\"B\"", "Router \"n1\"", "Client \"b\""]
    {
        assert!(text.contains(expected), "no {expected:?} in {text}");
    }
    service.expect_silence().await;
}
