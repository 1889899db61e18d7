//! Refusals, the fence, and reports of differences.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, is_status};

use super::{READY, Sides, assert_has, fill, info, sequences};

#[tokio::test]
async fn obstacles_are_reported_before_anything_changes() {
    let limited =
        "accounts { A { jetstream: {max_file: 100}, users: [{user: a, password: a}] } }\nno_auth_user: a";
    let mut sides = Sides::with(CONFIG, &format!("{CONFIG}{limited}")).await;
    for name in ["TAKEN", "OVERLAP", "LARGE"] {
        sides.old.stream(json!({"name": name})).await;
    }
    fill(&mut sides.old, "LARGE", 5).await;
    sides.new.stream(json!({"name": "TAKEN"})).await;
    sides.new.stream(json!({"name": "OTHER", "subjects": ["OVERLAP"]})).await;
    for mode in [&["--dry-run"][..], &[], &["--cutover"]] {
        let output = sides.migrate(mode).expect(1).await;
        assert_has(&output, "TAKEN: the target has another stream of this name");
        assert_has(&output, "OVERLAP: its subjects overlap those of stream \"OTHER\"");
        assert_has(&output, "needs a max_storage of 210, but has 100");
    }
    sides.old.ok("STREAM.PURGE.LARGE", json!({"keep": 1})).await;
    let arguments = ["--dry-run", "--exclude", "TAK*", "--exclude", "OVERLAP"];
    assert_has(&sides.migrate(&arguments).expect(0).await, "LARGE: copy (1 messages, 42 bytes, 0 consumers)");
    assert_eq!(sides.new.ok("STREAM.NAMES", Value::Null).await["streams"], json!(["OTHER", "TAKEN"]));
}

#[tokio::test]
async fn a_copy_that_differs_is_reported_and_never_activated() {
    let mut sides = Sides::start().await;
    sides.old.stream(json!({"name": "A"})).await;
    fill(&mut sides.old, "A", 3).await;
    assert_has(&sides.migrate(&["--verify"]).expect(1).await, "A: the stream is missing on the target");
    sides.copy().await;
    fill(&mut sides.old, "A", 1).await;
    let forged = json!({"seq": 4, "subject": "A", "time": "2020-01-01T00:00:00Z"});
    sides.new.ok("STREAM.IMPORT.A", json!({"append": {"after": 3, "messages": [forged]}})).await;
    sides.new.ok("STREAM.IMPORT.A", json!({"adjust": {"remove": [[2, 2]]}})).await;
    for mode in ["--verify", "--cutover"] {
        let output = sides.migrate(&[mode]).expect(1).await;
        assert_has(&output, "A: message 2 is missing on the target");
        assert_has(&output, "A: message 4 has another timestamp on the target");
    }
    assert!(is_status(&sides.new.request("A", "", "x").await), "the copy takes publishes");
    assert_eq!(sides.old.publish("A", "x").await, 5);
    sides.new.ok("STREAM.DELETE.A", Value::Null).await;
    sides.cut_over().await;
    assert_eq!(sequences(&mut sides.new, "A").await, [1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn the_source_is_fenced_until_a_rollback() {
    let mut sides = Sides::start().await;
    let config = json!({"name": "A", "subjects": ["a.>"], "republish": {"src": "a.>", "dest": "out.>"}});
    let before = sides.old.stream(config).await;
    fill(&mut sides.old, "a.1", 2).await;
    sides.old.stream(json!({"name": "M", "mirror": {"name": "A"}})).await;
    let mut following = sides.migrate(&[]);
    following.await_line(READY).await;
    sides.cut_over().await;
    assert_has(&following.expect(0).await, "Every copy is active");
    assert!(is_status(&sides.old.request("a.1", "", "late").await), "the source takes publishes");
    assert_eq!(sides.new.publish("a.1", "x").await, 3);
    assert_has(&sides.cut_over().await, "A: already active");

    sides.migrate(&["--rollback"]).expect(0).await;
    assert_eq!(info(&mut sides.old, "A").await["config"], before["config"]);
    assert_eq!(sides.old.publish("a.1", "back").await, 3);
    assert_has(
        &sides.migrate(&["--cutover"]).expect(1).await,
        "A: its copy is active, but the source is in use",
    );
    // The mirror's copy has followed the target, so it is as outdated as the origin's.
    sides.new.ok("STREAM.DELETE.A", Value::Null).await;
    assert_has(
        &sides.migrate(&["--cutover"]).expect(1).await,
        "M: its copy is active, but the source is in use",
    );
}

#[tokio::test]
async fn a_cutover_that_cannot_settle_is_undone() {
    let mut sides = Sides::start().await;
    sides.old.stream(json!({"name": "A"})).await;
    fill(&mut sides.old, "A", 1).await;
    // Its message is delivered again and again, as to a consumer that was not stopped. The server's own timer does
    // that, because a short pause of a client would let the source settle.
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "deliver_subject": "out",
        "ack_wait": 5_000_000});
    sides.old.consumer("A", config).await;
    let mut worker = testkit::Client::ready(&sides.servers[0]).await;
    worker.subscribe("out", "1").await;
    worker.take(2).await;
    let output = sides.migrate(&["--cutover", "--timeout", "0"]).expect(1).await;
    assert_has(&output, "A: it is still changing; stop its consumers");
    assert_eq!(sides.old.publish("A", "x").await, 2);
    assert!(is_status(&sides.new.request("A", "", "x").await), "the copy takes publishes");
}
