//! Automatic rebalancing: its result, its pace, and the conditions and requests that it yields to.

use std::collections::BTreeMap;
use std::time::Duration;

use api::monitor::{RebalanceInfo, RebalanceMove, RebalanceState};
use engine::RebalanceSettings;
use serde_json::{Value, json};

use super::testbed::{KIB, MIB, Testbed};
use crate::cluster::{DiskSpeed, LinkSpeed, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::{MILLISECOND, SECOND};

const RUNNING: RebalanceSettings =
    RebalanceSettings { is_paused: false, interval: Duration::from_millis(100), rate_max: 1 << 30 };
const PAUSED: RebalanceSettings = RebalanceSettings { is_paused: true, ..RUNNING };
/// Enough for several surveys.
const A_WHILE: u64 = 20 * SECOND;

/// A cluster whose streams `S0`, `S1` and so on are all on its first `used` servers. Rebalancing is off.
fn lopsided(servers: usize, used: usize, streams: &[(usize, Value)]) -> Testbed {
    let mut bed = Testbed::new(servers);
    bed.cluster.servers[used..].iter().for_each(|server| server.set_excluded(true));
    bed.run_for(SECOND);
    for (number, (replicas, fields)) in streams.iter().enumerate() {
        bed.create_stream(&format!("S{number}"), *replicas, fields.clone());
    }
    bed.cluster.servers.iter().for_each(|server| server.set_excluded(false));
    bed.run_for(SECOND);
    bed
}

fn plain(count: usize, replicas: usize) -> Vec<(usize, Value)> {
    vec![(replicas, json!({})); count]
}

fn fill(bed: &mut Testbed, streams: usize, bytes: usize) {
    for number in 0..streams {
        let ticket = bed.publish(0, &format!("S{number}"), bytes);
        assert!(bed.wait(ticket)["error"].is_null() && bed.acked(ticket).is_some());
    }
}

fn configure(bed: &mut Testbed, settings: RebalanceSettings) {
    bed.cluster.servers.iter_mut().for_each(|server| server.set_rebalance(Some(settings)));
}

fn progress(bed: &Testbed, via: usize) -> RebalanceInfo {
    bed.engine(via).cluster().rebalance.clone().unwrap_or_default()
}

#[track_caller]
fn await_balance(bed: &mut Testbed, via: usize) {
    bed.run_for(A_WHILE / 2);
    let is_balanced = bed.run_until(120 * SECOND, |bed| progress(bed, via).state == RebalanceState::Balanced);
    assert!(is_balanced, "{:?}", progress(bed, via));
}

#[track_caller]
fn assert_waits(bed: &mut Testbed, reason: &str) {
    bed.run_for(A_WHILE);
    let progress = progress(bed, 0);
    assert_eq!((progress.state, &*progress.reason), (RebalanceState::Waiting, reason));
}

/// Slows the links down, starts rebalancing, and runs until a replica is being copied.
fn await_slow_copy(bed: &mut Testbed) -> RebalanceMove {
    bed.world().set_links(LinkSpeed { bytes_per_second: 100_000, latency: 0 });
    configure(bed, RUNNING);
    assert!(bed.run_until(A_WHILE, |bed| progress(bed, 0).current.is_some()));
    progress(bed, 0).current.unwrap()
}

fn holders(bed: &mut Testbed) -> BTreeMap<String, Vec<String>> {
    let mut holders = BTreeMap::<_, Vec<_>>::new();
    for image in bed.images(false) {
        holders.entry(image.config.name.clone()).or_default().push(server_name(image.server));
    }
    holders
}

/// The replicas on each server, and the replicated streams that it leads.
fn counts(bed: &mut Testbed) -> (Vec<usize>, Vec<usize>) {
    let (images, servers) = (bed.images(false), 0..bed.cluster.servers.len());
    let on = |server| images.iter().filter(move |image| image.server == server);
    let leaders =
        |server| on(server).filter(|image| image.is_leading && image.config.num_replicas > 1).count();
    (servers.clone().map(|server| on(server).count()).collect(), servers.map(leaders).collect())
}

#[test]
fn busy_streams_spread_one_replica_at_a_time_and_then_stay() {
    let mut streams = [plain(8, 3), plain(3, 1)].concat();
    streams.extend([(3, json!({"storage": "memory"})), (3, json!({"storage": "memory"}))]);
    streams.extend([(1, json!({"storage": "memory"})), (1, json!({"storage": "memory"}))]);
    let mut bed = lopsided(5, 3, &streams);
    configure(&mut bed, RUNNING);
    let (mut tickets, deadline) = (Vec::new(), bed.now() + 60 * SECOND);
    while progress(&bed, 4).state != RebalanceState::Balanced {
        assert!(bed.now() < deadline, "{:?}", progress(&bed, 4));
        tickets
            .extend((0..15).map(|number| (format!("S{number}"), bed.publish(0, &format!("S{number}"), 10))));
        for _ in 0..10 {
            bed.run_for(20 * MILLISECOND);
            let moving = bed
                .images(false)
                .into_iter()
                .filter(|own| own.is_leading && own.status.cluster.desired.is_some());
            assert!(moving.count() <= 1);
        }
    }
    assert_eq!(counts(&mut bed), (vec![7; 5], vec![2; 5]));
    let (images, before) = (bed.images(true), (holders(&mut bed), bed.elections()));
    for (stream, ticket) in tickets.iter().filter(|(_, ticket)| bed.acked(*ticket).is_some()) {
        let sequence = bed.answers(*ticket)[0].json()["seq"].as_u64().unwrap();
        let mut replicas = images.iter().filter(|image| image.config.name == *stream);
        assert!(replicas.all(|image| image.contents.as_ref().unwrap().messages.contains_key(&sequence)));
    }
    bed.run_for(A_WHILE);
    assert_eq!((holders(&mut bed), bed.elections()), before);
}

#[test]
fn nothing_moves_until_every_server_has_it_enabled_and_none_paused() {
    let mut bed = lopsided(3, 1, &plain(6, 1));
    bed.run_for(A_WHILE);
    assert_eq!(bed.engine(0).cluster().rebalance, None);
    bed.cluster.servers[..2].iter_mut().for_each(|server| server.set_rebalance(Some(RUNNING)));
    assert_waits(&mut bed, "server \"n2\" does not have rebalancing enabled");
    bed.cluster.servers[2].set_rebalance(Some(PAUSED));
    bed.run_for(A_WHILE);
    assert_eq!((progress(&bed, 0).state, progress(&bed, 0).pending_moves), (RebalanceState::Paused, 4));
    assert_eq!(counts(&mut bed).0, [6, 0, 0]);
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 0);
    assert_eq!((counts(&mut bed).0, progress(&bed, 0).completed_moves), (vec![2; 3], 4));
}

