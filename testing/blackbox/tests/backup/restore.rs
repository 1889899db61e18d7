//! `myelin backup create` and `restore`.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use testkit::jetstream_cluster::JetStreamCluster;

use super::*;
use testkit::s3::mock::{self, Mock};

#[tokio::test]
async fn a_new_cluster_restores_the_replicated_streams_of_a_lost_one() {
    let Some(s3) = S3::start().await else { return };
    let start = async || JetStreamCluster::start_with(&myelin(), 3, |_| config(&s3.endpoint(), "")).await;
    let mut old = start().await;
    for (leader, name) in ["orders", "events"].into_iter().enumerate() {
        old.api(0, &format!("STREAM.CREATE.{name}"), &json!({"name": name, "num_replicas": 3})).await;
        old.move_leader(name, leader).await;
        // The leader is asked through n0, so its subscriptions have reached n0 too.
        old.stream_leader(0, name).await;
    }
    let mut js = JetStream::connect(&old[0]).await;
    fill(&mut js, "orders", 20).await;
    fill(&mut js, "events", 3).await;
    consume(&mut js, "orders", 5, &[1, 2, 4]).await;
    assert_has(&Run::online(&old[2], &["create", "first"]).expect(0).await, "Saved 2 streams");
    // Another leader continues the upload.
    old.move_leader("orders", 2).await;
    old.stream_leader(0, "orders").await;
    fill(&mut js, "orders", 5).await;
    Run::online(&old[1], &["create", "second", "--keep-for", "90d"]).expect(0).await;
    let info = poll(&old[0], "INFO", Value::Null, |info| info["cluster_id"].is_string()).await;
    let expected = (content(&mut js, "orders").await, messages(&mut js, "events").await);
    old.kill_all().await;

    let mut new = start().await;
    assert_has(
        &Run::online(&new[1], &["restore", "--from-other-cluster"]).expect(0).await,
        "Restored 2 streams.",
    );
    for name in ["orders", "events"] {
        let replicas = new.await_replicas(0, name).await;
        assert_eq!(replicas.len(), 3);
        new.assert_same_digest(name, &replicas).await;
    }
    let mut js = JetStream::connect(&new[0]).await;
    assert_eq!((content(&mut js, "orders").await, messages(&mut js, "events").await), expected);
    assert_eq!(js.publish("orders", "next").await, 26);

    create(&new[0], "third").await;
    assert_has(&Run::offline(&s3.endpoint(), &["verify"]).expect(1).await, "has backups of 2 clusters");
    let listing = Run::offline(&s3.endpoint(), &["list"]).expect(0).await;
    assert_eq!([listing.matches("Cluster ").count(), listing.matches("$G/orders").count()], [2, 2]);
    ["first", "second", "third"].iter().for_each(|name| assert_has(&listing, name));
    new.kill_all().await;

    let small = JetStreamCluster::start_with(&myelin(), 2, |_| config(&s3.endpoint(), "")).await;
    let mut restore =
        Run::online(&small[0], &["restore", "--cluster-id", info["cluster_id"].as_str().unwrap()]);
    restore.await_output("it has num_replicas 3, so start that many servers").await;
}

