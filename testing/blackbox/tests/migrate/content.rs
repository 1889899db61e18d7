//! What arrives on the target, for each kind of stream and consumer.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};

use super::{READY, Sides, assert_has, await_messages, durable, fetched, fill, info, messages, sequences};

async fn assert_same(sides: &mut Sides, stream: &str) {
    assert_eq!(messages(&mut sides.old, stream).await, messages(&mut sides.new, stream).await, "{stream}");
    let (old, new) = (info(&mut sides.old, stream).await, info(&mut sides.new, stream).await);
    assert_eq!(old["created"], new["created"], "{stream}");
    for field in ["messages", "bytes", "last_seq"] {
        assert_eq!(old["state"][field], new["state"][field], "{field} of {stream}");
    }
}

async fn delete(js: &mut JetStream, stream: &str, sequence: u64) {
    js.ok(&format!("STREAM.MSG.DELETE.{stream}"), json!({"seq": sequence})).await;
}

#[tokio::test]
async fn sequences_times_and_gaps_are_kept() {
    let config = format!("{CONFIG}max_payload: 16384");
    let mut sides = Sides::with(&config, &config).await;
    let old = &mut sides.old;
    for name in ["GAPS", "PURGED", "UNUSED", "SEALED"] {
        old.stream(json!({"name": name})).await;
    }
    old.stream(json!({"name": "LATE", "first_seq": 1_000_000_000_000_u64, "storage": "memory"})).await;
    for (name, count) in [("GAPS", 300), ("PURGED", 7), ("SEALED", 2), ("LATE", 2)] {
        fill(old, name, count).await;
    }
    for sequence in [1, 2, 299, 300].into_iter().chain(10..280) {
        delete(old, "GAPS", sequence).await;
    }
    old.ok("STREAM.PURGE.PURGED", Value::Null).await;
    old.ok("STREAM.UPDATE.SEALED", json!({"name": "SEALED", "sealed": true})).await;
    // With its headers and encoding, this exceeds `max_payload`.
    old.stream(json!({"name": "OBJ_b", "subjects": ["$O.b.>"], "allow_rollup_hdrs": true})).await;
    old.publish("$O.b.C.1", &"x".repeat(16384)).await;
    // Here the server adds a header to it.
    old.stream(json!({"name": "SOURCED", "sources": [{"name": "OBJ_b", "filter_subject": "$O.b.C.>"}]}))
        .await;
    await_messages(old, "SOURCED", 1).await;
    old.publish_with("$O.b.M.a", &[("Z", "1"), ("Nats-Msg-Id", "é"), ("A", "2"), ("Z", "3")], "").await;

    sides.cut_over().await;
    for name in ["GAPS", "PURGED", "UNUSED", "SEALED", "LATE", "OBJ_b", "SOURCED"] {
        assert_same(&mut sides, name).await;
    }
    sides.migrate(&["--verify"]).expect(0).await;
    for (name, next) in [("GAPS", 301), ("PURGED", 8), ("UNUSED", 1), ("LATE", 1_000_000_000_002)] {
        assert_eq!(sides.new.publish(name, "next").await, next);
    }
    assert_eq!(sides.new.publish_with("SEALED", &[], "x").await["error"]["err_code"], 10109);
    assert_eq!(sides.new.publish_with("$O.b.M.a", &[("Nats-Msg-Id", "é")], "").await["duplicate"], true);
}

