//! Starts with slow streams, with a copied store, and with a lost or failing WAL.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::Progress;
use serde_json::json;
use store::disk::fault::{EIO, Effect, Operation, Rule};

use super::testbed::Testbed;
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

fn publish(bed: &mut Testbed, stream: &str) -> Option<u64> {
    let ticket = bed.publish(0, stream, 10);
    bed.wait(ticket)["seq"].as_u64()
}

#[test]
fn requests_for_a_stream_that_is_still_opening_wait_for_it() {
    let mut bed = Testbed::with(1, 1, |config, _| config.recovery_patience = Duration::ZERO);
    let streams = ["A", "B", "C", "D", "E", "F"];
    for stream in streams {
        bed.create_stream(stream, 1, json!({}));
        assert_eq!(publish(&mut bed, stream), Some(1));
    }
    bed.stop(0);
    bed.world().conditions.job_delay = 2 * SECOND;
    bed.start(0);
    assert_ne!(bed.engine(0).health().progress(), Progress::Done);
    let tickets = streams.map(|stream| bed.send_api(0, ACCOUNT, &format!("STREAM.INFO.{stream}"), ""));
    for (stream, ticket) in streams.into_iter().zip(tickets) {
        assert_eq!(bed.wait(ticket)["state"]["messages"], 1, "{stream}");
        assert_eq!(publish(&mut bed, stream), Some(2));
    }
    assert_eq!(bed.engine(0).health().progress(), Progress::Done);
}

/// A server that accepts clients while some of these streams are opening. Each has one message.
fn restarted_slowly(streams: &[&str], buffered_messages: usize) -> Testbed {
    let mut bed = Testbed::with(1, 1, move |config, _| {
        (config.recovery_patience, config.buffered_messages_max) = (Duration::ZERO, buffered_messages);
    });
    for stream in streams {
        bed.create_stream(stream, 1, json!({}));
        assert_eq!(publish(&mut bed, stream), Some(1));
    }
    bed.kill(0);
    bed.world().conditions.job_delay = 2 * SECOND;
    bed.start(0);
    assert_ne!(bed.engine(0).health().progress(), Progress::Done);
    bed
}

#[test]
fn publishes_to_a_stream_that_is_still_opening_are_stored_in_order() {
    let streams = ["A", "B", "C", "D", "E", "F"];
    let (mut bed, mut rounds) = (restarted_slowly(&streams, 10_000), Vec::new());
    while bed.engine(0).health().progress() != Progress::Done {
        rounds.push(streams.map(|stream| bed.publish(0, stream, 10)));
        bed.run_for(SECOND / 100);
    }
    for (sequence, tickets) in (2..).zip(rounds) {
        assert_eq!(tickets.map(|ticket| bed.wait(ticket)["seq"].as_u64()), [Some(sequence); 6]);
    }
}

#[test]
fn a_stream_that_is_still_opening_refuses_the_publishes_beyond_its_limit() {
    let streams = ["A", "B", "C", "D", "E", "F"];
    let mut bed = restarted_slowly(&streams, 4);
    let (_, stream) = bed.engine(0).health().find_recovering(|_, _| true).unwrap();
    let tickets = [(); 5].map(|()| {
        bed.run_for(SECOND / 1000);
        bed.publish(0, &stream, 10)
    });
    let answers = tickets.map(|ticket| bed.wait(ticket));
    assert_eq!(Vec::from_iter(answers[..4].iter().map(|answer| &answer["seq"])), [2, 3, 4, 5]);
    assert_eq!(answers[4]["error"]["code"], 429);
}

