//! A stream that cannot keep up slows its own publishers, and no others.

use serde_json::json;
use store::stream::Meter;

use crate::cluster::{DiskSpeed, LinkSpeed};
use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::{KIB, MIB, Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

fn cluster(servers: usize) -> Testbed {
    Testbed::with(servers, 1, |config, _| {
        (config.inflight_bytes_max, config.buffered_bytes_max) = (256 * KIB as u64, 4 * MIB);
    })
}

fn burst(bed: &mut Testbed, stream: &str, count: usize) -> Vec<Ticket> {
    let publish = |_| {
        let ticket = bed.publish(0, stream, 32 * KIB);
        bed.run_for(MILLISECOND);
        ticket
    };
    (0..count).map(publish).collect()
}

fn latency(bed: &mut Testbed, stream: &str) -> u64 {
    let ticket = bed.publish(0, stream, 10);
    bed.wait(ticket);
    bed.acked(ticket).unwrap()
}

fn sequences(bed: &Testbed, tickets: &[Ticket]) -> Vec<u64> {
    tickets.iter().filter_map(|ticket| bed.answers(*ticket).first()?.json()["seq"].as_u64()).collect()
}

#[test]
fn a_stream_with_slow_followers_does_not_delay_its_neighbours() {
    let mut bed = cluster(3);
    bed.create_stream("SLOW", 3, json!({}));
    bed.move_leader("SLOW", 0);
    let names = ["A", "B", "C"];
    names.iter().for_each(|name| drop(bed.create_stream(name, 1, json!({}))));
    let local = names.into_iter().find(|name| bed.leader(name) == Some(0)).unwrap();
    bed.world().set_links(LinkSpeed::megabits(8));
    let tickets = burst(&mut bed, "SLOW", 64);
    let info = bed.send(0, ACCOUNT, Message::new("$JS.API.STREAM.INFO.SLOW", ""));
    let waited = latency(&mut bed, local);
    assert!(waited < 20 * MILLISECOND, "{waited} ns");
    assert_eq!(bed.wait(info)["state"]["messages"], 64);
    assert_eq!(sequences(&bed, &tickets), Vec::from_iter(1..=64));
}

#[test]
fn a_small_commit_does_not_wait_for_the_blocks_of_a_busy_stream_on_its_shard() {
    let mut bed = Testbed::with(1, 1, |config, _| {
        (config.inflight_bytes_max, config.busy_bytes, config.shards) = (256 * KIB as u64, 16 * KIB, 1);
    });
    bed.create_stream("BULK", 1, json!({}));
    bed.create_stream("QUIET", 1, json!({}));
    bed.world().hardware[0].block_sync_latency = 500 * MILLISECOND;
    let tickets = burst(&mut bed, "BULK", 64);
    let waited = latency(&mut bed, "QUIET");
    assert!(waited < 20 * MILLISECOND && sequences(&bed, &tickets).len() < 8, "{waited} ns");
    bed.wait(tickets[63]);
    assert_eq!(sequences(&bed, &tickets), Vec::from_iter(1..=64));
}

#[test]
fn a_file_stream_on_a_slow_disk_does_not_delay_a_memory_stream() {
    let mut bed = cluster(1);
    bed.create_stream("FILE", 1, json!({}));
    bed.create_stream("MEMORY", 1, json!({"storage": "memory"}));
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(500 * MILLISECOND);
    let tickets = burst(&mut bed, "FILE", 64);
    let waited = latency(&mut bed, "MEMORY");
    assert!(waited < 20 * MILLISECOND, "{waited} ns");
    assert!(bed.run_until(30 * SECOND, |bed| bed.acked(tickets[63]).is_some()));
    assert_eq!(sequences(&bed, &tickets), Vec::from_iter(1..=64));
}

#[test]
fn a_full_backlog_refuses_only_its_own_messages() {
    let mut bed = cluster(1);
    bed.create_stream("FILE", 1, json!({}));
    bed.create_stream("MEMORY", 1, json!({"storage": "memory"}));
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(SECOND);
    let tickets = burst(&mut bed, "FILE", 200);
    assert!(bed.answers(tickets[199])[0].message.headers.contains("429"));
    assert!(bed.engine(0).backlog()[0].1 <= 4 * MIB);
    assert!(latency(&mut bed, "MEMORY") < 20 * MILLISECOND);
    bed.world().hardware[0].disk = DiskSpeed::UNLIMITED;
    assert!(bed.run_until(30 * SECOND, |bed| tickets.iter().all(|ticket| !bed.answers(*ticket).is_empty())));
    assert_eq!(bed.engine(0).backlog(), [(0, 0)]);
}

#[test]
fn the_messages_that_wait_for_removals_in_many_streams_share_one_limit() {
    let mut bed = cluster(1);
    let names = ["A", "B", "C", "D", "E", "F"];
    for name in names {
        bed.create_stream(name, 1, json!({"discard": "new", "max_msgs": 1}));
        latency(&mut bed, name);
    }
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(2 * SECOND);
    // After one slow sync, the shard leaves the syncs to the WAL writer.
    let slow = bed.send_api(0, ACCOUNT, "STREAM.PURGE.A", json!({"keep": 1}));
    bed.wait(slow);
    let bursts = names.map(|name| {
        bed.send_api(0, ACCOUNT, &format!("STREAM.PURGE.{name}"), json!({}));
        bed.run_for(10 * MILLISECOND);
        burst(&mut bed, name, 50)
    });
    let waiting = bursts.iter().flatten().filter(|ticket| bed.answers(**ticket).is_empty()).count();
    assert!((3 * MIB..=4 * MIB).contains(&((waiting - names.len()) * 32 * KIB)), "{waiting} messages wait");
    bed.world().hardware[0].disk = DiskSpeed::UNLIMITED;
    assert!(bed.run_until(30 * SECOND, |bed| {
        bursts.iter().flatten().all(|ticket| !bed.answers(*ticket).is_empty())
    }));
    assert_eq!(sequences(&bed, &bursts[0][..2]), [2, 0], "the stream has room for one");
    assert_eq!(bed.engine(0).backlog(), [(0, 0)]);
}

#[test]
fn a_snapshot_waits_for_a_purge_instead_of_finishing_it_in_one_turn() {
    let mut bed = Testbed::with(3, 1, |_, settings| settings.limits.turn_work = Meter::ITEM);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    let tickets = Vec::from_iter((0..2000).map(|_| bed.publish(0, "S", 10)));
    assert_eq!(bed.wait(tickets[1999])["seq"], 2000);
    bed.wipe(2);
    // One removal per turn makes the purge last for ten seconds.
    bed.world().hardware[0].cpu.turn = 5 * MILLISECOND;
    let began = bed.now();
    let purge = bed.send_api(0, ACCOUNT, "STREAM.PURGE.S", json!({"filter": "S.>", "keep": 1}));
    bed.start(2);
    assert!(bed.run_until(30 * SECOND, |bed| !bed.answers(purge).is_empty()));
    assert_eq!(bed.wait(purge)["purged"], 1999);
    assert!(bed.now() - began > 9 * SECOND, "{} ms", (bed.now() - began) / MILLISECOND);
    let has_caught_up = |bed: &mut Testbed| {
        let contents = bed.replicas("S").remove(&2).and_then(|own| own.contents);
        contents.is_some_and(|own| own.messages.len() == 1)
    };
    assert!(bed.run_until(2 * SECOND, has_caught_up));
}
