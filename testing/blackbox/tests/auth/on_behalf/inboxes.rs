//! The subjects that a restricted user may name for responses, and what ordinary restricted users keep.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, headers};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Client, Server, Target};

use super::subjects;

const USERS: &str = r#"accounts {
  $SYS { users: [{user: sys, password: sys}] }
  A { jetstream: true, mappings: {"alias.*": orders}, users: [
    {user: root, password: p}
    {user: shop, password: p, permissions: {publish: [orders, "$JS.API.CONSUMER.CREATE.ORDERS"]}}
    {user: boxed, password: p, permissions: {publish: orders, subscribe: "_INBOX_boxed.>"}}
    {user: router, password: p, permissions: {publish: orders, subscribe: api, allow_responses: true}}
    {user: admin, password: p, permissions: {publish: "$JS.API.>"}}
    {user: app, password: p, permissions: {subscribe: "_INBOX.>",
      publish: ["$KV.b.mine", "$O.files.>", "$JS.API.CONSUMER.CREATE.KV_b", "$JS.API.STREAM.PURGE.KV_b"]}}
  ] } }"#;

async fn start() -> (Server, JetStream) {
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{USERS}")).await;
    let mut root = JetStream::user(&server, "root", "p").await;
    root.stream(json!({"name": "ORDERS", "subjects": ["orders"]})).await;
    (server, root)
}

/// Whether the server accepts a publish with this reply subject.
async fn accepts(client: &mut Client, reply: &str) -> bool {
    client.request("orders", reply, "x").await;
    let violation = format!("-ERR 'Permissions Violation for Publish with Reply of \"{reply}\"'");
    !client.drain().await.iter().any(|frame| frame.line() == violation)
}

#[tokio::test]
async fn a_reply_subject_that_the_user_may_not_publish_to_must_be_its_inbox() {
    let (server, _root) = start().await;
    let generated = "mine.0123456789abcdefABCDEF";
    let mut other = Client::user(&server, "root", "p").await;
    for subject in [">", "*.*", "_INBOX.>", "commands.>", "_INBOX_other.a", &format!("{generated}.*")] {
        other.subscribe(subject, subject).await;
    }
    for (user, reply, is_accepted) in [
        ("shop", "_INBOX.a.1", true),
        ("shop", "my.inbox", true),
        ("shop", &format!("{generated}.1"), true),
        ("shop", "commands.reboot", false),
        ("shop", "alias.x", false),
        ("boxed", "_INBOX_boxed.a", true),
        ("boxed", "_INBOX.unheard", true),
        ("boxed", "_INBOX_other.a", false),
        ("boxed", "my.inbox", false),
    ] {
        let mut client = Client::user(&server, user, "p").await;
        // A subscription of its own neither is needed nor makes the subject an inbox.
        client.op(&format!("SUB {reply} 1")).await;
        assert_eq!(accepts(&mut client, reply).await, is_accepted, "{user} {reply}");
    }
}

#[tokio::test]
async fn only_a_user_who_may_create_streams_has_messages_delivered_to_other_subscribers() {
    let (server, mut root) = start().await;
    root.publish("orders", "x").await;
    root.client.subscribe("commands", "1").await;
    let push = |to: &str| json!({"stream_name": "ORDERS", "config": {"deliver_subject": to}});
    let mut shop = JetStream::user(&server, "shop", "p").await;
    assert_eq!(shop.api("CONSUMER.CREATE.ORDERS", &push("commands")).await["error"]["err_code"], 10112);
    shop.ok("CONSUMER.CREATE.ORDERS", push("deliver.shop")).await;
    shop.client.subscribe("deliver.shop", "1").await;
    assert_eq!(shop.client.message().await.subject, "orders");
    JetStream::user(&server, "admin", "p").await.ok("CONSUMER.CREATE.ORDERS", push("commands")).await;
    assert_eq!(root.client.message().await.subject, "orders");
}

