//! Continuous backup, and restores from the bucket.

mod clones;
mod losses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use store::disk::Disk as _;
use store::stream::Message as Stored;

use super::testbed::{KIB, Testbed};
use super::watchers;
use crate::cluster::{Backups, BucketConditions, ObjectStore};
use crate::message::{ACCOUNT, Message, SYSTEM_ACCOUNT};
use crate::random::Random;
use crate::time::{MILLISECOND, SECOND, api_time};

const INTERVAL: u64 = 10 * SECOND;
const RETENTION: u64 = 60 * SECOND;

fn backups() -> Backups {
    Backups {
        store: Arc::new(Mutex::new(ObjectStore::new(Random::new(1), None))),
        states: None,
        interval: Duration::from_nanos(INTERVAL),
        retention: Duration::from_nanos(RETENTION),
        segment_bytes: 4 * KIB as u64,
        is_encrypted: false,
    }
}

fn objects(backups: &Backups) -> BTreeMap<String, bytes::Bytes> {
    backups.store.lock().contents.objects.lock().clone()
}

fn has_text(backups: &Backups, text: &str) -> bool {
    objects(backups).values().any(|body| body.windows(text.len()).any(|bytes| bytes == text.as_bytes()))
}

fn set_conditions(backups: &Backups, delay: u64, failures: u64) {
    backups.store.lock().conditions = BucketConditions { delay, failures, repetitions: 0 };
}

/// Returns the latency.
fn publish(bed: &mut Testbed, stream: &str, body: &str) -> u64 {
    let ticket = bed.send(0, ACCOUNT, Message::new(format!("{stream}.data"), body));
    bed.wait(ticket);
    bed.acked(ticket).expect("an acknowledgement")
}

fn messages(bed: &mut Testbed, stream: &str) -> Vec<Stored> {
    let leader = bed.replicas(stream).into_values().find(|image| image.is_leading).expect("a leader");
    leader.contents.unwrap().messages.into_values().collect()
}

fn info(bed: &mut Testbed) -> Value {
    bed.api(0, SYSTEM_ACCOUNT, "BACKUP.INFO", "")
}

/// Repeats a request while its job runs.
fn finish(bed: &mut Testbed, verb: &str, body: &Value) -> Value {
    let mut answer = Value::Null;
    let has_ended = bed.run_until(300 * SECOND, |bed| {
        answer = bed.api(0, SYSTEM_ACCOUNT, &format!("BACKUP.{verb}"), body);
        answer["state"] != "running" || answer["error"].is_object()
    });
    assert!(has_ended, "{answer}");
    answer
}

fn restore_of(id: &str, stream: &str) -> Value {
    json!({"id": id, "streams": [{"account": ACCOUNT, "name": stream}]})
}

#[test]
fn idle_streams_cause_no_requests() {
    let backups = backups();
    let mut bed = Testbed::with_backups(3, 1, &backups);
    for name in (0..40).map(|number| format!("S{number}")) {
        bed.create_stream(&name, 3, json!({}));
        publish(&mut bed, &name, "once");
    }
    bed.run_for(2 * RETENTION);
    let requests = backups.store.lock().requests();
    bed.run_for(3 * RETENTION);
    assert_eq!(backups.store.lock().requests(), requests);
    let info = info(&mut bed);
    assert_eq!((&info["streams"], &info["streams_behind"]), (&json!(40), &json!(0)));
    let until: api::Time = serde_json::from_value(info["recoverable_until"].clone()).unwrap();
    assert!(until > api_time(bed.now() - INTERVAL - SECOND), "{info}");
}

#[test]
fn the_recoverable_window_does_not_wait_for_the_second_interval() {
    let backups =
        Backups { interval: Duration::from_secs(3600), retention: Duration::from_secs(7200), ..backups() };
    set_conditions(&backups, MILLISECOND, 100);
    let mut bed = Testbed::with_backups(3, 1, &backups);
    for name in ["A", "B", "C"] {
        bed.create_stream(name, 1, json!({}));
    }
    bed.run_for(6 * SECOND);
    assert!(info(&mut bed)["recoverable_until"].is_null());
    set_conditions(&backups, MILLISECOND, 0);
    assert!(bed.run_until(40 * SECOND, |bed| info(bed)["recoverable_from"].is_string()));
}

