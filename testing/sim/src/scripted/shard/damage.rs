//! Damaged stream files.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use store::disk::fault::{EIO, ENOSPC, Effect, Operation, Rule};

use crate::cluster::{DiskSpeed, LinkSpeed, Outage};
use crate::message::{ACCOUNT, Message};
use crate::scripted::testbed::{KIB, MIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

fn store(bed: &mut Testbed, count: usize, bytes: usize) {
    for _ in 0..count {
        let ticket = bed.publish(0, "S", bytes);
        assert!(bed.wait(ticket)["seq"].is_u64());
    }
}

/// The sorted files of a server whose names end like this, without those that are set aside.
fn files(bed: &Testbed, server: usize, suffix: &str) -> Vec<PathBuf> {
    let mut files = bed.cluster.servers[server].disk.files();
    files.retain(|file| {
        file.to_string_lossy().ends_with(suffix) && file.iter().all(|part| part != "set-aside")
    });
    files.sort();
    files
}

fn offset_of(sequence: u64, block: &[u8]) -> Option<usize> {
    let mark = format!("<message {sequence}>");
    block.windows(mark.len()).position(|window| window == mark.as_bytes())
}

/// Moves an R1 stream or scales it up. `damage` hits its blocks before that, or in a restart during the copy.
fn copy_damaged(replicas: usize, is_interrupted: bool, damage: fn(&mut Vec<u8>)) {
    let mut bed = Testbed::with(3, 1, |config, _| config.block_bytes = 256 << 10);
    let mut config = bed.create_stream("S", 1, json!({"placement": {"tags": ["n0"]}}));
    for sequence in 1..=40 {
        let ticket =
            bed.send(0, ACCOUNT, Message::new("S.data", format!("<message {sequence}>{:10000}", "")));
        assert_eq!(bed.wait(ticket)["seq"], sequence);
    }
    config["placement"] = if replicas == 1 { json!({"tags": ["n1"]}) } else { json!(null) };
    config["num_replicas"] = replicas.into();
    if is_interrupted {
        bed.world().set_links(LinkSpeed::megabits(1));
        bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
        bed.run_for(SECOND);
    }
    bed.stop(0);
    let mut expected = Vec::from_iter(1..=40);
    for block in files(&bed, 0, ".blk") {
        assert!(bed.cluster.servers[0].disk.alter(&block, damage));
        let bytes = bed.cluster.servers[0].disk.read(&block).unwrap();
        expected.retain(|sequence| offset_of(*sequence, &bytes).is_none());
    }
    assert!((1..40).contains(&expected.len()));
    bed.world().set_links(LinkSpeed::UNLIMITED);
    bed.start(0);
    if !is_interrupted {
        bed.run_for(3 * SECOND);
        bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    }
    bed.run_for(15 * SECOND);
    // The loss has to be as durable as the copies that lack the messages.
    bed.kill(0);
    bed.start(0);
    bed.run_for(5 * SECOND);
    let images = bed.replicas("S");
    assert!(images.len() == replicas && images.contains_key(&1), "R{replicas}, {is_interrupted}");
    for image in images.into_values() {
        let messages = image.contents.expect("a replica is not intact").messages;
        assert_eq!(Vec::from_iter((1..=40).filter(|sequence| !messages.contains_key(sequence))), expected);
    }
}

#[test]
fn a_damaged_only_copy_moves_and_grows_without_its_unreadable_messages() {
    for (replicas, is_interrupted) in [(1, false), (3, false), (1, true), (3, true)] {
        copy_damaged(replicas, is_interrupted, |bytes| {
            for sequence in [3, 7, 11, 15, 19, 23, 27] {
                offset_of(sequence, bytes).into_iter().for_each(|at| bytes[at] ^= 1);
            }
        });
        copy_damaged(replicas, is_interrupted, |bytes| {
            bytes.truncate(offset_of(11, bytes).unwrap_or(usize::MAX))
        });
    }
}

/// The damage is so far from both ends of the stream that no digest check reads it in the meantime.
#[test]
fn a_replica_that_the_scrub_skipped_is_repaired_after_its_snapshot() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    store(&mut bed, 256, 64 * KIB);
    bed.stop(2);
    assert!(bed.cluster.servers[2].disk.flip_bit(&files(&bed, 2, ".blk")[2], 8 * 3 * MIB as u64));
    store(&mut bed, 96, 64 * KIB);
    bed.world().set_links(LinkSpeed::megabits(8));
    bed.start(2);
    let counts = |bed: &Testbed| {
        let counters = bed.engine(2).counters();
        (counters.snapshots.load(Relaxed), counters.repairs.load(Relaxed))
    };
    assert!(bed.run_until(15 * SECOND, |bed| counts(bed) == (1, 0)), "{:?}", counts(&bed));
    assert!(bed.run_until(10 * SECOND, |bed| counts(bed) == (1, 1)), "{:?}", counts(&bed));
    let replicas = bed.replicas("S");
    assert!(replicas[&2].contents.is_some() && replicas[&2].contents == replicas[&0].contents);
}

