//! Fixed sequences of faults that random runs reach too rarely.

use std::path::Path;

use serde_json::json;
use store::disk::fault::FaultDisk;

use super::data_loss::CATALOGUE;
use super::state::Run;
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::{MILLISECOND, NEVER, SECOND};

const STREAM: &str = "S";

fn config(replicas: i64) -> serde_json::Value {
    json!({"name": STREAM, "subjects": ["S.*"], "storage": "file", "num_replicas": replicas, "max_msgs": -1})
}

/// Three servers and a stream with an acknowledged message.
fn cluster(seed: u64, replicas: i64) -> Run {
    let mut run = Run::new(seed, None);
    (0..3).for_each(|_| run.cluster.add_server(false));
    run.recover_and_audit().unwrap();
    run.clients.create_stream(serde_json::from_value(config(replicas)).unwrap());
    run.advance(SECOND).unwrap();
    run.recover_and_audit().unwrap();
    assert_eq!(run.clients.acknowledged, 1);
    run
}

fn leader(run: &mut Run) -> usize {
    run.await_convergence().unwrap()[STREAM].images[0].server
}

/// Restarts all servers cleanly, which writes their catalogue files, and returns those.
fn saved_catalogues(run: &mut Run) -> Vec<Option<Vec<u8>>> {
    run.cluster.servers.iter_mut().flat_map(|server| &mut server.process).for_each(|own| own.shut_down());
    run.advance(3 * SECOND).unwrap();
    let files = Vec::from_iter(run.cluster.servers.iter().map(|own| own.disk.read(Path::new(CATALOGUE))));
    assert!(files.iter().all(Option::is_some));
    run.recover_and_audit().unwrap();
    files
}

fn move_away(run: &mut Run, from: usize) {
    let path = format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.{STREAM}");
    run.clients.administer(SYSTEM_ACCOUNT, &path, json!({"server": server_name(from)}));
    run.advance(SECOND).unwrap();
    assert_ne!(leader(run), from);
}

#[test]
fn an_outdated_catalogue_does_not_delete_a_stream_that_has_moved_to_the_server() {
    let mut run = cluster(1, 1);
    let (mut old, first) = (saved_catalogues(&mut run), leader(&mut run));
    move_away(&mut run, first);
    saved_catalogues(&mut run);
    let second = leader(&mut run);
    run.replace_catalogue(second, old.swap_remove(second));
    run.recover_and_audit().unwrap();
}

#[test]
fn an_outdated_catalogue_does_not_recreate_a_stream_that_has_left_the_server() {
    let mut run = cluster(1, 1);
    let (mut old, first) = (saved_catalogues(&mut run), leader(&mut run));
    move_away(&mut run, first);
    saved_catalogues(&mut run);
    run.replace_catalogue(first, old.swap_remove(first));
    run.cluster.servers.iter_mut().for_each(|server| server.kill());
    run.start(first).unwrap();
    run.advance(5 * SECOND).unwrap();
    let probe = run.clients.probe(STREAM);
    run.advance(SECOND).unwrap();
    assert_eq!(run.clients.answers.get(&probe), None);
    run.recover_and_audit().unwrap();
}

#[test]
fn an_outdated_catalogue_does_not_empty_the_log_of_a_voter() {
    let mut run = cluster(1, 3);
    let (mut old, kept) = (saved_catalogues(&mut run), leader(&mut run));
    for replicas in [1, 3] {
        run.clients.administer(ACCOUNT, &format!("STREAM.UPDATE.{STREAM}"), config(replicas));
        run.advance(SECOND).unwrap();
        assert_eq!(run.await_convergence().unwrap()[STREAM].images.len() as i64, replicas);
    }
    saved_catalogues(&mut run);
    let snapshots = run.counts["snapshots installed"];
    // At least one of the two has a new replica id.
    for victim in [(kept + 1) % 3, (kept + 2) % 3] {
        run.replace_catalogue(victim, old[victim].take());
        run.recover_and_audit().unwrap();
    }
    assert_eq!(run.counts["snapshots installed"], snapshots);
}

