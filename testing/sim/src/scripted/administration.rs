//! Requests that move leaders, replicas and servers.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::SyncPolicy;
use serde_json::{Value, json};
use store::disk::fault::Loss;

use super::testbed::Testbed;
use crate::cluster::{Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

fn holders(bed: &mut Testbed, stream: &str) -> Vec<usize> {
    bed.replicas(stream).into_keys().collect()
}

fn peer(server: usize) -> Value {
    json!({"peer": server_name(server)})
}

#[test]
fn a_placement_error_has_the_reasons_of_all_clusters() {
    let mut bed = Testbed::with(6, 1, |config, settings| {
        let is_first = config.server_name == server_name(0);
        let tags = if is_first { vec!["cloud:b"] } else { vec!["cloud:a", "az:1"] };
        (settings.tags, settings.unique_tag) =
            (tags.into_iter().map(str::to_owned).collect(), Some("az:".to_owned()));
    });
    let config = json!({"name": "S", "num_replicas": 2, "placement": {"tags": ["cloud:a"]}});
    for via in 0..6 {
        assert_eq!(
            bed.api(via, ACCOUNT, "STREAM.CREATE.S", &config)["error"]["description"],
            "no suitable peers for placement, server tag not unique, tags not matched ['cloud:a']"
        );
    }
}

#[test]
fn repeated_stepdowns_reach_every_replica() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    let (mut leaders, mut meta_leaders) = (BTreeSet::new(), BTreeSet::new());
    for _ in 0..3 {
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "")["success"], true);
        assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
        bed.run_for(2 * SECOND);
        leaders.extend(bed.leader("S"));
        meta_leaders.extend(bed.meta_leader(0));
    }
    assert_eq!((leaders.len(), meta_leaders.len()), (3, 3));
}

#[test]
fn a_recreated_stream_gets_each_server_as_its_leader() {
    let mut bed = Testbed::new(3);
    let mut leaders = BTreeSet::new();
    for _ in 0..3 {
        bed.create_stream("S", 2, json!({}));
        leaders.extend(bed.leader("S"));
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.S", "")["success"], true);
    }
    assert_eq!(leaders.len(), 3);
}

