//! A stream waits for every store that may hold more than its best copy, until a person gives that store up.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::{Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::{EPOCH, SECOND};

/// Longer than any time after which an earlier release gave up.
const LONG: u64 = 90 * SECOND;

fn publish(bed: &mut Testbed, stream: &str) -> Value {
    let ticket = bed.publish(0, stream, 1);
    bed.wait(ticket)["seq"].take()
}

/// Creates a stream with one message, and with its only replica on server 2.
fn create_unreplicated(bed: &mut Testbed, name: &str) {
    bed.create_stream(name, 1, json!({"placement": {"tags": [server_name(2)]}}));
    assert_eq!(publish(bed, name), 1);
    bed.run_for(2 * SECOND);
}

/// The memory stream `S` has one message on three servers, and server 0 leads it.
fn in_memory() -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"storage": "memory"}));
    bed.move_leader("S", 0);
    assert_eq!(publish(&mut bed, "S"), 1);
    bed.run_for(SECOND);
    bed
}

fn cut_off(bed: &mut Testbed, server: usize) {
    for other in (0..3).filter(|other| *other != server) {
        bed.world().break_link(server, other, Outage::Closed);
    }
}

#[track_caller]
fn assert_waits(bed: &mut Testbed, remedy: &str) {
    bed.run_for(LONG);
    assert_eq!(publish(bed, "S"), Value::Null);
    let problems = bed.problems().join("\n");
    assert!(problems.contains(remedy) && problems.contains("request $JS.API.STREAM.RESCUE.S "), "{problems}");
}

#[track_caller]
fn assert_continues_at(bed: &mut Testbed, sequence: u64) {
    bed.run_for(10 * SECOND);
    assert_eq!(publish(bed, "S"), sequence);
    assert_eq!(bed.problems(), [""; 0]);
}

#[test]
fn an_unreplicated_stream_waits_for_its_volume_through_restarts() {
    for is_old_copy in [false, true] {
        let mut bed = Testbed::new(3);
        create_unreplicated(&mut bed, "S");
        let copy = bed.cluster.servers[2].disk.fork(1);
        assert_eq!(publish(&mut bed, "S"), 2);
        bed.run_for(2 * SECOND);
        let volume = bed.wipe(2);
        if is_old_copy {
            bed.cluster.servers[2].disk = copy;
        }
        for _ in 0..2 {
            bed.start(2);
            assert_waits(&mut bed, "start server \"n2\" with its newest store");
            bed.stop(2);
        }
        bed.cluster.servers[2].disk = volume;
        bed.start(2);
        if is_old_copy {
            // The peers have seen the other copy's runs by now, and cannot tell which is newer.
            bed.rescue_stream("S");
        }
        assert_continues_at(&mut bed, 3);
    }
}

#[test]
fn a_returning_store_does_not_pass_for_the_only_replica_that_its_replacement_has_become() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 3, json!({}));
    assert_eq!(publish(&mut bed, "S"), 1);
    bed.run_for(SECOND);
    let volume = bed.wipe(2);
    bed.start(2);
    bed.run_for(10 * SECOND);
    bed.move_leader("S", 2);
    config["num_replicas"] = 1.into();
    bed.api(0, ACCOUNT, "STREAM.UPDATE.S", &config);
    assert_continues_at(&mut bed, 2);
    let newer = bed.wipe(2);
    bed.cluster.servers[2].disk = volume;
    bed.start(2);
    assert_waits(&mut bed, "start server \"n2\" with its newest store");
    bed.kill(2);
    bed.cluster.servers[2].disk = newer;
    bed.start(2);
    assert_continues_at(&mut bed, 3);
}

#[test]
fn a_waiting_stream_can_be_rescued_or_deleted() {
    let mut bed = Testbed::new(3);
    ["S", "T"].into_iter().for_each(|name| create_unreplicated(&mut bed, name));
    bed.wipe(2);
    bed.start(2);
    assert_waits(&mut bed, "stream 'APP > T'");
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.DELETE.T", "")["success"], true);
    bed.rescue_stream("S");
    assert_continues_at(&mut bed, 1);
    create_unreplicated(&mut bed, "T");
}

#[test]
fn one_request_gives_up_a_store_unless_that_may_be_on_the_present_volume() {
    let mut bed = Testbed::new(3);
    let now = |bed: &Testbed| api::Time::from_unix_nanos((EPOCH + bed.now()).into());
    let first_volume = now(&bed);
    bed.stop(2);
    bed.start(2);
    bed.run_for(3 * SECOND);
    ["S", "T"].into_iter().for_each(|name| create_unreplicated(&mut bed, name));
    bed.create_stream("ELSEWHERE", 1, json!({"placement": {"tags": [server_name(1)]}}));
    let second_volume = now(&bed);
    for server in [1, 2] {
        bed.wipe(server);
        bed.start(server);
        bed.run_for(10 * SECOND);
    }
    let rescue = |bed: &mut Testbed, account, created| {
        let request = json!({"peer": server_name(2), "volume_created": created});
        bed.api(0, account, "SERVER.RESCUE", request)["success"] == true
    };
    assert!(!rescue(&mut bed, ACCOUNT, second_volume) && !rescue(&mut bed, SYSTEM_ACCOUNT, first_volume));
    assert_waits(&mut bed, "$JS.API.SERVER.RESCUE with peer \"n2\"");
    assert!(rescue(&mut bed, SYSTEM_ACCOUNT, second_volume));
    bed.run_for(5 * SECOND);
    assert_eq!(
        ["S", "T", "ELSEWHERE"].map(|name| publish(&mut bed, name)),
        [json!(1), json!(1), Value::Null]
    );
    bed.api(0, SYSTEM_ACCOUNT, "SERVER.RESCUE", json!({"peer": server_name(1)}));
    assert_continues_at(&mut bed, 2);
}

