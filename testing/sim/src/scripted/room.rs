//! A replica goes only where it fits.

use serde_json::{Value, json};

use super::testbed::{KIB, MIB, Testbed};
use crate::cluster::server_name;
use crate::message::{ACCOUNT, Message, SYSTEM_ACCOUNT};
use crate::time::SECOND;

const STREAMS: [&str; 3] = ["A", "B", "C"];

/// Servers that may store 5 MiB, each with an R1 stream of 2 MiB. Returns the streams' configurations too.
fn filled() -> (Testbed, [Value; 3]) {
    let mut bed = Testbed::with(3, 1, |_, settings| settings.limits.storage_bytes_max = 5 * MIB as u64);
    let configs = [0, 1, 2].map(|server| {
        let config =
            bed.create_stream(STREAMS[server], 1, json!({"placement": {"tags": [server_name(server)]}}));
        for _ in 0..32 {
            let ticket = bed.publish(server, STREAMS[server], 64 * KIB);
            bed.wait(ticket);
        }
        config
    });
    bed.run_for(SECOND);
    (bed, configs)
}

fn scaled(config: &Value) -> Value {
    let mut config = config.clone();
    (config["num_replicas"], config["placement"]) = (3.into(), Value::Null);
    config
}

fn update(bed: &mut Testbed, config: &Value) -> Value {
    bed.api(0, ACCOUNT, &format!("STREAM.UPDATE.{}", config["name"].as_str().unwrap()), config)["error"]
        .take()
}

/// The streams and servers of the replicas that wait for room.
fn waiting(bed: &mut Testbed) -> Vec<(String, usize)> {
    let images = bed.images(false).into_iter();
    let waiting =
        images.filter(|image| image.status.problem.is_some_and(|text| text.contains("waits for room")));
    waiting.map(|image| (image.config.name.clone(), image.server)).collect()
}

#[test]
fn a_scale_that_fits_is_done_and_one_that_does_not_is_refused() {
    let (mut bed, configs) = filled();
    assert_eq!(update(&mut bed, &scaled(&configs[0])), Value::Null);
    bed.run_for(10 * SECOND);
    assert_eq!(Vec::from_iter(bed.replicas("A").into_values().map(|image| image.messages)), [32; 3]);
    let error = update(&mut bed, &scaled(&configs[1]));
    assert!(error.to_string().contains("insufficient storage"), "{error}");
}

#[test]
fn concurrent_scales_wait_within_the_limit_and_continue_when_one_is_undone() {
    let (mut bed, configs) = filled();
    let updates = [0, 1]
        .map(|at| bed.send_api(0, ACCOUNT, &format!("STREAM.UPDATE.{}", STREAMS[at]), scaled(&configs[at])));
    updates.into_iter().for_each(|update| assert_eq!(bed.wait(update)["error"], Value::Null));
    bed.run_for(10 * SECOND);
    let [(stream, 2)] = &waiting(&mut bed)[..] else { panic!("{:?}", waiting(&mut bed)) };
    let ticket = bed.publish(2, "C", KIB);
    assert_eq!(bed.wait(ticket)["seq"], 33);
    let carried = |bed: &Testbed| (0..2).map(|from| bed.world().carried(from, 2)).sum::<u64>();
    let before = carried(&bed);
    bed.run_for(15 * SECOND);
    assert!(carried(&bed) - before < MIB as u64, "the wait adds load");

    assert_eq!(update(&mut bed, &configs[usize::from(stream == "B")]), Value::Null);
    bed.run_for(10 * SECOND);
    assert_eq!((waiting(&mut bed), bed.replicas(stream).len()), (Vec::new(), 1));
}

#[test]
fn a_waiting_replica_is_installed_once_there_is_room() {
    let (mut bed, configs) = filled();
    for at in 0..2 {
        bed.send_api(0, ACCOUNT, &format!("STREAM.UPDATE.{}", STREAMS[at]), scaled(&configs[at]));
    }
    bed.run_for(10 * SECOND);
    assert_eq!(waiting(&mut bed).len(), 1);
    bed.api(0, ACCOUNT, "STREAM.PURGE.C", "");
    bed.run_for(15 * SECOND);
    for stream in ["A", "B"] {
        assert_eq!(Vec::from_iter(bed.replicas(stream).into_values().map(|image| image.messages)), [32; 3]);
    }
}

#[test]
fn an_evacuation_passes_over_a_server_without_memory_for_the_indexes() {
    let mut bed = Testbed::with(3, 1, |config, settings| {
        if config.server_name == server_name(1) {
            settings.limits.memory_budget = 256 * KIB as u64;
        }
    });
    let mut config = bed.create_stream("S", 1, json!({"placement": {"tags": [server_name(0)]}}));
    for number in 0..2000 {
        let ticket = bed.send(0, ACCOUNT, Message::new(format!("S.{number:0200}"), "x"));
        bed.wait(ticket);
    }
    bed.run_for(SECOND);
    config["placement"]["tags"][0] = server_name(1).into();
    let error = update(&mut bed, &config);
    assert!(error.to_string().contains("insufficient memory"), "{error}");

    config["placement"].take();
    assert_eq!(update(&mut bed, &config), Value::Null);
    bed.api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": server_name(0)}));
    bed.run_for(15 * SECOND);
    assert_eq!(Vec::from_iter(bed.replicas("S").into_keys()), [2]);
}
