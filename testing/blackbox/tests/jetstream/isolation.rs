//! A delivery that is led into another account does there what its export allows, whatever subject it was stored with.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::{Builder, Server};

use crate::target;

const ACCOUNTS: &str = r#"
jetstream { store_dir: "%DIR%/js" }
accounts {
  A { jetstream: enabled, users: [{user: a, password: a}], exports: [{service: "$JS.API.INFO"}, {service: "s.open"}] }
  B { jetstream: enabled, users: [{user: b, password: b}], imports: [
    {service: {account: A, subject: "$JS.API.INFO"}, to: "info.of.a"}, {service: {account: A, subject: "s.open"}}
  ] }
}
"#;

/// Account `B` stores a body under a subject, and has it delivered to another.
async fn smuggle(server: &Server, stored: &str, body: &str, to: &str) {
    let mut b = JetStream::user(server, "b", "b").await;
    b.stream(json!({"name": "X", "subjects": ["x"], "subject_transform": {"src": "x", "dest": stored}}))
        .await;
    b.publish("x", body).await;
    b.consumer("X", json!({"durable_name": "c", "ack_policy": "none"})).await;
    b.send("$JS.API.CONSUMER.MSG.NEXT.X.c", to, "", "1").await;
    b.until("CONSUMER.INFO.X.c", "it is delivered", |info| info["delivered"]["stream_seq"] == 1).await;
    b.ok("STREAM.DELETE.X", Value::Null).await;
    // Behind it in the queue of system requests.
    b.request("$SYS.REQ.USER.INFO", "", "").await;
}

async fn account_with_a_stream() -> Option<(Server, JetStream)> {
    if !target().is_myelin() {
        return None;
    }
    let server = Builder::new(&target()).config(ACCOUNTS).start().await;
    let mut a = JetStream::user(&server, "a", "a").await;
    a.stream(json!({"name": "S", "subjects": ["s.*"]})).await;
    Some((server, a))
}

#[tokio::test]
async fn it_is_no_system_request_of_its_choice() {
    let Some((server, mut a)) = account_with_a_stream().await else { return };
    let kick = json!({"cid": a.client.info()["client_id"]}).to_string();
    smuggle(&server, "$SYS.REQ.SERVER.any.KICK", &kick, "$SYS.REQ.USER.INFO").await;
    assert_eq!(a.publish("s.a", "still here").await, 1);
}

#[tokio::test]
async fn it_is_no_request_of_its_choice_to_the_api() {
    let Some((server, mut a)) = account_with_a_stream().await else { return };
    smuggle(&server, "$JS.API.STREAM.DELETE.S", "", "info.of.a").await;
    a.ok("STREAM.INFO.S", Value::Null).await;
}

#[tokio::test]
async fn it_is_stored_under_the_exported_subject() {
    let Some((server, mut a)) = account_with_a_stream().await else { return };
    smuggle(&server, "s.closed", "x", "s.open").await;
    assert_eq!(a.ok("STREAM.MSG.GET.S", json!({"seq": 1})).await["message"]["subject"], "s.open");
}

#[tokio::test]
async fn a_stream_on_another_server_also_stores_the_exported_subject() {
    let myelin = testkit::Target::myelin();
    let cluster = testkit::jetstream_cluster::JetStreamCluster::start_with(&myelin, 2, |at| {
        format!("{ACCOUNTS}server_tags: n{at}")
    })
    .await;
    let mut a = JetStream::user(&cluster[1], "a", "a").await;
    a.stream(json!({"name": "S", "subjects": ["s.*"], "placement": {"tags": ["n0"]}})).await;
    let mut b = JetStream::user(&cluster[1], "b", "b").await;
    b.stream(json!({"name": "X", "subjects": ["s.closed"], "placement": {"tags": ["n1"]}})).await;
    b.publish("s.closed", "x").await;
    b.consumer("X", json!({"durable_name": "c", "ack_policy": "none"})).await;
    b.send("$JS.API.CONSUMER.MSG.NEXT.X.c", "s.open", "", "1").await;
    a.until("STREAM.INFO.S", "it is stored", |info| info["state"]["messages"] == 1).await;
    assert_eq!(a.ok("STREAM.MSG.GET.S", json!({"seq": 1})).await["message"]["subject"], "s.open");
}
