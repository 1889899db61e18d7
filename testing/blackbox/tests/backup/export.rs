//! `myelin backup export`, and names that are awkward as keys and paths.

use std::path::Path;

use super::*;
use testkit::s3::mock::{self, Mock};

fn entries(dir: &Path) -> Vec<String> {
    let names =
        std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    Vec::from_iter(names.collect::<std::collections::BTreeSet<_>>())
}

#[tokio::test]
async fn nats_server_restores_an_export() {
    let Some((s3, reference)) = S3::start().await.zip(crate::reference()) else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "empty", 0).await;
    stream(&mut js, "orders", 20).await;
    create(&server, "first").await;
    // The export then has a filtered segment and an unchanged one.
    js.ok("STREAM.MSG.DELETE.orders", json!({"seq": 7})).await;
    js.publish("orders", &"large ".repeat(100_000)).await;
    consume(&mut js, "orders", 5, &[1, 2, 4]).await;
    create(&server, "second").await;
    let expected = content(&mut js, "orders").await;
    let (dir, file) = (tempfile::tempdir().unwrap(), server.dir().join("server.conf"));
    let out = dir.path().join("out").display().to_string();
    let export = || Run::start(&["export", &out, "-c", file.to_str().unwrap()], &[]);
    assert_has(&export().expect(0).await, "Exported 2 streams");
    assert_has(&export().expect(1).await, "exists; name a new directory");
    assert_eq!(entries(dir.path()), ["out"]);
    assert_eq!(entries(&dir.path().join("out/$G/orders")), ["backup.json", "stream.arc.s2"]);

    for target in [reference, myelin()] {
        let other = testkit::jetstream::server(&target).await;
        let Some(cli) = Nats::new(&other) else { return };
        cli.run(&format!("backup restore account {out}/$G")).await;
        let mut js = JetStream::connect(&other).await;
        assert_eq!(content(&mut js, "orders").await, expected);
        assert_eq!([js.publish("orders", "next").await, js.publish("empty", "next").await], [22, 1]);
    }
}

#[tokio::test]
async fn nats_server_restores_a_stream_whose_limits_were_lowered_below_its_content() {
    let Some((s3, reference)) = S3::start().await.zip(crate::reference()) else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 2).await;
    js.publish_with("orders", &[("Key", "value")], &"x".repeat(1000)).await;
    consume(&mut js, "orders", 2, &[1]).await;
    js.consumer("orders", json!({"durable_name": "other", "ack_policy": "explicit"})).await;
    js.ok("STREAM.UPDATE.orders", json!({"name": "orders", "max_msg_size": 100, "max_consumers": 1})).await;
    create(&server, "first").await;
    let out = server.dir().join("out").display().to_string();
    let output = Run::offline(&s3.endpoint(), &["export", &out]).expect(0).await;
    assert_has(&output, "Raised max_msg_size of $G/orders from 100 to 1024;");
    assert_has(&output, "Raised max_consumers of $G/orders from 1 to 2;");

    let other = testkit::jetstream::server(&reference).await;
    let Some(cli) = Nats::new(&other) else { return };
    cli.run(&format!("backup restore stream {out}/$G/orders")).await;
    let mut restored = JetStream::connect(&other).await;
    assert_eq!(content(&mut restored, "orders").await, content(&mut js, "orders").await);
    restored.ok("CONSUMER.INFO.orders.other", Value::Null).await;
}

#[tokio::test]
async fn odd_names_stay_text_in_keys_and_paths() {
    let Some(s3) = S3::start().await else { return };
    let (account, long) = ("../ü&<a/b", "é".repeat(120));
    let names = ["%2F!2f", "a=b+c#?", long.as_str()];
    let accounts =
        format!("accounts {{ \"{account}\" {{ jetstream: true, users: [{{user: app, password: app}}] }}, ");
    let server =
        Server::start(&myelin(), &config(&s3.endpoint(), "").replace("accounts { ", &accounts)).await;
    let mut js = JetStream::user(&server, "app", "app").await;
    for name in names {
        stream(&mut js, name, 2).await;
    }
    create(&server, "first").await;
    for key in s3.keys("").await {
        assert!(key.starts_with("nats/") && matches!(key.split('/').count(), 4 | 5), "{key}");
    }
    let listing = Run::offline(&s3.endpoint(), &["list"]).expect(0).await;
    names.iter().for_each(|name| assert_has(&listing, &format!("{account}/{name} ")));

    let dir = tempfile::tempdir().unwrap();
    Run::offline(&s3.endpoint(), &["export", dir.path().join("out").to_str().unwrap()]).expect(0).await;
    assert_eq!(entries(dir.path()), ["out"]);
    assert_eq!(entries(&dir.path().join("out/%2E.%2Fü%26%3Ca%2Fb"))[..2], ["%252F%212f", "a%3Db%2Bc%23%3F"]);

    for name in names {
        let expected = messages(&mut js, name).await;
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        Run::online(&server, &["restore", "--stream", &format!("{account}/{name}=")]).expect(0).await;
        assert_eq!(messages(&mut js, name).await, expected);
    }
}

#[tokio::test]
async fn an_export_outwaits_an_outage_and_leaves_nothing_if_it_is_interrupted() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    create(&server, "first").await;
    let (mock, dir) = (Mock::start(s3.address()).await, tempfile::tempdir().unwrap());
    mock.answer(|head| mock::error(503, "SlowDown", head).filter(|_| head.contains("/segment.")));
    let [mut kept, mut interrupted] = ["kept", "interrupted"]
        .map(|name| Run::offline(&mock.endpoint, &["export", dir.path().join(name).to_str().unwrap()]));
    kept.await_output("503 SlowDown").await;
    interrupted.await_output("503 SlowDown").await;
    assert_eq!(entries(dir.path()).len(), 2);
    interrupted.interrupt();
    assert_has(&interrupted.expect(1).await, "error: interrupted");
    mock.answer(|_| None);
    kept.expect(0).await;
    assert_eq!(entries(dir.path()), ["kept"]);
}
