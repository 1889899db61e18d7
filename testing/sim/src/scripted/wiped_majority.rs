//! A cluster whose majority returns with empty stores.

use std::sync::Arc;

use serde_json::json;
use store::disk::fault::FaultDisk;

use super::testbed::Testbed;
use crate::cluster::{LinkSpeed, Outage};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::{MILLISECOND, SECOND};

/// Stopped servers with a stream on all of them, the cluster's id, and the disks that the first `wiped` have lost.
fn stopped(servers: usize, wiped: usize) -> (Testbed, u64, Vec<FaultDisk>) {
    let mut bed = Testbed::new(servers);
    bed.create_stream("S", servers, json!({}));
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket);
    bed.run_for(2 * SECOND);
    let id = bed.engine(0).cluster().id;
    (wiped..servers).for_each(|server| bed.kill(server));
    let disks = (0..wiped).map(|server| bed.wipe(server)).collect();
    (bed, id, disks)
}

fn assert_whole(bed: &mut Testbed, servers: usize, id: u64) {
    for server in 0..servers {
        let view = bed.engine(server).cluster();
        assert_eq!((view.id, view.size, view.meta.problem), (id, servers, None), "n{server}");
    }
    let copies = bed.replicas("S").into_values().map(|image| image.contents.unwrap().messages.len());
    assert_eq!(Vec::from_iter(copies), vec![1; servers]);
}

/// Follows the advice of the last server, which has its store.
fn rescue(bed: &mut Testbed) {
    let via = bed.cluster.servers.len() - 1;
    let view = bed.engine(via).cluster();
    assert_eq!(view.meta_leader, None);
    assert!(view.problems[0].contains("request $JS.API.META.RESCUE"), "{:?}", view.problems);
    bed.api(via, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
    bed.run_for(15 * SECOND);
}

#[test]
fn the_remaining_stores_continue_by_themselves_only_if_they_are_half() {
    for (servers, wiped) in [(2, 1), (4, 2), (3, 2), (5, 3), (5, 4)] {
        let (mut bed, id, _) = stopped(servers, wiped);
        (0..servers - 1).for_each(|server| bed.start(server));
        bed.run_for(30 * SECOND);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.CREATE.T", json!({"name": "T"}))["error"]["err_code"], 10008);
        bed.start(servers - 1);
        bed.run_for(15 * SECOND);
        if 2 * wiped > servers {
            rescue(&mut bed);
        }
        assert_whole(&mut bed, servers, id);
        assert!((0..servers).all(|server| bed.set_aside(server).is_empty()), "no copy has other messages");
    }
}

#[test]
fn a_pinned_cluster_waits_for_its_real_stores() {
    let (mut bed, id, disks) = stopped(3, 2);
    bed.cluster.servers[2].configure = Some(Arc::new(move |_, settings| settings.cluster_id = Some(id)));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(30 * SECOND);
    assert_eq!(bed.meta_leader(2), None);
    for (server, disk) in disks.into_iter().enumerate() {
        bed.kill(server);
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
    }
    bed.run_for(15 * SECOND);
    assert_whole(&mut bed, 3, id);
}

#[test]
fn the_real_stores_can_return_one_at_a_time_after_the_rescue() {
    let (mut bed, id, disks) = stopped(3, 2);
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    rescue(&mut bed);
    for (server, disk) in disks.into_iter().enumerate() {
        bed.kill(server);
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
        bed.run_for(15 * SECOND);
    }
    assert_whole(&mut bed, 3, id);
}

#[test]
fn a_stream_waits_for_its_missing_majority_and_continues_when_one_store_returns() {
    let mut bed = Testbed::new(5);
    bed.create_stream("S", 3, json!({}));
    let [behind, first, second] = Vec::from_iter(bed.replicas("S").into_keys())[..] else { panic!() };
    bed.move_leader("S", first);
    bed.stop(behind);
    let ticket = bed.publish(first, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 1);
    let [volume, _] = [first, second].map(|server| bed.wipe(server));
    [behind, first, second].into_iter().for_each(|server| bed.start(server));
    bed.run_for(20 * SECOND);
    let view = bed.engine(bed.meta_leader(behind).unwrap()).cluster();
    assert!(view.problems[0].contains("request $JS.API.STREAM.RESCUE.S "), "{:?}", view.problems);

    bed.kill(first);
    bed.cluster.servers[first].disk = volume;
    bed.start(first);
    bed.run_for(20 * SECOND);
    assert_eq!(Vec::from_iter(bed.replicas("S").into_values().map(|image| image.messages)), [1; 3]);
    assert!((0..5).all(|server| bed.engine(server).cluster().problems.is_empty()));
}

#[test]
fn a_leader_that_is_losing_its_quorum_does_not_replace_the_stores_that_it_needs() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket);
    let (id, leader) = (bed.engine(0).cluster().id, bed.meta_leader(0).unwrap());
    let volumes = [1, 2].map(|offset| (leader + offset) % 3).map(|server| (server, bed.wipe(server)));
    volumes.iter().for_each(|(server, _)| bed.start(*server));
    for (server, volume) in volumes {
        bed.run_for(10 * SECOND);
        bed.kill(server);
        bed.cluster.servers[server].disk = volume;
        bed.start(server);
    }
    bed.run_for(15 * SECOND);
    assert_whole(&mut bed, 3, id);
}