#[test]
fn moves_keep_to_the_rate_and_a_reload_applies_at_once() {
    let mut bed = lopsided(3, 1, &plain(9, 1));
    fill(&mut bed, 9, 100 * KIB);
    configure(&mut bed, RebalanceSettings { rate_max: 10 * KIB as u64, ..RUNNING });
    assert!(bed.run_until(A_WHILE, |bed| progress(bed, 0).completed_moves == 1));
    bed.run_for(25 * SECOND);
    assert_eq!(progress(&bed, 0).completed_moves, 3);
    configure(&mut bed, RUNNING);
    bed.run_for(3 * SECOND);
    assert_eq!(progress(&bed, 0).completed_moves, 6);
}

#[test]
fn nothing_moves_while_a_server_is_offline_or_a_replica_is_behind() {
    let mut bed = lopsided(5, 3, &plain(5, 3));
    bed.kill(3);
    configure(&mut bed, RUNNING);
    assert_waits(&mut bed, "server \"n3\" is offline");
    configure(&mut bed, PAUSED);
    bed.start(3);
    bed.move_leader("S0", 0);
    // The link carries heartbeats, but needs minutes for the messages.
    bed.world().set_link(0, 2, LinkSpeed { bytes_per_second: 50_000, latency: 0 });
    (0..40).for_each(|_| fill(&mut bed, 1, 100 * KIB));
    bed.run_for(3 * SECOND);
    configure(&mut bed, RUNNING);
    assert_waits(&mut bed, "stream 'APP > S0' has a replica that is not current");
    assert_eq!(counts(&mut bed).0, [5, 5, 5, 0, 0]);
}

