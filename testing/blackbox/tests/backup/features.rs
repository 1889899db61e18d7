//! Restores and copies of streams with special settings.

use super::*;

/// Restores one stream of the backup `first`. `stream` is its name, or `name=copy`.
async fn restore(server: &Server, stream: &str) {
    Run::online(server, &["restore", "--backup", "first", "--stream", &format!("$G/{stream}")])
        .expect(0)
        .await;
}

async fn replace(server: &Server, js: &mut JetStream, stream: &str) {
    js.ok(&format!("STREAM.DELETE.{stream}"), Value::Null).await;
    restore(server, stream).await;
}

/// A stream's configuration without the metadata, and its state.
async fn describe(js: &mut JetStream, stream: &str) -> [Value; 2] {
    let mut info = js.ok(&format!("STREAM.INFO.{stream}"), Value::Null).await;
    info["config"]["metadata"].take();
    ["config", "state"].map(|part| info[part].take())
}

#[tokio::test]
async fn sealed_and_emptied_streams_return_unchanged() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    let sealed = js.sealed_streams().await;
    stream(&mut js, "emptied", 2).await;
    js.ok("STREAM.PURGE.emptied", Value::Null).await;
    create(&server, "first").await;
    for name in sealed.into_iter().chain(["emptied"]) {
        let (expected, copy) = (describe(&mut js, name).await, format!("{name}-copy"));
        restore(&server, &format!("{name}={copy}")).await;
        assert_eq!(messages(&mut js, &copy).await, messages(&mut js, name).await);
        replace(&server, &mut js, name).await;
        assert_eq!(describe(&mut js, name).await, expected);
    }
}

#[tokio::test]
async fn a_last_per_subject_consumer_still_skips_superseded_values() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "prices", "subjects": ["price.*"]})).await;
    for subject in ["price.a", "price.b", "price.c"] {
        fill(&mut js, subject, 3).await;
    }
    let config = json!({"durable_name": "worker", "ack_policy": "explicit", "deliver_policy": "last_per_subject", "filter_subject": "price.*"});
    js.consumer("prices", config).await;
    let first = js.fetch_wait("prices", "worker", 1).await;
    js.ack(&first[0]).await;
    fill(&mut js, "price.b", 2).await;
    let expected = content(&mut js, "prices").await;
    create(&server, "first").await;
    replace(&server, &mut js, "prices").await;
    assert_eq!(content(&mut js, "prices").await, expected);
    let rest = js.fetch("prices", "worker", 10).await;
    assert_eq!(Vec::from_iter(rest.iter().map(|own| delivery(own).stream_sequence)), [6, 9, 10, 11]);
}

#[tokio::test]
async fn a_message_that_has_expired_since_the_backup_leaves_a_delete_marker() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "locks", "max_msgs_per_subject": 1, "subject_delete_marker_ttl": 3_600_000_000_000_u64})).await;
    js.publish_with("locks", &[("Nats-TTL", "3s")], "holder").await;
    create(&server, "first").await;
    let has_marker = |info: &Value| info["state"]["messages"] == 1 && info["state"]["last_seq"] == 2;
    js.until("STREAM.INFO.locks", "the original has a marker", has_marker).await;
    let marker = messages(&mut js, "locks").await[0]["hdrs"].take();
    replace(&server, &mut js, "locks").await;
    js.until("STREAM.INFO.locks", "the restored stream has a marker", has_marker).await;
    assert_eq!(messages(&mut js, "locks").await[0]["hdrs"], marker);
}

#[tokio::test]
async fn a_copy_keeps_the_messages_that_dead_letters_hold_beyond_the_limits() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    let limits = [("max_msgs", 2), ("max_msgs_per_subject", 2), ("max_bytes", 160)];
    for (name, limit) in limits {
        js.stream(json!({"name": name, name: limit})).await;
        js.consumer(
            name,
            json!({"durable_name": "worker", "ack_policy": "explicit", "dead_letter_subject": "nowhere"}),
        )
        .await;
        fill(&mut js, name, 1).await;
        let message = js.fetch_wait(name, "worker", 1).await.remove(0);
        js.send(testkit::jetstream::ack_subject(&message), "unused", "", "+TERM").await;
        let is_held = |info: &Value| info["dead_letters"]["pending"] == 1;
        js.until(&format!("CONSUMER.INFO.{name}.worker"), "the dead letter is pending", is_held).await;
        fill(&mut js, name, 4).await;
    }
    create(&server, "first").await;
    for (name, _) in limits {
        restore(&server, &format!("{name}={name}-copy")).await;
        let copied = messages(&mut js, &format!("{name}-copy")).await;
        assert_eq!((&copied[0]["seq"], &copied), (&json!(1), &messages(&mut js, name).await), "{name}");
    }
}

#[tokio::test]
async fn clients_read_the_copy_of_a_bucket_under_its_new_name() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let Some(cli) = Nats::new(&server) else { return };
    std::fs::write(server.dir().join("report"), "figures").unwrap();
    // The longer name takes the copy over this size.
    for line in [
        "kv add a --history 5 --max-bucket-size 100",
        "kv put a color red",
        "kv put a size 9",
        "object add b",
        "object put b report --no-progress",
    ] {
        cli.run(line).await;
    }
    create(&server, "first").await;
    restore(&server, "KV_a=KV_yesterday").await;
    restore(&server, "OBJ_b=OBJ_yesterday").await;
    assert_eq!(cli.run("kv get yesterday color --raw").await.trim(), "red");
    assert_has(&cli.run("kv ls yesterday").await, "size");
    assert_has(&cli.run("kv ls").await, "yesterday");
    assert_has(&cli.run("object ls").await, "yesterday");
    cli.run("object get yesterday report --output restored --no-progress").await;
    assert_eq!(std::fs::read_to_string(server.dir().join("restored")).unwrap(), "figures");
}