#[test]
fn a_returning_store_follows_a_leader_that_its_catalogue_lists_as_replaced() {
    let (mut bed, id, mut disks) = stopped(3, 1);
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    bed.stop(1);
    disks.push(bed.wipe(1));
    bed.start(1);
    for (server, disk) in disks.into_iter().enumerate() {
        bed.run_for(15 * SECOND);
        let preferred = json!({"placement": {"preferred": crate::cluster::server_name(0)}});
        if bed.meta_leader(2) != Some(0) {
            bed.api(2, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", preferred);
        }
        bed.run_for(SECOND);
        assert_eq!(bed.meta_leader(2), Some(0));
        bed.kill(server);
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
    }
    bed.run_for(15 * SECOND);
    assert_whole(&mut bed, 3, id);
}

#[test]
fn a_returning_store_that_leads_and_commits_its_own_replacement_takes_its_place_back() {
    assert_rejoins_as_leader(Outage::Closed);
}

#[test]
fn a_returning_store_that_leads_and_commits_its_own_new_id_hands_over() {
    assert_rejoins_as_leader(Outage::Silent);
}

/// The old leader begins to take the store back only while it has not noticed the `outage` of its link to the third server.
fn assert_rejoins_as_leader(outage: Outage) {
    let mut has_led = false;
    for delay in (0..25).map(|step| step * 20 * MILLISECOND) {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({}));
        let ticket = bed.publish(0, "S", 1);
        bed.wait(ticket);
        bed.run_for(SECOND);
        let (id, leader) = (bed.engine(0).cluster().id, bed.meta_leader(0).unwrap());
        let [returning, behind] = [1, 2].map(|offset| (leader + offset) % 3);
        // The replacement reaches only the returning store, whose answer may come too late for the leader.
        bed.world().break_link(leader, behind, Outage::Silent);
        bed.world().set_link(
            leader,
            returning,
            LinkSpeed { latency: 20 * MILLISECOND, ..LinkSpeed::UNLIMITED },
        );
        let volume = bed.wipe(returning);
        bed.start(returning);
        bed.run_for(200 * MILLISECOND);
        bed.world().break_link(leader, behind, outage);
        bed.world().break_link(returning, behind, Outage::Closed);
        bed.kill(returning);
        bed.cluster.servers[returning].disk = volume;
        bed.start(returning);
        bed.run_for(delay);
        bed.kill(leader);
        bed.world().break_link(leader, behind, Outage::Closed);
        bed.world().repair_links();
        has_led |=
            (0..3000).any(|_| bed.run_until(MILLISECOND, |bed| bed.meta_leader(behind) == Some(returning)));
        bed.run_for(SECOND);
        bed.start(leader);
        bed.run_for(15 * SECOND);
        assert_whole(&mut bed, 3, id);
    }
    assert!(has_led);
}

#[test]
fn a_survivor_that_loses_power_at_any_step_of_its_rescue_repeats_it_or_asks_for_that() {
    for writes in 1.. {
        let mut bed = Testbed::with(3, 1, |_, settings| settings.is_ephemeral = true);
        bed.create_stream("S", 3, json!({}));
        let ticket = bed.publish(0, "S", 1);
        bed.wait(ticket);
        bed.run_for(2 * SECOND);
        let id = bed.engine(0).cluster().id;
        (0..2).for_each(|server| _ = bed.wipe(server));
        (0..2).for_each(|server| bed.start(server));
        bed.cluster.servers[2].disk.crash_at(writes);
        let has_failed = |bed: &mut Testbed| bed.cluster.servers[2].process.is_none();
        assert!(bed.run_until(15 * SECOND, |bed| has_failed(bed) || bed.engine(1).cluster().id == id));
        if bed.engine(1).cluster().id == id {
            return assert!(writes > 5, "the rescue has only {writes} steps");
        }
        bed.start(2);
        bed.run_for(15 * SECOND);
        // Without its log, a server cannot tell how old its catalogue is.
        if bed.engine(2).cluster().meta.raft.is_some_and(|raft| raft.term == 0) {
            rescue(&mut bed);
        }
        assert_whole(&mut bed, 3, id);
    }
}