#[test]
fn balancing_leaves_leaders_that_were_placed_on_request() {
    let mut bed = Testbed::new(3);
    let streams = ["A", "B", "C", "D", "E", "F"];
    for stream in streams {
        bed.create_stream(stream, 3, json!({}));
        bed.run_for(SECOND / 2);
    }
    for stream in streams {
        let body = json!({"placement": {"preferred": server_name(0)}});
        bed.api(0, ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{stream}"), body);
    }
    bed.run_for(30 * SECOND);
    assert_eq!(streams.map(|stream| bed.leader(stream)), [Some(0); 6]);
}

#[test]
fn a_removal_is_refused_at_once_while_an_earlier_one_waits_for_a_quorum() {
    let mut bed = Testbed::new(5);
    let leader = bed.meta_leader(0).unwrap();
    let lost = [1, 2, 3].map(|offset| (leader + offset) % 5);
    lost.into_iter().for_each(|server| bed.kill(server));
    bed.send_api(leader, SYSTEM_ACCOUNT, "SERVER.REMOVE", peer(lost[0]));
    bed.run_for(SECOND);
    let second = bed.send_api(leader, SYSTEM_ACCOUNT, "SERVER.REMOVE", peer(lost[1]));
    assert_eq!(bed.wait(second)["error"]["err_code"], 10202);
    assert!(bed.answers(second)[0].latency < SECOND / 10);
}

#[test]
fn a_removal_succeeds_under_the_same_leader_if_its_quorum_returns() {
    // An idle leader steps down at once, and a busy one after it has proposed the removal.
    for (is_idle, outage) in [(false, 4 * SECOND), (true, 4 * SECOND), (true, SECOND / 5)] {
        let mut bed = Testbed::new(5);
        bed.run_for(5 * SECOND);
        let leader = bed.meta_leader(0).unwrap();
        if !is_idle {
            bed.api(leader, ACCOUNT, "STREAM.NAMES", "");
        }
        let lost = [1, 2, 3].map(|offset| (leader + offset) % 5);
        lost.into_iter().for_each(|server| bed.kill(server));
        bed.run_for(SECOND / 5);
        let removal = bed.send_api(leader, SYSTEM_ACCOUNT, "SERVER.REMOVE", peer(lost[0]));
        bed.run_for(outage);
        assert!(bed.answers(removal).is_empty() && bed.meta_leader(leader).is_none());
        bed.start(lost[1]);
        assert_eq!(bed.wait(removal)["success"], true);
        assert_eq!(bed.meta_leader(leader), Some(leader));
    }
}

#[test]
fn a_leader_that_has_just_lost_its_quorum_names_the_offline_peers() {
    let mut bed = Testbed::new(3);
    let leader = bed.meta_leader(0).unwrap();
    [1, 2].into_iter().for_each(|offset| bed.kill((leader + offset) % 3));
    let create = |bed: &mut Testbed, replicas: u8| {
        let config = json!({"name": "S", "num_replicas": replicas});
        bed.api(leader, ACCOUNT, "STREAM.CREATE.S", config)["error"].take()
    };
    assert_eq!(create(&mut bed, 3)["description"], "no suitable peers for placement, peer offline");
    assert_eq!(create(&mut bed, 1)["err_code"], 10008);
    bed.run_for(12 * SECOND);
    assert_eq!(create(&mut bed, 3)["err_code"], 10008);
}

#[test]
fn a_rescue_starts_no_epoch_while_a_quorum_can_elect() {
    let mut bed = Testbed::new(5);
    bed.create_stream("S", 3, json!({}));
    let servers = holders(&mut bed, "S");
    let via = (0..5).find(|server| !servers.contains(server)).unwrap();
    bed.api(
        via,
        SYSTEM_ACCOUNT,
        "META.LEADER.STEPDOWN",
        json!({"placement": {"preferred": server_name(via)}}),
    );
    bed.run_for(SECOND);
    // The replicas reach the meta leader, but for a while not each other.
    for own in &servers {
        servers
            .iter()
            .filter(|other| *other != own)
            .for_each(|other| bed.world().break_link(*own, *other, Outage::Closed));
    }
    bed.run_for(5 * SECOND);
    assert_eq!(bed.api(via, ACCOUNT, "STREAM.RESCUE.S", "")["success"], true);
    bed.run_for(5 * SECOND);
    assert_eq!(bed.leader("S"), None);
    bed.world().repair_links();
    assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S").is_some()));
}

#[test]
fn an_r3_stream_on_one_server_syncs_before_it_acknowledges() {
    let mut bed = Testbed::with(3, 1, |config, _| config.sync = SyncPolicy::Every(Duration::from_secs(3600)));
    bed.create_stream("S", 3, json!({}));
    for (path, server) in [("SERVER.EVACUATE", 1), ("SERVER.REMOVE", 2)] {
        assert_eq!(bed.api(0, SYSTEM_ACCOUNT, path, peer(server))["success"], true);
        bed.run_for(5 * SECOND);
    }
    assert_eq!(holders(&mut bed, "S"), [0]);
    let ticket = bed.publish(0, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 1);
    let disk = bed.cluster.servers[0].disk.fork(1);
    disk.crash(Loss::Everything);
    bed.kill(0);
    bed.cluster.servers[0].disk = disk;
    bed.start(0);
    bed.run_for(10 * SECOND);
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"], 1);
}

#[test]
fn a_stream_leaves_an_evacuated_server_even_without_a_replacement() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 3, json!({}));
    // The second request leaves the last two copies.
    for server in [1, 2] {
        assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", peer(server))["success"], true);
        bed.run_for(5 * SECOND);
        assert_eq!(holders(&mut bed, "S"), [0, 2]);
    }
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
    bed.run_for(90 * SECOND);
    assert_eq!(holders(&mut bed, "S"), [0, 2]);
    for replicas in [2, 3] {
        config["num_replicas"] = replicas.into();
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.UPDATE.S", &config)["config"]["num_replicas"], replicas);
        bed.run_for(5 * SECOND);
    }
    assert_eq!(holders(&mut bed, "S"), [0, 1, 2]);
}

