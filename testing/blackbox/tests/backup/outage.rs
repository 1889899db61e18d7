//! A server whose bucket is down, or refuses it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use testkit::s3::mock;

use super::*;

async fn metric(server: &Server, name: &str) -> f64 {
    let page = server.get("/metrics").await.body;
    let line = page.lines().find(|line| line.starts_with(&format!("myelin_backup_{name}{{")));
    line.unwrap_or_else(|| panic!("no {name} in {page}")).rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn publishes_continue_while_the_bucket_is_down_and_the_backup_catches_up() {
    let Some(mut s3) = S3::start().await else { return };
    let server = builder(&s3.endpoint(), "interval: \"10s\"").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 5).await;
    create(&server, "first").await;
    let uploaded = metric(&server, "uploaded_bytes_total").await;
    assert!(uploaded > 0.0 && metric(&server, "requests_total").await > 0.0);
    assert_eq!(metric(&server, "interval_seconds").await, 10.0);

    s3.stop();
    fill(&mut js, "orders", 20).await;
    await_error(&server, "cannot connect").await;
    fill(&mut js, "orders", 20).await;
    assert!(
        metric(&server, "failed_requests_total").await > 0.0 && metric(&server, "age_seconds").await > 0.0
    );
    assert_eq!(metric(&server, "streams").await, 1.0);

    let expected = messages(&mut js, "orders").await;
    let last: api::Time = expected[44]["time"].as_str().unwrap().parse().unwrap();
    s3.restart().await;
    let until = |info: &Value| info["recoverable_until"].as_str().map(|time| time.parse().unwrap());
    poll(&server, "INFO", Value::Null, |info| until(info) > Some(last)).await;
    assert!(metric(&server, "uploaded_bytes_total").await > uploaded);
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    let request = json!({"id": "after", "streams": [{"account": "$G", "name": "orders"}]});
    poll(&server, "RESTORE", request, |answer| answer["state"] == "completed").await;
    assert_eq!(messages(&mut js, "orders").await, expected);
}

#[tokio::test]
async fn a_restore_repeats_only_the_read_that_has_failed() {
    let Some(s3) = S3::start().await else { return };
    let mock = mock::Mock::start(s3.address()).await;
    let server = builder(&mock.endpoint, "").start().await;
    let (mut js, names) = (JetStream::connect(&server).await, ["healthy", "throttled"]);
    for name in names {
        stream(&mut js, name, 1).await;
    }
    create(&server, "first").await;
    for name in names {
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    // The S3 client makes four attempts itself, so the restore sees two failures.
    let (reads, mut refusals) = (Arc::new(AtomicUsize::new(0)), 0..8);
    let counted = Arc::clone(&reads);
    mock.answer(move |head| {
        let reads_point = |name| head.starts_with("GET") && head.contains("/point.") && head.contains(name);
        counted.fetch_add(reads_point("healthy").into(), Relaxed);
        mock::error(503, "SlowDown", "").filter(|_| reads_point("throttled") && refusals.next().is_some())
    });
    let request = json!({"id": "r", "backup": "first"});
    poll(&server, "RESTORE", request.clone(), |answer| answer["message"].to_string().contains("SlowDown"))
        .await;
    let answer = poll(&server, "RESTORE", request, |answer| answer["state"] == "completed").await;
    assert_eq!(answer["streams_done"], 2);
    // One read looks for mirrors, and one restores the stream.
    assert_eq!(reads.load(Relaxed), 2);
}

#[tokio::test]
async fn wrong_credentials_are_reported_without_being_shown_and_a_reload_reads_new_ones() {
    let Some(s3) = S3::start().await else { return };
    let files = "secret_access_key: \"\", secret_access_key_file: \"%DIR%/secret\"";
    let server = builder(&s3.endpoint(), files).file("secret", "hunter2").start().await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    assert_has(&await_error(&server, "the secret access key is wrong").await, "s3://backups/nats/");
    let info = poll(&server, "INFO", Value::Null, |info| info["errors"].is_array()).await.to_string();
    assert_has(&info, "403 SignatureDoesNotMatch");
    server.await_log("the secret access key is wrong").await;
    assert!(s3.keys("").await.is_empty());

    server.write_file("secret", "\r\n");
    assert_has(&server.reload_as_is().await.unwrap_err(), "/secret\" is empty");
    server.write_file("secret", &format!("\u{feff}{SECRET_ACCESS_KEY}\r\n"));
    server.reload_as_is().await.unwrap();
    assert_eq!(create(&server, "first").await["streams"], 1);
    for text in
        [info, server.log(), server.get("/varz").await.body, server.get("/jsz?config=true").await.body]
    {
        assert_no_secret(&text);
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[tokio::test]
async fn a_reload_starts_and_stops_the_backup() {
    let Some(s3) = S3::start().await else { return };
    let plain = format!("jetstream {{ store_dir: \"%DIR%/js\" }}\n{ACCOUNTS}");
    let mut server = Builder::new(&myelin()).config(&plain).monitoring().start().await;
    let has_thread = |server: &Server| {
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap().flatten();
        threads
            .filter_map(|own| std::fs::read(own.path().join("comm")).ok())
            .any(|name| name == b"backup-s3\n")
    };
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 1).await;
    stream(&mut js, "cache-1", 1).await;
    assert!(!has_thread(&server) && !server.get("/metrics").await.body.contains("myelin_backup"));

    server.reload(&config(&s3.endpoint(), "exclude: [\"*/cache-*\"]")).await.unwrap();
    assert_eq!(create(&server, "first").await["streams"], 1);
    assert!(has_thread(&server) && !s3.keys("").await.concat().contains("cache"));
    assert_no_secret(&server.log());

    server.reload(&plain).await.unwrap();
    server.await_json("/jsz", "the backup has stopped", |page| page["backup"].is_null()).await;
    testkit::eventually("its thread ends", async || (!has_thread(&server)).then_some(())).await;
}

#[tokio::test]
async fn the_configuration_check_reads_the_files() {
    let files = "access_key_id: \"\", access_key_id_file: \"%DIR%/id\"";
    let port = testkit::ReservedPort::any();
    let finished =
        builder(&format!("http://{}", port.address()), files).file("id", "").args(["-t"]).run().await;
    assert_eq!(finished.code, Some(1));
    assert_has(&finished.stderr, "/id\" is empty; write the access_key_id into it");
}

#[tokio::test]
async fn new_credentials_take_effect_without_a_restart_of_the_work() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    create(&server, "first").await;
    server.reload(&config(&s3.endpoint(), "access_key_id: NEXT")).await.unwrap();
    let is_refused = |answer: &Value| answer.to_string().contains("InvalidAccessKeyId");
    poll(&server, "CREATE", json!({"name": "second"}), is_refused).await;
    assert_eq!(server.log().matches("JetStream backs up to").count(), 1);
}