#[test]
fn a_hibernating_stream_leaves_a_blocked_shard() {
    let mut run = cluster(1, 3);
    run.advance(3 * SECOND).unwrap();
    let images = &run.await_convergence().unwrap()[STREAM].images;
    assert!(images.iter().all(|image| image.status.raft.unwrap().hibernates));
    run.cluster.servers[images[0].server].process.as_mut().unwrap().shards_blocked_until = NEVER;
    run.advance(6 * SECOND).unwrap();
    let probe = run.clients.probe(STREAM);
    run.advance(SECOND).unwrap();
    assert_eq!(run.clients.answers.get(&probe).map(|answer| &answer["seq"]), Some(&json!(2)));
    run.recover_and_audit().unwrap();
}

#[test]
fn a_follower_that_falls_behind_drops_appends_and_catches_up_later() {
    let mut run = cluster(1, 3);
    // Each start draws its limits anew.
    while run.cluster.servers[0].engine().unwrap().config().inflight_bytes_max > 2 << 10 {
        run.cluster.servers[0].kill();
        run.await_convergence().unwrap();
    }
    if leader(&mut run) == 0 {
        run.clients.administer(ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{STREAM}"), "");
        run.advance(SECOND).unwrap();
    }
    run.cluster.servers[0].process.as_mut().unwrap().shards_blocked_until = NEVER;
    for _ in 0..100 {
        run.clients.probe(STREAM);
        run.advance(SECOND / 100).unwrap();
    }
    assert_eq!(run.clients.acknowledged, 101);
    run.recover_and_audit().unwrap();
    assert!(run.counts["shed batches"] > 0);
}

/// While the routes of its previous process linger, a restarted server looks like a copy of that store.
#[test]
fn a_refused_server_serves_once_it_is_the_meta_leader() {
    let meta_leader = |run: &Run, server: usize| {
        let view = run.cluster.servers[server].engine().unwrap().cluster();
        (0..3).find(|index| view.servers[&view.meta_leader.unwrap()].name == server_name(*index)).unwrap()
    };
    let has_taken_over = |seed| {
        let mut run = cluster(seed, 3);
        let first = meta_leader(&run, 0);
        let restarted = (first + 1) % 3;
        run.cluster.world.lock().linger(restarted, 2 * SECOND);
        run.cluster.servers[restarted].kill();
        run.start(restarted).unwrap();
        run.advance(SECOND).unwrap();
        assert_eq!(run.cluster.servers[restarted].engine().unwrap().cluster().problems.len(), 1);
        run.cluster.servers[first].kill();
        run.advance(5 * SECOND).unwrap();
        let second = meta_leader(&run, restarted);
        run.recover_and_audit().unwrap();
        second == restarted
    };
    assert!((0..50).any(has_taken_over));
}

#[test]
fn an_empty_server_that_has_ended_replaces_no_member() {
    let mut run = cluster(1, 3);
    let view = run.cluster.servers[0].engine().unwrap().cluster();
    let member = usize::from(view.meta_leader == Some(view.node));
    run.cluster.world.lock().linger(member, SECOND);
    run.cluster.servers[member].kill();
    let store = std::mem::replace(&mut run.cluster.servers[member].disk, FaultDisk::new(1));
    run.start(member).unwrap();
    // It is refused, and ends between two of its heartbeats.
    run.advance(650 * MILLISECOND).unwrap();
    run.cluster.world.lock().linger(member, 3 * SECOND);
    run.cluster.servers[member].kill();
    run.advance(3 * SECOND).unwrap();
    run.cluster.servers[member].disk = store;
    run.recover_and_audit().unwrap();
}

#[test]
fn a_memory_consumer_survives_the_loss_of_one_of_two_replicas() {
    let mut run = cluster(1, 2);
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "mem_storage": true});
    let body = json!({"stream_name": STREAM, "config": config});
    run.clients.administer(ACCOUNT, &format!("CONSUMER.CREATE.{STREAM}.c"), body);
    run.advance(SECOND).unwrap();
    let victim = leader(&mut run);
    run.wipe(victim).unwrap();
    run.recover_and_audit().unwrap();
    for image in &run.await_convergence().unwrap()[STREAM].images {
        assert!(image.contents.as_ref().unwrap().consumers.contains_key("c"));
    }
}