#[test]
fn publishes_do_not_notice_an_outage_and_the_backup_catches_up() {
    let backups = backups();
    let mut bed = Testbed::with_backups(3, 1, &backups);
    bed.create_stream("S", 3, json!({}));
    let slowest = |bed: &mut Testbed, count| {
        let latencies = (0..count).map(|_| (publish(bed, "S", &"x".repeat(KIB)), bed.run_for(3 * SECOND)).0);
        latencies.max().unwrap()
    };
    let before = slowest(&mut bed, 20);
    set_conditions(&backups, 20 * SECOND, 100);
    let requests = backups.store.lock().requests();
    assert!(slowest(&mut bed, 100) < 2 * before);
    // At most four segments are sent at a time, and never more often than the interval.
    assert!(backups.store.lock().requests() - requests <= 5 * 300 * SECOND / INTERVAL);
    let down = info(&mut bed);
    assert_eq!(down["streams_behind"], 1);
    assert!(down["errors"].to_string().contains("stream APP/S: cannot list sim://bucket/"), "{down}");

    set_conditions(&backups, MILLISECOND, 0);
    bed.run_for(60 * SECOND);
    assert_eq!((&info(&mut bed)["streams_behind"], &info(&mut bed)["errors"]), (&json!(0), &Value::Null));
    let expected = messages(&mut bed, "S");
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    assert_eq!(finish(&mut bed, "RESTORE", &restore_of("r", "S"))["state"], "completed");
    assert_eq!(messages(&mut bed, "S"), expected);
}

#[test]
fn a_restore_lists_initial_values_again_if_they_fit_into_memory() {
    let mut bed = Testbed::with_backups(1, 1, &backups());
    watchers::fill_bucket(&mut bed, 1, 5);
    (0..40).for_each(|number| _ = watchers::watch(&mut bed, &format!("w{number}")));
    bed.run_for(2 * INTERVAL);
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    for (id, budget, fits) in [("small", 1 << 20, false), ("large", 4 << 20, true)] {
        let mut settings = engine::Settings::clone(&bed.engine(0).settings());
        settings.limits.memory_budget = budget;
        bed.engine(0).reload(settings);
        let answer = finish(&mut bed, "RESTORE", &restore_of(id, "S"));
        let is_refused = answer.to_string().contains("its initial values do not fit into memory");
        assert_eq!((answer["state"] == "completed", is_refused), (fits, !fits), "{answer}");
    }
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.S.w39", "")["num_pending"], watchers::KEYS);
}

#[test]
fn an_erased_message_leaves_the_bucket_although_the_stream_is_idle() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.create_stream("S", 1, json!({}));
    for body in ["first", "qwertyuiop", "last"] {
        publish(&mut bed, "S", body);
    }
    bed.run_for(2 * INTERVAL);
    assert!(has_text(&backups, "qwertyuiop"));
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": 2}))["success"], true);
    bed.run_for(2 * RETENTION + 3 * INTERVAL);
    assert!(!has_text(&backups, "qwertyuiop") && has_text(&backups, "first"));
}

#[test]
fn a_deleted_stream_expires_unless_a_backup_holds_it_and_foreign_objects_stay() {
    let backups = backups();
    let mut bed = Testbed::with_backups(3, 1, &backups);
    bed.create_stream("HELD", 3, json!({}));
    publish(&mut bed, "HELD", "qwertyuiop");
    let created = finish(&mut bed, "CREATE", &json!({"name": "b", "keep_for": 4 * RETENTION}));
    bed.create_stream("GONE", 3, json!({}));
    publish(&mut bed, "GONE", "asdfghjkl");
    bed.run_for(2 * INTERVAL);
    let id = created["cluster_id"].as_str().unwrap();
    let mut foreign: BTreeMap<_, _> = objects(&backups)
        .into_iter()
        .map(|(key, body)| (key.replace(id, "00000000000000aa"), body.slice(..9)))
        .collect();
    foreign.extend(objects(&backups).keys().map(|key| (format!("{key}.bak"), "copy".into())));
    backups.store.lock().contents.objects.lock().extend(foreign.clone());

    for name in ["HELD", "GONE"] {
        bed.api(0, ACCOUNT, &format!("STREAM.DELETE.{name}"), "");
    }
    bed.run_for(RETENTION - INTERVAL);
    assert!(has_text(&backups, "asdfghjkl"));
    bed.run_for(RETENTION);
    assert_eq!([has_text(&backups, "qwertyuiop"), has_text(&backups, "asdfghjkl")], [true, false]);
    bed.run_for(3 * RETENTION);
    let mut left = objects(&backups);
    assert!(foreign.iter().all(|(key, body)| left.remove(key).as_ref() == Some(body)));
    left.retain(|key, _| !key.contains("/claims/"));
    let kinds = Vec::from_iter(left.keys().filter_map(|key| key.split('/').nth(1)));
    assert_eq!(kinds, ["lists"], "{:?}", left.keys());
}