/// The leader is cut off at each step of a change from three replicas to two, and returns with the longest log and
/// a damaged checkpoint. It then cannot lead, and would not vote for the others.
#[test]
fn a_shrinking_stream_recovers_when_its_longest_log_needs_a_snapshot() {
    const LATENCY: u64 = SECOND / 100;
    for hops in 0..12 {
        let mut bed = Testbed::with(3, 1, |config, _| config.checkpoint_bytes = KIB as u64);
        let mut config = bed.create_stream("S", 3, json!({}));
        bed.move_leader("S", 0);
        store(&mut bed, 5, 2 * KIB);
        bed.world().set_links(LinkSpeed { latency: LATENCY, ..LinkSpeed::UNLIMITED });
        config["num_replicas"] = 2.into();
        bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
        bed.run_for(hops * LATENCY + LATENCY / 2);
        // Their answers are lost first, so that the followers learn what has committed but commit nothing more.
        [1, 2].into_iter().for_each(|peer| bed.world().break_link(peer, 0, Outage::Silent));
        bed.run_for(2 * LATENCY);
        [1, 2].into_iter().for_each(|peer| bed.world().break_link(0, peer, Outage::Silent));
        bed.publish(0, "S", 1);
        bed.run_for(LATENCY);
        bed.kill(0);
        let checkpoint = &files(&bed, 0, "/checkpoint")[0];
        assert!(bed.cluster.servers[0].disk.alter(checkpoint, |bytes| bytes.fill(0xee)));
        bed.world().repair_links();
        bed.start(0);
        assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S").is_some()), "after {hops} hops");
        bed.run_for(5 * SECOND);
        let replicas = bed.replicas("S");
        assert!(replicas.len() >= 2, "after {hops} hops");
        for image in replicas.into_values() {
            assert_eq!(Vec::from_iter(image.contents.unwrap().messages.into_keys()), [1, 2, 3, 4, 5]);
        }
    }
}

/// The replica restarts between the deletion of its damaged files and the first checkpoint of its snapshot.
#[test]
fn an_interrupted_install_is_not_reported_as_damage() {
    let mut bed = Testbed::with(3, 1, |config, _| config.checkpoint_bytes = MIB as u64);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    store(&mut bed, 64, 64 * KIB);
    bed.stop(2);
    assert!(bed.cluster.servers[2].disk.alter(&files(&bed, 2, "/checkpoint")[0], |bytes| bytes.fill(0xee)));
    bed.world().set_links(LinkSpeed::megabits(2));
    bed.start(2);
    assert!(bed.run_until(10 * SECOND, |bed| files(bed, 2, "/checkpoint").is_empty()));
    assert!(bed.run_until(20 * SECOND, |bed| !files(bed, 2, ".blk").is_empty()));
    assert!(files(&bed, 2, "/checkpoint").is_empty());
    bed.kill(2);
    bed.start(2);
    assert_eq!(bed.engine(2).health().faults(), []);
}