#[tokio::test]
async fn changes_on_the_source_are_followed() {
    let mut sides = Sides::start().await;
    let old = &mut sides.old;
    for name in ["GONE", "AGAIN"] {
        old.stream(json!({"name": name})).await;
        fill(old, name, 3).await;
    }
    old.stream(json!({"name": "LOG", "subjects": ["log.*"]})).await;
    let bucket = json!({"name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 1, "discard": "new",
        "deny_delete": true, "allow_rollup_hdrs": true, "allow_direct": true});
    old.stream(bucket).await;
    for subject in ["log.a", "log.b", "log.a", "log.b", "log.a", "log.a", "$KV.b.x", "$KV.b.y", "$KV.b.z"] {
        old.publish(subject, "first").await;
    }
    old.consumer("LOG", durable("OLD")).await;
    sides.copy().await;

    let old = &mut sides.old;
    old.ok("STREAM.PURGE.LOG", json!({"filter": "log.b"})).await;
    delete(old, "LOG", 6).await;
    old.ok("STREAM.UPDATE.LOG", json!({"name": "LOG", "subjects": ["log.*", "more"], "max_msgs": 2})).await;
    old.ok("CONSUMER.DELETE.LOG.OLD", Value::Null).await;
    old.consumer("LOG", durable("NEW")).await;
    old.publish("$KV.b.y", "second").await;
    old.publish_with("$KV.b.z", &[("KV-Operation", "PURGE"), ("Nats-Rollup", "sub")], "").await;
    for name in ["GONE", "AGAIN"] {
        old.ok(&format!("STREAM.DELETE.{name}"), Value::Null).await;
    }
    for name in ["AGAIN", "FRESH"] {
        old.stream(json!({"name": name})).await;
        fill(old, name, 5).await;
    }
    // The source may have lost these streams, so their copies stay unless the user says otherwise.
    let output = sides.migrate(&[]).expect(1).await;
    assert_has(&output, "AGAIN: it was recreated or has lost messages");
    assert_has(&output, "GONE: keep staged until --prune deletes it");
    let mut run = sides.migrate(&["--exclude", "AGAIN"]);
    run.await_line(READY).await;
    run.kill().await;
    for name in ["GONE", "AGAIN"] {
        assert_eq!(sequences(&mut sides.new, name).await, [1, 2, 3]);
    }
    let mut run = sides.migrate(&["--prune"]);
    run.await_line(READY).await;
    run.kill().await;
    sides.migrate(&["--verify"]).expect(0).await;

    sides.cut_over().await;
    let names = sides.new.ok("STREAM.NAMES", Value::Null).await;
    assert_eq!(names["streams"], json!(["AGAIN", "FRESH", "KV_b", "LOG"]));
    for name in ["AGAIN", "FRESH", "KV_b", "LOG"] {
        assert_same(&mut sides, name).await;
    }
    assert_eq!(sides.new.ok("CONSUMER.NAMES.LOG", Value::Null).await["consumers"], json!(["NEW"]));
    assert_eq!(sides.new.request("$JS.API.DIRECT.GET.KV_b.$KV.b.y", "", "").await.payload, "second");
    sides.new.publish("more", "x").await;
    assert_eq!(sequences(&mut sides.new, "LOG").await, [5, 7]);
}

#[tokio::test]
async fn removals_are_found_when_there_are_too_many_gaps_to_list() {
    let mut sides = Sides::start().await;
    // A filtered mirror has the gaps of its origin, which a purge can move far ahead.
    sides.old.stream(json!({"name": "FAR"})).await;
    sides.old.stream(json!({"name": "SPARSE", "mirror": {"name": "FAR"}, "storage": "file"})).await;
    fill(&mut sides.old, "FAR", 3).await;
    await_messages(&mut sides.old, "SPARSE", 3).await;
    sides.old.ok("STREAM.PURGE.FAR", json!({"seq": 1_100_000})).await;
    fill(&mut sides.old, "FAR", 3).await;
    await_messages(&mut sides.old, "SPARSE", 6).await;
    sides.copy().await;
    for sequence in [2, 1_100_001] {
        delete(&mut sides.old, "SPARSE", sequence).await;
    }
    sides.cut_over().await;
    assert_eq!(sequences(&mut sides.new, "SPARSE").await, [1, 3, 1_100_000, 1_100_002]);
}

#[tokio::test]
async fn acknowledged_work_stays_done_and_pending_work_is_delivered() {
    let mut sides = Sides::start().await;
    let kinds = ["limits", "interest", "workqueue"];
    for name in kinds {
        sides.old.stream(json!({"name": name, "retention": name})).await;
        sides.old.consumer(name, durable("C")).await;
        fill(&mut sides.old, name, 6).await;
    }
    let mut later = durable("LATER");
    later["deliver_policy"] = "new".into();
    sides.old.consumer("limits", later).await;
    sides.old.publish("limits", "seventh").await;
    // nats-server acknowledges a publish before its consumers learn of it.
    assert_eq!(sides.old.fetch_wait("limits", "LATER", 1).await[0].payload, "seventh");
    sides.copy().await;
    for name in kinds {
        assert_eq!(
            sequences(&mut sides.old, name).await[..6],
            [1, 2, 3, 4, 5, 6],
            "copying removed messages"
        );
        let batch = sides.old.fetch_wait(name, "C", 5).await;
        for at in [0, 1, 3] {
            sides.old.ack(&batch[at]).await;
        }
    }
    sides.cut_over().await;
    assert_eq!(fetched(&mut sides.new, "limits", "C").await, [3, 5, 6, 7]);
    assert_eq!(fetched(&mut sides.new, "limits", "LATER").await, [7]);
    for name in ["interest", "workqueue"] {
        assert_same(&mut sides, name).await;
        let batch = sides.new.fetch(name, "C", 10).await;
        assert_eq!(batch.len(), 3);
        sides.new.ack(&batch[0]).await;
        assert_eq!(sequences(&mut sides.new, name).await, [5, 6]);
    }
}