#[test]
fn a_new_cluster_is_restored_to_a_time() {
    let backups = backups();
    let mut old = Testbed::with_backups(3, 1, &backups);
    for name in ["A", "B", "DELETED"] {
        old.create_stream(name, 3, json!({}));
        publish(&mut old, name, name);
    }
    old.create_stream("MEMORY", 1, json!({"storage": "memory"}));
    old.api(0, ACCOUNT, "STREAM.DELETE.DELETED", "");
    old.run_for(2 * INTERVAL);
    let (time, expected) = (api_time(old.now()), ["A", "B"].map(|name| messages(&mut old, name)));
    old.api(0, ACCOUNT, "STREAM.PURGE.A", "");
    old.create_stream("LATER", 3, json!({}));
    old.run_for(2 * INTERVAL);
    let before = objects(&backups);

    let mut new = Testbed::with_backups(3, 2, &backups);
    let answer = finish(&mut new, "RESTORE", &json!({"id": "r", "bootstrap": true, "time": time}));
    assert_eq!((&answer["state"], &answer["streams_done"]), (&json!("completed"), &json!(2)), "{answer}");
    assert_eq!(new.api(0, ACCOUNT, "STREAM.NAMES", "")["streams"], json!(["A", "B"]));
    assert_eq!(["A", "B"].map(|name| messages(&mut new, name)), expected);
    assert_eq!(new.replicas("A").len(), 3);
    // The request may be repeated, and the old cluster's objects never expire.
    let again = json!({"id": "r", "source_cluster_id": answer["source_cluster_id"], "time": time});
    assert_eq!(finish(&mut new, "RESTORE", &again)["state"], "completed");
    new.run_for(4 * RETENTION);
    let after = objects(&backups);
    assert!(before.iter().all(|(key, body)| after.get(key) == Some(body)));
}

#[test]
fn a_bootstrap_reports_the_time_of_its_data_and_a_newer_backup() {
    let backups = backups();
    let started_late = |seed: u64| {
        let mut bed = Testbed::with_backups(1, seed, &backups);
        bed.run_for(4 * seed * INTERVAL);
        bed
    };
    let [older, newer] = [1, 2].map(|seed| {
        let mut bed = started_late(seed);
        bed.create_stream("S", 1, json!({}));
        finish(&mut bed, "CREATE", &json!({"name": "b"}))["cluster_id"].take()
    });
    let [current, stale] = [(3, &newer), (4, &older)].map(|(seed, source)| {
        let request = json!({"id": "r", "bootstrap": true, "source_cluster_id": source});
        finish(&mut started_late(seed), "RESTORE", &request)
    });
    assert_eq!(current["newer_cluster_id"], Value::Null, "{current}");
    assert!(stale["newer_cluster_id"].is_string() && stale["newer_cluster_id"] != older, "{stale}");
    let time = |answer: &Value, field: &str| answer[field].as_str().unwrap().to_owned();
    assert!(time(&stale, "data_time") < time(&current, "data_time"), "{stale} {current}");
    assert!(time(&stale, "data_time") < time(&stale, "newer_time"), "{stale}");
}

#[test]
fn a_restore_waits_for_an_existing_stream_and_can_copy_it_meanwhile() {
    let backups = backups();
    let mut bed = Testbed::with_backups(3, 1, &backups);
    bed.create_stream("S", 3, json!({"retention": "workqueue", "max_age": 3600 * SECOND}));
    publish(&mut bed, "S", "job");
    let expected = messages(&mut bed, "S");
    assert_eq!(finish(&mut bed, "CREATE", &json!({"name": "b"}))["streams_done"], 1);
    bed.api(0, ACCOUNT, "STREAM.PURGE.S", "");
    let streams = json!([{"account": ACCOUNT, "name": "S"}, {"account": ACCOUNT, "name": "S", "as": "COPY"}]);
    let request = json!({"id": "r", "backup": "b", "streams": streams});
    let answer = finish(&mut bed, "RESTORE", &request);
    assert_eq!((&answer["state"], &answer["existing"]), (&json!("waiting"), &json!(["APP/S"])), "{answer}");
    assert_eq!((messages(&mut bed, "S"), &messages(&mut bed, "COPY")), (Vec::new(), &expected));

    // Without a further request, the deletion starts nothing.
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    bed.run_for(INTERVAL);
    assert!(bed.replicas("S").is_empty());
    assert_eq!(finish(&mut bed, "RESTORE", &request)["streams_done"], 2);
    assert_eq!(messages(&mut bed, "S"), expected);
}