/// The replica loses power at each sync that ends its install, so that its files can be ahead of its log. The leader
/// restarts from an older checkpoint, and needs this replica to commit again.
#[test]
fn a_replica_whose_files_are_ahead_of_a_restarted_leader_completes_its_install() {
    const SYNC: u64 = 20 * MILLISECOND;
    for syncs in 0..12 {
        let mut bed = Testbed::with(3, 1, |config, _| {
            (config.checkpoint_bytes, config.wal.segment_bytes) = (32 * KIB as u64, 64 * KIB as u64);
        });
        bed.create_stream("S", 3, json!({}));
        bed.move_leader("S", 0);
        bed.stop(2);
        store(&mut bed, 12, 40 * KIB);
        bed.run_for(SECOND);
        store(&mut bed, 2, 1);
        bed.world().hardware[2].disk = DiskSpeed::syncing_in(SYNC);
        bed.start(2);
        assert!(bed.run_until(10 * SECOND, |bed| !files(bed, 2, ".blk").is_empty()));
        bed.run_for(syncs * SYNC);
        bed.cluster.servers.iter_mut().for_each(|server| server.cut_power());
        [0, 2].into_iter().for_each(|server| bed.start(server));
        assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S").is_some()), "after {syncs} syncs");
        store(&mut bed, 1, 1);
        assert!(bed.run_until(SECOND, |bed| bed.replicas("S").values().all(|image| image.messages == 15)));
    }
}

/// Kills the first of these servers whose blocks go, and returns it. Its disk is left as it was a millisecond earlier,
/// but without the blocks.
fn crash_when_blocks_go(bed: &mut Testbed, servers: [usize; 2]) -> usize {
    for _ in 0..10 * SECOND / MILLISECOND {
        let earlier = servers.map(|server| (server, bed.cluster.servers[server].disk.fork(1)));
        bed.run_for(MILLISECOND);
        if let Some((server, disk)) = earlier.into_iter().find(|(own, _)| files(bed, *own, ".blk").is_empty())
        {
            bed.kill(server);
            bed.cluster.servers[server].disk = disk;
            for block in files(bed, server, ".blk") {
                assert!(bed.cluster.servers[server].disk.vanish(&block));
            }
            return server;
        }
    }
    panic!("{servers:?} keep their blocks");
}

/// Two of four replicas are lost. One survivor founds an epoch, and the other deletes its copy for a snapshot before
/// its descriptor says so. Either its checkpoint or its log then refers to missing blocks.
#[test]
fn an_interrupted_wipe_is_not_reported_as_damage() {
    for checkpoint_bytes in [KIB, 64 * MIB] {
        let mut bed = Testbed::with(5, 1, move |config, _| {
            (config.checkpoint_bytes, config.busy_bytes) = (checkpoint_bytes as u64, 64);
        });
        bed.create_stream("S", 4, json!({}));
        store(&mut bed, 8, 4 * KIB);
        bed.run_for(SECOND);
        let holders = Vec::from_iter(bed.replicas("S").into_keys());
        // No sync ends within the millisecond that the crash takes back.
        holders[..2]
            .iter()
            .for_each(|own| bed.world().hardware[*own].disk = DiskSpeed::syncing_in(10 * MILLISECOND));
        holders[2..].iter().for_each(|lost| drop(bed.wipe(*lost)));
        holders[2..].iter().for_each(|lost| bed.start(*lost));
        let server = crash_when_blocks_go(&mut bed, [holders[0], holders[1]]);
        bed.start(server);
        assert_eq!(bed.engine(server).health().faults(), [], "checkpoint_bytes {checkpoint_bytes}");

        // In the current epoch, a missing block is damage.
        bed.run_for(10 * SECOND);
        assert_eq!(bed.replicas("S")[&server].messages, 8);
        bed.kill(server);
        assert!(bed.cluster.servers[server].disk.vanish(&files(&bed, server, ".blk")[0]));
        bed.start(server);
        assert_ne!(bed.engine(server).health().faults(), [], "checkpoint_bytes {checkpoint_bytes}");
    }
}

