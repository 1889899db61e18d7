//! The creator of a consumer must have the right to publish to its dead-letter subject.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster};
use testkit::{Server, eventually_ok};

use super::myelin;
use crate::jetstream::snapshot::{self, Copy};

const ACCOUNTS: &str = "accounts {
    A { jetstream: on, exports: [{service: '$JS.API.>'}, {service: 'dead.>'}], users: [
        {user: root, password: p}
        {user: provisioner, password: p, permissions: {publish: ['$JS.API.STREAM.CREATE.*', '$JS.API.CONSUMER.DURABLE.>']}}
        {user: one_stream, password: p, permissions: {publish: ['$JS.API.STREAM.CREATE.S', '$JS.API.CONSUMER.DURABLE.>']}}
        {user: reader, password: p, permissions: {publish: '$JS.API.>'}}
        {user: u, password: p, permissions: {publish: ['$JS.API.>', '$JS.hub.API.>', '$JS.SNAPSHOT.>', 'dead.u']}}] }
    B { users: [
        {user: b, password: p}
        {user: narrow, password: p, permissions: {publish: {deny: 'dead.>'}}}
      ], imports: [
        {service: {account: A, subject: '$JS.API.CONSUMER.>'}, to: 'a.CONSUMER.>'}
        {service: {account: A, subject: '$JS.API.STREAM.>'}, to: 'a.STREAM.>'}
        {service: {account: A, subject: 'dead.b'}}] } }\n";
const CREATE: &str = "$JS.API.CONSUMER.DURABLE.CREATE.S.c";

fn body(dead_letter_subject: &str) -> String {
    let config =
        json!({"durable_name": "c", "ack_policy": "explicit", "dead_letter_subject": dead_letter_subject});
    json!({"stream_name": "S", "config": config}).to_string()
}

/// The error code of the answer, or null.
async fn outcome(user: &mut JetStream, subject: &str, body: &str) -> Value {
    let answer: Value = serde_json::from_str(&user.request(subject, "", body).await.payload).unwrap();
    assert_eq!(answer["type"], "io.nats.jetstream.api.v1.consumer_create_response");
    answer["error"]["err_code"].clone()
}

async fn server_with_stream() -> (Server, JetStream) {
    let top = "jetstream { store_dir: '%DIR%/js', domain: hub }\nleafnodes { listen: '127.0.0.1:-1' }\n";
    let server = Server::start(&myelin(), &format!("{top}{ACCOUNTS}")).await;
    let mut root = JetStream::user(&server, "root", "p").await;
    root.stream(json!({"name": "S"})).await;
    (server, root)
}

async fn stored_subject(root: &mut JetStream) -> Value {
    root.api("CONSUMER.INFO.S.c", &Value::Null).await["config"]["dead_letter_subject"].take()
}

#[tokio::test]
async fn a_user_that_only_provisions_streams_may_name_any_subject() {
    let (server, _root) = server_with_stream().await;
    for (name, expected) in
        [("provisioner", Value::Null), ("one_stream", json!(20_001)), ("reader", json!(20_001))]
    {
        let mut user = JetStream::user(&server, name, "p").await;
        assert_eq!(outcome(&mut user, CREATE, &body("dead.any")).await, expected, "{name}");
    }
}

#[tokio::test]
async fn create_and_update_need_the_right_to_publish_there() {
    let (server, mut root) = server_with_stream().await;
    let mut user = JetStream::user(&server, "u", "p").await;
    for _ in ["create", "update"] {
        for subject in [CREATE, "$JS.API.CONSUMER.CREATE.S.c", "$JS.hub.API.CONSUMER.CREATE.S.c"] {
            assert_eq!(outcome(&mut user, subject, &body("$KV.cfg.db")).await, 20_001, "{subject}");
        }
        for key in ["myelin.dev/dead-letter-subject", "myelin.dev/Dead_Letter_Subject"] {
            let config =
                json!({"durable_name": "c", "ack_policy": "explicit", "metadata": {key: "dead.other"}});
            let by_metadata = json!({"stream_name": "S", "config": config}).to_string();
            assert_eq!(outcome(&mut user, CREATE, &by_metadata).await, 20_001, "{key}");
        }
        let escaped = body("dead.other").replace("dead_letter", "dead\\u005fletter");
        assert_eq!(outcome(&mut user, CREATE, &escaped).await, 20_001);
        assert_eq!(outcome(&mut user, CREATE, &body("dead.u")).await, Value::Null);
    }
    let mut echoed: Value = serde_json::from_str(&body("dead.u")).unwrap();
    echoed["config"]["metadata"] = json!({"myelin.dev/dead-letter-subject": "dead.other"});
    assert_eq!(outcome(&mut user, CREATE, &echoed.to_string()).await, 20_001);
    assert_eq!(stored_subject(&mut root).await, "dead.u");
    assert_eq!(outcome(&mut root, CREATE, &body("_GR_.x")).await, 20_001);
    assert_eq!(outcome(&mut root, CREATE, &body("$KV.cfg.db")).await, Value::Null);
}

