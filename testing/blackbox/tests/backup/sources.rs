//! Restored streams, as their sources, mirrors and applications see them.

use super::*;
use crate::jetstream::snapshot;

/// Creates `orders` with three messages, and `all`, which sources it.
async fn create_pair(js: &mut JetStream) {
    stream(js, "orders", 3).await;
    js.stream(json!({"name": "all", "sources": [{"name": "orders"}]})).await;
    js.until("STREAM.INFO.all", "it has caught up", |info| info["state"]["last_seq"] == 3).await;
}

/// Publishes a message to `orders`, and returns the sequence that it gets in `all`.
pub(super) async fn next_sourced(js: &mut JetStream) -> u64 {
    let marker = now().to_string();
    js.publish_with("orders", &[], &marker).await;
    let expected = messages(js, "orders").await.pop().unwrap()["data"].take();
    recovers("the source has the new message", async || {
        let found = messages(js, "all").await.into_iter().find(|message| message["data"] == expected);
        found.and_then(|message| message["seq"].as_u64()).ok_or_else(|| "not yet".to_owned())
    })
    .await
}

async fn restore(server: &Server, js: &mut JetStream, backup: &str, deleted: &[&str]) {
    let mut arguments = vec!["restore".to_owned(), format!("--backup={backup}")];
    for name in deleted {
        js.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
        arguments.push(format!("--stream=$G/{name}"));
    }
    Run::online(server, &Vec::from_iter(arguments.iter().map(String::as_str))).expect(0).await;
}

/// Creates the backup `second`, in which `orders` has three messages and `all` has four.
async fn back_up_ahead_of_origin(s3: &S3, server: &mut Server, js: &mut JetStream) {
    create(server, "first").await;
    server.reload(&config(&s3.endpoint(), "exclude: [\"*/orders*\"]")).await.unwrap();
    poll(server, "INFO", Value::Null, |info| info["streams"] == 1).await;
    assert_eq!(next_sourced(js).await, 4);
    create(server, "second").await;
}

#[tokio::test]
async fn a_source_that_is_restored_with_its_origin_stores_no_message_twice() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    // The second backup has only headers that name the first origin.
    for backup in ["first", "second"] {
        create(&server, backup).await;
        restore(&server, &mut js, backup, &["all", "orders"]).await;
    }
    assert_eq!(next_sourced(&mut js).await, 4);
}

#[tokio::test]
async fn a_restored_source_does_not_take_the_messages_again_that_it_had_removed() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    js.ok("STREAM.MSG.DELETE.all", json!({"seq": 3})).await;
    create(&server, "first").await;
    restore(&server, &mut js, "first", &["all"]).await;
    assert_eq!(next_sourced(&mut js).await, 4);
}

#[tokio::test]
async fn a_source_that_was_ahead_of_its_origins_point_misses_no_new_message() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    back_up_ahead_of_origin(&s3, &mut server, &mut js).await;
    restore(&server, &mut js, "second", &["all", "orders"]).await;
    assert_eq!(messages(&mut js, "orders").await.len(), 3);
    assert_eq!(next_sourced(&mut js).await, 5);
}

#[tokio::test]
async fn a_source_continues_when_only_its_origin_is_restored() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    create(&server, "first").await;
    assert_eq!(next_sourced(&mut js).await, 4);
    // The second time, the source has followed a stream from which the new origin does not descend.
    for expected in [5, 6] {
        restore(&server, &mut js, "first", &["orders"]).await;
        assert_eq!(next_sourced(&mut js).await, expected);
    }
}

#[tokio::test]
async fn a_source_remembers_its_earlier_origins_across_a_restart_and_its_own_restore() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    create(&server, "first").await;
    restore(&server, &mut js, "first", &["orders"]).await;
    assert_eq!(next_sourced(&mut js).await, 4);
    server.stop().await;
    server.restart().await;
    js = JetStream::connect(&server).await;
    // Without the messages, their headers cannot supply the positions.
    js.ok("STREAM.PURGE.all", Value::Null).await;
    create(&server, "second").await;
    restore(&server, &mut js, "second", &["all"]).await;
    restore(&server, &mut js, "first", &["orders"]).await;
    assert_eq!(next_sourced(&mut js).await, 5);
}

#[tokio::test]
async fn a_source_that_is_restored_after_its_origin_stores_no_message_twice() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_pair(&mut js).await;
    create(&server, "first").await;
    restore(&server, &mut js, "first", &["orders"]).await;
    js.ok("STREAM.UPDATE.orders", json!({"name": "orders", "description": "updated"})).await;
    restore(&server, &mut js, "first", &["all"]).await;
    assert_eq!(next_sourced(&mut js).await, 4);
}

/// Waits until the mirror `all` has stopped because of a restore, and returns its error.
async fn await_divergence(js: &mut JetStream) -> String {
    recovers("the mirror reports an error", async || {
        let info = js.ok("STREAM.INFO.all", Value::Null).await;
        let error = info["mirror"]["error"]["description"].as_str().filter(|text| text.contains("restored"));
        error.map(str::to_owned).ok_or_else(|| info.to_string())
    })
    .await
}