#[tokio::test]
async fn mirrors_and_sources_continue_where_they_were() {
    let mut sides = Sides::with(CONFIG, "jetstream { store_dir: \"%DIR%/js\", domain: new }").await;
    let old = &mut sides.old;
    old.stream(json!({"name": "A"})).await;
    old.stream(json!({"name": "I", "retention": "interest"})).await;
    old.stream(json!({"name": "M", "mirror": {"name": "A"}})).await;
    old.stream(json!({"name": "ALL", "sources": [{"name": "A"}, {"name": "I"}]})).await;
    old.until("STREAM.INFO.I", "the source's consumer", |info| info["state"]["consumer_count"] == 1).await;
    fill(old, "A", 3).await;
    await_messages(old, "ALL", 3).await;
    fill(old, "I", 2).await;
    await_messages(old, "ALL", 5).await;
    await_messages(old, "M", 3).await;
    // No stored header tells how far the source of A is.
    old.ok("STREAM.PURGE.ALL", json!({"filter": "A"})).await;

    sides.cut_over().await;
    let new = &mut sides.new;
    assert_eq!((new.publish("I", "next").await, new.publish("A", "next").await), (3, 4));
    await_messages(new, "M", 4).await;
    let is_current = |info: &Value| {
        let sources = info["sources"].as_array().unwrap();
        sources.iter().map(|source| source["seq"].as_u64().unwrap_or(0)).sum::<u64>() == 7
    };
    new.until("STREAM.INFO.ALL", "both sources are current", is_current).await;
    assert_eq!(sequences(new, "ALL").await, [4, 5, 6, 7]);
    assert_eq!(info(new, "I").await["state"]["consumer_count"], 1, "an unused consumer would keep messages");
    await_messages(new, "I", 0).await;
}

#[tokio::test]
async fn counters_ttls_and_schedules_keep_working() {
    let mut sides = Sides::start().await;
    let old = &mut sides.old;
    old.stream(json!({"name": "COUNT", "allow_msg_counter": true})).await;
    old.publish_with("COUNT", &[("Nats-Incr", "+40")], "").await;
    old.stream(json!({"name": "TTL", "allow_msg_ttl": true})).await;
    for ttl in ["never", "3s", "1h"] {
        old.publish_with("TTL", &[("Nats-TTL", ttl)], "x").await;
    }
    old.stream(json!({"name": "CRON", "subjects": ["cron.*"], "allow_msg_schedules": true})).await;
    let schedule = [("Nats-Schedule", "@every 4s"), ("Nats-Schedule-Target", "cron.out")];
    old.publish_with("cron.in", &schedule, "tick").await;

    sides.cut_over().await;
    let new = &mut sides.new;
    assert_eq!(new.publish_with("COUNT", &[("Nats-Incr", "+2")], "").await["val"], "42");
    await_messages(new, "TTL", 2).await;
    assert_eq!(sequences(new, "TTL").await, [1, 3]);
    let last = info(new, "CRON").await["state"]["last_seq"].as_u64();
    new.until("STREAM.INFO.CRON", "the schedule fires", |info| info["state"]["last_seq"].as_u64() > last)
        .await;
}

#[tokio::test]
async fn a_last_per_subject_consumer_still_skips_superseded_values() {
    let mut sides = Sides::start().await;
    sides.old.stream(json!({"name": "L", "subjects": ["l.*"]})).await;
    for (subject, count) in [("l.rare", 1), ("l.hot", 5)] {
        fill(&mut sides.old, subject, count).await;
    }
    for name in ["UNREAD", "BEGUN"] {
        let mut config = durable(name);
        (config["deliver_policy"], config["filter_subject"]) = ("last_per_subject".into(), "l.*".into());
        sides.old.consumer("L", config).await;
    }
    let first = sides.old.fetch_wait("L", "BEGUN", 1).await;
    sides.old.ack(&first[0]).await;
    fill(&mut sides.old, "l.hot", 2).await;
    sides.cut_over().await;
    assert_eq!(fetched(&mut sides.new, "L", "UNREAD").await, [1, 6, 7, 8]);
    assert_eq!(fetched(&mut sides.new, "L", "BEGUN").await, [6, 7, 8]);
}

#[tokio::test]
async fn sealed_streams_that_refuse_updates_are_copied() {
    let mut sides = Sides::with(CONFIG, CONFIG).await;
    let names = sides.old.sealed_streams().await;
    sides.cut_over().await;
    for name in names {
        assert_same(&mut sides, name).await;
        assert_eq!(sides.new.publish_with(name, &[], "x").await["error"]["err_code"], 10109);
    }
    sides.migrate(&["--verify"]).expect(0).await;
}