#[test]
fn a_new_leader_continues_a_long_upload() {
    let backups = backups();
    let mut bed = Testbed::with_backups(3, 1, &backups);
    bed.create_stream("S", 3, json!({}));
    set_conditions(&backups, MILLISECOND, 100);
    (0..200).for_each(|_| _ = publish(&mut bed, "S", &"x".repeat(4 * KIB)));
    set_conditions(&backups, 200 * MILLISECOND, 0);
    let segments = |backups: &Backups| {
        backups.store.lock().everything.objects.lock().keys().filter(|key| key.contains("/segment.")).count()
    };
    assert!(bed.run_until(60 * SECOND, |_| segments(&backups) >= 120));
    let leader = bed.leader("S").unwrap();
    bed.move_leader("S", (leader + 1) % 3);
    assert_eq!(finish(&mut bed, "CREATE", &json!({"name": "b"}))["state"], "completed");
    assert!((200..250).contains(&segments(&backups)), "{} segments", segments(&backups));
}

#[test]
fn sequences_that_are_used_again_after_a_rollback_are_uploaded_again() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.create_stream("S", 1, json!({}));
    publish(&mut bed, "S", "kept");
    bed.stop(0);
    let copy = bed.cluster.servers[0].disk.fork(1);
    bed.start(0);
    for body in ["lost 2", "lost 3"] {
        publish(&mut bed, "S", body);
    }
    bed.run_for(2 * INTERVAL);

    bed.kill(0);
    bed.cluster.servers[0].disk = copy;
    clones::delete_claims(&backups);
    set_conditions(&backups, MILLISECOND, 100);
    bed.start(0);
    for body in ["new 2", "new 3", "new 4"] {
        publish(&mut bed, "S", body);
    }
    bed.api(0, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": 3}));
    set_conditions(&backups, MILLISECOND, 0);
    bed.run_for(2 * INTERVAL);
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    assert_eq!(finish(&mut bed, "RESTORE", &restore_of("r", "S"))["state"], "completed");
    assert_eq!(
        Vec::from_iter(messages(&mut bed, "S").into_iter().map(|own| own.payload)),
        ["kept", "new 2", "new 4"]
    );
}

#[test]
fn a_bad_object_fails_only_its_stream_and_leaves_nothing() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    for name in ["BAD", "GOOD"] {
        bed.create_stream(name, 1, json!({}));
        (0..100).for_each(|_| _ = publish(&mut bed, name, &"x".repeat(4 * KIB)));
    }
    finish(&mut bed, "CREATE", &json!({"name": "b"}));
    for name in ["BAD", "GOOD"] {
        bed.api(0, ACCOUNT, &format!("STREAM.DELETE.{name}"), "");
    }
    let (key, body) = objects(&backups)
        .into_iter()
        .find(|(key, _)| key.contains(".BAD.") && key.ends_with(".90.90"))
        .unwrap();
    let contents = Arc::clone(&backups.store.lock().contents);
    let request = json!({"id": "r", "backup": "b"});
    for (replacement, expected) in [(Some(body.slice(..body.len() - 1)), "is damaged"), (None, "is missing")]
    {
        contents.objects.lock().remove(&key);
        contents.objects.lock().extend(replacement.map(|body| (key.clone(), body)));
        let answer = finish(&mut bed, "RESTORE", &request);
        assert_eq!((&answer["state"], &answer["streams_done"]), (&json!("failed"), &json!(1)));
        assert!(
            answer["message"].as_str().unwrap().contains(&format!("sim://bucket/{key} {expected}")),
            "{answer}"
        );
        let (account, good) = (bed.api(0, ACCOUNT, "INFO", ""), bed.api(0, ACCOUNT, "STREAM.INFO.GOOD", ""));
        assert_eq!((&account["streams"], &account["storage"]), (&json!(1), &good["state"]["bytes"]));
    }
    contents.objects.lock().insert(key, body);
    assert_eq!(finish(&mut bed, "RESTORE", &request)["state"], "completed");
    assert_eq!(messages(&mut bed, "BAD").len(), 100);
}

