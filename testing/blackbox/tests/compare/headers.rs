//! Malformed header blocks: which value a stream and the tracing of each server find in them.

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, server};

use super::both;

/// A block with `@` for a header's name, the value that a stream finds, and the one that tracing finds.
const BLOCKS: &[(&str, Option<&str>, Option<&str>)] = &[
    ("NATS/1.0\r\n@: b\r\n\r\n", Some("b"), Some("b")),
    ("NATS/1.0\r\n@:b\r\n", Some("b"), Some("b")),
    ("NATS/1.0\r\n@:   b\r\n@: c\r\n\r\n", Some("b"), Some("b")),
    ("NATS/1.0\r\n@: \tb \r\n\r\n", Some("\tb "), Some("b")),
    ("NATS/1.0\r\n@:\r\n@: b\r\n\r\n", None, Some("b")),
    ("NATS/1.0\r\n@ : b\r\n\r\n", None, None),
    ("NATS/1.0\r\n @: b\r\n\r\n", None, None),
    ("NATS/1.0\r\nX-@: b\r\nY: @: b\r\n\r\n", None, None),
    ("NATS/1.0 100 Status\r\n@: b\r\n\r\n", Some("b"), None),
    ("HTTP/1.1\r\n@: b\r\n\r\n", Some("b"), None),
    ("@: b\r\n\r\n", None, None),
    ("NATS/1.0\r\nno colon\r\n@: b\r\n\r\n", Some("b"), None),
    ("NATS/1.0\r\n\r\n@: b\r\n\r\n", Some("b"), None),
    ("NATS/1.0\n@: b\n\n", None, None),
    ("NATS/1.0\r\nA: c\n@: b\r\n\r\n", None, None),
    ("NATS/1.0\r\nA: c\r@: b\r\n\r\n", None, None),
];
/// A block whose last line has no CRLF. Only nats-server's streams read that line.
const UNTERMINATED: &str = "NATS/1.0\r\n@: b";

/// Publishes with this block, and returns whether the stream took the message for a duplicate.
async fn is_duplicate(js: &mut JetStream, block: &str) -> bool {
    let ack: Value = serde_json::from_str(&js.request("s", block, "body").await.payload).unwrap();
    assert!(ack["seq"].as_u64().is_some_and(|sequence| sequence > 0), "{block:?}: {ack}");
    ack["duplicate"] == true
}

#[tokio::test]
async fn streams_find_the_same_message_id_in_malformed_blocks() {
    let Some(targets) = both() else { return };
    for target in targets {
        let server = server(&target).await;
        let mut js = JetStream::connect(&server).await;
        js.stream(json!({"name": "S", "subjects": ["s"], "storage": "memory"})).await;
        let unterminated = (UNTERMINATED, (!target.is_myelin()).then_some("b"), None);
        for (number, (block, expected, _)) in BLOCKS.iter().chain([&unterminated]).enumerate() {
            let unique = |text: &str| text.replace('b', &format!("b{number}")).replace('@', "Nats-Msg-Id");
            let block = unique(block);
            assert!(!is_duplicate(&mut js, &block).await, "{target:?}: {block:?}");
            // The same block shows whether it has an id, and a well-formed one shows which.
            assert_eq!(is_duplicate(&mut js, &block).await, expected.is_some(), "{target:?}: {block:?}");
            if let Some(id) = expected {
                let well_formed = unique(&format!("NATS/1.0\r\n@: {id}\r\n\r\n"));
                assert!(is_duplicate(&mut js, &well_formed).await, "{target:?}: {block:?}");
            }
        }
    }
}

#[tokio::test]
async fn tracing_finds_the_same_destination_in_malformed_blocks() {
    let Some(targets) = both() else { return };
    for target in targets {
        let server = testkit::Server::start(&target, "").await;
        let mut client = testkit::Client::ready(&server).await;
        client.subscribe("*", "1").await;
        for (block, _, expected) in BLOCKS.iter().chain([&(UNTERMINATED, None, None)]) {
            // Traces arrive in order, so the second message's trace ends the wait for the first one's.
            for block in [block, "NATS/1.0\r\n@: end\r\n\r\n"] {
                client
                    .publish_with_headers("no.subscriber", &block.replace('@', "Nats-Trace-Dest"), "")
                    .await;
            }
            for destination in expected.iter().chain(&["end"]) {
                assert_eq!(client.message().await.subject, *destination, "{target:?}: {block:?}");
            }
        }
    }
}
