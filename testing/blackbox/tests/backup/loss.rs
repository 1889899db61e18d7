//! A bucket that loses its objects, or is full.

use super::*;
use testkit::s3::mock::{self, Mock};

async fn delete_objects(s3: &S3, part: &str) {
    for key in s3.keys("").await.iter().filter(|key| key.contains(part)) {
        s3.delete(key).await;
    }
}

#[tokio::test]
async fn a_named_backup_uploads_again_what_the_bucket_has_lost() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    stream(&mut js, "events", 2).await;
    create(&server, "first").await;
    delete_objects(&s3, "/segment.").await;
    delete_objects(&s3, ".events.").await;
    create(&server, "second").await;
    let output = Run::offline(&s3.endpoint(), &["verify", "--backup", "second"]).expect(0).await;
    assert_has(&output, "Read 2 restore points of 2 streams");
    server.await_log("is missing, archived or denied, and is uploaded again").await;
}

#[tokio::test]
async fn a_bucket_that_returns_empty_gets_the_idle_streams_and_their_list_too() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let server = builder(&mock.endpoint, "interval: \"10s\"").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    stream(&mut js, "idle", 2).await;
    create(&server, "first").await;
    mock.answer(|head| mock::error(404, "NoSuchBucket", head));
    delete_objects(&s3, "").await;
    fill(&mut js, "orders", 1).await;
    await_error(&server, "NoSuchBucket").await;
    mock.answer(|_| None);
    recovers("everything is uploaded again", async || {
        let keys = s3.keys("").await;
        let parts = [[".idle.", "/point."], ["/lists/", ""]];
        let points = keys.iter().filter(|key| key.contains(".orders.") && key.contains("/point.")).count();
        let has =
            |[first, second]: [&str; 2]| keys.iter().any(|key| key.contains(first) && key.contains(second));
        // The first new point of `orders` precedes the check.
        if points >= 2 && parts.into_iter().all(has) { Ok(()) } else { Err(keys.join("\n")) }
    })
    .await;
    assert_has(
        &Run::offline(&s3.endpoint(), &["verify"]).expect(0).await,
        "Read 2 restore points of 2 streams",
    );
}

#[tokio::test]
async fn a_stream_that_a_named_backup_has_lost_is_an_error() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    stream(&mut js, "events", 2).await;
    create(&server, "first").await;
    for name in ["orders", "events"] {
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    delete_objects(&s3, ".orders.").await;
    let out = server.dir().join("out");
    for run in [
        Run::offline(&s3.endpoint(), &["verify", "--backup", "first"]),
        Run::offline(&s3.endpoint(), &["export", out.to_str().unwrap(), "--backup", "first"]),
        Run::online(&server, &["restore", "--backup", "first"]),
    ] {
        assert_has(&run.expect(1).await, "the restore point of stream $G/orders in s3://backups/nats/");
    }
    assert!(!out.exists() && is_absent(&mut js, "orders").await);
    assert_eq!(messages(&mut js, "events").await.len(), 2);
}

#[tokio::test]
async fn the_retention_makes_room_in_a_full_bucket() {
    let Some(s3) = S3::start().await else { return };
    let mock = Mock::start(s3.address()).await;
    let mut server = builder(&mock.endpoint, "").start().await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 0).await;
    // The retention deletes nothing unless it can read the newest point, so that one has to be real.
    for name in ["first", "second", "third"] {
        fill(&mut js, "orders", 1).await;
        create(&server, name).await;
    }
    let keys = s3.keys("").await;
    let dir = keys.iter().find_map(|key| key.split_once("/point.")).unwrap().0;
    // Two points from 1970. The newer one is kept.
    let [expired, kept] = [format!("{dir}/point.1.1.1"), format!("{dir}/point.2.2.2")];
    s3.put(&expired, b"").await;
    s3.put(&kept, b"").await;
    mock.answer(|head| mock::error(507, "XMinioStorageFull", head).filter(|_| head.starts_with("PUT")));
    fill(&mut js, "orders", 1).await;
    server.reload(&config(&mock.endpoint, "retention: \"1h\"")).await.unwrap();
    await_error(&server, "the bucket is full").await;
    testkit::eventually("the expired point is deleted", async || {
        s3.keys(&expired).await.is_empty().then_some(())
    })
    .await;
    assert_eq!(s3.keys(&kept).await, [kept]);
}