#[test]
fn bad_requests_name_the_value() {
    let mut bed = Testbed::with_backups(1, 1, &backups());
    bed.create_stream("S", 1, json!({}));
    bed.run_for(INTERVAL);
    for (verb, body, expected) in [
        ("CREATE", json!({"name": "../x"}), r#"backup name "../x" must be 1 to 253 letters"#),
        (
            "RESTORE",
            json!({"id": "r", "source_cluster_id": "../x"}),
            r#"cluster id "../x" is not 16 hex digits"#,
        ),
        ("RESTORE", json!({"id": "r", "backup": "b"}), r#"has no backup "b""#),
        ("RESTORE", json!({"id": "r", "bootstrap": true}), "has no backup of another cluster"),
        (
            "RESTORE",
            json!({"id": "r", "time": "2020-01-01T00:00:00Z"}),
            "no backup at 2020-01-01T00:00:00Z; it begins at",
        ),
        ("RESTORE", restore_of("r", "T"), r#"has no stream "T" of account "APP""#),
    ] {
        let answer = finish(&mut bed, verb, &body);
        let text = answer["error"]["description"].as_str().or_else(|| answer["message"].as_str());
        assert!(text.is_some_and(|text| text.contains(expected)), "{body}: {answer}");
    }
    assert!(bed.api(0, ACCOUNT, "BACKUP.INFO", "")["cluster_id"].is_null());
    let error = info(&mut Testbed::new(3))["error"]["description"].clone();
    assert!(error.as_str().unwrap().starts_with("backups are not configured on server"), "{error}");
}

#[test]
fn points_from_a_clock_that_was_ahead_are_found() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.world().step_clock(0, 3600 * SECOND.cast_signed());
    for body in ["deleted", "current"] {
        bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
        bed.create_stream("S", 1, json!({}));
        publish(&mut bed, "S", body);
        bed.run_for(2 * INTERVAL);
    }
    bed.stop(0);
    bed.world().step_clock(0, -3600 * SECOND.cast_signed());
    let mut new = Testbed::with_backups(1, 2, &backups);
    assert_eq!(finish(&mut new, "RESTORE", &json!({"id": "r", "bootstrap": true}))["state"], "completed");
    assert_eq!(messages(&mut new, "S")[0].payload, "current");

    bed.start(0);
    finish(&mut bed, "CREATE", &json!({"name": "b"}));
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    assert_eq!(finish(&mut bed, "RESTORE", &json!({"id": "r", "backup": "b"}))["streams_done"], 1);
    assert_eq!(messages(&mut bed, "S")[0].payload, "current");
}

/// The only replica of `S` has lost three saved messages with its disk, and has stored a new one.
fn emptied(backups: &Backups) -> (Testbed, store::disk::fault::FaultDisk) {
    let mut bed = Testbed::with_backups(3, 1, backups);
    bed.create_stream("S", 1, json!({"placement": {"tags": [crate::cluster::server_name(2)]}}));
    for _ in 0..3 {
        publish(&mut bed, "S", "qwertyuiop");
    }
    bed.run_for(2 * INTERVAL);
    let disk = bed.wipe(2);
    bed.start(2);
    bed.rescue_stream("S");
    bed.run_for(2 * INTERVAL);
    publish(&mut bed, "S", "new");
    bed.run_for(2 * INTERVAL);
    (bed, disk)
}

/// Restores a copy of `S`. Returns the number of its messages, and the answer's message.
fn restore_copy(bed: &mut Testbed, name: &str, time: Option<&str>) -> (usize, String) {
    let request =
        json!({"id": name, "time": time, "streams": [{"account": ACCOUNT, "name": "S", "as": name}]});
    let answer = finish(bed, "RESTORE", &request);
    assert_eq!(answer["state"], "completed", "{answer}");
    (messages(bed, name).len(), answer["message"].as_str().unwrap_or_default().to_owned())
}

/// The times in a message, in their order.
fn times(message: &str) -> Vec<&str> {
    let words = message.split([' ', '(', ')', ',', ';']);
    words.filter(|word| word.parse::<api::Time>().is_ok()).collect()
}

/// Requires that a restore of `S` asks. Returns the number of messages in each point that it names, newest first.
fn offered(bed: &mut Testbed) -> Vec<usize> {
    let answer = finish(bed, "RESTORE", &restore_of("default", "S"));
    let message = answer["message"].as_str().unwrap_or_default();
    assert!(answer["state"] == "failed" && message.contains("you have to choose"), "{answer}");
    assert_eq!(answer["time"], Value::Null, "a caller would repeat it");
    let count = |time| {
        let name = format!("AT{}", bed.now());
        let count = restore_copy(bed, &name, Some(time)).0;
        bed.api(0, ACCOUNT, &format!("STREAM.DELETE.{name}"), "");
        count
    };
    times(message).into_iter().map(count).collect()
}

/// A stopped server, and the block of `S` with three saved messages, which has been renamed.
fn without_block(backups: &Backups) -> (Testbed, std::path::PathBuf) {
    let mut bed = Testbed::with_backups(1, 1, backups);
    bed.create_stream("S", 1, json!({}));
    for _ in 0..3 {
        publish(&mut bed, "S", "old");
    }
    bed.run_for(2 * INTERVAL);
    bed.stop(0);
    let disk = &bed.cluster.servers[0].disk;
    let block = disk.files().into_iter().find(|file| file.ends_with("1.blk")).unwrap();
    disk.rename(&block, &block.with_extension("away")).unwrap();
    (bed, block)
}

#[test]
fn a_restart_forgets_no_loss_while_the_bucket_is_down_or_the_newest_point_unreadable() {
    for is_down in [true, false] {
        let backups = backups();
        let (mut bed, _) = without_block(&backups);
        set_conditions(&backups, MILLISECOND, if is_down { 100 } else { 0 });
        bed.start(0);
        publish(&mut bed, "S", "new");
        bed.run_for(2 * INTERVAL);
        bed.stop(0);
        set_conditions(&backups, MILLISECOND, 0);
        let contents = Arc::clone(&backups.store.lock().contents);
        let newest = objects(&backups).into_keys().rfind(|key| key.contains("/point."));
        contents.archived.lock().extend(newest.filter(|_| !is_down));
        bed.start(0);
        bed.run_for(2 * INTERVAL);
        contents.archived.lock().clear();
        bed.run_for(3 * RETENTION);
        assert_eq!(offered(&mut bed), [1, 3], "{is_down}");
    }
}

#[test]
fn the_point_before_the_loss_of_a_block_competes_until_it_is_put_back() {
    let (mut bed, block) = without_block(&backups());
    bed.start(0);
    publish(&mut bed, "S", "new");
    bed.run_for(3 * RETENTION);
    assert_eq!(offered(&mut bed), [1, 3]);
    bed.stop(0);
    bed.cluster.servers[0].disk.rename(&block.with_extension("away"), &block).unwrap();
    bed.start(0);
    bed.run_for(2 * INTERVAL);
    assert_eq!(restore_copy(&mut bed, "WHOLE", None), (4, String::new()));
}

#[test]
fn an_emptied_mirror_has_lost_what_its_origin_no_longer_has() {
    for kept_by_origin in [1, 9] {
        let mut bed = Testbed::with_backups(3, 1, &backups());
        let placement = json!({"tags": [crate::cluster::server_name(2)]});
        bed.create_stream("O", 3, json!({"max_msgs": kept_by_origin}));
        bed.create_stream("S", 1, json!({"placement": placement, "subjects": [], "mirror": {"name": "O"}}));
        for _ in 0..3 {
            publish(&mut bed, "O", "old");
            bed.run_for(2 * INTERVAL);
        }
        bed.wipe(2);
        bed.run_for(INTERVAL);
        publish(&mut bed, "O", "new");
        bed.start(2);
        bed.rescue_stream("S");
        bed.run_for(4 * INTERVAL);
        bed.api(0, ACCOUNT, "STREAM.DELETE.O", "");
        match kept_by_origin {
            1 => assert_eq!(offered(&mut bed), [1, 3]),
            _ => assert_eq!(restore_copy(&mut bed, "COPY", None), (4, String::new())),
        }
    }
}

#[test]
fn the_newest_point_is_the_default_again_when_the_lost_disk_returns() {
    let (mut bed, disk) = emptied(&backups());
    bed.kill(2);
    bed.cluster.servers[2].disk = disk;
    bed.start(2);
    bed.rescue_stream("S");
    bed.run_for(3 * INTERVAL);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": 1}))["success"], true);
    bed.run_for(2 * INTERVAL);
    // The message that was stored meanwhile is now the lost one.
    let (count, message) = restore_copy(&mut bed, "COPY", None);
    assert_eq!((count, restore_copy(&mut bed, "MEANWHILE", times(&message).pop()).0), (2, 1), "{message}");
    assert_eq!(times(&message).len(), 2, "{message}");
}

#[test]
fn a_restored_schedule_keeps_its_time_although_its_last_message_is_gone() {
    let mut bed = Testbed::with_backups(1, 1, &backups());
    bed.create_stream("S", 1, json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true}));
    let mut schedule = Message::new("S.plan", "job");
    schedule.add_header("Nats-Schedule", "@every 60s");
    schedule.add_header("Nats-Schedule-Target", "S.job");
    bed.send(0, ACCOUNT, schedule);
    bed.run_for(65 * SECOND);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": 2}))["success"], true);
    bed.run_for(2 * INTERVAL);
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    finish(&mut bed, "RESTORE", &restore_of("r", "S"));
    let counts = [20, 20].map(|seconds| (bed.run_for(seconds * SECOND), messages(&mut bed, "S").len()).1);
    assert_eq!(counts, [1, 2]);
}