#[tokio::test]
async fn an_update_that_omits_the_subject_cannot_send_other_messages_there() {
    let (server, mut root) = server_with_stream().await;
    assert_eq!(outcome(&mut root, CREATE, &body("dead.any")).await, Value::Null);
    let mut user = JetStream::user(&server, "reader", "p").await;
    for (field, value, expected) in
        [("description", "new", Value::Null), ("filter_subject", "S", json!(20_001))]
    {
        let config = json!({"durable_name": "c", "ack_policy": "explicit", field: value});
        let update = json!({"stream_name": "S", "config": config}).to_string();
        assert_eq!(outcome(&mut user, CREATE, &update).await, expected, "{field}");
        assert_eq!(stored_subject(&mut root).await, "dead.any");
    }
}

#[tokio::test]
async fn another_account_must_import_the_subject() {
    let (server, mut root) = server_with_stream().await;
    let create = "a.CONSUMER.DURABLE.CREATE.S.c";
    for (user, subject, expected) in
        [("b", "dead.b", Value::Null), ("b", "dead.u", json!(20_001)), ("narrow", "dead.b", json!(20_001))]
    {
        let mut client = JetStream::user(&server, user, "p").await;
        assert_eq!(outcome(&mut client, create, &body(subject)).await, expected, "{user} {subject}");
    }
    assert_eq!(stored_subject(&mut root).await, "dead.b");
}

#[tokio::test]
async fn a_leafnode_is_held_to_its_users_permissions() {
    let (server, mut root) = server_with_stream().await;
    root.client.subscribe("_INBOX.answer", "leaf").await;
    root.client.flush().await;
    let mut leaf = super::leafnode(&server, "u", "p").await;
    for (subject, expected) in [("dead.other", json!(20_001)), ("dead.u", Value::Null)] {
        let body = body(subject);
        leaf.send(format!("LMSG $JS.hub.API.CONSUMER.CREATE.S.c _INBOX.answer {}\r\n{body}\r\n", body.len()))
            .await;
        let answer: Value = serde_json::from_str(&root.client.message().await.payload).unwrap();
        assert_eq!(answer["error"]["err_code"], expected, "{answer}");
    }
}

#[tokio::test]
async fn every_server_of_a_cluster_checks_its_own_clients() {
    let mut cluster = JetStreamCluster::plan(3).await;
    for jetstream in [CONFIG, CONFIG, ""] {
        cluster.add(&myelin(), &format!("{jetstream}{ACCOUNTS}")).await;
    }
    // A request may be forwarded, and its answer then needs the route from the other server.
    cluster[2].await_json("/routez", "routes to both", |routez| routez["num_routes"] == 8).await;
    let mut root = JetStream::user(&cluster[0], "root", "p").await;
    testkit::jetstream_cluster::recovers("the stream is created", async || {
        let answer = root.api("STREAM.CREATE.S", &json!({"name": "S"})).await;
        answer.get("error").map_or(Ok(()), |error| Err(error.to_string()))
    })
    .await;
    for server in cluster.servers() {
        let mut user = JetStream::user(server, "u", "p").await;
        eventually_ok("the server reaches the stream", async || {
            let answer = user.api_text("STREAM.INFO.S", "").await;
            if answer.contains("\"state\"") { Ok(()) } else { Err(answer) }
        })
        .await;
        assert_eq!(outcome(&mut user, CREATE, &body("$KV.cfg.db")).await, 20_001);
        assert_eq!(outcome(&mut user, CREATE, &body("dead.u")).await, Value::Null);
    }
    for (subject, expected) in [("dead.other", json!(20_001)), ("dead.u", Value::Null)] {
        assert_eq!(outcome(&mut root, CREATE, &body(subject)).await, Value::Null);
        let mut copy = snapshot::take(&mut root, "S", json!({})).await;
        for (number, server) in cluster.servers().iter().enumerate() {
            let (mut user, name) = (JetStream::user(server, "u", "p").await, format!("R{number}"));
            (copy.config["name"], copy.config["subjects"]) = (json!(name), json!([name]));
            assert_eq!(snapshot::put(&mut user, &name, &copy, 1024).await["error"]["err_code"], expected);
        }
    }
}

/// Backs up and deletes the stream, whose consumer has this dead-letter subject.
async fn backup_with(root: &mut JetStream, dead_letter_subject: &str) -> Copy {
    root.stream(json!({"name": "S"})).await;
    assert_eq!(outcome(root, CREATE, &body(dead_letter_subject)).await, Value::Null);
    let copy = snapshot::take(root, "S", json!({})).await;
    root.ok("STREAM.DELETE.S", Value::Null).await;
    copy
}

