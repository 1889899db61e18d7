//! `$JS.API.PROBLEMS` on broken work queues.

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::Testbed;
use crate::time::SECOND;

/// A stream with the consumer `C` and 20 publishes.
fn queue(bed: &mut Testbed, name: &str, fields: Value, max_deliver: i64) {
    bed.create_stream(name, 3, fields);
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": 2 * SECOND, "max_deliver": max_deliver});
    bed.api(0, ACCOUNT, &format!("CONSUMER.CREATE.{name}.C"), json!({"stream_name": name, "config": config}));
    (0..20).for_each(|_| _ = bed.publish(0, name, 200));
    bed.run_for(SECOND);
}

fn problems(bed: &mut Testbed) -> Vec<String> {
    let answer = bed.api(0, ACCOUNT, "PROBLEMS", "");
    assert_eq!(answer["complete"], true, "{answer}");
    let all = answer["problems"].as_array().unwrap().iter();
    all.map(|own| {
        ["severity", "kind", "stream"].map(|field| own[field].as_str().unwrap_or_default()).join(" ")
    })
    .collect()
}

fn health(bed: &mut Testbed, path: &str) -> Value {
    let mut request = Message::new(format!("$JS.API.{path}"), "");
    request.add_header("Myelin-Health", 1);
    let ticket = bed.send(0, ACCOUNT, request);
    bed.wait(ticket)["health"].take()
}

fn restart(bed: &mut Testbed, end: fn(&mut Testbed, usize)) {
    (0..3).for_each(|server| end(bed, server));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(40 * SECOND);
}

#[test]
fn broken_queues_are_reported_and_their_counts_outlive_leaders() {
    let mut bed = Testbed::new(3);
    queue(&mut bed, "SMALL", json!({"max_msgs": 2}), -1);
    queue(&mut bed, "FULL", json!({"max_bytes": 4000, "discard": "new"}), -1);
    queue(&mut bed, "DEAD", json!({}), -1);
    queue(&mut bed, "FAULTY", json!({"retention": "workqueue"}), 2);
    bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.DEAD.C", 20);
    bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.FAULTY.C", 100);
    bed.run_for(40 * SECOND);
    let changes: [fn(&mut Testbed); 5] = [
        |_| (),
        |bed| ["SMALL", "FULL", "FAULTY"].iter().for_each(|name| bed.move_leader(name, 1)),
        |bed| ["SMALL", "FULL", "FAULTY"].iter().for_each(|name| bed.move_leader(name, 2)),
        |bed| restart(bed, Testbed::kill),
        |bed| restart(bed, Testbed::stop),
    ];
    for change in changes {
        change(&mut bed);
        bed.run_for(SECOND);
        let expected = [
            "critical Full FULL",
            "critical RemovedUnread SMALL",
            "warning Exhausted FAULTY",
            "warning NoReaders FULL",
            "warning NoReaders SMALL",
            "warning Stalled DEAD",
        ];
        assert_eq!(problems(&mut bed), expected);
        assert_eq!(health(&mut bed, "CONSUMER.INFO.SMALL.C")["removed_unread"]["count"], 18);
        assert_eq!(health(&mut bed, "CONSUMER.INFO.FAULTY.C")["exhausted"]["count"], 20);
        assert_eq!(health(&mut bed, "STREAM.INFO.FULL")["rejected"]["count"], 4);
        let age = health(&mut bed, "CONSUMER.INFO.DEAD.C")["oldest_unfinished"].as_u64().unwrap();
        assert!((40 * SECOND..bed.now()).contains(&age), "{age}");
    }
    assert!(bed.api(0, ACCOUNT, "CONSUMER.INFO.SMALL.C", "").get("health").is_none());
    bed.run_for(600 * SECOND);
    assert_eq!(problems(&mut bed).last().unwrap(), "info RemovedUnread SMALL");
    // The runbook's remedy.
    bed.api(0, ACCOUNT, "CONSUMER.RESET.FAULTY.C", json!({"seq": 1}));
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.FAULTY.C", "")["num_pending"], 20);
}