#[tokio::test]
async fn a_restricted_user_purges_its_keys_replaces_objects_and_watches() {
    let (server, mut root) = start().await;
    for (name, subject) in [("KV_b", "$KV.b.>"), ("OBJ_files", "$O.files.>")] {
        root.stream(json!({"name": name, "subjects": [subject], "allow_rollup_hdrs": true})).await;
    }
    root.publish("$KV.b.other", "kept").await;
    let mut app = JetStream::user(&server, "app", "p").await;
    for (stream, subject) in [("KV_b", "$KV.b.mine"), ("OBJ_files", "$O.files.M.a")] {
        app.publish(subject, "old").await;
        let ack = app.publish_with(subject, &[("KV-Operation", "PURGE"), ("Nats-Rollup", "sub")], "").await;
        assert_eq!((&ack["error"], &subjects(&mut root, stream).await[subject]), (&Value::Null, &json!(1)));
    }
    let watch = json!({"stream_name": "KV_b", "config": {"deliver_subject": "_INBOX.watch"}});
    app.ok("CONSUMER.CREATE.KV_b", watch).await;
    app.client.subscribe("_INBOX.watch", "watch").await;
    assert_eq!(app.client.message().await.payload, "kept");
    app.client.message().await;
    app.client.op("UNSUB watch").await;
    // The right to purge a stream includes a roll-up of all its subjects, which is stored as it was sent.
    let all = [("Nats-Rollup", "all")];
    let ack = app.publish_with("$KV.b.mine", &all, "last").await;
    assert_eq!(subjects(&mut root, "KV_b").await, json!({"$KV.b.mine": 1}));
    let stored = root.ok("STREAM.MSG.GET.KV_b", json!({"seq": ack["seq"]})).await;
    let sent = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, headers(&all));
    assert_eq!(stored["message"]["hdrs"], sent);
}

#[tokio::test]
async fn the_subject_of_a_stream_without_a_leader_is_no_inbox() {
    let config = |at| format!("server_tags: [s{at}]\njetstream {{ store_dir: \"%DIR%/js\" }}\n{USERS}\n");
    let mut cluster = JetStreamCluster::start_with(&Target::myelin(), 3, config).await;
    let mut root = JetStream::user(&cluster.servers()[0], "root", "p").await;
    root.stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"], "placement": {"tags": ["s2"]}})).await;
    let mut shop = Client::user(&cluster.servers()[0], "shop", "p").await;
    cluster[2].stop().await;
    recovers("the stream's interest is gone", async || {
        let answer = root.request("$KV.b.key", "", "x").await;
        if answer.headers.starts_with("NATS/1.0 503") { Ok(()) } else { Err(answer.payload) }
    })
    .await;
    assert!(accepts(&mut shop, "$KV.none.key").await);
    assert!(!accepts(&mut shop, "$KV.b.key").await);
}

#[tokio::test]
async fn a_service_passes_a_request_on_as_often_as_it_may_answer_it() {
    let (server, mut root) = start().await;
    let mut router = Client::user(&server, "router", "p").await;
    router.subscribe("api", "1").await;
    let inbox = root.new_inbox();
    assert!(!accepts(&mut router, &inbox).await);
    root.send("api", &inbox, "", "x").await;
    router.message().await;
    assert_eq!([accepts(&mut router, &inbox).await, accepts(&mut router, &inbox).await], [true, false]);
    assert!(root.client.message().await.payload.contains("ORDERS"));
}

#[tokio::test]
async fn the_api_of_a_domain_is_no_inbox_of_a_source() {
    let config = format!("jetstream {{ store_dir: \"%DIR%/js\", domain: S }}\n{USERS}");
    let server = Server::start(&Target::myelin(), &config).await;
    JetStream::user(&server, "root", "p")
        .await
        .stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"]}))
        .await;
    let mut shop = Client::user(&server, "shop", "p").await;
    assert!(accepts(&mut shop, "$JS.S.inbox").await);
    assert!(!accepts(&mut shop, "$JS.S.API.$KV.b.key").await);
}