#[test]
fn a_stream_that_a_rescued_catalogue_lacks_stays_in_the_backup() {
    let mut bed = Testbed::with_backups(3, 1, &backups());
    bed.create_stream("OLD", 3, json!({}));
    bed.stop(2);
    bed.run_for(INTERVAL);
    bed.create_stream("S", 2, json!({}));
    publish(&mut bed, "S", "only in the bucket");
    bed.run_for(2 * INTERVAL);
    (0..2).for_each(|server| drop(bed.wipe(server)));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(INTERVAL);
    bed.api(2, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
    bed.run_for(3 * RETENTION);
    bed.api(0, ACCOUNT, "STREAM.DELETE.OLD", "");
    bed.run_for(INTERVAL);
    let answer = finish(&mut bed, "RESTORE", &json!({"id": "all"}));
    assert_eq!(messages(&mut bed, "S").len(), 1, "{answer}");
}

#[test]
fn archived_and_denied_objects_are_replaced_for_a_named_backup_after_a_restart_and_while_idle() {
    type Trigger = fn(&mut Testbed);
    let named_backup: Trigger =
        |bed| assert_eq!(finish(bed, "CREATE", &json!({"name": "b"}))["state"], "completed");
    let restart: Trigger = |bed| {
        bed.kill(0);
        bed.start(0);
        bed.run_for(2 * INTERVAL);
    };
    for trigger in [named_backup, restart, |bed| bed.run_for(9 * RETENTION)] {
        let kinds = ["/segment.", "/point.", "/lists/"].into_iter();
        for (kind, is_denied) in kinds.flat_map(|kind| [(kind, false), (kind, true)]) {
            let backups = backups();
            let mut bed = Testbed::with_backups(1, 1, &backups);
            bed.create_stream("S", 1, json!({}));
            publish(&mut bed, "S", "old");
            bed.run_for(2 * INTERVAL);
            let keys = objects(&backups).into_keys().filter(|key| key.contains(kind));
            let contents = Arc::clone(&backups.store.lock().contents);
            (if is_denied { &contents.denied } else { &contents.archived }).lock().extend(keys);
            trigger(&mut bed);

            let request = json!({"id": "r", "time": api_time(bed.now())});
            bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
            let answer = finish(&mut bed, "RESTORE", &request);
            assert_eq!(answer["state"], "completed", "{kind} {is_denied}: {answer}");
            assert_eq!(messages(&mut bed, "S").len(), 1);
        }
    }
}

#[test]
fn a_retention_that_keeps_failing_backs_off_and_stays_reported() {
    let backups = Backups { retention: Duration::from_nanos(80 * INTERVAL), ..backups() };
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.create_stream("S", 1, json!({}));
    for body in ["first", "second"] {
        publish(&mut bed, "S", body);
        bed.run_for(2 * INTERVAL);
    }
    let points = objects(&backups).into_keys().filter(|key| key.contains("/point."));
    backups.store.lock().contents.archived.lock().extend(points);
    bed.run_for(110 * INTERVAL);
    let before = backups.store.lock().requests();
    for _ in 0..20 {
        bed.run_for(INTERVAL);
        assert!(info(&mut bed)["errors"].to_string().contains("is in an archive tier"));
    }
    let requests = backups.store.lock().requests() - before;
    // Two attempts, each of which lists the claims first, and two listings of those for the info.
    assert!(requests <= 6 + 2 + 2, "{requests}");
    backups.store.lock().contents.archived.lock().clear();
    assert!(bed.run_until(12 * INTERVAL, |bed| info(bed)["errors"].is_null()));
}

#[test]
fn an_emptied_stream_waits_while_its_newest_point_is_unreadable() {
    for is_repaired in [true, false] {
        let backups = backups();
        let (mut bed, _) = emptied(&backups);
        let contents = Arc::clone(&backups.store.lock().contents);
        contents.archived.lock().extend(objects(&backups).into_keys().filter(|key| key.contains("/point.")));
        bed.kill(2);
        bed.start(2);
        bed.run_for(3 * RETENTION);
        assert!(info(&mut bed)["errors"].to_string().contains("may hold lost messages"));

        contents.archived.lock().clear();
        contents.objects.lock().retain(|key, _| is_repaired || !key.contains("/streams/"));
        bed.run_for(3 * RETENTION);
        assert!(info(&mut bed)["errors"].is_null());
        match is_repaired {
            true => assert_eq!(offered(&mut bed), [1, 3]),
            false => assert_eq!(restore_copy(&mut bed, "COPY", None), (1, String::new())),
        }
    }
}

#[test]
fn the_point_before_a_loss_outlives_a_damaged_successor() {
    for idle_time in [INTERVAL, 2 * RETENTION] {
        let backups = backups();
        let (mut bed, _) = emptied(&backups);
        let newest = objects(&backups).into_keys().rfind(|key| key.contains("/point.")).unwrap();
        backups.store.lock().contents.objects.lock().insert(newest, "damaged".into());
        bed.run_for(idle_time);
        publish(&mut bed, "S", "newer");
        bed.run_for(3 * RETENTION);
        assert_eq!(offered(&mut bed), [2, 3]);
    }
}

/// Overwrites every other key of a new bucket, so that its live sequences are scattered.
fn fill_bucket(bed: &mut Testbed, keys: usize) {
    bed.create_stream("S", 1, json!({"max_msgs_per_subject": 1}));
    for key in (0..keys).chain((0..keys).step_by(2)) {
        bed.send(0, ACCOUNT, Message::new(format!("S.{key}"), "value"));
    }
    bed.run_for(3 * INTERVAL);
}

#[test]
fn a_restore_point_costs_what_has_changed() {
    let [small, large] = [500, 5000].map(|keys| {
        let backups = backups();
        let mut bed = Testbed::with_backups(1, 1, &backups);
        fill_bucket(&mut bed, keys);
        let before = objects(&backups);
        publish(&mut bed, "S", "new");
        bed.run_for(2 * INTERVAL);
        objects(&backups)
            .iter()
            .filter(|(key, _)| !before.contains_key(*key))
            .map(|(_, body)| body.len())
            .sum::<usize>()
    });
    assert!(small > 0 && large < small + 200, "{small} and {large} bytes");
}

#[test]
fn a_base_lasts_as_long_as_its_points_and_is_replaced_if_it_is_lost() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    fill_bucket(&mut bed, 500);
    let bases = || Vec::from_iter(objects(&backups).into_keys().filter(|key| key.contains("/base.")));
    let first = bases();
    for _ in 0..40 {
        publish(&mut bed, "S", "new");
        bed.run_for(INTERVAL);
    }
    bed.run_for(3 * RETENTION);
    let kept = bases();
    assert!(kept.len() == 1 && !first.contains(&kept[0]), "{first:?} and then {kept:?}");
    backups.store.lock().contents.objects.lock().remove(&kept[0]);
    assert_eq!(finish(&mut bed, "CREATE", &json!({"name": "b"}))["state"], "completed");
    let expected = messages(&mut bed, "S");
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    assert_eq!(finish(&mut bed, "RESTORE", &restore_of("r", "S"))["state"], "completed");
    assert_eq!(messages(&mut bed, "S"), expected);
}

