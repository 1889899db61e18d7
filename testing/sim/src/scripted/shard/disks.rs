//! When a leader leaves a bad disk, when it stays, and what checkpoints cost other streams.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use crate::cluster::DiskSpeed;
use crate::message::ACCOUNT;
use crate::scripted::testbed::{KIB, MIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

const SLOW: u64 = 800 * MILLISECOND;

/// Three servers with the stream S, led by n0.
fn cluster() -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    bed
}

fn slow_down(bed: &Testbed, servers: &[usize]) {
    servers.iter().for_each(|server| bed.world().hardware[*server].disk = DiskSpeed::syncing_in(SLOW));
}

/// Publishes ten messages a second, and returns the latency of the last one.
fn load(bed: &mut Testbed, seconds: u64) -> Option<u64> {
    for _ in 0..10 * seconds {
        bed.publish(1, "S", KIB);
        bed.run_for(100 * MILLISECOND);
    }
    let last = bed.publish(1, "S", KIB);
    bed.wait(last);
    bed.acked(last)
}

#[test]
fn a_leader_leaves_a_slow_disk_and_is_not_chosen_again() {
    let mut bed = cluster();
    slow_down(&bed, &[0]);
    assert!(load(&mut bed, 15).is_some_and(|latency| latency < 50 * MILLISECOND));
    for _ in 0..3 {
        assert_ne!(bed.leader("S").unwrap(), 0);
        assert_eq!(bed.api(1, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "")["success"], true);
        load(&mut bed, 1);
    }
}

#[test]
fn a_leader_leaves_a_very_slow_disk_after_five_syncs() {
    let mut bed = cluster();
    // Otherwise the first sync blocks the shard, and the followers elect a leader for that reason.
    bed.create_stream("M", 3, json!({"storage": "memory"}));
    bed.world().hardware[0].disk = DiskSpeed::syncing_in(8_000 * MILLISECOND);
    assert!(load(&mut bed, 44).is_some_and(|latency| latency < 50 * MILLISECOND));
}

#[test]
fn a_leader_leaves_a_disk_on_which_a_sync_of_blocks_hangs_but_not_one_on_which_it_is_late() {
    for (seconds, stays) in [(5, true), (60, false)] {
        let mut bed = cluster();
        bed.world().hardware[0].block_sync_latency = seconds * SECOND;
        bed.publish(0, "S", MIB);
        bed.run_for(20 * SECOND);
        let ticket = bed.publish(1, "S", KIB);
        assert!(bed.wait(ticket)["seq"].is_u64());
        assert_eq!(bed.leader("S") == Some(0), stays);
    }
}

#[test]
fn a_leader_stays_through_a_short_stall_and_if_no_quorum_is_faster() {
    for (servers, seconds) in [(&[0][..], 3), (&[0, 1], 20), (&[0, 1, 2], 20)] {
        let mut bed = cluster();
        let elections = bed.elections();
        slow_down(&bed, servers);
        assert!(load(&mut bed, seconds).is_some());
        bed.world().hardware.iter_mut().for_each(|hardware| hardware.disk = DiskSpeed::UNLIMITED);
        load(&mut bed, 3);
        assert_eq!((bed.leader("S"), bed.elections()), (Some(0), elections), "{servers:?}");
    }
}

#[test]
fn a_leader_leaves_a_full_disk_only_if_a_quorum_has_room() {
    let mut bed = cluster();
    bed.leave_free(0, 1024 * KIB);
    assert!(load(&mut bed, 4).is_some());
    assert_ne!(bed.leader("S").unwrap(), 0);

    // The followers' last space is kept for a purge.
    let mut bed = cluster();
    bed.leave_free(1, 1024 * KIB);
    load(&mut bed, 2);
    bed.leave_free(0, 1024 * KIB);
    assert_eq!((load(&mut bed, 4), bed.leader("S")), (None, Some(0)));
}