/// The power fails before the WAL records the stream's first checkpoint, which is then destroyed.
#[test]
fn a_replayed_purge_spares_later_messages_after_the_loss_of_a_checkpoint() {
    let mut bed = Testbed::new(1);
    bed.create_stream("S", 1, json!({}));
    store(&mut bed, 3, 10);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", "")["purged"], 3);
    store(&mut bed, 2, 10);
    let before = bed.cluster.servers[0].disk.fork(1);
    bed.stop(0);
    let disk = &bed.cluster.servers[0].disk;
    for segment in files(&bed, 0, ".wal") {
        assert!(disk.alter(&segment, |bytes| *bytes = before.read(&segment).unwrap()));
    }
    assert!(disk.alter(&files(&bed, 0, "/checkpoint")[0], |bytes| bytes.fill(0xee)));
    bed.start(0);
    let contents = bed.replicas("S").remove(&0).and_then(|image| image.contents).unwrap();
    assert_eq!(Vec::from_iter(contents.messages.into_keys()), [4, 5]);
    assert_eq!(bed.engine(0).health().faults().len(), 1);
}

/// The stream's checkpoint fails for lack of space, so the purge runs while the stream is reopened.
#[test]
fn a_purge_on_a_full_disk_takes_a_log_index() {
    let mut bed = Testbed::with(1, 1, |config, _| config.checkpoint_bytes = KIB as u64);
    bed.create_stream("S", 1, json!({}));
    bed.cluster.servers[0]
        .disk
        .inject(Rule::new(Operation::Sync, Effect::Fail(ENOSPC)).at("/streams/").once());
    store(&mut bed, 1, 2 * KIB);
    assert!(bed.run_until(SECOND / 2, |bed| !bed.engine(0).health().faults().is_empty()));
    let before = bed.replicas("S")[&0].applied;
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", "")["purged"], 1);
    bed.run_for(SECOND);
    // The new term's empty entry follows the purge, also after a restart.
    assert_eq!(bed.replicas("S")[&0].applied, before + 2);
    bed.cluster.servers[0].cut_power();
    bed.start(0);
    store(&mut bed, 1, 10);
    let contents = bed.replicas("S").remove(&0).and_then(|image| image.contents).unwrap();
    assert_eq!(Vec::from_iter(contents.messages.into_keys()), [2]);
}

/// A stream with 64 messages in several blocks, on all servers.
fn checkpointed(servers: usize) -> Testbed {
    let mut bed = Testbed::with(servers, 1, |config, _| config.checkpoint_bytes = MIB as u64);
    bed.create_stream("S", servers, json!({}));
    bed.move_leader("S", 0);
    store(&mut bed, 64, 64 * KIB);
    bed
}

#[test]
fn a_damaged_copy_is_deleted_once_it_is_replaced() {
    for servers in [2, 3] {
        let mut bed = checkpointed(servers);
        bed.stop(1);
        assert!(
            bed.cluster.servers[1].disk.alter(&files(&bed, 1, "/checkpoint")[0], |bytes| bytes.fill(0xee))
        );
        bed.start(1);
        bed.run_for(20 * SECOND);
        assert_eq!(bed.engine(1).set_aside(), []);
        assert_eq!(bed.engine(1).health().faults(), []);
    }
}

#[test]
fn a_copy_that_does_not_open_is_replaced_after_a_read_error_and_reopened_after_a_write_error() {
    for (servers, operation, snapshots) in
        [(1, Operation::Write, 0), (3, Operation::Write, 0), (3, Operation::Read, 1)]
    {
        let (mut bed, server) = (checkpointed(servers), servers - 1);
        bed.run_for(SECOND);
        bed.stop(server);
        // Opening cuts this off.
        let (disk, blocks) = (&bed.cluster.servers[server].disk, files(&bed, server, ".blk"));
        assert!(disk.alter(&blocks[0], |bytes| bytes.push(0)));
        disk.inject(Rule::new(operation, Effect::Fail(EIO)).at("/streams/").once());
        bed.start(server);
        let has_fault = |bed: &mut Testbed| !bed.engine(server).health().faults().is_empty();
        assert!(bed.run_until(SECOND, has_fault), "{operation:?}");
        bed.run_for(20 * SECOND);
        assert_eq!(bed.engine(server).health().faults(), []);
        assert_eq!(bed.replicas("S")[&server].messages, 64);
        assert_eq!(bed.engine(server).counters().snapshots.load(Relaxed), snapshots, "{operation:?}");
    }
}