/// Sends the chunks of a restore that has been answered. Returns the error code, or null.
async fn upload(root: &mut JetStream, answer: &str, copy: &Copy) -> Value {
    let answer: Value = serde_json::from_str(answer).unwrap();
    let mut answer = snapshot::upload(root, answer["deliver_subject"].as_str().unwrap(), copy, 1024).await;
    answer["error"]["err_code"].take()
}

fn staged(name: &str) -> Value {
    json!({"name": name, "metadata": {"_myelin.staged": "2020-01-02T03:04:05Z"}})
}

fn import(dead_letter_subject: &str) -> Value {
    let mut request: Value = serde_json::from_str(&body(dead_letter_subject)).unwrap();
    let (config, created) = (request["config"].take(), "2020-01-02T03:04:05Z");
    json!({"consumer": {"config": config, "created": created, "stream_seq": 0, "consumer_seq": 0}})
}

#[tokio::test]
async fn a_restore_or_import_is_checked_like_a_create() {
    let (server, mut root) = server_with_stream().await;
    let forged = "NATS/1.0\r\nMyelin-Publish-Scope: {\"allow\":[\">\"],\"deny\":[]}\r\n\r\n";
    for (user, prefix, subject, expected) in [
        ("u", "$JS.API", "dead.u", Value::Null),
        ("u", "$JS.API", "dead.other", json!(20_001)),
        ("u", "$JS.hub.API", "dead.other", json!(20_001)),
        ("b", "a", "dead.b", Value::Null),
        ("b", "a", "dead.u", json!(20_001)),
        ("narrow", "a", "dead.b", json!(20_001)),
    ] {
        let mut client = JetStream::user(&server, user, "p").await;
        for headers in ["", forged] {
            let copy = backup_with(&mut root, subject).await;
            let request = json!({"config": copy.config, "state": copy.state}).to_string();
            let answer = client.request(&format!("{prefix}.STREAM.RESTORE.S"), headers, &request).await;
            assert_eq!(upload(&mut root, &answer.payload, &copy).await, expected, "{user} {subject}");
        }
        root.stream(staged("T")).await;
        let answer =
            client.request(&format!("{prefix}.STREAM.IMPORT.T"), "", &import(subject).to_string()).await;
        let answer: Value = serde_json::from_str(&answer.payload).unwrap();
        assert_eq!(answer["error"]["err_code"], expected, "{user} {subject}: {answer}");
        root.ok("STREAM.DELETE.T", Value::Null).await;
    }
}

#[tokio::test]
async fn an_import_in_parts_cannot_hide_the_subject() {
    let (server, mut root) = server_with_stream().await;
    root.stream(staged("T")).await;
    let text = import("dead.other").to_string();
    let part = json!({"part": {"id": 1, "offset": 0, "total": text.len(), "text": text}});
    let answer = JetStream::user(&server, "u", "p").await.api("STREAM.IMPORT.T", &part).await;
    assert_eq!(answer["error"]["err_code"], 20_001, "{answer}");
}

#[tokio::test]
async fn a_leafnodes_restore_is_held_to_its_users_permissions() {
    let (server, mut root) = server_with_stream().await;
    root.client.subscribe("_INBOX.answer", "leaf").await;
    let mut leaf = super::leafnode(&server, "u", "p").await;
    for (subject, expected) in [("dead.other", json!(20_001)), ("dead.u", Value::Null)] {
        let copy = backup_with(&mut root, subject).await;
        let body = json!({"config": copy.config, "state": copy.state}).to_string();
        leaf.send(format!("LMSG $JS.hub.API.STREAM.RESTORE.S _INBOX.answer {}\r\n{body}\r\n", body.len()))
            .await;
        let answer = root.client.message().await;
        assert_eq!(upload(&mut root, &answer.payload, &copy).await, expected);
    }
}

#[tokio::test]
async fn a_restore_or_import_cannot_complete_a_cycle() {
    let (_server, mut root) = server_with_stream().await;
    let copy = backup_with(&mut root, "dead.s").await;
    root.stream(json!({"name": "DEAD", "subjects": ["dead.>"]})).await;
    root.consumer("DEAD", json!({"durable_name": "d", "ack_policy": "explicit", "dead_letter_subject": "S"}))
        .await;
    assert_eq!(snapshot::put(&mut root, "S", &copy, 1024).await["error"]["err_code"], 20_002);
    root.stream(staged("S")).await;
    assert_eq!(root.api("STREAM.IMPORT.S", &import("dead.s")).await["error"]["err_code"], 20_002);
}