#[test]
fn a_follower_that_outgrows_its_volume_keeps_its_wal_writable_and_returns_after_a_purge() {
    // A burst is larger than the WAL's spare segments and the reserve.
    let mut bed = Testbed::with(3, 1, |config, _| config.wal.segment_bytes = 256 * KIB as u64);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    bed.create_stream("OTHER", 3, json!({"storage": "memory"}));
    bed.leave_free(1, 2 * MIB);
    bed.run_for(3 * SECOND);
    // The follower gets its entries in bursts.
    bed.world().hardware[1].disk = DiskSpeed::syncing_in(50 * MILLISECOND);
    for _ in 0..10 {
        let tickets = Vec::from_iter((0..8).map(|_| bed.publish(0, "S", 900 * KIB)));
        assert!(bed.wait(tickets[7])["seq"].is_u64());
    }
    bed.run_for(3 * SECOND);
    assert_eq!(*bed.engine(1).wal_stats().stall.lock(), None);
    bed.move_leader("OTHER", 1);
    bed.kill(1);
    bed.start(1);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", "")["purged"], 80);
    let is_equal = |bed: &mut Testbed| {
        let replicas = bed.replicas("S");
        replicas.len() == 3
            && replicas.values().all(|own| own.contents.as_ref().is_some_and(|own| own.messages.is_empty()))
    };
    assert!(bed.run_until(60 * SECOND, is_equal));
    assert!(bed.run_until(10 * SECOND, |bed| bed.engine(1).health().faults().is_empty()));
}

/// Publishes to S at up to 25 MB/s until the followers are full, and checks that removing messages ends that.
/// Returns the number of accepted messages.
fn fill_followers(bed: &mut Testbed) -> u64 {
    let publish = |bed: &mut Testbed| {
        let ticket = bed.publish(0, "S", 50 * KIB);
        bed.run_for(2 * MILLISECOND);
        bed.wait(ticket)
    };
    bed.run_for(3 * SECOND);
    let mut answers = (0..200).map(|count| (count, publish(bed)));
    let (count, refusal) = answers.find(|(_, answer)| !answer["error"].is_null()).expect("no refusal");
    assert_eq!(refusal["error"]["err_code"], 10023);
    assert!(refusal["error"]["description"].as_str().unwrap().contains("too few of the stream's replicas"));
    assert_eq!(bed.engine(1).health().faults(), []);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", json!({"keep": 1}))["purged"], count - 1);
    bed.run_for(10 * SECOND);
    assert_eq!(publish(bed)["seq"], count + 1);
    count
}

#[test]
fn a_leader_refuses_messages_before_the_volumes_of_its_quorum_are_full() {
    for is_other_offline in [false, true] {
        let mut bed = Testbed::with(3, 1, |config, _| {
            (config.wal.segment_bytes, config.block_bytes) = (256 << 10, 256 << 10);
            config.checkpoint_bytes = 128 << 10;
        });
        bed.create_stream("S", 3, json!({}));
        bed.move_leader("S", 0);
        bed.leave_free(1, 6 * MIB);
        if is_other_offline {
            bed.kill(2)
        } else {
            bed.leave_free(2, 6 * MIB)
        }
        assert!(fill_followers(&mut bed) > 60);
    }
}

#[test]
fn a_leader_keeps_to_the_storage_limit_that_a_quorum_has() {
    for storage in ["file", "memory"] {
        let mut bed = Testbed::with(3, 1, |config, settings| {
            let bytes = match config.server_name.as_str() {
                "n0" => 64 << 20,
                "n1" => 2 << 20,
                _ => 1 << 20,
            };
            (settings.limits.storage_bytes_max, settings.limits.memory_bytes_max) = (bytes, bytes);
        });
        bed.create_stream("S", 3, json!({"storage": storage}));
        bed.move_leader("S", 0);
        assert_eq!(fill_followers(&mut bed), 40, "{storage}");
    }
}