#[test]
fn without_room_for_two_a_damaged_copy_is_deleted_only_if_the_others_are_a_majority() {
    for (servers, kept) in [(2, vec![16]), (3, vec![])] {
        let limit = 5 * MIB as u64 / 2;
        let mut bed =
            Testbed::with(servers, 1, move |_, settings| settings.limits.indexed_storage_bytes_max = limit);
        bed.create_stream("S", servers, json!({}));
        bed.move_leader("S", 0);
        store(&mut bed, 16, 64 * KIB);
        bed.run_for(SECOND);
        bed.stop(1);
        let checkpoint = &files(&bed, 1, "/checkpoint")[0];
        assert!(bed.cluster.servers[1].disk.alter(checkpoint, |bytes| bytes.fill(0xee)));
        bed.start(1);
        bed.run_for(20 * SECOND);
        assert_eq!(Vec::from_iter(bed.set_aside(1).iter().map(|(_, messages)| messages.len())), kept);
        assert_eq!(bed.engine(1).health().faults(), []);
    }
}

#[test]
fn a_damaged_copy_is_kept_if_the_others_cannot_replace_it() {
    let mut bed = Testbed::with(3, 1, |config, _| config.block_bytes = 256 << 10);
    bed.create_stream("S", 3, json!({}));
    store(&mut bed, 10, 60 * KIB);
    bed.run_for(SECOND);
    for (server, damaged) in ["/1.blk", "/checkpoint", "/1.blk"].into_iter().enumerate() {
        bed.stop(server);
        let file = &files(&bed, server, damaged)[0];
        assert!(bed.cluster.servers[server].disk.alter(file, |bytes| bytes.fill(0xee)));
    }
    (0..3).for_each(|server| bed.start(server));
    for _ in ["before a rescue", "after it"] {
        bed.run_for(30 * SECOND);
        assert_eq!(bed.set_aside(1)[0].1.len(), 10);
        bed.api(0, ACCOUNT, "STREAM.RESCUE.S", "");
    }
}

#[test]
fn damage_on_every_replica_names_a_remedy_that_works() {
    let rescue = |file: &str, damage: fn(&mut Vec<u8>)| {
        let mut bed = checkpointed(3);
        for server in 0..3 {
            bed.stop(server);
            assert!(bed.cluster.servers[server].disk.alter(&files(&bed, server, file)[0], damage));
        }
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(40 * SECOND);
        let faults = format!("{:?}", bed.engine(0).health().faults());
        assert!(faults.contains("request $JS.API.STREAM.RESCUE.S "), "{faults}");
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.RESCUE.S", "")["success"], true);
        bed.run_for(20 * SECOND);
        assert_eq!(bed.engine(0).health().faults(), []);
        bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"].take()
    };
    assert_eq!(rescue(".blk", |bytes| bytes[100 * KIB] ^= 1), 63);
    assert_eq!(rescue("/checkpoint", |bytes| bytes.fill(0xee)), 64);
}

#[test]
fn a_gap_in_the_wal_of_an_only_copy_stays_in_the_health_of_a_clustered_server() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"placement": {"tags": [crate::cluster::server_name(0)]}}));
    store(&mut bed, 5, 100);
    bed.kill(0);
    let flip = |bytes: &mut Vec<u8>| {
        if let Some(at) = bytes.windows(100).position(|window| window == [b'x'; 100]) {
            bytes[at] ^= 1;
        }
    };
    files(&bed, 0, ".wal").iter().for_each(|path| assert!(bed.cluster.servers[0].disk.alter(path, flip)));
    bed.start(0);
    bed.run_for(20 * SECOND);
    assert_eq!(bed.leader("S"), Some(0));
    assert!(bed.engine(0).health().faults().iter().any(|report| &*report.stream == "S"));
}

