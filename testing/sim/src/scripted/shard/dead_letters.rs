//! A job ends only when a stream keeps its dead letter as safely as the job, and has removed nothing for it.

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message};
use crate::testbed::Testbed;
use crate::time::SECOND;

const JOBS: u64 = 8;

/// Terminates the jobs of a work queue with three replicas, all at once. `DEAD` stores their letters.
fn terminate_jobs(bed: &mut Testbed, storage: &str) {
    bed.create_stream("S", 3, json!({"retention": "workqueue", "storage": storage}));
    let config = json!({"durable_name": "C", "ack_policy": "explicit", "dead_letter_subject": "DEAD.c"});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}));
    (0..JOBS).for_each(|_| _ = bed.publish(0, "S", 1000));
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", JOBS);
    bed.run_for(SECOND);
    for subject in Vec::from_iter(bed.answers(pull).iter().filter_map(|job| job.message.reply.clone())) {
        bed.world().publish(0, ACCOUNT, Message::new(subject, "+TERM"));
    }
}

/// The jobs that are left, the letters, and the consumer's last error, after the duplicate window has passed.
fn outcome(bed: &mut Testbed) -> (u64, u64, String) {
    bed.run_for(150 * SECOND);
    let [jobs, letters] = ["S", "DEAD"].map(|name| {
        bed.api(0, ACCOUNT, &format!("STREAM.INFO.{name}"), "")["state"]["messages"].as_u64().unwrap()
    });
    let error = bed.api(0, ACCOUNT, "CONSUMER.INFO.S.C", "")["dead_letters"]["last_error"].take();
    (jobs, letters, error.as_str().unwrap_or_default().to_owned())
}

fn update(bed: &mut Testbed, field: &str, value: Value) {
    let mut config = bed.api(0, ACCOUNT, "STREAM.INFO.DEAD", "")["config"].take();
    config[field] = value;
    let answer = bed.api(0, ACCOUNT, "STREAM.UPDATE.DEAD", config);
    assert!(answer["error"].is_null(), "{answer}");
}

#[test]
fn a_full_stream_removes_no_letter_for_another_and_takes_the_rest_once_it_has_room() {
    for (limit, value, fitting) in
        [("max_msgs", 3, 3), ("max_bytes", 4000, 2), ("max_msgs_per_subject", 1, 1)]
    {
        for discard in ["old", "new"] {
            let mut bed = Testbed::new(3);
            bed.create_stream("DEAD", 3, json!({limit: value, "discard": discard}));
            terminate_jobs(&mut bed, "file");
            let (jobs, letters, error) = outcome(&mut bed);
            assert_eq!((jobs, letters), (JOBS - fitting, fitting), "{limit} {discard}");
            assert!(error.contains(limit) || error.contains("exceeded"), "{limit} {discard}: {error}");
            update(&mut bed, limit, json!(-1));
            assert_eq!(outcome(&mut bed), (0, JOBS, String::new()), "{limit} {discard}");
        }
    }
}

#[test]
fn max_age_makes_room_for_further_letters() {
    let mut bed = Testbed::new(3);
    bed.create_stream(
        "DEAD",
        3,
        json!({"max_msgs": 3, "max_age": 20 * SECOND, "duplicate_window": 10 * SECOND}),
    );
    terminate_jobs(&mut bed, "file");
    assert_eq!(outcome(&mut bed), (0, 0, String::new()));
}

#[test]
fn a_stream_that_is_less_safe_than_the_queue_refuses_its_letters_until_that_is_put_right() {
    for (replicas, fields, reason) in [
        (3, json!({"storage": "memory"}), "is in memory"),
        (1, json!({"persist_mode": "async"}), "has persist_mode async"),
        (1, json!({}), "has 1 of the job's 3 replicas"),
        (3, json!({"retention": "interest"}), "no consumer for the dead letter"),
    ] {
        let mut bed = Testbed::new(3);
        bed.create_stream("DEAD", replicas, fields.clone());
        terminate_jobs(&mut bed, "file");
        let (jobs, letters, error) = outcome(&mut bed);
        assert!((jobs, letters) == (JOBS, 0) && error.contains(reason), "{fields}: {jobs} {letters} {error}");
        if fields["retention"] == "interest" {
            let request =
                json!({"stream_name": "DEAD", "config": {"durable_name": "R", "ack_policy": "explicit"}});
            bed.api(0, ACCOUNT, "CONSUMER.CREATE.DEAD.R", request);
        } else if fields == json!({}) {
            update(&mut bed, "num_replicas", json!(3));
        } else {
            bed.api(0, ACCOUNT, "STREAM.DELETE.DEAD", "");
            bed.create_stream("DEAD", 3, json!({}));
        }
        assert_eq!(outcome(&mut bed), (0, JOBS, String::new()), "{fields}");
    }
}

#[test]
fn a_stream_that_is_as_safe_takes_each_letter_once_even_without_acks() {
    for (storage, fields) in [("memory", json!({"storage": "memory"})), ("file", json!({"no_ack": true}))] {
        let mut bed = Testbed::new(3);
        bed.create_stream("DEAD", 3, fields);
        terminate_jobs(&mut bed, storage);
        assert_eq!(outcome(&mut bed), (0, JOBS, String::new()), "{storage}");
    }
}
