//! Busy streams, whose messages are written to their blocks only, and the WAL's size.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use store::disk::fault::{EIO, Effect, Operation, Rule};

use crate::scripted::testbed::{KIB, MIB, Testbed};
use crate::time::SECOND;

/// Each is a commit that is worth a stub.
const MESSAGE: usize = 300 * KIB;

/// No checkpoint starts before the WAL needs its space.
fn testbed(servers: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.checkpoint_bytes = u64::MAX / 4);
    bed.create_stream("S", servers, json!({}));
    if servers > 1 {
        bed.move_leader("S", 0);
    }
    bed
}

fn store(bed: &mut Testbed, stream: &str, count: usize, bytes: usize) {
    for _ in 0..count {
        let ticket = bed.publish(0, stream, bytes);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
}

fn files(bed: &Testbed, server: usize, suffix: &str) -> Vec<PathBuf> {
    let mut files = bed.cluster.servers[server].disk.files();
    files.retain(|file| file.to_string_lossy().ends_with(suffix));
    files.sort();
    files
}

fn wal_bytes(bed: &Testbed, server: usize) -> usize {
    let disk = &bed.cluster.servers[server].disk;
    files(bed, server, ".wal").iter().map(|file| disk.read(file).unwrap().len()).sum()
}

/// The number of messages of each replica, all of which are equal.
fn counts(bed: &mut Testbed) -> Vec<usize> {
    let contents: Vec<_> = bed.replicas("S").into_values().filter_map(|image| image.contents).collect();
    assert!(contents.iter().all(|own| own.messages == contents[0].messages));
    contents.iter().map(|own| own.messages.len()).collect()
}

#[test]
fn large_messages_stay_out_of_the_wal_and_survive_repeated_power_cuts() {
    for servers in [1, 3] {
        let mut bed = testbed(servers);
        store(&mut bed, "S", 21, MESSAGE);
        bed.run_for(SECOND / 2);
        for server in 0..servers {
            assert_eq!(bed.engine(server).wal_stats().bytes_in_blocks.load(Relaxed) / MESSAGE as u64, 20);
            assert_eq!(files(&bed, server, "/checkpoint"), [] as [PathBuf; 0]);
        }
        for _ in 0..2 {
            bed.cluster.servers.iter_mut().for_each(|server| server.cut_power());
            (0..servers).for_each(|server| bed.start(server));
        }
        assert!(bed.run_until(10 * SECOND, |bed| bed.leader("S").is_some()));
        bed.run_for(SECOND);
        assert_eq!(counts(&mut bed), vec![21; servers]);
        assert!((0..servers).all(|server| bed.engine(server).health().faults().is_empty()));
    }
}

#[test]
fn bursts_of_small_messages_stay_out_of_the_wal_too() {
    for fields in [json!({}), json!({"compression": "s2"}), json!({"max_msgs": 3})] {
        let mut bed = Testbed::with(3, 1, |config, _| config.checkpoint_bytes = u64::MAX / 4);
        bed.create_stream("S", 3, fields.clone());
        bed.move_leader("S", 0);
        let tickets = Vec::from_iter((0..4000).map(|_| bed.publish(0, "S", KIB)));
        assert_eq!(bed.wait(tickets[3999])["seq"], 4000);
        bed.run_for(SECOND / 2);
        assert!(
            (0..3).all(|own| bed.engine(own).wal_stats().bytes_in_blocks.load(Relaxed) > 2 * MIB as u64),
            "{fields}"
        );
        bed.cluster.servers.iter_mut().for_each(|server| server.cut_power());
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(10 * SECOND);
        assert_eq!(counts(&mut bed), [fields["max_msgs"].as_u64().unwrap_or(4000) as usize; 3]);
    }
}

#[test]
fn a_follower_catches_up_from_stubs_without_a_snapshot() {
    let mut bed = testbed(3);
    bed.stop(2);
    store(&mut bed, "S", 10, MESSAGE);
    bed.start(2);
    bed.run_for(2 * SECOND);
    assert_eq!(counts(&mut bed), [10; 3]);
    assert_eq!(bed.engine(2).counters().snapshots.load(Relaxed), 0);
}

#[test]
fn a_damaged_payload_is_reported_and_fetched_from_a_replica() {
    for (servers, expected) in [(1, vec![4]), (3, vec![5; 3])] {
        let mut bed = testbed(servers);
        store(&mut bed, "S", 5, MESSAGE);
        bed.kill(0);
        let block = files(&bed, 0, ".blk").into_iter().map(|file| {
            let length = bed.cluster.servers[0].disk.read(&file).unwrap().len();
            (length, file)
        });
        let (length, block) = block.max().unwrap();
        assert!(bed.cluster.servers[0].disk.flip_bit(&block, 8 * (length as u64 - 1)));
        bed.start(0);
        assert_eq!(bed.engine(0).health().faults().len(), 1);
        bed.run_for(15 * SECOND);
        assert_eq!(counts(&mut bed), expected);
    }
}

#[test]
fn a_block_that_cannot_be_synced_loses_nothing_and_spares_other_streams() {
    let mut bed = testbed(1);
    bed.create_stream("T", 1, json!({}));
    bed.cluster.servers[0].disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).at(".blk").once());
    store(&mut bed, "S", 5, MESSAGE);
    assert_eq!(bed.engine(0).wal_stats().bytes_in_blocks.load(Relaxed), 0);
    store(&mut bed, "T", 1, 10);
    bed.cluster.servers[0].cut_power();
    bed.start(0);
    assert_eq!(counts(&mut bed), [5]);
}

#[test]
fn an_idle_wal_gives_its_space_back() {
    let mut bed = testbed(3);
    for _ in 0..80 {
        let tickets: Vec<_> = (0..50).map(|_| bed.publish(0, "S", 2 * KIB)).collect();
        assert!(bed.wait(tickets[49])["seq"].is_u64());
    }
    assert!(wal_bytes(&bed, 0) > 7 * MIB);
    bed.run_for(8 * SECOND);
    assert!((0..3).all(|server| wal_bytes(&bed, server) < 2 * MIB));
    bed.cluster.servers.iter_mut().for_each(|server| server.cut_power());
    (0..3).for_each(|server| bed.start(server));
    assert_eq!(counts(&mut bed), [4000; 3]);
}
