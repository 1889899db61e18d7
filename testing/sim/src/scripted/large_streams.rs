//! Operations on a stream of many blocks, whose indexes exceed the cache. Their cost is counted in bytes read.

use std::path::PathBuf;

use api::jetstream::health::{Kind, StreamHealth};
use jetstream::request::{HealthDetail, Request, Response};
use serde_json::{Value, json};
use store::disk::fault::{EIO, Effect, Operation, Rule};
use store::disk::{Disk, Open};
use store::stream::Pass;

use super::testbed::{KIB, Testbed};
use crate::cluster::turn_work;
use crate::message::{ACCOUNT, Message};
use crate::time::{MILLISECOND, SECOND};

const DEVICES: usize = 500;
const ROUNDS: usize = 60;
const DURABLES: usize = 20;

fn put_consumer(bed: &mut Testbed, name: &str, mut config: Value) {
    (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
    let answer = bed.api(
        0,
        ACCOUNT,
        &format!("CONSUMER.CREATE.S.{name}"),
        json!({"stream_name": "S", "config": config}),
    );
    assert_eq!(answer["error"], Value::Null);
}

fn publish_round(bed: &mut Testbed) {
    let tickets = Vec::from_iter(
        (0..DEVICES).map(|device| bed.send(0, ACCOUNT, Message::new(format!("S.{device:032}"), "x"))),
    );
    assert!(bed.wait(tickets[DEVICES - 1])["seq"].is_u64());
}

/// An R3 interest stream with a backlog, and with a durable at its middle for each of a few devices.
fn filled(has_runs: bool) -> Testbed {
    let mut bed = Testbed::with(3, 1, |config, settings| {
        (config.block_bytes, config.checkpoint_bytes) = (32 << 10, 128 << 10);
        (settings.working_memory, settings.limits.turn_work) = (2048 * KIB as u64, turn_work(config));
    });
    for server in bed.cluster.servers.iter().filter(|_| !has_runs) {
        server.disk.inject(Rule::new(Operation::Create, Effect::Fail(EIO)).at(".run"));
    }
    bed.create_stream("S", 3, json!({"retention": "interest"}));
    bed.move_leader("S", 0);
    put_consumer(&mut bed, "all", json!({}));
    (0..ROUNDS / 2).for_each(|_| publish_round(&mut bed));
    for device in 0..DURABLES {
        put_consumer(
            &mut bed,
            &device.to_string(),
            json!({"filter_subject": format!("S.{device:032}"), "deliver_policy": "new"}),
        );
    }
    (0..ROUNDS / 2).for_each(|_| publish_round(&mut bed));
    bed.run_for(120 * SECOND);
    bed
}

fn bytes_read(bed: &mut Testbed, work: impl FnOnce(&mut Testbed)) -> u64 {
    let total =
        |bed: &Testbed| bed.cluster.servers.iter().map(|server| server.disk.bytes_read()).sum::<u64>();
    let before = total(bed);
    work(bed);
    total(bed) - before
}

fn change_leader(bed: &mut Testbed) {
    bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
    for device in 0..DURABLES {
        assert_eq!(bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.S.{device}"), "")["num_pending"], ROUNDS / 2);
    }
}

fn delete_new_consumer(bed: &mut Testbed) {
    put_consumer(bed, "brief", json!({"deliver_policy": "new"}));
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.brief", "")["success"], true);
}

fn purge_half(bed: &mut Testbed) {
    let half = DEVICES * ROUNDS / 2;
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", json!({"seq": half + 1}))["purged"], half);
}

#[test]
fn a_stream_with_a_subject_index_reads_a_fraction_for_the_same_answers() {
    let mut beds = [false, true].map(filled);
    let has_runs = |bed: &Testbed| {
        bed.cluster.servers[1]
            .disk
            .files()
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "run"))
    };
    assert_eq!(beds.each_ref().map(has_runs), [false, true]);
    for (number, operation) in [change_leader, delete_new_consumer, purge_half].into_iter().enumerate() {
        let [before, after] = beds.each_mut().map(|bed| bytes_read(bed, operation));
        assert!(
            after == 0 || 3 * after < before,
            "operation {number} reads {after} bytes, and {before} without the index"
        );
    }
    for bed in &mut beds {
        bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.all", "");
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"], DURABLES * ROUNDS / 2);
    }
}

/// A stream of so many blocks, with one message each.
fn of_blocks(servers: usize, blocks: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.block_bytes = 256 << 10);
    bed.create_stream("S", servers, json!({}));
    for _ in 0..blocks {
        let ticket = bed.publish(0, "S", 256 * KIB);
        bed.wait(ticket);
    }
    bed
}

fn bookmark(bed: &mut Testbed, pass: Pass) -> u64 {
    let (sender, receiver) = std::sync::mpsc::channel();
    bed.engine(0).inspect(move |shard| sender.send(shard.streams()[0].1.store().bookmark(pass)).unwrap());
    bed.run_for(SECOND / 10);
    receiver.try_recv().unwrap()
}