#[tokio::test]
async fn changes_to_the_copy_of_an_object_store_leave_the_original_alone() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let Some(cli) = Nats::new(&server) else { return };
    let mut js = JetStream::connect(&server).await;
    std::fs::write(server.dir().join("report"), "figures").unwrap();
    for name in ["open", "sealed"] {
        cli.run(&format!("object add {name}")).await;
        cli.run(&format!("object put {name} report --no-progress")).await;
    }
    cli.run("object seal sealed --force").await;
    create(&server, "first").await;
    for name in ["open", "sealed"] {
        let original = messages(&mut js, &format!("OBJ_{name}")).await;
        restore(&server, &format!("OBJ_{name}=OBJ_{name}-copy")).await;
        cli.run(&format!("object rm {name}-copy report --force")).await;
        cli.run(&format!("object put {name}-copy report --name other --no-progress")).await;
        assert_eq!(messages(&mut js, &format!("OBJ_{name}")).await, original);
        assert_eq!(cli.run(&format!("object ls {name}-copy --names")).await.trim(), "other");
    }
}

#[tokio::test]
async fn the_copy_of_a_mirrored_bucket_has_its_own_subjects() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "KV_a", "subjects": ["$KV.a.>"]})).await;
    js.publish("$KV.a.color", "red").await;
    for (name, origin) in [("KV_b", "KV_a"), ("KV_c", "KV_b")] {
        js.stream(json!({"name": name, "mirror": {"name": origin}})).await;
    }
    js.until("STREAM.INFO.KV_c", "the key is mirrored", |info| info["state"]["messages"] == 1).await;
    create(&server, "first").await;
    restore(&server, "KV_c=KV_copy").await;
    assert_eq!(messages(&mut js, "KV_copy").await[0]["subject"], "$KV.copy.color");
}

#[tokio::test]
async fn a_message_that_has_expired_since_the_backup_is_no_longer_pending() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "jobs", "allow_msg_ttl": true})).await;
    let config = json!({"durable_name": "worker", "ack_policy": "explicit", "max_ack_pending": 1, "ack_wait": 3_600_000_000_000_u64});
    js.consumer("jobs", config).await;
    js.publish_with("jobs", &[("Nats-TTL", "3s")], "urgent").await;
    js.fetch("jobs", "worker", 1).await;
    js.publish("jobs", "later").await;
    create(&server, "first").await;
    js.until("STREAM.INFO.jobs", "the message expires", |info| info["state"]["messages"] == 1).await;
    replace(&server, &mut js, "jobs").await;
    assert_eq!(js.ok("CONSUMER.INFO.jobs.worker", Value::Null).await["num_ack_pending"], 0);
    assert_eq!(delivery(&js.fetch_wait("jobs", "worker", 1).await[0]).stream_sequence, 2);
}

#[tokio::test]
async fn a_fair_consumer_keeps_the_jobs_that_it_has_passed() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "jobs", "subjects": ["job.*"], "retention": "workqueue"})).await;
    fill(&mut js, "job.big", 5).await;
    fill(&mut js, "job.small", 2).await;
    js.consumer(
        "jobs",
        json!({"durable_name": "worker", "ack_policy": "explicit", "fairness_key": "subject"}),
    )
    .await;
    let take = async |js: &mut JetStream, count| {
        let jobs = js.fetch_wait("jobs", "worker", count).await;
        for job in &jobs {
            js.ack(job).await;
        }
        let mut sequences = Vec::from_iter(jobs.iter().map(|job| delivery(job).stream_sequence));
        sequences.sort_unstable();
        sequences
    };
    assert_eq!(take(&mut js, 2).await, [1, 6]);
    create(&server, "first").await;
    replace(&server, &mut js, "jobs").await;
    assert_eq!(take(&mut js, 2).await, [2, 7]);
    js.consumer(
        "jobs",
        json!({"durable_name": "worker", "ack_policy": "explicit", "fairness_key": "", "max_deliver": 1}),
    )
    .await;
    create(&server, "second").await;
    js.ok("STREAM.DELETE.jobs", Value::Null).await;
    Run::online(&server, &["restore", "--backup", "second", "--stream", "$G/jobs"]).expect(0).await;
    assert_eq!(take(&mut js, 3).await, [3, 4, 5], "without the key, they still have their first attempt");
}

#[tokio::test]
async fn restored_messages_keep_their_stamps() {
    let Some(s3) = S3::start().await else { return };
    let server = Builder::new(&myelin()).config(config(&s3.endpoint(), "") + "stamp: jobs").start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "jobs", "allow_direct": true})).await;
    js.publish("jobs", "x").await;
    create(&server, "first").await;
    replace(&server, &mut js, "jobs").await;
    let message = js.request("$JS.API.DIRECT.GET.jobs", "", r#"{"seq":1}"#).await;
    assert_eq!(crate::stamps::stamp_in(&message.headers), json!({"account": "$G", "login": "none"}));
}
