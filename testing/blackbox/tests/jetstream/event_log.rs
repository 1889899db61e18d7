//! What the server log says about elections, purges, deletions and refused logins.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::{Server, Target};
use tokio::process::Command;

const ACCOUNTS: &str = "
accounts {
  A { jetstream: enabled, users: [{ user: ann, password: s3cret }] }
  $SYS { users: [{ user: sys, password: sys }] }
}
";

async fn await_line(cluster: &JetStreamCluster, text: &str) -> String {
    recovers(text, async || {
        let logs = String::from_iter(cluster.servers().iter().map(Server::log));
        if logs.contains(text) { Ok(logs) } else { Err(logs) }
    })
    .await
}

#[tokio::test]
async fn a_purge_or_deletion_is_logged_once_with_its_user() {
    let cluster = JetStreamCluster::start_with(&Target::myelin(), 3, |_| format!("{CONFIG}{ACCOUNTS}")).await;
    // At least two of these servers forward each request.
    for (at, server) in cluster.servers().iter().enumerate() {
        let (mut js, stream) = (JetStream::user(server, "ann", "s3cret").await, format!("S{at}"));
        js.stream(json!({"name": stream, "num_replicas": 3})).await;
        js.consumer(&stream, json!({"durable_name": "kept"})).await;
        js.ok(&format!("CONSUMER.CREATE.{stream}.passing"), json!({"stream_name": stream, "config": {}}))
            .await;
        js.publish(&stream, "job").await;
        for path in
            ["STREAM.PURGE.@", "CONSUMER.DELETE.@.passing", "CONSUMER.DELETE.@.kept", "STREAM.DELETE.@"]
        {
            js.ok(&path.replace('@', &stream), Value::Null).await;
        }
        for event in [
            format!("stream 'A > {stream}' was purged of 1 message"),
            format!("consumer 'A > {stream} > kept' was deleted"),
            format!("stream 'A > {stream}' was deleted"),
        ] {
            let logs = await_line(&cluster, &format!("{event} by user \"ann\" at 127.0.0.1")).await;
            assert_eq!(logs.matches(&event).count(), 1, "{logs}");
            assert!(!logs.contains("passing") && !logs.contains("s3cret"), "{logs}");
        }
    }
    cluster.try_system_api(0, "ACCOUNT.PURGE.A", &Value::Null).await.unwrap();
    await_line(&cluster, "account 'A' was purged of all streams by user \"sys\"").await;
}

#[tokio::test]
async fn a_token_and_the_routine_purges_of_buckets_are_not_logged() {
    let server =
        Server::start(&Target::myelin(), &format!("{CONFIG}\nauthorization {{ token: s3cret }}")).await;
    let client = testkit::Client::ready_with(&server, json!({"auth_token": "s3cret", "headers": true})).await;
    let mut js = JetStream::over(client).await;
    js.stream(json!({"name": "OBJ_files", "subjects": ["chunk"]})).await;
    js.ok("STREAM.PURGE.OBJ_files", json!({"filter": "chunk"})).await;
    js.ok("STREAM.DELETE.OBJ_files", Value::Null).await;
    server.await_log("stream '$G > OBJ_files' was deleted by ").await;
    assert!(!server.log().contains("s3cret") && !server.log().contains("purged"), "{}", server.log());
}

#[tokio::test]
async fn a_new_stream_leader_is_logged() {
    let mut cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.await_replicas(0, "S").await;
    let old = cluster.stream_leader(0, "S").await;
    cluster[old].kill().await;
    recovers("another server leads", async || {
        let line = |at| format!("stream '$G > S' has a new leader: this server, \"n{at}\"");
        let is_logged = (0..3).any(|at| at != old && cluster[at].log().contains(&line(at)));
        is_logged.then_some(()).ok_or_else(|| "no line yet".to_owned())
    })
    .await;
}

#[tokio::test]
async fn the_log_tells_a_wrong_password_from_an_unknown_user() {
    let server = Server::start(&Target::myelin(), ACCOUNTS).await;
    let mut errors = Vec::new();
    for (user, reason) in [("ann", "wrong password"), ("bob", "unknown user")] {
        let url = format!("nats://{user}:gu3ss@{}", server.client_addr());
        let output = Command::new(testkit::broker()).args(["problems", "-s", &url]).output().await.unwrap();
        errors.push(output.stderr);
        server.await_log(&format!("authentication error: {reason} - User \"{user}\"")).await;
    }
    assert_eq!(errors[0], errors[1], "a client must not learn which users exist");
    assert!(!server.log().contains("gu3ss"));
}