#[test]
fn a_full_or_slow_disk_gets_replicas_only_once_it_has_recovered() {
    for is_full in [true, false] {
        let mut bed = lopsided(3, 1, &plain(6, 1));
        if is_full {
            bed.leave_free(2, 0);
        } else {
            bed.world().hardware[2].disk = DiskSpeed::syncing_in(300 * MILLISECOND);
            for _ in 0..3 {
                bed.create_stream("X", 1, json!({"placement": {"tags": ["n0"]}}));
                bed.run_for(SECOND);
                bed.api(0, ACCOUNT, "STREAM.DELETE.X", "");
            }
        }
        bed.run_for(5 * SECOND);
        configure(&mut bed, RUNNING);
        assert_waits(&mut bed, "the disk of server \"n2\" is full or slow");
        assert_eq!(counts(&mut bed).0, [3, 3, 0]);
        bed.leave_free(2, 1024 * MIB);
        bed.world().hardware[2].disk = DiskSpeed::UNLIMITED;
        await_balance(&mut bed, 0);
        assert_eq!(counts(&mut bed).0, [2; 3]);
    }
}

#[test]
fn a_move_is_cancelled_if_its_destination_fills_up() {
    let mut bed = lopsided(3, 1, &plain(2, 1));
    (0..10).for_each(|_| fill(&mut bed, 2, 100 * KIB));
    let current = await_slow_copy(&mut bed);
    bed.leave_free(if current.to == "n1" { 1 } else { 2 }, MIB);
    bed.run_for(2 * A_WHILE);
    let holders = holders(&mut bed);
    assert!(holders.values().all(|own| own.len() == 1 && own[0] != current.to), "{holders:?}");
    assert_ne!(holders["S0"], holders["S1"]);
}

#[test]
fn a_destination_that_starts_without_its_volume_gets_no_stream() {
    let mut bed = lopsided(3, 1, &plain(3, 1));
    (0..10).for_each(|_| fill(&mut bed, 3, 100 * KIB));
    let current = await_slow_copy(&mut bed);
    let destination = if current.to == "n1" { 1 } else { 2 };
    bed.wipe(destination);
    bed.start(destination);
    bed.run_for(3 * A_WHILE);
    assert_eq!((counts(&mut bed).0[destination], progress(&bed, 0).state), (0, RebalanceState::Balanced));
}

#[test]
fn a_stream_that_a_missing_volume_has_emptied_stays_on_its_server() {
    let mut bed = lopsided(3, 1, &plain(3, 1));
    fill(&mut bed, 3, KIB);
    bed.wipe(0);
    bed.start(0);
    (0..3).for_each(|number| bed.rescue_stream(&format!("S{number}")));
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 1);
    assert_eq!(counts(&mut bed).0, [3, 0, 0]);
}

#[test]
fn an_evacuated_server_stays_empty_under_a_new_meta_leader_until_it_restarts() {
    let mut bed = lopsided(3, 3, &plain(6, 1));
    configure(&mut bed, RUNNING);
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": "n2"}))["success"], true);
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
    bed.run_for(70 * SECOND);
    assert_eq!((counts(&mut bed).0, progress(&bed, 0).state), (vec![3, 3, 0], RebalanceState::Balanced));
    bed.stop(2);
    bed.start(2);
    await_balance(&mut bed, 0);
    assert_eq!(counts(&mut bed).0, [2; 3]);
}

#[test]
fn a_temporarily_evacuated_server_is_filled_again_when_rebalancing_resumes() {
    let mut bed = lopsided(3, 3, &plain(6, 1));
    configure(&mut bed, PAUSED);
    let request = json!({"peer": "n2", "temporary": true});
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", request)["success"], true);
    bed.run_for(A_WHILE);
    assert_eq!(counts(&mut bed).0, [3, 3, 0]);
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 0);
    assert_eq!(counts(&mut bed).0, [2; 3]);
}

