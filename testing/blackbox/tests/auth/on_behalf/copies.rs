//! A header gains no rights when the server copies, renames or rewrites its message.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, headers};
use testkit::{Client, Server, Target, eventually};

use super::subjects;

const ALL: [(&str, &str); 1] = [("Nats-Rollup", "all")];
const ACCOUNTS: &str = r#"max_payload: 4096
accounts {
  APP {
    jetstream: true
    exports: [{service: "jobs.acme.>"}, {service: "later.acme.>"}]
    imports: [{service: {account: ACME, subject: echo}}]
    users: [
      {user: root, password: p}
      {user: acme, password: p, permissions: {subscribe: {deny: jobs.acme.secret},
        publish: [mine, "jobs.acme.>", "later.acme.>", "$JS.API.DIRECT.GET.*", "$JS.API.CONSUMER.MSG.NEXT.>"]}}
    ]
  }
  ACME {
    exports: [{service: echo}]
    imports: [
      {service: {account: APP, subject: "jobs.acme.>"}, to: "jobs.>"}
      {service: {account: APP, subject: "later.acme.>"}, to: "later.>"}
    ]
    users: [{user: tenant, password: p}, {user: clerk, password: p, permissions: {publish: {deny: jobs.payroll}}}]
  }
}"#;

/// A shared queue with one job of another tenant.
async fn start() -> (Server, JetStream) {
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    let mut root = JetStream::user(&server, "root", "p").await;
    let subjects = ["jobs.>", "later.>"];
    root.stream(json!({"name": "JOBS", "subjects": subjects, "allow_msg_schedules": true})).await;
    root.publish("jobs.bolt.1", "x").await;
    (server, root)
}

/// Waits for a message on the subject, and requires that the other tenant's job is untouched.
async fn assert_only_added(root: &mut JetStream, stream: &str, subject: &str) {
    let stored = eventually("the message is stored", async || {
        Some(subjects(root, stream).await).filter(|all| all[subject].is_u64())
    })
    .await;
    assert_eq!(stored["jobs.bolt.1"], 1, "{subject}: {stored}");
}

