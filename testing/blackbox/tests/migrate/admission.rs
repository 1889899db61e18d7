//! A dry run reports the streams and consumers that the target would refuse.

use serde_json::{Value, json};
use testkit::jetstream::CONFIG;

use super::{Sides, assert_has, durable, info};

async fn with_target_limits(limits: &str) -> Sides {
    let account =
        format!("accounts {{ A {{ jetstream: {{{limits}}}, users: [{{user: a, password: a}}] }} }}");
    Sides::with(CONFIG, &format!("{CONFIG}{account}\nno_auth_user: a")).await
}

#[tokio::test]
async fn the_consumers_of_the_targets_other_streams_are_not_read() {
    let mut sides = Sides::with(CONFIG, &format!("{CONFIG}http: \"127.0.0.1:-1\"")).await;
    sides.old.stream(json!({"name": "A"})).await;
    sides.new.stream(json!({"name": "OTHER"})).await;
    let mut bytes = Vec::new();
    for numbers in [0..10, 10..100] {
        for number in numbers {
            sides.new.consumer("OTHER", durable(&number.to_string())).await;
        }
        let sent = async || sides.servers[1].get_json("/varz").await["out_bytes"].as_u64().unwrap();
        let before = sent().await;
        sides.migrate(&["--dry-run"]).expect(0).await;
        bytes.push(sent().await - before);
    }
    assert!(bytes[1] < 2 * bytes[0], "{bytes:?}");
}

#[tokio::test]
async fn consumers_that_outlived_a_lowered_limit_are_an_obstacle() {
    let mut sides = Sides::start().await;
    sides.old.stream(json!({"name": "A"})).await;
    for name in ["a", "b", "c"] {
        sides.old.consumer("A", durable(name)).await;
    }
    sides.old.ok("STREAM.UPDATE.A", json!({"name": "A", "max_consumers": 2})).await;
    for mode in [&["--dry-run"][..], &[], &["--cutover"]] {
        assert_has(&sides.migrate(mode).expect(1).await, "A: it has 3 consumers, but its max_consumers is 2");
    }
    assert_eq!(sides.new.ok("STREAM.NAMES", Value::Null).await["total"], 0);
    sides.old.ok("STREAM.UPDATE.A", json!({"name": "A", "max_consumers": 3})).await;
    sides.migrate(&["--dry-run"]).expect(0).await;
    sides.cut_over().await;
    assert_eq!(info(&mut sides.new, "A").await["state"]["consumer_count"], 3);
}

#[tokio::test]
async fn more_consumers_than_a_server_allows_by_default_are_warned_of() {
    let unlimited = "jetstream { store_dir: \"%DIR%/js\", limits { default_max_consumers: -1 } }";
    let mut sides = Sides::with(unlimited, CONFIG).await;
    sides.old.stream(json!({"name": "A", "storage": "memory"})).await;
    for number in 0..1000 {
        sides.old.consumer("A", durable(&number.to_string())).await;
    }
    assert!(!sides.migrate(&["--dry-run"]).expect(0).await.contains("warning"));
    sides.old.consumer("A", durable("last")).await;
    assert_has(&sides.migrate(&["--dry-run"]).expect(0).await, "warning: A: it has 1001 consumers");
}

#[tokio::test]
async fn every_limit_of_the_targets_account_is_checked() {
    let mut sides = with_target_limits(
        "max_file: 1000, max_consumers: 1, max_ack_pending: 1000, max_bytes_required: true",
    )
    .await;
    for (name, max_bytes) in [("MANY", 1), ("PENDING", 1), ("UNBOUNDED", -1), ("X", 600), ("Y", 600)] {
        sides.old.stream(json!({"name": name, "max_bytes": max_bytes})).await;
    }
    for (stream, name) in [("MANY", "a"), ("MANY", "b"), ("X", "a")] {
        sides.old.consumer(stream, durable(name)).await;
    }
    let config = json!({"durable_name": "p", "ack_policy": "explicit", "max_ack_pending": 1001});
    sides.old.consumer("PENDING", config).await;
    let output = sides.migrate(&["--dry-run"]).expect(1).await;
    assert_has(&output, "MANY: it has 2 consumers, but max_consumers of the target's account is 1");
    assert_has(&output, "PENDING: the target would refuse consumer \"p\": consumer max ack pending exceeds");
    assert_has(
        &output,
        "UNBOUNDED: the target would refuse it: account requires a stream config to have max",
    );
    assert_has(&output, "Y: the target would refuse it: insufficient storage");
    let excluded = ["MANY", "PENDING", "UNBOUNDED", "Y"].map(|name| ["--exclude", name]).concat();
    sides.migrate(&[&["--cutover"], &excluded[..]].concat()).expect(0).await;
}

#[tokio::test]
async fn options_in_the_metadata_take_effect_on_the_target() {
    let mut sides = Sides::start().await;
    sides.old.stream(json!({"name": "A", "metadata": {"myelin.dev/direct_gets": "replicas"}})).await;
    let mut config = durable("c");
    config["metadata"] = json!({"myelin.dev/dead-letter-subject": "dead"});
    sides.old.consumer("A", config).await;
    sides.cut_over().await;
    let consumer = sides.new.ok("CONSUMER.INFO.A.c", Value::Null).await;
    assert_eq!(consumer["config"]["dead_letter_subject"], "dead");
    assert_eq!(info(&mut sides.new, "A").await["config"]["metadata"]["myelin.dev/direct-gets"], "replicas");
}
