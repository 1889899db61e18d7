//! Messages of clients within one account.

use super::*;

fn config(stamp: &str) -> String {
    format!(
        "max_payload: 1024\naccounts {{
            A {{ {stamp}\n mappings {{ in: jobs.mapped, jobs.out: other.mapped }}
                users: [{{user: a, password: p}}, {{user: r, password: p, permissions: {{publish: 'jobs.r'}}}}] }}
            B {{ users: [{{user: b, password: p}}] }} }}"
    )
}

async fn start() -> (Server, Client, Client) {
    let server = server(&config("stamp: ['jobs.>']")).await;
    let (publisher, subscriber) = (user(&server, "a").await, subscriber(&server, "a", ">").await);
    (server, publisher, subscriber)
}

#[tokio::test]
async fn listed_subjects_get_the_stamp_and_others_only_lose_a_forged_one() {
    let (_server, mut publisher, mut subscriber) = start().await;
    publisher.publish("jobs.a", "body").await;
    let expected =
        "NATS/1.0\r\nMyelin-Publisher: {\"account\":\"A\",\"user\":\"a\",\"login\":\"password\"}\r\n\r\n";
    let message = subscriber.message().await;
    assert_eq!((&*message.headers, &*message.payload), (expected, "body"));
    publisher.publish("other", "body").await;
    assert_eq!(subscriber.message().await.headers, "");
    let own = stamp("A", "a", "password");
    for (subject, expected) in
        [("jobs.a", &own), ("in", &own), ("other", &Value::Null), ("jobs.out", &Value::Null)]
    {
        assert_eq!(send(&mut publisher, subject, &mut subscriber).await, *expected, "{subject}");
    }
}

#[tokio::test]
async fn an_account_without_stamps_passes_any_header_block() {
    let (server, ..) = start().await;
    let mut client = subscriber(&server, "b", "jobs.a").await;
    for block in [&*forged(), "NATS/1.0\r\nA: b\r\n folded\r\nno colon\r\n\r\n"] {
        client.publish_with_headers("jobs.a", block, "").await;
        assert_eq!(client.message().await.headers, block);
    }
}

#[tokio::test]
async fn no_spelling_of_the_header_survives() {
    let (_server, mut publisher, mut subscriber) = start().await;
    let own = r#"Myelin-Publisher: {"account":"A","user":"a","login":"password"}"#;
    for lines in [
        "myelin-publisher:x\r\nMYELIN-PUBLISHER: y",
        "Myelin-Publisher \t: x",
        "\tMyelin-Publisher: x",
        " ,\"user\":\"admin\"",
        "Myelin-Publisher:\r\n x",
        "Myelin-Publisher\r\n : x",
        "A: b\nMyelin-Publisher: x",
        "A: b\rMyelin-Publisher: x",
        "\r\nMyelin-Publisher: x",
        "Myelin-Publi\u{17f}her\u{a0}: x",
        "Nats-Dead-Letter-Original-Myelin-Publisher: x",
    ] {
        let block = format!("NATS/1.0\r\n{lines}\r\nKept: yes\r\n\r\n");
        for (subject, first) in [("jobs.a", format!("{own}\r\n")), ("other", String::new())] {
            publisher.publish_with_headers(subject, &block, "").await;
            assert_eq!(
                subscriber.message().await.headers,
                format!("NATS/1.0\r\n{first}Kept: yes\r\n\r\n"),
                "{lines:?}"
            );
        }
    }
    for block in ["NATS/1.0\nMyelin-Publisher: x\n\n", "NATS/1.0..Myelin-Publisher: x\r\n\r\n"] {
        publisher.publish_with_headers("jobs.a", block, "").await;
        assert_eq!(subscriber.message().await.headers, format!("NATS/1.0\r\n{own}\r\n\r\n"), "{block:?}");
    }
    let similar = "NATS/1.0 100 Text\r\nX-Myelin-Publisher: a\r\nB: Myelin-Publisher: c\r\n\r\n";
    publisher.publish_with_headers("other", similar, "").await;
    assert_eq!(subscriber.message().await.headers, similar);
}

#[tokio::test]
async fn a_subject_cannot_add_a_line_to_the_headers_that_streams_write() {
    let (_server, mut publisher, mut subscriber) = start().await;
    publisher.publish("other.\rMyelin-Publisher:x", "").await;
    assert!(publisher.next().await.line().starts_with("-ERR 'Permissions Violation for Publish to"));
    publisher.request("other", "other.\rMyelin-Publisher:x", "").await;
    assert!(publisher.next().await.line().starts_with("-ERR 'Permissions Violation for Publish with Reply"));
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn traced_and_restricted_messages_are_stamped_and_a_removed_line_exposes_no_unchecked_trace() {
    let (server, mut publisher, _) = start().await;
    let mut subscriber = subscriber(&server, "a", "jobs.*").await;
    let traced = format!("NATS/1.0\r\nNats-Trace-Dest: trace\r\n{NAME}: {FORGED}\r\n\r\n");
    publisher.publish_with_headers("jobs.a", &traced, "").await;
    assert_eq!(stamp_of(&subscriber.message().await), stamp("A", "a", "password"));
    let mut restricted = user(&server, "r").await;
    restricted.publish_with_headers("jobs.r", &forged().replace("Kept: yes", "Nats-Rollup: all"), "").await;
    let message = subscriber.message().await;
    assert!(message.headers.contains("Myelin-Publish-Scope"), "{message:?}");
    assert_eq!(stamp_of(&message), stamp("A", "r", "password"));
    restricted
        .publish_with_headers("jobs.r", "NATS/1.0\r\nhides\r\nNats-Trace-Dest: trace\r\n\r\n", "")
        .await;
    restricted.expect_error("Permissions Violation for Publish to \"trace\"").await;
}

#[tokio::test]
async fn the_stamp_counts_against_max_payload() {
    let (server, mut publisher, mut subscriber) = start().await;
    publisher.publish("jobs.a", "").await;
    let room = 1024 - subscriber.message().await.headers.len();
    publisher.publish("jobs.a", &"x".repeat(room + 1)).await;
    publisher.expect_error("Permissions Violation for Publish to \"jobs.a\"").await;
    server.await_log("has 1025 bytes with its stamp; max_payload is 1024").await;
    for (subject, size) in [("jobs.a", room), ("other", 1024)] {
        publisher.publish(subject, &"x".repeat(size)).await;
        assert_eq!(subscriber.message().await.payload.len(), size);
    }
}

#[tokio::test]
async fn a_reload_applies_to_connected_clients_and_shows_in_monitoring() {
    let mut server = server(&config("")).await;
    let (mut publisher, mut subscriber) = (user(&server, "a").await, subscriber(&server, "a", ">").await);
    for (block, expected, shown) in [
        ("stamp: 'jobs.a'", stamp("A", "a", "password"), json!({"subjects": ["jobs.a"]})),
        (
            "stamp { subjects: [b], trusted_leafnodes: e }",
            Value::Null,
            json!({"subjects": ["b"], "trusted_leafnodes": ["e"]}),
        ),
        ("", forgery(), Value::Null),
    ] {
        server.reload(&config(block)).await.unwrap();
        assert_eq!(send(&mut publisher, "jobs.a", &mut subscriber).await, expected, "{block}");
        assert_eq!(server.get_json("/accountz?acc=A").await["account_detail"]["stamp"], shown);
    }
    let error = server.reload(&config("stamp: 'jobs..a'")).await.unwrap_err();
    assert!(error.contains("is not a valid subject; write one such as"), "{error}");
}
