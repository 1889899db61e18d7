//! A message that leaves the stream occupies its ordering key for as long as a worker has it.

use bytes::Bytes;
use serde_json::json;

use crate::stream::harness::{Bench, block};
use crate::stream::retention::{fetch, put_worker};

const SECOND: i64 = 1_000_000_000;

fn publish(bench: &mut Bench, subject: &str, headers: &[&str]) {
    bench.publish(subject, block(headers), Bytes::new(), None);
    bench.settle();
}

/// A bucket whose only value is with a worker, and the ack subject.
fn in_progress() -> (Bench, Bytes) {
    in_progress_by("subject")
}

fn in_progress_by(ordering_key: &str) -> (Bench, Bytes) {
    let mut bench = Bench::with(r#""max_msgs_per_subject":1,"allow_rollup_hdrs":true"#);
    put_worker(&mut bench, json!({"ordering_key": ordering_key, "ack_wait": 30 * SECOND})).unwrap();
    publish(&mut bench, "s.key", &[]);
    let held = fetch(&mut bench).remove(0);
    (bench, held)
}

#[test]
fn the_next_message_waits_for_the_workers_answer_or_its_ack_wait() {
    for headers in [&[][..], &["Nats-Rollup: sub"], &["Nats-Rollup: all"]] {
        for answer in [Some("+ACK"), Some("-NAK"), Some("+TERM"), None] {
            for has_new_leader in [false, true] {
                let (mut bench, held) = in_progress();
                publish(&mut bench, "s.key", headers);
                bench.pass(20 * SECOND);
                bench.ack(&held, None, b"+WPI");
                bench.pass(20 * SECOND);
                if has_new_leader {
                    bench.restart();
                }
                assert_eq!(fetch(&mut bench).len(), 0, "{headers:?} {has_new_leader}");
                match answer {
                    Some(answer) => bench.ack(&held, None, answer.as_bytes()),
                    None => _ = bench.pass(11 * SECOND),
                }
                assert_eq!(fetch(&mut bench).len(), 1, "{headers:?} {answer:?} {has_new_leader}");
            }
        }
    }
}

#[test]
fn other_keys_pass_even_after_an_update() {
    let (mut bench, _) = in_progress();
    publish(&mut bench, "s.key", &[]);
    put_worker(&mut bench, json!({"ordering_key": "subject", "max_deliver": 9})).unwrap();
    publish(&mut bench, "s.other", &[]);
    assert!(matches!(&fetch(&mut bench)[..], [third] if third.starts_with(b"$JS.ACK.S.c.1.3.")));
}

#[test]
fn under_a_new_leader_other_keys_wait_only_if_the_key_is_unknown() {
    for (ordering_key, headers, is_known) in [
        ("subject", &[][..], true),
        ("tokens:2", &["Nats-Rollup: sub"], true),
        ("subject", &["Nats-Rollup: all"], false),
        ("header:Id", &[], false),
    ] {
        let (mut bench, held) = in_progress_by(ordering_key);
        publish(&mut bench, "s.key", headers);
        bench.restart();
        publish(&mut bench, "s.other", &[]);
        assert_eq!(fetch(&mut bench).len(), usize::from(is_known), "{ordering_key} {headers:?}");
        bench.ack(&held, None, b"+ACK");
        assert_eq!(fetch(&mut bench).len(), 2 - usize::from(is_known), "{ordering_key} {headers:?}");
    }
}

#[test]
fn the_delay_of_a_nak_holds_the_key_for_at_most_one_ack_wait() {
    for headers in [&[][..], &["Nats-Rollup: all"]] {
        for has_new_leader in [false, true] {
            let (mut bench, held) = in_progress();
            bench.ack(&held, None, br#"-NAK {"delay":3600000000000}"#);
            publish(&mut bench, "s.key", headers);
            if has_new_leader {
                bench.restart();
            }
            bench.pass(31 * SECOND);
            assert_eq!(fetch(&mut bench).len(), 1, "{headers:?} {has_new_leader}");
        }
    }
}

#[test]
fn a_message_that_waits_for_its_redelivery_frees_its_key_at_once() {
    let (mut bench, held) = in_progress();
    bench.ack(&held, None, b"-NAK");
    publish(&mut bench, "s.key", &[]);
    bench.restart();
    assert_eq!(fetch(&mut bench).len(), 1);
}
