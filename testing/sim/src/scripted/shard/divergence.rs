//! Replicas that differ are found and replaced.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::cluster::DiskSpeed;
use crate::message::{ACCOUNT, Message};
use crate::plant::{Plant, Planted};
use crate::scripted::testbed::Testbed;
use crate::time::{MILLISECOND, SECOND};

/// The sequence of the message that differs.
const ALTERED: u64 = 3;

fn publish(bed: &mut Testbed, subject: &str) {
    let ticket = bed.send(0, ACCOUNT, Message::new(subject, "x"));
    assert!(bed.wait(ticket)["seq"].is_u64());
}

/// The leader n0 stores S.k4. The followers that are running then store S.k3, which changes none of their counters.
fn diverged_cluster(storage: &str, stopped: Option<usize>) -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"storage": storage}));
    bed.move_leader("S", 0);
    ["S.k3", "S.k4"].iter().for_each(|subject| publish(&mut bed, subject));
    bed.run_for(5 * SECOND);
    stopped.into_iter().for_each(|server| bed.kill(server));
    bed.world().planted = Planted::new(Some(Plant::AppendsAltered));
    publish(&mut bed, "S.k4");
    bed.run_for(10 * MILLISECOND);
    bed.world().planted = Planted::default();
    bed
}

fn subjects(bed: &mut Testbed) -> Vec<String> {
    let contents = bed.replicas("S").into_values().filter_map(|image| image.contents);
    let subject = |message: &store::stream::Message| String::from_utf8_lossy(&message.subject).into_owned();
    contents.filter_map(|own| own.messages.get(&ALTERED).map(subject)).collect()
}

fn mismatches(bed: &Testbed) -> [u64; 3] {
    [0, 1, 2].map(|server| bed.engine(server).counters().digest_mismatches.load(Relaxed))
}

fn current(bed: &mut Testbed) -> Vec<bool> {
    let info = bed.api(0, ACCOUNT, "STREAM.INFO.S", "");
    info["cluster"]["replicas"].as_array().into_iter().flatten().map(|peer| peer["current"] == true).collect()
}

fn assert_heals_to(bed: &mut Testbed, subject: &str) {
    assert!(bed.run_until(30 * SECOND, |bed| subjects(bed) == [subject; 3] && current(bed) == [true; 2]));
    assert!((0..3).all(|server| bed.engine(server).health().faults().is_empty()));
}

#[test]
fn a_follower_that_differs_is_not_current_and_is_replaced_once_a_majority_agrees() {
    let mut bed = diverged_cluster("file", Some(2));
    bed.run_for(10 * SECOND);
    assert_eq!((subjects(&mut bed), current(&mut bed)), (vec!["S.k4".into(), "S.k3".into()], vec![false; 2]));
    assert!(bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "")["error"].is_object());
    assert_eq!(bed.engine(0).counters().digest_mismatches.load(Relaxed), 1);
    bed.start(2);
    assert_heals_to(&mut bed, "S.k4");
    assert_eq!(mismatches(&bed), [1, 1, 0]);
}

#[test]
fn a_leader_that_differs_from_both_followers_is_replaced() {
    for storage in ["file", "memory"] {
        let mut bed = diverged_cluster(storage, None);
        assert_heals_to(&mut bed, "S.k3");
        assert_eq!(mismatches(&bed), [1, 0, 0], "{storage}");
        let kept = Vec::from_iter(bed.set_aside(0).into_iter().map(|(_, payloads)| payloads.len() as u64));
        assert_eq!(
            kept,
            if storage == "file" { &[ALTERED][..] } else { &[] },
            "only it has the published message"
        );
    }
}

#[test]
fn an_old_difference_is_found_while_the_stream_is_busy() {
    let mut bed = diverged_cluster("file", Some(2));
    for _ in 0..2000 {
        bed.publish(0, "S", 10);
    }
    bed.start(2);
    let is_found = bed.run_until(30 * SECOND, |bed| {
        bed.publish(0, "S", 10);
        mismatches(bed) != [0; 3]
    });
    assert!(is_found);
    assert_heals_to(&mut bed, "S.k4");
    assert_eq!(mismatches(&bed), [0, 1, 0]);
}

#[test]
fn deleting_a_wrong_copy_on_a_slow_disk_delays_no_other_stream() {
    let mut bed = diverged_cluster("file", Some(2));
    bed.create_stream("M", 1, json!({"storage": "memory", "placement": {"tags": ["n1"]}}));
    bed.world().hardware[1].disk = DiskSpeed::syncing_in(400 * MILLISECOND);
    bed.start(2);
    let mut tickets = Vec::new();
    while bed.engine(1).counters().snapshots.load(Relaxed) == 0 {
        assert!(tickets.len() < 600, "the copy is not replaced");
        tickets.push(bed.publish(1, "M", 1));
        bed.run_for(100 * MILLISECOND);
    }
    assert!(tickets.iter().all(|ticket| bed.acked(*ticket).is_some_and(|time| time < 50 * MILLISECOND)));
    assert_heals_to(&mut bed, "S.k4");
}