#[test]
fn a_new_meta_leader_waits_for_the_running_move_and_continues() {
    let mut bed = lopsided(3, 1, &plain(3, 1));
    (0..15).for_each(|_| fill(&mut bed, 3, 100 * KIB));
    let (current, leader) = (await_slow_copy(&mut bed), bed.meta_leader(0));
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
    bed.run_for(8 * SECOND);
    assert_ne!(bed.meta_leader(0), leader);
    assert_eq!(progress(&bed, 0).current, Some(current));
    await_balance(&mut bed, 0);
    assert_eq!((counts(&mut bed).0, progress(&bed, 0).completed_moves), (vec![1; 3], 2));
}

#[test]
fn requests_override_a_running_move_and_are_not_undone() {
    for request in ["move", "cancel", "placement"] {
        let mut bed = lopsided(3, 1, &plain(3, 1));
        (0..5).for_each(|_| fill(&mut bed, 3, 100 * KIB));
        let RebalanceMove { stream, to, .. } = await_slow_copy(&mut bed);
        let third = if to == "n1" { "n2" } else { "n1" };
        let answer = match request {
            "move" => {
                let path = format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.{stream}");
                bed.api(0, SYSTEM_ACCOUNT, &path, json!({"server": "n0", "tags": [third]}))
            }
            "cancel" => {
                bed.api(0, SYSTEM_ACCOUNT, &format!("ACCOUNT.STREAM.CANCEL_MOVE.{ACCOUNT}.{stream}"), "")
            }
            _ => {
                let config = json!({"name": stream, "subjects": [format!("{stream}.>")], "placement": {"tags": [third]}});
                bed.api(0, ACCOUNT, &format!("STREAM.UPDATE.{stream}"), config)
            }
        };
        assert!(answer["config"].is_object(), "{request}: {answer}");
        await_balance(&mut bed, 0);
        let holders = holders(&mut bed).remove(&stream).unwrap();
        assert!(holders != [to] && (request == "cancel" || holders == [third]), "{request}: {holders:?}");
        assert_eq!(counts(&mut bed).0, [1; 3], "{request}");
    }
}

#[test]
fn streams_do_not_return_to_a_server_that_a_request_took_them_off() {
    let mut bed = lopsided(3, 1, &plain(4, 1));
    for number in 0..4 {
        let answer = bed.api(0, ACCOUNT, &format!("STREAM.PEER.REMOVE.S{number}"), json!({"peer": "n0"}));
        assert_eq!(answer["success"], true);
    }
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 0);
    assert_eq!(counts(&mut bed).0, [0, 2, 2]);
}

#[test]
fn leaders_that_were_placed_on_request_stay() {
    let mut bed = lopsided(5, 3, &plain(5, 3));
    for stream in (0..5).map(|number| format!("S{number}")) {
        [1, 0].into_iter().for_each(|server| bed.move_leader(&stream, server));
    }
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 0);
    let (replicas, leaders) = counts(&mut bed);
    assert_eq!((replicas[0], leaders[0]), (5, 5));
    assert!(replicas[1..].iter().all(|count| (2..=3).contains(count)), "{replicas:?}");
}

#[test]
fn each_cluster_of_a_super_cluster_follows_its_own_settings_and_keeps_its_streams() {
    let mut bed = Testbed::new(6);
    [1, 2, 4, 5].into_iter().for_each(|server| bed.cluster.servers[server].set_excluded(true));
    bed.run_for(SECOND);
    for (number, cluster) in [["east"; 3], ["west"; 3], ["west"; 3]].concat().into_iter().enumerate() {
        bed.create_stream(&format!("S{number}"), 1, json!({"placement": {"cluster": cluster}}));
    }
    bed.cluster.servers.iter().for_each(|server| server.set_excluded(false));
    let east = json!({"placement": {"cluster": "east"}});
    bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", east);
    bed.cluster.servers[3..].iter_mut().for_each(|server| server.set_rebalance(Some(RUNNING)));
    await_balance(&mut bed, 3);
    assert_eq!(counts(&mut bed).0, [3, 0, 0, 2, 2, 2]);
    bed.kill(5);
    configure(&mut bed, RUNNING);
    await_balance(&mut bed, 0);
    assert_eq!(
        (counts(&mut bed).0, progress(&bed, 3).state),
        (vec![1, 1, 1, 2, 2, 0], RebalanceState::Waiting)
    );
}
