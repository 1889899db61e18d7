//! Mirrors and sources whose origin is down, silent, or in another history.

mod histories;
mod namesakes;
mod recreated;
mod removed;

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use super::testbed::Testbed;
use crate::cluster::server_name;
use crate::message::ACCOUNT;
use crate::time::SECOND;

/// The stream `S` on server 0 with one message, and its mirror `M` on server 1.
fn mirrored() -> Testbed {
    let mut bed = Testbed::new(3);
    let on = |server| json!({"tags": [server_name(server)]});
    bed.create_stream("S", 1, json!({"allow_direct": true, "placement": on(0)}));
    let ticket = bed.publish(0, "S", 3);
    bed.wait(ticket);
    let mirror = json!({"subjects": [], "mirror": {"name": "S"}, "mirror_direct": true, "placement": on(1)});
    bed.create_stream("M", 1, mirror);
    bed.run_for(2 * SECOND);
    bed
}

#[test]
fn a_mirror_that_restarts_while_its_origin_is_down_answers_direct_gets() {
    let mut bed = mirrored();
    [0, 1].into_iter().for_each(|server| bed.kill(server));
    bed.start(1);
    bed.run_for(8 * SECOND);
    let ticket = bed.send_api(2, ACCOUNT, "DIRECT.GET.S.S.data", "");
    bed.wait(ticket);
    assert_eq!(bed.answers(ticket).first().map(|answer| &answer.message.body[..]), Some(&b"xxx"[..]));
}

#[test]
fn the_probe_for_a_lost_consumer_is_no_api_error() {
    let mut bed = mirrored();
    // The mirror's consumer does not survive the restart.
    bed.kill(0);
    bed.start(0);
    bed.run_for(SECOND);
    let ticket = bed.publish(0, "S", 3);
    assert_eq!(bed.wait(ticket)["seq"], 2);
    let has_resumed =
        |bed: &mut Testbed| bed.replicas("M")[&1].contents.as_ref().unwrap().messages.len() == 2;
    assert!(bed.run_until(20 * SECOND, has_resumed));
    let account = bed.engine(0).directory().account(ACCOUNT).unwrap();
    assert_eq!([&account.api.total, &account.api.errors].map(|count| count.load(Relaxed)), [1, 0]);
}

#[test]
fn without_a_record_of_durables_the_source_of_an_emptied_work_queue_waits_for_its_workers() {
    resume_emptied_work_queue("W.data", 1);
    resume_emptied_work_queue("W.none", 0);
}

#[test]
fn the_source_of_an_emptied_work_queue_takes_jobs_only_from_one_that_had_no_workers() {
    for workers in [0, 1] {
        let mut bed = Testbed::new(3);
        bed.create_stream("W", 1, json!({"retention": "workqueue", "placement": {"tags": [server_name(2)]}}));
        let request = json!({"stream_name": "W", "config": {"durable_name": "w", "ack_policy": "explicit"}});
        (0..workers).for_each(|_| drop(bed.api(0, ACCOUNT, "CONSUMER.CREATE.W.w", request.clone())));
        bed.create_stream("S", 3, json!({"sources": [{"name": "W"}]}));
        bed.run_for(2 * SECOND);
        bed.wipe(2);
        bed.start(2);
        bed.rescue_stream("W");
        bed.run_for(10 * SECOND);
        let ticket = bed.publish(0, "W", 3);
        assert_eq!(bed.wait(ticket)["seq"], 1);
        bed.run_for(30 * SECOND);
        let mut count =
            |name| bed.api(0, ACCOUNT, &format!("STREAM.INFO.{name}"), "")["state"]["messages"].take();
        assert_eq!([count("W"), count("S")], [workers, 1]);
    }
}

/// With a consumer of this filter, `left` jobs stay in the queue.
fn resume_emptied_work_queue(filter: &str, left: u64) {
    let mut bed = Testbed::grown_around("W", json!({"retention": "workqueue"}));
    bed.wipe(0);
    bed.start(0);
    bed.rescue_stream("W");
    // An earlier consumer would have given the queue a record.
    bed.create_stream("S", 3, json!({"sources": [{"name": "W"}]}));
    bed.run_for(10 * SECOND);
    let ticket = bed.publish(0, "W", 3);
    assert_eq!(bed.wait(ticket)["seq"], 1);
    let counts_later = |bed: &mut Testbed| {
        bed.run_for(90 * SECOND);
        ["W", "S"]
            .map(|name| bed.api(0, ACCOUNT, &format!("STREAM.INFO.{name}"), "")["state"]["messages"].take())
    };
    assert_eq!(counts_later(&mut bed), [1, 0]);
    let info = bed.api(0, ACCOUNT, "STREAM.INFO.S", "");
    assert!(info["sources"][0]["error"].to_string().contains("has lost its consumers"), "{info}");

    let config = json!({"durable_name": "w", "ack_policy": "explicit", "filter_subject": filter});
    assert_eq!(
        bed.api(0, ACCOUNT, "CONSUMER.CREATE.W.w", json!({"stream_name": "W", "config": config}))["name"],
        "w"
    );
    assert_eq!(counts_later(&mut bed), [left, 1]);
}