#[test]
fn requests_for_a_stream_that_stays_unopened_fail_in_time() {
    let mut bed = Testbed::with(1, 1, |config, _| config.recovery_patience = Duration::ZERO);
    let consumer = |stream: &str| json!({"stream_name": stream, "config": {"durable_name": "C"}});
    for stream in ["A", "B", "C", "D", "E", "F"] {
        bed.create_stream(stream, 1, json!({"allow_direct": true}));
        assert_eq!(
            bed.api(0, ACCOUNT, &format!("CONSUMER.CREATE.{stream}.C"), consumer(stream))["name"],
            "C"
        );
    }
    bed.stop(0);
    bed.world().conditions.job_delay = 2 * SECOND;
    bed.start(0);
    let (_, stream) = bed.engine(0).health().find_recovering(|_, _| true).unwrap();
    // The shard has to take the opened files, so this keeps the stream unopened.
    let until = bed.now() + 12 * SECOND;
    bed.cluster.servers[0].process.as_mut().unwrap().shards_blocked_until = until;
    let paths = [
        "CONSUMER.INFO.*.C",
        "CONSUMER.RESET.*.C",
        "CONSUMER.DELETE.*.C",
        "CONSUMER.LIST.*",
        "STREAM.INFO.*",
    ];
    let mut tickets = Vec::from(paths.map(|path| bed.send_api(0, ACCOUNT, &path.replace('*', &stream), "")));
    tickets.push(bed.send_api(0, ACCOUNT, &format!("CONSUMER.CREATE.{stream}.C"), consumer(&stream)));
    bed.run_for(9 * SECOND);
    for ticket in tickets {
        assert_eq!(bed.wait(ticket)["error"]["err_code"], 10_008, "{ticket:?}");
        assert!((19 * SECOND / 2..10 * SECOND).contains(&bed.answers(ticket)[0].latency), "{ticket:?}");
    }
    bed.run_for(5 * SECOND);
    assert_eq!(bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.{stream}.C"), "")["name"], "C");
}

#[test]
fn a_stream_whose_wal_fails_answers_reads_only_if_it_has_replayed_its_log() {
    const OFFLINE: u64 = 10_194;
    let mut error_codes = BTreeSet::new();
    for good_syncs in 0..12 {
        let mut bed = Testbed::new(1);
        bed.create_stream("S", 1, json!({"allow_direct": true}));
        assert_eq!(publish(&mut bed, "S"), Some(1));
        bed.kill(0);
        let server = &mut bed.cluster.servers[0];
        server.disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).at("/log/").after(good_syncs));
        if server.start().is_err() {
            continue;
        }
        bed.run_for(5 * SECOND);
        let has_failed = |bed: &mut Testbed| {
            bed.publish(0, "S", 10);
            bed.run_for(SECOND);
            bed.engine(0).health().restart_reason().is_some()
        };
        assert!((0..20).any(|_| has_failed(&mut bed)));

        let answer = bed.api(0, ACCOUNT, "STREAM.MSG.GET.S", json!({"seq": 1}));
        error_codes.insert(answer["error"]["err_code"].as_u64());
        let direct = bed.send_api(0, ACCOUNT, "DIRECT.GET.S", json!({"seq": 1}));
        bed.run_for(SECOND);
        let has_message = bed.answers(direct).iter().any(|answer| answer.message.body.len() == 10);
        assert_eq!(has_message, answer["message"]["seq"] == 1, "{answer}");
    }
    assert_eq!(error_codes, BTreeSet::from([None, Some(OFFLINE)]));
}

#[test]
fn a_server_with_a_copy_of_a_running_store_is_told_the_remedy() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({}));
    assert_eq!(publish(&mut bed, "S"), Some(1));
    bed.stop(2);
    let copy = bed.cluster.servers[1].disk.fork(1);
    bed.cluster.servers[2].disk = copy;
    bed.run_for(3 * SECOND);
    bed.start(2);
    let is_told = |bed: &mut Testbed| {
        bed.engine(2).cluster().problems.iter().any(|problem| problem.contains("move its copy away"))
    };
    assert!(bed.run_until(20 * SECOND, is_told), "{:?}", bed.engine(2).cluster().problems);
    bed.wipe(2);
    bed.start(2);
    let is_whole =
        |bed: &mut Testbed| bed.replicas("S").values().filter(|own| own.messages == 1).count() == 3;
    assert!(bed.run_until(60 * SECOND, is_whole));
}

/// Server 0, after the others were removed and it has restarted.
fn shrunk_to_one() -> Testbed {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 1, json!({"placement": {"tags": [server_name(0)]}}));
    for server in [2, 1] {
        let is_removed = |bed: &mut Testbed| {
            bed.api(0, SYSTEM_ACCOUNT, "SERVER.REMOVE", json!({"peer": server_name(server)}))["success"]
                == true
        };
        assert!(bed.run_until(30 * SECOND, is_removed));
        bed.run_for(5 * SECOND);
        bed.wipe(server);
    }
    bed.stop(0);
    bed.start(0);
    assert!(bed.run_until(10 * SECOND, |bed| bed.meta_leader(0) == Some(0)));
    bed
}

#[test]
fn a_server_without_its_wal_leads_alone_only_if_it_was_alone() {
    for has_grown in [false, true] {
        let mut bed = shrunk_to_one();
        if has_grown {
            (1..3).for_each(|server| bed.start(server));
            assert!(bed.run_until(30 * SECOND, |bed| bed.engine(0).cluster().size == 3));
            bed.run_for(5 * SECOND);
        }
        (0..3).for_each(|server| bed.kill(server));
        let disk = &bed.cluster.servers[0].disk;
        for file in disk.files().iter().filter(|file| file.starts_with("/store/log")) {
            assert!(disk.vanish(file));
        }
        bed.start(0);
        assert_eq!(bed.run_until(20 * SECOND, |bed| bed.meta_leader(0) == Some(0)), !has_grown);
    }
}
