//! Durable consumers return with a stream that restarts empty.

use api::jetstream::stream::Storage;
use jetstream::ClusterVersion;
use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::server_name;
use crate::message::ACCOUNT;
use crate::time::SECOND;

/// Creates the R1 stream `S` on the last server.
fn create_stream(bed: &mut Testbed, retention: &str, storage: &str) {
    let tags = [server_name(bed.cluster.servers.len() - 1)];
    bed.create_stream(
        "S",
        1,
        json!({"retention": retention, "storage": storage, "placement": {"tags": tags}}),
    );
}

fn put_consumer(bed: &mut Testbed, name: &str, mut config: Value) -> Value {
    (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
    let request = json!({"stream_name": "S", "config": config});
    let answer = bed.api(0, ACCOUNT, &format!("CONSUMER.CREATE.S.{name}"), request);
    assert_eq!(answer["error"], Value::Null);
    answer["config"].clone()
}

fn publish(bed: &mut Testbed) -> Value {
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket)
}

/// Restarts the last server, with an empty disk if `wipes` is set. The old disk is then given up.
fn restart(bed: &mut Testbed, wipes: bool) {
    let server = bed.cluster.servers.len() - 1;
    bed.run_for(SECOND);
    if wipes {
        bed.wipe(server);
    } else {
        bed.kill(server);
    }
    bed.start(server);
    let stream = bed
        .engine(if wipes { 0 } else { server })
        .directory()
        .account(ACCOUNT)
        .and_then(|account| account.stream(b"S"));
    if wipes && stream.is_some_and(|own| own.config().storage == Storage::File) {
        bed.rescue_stream("S");
    }
    bed.run_for(10 * SECOND);
}

fn names(bed: &mut Testbed) -> Value {
    bed.api(0, ACCOUNT, "CONSUMER.NAMES.S", "")["consumers"].take()
}

#[test]
fn durables_return_as_last_configured_and_get_every_new_message() {
    for (servers, storage, wipes) in
        [(1, "memory", false), (3, "memory", false), (3, "memory", true), (3, "file", true)]
    {
        let mut bed = Testbed::new(servers);
        create_stream(&mut bed, "interest", storage);
        put_consumer(&mut bed, "deleted", json!({}));
        put_consumer(&mut bed, "updated", json!({}));
        bed.api(
            0,
            ACCOUNT,
            "CONSUMER.CREATE.S",
            json!({"stream_name": "S", "config": {"inactive_threshold": 3600 * SECOND}}),
        );
        let late = put_consumer(
            &mut bed,
            "late",
            json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 9}),
        );
        bed.run_for(SECOND);
        let updated = put_consumer(&mut bed, "updated", json!({"description": "new"}));
        bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.deleted", "");
        for _ in 0..2 {
            restart(&mut bed, wipes);
            assert_eq!(publish(&mut bed)["seq"], 1);
            assert_eq!(names(&mut bed), json!(["late", "updated"]), "{servers} {storage} {wipes}");
            for (name, config) in [("late", &late), ("updated", &updated)] {
                let info = bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.S.{name}"), "");
                assert_eq!((&info["config"], &info["num_pending"]), (config, &json!(1)));
            }
        }
    }
}

#[test]
fn a_clean_stop_directly_after_the_creation_loses_no_durable() {
    for servers in [1, 3] {
        let mut bed = Testbed::new(servers);
        create_stream(&mut bed, "interest", "memory");
        ["a", "b"].into_iter().for_each(|name| drop(put_consumer(&mut bed, name, json!({}))));
        bed.stop(servers - 1);
        bed.start(servers - 1);
        bed.run_for(10 * SECOND);
        assert_eq!(names(&mut bed), json!(["a", "b"]));
    }
}

#[test]
fn a_durable_that_was_deleted_without_a_meta_leader_stays_deleted() {
    let mut bed = Testbed::new(3);
    create_stream(&mut bed, "interest", "file");
    ["a", "b"].into_iter().for_each(|name| drop(put_consumer(&mut bed, name, json!({}))));
    bed.run_for(SECOND);
    (0..2).for_each(|server| bed.kill(server));
    bed.run_for(5 * SECOND);
    assert_eq!(bed.api(2, ACCOUNT, "CONSUMER.DELETE.S.a", "")["success"], true);
    restart(&mut bed, false);
    (0..2).for_each(|server| bed.start(server));
    bed.run_for(10 * SECOND);
    assert_eq!(names(&mut bed), json!(["b"]));
    restart(&mut bed, true);
    assert_eq!(names(&mut bed), json!(["b"]));
}

#[test]
fn a_durable_in_memory_loses_only_its_state_in_a_restart() {
    let mut bed = Testbed::new(1);
    create_stream(&mut bed, "interest", "file");
    put_consumer(&mut bed, "c", json!({"mem_storage": true}));
    publish(&mut bed);
    restart(&mut bed, false);
    publish(&mut bed);
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.INFO.S.c", "")["num_pending"], 2);
}

#[test]
fn an_emptied_stream_that_never_had_a_durable_takes_messages() {
    let mut bed = Testbed::new(3);
    create_stream(&mut bed, "interest", "file");
    publish(&mut bed);
    restart(&mut bed, true);
    assert_eq!(publish(&mut bed)["seq"], 1);
}

#[test]
fn an_emptied_interest_stream_without_a_record_refuses_messages_until_it_has_a_durable_and_then_keeps_that() {
    let mut bed = Testbed::grown_around("S", json!({"retention": "interest"}));
    let empty = |bed: &mut Testbed| {
        bed.run_for(2 * SECOND);
        bed.wipe(0);
        bed.start(0);
        bed.rescue_stream("S");
        bed.run_for(10 * SECOND);
    };
    empty(&mut bed);
    assert_eq!(publish(&mut bed)["error"]["err_code"], 10077);
    put_consumer(&mut bed, "c", json!({}));
    assert_eq!(publish(&mut bed)["seq"], 1);
    empty(&mut bed);
    assert_eq!(names(&mut bed), json!(["c"]));
}

#[test]
fn a_change_of_one_durable_sends_as_much_beside_ten_times_as_many() {
    let [few, many] = [20, 200].map(|count| {
        let mut bed = Testbed::new(3);
        create_stream(&mut bed, "limits", "file");
        (0..count).for_each(|number| drop(put_consumer(&mut bed, &format!("c{number}"), json!({}))));
        bed.run_for(5 * SECOND);
        let carried = |bed: &Testbed| -> u64 { (0..2).map(|to| bed.world().carried(2, to)).sum() };
        let before = carried(&bed);
        put_consumer(&mut bed, "one-more", json!({}));
        bed.run_for(SECOND / 5);
        carried(&bed) - before
    });
    assert!(many < 2 * few, "{few} and {many} bytes");
}

#[test]
fn a_store_whose_first_start_was_interrupted_has_the_latest_version() {
    for change in 1.. {
        let mut bed = Testbed::new(1);
        bed.wipe(0);
        bed.cluster.servers[0].disk.crash_at(change);
        // The power may fail before or after the start returns.
        let _ = bed.cluster.servers[0].start();
        bed.run_for(SECOND);
        if bed.cluster.servers[0].engine().is_some() {
            return assert!(change > 1);
        }
        bed.kill(0);
        bed.cluster.servers[0].disk.crash(store::disk::fault::Loss::Everything);
        bed.start(0);
        bed.run_for(SECOND);
        assert_eq!(
            bed.engine(0).cluster().upgrade.cluster_version,
            ClusterVersion::LATEST.0,
            "change {change}"
        );
    }
}
