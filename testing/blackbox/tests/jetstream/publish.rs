//! Publishing: acknowledgements, expectations, duplicates, limits, roll-ups, expiry.

use serde_json::json;
use testkit::Client;
use testkit::jetstream::{JetStream, header, server};

use crate::target;

transcripts! { "publish":
    acks,
    no_ack,
    nobody_stores,
    duplicates,
    duplicate_window,
    duplicates_after_deletes,
    expected_stream_and_sequence,
    expected_subject_sequence,
    expected_message_id,
    header_names,
    rollups,
    rollups_refused,
    rollup_without_interest,
    message_size,
    header_size,
    max_messages_old,
    max_messages_new,
    max_bytes_old,
    max_bytes_new,
    max_bytes_memory,
    per_subject_old,
    per_subject_new,
    per_subject_lowered,
    expiry_header,
    expiry,
    expiry_after_a_restart,
    delete_markers,
    refused_message_leaves_no_id,
    max_age,
    source_header,
    sizes_on_file,
    first_of_equal_headers,
    republished_is_what_is_kept,
}

#[tokio::test]
async fn a_republished_delete_marker_names_the_message_that_it_replaces() {
    let server = server(&target()).await;
    let (mut js, mut watcher) = (JetStream::connect(&server).await, Client::ready(&server).await);
    js.stream(json!({"name": "S", "subjects": ["s.*"], "max_age": 1_000_000_000, "allow_msg_ttl": true,
        "subject_delete_marker_ttl": 60_000_000_000u64, "republish": {"src": "s.*", "dest": "out.$1"}}))
        .await;
    watcher.subscribe("out.b", "1").await;
    watcher.flush().await;
    js.publish("s.a", "x").await;
    let replaced = js.publish("s.b", "x").await.to_string();
    watcher.message().await;
    let marker = watcher.message().await.headers;
    assert_eq!(header(&marker, "Nats-Marker-Reason"), Some("MaxAge"));
    assert_eq!(header(&marker, "Nats-Last-Sequence"), Some(&*replaced));
}

#[tokio::test]
async fn a_republish_destination_with_whitespace_publishes_nothing() {
    let server = server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    let mut listener = Client::ready(&server).await;
    listener.subscribe("copy.>", "1").await;
    listener.flush().await;
    let destinations = ["copy.a 1 0\r\n\r\nMSG copy.b", "copy.a\nb", "copy.a b", "copy.a\tb", "copy.last"];
    for (number, destination) in destinations.into_iter().enumerate() {
        let name = format!("S{number}");
        js.stream(json!({"name": name, "republish": {"src": name, "dest": destination}})).await;
        js.publish(&name, "x").await;
    }
    assert_eq!(listener.message().await.subject, "copy.last");
}
