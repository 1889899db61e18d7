//! Replicas that move from a busy shard to an idle one.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::cluster::CpuCost;
use crate::message::ACCOUNT;
use crate::testbed::{Testbed, Ticket};
use crate::time::{MICROSECOND, MILLISECOND, SECOND};

/// With these costs, two streams of [`load`] keep a shard busy.
const CPU: CpuCost = CpuCost { turn: 0, operation: 10 * MICROSECOND, kibibyte: 2 * MILLISECOND };

/// Servers with two shards, and two streams that start on the same one and are led by n0.
fn colliding(servers: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.shards = 2);
    for name in ["A", "BETWEEN", "B"] {
        bed.create_stream(name, servers, json!({}));
        bed.move_leader(name, 0);
    }
    let account = bed.engine(0).directory().account(ACCOUNT).unwrap();
    let [a, b] = [b"A", b"B"].map(|name| account.stream(name).unwrap().group.0 % 2);
    assert_eq!(a, b);
    bed.world().hardware.iter_mut().for_each(|hardware| hardware.cpu = CPU);
    bed
}

/// Publishes to each stream for some seconds, in windows, and checks that the acks are in order.
fn load(bed: &mut Testbed, streams: &[&str], seconds: u64) {
    let mut sent = vec![Vec::new(); streams.len()];
    let end = bed.now() + seconds * SECOND;
    while bed.now() < end {
        for (stream, tickets) in streams.iter().zip(&mut sent) {
            let is_free = |tickets: &[Ticket], bed: &Testbed| {
                tickets.iter().rev().nth(15).is_none_or(|old| bed.acked(*old).is_some())
            };
            while is_free(tickets, bed) {
                tickets.push(bed.publish(0, stream, 1000));
            }
        }
        bed.run_for(MILLISECOND);
    }
    bed.run_for(SECOND);
    for tickets in sent {
        let sequences = tickets.iter().map(|ticket| bed.answers(*ticket)[0].json()["seq"].as_u64().unwrap());
        let first = sequences.clone().next().unwrap();
        assert!(sequences.eq(first..first + tickets.len() as u64));
    }
}

fn moves(bed: &Testbed, server: usize) -> u64 {
    bed.engine(server).counters().shard_moves.load(Relaxed)
}

#[test]
fn two_hot_streams_on_one_shard_are_separated_once() {
    for servers in [1, 3] {
        let mut bed = colliding(servers);
        let elections = bed.elections();
        load(&mut bed, &["A", "B"], 3);
        let before = bed.engine(0).shard_times();
        load(&mut bed, &["A", "B"], 3);
        let spent = [0, 1].map(|shard| bed.engine(0).shard_times()[shard] - before[shard]);
        assert!(spent[0] < 2 * spent[1] && spent[1] < 2 * spent[0], "{spent:?}");
        assert_eq!((moves(&bed, 0), bed.elections()), (1, elections));
        for name in ["A", "B"] {
            let replicas = bed.replicas(name);
            assert!(replicas.values().all(|image| image.contents == replicas[&0].contents));
        }
    }
}

/// The shards of n0 that have worked for 5 ms during `work`.
fn working_shards(bed: &mut Testbed, work: impl FnOnce(&mut Testbed)) -> usize {
    let before = bed.engine(0).shard_times();
    work(bed);
    let spent = bed.engine(0).shard_times().into_iter().zip(before).map(|(after, before)| after - before);
    spent.filter(|time| time.as_millis() >= 5).count()
}

#[test]
fn streams_use_two_shards_until_those_are_busy_then_all_and_then_two_again() {
    let mut bed = Testbed::with(1, 1, |config, _| config.shards = 8);
    let names = Vec::from_iter((0..48).map(|number| format!("S{number}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    names.iter().for_each(|name| drop(bed.create_stream(name, 1, json!({}))));
    bed.world().hardware[0].cpu = CpuCost { turn: 0, operation: 200 * MICROSECOND, kibibyte: 0 };
    let trickle = |bed: &mut Testbed| {
        for name in names.iter().cycle().take(4 * names.len()) {
            bed.publish(0, name, 100);
            bed.run_for(50 * MILLISECOND);
        }
    };
    assert_eq!((working_shards(&mut bed, trickle), moves(&bed, 0)), (2, 0));
    load(&mut bed, &names, 4);
    assert_eq!(working_shards(&mut bed, |bed| load(bed, &names, 1)), 8);
    bed.run_for(20 * SECOND);
    assert_eq!(working_shards(&mut bed, trickle), 2);
}