#[test]
fn a_point_with_a_base_restores_the_changed_consumers_and_schedules() {
    let backups = backups();
    let mut bed = Testbed::with_backups(1, 1, &backups);
    bed.create_stream("S", 1, json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true}));
    let put_consumer = |bed: &mut Testbed, name: u8, description: &str| {
        let config = json!({"durable_name": format!("C{name}"), "description": description});
        bed.api(
            0,
            ACCOUNT,
            &format!("CONSUMER.CREATE.S.C{name}"),
            json!({"stream_name": "S", "config": config}),
        );
    };
    let schedule = |bed: &mut Testbed, name: u8| {
        let mut message = Message::new(format!("S.plan.{name}"), "");
        message.add_header("Nats-Schedule", "@at 2026-01-01T00:05:00Z");
        message.add_header("Nats-Schedule-Target", format!("S.job.{name}"));
        bed.send(0, ACCOUNT, message);
    };
    for name in 0..20 {
        put_consumer(&mut bed, name, "first");
        schedule(&mut bed, name);
    }
    bed.run_for(2 * INTERVAL);
    let bases = || objects(&backups).into_keys().filter(|key| key.contains("/base.")).count();
    let before = bases();
    for name in ["C3", "C18"] {
        bed.api(0, ACCOUNT, &format!("CONSUMER.DELETE.S.{name}"), "");
    }
    [5, 3, 20].into_iter().for_each(|name| put_consumer(&mut bed, name, "second"));
    bed.api(0, ACCOUNT, "STREAM.PURGE.S", json!({"filter": "S.plan.7"}));
    [2, 20].into_iter().for_each(|name| schedule(&mut bed, name));
    bed.run_for(2 * INTERVAL);
    assert!(before > 0 && bases() == before);
    let consumers = |bed: &mut Testbed| {
        let list = bed.api(0, ACCOUNT, "CONSUMER.LIST.S", "")["consumers"].take();
        let describe = |own: &Value| (own["name"].clone(), own["config"]["description"].clone());
        Vec::from_iter(list.as_array().unwrap().iter().map(describe))
    };
    let expected = (messages(&mut bed, "S"), consumers(&mut bed));
    bed.api(0, ACCOUNT, "STREAM.DELETE.S", "");
    assert_eq!(finish(&mut bed, "RESTORE", &restore_of("r", "S"))["state"], "completed");
    assert_eq!((messages(&mut bed, "S"), consumers(&mut bed)), expected);
    bed.run_for(300 * SECOND);
    let fired = messages(&mut bed, "S").into_iter().filter(|own| own.subject.starts_with(b"S.job."));
    assert_eq!(fired.count(), 20);
}
