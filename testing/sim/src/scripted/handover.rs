//! A waiting pull request when servers fail, during a planned leader change or without one.

use serde_json::json;

use crate::cluster::LinkSpeed;
use crate::message::{ACCOUNT, Message, text};
use crate::testbed::{Answer, Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

/// A pull request for one message, from a client of n0.
fn waiting_pull(leader: usize) -> (Testbed, Ticket) {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", leader);
    let consumer = json!({"stream_name": "S", "config": {"durable_name": "C", "ack_policy": "none"}});
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", consumer)["name"], "C");
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": 1}));
    bed.run_for(SECOND);
    (bed, pull)
}

/// A [`waiting_pull`] at n0, which then begins to hand the stream over to n1.
fn begin_handover() -> (Testbed, Ticket) {
    let (mut bed, pull) = waiting_pull(0);
    bed.send_api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", json!({"placement": {"preferred": "n1"}}));
    (bed, pull)
}

/// Publishes two messages once the cluster has settled, and returns what the pull request has received.
fn outcome(bed: &mut Testbed, pull: Ticket) -> Vec<String> {
    bed.run_for(12 * SECOND);
    bed.publish(0, "S", 1);
    bed.publish(0, "S", 1);
    bed.run_for(SECOND);
    bed.answers(pull).iter().map(describe).collect()
}

fn describe(answer: &Answer) -> String {
    format!("{}{}", answer.message.headers.trim(), text(&answer.message.body))
}

#[test]
fn the_successor_serves_the_pull() {
    let (mut bed, pull) = begin_handover();
    assert_eq!(outcome(&mut bed, pull), ["x"]);
    assert_eq!(bed.leader("S"), Some(1));
}

#[test]
fn the_old_leader_takes_the_pull_back_if_the_transfer_fails() {
    let (mut bed, pull) = begin_handover();
    bed.run_for(10 * MILLISECOND);
    bed.kill(1);
    assert_eq!(outcome(&mut bed, pull), ["x"]);
    assert_eq!(bed.leader("S"), Some(0));
}

#[test]
fn the_pull_ends_with_a_status_if_no_leader_is_left() {
    let (mut bed, pull) = begin_handover();
    bed.run_for(10 * MILLISECOND);
    bed.kill(1);
    bed.kill(2);
    assert_eq!(outcome(&mut bed, pull), ["NATS/1.0 409 Leadership Change"]);
}

#[test]
fn the_pull_ends_at_once_if_the_stopping_leader_leaves_no_quorum() {
    let (mut bed, pull) = waiting_pull(1);
    bed.kill(2);
    bed.run_for(5 * SECOND);
    bed.stop(1);
    bed.run_for(300 * MILLISECOND);
    assert_eq!(Vec::from_iter(bed.answers(pull).iter().map(describe)), ["NATS/1.0 409 Leadership Change"]);
}

#[test]
fn the_pull_is_answered_once_whenever_the_successor_crashes() {
    let outcomes = Vec::from_iter((18..30).chain([35, 50, 1_000]).map(|millis| {
        let (mut bed, pull) = begin_handover();
        bed.run_for(millis * MILLISECOND);
        bed.kill(1);
        outcome(&mut bed, pull)
    }));
    assert!(outcomes.iter().all(|outcome| outcome.len() == 1), "{outcomes:?}");
    assert_eq!(outcomes.last().unwrap(), &["NATS/1.0 409 Leadership Change"]);
}

#[test]
fn pulls_and_acks_that_are_sent_during_the_change_are_served_once() {
    const COUNT: usize = 40;
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    let consumer = json!({"stream_name": "S", "config": {"durable_name": "C", "ack_policy": "explicit"}});
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", consumer)["name"], "C");
    (0..4 * COUNT).for_each(|_| _ = bed.publish(0, "S", 1));
    let earlier = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": COUNT}));
    bed.run_for(SECOND);
    let ack_subjects =
        Vec::from_iter(bed.answers(earlier).iter().filter_map(|own| own.message.reply.clone()));
    bed.send_api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", json!({"placement": {"preferred": "n1"}}));
    let mut tickets = Vec::new();
    for (via, subject) in (0..3).cycle().zip(ack_subjects) {
        let pull = bed.send_api(via, ACCOUNT, "CONSUMER.MSG.NEXT.S.C", json!({"batch": 1}));
        tickets.push((pull, bed.send(via, ACCOUNT, Message::new(subject, "+ACK"))));
        bed.run_for(3 * MILLISECOND / 2);
    }
    bed.run_for(SECOND);
    assert_eq!((bed.leader("S"), tickets.len()), (Some(1), COUNT));
    let texts = |ticket| Vec::from_iter(bed.answers(ticket).iter().map(describe));
    for (pull, ack) in tickets {
        assert_eq!(texts(pull), ["x"]);
        assert_eq!(texts(ack).first().map(String::as_str), Some(""));
    }
    let info = bed.api(1, ACCOUNT, "CONSUMER.INFO.S.C", "");
    assert_eq!((&info["ack_floor"]["stream_seq"], &info["num_ack_pending"]), (&json!(COUNT), &json!(COUNT)));
}

#[test]
fn a_crash_ends_a_pull_that_has_waited_long() {
    let (mut bed, pull) = waiting_pull(1);
    bed.run_for(30 * SECOND);
    bed.kill(1);
    assert_eq!(outcome(&mut bed, pull), ["NATS/1.0 409 Leadership Change"]);
}

#[test]
fn a_crash_sends_no_status_for_a_pull_that_has_long_finished() {
    let (mut bed, pull) = waiting_pull(1);
    bed.publish(0, "S", 1);
    bed.run_for(3 * SECOND);
    bed.kill(1);
    assert_eq!(outcome(&mut bed, pull), ["x"]);
}

#[test]
fn every_direct_get_is_answered_once_while_the_leader_steps_down_or_stops() {
    for stops in [false, true] {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({"allow_direct": true}));
        bed.move_leader("S", 1);
        bed.publish(0, "S", 1);
        bed.run_for(SECOND);
        if stops {
            bed.engine(1).hand_over();
        } else {
            bed.send_api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
        }
        let elections = bed.elections();
        let gets = Vec::from_iter((0..300).map(|number| {
            // Draining takes 20 ms, and the gets must not prolong it.
            assert!(number < 40 || bed.elections() > elections, "stops: {stops}");
            bed.run_for(MILLISECOND);
            bed.send_api(1, ACCOUNT, "DIRECT.GET.S.S.data", "")
        }));
        assert_ne!(bed.leader("S"), Some(1));
        for (number, get) in gets.into_iter().enumerate() {
            let bodies = bed.answers(get).iter().map(|answer| text(&answer.message.body));
            assert_eq!(Vec::from_iter(bodies), ["x"], "get {number}; stops: {stops}");
        }
    }
}

#[test]
fn a_server_that_shuts_down_gets_the_requests_only_of_streams_without_another_replica() {
    for replicas in [3, 1] {
        let mut bed = Testbed::new(4);
        bed.create_stream("S", replicas, json!({}));
        bed.run_for(SECOND);
        let hosts = Vec::from_iter(bed.replicas("S").into_keys());
        let outsider = (0..4).find(|server| !hosts.contains(server)).unwrap();
        // The first replica leads a new stream, and is the one that other servers ask.
        let first = bed.leader("S").unwrap();
        bed.engine(first).hand_over();
        bed.run_for(SECOND);
        bed.world().set_links(LinkSpeed { latency: 20 * MILLISECOND, ..LinkSpeed::megabits(1000) });
        let ticket = bed.send_api(outsider, ACCOUNT, "STREAM.INFO.S", "");
        bed.run_for(10 * MILLISECOND);
        if replicas > 1 {
            bed.kill(first);
        }
        assert_eq!(bed.wait(ticket)["config"]["name"], "S", "{replicas} replicas");
    }
}
