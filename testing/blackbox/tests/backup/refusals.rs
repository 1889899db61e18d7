//! A bucket that has worked, and then refuses the credentials or some of its objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use testkit::s3::mock::{self, Mock};

use super::*;

fn reads(head: &str, part: &str) -> bool {
    head.lines()
        .next()
        .is_some_and(|line| line.starts_with("GET") && line.contains(part) && !line.contains('?'))
}

#[tokio::test]
async fn a_restore_continues_where_its_credentials_were_refused() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let server = builder(&mock.endpoint, "interval: \"10s\"").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 0).await;
    for number in 0..6 {
        fill(&mut js, "orders", 1).await;
        create(&server, &format!("b{number}")).await;
    }
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    for (status, code) in [(400, "ExpiredToken"), (403, "InvalidAccessKeyId")] {
        let first_reads = Arc::new(AtomicUsize::new(0));
        let answer = |is_refusing: bool| {
            let counted = Arc::clone(&first_reads);
            mock.answer(move |head| {
                counted.fetch_add(reads(head, ".1.1 HTTP").into(), Relaxed);
                mock::error(status, code, head).filter(|_| is_refusing && reads(head, ".6.6 HTTP"))
            });
        };
        answer(true);
        let streams = json!([{"account": "$G", "name": "orders", "as": code}]);
        let request = json!({"id": code, "backup": "b5", "streams": streams});
        let refused =
            poll(&server, "RESTORE", request.clone(), |own| own["message"].to_string().contains(code));
        assert_eq!(refused.await["state"], "running");
        server.reload_as_is().await.unwrap();
        answer(false);
        poll(&server, "RESTORE", request, |answer| answer["state"] == "completed").await;
        assert_eq!((messages(&mut js, code).await.len(), first_reads.load(Relaxed)), (6, 1));
    }
}

#[tokio::test]
async fn a_reload_ends_the_pause_after_a_refused_upload() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let server = builder(&mock.endpoint, "interval: \"1h\"").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 1).await;
    create(&server, "first").await;
    let refusals = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&refusals);
    mock.answer(move |head| {
        mock::error(403, "InvalidAccessKeyId", head)
            .filter(|_| head.starts_with("PUT") && head.contains("/segment."))
            .inspect(|_| _ = counted.fetch_add(1, Relaxed))
    });
    fill(&mut js, "orders", 1).await;
    // Each named backup causes an attempt, and doubles the pause. It ends at ten minutes.
    for number in 0..7 {
        let request = json!({"name": format!("b{number}")});
        poll(&server, "CREATE", request, |_| refusals.load(Relaxed) > number).await;
    }
    mock.answer(|_| None);
    server.reload_as_is().await.unwrap();
    create(&server, "b6").await;
}

#[tokio::test]
async fn objects_of_a_disabled_key_are_replaced_with_or_without_a_restart() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let mut server = builder(&mock.endpoint, "interval: \"10s\"").start().await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    create(&server, "first").await;
    for (count, status, code) in [(2, 400, "KMS.DisabledException"), (3, 403, "AccessDenied")] {
        let keys = s3.keys("").await;
        let names = keys.iter().filter_map(|key| key.rsplit('/').next()).filter(|name| *name != "probe");
        let old = Vec::from_iter(names.map(|name| format!("/{name} HTTP")));
        mock.answer(move |head| {
            mock::error(status, code, head).filter(|_| old.iter().any(|own| reads(head, own)))
        });
        if count == 3 {
            server.stop().await;
            server.restart().await;
        }
        let (mut js, name) = (JetStream::connect(&server).await, format!("b{count}"));
        fill(&mut js, "orders", 1).await;
        create(&server, &name).await;
        let copy = format!("$G/orders={name}");
        Run::online(&server, &["restore", "--backup", &name, "--stream", &copy]).expect(0).await;
        assert_eq!(messages(&mut js, &name).await.len(), count);
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        let output =
            Run::online(&server, &["restore", "--backup", "first", "--stream", &copy]).expect(1).await;
        ["cannot read s3://backups/nats/", code].iter().for_each(|text| assert_has(&output, text));
    }
}

#[tokio::test]
async fn a_bucket_that_denies_all_reads_is_reported_and_gets_nothing_twice() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let server = builder(&mock.endpoint, "interval: \"10s\"").start().await;
    stream(&mut JetStream::connect(&server).await, "orders", 1).await;
    create(&server, "first").await;
    let before = s3.keys("").await.into_iter().filter(|key| key.contains("/streams/")).count();
    mock.answer(|head| mock::error(403, "AccessDenied", head).filter(|_| reads(head, "/")));
    let is_denied = |answer: &Value| answer["message"].to_string().contains("s3:GetObject");
    assert_eq!(poll(&server, "CREATE", json!({"name": "second"}), is_denied).await["state"], "running");
    mock.answer(|_| None);
    create(&server, "second").await;
    assert_eq!(s3.keys("").await.into_iter().filter(|key| key.contains("/streams/")).count(), before);
}