/// Seven servers, and a stream with one message that has lost the majority of its replicas. Returns its
/// configuration, the stopped servers, and a server that still has it.
fn without_quorum(replicas: usize) -> (Testbed, Value, Vec<usize>, usize) {
    let mut bed = Testbed::new(7);
    let config = bed.create_stream("S", replicas, json!({}));
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket);
    bed.run_for(SECOND);
    let mut lost = holders(&mut bed, "S");
    let via = lost.split_off(replicas / 2 + 1)[0];
    for server in &lost {
        bed.kill(*server);
        bed.run_for(10 * SECOND);
    }
    (bed, config, lost, via)
}

#[test]
fn a_stream_without_a_quorum_recovers_once_its_lost_peers_are_removed() {
    for (before, after) in [(5, 3), (3, 1), (3, 3)] {
        let (mut bed, mut config, lost, via) = without_quorum(before);
        if after < before {
            config["num_replicas"] = after.into();
            let answer = bed.api(via, ACCOUNT, "STREAM.UPDATE.S", &config);
            let found = (&answer["config"]["num_replicas"], &answer["state"]["messages"]);
            assert_eq!(found, (&json!(after), &json!(1)), "{answer}");
        }
        for server in lost {
            bed.run_for(5 * SECOND);
            assert_eq!(bed.leader("S"), None);
            assert_eq!(bed.api(via, ACCOUNT, "STREAM.PEER.REMOVE.S", peer(server))["success"], true);
        }
        bed.run_for(10 * SECOND);
        let ticket = bed.publish(via, "S", 1);
        assert_eq!(bed.wait(ticket)["seq"], 2);
        assert_eq!(holders(&mut bed, "S").len(), after);
    }
}

#[test]
fn a_stream_without_a_quorum_waits_for_evacuated_peers() {
    let (mut bed, _, lost, via) = without_quorum(3);
    for server in &lost {
        assert_eq!(bed.api(via, ACCOUNT, "STREAM.PEER.EVACUATE.S", peer(*server))["success"], true);
    }
    bed.run_for(60 * SECOND);
    assert_eq!(bed.leader("S"), None);
    bed.start(lost[0]);
    assert!(bed.run_until(20 * SECOND, |bed| bed.leader("S").is_some()));
}

#[test]
fn a_replica_describes_a_stream_that_has_no_leader() {
    let (mut bed, _, lost, holder) = without_quorum(3);
    for via in (0..7).filter(|server| !lost.contains(server)) {
        let ticket = bed.send_api(via, ACCOUNT, "STREAM.INFO.S", "");
        let info = bed.wait(ticket);
        assert_eq!((&info["state"]["messages"], &info["cluster"]["leader"]), (&json!(1), &Value::Null));
        assert!(bed.answers(ticket)[0].latency < SECOND / 10);
    }
    bed.kill(holder);
    bed.start(holder);
    assert_eq!(bed.api(holder, ACCOUNT, "STREAM.INFO.S", "")["error"]["err_code"], 10008);
}