#[test]
fn a_server_whose_rescue_was_interrupted_names_the_remedy_once_the_others_return() {
    let asks = (2..32).step_by(3).filter(|writes| {
        let (mut bed, id, disks) = stopped(3, 2);
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(15 * SECOND);
        bed.cluster.servers[2].disk.crash_at(*writes);
        bed.send_api(2, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
        bed.run_for(SECOND);
        (0..3).for_each(|server| bed.kill(server));
        bed.cluster.servers[2].disk.crash_at(u64::from(u32::MAX));
        bed.cluster.servers.iter_mut().zip(disks).for_each(|(server, disk)| server.disk = disk);
        (0..3).for_each(|server| bed.start(server));
        bed.run_for(20 * SECOND);
        let asks = bed.engine(2).cluster().problems.iter().any(|own| own.contains("midst of a rescue"));
        if asks {
            bed.wipe(2);
            bed.start(2);
            bed.run_for(20 * SECOND);
        }
        assert_whole(&mut bed, 3, id);
        asks
    });
    assert!(asks.count() > 0);
}

#[test]
fn a_majority_on_old_copies_is_told_to_rescue() {
    let (mut bed, id, _) = stopped(3, 0);
    let copies = [0, 1].map(|server| bed.cluster.servers[server].disk.fork(1));
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    (0..2).for_each(|server| bed.kill(server));
    for (server, disk) in copies.into_iter().enumerate() {
        bed.cluster.servers[server].disk = disk;
        bed.start(server);
        bed.run_for(10 * SECOND);
    }
    rescue(&mut bed);
    assert_whole(&mut bed, 3, id);
}

#[test]
fn two_rescues_that_did_not_know_of_each_other_merge_and_erase_nothing() {
    let (mut bed, id, _) = stopped(3, 0);
    for (server, name) in [(1, "A"), (2, "B")] {
        bed.start(server);
        bed.run_for(10 * SECOND);
        bed.api(server, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
        bed.run_for(10 * SECOND);
        let config = json!({"name": name, "subjects": [format!("{name}.*")]});
        bed.api(server, ACCOUNT, &format!("STREAM.CREATE.{name}"), config);
        let ticket = bed.publish(server, name, 1);
        assert_eq!(bed.wait(ticket)["seq"], 1);
        bed.kill(server);
    }
    (0..3).for_each(|server| bed.start(server));
    bed.run_for(30 * SECOND);
    assert_whole(&mut bed, 3, id);
    let kept = (0..3).flat_map(|server| bed.set_aside(server)).filter(|(name, _)| name != "S");
    assert_eq!(Vec::from_iter(kept.map(|(_, messages)| messages.len())), [1]);
    assert_eq!(bed.replicas("A").len() + bed.replicas("B").len(), 1);
}

#[test]
fn one_of_two_servers_continues_if_the_other_returns_on_an_old_copy() {
    let (mut bed, id, _) = stopped(2, 0);
    let copy = bed.cluster.servers[0].disk.fork(1);
    (0..2).for_each(|server| bed.start(server));
    bed.run_for(15 * SECOND);
    bed.kill(0);
    bed.cluster.servers[0].disk = copy;
    bed.start(0);
    bed.run_for(30 * SECOND);
    assert_whole(&mut bed, 2, id);
}

/// A rescue skips configuration versions. The empty stream has none before its first entry, which must not look like
/// lost updates.
#[test]
fn a_stream_that_restarts_empty_after_a_rescue_takes_the_update_that_it_missed() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("M", 2, json!({"storage": "memory"}));
    // With a file stream, the meta group waits for the rescue.
    bed.create_stream("S", 3, json!({}));
    let [first, second] = Vec::from_iter(bed.replicas("M").into_keys())[..] else { panic!() };
    let survivor = 3 - first - second;
    bed.run_for(SECOND);
    [first, second].into_iter().for_each(|server| drop(bed.wipe(server)));
    [first, second].into_iter().for_each(|server| bed.cluster.servers[server].start().unwrap());
    bed.run_for(20 * SECOND);
    let rescued = bed.api(survivor, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
    assert!(rescued.is_object() && rescued["error"].is_null(), "{rescued}");
    bed.run_for(20 * SECOND);
    assert!(bed.leader("M").is_some());

    // Both replicas open empty with the old limit. The update's request times out before either leads.
    [first, second].into_iter().for_each(|server| bed.kill(server));
    bed.start(first);
    bed.run_for(3 * SECOND);
    config["max_msgs"] = json!(2);
    bed.send_api(survivor, ACCOUNT, "STREAM.UPDATE.M", &config);
    bed.run_for(15 * SECOND);
    let recorded = |bed: &Testbed| {
        bed.engine(survivor).directory().account(ACCOUNT).unwrap().stream(b"M").unwrap().config().max_msgs
    };
    assert_eq!((bed.leader("M"), recorded(&bed), bed.replicas("M")[&first].config.max_msgs), (None, 2, -1));
    bed.start(second);
    bed.run_for(10 * SECOND);
    let applied = Vec::from_iter(bed.replicas("M").values().map(|image| image.config.max_msgs));
    assert_eq!((recorded(&bed), applied), (2, vec![2, 2]));
}