#[tokio::test]
async fn a_purged_work_queue_key_value_bucket_and_object_store_return_with_their_consumers() {
    let Some(s3) = S3::start().await else { return };
    let server = builder(&s3.endpoint(), "interval: \"10s\"").start().await;
    let Some(cli) = Nats::new(&server) else { return };
    let (mut js, streams) = (JetStream::connect(&server).await, ["jobs", "KV_settings", "OBJ_files"]);
    js.stream(json!({"name": "jobs", "retention": "workqueue"})).await;
    fill(&mut js, "jobs", 10).await;
    let mut noise = StdRng::seed_from_u64(1);
    let file: Vec<u8> = (0..300_000).map(|_| noise.random::<u8>()).collect();
    std::fs::write(server.dir().join("report"), &file).unwrap();
    for line in ["kv add settings --history 5", "kv put settings color red", "kv put settings color blue"] {
        cli.run(line).await;
    }
    cli.run("object add files").await;
    cli.run("object put files report --no-progress").await;
    let mut expected = Vec::new();
    for (name, (count, acks)) in streams.into_iter().zip([(4, &[1, 2, 4][..]), (1, &[1]), (2, &[2])]) {
        consume(&mut js, name, count, acks).await;
        expected.push(content(&mut js, name).await);
    }
    // The scheduled upload saves that state, not a named backup.
    let changed = now();
    let until = |info: &Value| info["recoverable_until"].as_str().map(|time| time.parse().unwrap());
    poll(&server, "INFO", Value::Null, |info| until(info) > Some(changed)).await;
    let before = now().to_string();
    for name in streams {
        js.ok(&format!("STREAM.PURGE.{name}"), Value::Null).await;
    }
    create(&server, "purged").await;

    let mut restore = Run::online(&server, &["restore", "--time", &before]);
    restore
        .await_output("Waiting for these streams to be deleted: $G/KV_settings, $G/OBJ_files, $G/jobs")
        .await;
    for name in streams {
        assert!(messages(&mut js, name).await.is_empty());
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    assert_has(&restore.expect(0).await, "Restored 3 streams.");
    for (name, expected) in streams.into_iter().zip(expected) {
        assert_eq!(content(&mut js, name).await, expected, "{name}");
    }
    let next = js.fetch("jobs", "worker", 10).await;
    assert_eq!(Vec::from_iter(next.iter().map(|own| delivery(own).stream_sequence)), [5, 6, 7, 8, 9, 10]);
    assert_eq!(cli.run("kv get settings color --raw").await.trim(), "blue");
    cli.run("object get files report --output restored --no-progress").await;
    assert!(std::fs::read(server.dir().join("restored")).unwrap() == file);
}

#[tokio::test]
async fn an_existing_stream_is_never_replaced() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "first").await;
    fill(&mut js, "orders", 2).await;
    stream(&mut js, "events", 1).await;
    create(&server, "second").await;
    let all = messages(&mut js, "orders").await;

    assert_has(
        &Run::online(&server, &["restore", "--no-wait"]).expect(1).await,
        "these streams exist: $G/events, $G/orders",
    );
    Run::online(&server, &["restore", "--backup", "first", "--stream", "$G/orders=copy"]).expect(0).await;
    assert_eq!(messages(&mut js, "copy").await, all[..3]);

    js.ok("STREAM.DELETE.events", Value::Null).await;
    let mut restore = Run::online(&server, &["restore", "--backup", "second", "--id", "undo"]);
    restore.await_output("Waiting").await;
    restore.interrupt();
    assert_has(
        &restore.expect(1).await,
        "interrupted\nRestored 1 of 2 streams. To continue, repeat the command with --id undo",
    );
    assert_eq!(messages(&mut js, "orders").await, all);
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    // The id is free for other settings only if the cancellation has arrived. Repeating a restore changes nothing.
    for _ in 0..2 {
        Run::online(&server, &["restore", "--backup", "first", "--id", "undo", "--no-wait"]).expect(0).await;
    }
    assert_eq!(messages(&mut js, "orders").await, all[..3]);

    for (flags, error) in [
        (["--backup", "third"], "has no backup \"third\""),
        (["--time", "30d"], "has no backup at"),
        (["--stream", "$G/other"], "has no stream \"other\""),
    ] {
        assert_has(&Run::online(&server, &["restore", flags[0], flags[1]]).expect(1).await, error);
    }
}

#[tokio::test]
async fn a_restore_that_the_account_refuses_names_the_remedy() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 100).await;
    create(&server, "first").await;
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    js.stream(json!({"name": "other", "subjects": ["orders"]})).await;
    let restore = ["restore", "--backup", "first"];
    assert_has(&Run::online(&server, &restore).expect(1).await, "change that stream's subjects");
    js.ok("STREAM.DELETE.other", Value::Null).await;

    server.kill().await;
    let small = config(&s3.endpoint(), "").replace("store_dir", "max_file_store: 1KB, store_dir");
    server = Builder::new(&myelin()).config(small).start().await;
    let output = Run::online(&server, &[&restore[..], &["--from-other-cluster"]].concat()).expect(1).await;
    assert_has(&output, "the server's max_file_store");
    assert!(is_absent(&mut JetStream::connect(&server).await, "orders").await);
}

#[tokio::test]
async fn only_the_system_account_can_use_the_api() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 1).await;
    create(&server, "first").await;
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    let url = format!("nats://{}", server.client_addr());
    for arguments in [&["create", "second"][..], &["restore", "--backup", "first"]] {
        let output = Run::start(&[arguments, &["--server", &url]].concat(), &[]).expect(1).await;
        assert_has(&output, "system account");
    }
    for (verb, body) in
        [("INFO", ""), ("CREATE", r#"{"name":"second"}"#), ("RESTORE", r#"{"id":"a","backup":"first"}"#)]
    {
        let answer = js.api_text(&format!("BACKUP.{verb}"), body).await;
        assert!(answer.contains("\"error\"") && !answer.contains("cluster_id"), "{answer}");
    }
    assert!(is_absent(&mut js, "orders").await);
    assert_eq!(s3.keys("").await.iter().filter(|key| key.contains("/holds/")).count(), 1);
}

#[tokio::test]
async fn a_server_without_a_backup_says_so() {
    let server = Server::start(&myelin(), &format!("{}{ACCOUNTS}", testkit::jetstream::CONFIG)).await;
    assert_has(&Run::online(&server, &["create", "first"]).expect(1).await, "add a backup block");
    let file = server.dir().join("server.conf").display().to_string();
    assert_has(&Run::start(&["list", "-c", &file], &[]).expect(1).await, "has no backup block");
}

#[tokio::test]
async fn a_backup_that_is_delayed_says_why() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    mock.answer(|head| mock::error(403, "AccessDenied", head).filter(|_| head.contains("/segment.")));
    let server = builder(&mock.endpoint, "interval: \"10s\"").start().await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    let mut create = Run::online(&server, &["create", "first"]);
    create.await_output("403 AccessDenied; check the credentials").await;
    mock.answer(|_| None);
    let output = create.expect(0).await;
    ["Saved 0 of 1 streams; uploaded ", "Saved 1 stream."].iter().for_each(|text| assert_has(&output, text));
    assert_no_secret(&server.log());
}