#[test]
fn the_loss_of_one_filtered_consumer_among_many_is_estimated_from_all_that_was_removed() {
    let mut bed = Testbed::new(1);
    let mut config = bed.create_stream("S", 1, json!({"subjects": ["S.*"], "retention": "interest"}));
    let filters = [("early", "S.early"), ("late", "S.late")].map(|(name, filter)| (name.to_owned(), filter));
    for (name, filter) in (0..20).map(|number| (format!("all{number}"), "")).chain(filters) {
        let consumer = json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": filter});
        bed.api(
            0,
            ACCOUNT,
            &format!("CONSUMER.CREATE.S.{name}"),
            json!({"stream_name": "S", "config": consumer}),
        );
    }
    for number in 0..600 {
        bed.send(0, ACCOUNT, Message::new(if number < 200 { "S.early" } else { "S.late" }, ""));
    }
    bed.run_for(SECOND);
    config["max_msgs_per_subject"] = 1.into();
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", config);
    for (name, lost) in [("early", 199), ("late", 399)] {
        let count = health(&mut bed, &format!("CONSUMER.INFO.S.{name}"))["removed_unread"]["count"].take();
        assert!(count.as_u64().is_some_and(|count| count.abs_diff(lost) <= 20), "{name}: {count}");
    }
}

#[test]
fn a_check_without_a_majority_is_incomplete() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.run_for(SECOND);
    assert_eq!(problems(&mut bed), [""; 0]);
    bed.kill(1);
    bed.run_for(30 * SECOND);
    assert_eq!(problems(&mut bed), ["warning ReplicaOffline "]);
    bed.kill(2);
    bed.run_for(30 * SECOND);
    let answer = bed.api(0, ACCOUNT, "PROBLEMS", "");
    assert_eq!(
        json!([answer["complete"], answer["problems"][0]["kind"], answer["problems"][1]["stream"]]),
        json!([false, "NoMetaLeader", "S"]),
        "{answer}"
    );
}

#[test]
fn a_replayed_dead_letter_is_a_duplicate_after_the_window_and_a_restart() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"duplicate_window": SECOND}));
    for end in [Testbed::kill, Testbed::stop, Testbed::kill] {
        let mut message = Message::new("S.job", "");
        message.add_header("Nats-Msg-Id", "replay:DEAD:7");
        message.add_header("Myelin-Replay-Lane", 5);
        let ticket = bed.send(0, ACCOUNT, message);
        assert_eq!(bed.wait(ticket)["seq"], 1);
        restart(&mut bed, end);
    }
}

#[test]
fn a_stuck_mirror_and_a_lost_volume_are_problems_and_a_departed_watcher_is_none() {
    let mut bed = Testbed::new(3);
    bed.create_stream("ALONE", 1, json!({}));
    let holder = bed.leader("ALONE").unwrap();
    bed.wipe(holder);
    bed.start(holder);
    bed.rescue_stream("ALONE");
    bed.run_for(60 * SECOND);
    bed.create_stream("S", 3, json!({}));
    bed.create_stream("COPY", 3, json!({"subjects": [], "mirror": {"name": "S"}, "max_msg_size": 100}));
    bed.api(
        0,
        ACCOUNT,
        "CONSUMER.CREATE.S",
        json!({"stream_name": "S", "config": {"ack_policy": "none", "inactive_threshold": 300 * SECOND}}),
    );
    bed.publish(0, "S", 200);
    bed.run_for(10 * SECOND);
    assert_eq!(
        problems(&mut bed),
        ["critical MessagesLost ALONE", "warning Rejecting COPY", "info NoReaders S"]
    );
}

#[test]
fn a_stream_that_has_no_space_for_its_index_is_reported_until_the_volume_grows() {
    const SEGMENT: usize = 256 << 10;
    let mut bed = Testbed::with(1, 1, |config, _| {
        (config.wal.segment_bytes, config.block_bytes) = (SEGMENT as u64, 4096)
    });
    bed.create_stream("S", 1, json!({}));
    let has_runs = |bed: &Testbed| {
        bed.cluster.servers[0]
            .disk
            .files()
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "run"))
    };
    for (free, is_indexed) in [(9 * SEGMENT / 2, false), (7 * SEGMENT, true)] {
        bed.leave_free(0, free);
        for _ in 0..20 {
            let ticket = bed.publish(0, "S", 3000);
            assert!(bed.wait(ticket)["seq"].is_u64());
            bed.run_for(SECOND / 2);
        }
        // A clean stop takes a checkpoint, which writes the indexes of the blocks.
        bed.stop(0);
        bed.leave_free(0, free);
        bed.start(0);
        bed.run_for(10 * SECOND);
        let expected: &[&str] = if is_indexed { &[] } else { &["warning Unindexed S"] };
        assert_eq!(problems(&mut bed), expected);
        assert_eq!((has_runs(&bed), bed.engine(0).unindexed_blocks() == 0), (is_indexed, is_indexed));
    }
}