#[test]
fn account_info_counts_the_requests_of_all_servers() {
    let mut bed = Testbed::new(3);
    for server in 0..3 {
        let name = format!("S{server}");
        bed.create_stream(&name, 1, json!({"placement": {"tags": [server_name(server)]}}));
        let missing = bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.{name}.C"), "");
        assert_eq!(missing["error"]["err_code"], 10014);
    }
    // Each meta leader also counts the earlier requests for the info.
    for total in 6..9 {
        bed.run_for(2 * SECOND);
        let api = &bed.api(1, ACCOUNT, "INFO", "")["api"];
        assert_eq!((&api["total"], &api["errors"]), (&json!(total), &json!(3)));
        assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", "")["success"], true);
    }
}

#[test]
fn every_server_answers_a_meta_rescue() {
    let mut bed = Testbed::new(5);
    let ask = |bed: &mut Testbed, quorum: u64| {
        let ticket = bed.send_api(0, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": quorum}));
        bed.run_for(SECOND);
        let answers = Vec::from_iter(bed.answers(ticket).iter().map(|answer| answer.json()));
        let servers = BTreeSet::from_iter(answers.iter().map(|answer| answer["server"].to_string()));
        assert_eq!(servers.len(), answers.len());
        let reason = |answer: &Value| {
            Some(answer["error"]["description"].as_str()?.split(": ").nth(2)?[..6].to_owned())
        };
        Vec::from_iter(answers.iter().filter_map(reason).chain([format!("of {}", answers.len())])).join(" ")
    };
    assert_eq!(ask(&mut bed, 1), "leader leader leader leader leader of 5");
    assert_eq!(ask(&mut bed, 4), "rescue rescue rescue rescue rescue of 5");
    (2..5).for_each(|server| bed.kill(server));
    bed.run_for(10 * SECOND);
    assert_eq!(ask(&mut bed, 2), "leader of 2");
    assert!(bed.meta_leader(0).is_some());
}

#[test]
fn stream_info_omits_a_removed_server_at_once() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 0);
    assert_eq!(bed.api(0, SYSTEM_ACCOUNT, "SERVER.REMOVE", peer(2))["success"], true);
    bed.run_for(SECOND / 20);
    let replicas = &bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["cluster"]["replicas"];
    assert_eq!((&replicas[0]["name"], &replicas[1]), (&json!(server_name(1)), &Value::Null));
}

#[test]
fn a_stream_list_does_not_wait_for_offline_streams() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"placement": {"tags": [server_name(2)]}}));
    bed.kill(2);
    bed.run_for(5 * SECOND);
    let ticket = bed.send_api(0, ACCOUNT, "STREAM.LIST", "");
    assert_eq!(bed.wait(ticket)["missing"], json!(["S"]));
    assert!(bed.answers(ticket)[0].latency < SECOND / 10);
}

#[test]
fn a_replacement_may_exceed_max_ha_assets() {
    let requests = [
        (ACCOUNT, "STREAM.PEER.REMOVE.A"),
        (SYSTEM_ACCOUNT, "SERVER.EVACUATE"),
        (SYSTEM_ACCOUNT, "SERVER.REMOVE"),
    ];
    for (account, path) in requests {
        let mut bed = Testbed::with(4, 1, |_, settings| settings.ha_assets_max = Some(1));
        bed.create_stream("A", 2, json!({}));
        bed.create_stream("B", 2, json!({}));
        let leaving = holders(&mut bed, "A")[0];
        assert_eq!(bed.api(0, account, path, peer(leaving))["success"], true, "{path}");
        bed.run_for(10 * SECOND);
        let after = holders(&mut bed, "A");
        assert!(after.len() == 2 && !after.contains(&leaving), "{path}: {after:?}");
    }
}

#[test]
fn other_accounts_get_no_answer_to_requests_of_the_system_account() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    let leader = bed.meta_leader(0);
    let purge = format!("ACCOUNT.PURGE.{ACCOUNT}");
    let tickets = ["META.LEADER.STEPDOWN", "META.RESCUE", "SERVER.REMOVE", "SERVER.EVACUATE", &purge]
        .map(|path| bed.send_api(0, ACCOUNT, path, peer(1)));
    bed.run_for(5 * SECOND);
    assert_eq!(tickets.map(|ticket| bed.answers(ticket).len()), [0; 5]);
    assert_eq!((bed.meta_leader(0), holders(&mut bed, "S").len()), (leader, 3));
}