#[test]
fn the_scrub_of_a_sole_copy_continues_after_a_restart_and_deletes_nothing() {
    let mut bed = of_blocks(1, 48);
    assert!(bed.run_until(310 * SECOND, |bed| bookmark(bed, Pass::Scrub) > 24));
    bed.stop(0);
    let disk = bed.cluster.servers[0].disk.clone();
    for name in ["3.blk", "45.blk"] {
        let is_named =
            |path: &PathBuf| path.file_name().unwrap().to_string_lossy().trim_start_matches('0') == name;
        let path = disk.files().into_iter().find(is_named).unwrap();
        disk.open(&path, Open::Write).unwrap().write_at(b"?", 9000).unwrap();
    }
    bed.start(0);
    for (wait, is_found) in [(320, [false, true]), (3600, [true, true])] {
        bed.run_for(wait * SECOND);
        let faults = format!("{:?}", bed.engine(0).health().faults());
        assert_eq!(["3.blk", "45.blk"].map(|name| faults.contains(name)), is_found, "{faults}");
    }
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"], 48);
}

#[test]
fn the_comparison_of_replicas_continues_after_a_restart_and_then_covers_the_rest() {
    let mut bed = of_blocks(3, 48);
    bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
    assert!(bed.run_until(60 * SECOND, |bed| bookmark(bed, Pass::Sweep) > 30));
    (0..3).for_each(|server| bed.kill(server));
    (0..3).for_each(|server| bed.start(server));
    assert!(bed.run_until(25 * SECOND, |bed| bookmark(bed, Pass::Sweep) > 40));
    assert!(bed.run_until(25 * SECOND, |bed| (1..20).contains(&bookmark(bed, Pass::Sweep))));
}

/// Without runs, each count reads half of the block indexes. The testbed fails a turn that reads many of them.
#[test]
fn counts_on_a_slow_disk_stay_exact_and_delay_no_other_stream() {
    let mut bed = filled(false);
    bed.create_stream("OTHER", 3, json!({}));
    bed.move_leader("OTHER", 1);
    bed.move_leader("S", 1);
    bed.world().hardware[1].read_latency = 5 * MILLISECOND;
    let (elections, list) = (bed.elections(), bed.send_api(1, ACCOUNT, "CONSUMER.LIST.S", ""));
    for sequence in [DEVICES * ROUNDS / 2 + 1, DEVICES * (ROUNDS - 3) + 1] {
        bed.run_for(20 * MILLISECOND);
        bed.api(1, ACCOUNT, "STREAM.MSG.DELETE.S", json!({"seq": sequence, "no_erase": true}));
    }
    assert!(bed.answers(list).is_empty());
    assert!(bed.run_until(10 * SECOND, |bed| {
        let ticket = bed.publish(1, "OTHER", 1);
        bed.wait(ticket);
        assert!(bed.acked(ticket).is_some_and(|latency| latency < 50 * MILLISECOND));
        !bed.answers(list).is_empty()
    }));
    let consumers = bed.wait(list)["consumers"].take();
    assert_eq!([0, 1].map(|at| consumers[at]["num_pending"].clone()), [ROUNDS / 2 - 2, ROUNDS / 2]);
    assert_eq!(bed.elections(), elections);
}

/// The health of `S` on a server, as monitoring gets it within its timeout.
fn health(bed: &mut Testbed, server: usize) -> StreamHealth {
    let (sender, receiver) = std::sync::mpsc::channel();
    let entry = bed.engine(server).directory().account(ACCOUNT).unwrap().stream(b"S").unwrap();
    let request =
        Request::WithHealth(Box::new(Request::StreamInfo(Default::default())), HealthDetail::Consumers);
    bed.engine(server).glance(&entry, request, move |result| drop(sender.send(result)));
    bed.run_for(4 * SECOND);
    let Ok(Ok(Response::StreamPage { info, .. })) = receiver.try_recv() else { panic!("no health in time") };
    *info.health.unwrap()
}

#[test]
fn monitoring_leaves_out_the_consumers_of_a_long_count_which_continues() {
    let mut bed = filled(false);
    bed.move_leader("S", 1);
    bed.world().hardware[1].read_latency = 100 * MILLISECOND;
    let is_unchecked = |health: &StreamHealth| health.problems.iter().any(|own| own.kind == Kind::Unchecked);
    let early = health(&mut bed, 1);
    assert!(is_unchecked(&early) && (1..=DURABLES).contains(&early.consumers.len()), "{early:?}");
    bed.run_for(120 * SECOND);
    let late = health(&mut bed, 1);
    assert!(!is_unchecked(&late), "{late:?}");
    assert_eq!(late.totals.pending as usize, DEVICES * ROUNDS + DURABLES * ROUNDS / 2);
}

#[test]
fn only_a_limited_number_of_requests_wait_for_a_count() {
    let mut bed = filled(false);
    bed.move_leader("S", 1);
    bed.world().hardware[1].read_latency = SECOND;
    let mut tickets = Vec::new();
    while tickets.last().is_none_or(|last| bed.answers(*last).is_empty()) {
        assert!(tickets.len() < 40_000, "no request is refused");
        tickets.extend((0..1000).map(|_| bed.send_api(1, ACCOUNT, "CONSUMER.INFO.S.0", "")));
        bed.run_for(20 * MILLISECOND);
    }
    assert!(tickets.len() > 5000 && bed.answers(tickets[0]).is_empty());
    assert_eq!(bed.wait(tickets[tickets.len() - 1])["error"]["err_code"], 10008);
    bed.world().hardware[1].read_latency = 0;
    assert_eq!(bed.wait(tickets[0])["num_pending"], ROUNDS / 2);
}