#[test]
fn a_stream_grows_to_the_server_with_room_without_waiting_for_a_full_one() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 1, json!({"placement": {"tags": ["n0"]}}));
    let tickets = Vec::from_iter((0..24).map(|_| bed.publish(0, "S", 900 * KIB)));
    assert!(bed.wait(tickets[23])["seq"].is_u64());
    bed.leave_free(1, 0);
    (config["num_replicas"], config["placement"]) = (json!(3), json!(null));
    bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    let votes = |bed: &mut Testbed| {
        let info = bed.api(0, ACCOUNT, "STREAM.INFO.S", "");
        let mut peers = info["cluster"]["replicas"].as_array().into_iter().flatten();
        peers.any(|peer| peer["name"] == "n2" && peer["current"] == true && peer["pending"] != true)
    };
    assert!(bed.run_until(20 * SECOND, votes));
}

#[test]
fn a_memory_stream_never_waits_for_a_sync_of_its_neighbour() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    bed.create_stream("M", 1, json!({"storage": "memory"}));
    slow_down(&bed, &[0]);
    for _ in 0..3 {
        let file = bed.publish(0, "S", 10);
        bed.run_for(10 * MILLISECOND);
        let memory = bed.publish(0, "M", 10);
        bed.wait(file);
        assert!(bed.acked(file).unwrap() >= SLOW && bed.acked(memory).unwrap() < 20 * MILLISECOND);
    }
}

/// Each start begins a segment. The WAL's request for the oldest one arrives before the stream has replayed its log.
#[test]
fn an_idle_wal_shrinks_after_a_series_of_restarts() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    let ticket = bed.publish(0, "S", 10);
    bed.wait(ticket);
    let segments = |bed: &Testbed| {
        let files = bed.cluster.servers[0].disk.files();
        files.iter().filter(|file| file.to_string_lossy().contains("/log/0")).count()
    };
    for _ in 0..8 {
        bed.kill(0);
        bed.cluster.servers[0].start().unwrap();
        let until = bed.now() + 200 * MILLISECOND;
        bed.cluster.servers[0].process.as_mut().unwrap().shards_blocked_until = until;
        bed.run_for(100 * MILLISECOND);
    }
    assert!(segments(&bed) > 4, "{} segments at first", segments(&bed));
    bed.run_for(3000 * MILLISECOND);
    assert!(segments(&bed) <= 4, "{} segments remain", segments(&bed));
}

#[test]
fn reads_wait_for_at_most_the_first_slow_sync() {
    let mut bed = Testbed::new(1);
    ["S", "T"].iter().for_each(|name| drop(bed.create_stream(name, 1, json!({}))));
    slow_down(&bed, &[0]);
    let first = bed.publish(0, "S", 10);
    bed.wait(first);
    bed.publish(0, "S", 10);
    bed.run_for(10 * MILLISECOND);
    let before = bed.now();
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.T", "")["state"]["messages"], 0);
    assert!(bed.now() - before < 20 * MILLISECOND);
}

#[test]
fn the_checkpoints_that_free_a_wal_segment_do_not_start_in_one_turn() {
    const STREAMS: u64 = 100;
    let mut bed = Testbed::new(1);
    bed.create_stream("BIG", 1, json!({}));
    bed.create_stream("OTHER", 1, json!({"storage": "memory"}));
    for name in (0..STREAMS).map(|number| format!("S{number}")) {
        bed.create_stream(&name, 1, json!({}));
        bed.publish(0, &name, 10);
    }
    bed.run_for(SECOND);
    bed.world().hardware[0].cpu.operation = MILLISECOND;
    let mut probes = Vec::new();
    while bed.engine(0).counters().checkpoints.load(Relaxed) < STREAMS {
        assert!(probes.len() < 1000, "the WAL keeps its segments");
        bed.publish(0, "BIG", 100 * KIB);
        probes.push(bed.publish(0, "OTHER", 10));
        bed.run_for(20 * MILLISECOND);
    }
    bed.run_for(SECOND);
    let longest = probes.iter().map(|probe| bed.acked(*probe).unwrap()).max().unwrap();
    assert!(longest < STREAMS * MILLISECOND / 4, "{longest} ns");
}