/// Creates `orders` with three messages, and its mirror `all`.
async fn create_mirror(js: &mut JetStream) {
    stream(js, "orders", 3).await;
    js.stream(json!({"name": "all", "mirror": {"name": "orders"}})).await;
    js.until("STREAM.INFO.all", "it has caught up", |info| info["state"]["last_seq"] == 3).await;
}

#[tokio::test]
async fn a_mirror_that_was_ahead_of_its_origins_point_misses_no_new_message() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_mirror(&mut js).await;
    back_up_ahead_of_origin(&s3, &mut server, &mut js).await;
    restore(&server, &mut js, "second", &["all", "orders"]).await;
    assert_eq!(next_sourced(&mut js).await, 5);
    assert_eq!((messages(&mut js, "orders").await.len(), messages(&mut js, "all").await.len()), (4, 5));
}

#[tokio::test]
async fn the_last_mirror_of_a_chain_misses_no_new_message() {
    let Some(s3) = S3::start().await else { return };
    let mut server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    js.stream(json!({"name": "orders-mirror", "mirror": {"name": "orders"}})).await;
    js.stream(json!({"name": "all", "mirror": {"name": "orders-mirror"}})).await;
    js.until("STREAM.INFO.all", "it has caught up", |info| info["state"]["last_seq"] == 3).await;
    back_up_ahead_of_origin(&s3, &mut server, &mut js).await;
    restore(&server, &mut js, "second", &["all", "orders-mirror", "orders"]).await;
    assert_eq!(next_sourced(&mut js).await, 5);
}

#[tokio::test]
async fn a_mirror_stops_with_an_error_only_if_it_is_ahead_of_its_restored_origin() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    create_mirror(&mut js).await;
    create(&server, "first").await;
    restore(&server, &mut js, "first", &["orders"]).await;
    assert_eq!(next_sourced(&mut js).await, 4);
    // The mirror asks for a new consumer, and its message 4 is the restored origin's own.
    create(&server, "second").await;
    restore(&server, &mut js, "second", &["all"]).await;
    assert_eq!(next_sourced(&mut js).await, 5);

    restore(&server, &mut js, "first", &["orders"]).await;
    fill(&mut js, "orders", 4).await;
    let error = await_divergence(&mut js).await;
    assert_has(&error, "shares only the sequences up to 3 with this mirror, which ends at 5");
    assert_eq!(messages(&mut js, "all").await.len(), 5);
}

#[tokio::test]
async fn an_application_can_declare_its_restored_stream_again() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "first").await;
    restore(&server, &mut js, "first", &["orders"]).await;
    let mut config = js.ok("STREAM.CREATE.orders", json!({"name": "orders"})).await["config"].take();
    assert!(config["metadata"]["_myelin.restore"].is_string(), "{config}");
    // A new stream with the same configuration is not a restored one.
    js.ok("STREAM.DELETE.orders", Value::Null).await;
    config = js.ok("STREAM.CREATE.orders", config).await["config"].take();
    assert!(!config["metadata"].to_string().contains("_myelin."), "{config}");
}

#[tokio::test]
async fn a_mirror_stops_if_a_second_restore_replaces_its_messages() {
    let Some(s3) = S3::start().await else { return };
    let server = server(&s3).await;
    let mut js = JetStream::connect(&server).await;
    stream(&mut js, "orders", 3).await;
    create(&server, "first").await;
    fill(&mut js, "orders", 2).await;
    create(&server, "second").await;
    restore(&server, &mut js, "first", &["orders"]).await;
    js.stream(json!({"name": "all", "mirror": {"name": "orders"}})).await;
    assert_eq!(next_sourced(&mut js).await, 4);
    restore(&server, &mut js, "second", &["orders"]).await;
    assert_has(&await_divergence(&mut js).await, "shares only the sequences up to 3 ");
    // A later restore does not hide that.
    create(&server, "third").await;
    js.ok("STREAM.DELETE.all", Value::Null).await;
    restore(&server, &mut js, "third", &["orders"]).await;
    Run::online(&server, &["restore", "--backup=third", "--stream=$G/all"]).expect(0).await;
    await_divergence(&mut js).await;
    assert_eq!(messages(&mut js, "all").await.len(), 4);
}

#[tokio::test]
async fn readers_know_a_stream_that_is_restored_from_a_snapshot() {
    for is_mirror in [false, true] {
        let server = testkit::jetstream::server(&Target::myelin()).await;
        let mut js = JetStream::connect(&server).await;
        if is_mirror {
            create_mirror(&mut js).await
        } else {
            create_pair(&mut js).await
        }
        let copy = snapshot::take(&mut js, "orders", json!({})).await;
        assert_eq!(next_sourced(&mut js).await, 4);
        js.ok("STREAM.DELETE.orders", Value::Null).await;
        assert_eq!(snapshot::put(&mut js, "orders", &copy, 1 << 16).await["state"]["last_seq"], 3);
        if is_mirror {
            assert_has(&await_divergence(&mut js).await, "up to 3 with this mirror, which ends at 4");
        } else {
            assert_eq!(next_sourced(&mut js).await, 5);
        }
    }
}