#[test]
fn an_ephemeral_consumer_shows_one_replica_while_its_stream_grows() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 1, json!({"placement": {"tags": [server_name(0)]}}));
    config["placement"] = Value::Null;
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    let consumer = json!({"stream_name": "S", "config": {"name": "C", "inactive_threshold": 60 * SECOND}});
    bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", consumer);
    config["num_replicas"] = 3.into();
    let update = bed.send_api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    let mut pending = 0;
    for _ in 0..200 {
        let tickets = ["STREAM.INFO.S", "CONSUMER.INFO.S.C"].map(|path| bed.send_api(0, ACCOUNT, path, ""));
        let [stream, consumer] = tickets.map(|ticket| bed.wait(ticket));
        pending += usize::from(stream["cluster"]["desired"].is_object());
        assert_eq!((&consumer["name"], &consumer["cluster"]["replicas"]), (&json!("C"), &Value::Null));
    }
    assert!(pending > 0, "{}", bed.wait(update));
}

#[test]
fn only_the_servers_in_a_consumers_info_are_its_peers() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    bed.move_leader("S", 2);
    let consumer = json!({"stream_name": "S", "config": {"durable_name": "C", "num_replicas": 2}});
    let info = bed.api(0, ACCOUNT, "CONSUMER.CREATE.S.C", consumer);
    assert_eq!(info["cluster"]["replicas"][0]["name"], server_name(0));
    let remove =
        |server| bed.api(0, ACCOUNT, "CONSUMER.PEER.REMOVE.S.C", peer(server))["error"]["err_code"].take();
    assert_eq!([0, 1, 2].map(remove), [10075, 10040, 10075]);
}

#[test]
fn a_cancelled_scale_returns_to_the_store_that_has_replaced_one_of_its_servers() {
    for does_return in [false, true] {
        let mut bed = Testbed::new(5);
        let mut config = bed.create_stream("S", 3, json!({}));
        let ticket = bed.publish(0, "S", 10);
        bed.wait(ticket);
        let (before, leaders) = (holders(&mut bed, "S"), [bed.leader("S"), bed.meta_leader(0)]);
        let victim = *before.iter().find(|server| !leaders.contains(&Some(**server))).unwrap();
        let via = leaders[0].unwrap();
        // The new replica cannot catch up, so the scale stays in progress.
        let until = bed.now() + 20 * SECOND;
        for server in (0..5).filter(|server| !before.contains(server)) {
            bed.cluster.servers[server].process.as_mut().unwrap().shards_blocked_until = until;
        }
        config["num_replicas"] = 4.into();
        bed.send_api(via, ACCOUNT, "STREAM.UPDATE.S", &config);
        bed.run_for(SECOND / 2);
        let volume = bed.wipe(victim);
        bed.start(victim);
        bed.run_for(SECOND);
        config["num_replicas"] = 3.into();
        bed.send_api(via, ACCOUNT, "STREAM.UPDATE.S", &config);
        bed.run_for(SECOND / 2);
        if does_return {
            bed.kill(victim);
            bed.cluster.servers[victim].disk = volume;
            bed.start(victim);
        }
        bed.run_for(40 * SECOND);
        let replicas = bed.replicas("S");
        assert_eq!(Vec::from_iter(replicas.keys().copied()), before, "returns: {does_return}");
        let peers = &bed.api(via, ACCOUNT, "STREAM.INFO.S", "")["cluster"]["replicas"];
        let is_current = Vec::from_iter(peers.as_array().unwrap().iter().map(|peer| peer["current"] == true));
        assert_eq!(is_current, [true; 2], "returns: {does_return}; {peers}");
    }
}