#[test]
fn a_block_that_returns_after_a_scale_up_is_kept_unused() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"placement": {"tags": ["n0"]}}));
    store(&mut bed, 3, 10);
    bed.stop(0);
    let block = files(&bed, 0, ".blk").remove(0);
    let away = block.with_extension("away");
    let restart_with = |bed: &mut Testbed, from: &PathBuf, to: &PathBuf| {
        store::disk::Disk::rename(&bed.cluster.servers[0].disk, from, to).unwrap();
        bed.start(0);
        bed.run_for(5 * SECOND);
        format!("{:?}", bed.engine(0).health().faults())
    };
    restart_with(&mut bed, &block, &away);
    store(&mut bed, 1, 10);
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", json!({"name": "S", "subjects": ["S.>"], "num_replicas": 3}));
    bed.run_for(5 * SECOND);
    bed.stop(0);
    assert!(restart_with(&mut bed, &away, &block).contains("move it away"));
    assert!(bed.replicas("S").into_values().all(|image| image.contents.unwrap().messages.len() == 1));
    bed.stop(0);
    assert_eq!(restart_with(&mut bed, &block, &away), "[]");
}

#[test]
fn a_scale_down_repairs_the_last_copy_first() {
    let mut bed = checkpointed(3);
    bed.run_for(60 * SECOND);
    assert!(bed.cluster.servers[0].disk.flip_bit(&files(&bed, 0, ".blk")[0], 8 * 100 * KIB as u64));
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", json!({"name": "S", "subjects": ["S.>"], "num_replicas": 1}));
    assert!(bed.run_until(5 * SECOND, |bed| bed.images(false).len() == 1));
    assert_eq!(bed.engine(0).counters().repairs.load(Relaxed), 1);
    bed.cluster.servers[0].cut_power();
    bed.start(0);
    bed.run_for(5 * SECOND);
    assert_eq!(bed.replicas("S").remove(&0).and_then(|image| image.contents).unwrap().messages.len(), 64);
}

#[test]
fn a_move_sets_a_block_aside_that_was_put_back_but_not_yet_read() {
    use store::disk::Disk as _;
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 1, json!({"placement": {"tags": ["n0"]}}));
    store(&mut bed, 3, 10);
    bed.stop(0);
    let block = files(&bed, 0, "/1.blk").remove(0);
    let away = block.with_extension("away");
    bed.cluster.servers[0].disk.rename(&block, &away).unwrap();
    bed.start(0);
    bed.run_for(10 * SECOND);
    store(&mut bed, 1, 10);
    bed.cluster.servers[0].disk.rename(&away, &block).unwrap();
    config["placement"] = json!({"tags": ["n1"]});
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    bed.run_for(20 * SECOND);
    assert_eq!(bed.set_aside(0)[0].1.len(), 4);
}

#[test]
fn the_scrub_reaches_every_stream_beside_one_that_outgrows_it() {
    let mut bed = Testbed::new(3);
    for stream in ["BEFORE", "S", "AFTER"] {
        bed.create_stream(stream, 3, json!({}));
        (0..80).for_each(|_| _ = bed.publish(0, stream, 64 * KIB));
        bed.run_for(SECOND);
    }
    bed.stop(2);
    let blocks = files(&bed, 2, "/1.blk");
    assert!([0, 2].iter().all(|at| bed.cluster.servers[2].disk.flip_bit(&blocks[*at], 8 * MIB as u64)));
    bed.start(2);
    for _ in 0..10 {
        store(&mut bed, 48, 64 * KIB);
        bed.run_for(SECOND);
    }
    assert_eq!(bed.engine(2).counters().repairs.load(Relaxed), 2);
}