#[tokio::test]
async fn a_roll_up_of_one_stream_does_not_erase_the_streams_that_get_a_copy() {
    let (server, mut root) = start().await;
    let republish = json!({"src": "mine", "dest": "jobs.acme.republished"});
    let options = json!({"allow_rollup_hdrs": true, "allow_direct": true, "republish": republish});
    root.stream(testkit::jwt::merged(json!({"name": "MINE", "subjects": ["mine"]}), options)).await;
    root.consumer("MINE", json!({"durable_name": "c", "ack_policy": "none"})).await;
    let sources = json!([{"name": "JOBS"}, {"name": "MINE"}]);
    root.stream(json!({"name": "BOTH", "sources": sources, "allow_rollup_hdrs": true})).await;
    root.stream(json!({"name": "ONE", "sources": [{"name": "MINE"}], "allow_rollup_hdrs": true})).await;
    root.stream(json!({"name": "PLAIN", "sources": sources})).await;
    root.stream(json!({"name": "BEHIND", "sources": [{"name": "PLAIN"}], "allow_rollup_hdrs": true})).await;
    for stream in ["BOTH", "BEHIND"] {
        assert_only_added(&mut root, stream, "jobs.bolt.1").await;
    }
    let mut acme = JetStream::user(&server, "acme", "p").await;
    assert_eq!(acme.publish_with("mine", &ALL, "x").await["seq"], 1);
    assert_only_added(&mut root, "JOBS", "jobs.acme.republished").await;
    for stream in ["BOTH", "BEHIND"] {
        assert_only_added(&mut root, stream, "mine").await;
    }
    acme.send("$JS.API.DIRECT.GET.MINE", "jobs.acme.got", "", r#"{"seq": 1}"#).await;
    assert_only_added(&mut root, "JOBS", "jobs.acme.got").await;
    acme.send("$JS.API.CONSUMER.MSG.NEXT.MINE.c", "jobs.acme.pulled", "", "1").await;
    assert_only_added(&mut root, "JOBS", "mine").await;
    // A stream that has nothing but the origin's messages follows its roll-ups.
    root.until("STREAM.INFO.ONE", "the first copy", |info| info["state"]["last_seq"] == 1).await;
    acme.publish_with("mine", &ALL, "x").await;
    let info = root.until("STREAM.INFO.ONE", "the second copy", |info| info["state"]["last_seq"] == 2).await;
    assert_eq!(info["state"]["messages"], 1);
}

#[tokio::test]
async fn a_delivery_is_not_stored_under_another_subject_of_its_own_stream() {
    let (server, mut root) = start().await;
    root.consumer("JOBS", json!({"durable_name": "c", "ack_policy": "none"})).await;
    let mut acme = JetStream::user(&server, "acme", "p").await;
    acme.send("$JS.API.CONSUMER.MSG.NEXT.JOBS.c", "jobs.acme.pulled", "", "1").await;
    assert_only_added(&mut root, "JOBS", "jobs.acme.pulled").await;
}

#[tokio::test]
async fn a_schedule_names_the_subjects_of_the_streams_account() {
    let (server, _root) = start().await;
    for (user, subject, target, source, code) in [
        ("tenant", "later.1", "jobs.acme.1", "jobs.acme.2", None),
        ("tenant", "later.1", "jobs.bolt.1", "jobs.acme.2", Some(10190)),
        ("tenant", "later.1", "jobs.acme.1", "jobs.bolt.1", Some(10203)),
        // The clerk's deny rule has the importing account's name for this target.
        ("clerk", "later.1", "jobs.acme.payroll", "later.acme.2", Some(10190)),
        ("acme", "later.acme.1", "jobs.acme.1", "jobs.acme.2", None),
        ("acme", "later.acme.1", "jobs.acme.1", "jobs.acme.secret", Some(10203)),
    ] {
        let at = ("Nats-Schedule", "@at 2099-01-01T00:00:00Z");
        let schedule = [at, ("Nats-Schedule-Target", target), ("Nats-Schedule-Source", source)];
        let ack = JetStream::user(&server, user, "p").await.publish_with(subject, &schedule, "").await;
        assert_eq!(ack["error"]["err_code"].as_u64(), code, "{user} {target} {source}: {ack}");
    }
}

#[tokio::test]
async fn a_malformed_or_forged_block_hides_no_roll_up() {
    let (server, mut root) = start().await;
    let everything = r#"Myelin-Publish-Scope: {"allow":[">"],"deny":[]}"#;
    for (user, subject) in [("tenant", "jobs.1"), ("acme", "jobs.acme.1")] {
        let mut js = JetStream::user(&server, user, "p").await;
        for block in [
            // An import removes the line of this header.
            "NATS/1.0\r\nNats-Request-Info: x\nNats-Rollup: all\r\n\r\n".to_owned(),
            "Nats-Request-Info: x\r\nNats-Stream: S\r\nNats-Rollup: all\r\n\r\n".to_owned(),
            "NATS/1.0\nNats-Rollup: all\r\n\r\n".to_owned(),
            format!("NATS/1.0\r\n{everything}\r\nNats-Rollup: ALL\r\n\r\n"),
        ] {
            js.request(subject, &block, "").await;
            assert_eq!(subjects(&mut root, "JOBS").await["jobs.bolt.1"], 1, "{user} {block:?}");
        }
    }
    // This message leaves no room for a scope.
    let (mut acme, block) = (JetStream::user(&server, "acme", "p").await, headers(&ALL));
    acme.send("jobs.acme.1", "", &block, &"x".repeat(4096 - block.len())).await;
    acme.client.expect_error("Permissions Violation for Publish to \"jobs.acme.1\"").await;
}

#[tokio::test]
async fn the_response_of_an_imported_service_rolls_nothing_up() {
    let (server, mut root) = start().await;
    let mut service = Client::user(&server, "tenant", "p").await;
    service.subscribe("echo", "1").await;
    root.send("echo", "jobs.acme.result", "", "").await;
    let reply = service.message().await.reply.unwrap();
    service.publish_with_headers(&reply, &headers(&ALL), "").await;
    service.flush().await;
    root.publish("jobs.marker", "").await;
    let stored = subjects(&mut root, "JOBS").await;
    assert_eq!((&stored["jobs.bolt.1"], &stored["jobs.acme.result"]), (&json!(1), &Value::Null));
}

#[tokio::test]
async fn a_copy_that_a_client_publishes_again_keeps_its_conditions() {
    let (_server, mut root) = start().await;
    let guarded = [
        ("Nats-Stream", "JOBS"),
        ("Nats-Expected-Last-Subject-Sequence", "0"),
        ("Nats-Expected-Last-Subject-Sequence-Subject", "jobs.bolt.*"),
    ];
    assert_eq!(root.publish_with("jobs.bolt.2", &guarded, "x").await["error"]["err_code"], 10071);
}

#[tokio::test]
async fn an_atomic_batch_is_not_acknowledged_without_the_guard_of_a_copy() {
    let (_server, mut root) = start().await;
    root.stream(json!({"name": "B", "subjects": ["b.*"], "allow_atomic": true})).await;
    root.publish("b.taken", "x").await;
    let guard = [
        ("Nats-Expected-Last-Subject-Sequence", "0"),
        ("Nats-Expected-Last-Subject-Sequence-Subject", "b.taken"),
    ];
    for (id, guard) in [("guarded", &guard[..]), ("plain", &[])] {
        let place = |sequence| [("Nats-Batch-Id", id), ("Nats-Batch-Sequence", sequence)];
        root.request("b.first", &headers(&place("1")), "x").await;
        root.send(
            "b.copy",
            "",
            &headers(&[&place("2"), &[("Nats-Stream", "JOBS")][..], guard].concat()),
            "x",
        )
        .await;
        let ack = root
            .publish_with("b.last", &[&place("3"), &[("Nats-Batch-Commit", "1")][..]].concat(), "x")
            .await;
        assert_eq!(ack["error"].is_null(), guard.is_empty(), "{ack}");
    }
}