#[test]
fn one_server_on_an_ephemeral_store_may_only_lack_its_volume() {
    let mut bed = Testbed::new(3);
    create_unreplicated(&mut bed, "S");
    bed.wipe(2);
    bed.cluster.servers[2].configure = Some(std::sync::Arc::new(|_, own| own.is_ephemeral = true));
    bed.start(2);
    assert_waits(&mut bed, "start server \"n2\" with its newest store");
}

#[test]
fn a_server_that_was_removed_while_it_ran_is_not_given_up() {
    for returns in [true, false] {
        let mut bed = Testbed::new(5);
        bed.create_stream("S", 1, json!({}));
        assert_eq!(publish(&mut bed, "S"), 1);
        let source = bed.leader("S").unwrap();
        let via = (source + 1) % 5;
        let preferred = json!({"placement": {"preferred": server_name(via)}});
        bed.api(via, SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", preferred);
        bed.run_for(SECOND);
        // Its stream cannot move away.
        bed.cluster.servers[source].process.as_mut().unwrap().shards_blocked_until = bed.now() + LONG;
        let removal = bed.api(via, SYSTEM_ACCOUNT, "SERVER.REMOVE", json!({"peer": server_name(source)}));
        assert_eq!(removal["success"], true);
        bed.run_for(SECOND);
        bed.kill(source);
        bed.run_for(LONG);
        assert_eq!(bed.leader("S"), None);
        assert!(bed.problems()[0].contains(&format!("start server {:?}", server_name(source))));
        if returns {
            bed.start(source)
        } else {
            bed.rescue_stream("S")
        }
        bed.run_for(10 * SECOND);
        let ticket = bed.publish(via, "S", 1);
        assert_eq!(bed.wait(ticket)["seq"], if returns { 2 } else { 1 });
    }
}

#[test]
fn a_server_that_was_removed_while_offline_stays_given_up_under_another_meta_leader() {
    let mut bed = Testbed::new(5);
    bed.create_stream("S", 3, json!({}));
    assert_eq!(publish(&mut bed, "S"), 1);
    bed.run_for(2 * SECOND);
    let survivor = bed.leader("S").unwrap();
    let dead = Vec::from_iter(bed.replicas("S").into_keys().filter(|server| *server != survivor));
    dead.iter().for_each(|server| bed.kill(*server));
    bed.run_for(15 * SECOND);
    for server in dead {
        for (request, body) in
            [("META.LEADER.STEPDOWN", json!({})), ("SERVER.REMOVE", json!({"peer": server_name(server)}))]
        {
            assert_eq!(bed.api(survivor, SYSTEM_ACCOUNT, request, body)["success"], true, "{request}");
            bed.run_for(4 * SECOND);
        }
    }
    bed.run_for(15 * SECOND);
    let ticket = bed.publish(survivor, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 2);
}

#[test]
fn a_memory_stream_waits_for_a_silent_server_after_a_crash() {
    for (crashed, returns) in [(1..2, true), (0..2, true), (1..2, false), (0..2, false)] {
        let mut bed = in_memory();
        cut_off(&mut bed, 2);
        crashed.clone().for_each(|server| bed.kill(server));
        crashed.clone().for_each(|server| bed.start(server));
        assert_waits(&mut bed, "start server \"n2\"");
        if returns {
            bed.world().repair_links()
        } else {
            bed.rescue_stream("S")
        }
        bed.run_for(10 * SECOND);
        assert_eq!(publish(&mut bed, "S"), if returns || crashed.len() == 1 { 2 } else { 1 });
    }
}

#[test]
fn a_clean_restart_proves_only_a_copy_that_has_all_its_messages() {
    let mut bed = in_memory();
    bed.move_leader("S", 2);
    cut_off(&mut bed, 0);
    let ticket = bed.publish(2, "S", 1);
    assert_eq!(bed.wait(ticket)["seq"], 2);
    bed.stop(1);
    bed.world().repair_links();
    cut_off(&mut bed, 2);
    bed.start(1);
    assert_waits(&mut bed, "start server \"n2\"");
    bed.world().repair_links();
    assert_continues_at(&mut bed, 3);
}

#[test]
fn the_proof_outlasts_further_restarts() {
    let mut bed = in_memory();
    bed.kill(2);
    bed.stop(1);
    cut_off(&mut bed, 1);
    for end in [Testbed::stop, Testbed::kill] {
        bed.start(1);
        bed.run_for(SECOND);
        end(&mut bed, 1);
    }
    bed.world().repair_links();
    bed.start(1);
    assert_continues_at(&mut bed, 2);
}
