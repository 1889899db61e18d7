//! Operations on a stream of many blocks, whose indexes exceed the cache. Their cost is counted in bytes read.

use jetstream::{ClusterVersion, Feature};
use serde_json::{Value, json};

use super::testbed::{KIB, Testbed};
use crate::message::{ACCOUNT, Message};
use crate::time::SECOND;

const DEVICES: usize = 500;
const ROUNDS: usize = 60;
const DURABLES: usize = 20;

fn put_consumer(bed: &mut Testbed, name: &str, mut config: Value) {
    (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
    let answer = bed.api(
        0,
        ACCOUNT,
        &format!("CONSUMER.CREATE.S.{name}"),
        json!({"stream_name": "S", "config": config}),
    );
    assert_eq!(answer["error"], Value::Null);
}

fn publish_round(bed: &mut Testbed) {
    let tickets = Vec::from_iter(
        (0..DEVICES).map(|device| bed.send(0, ACCOUNT, Message::new(format!("S.{device:032}"), "x"))),
    );
    assert!(bed.wait(tickets[DEVICES - 1])["seq"].is_u64());
}

/// An R3 interest stream with a backlog, and with a durable at its middle for each of a few devices.
fn filled(version: ClusterVersion) -> Testbed {
    let mut bed = Testbed::with(3, 1, move |config, settings| {
        (config.supported_version, config.block_bytes, config.checkpoint_bytes) =
            (version, 32 << 10, 128 << 10);
        settings.working_memory = 2048 * KIB as u64;
    });
    bed.create_stream("S", 3, json!({"retention": "interest"}));
    bed.move_leader("S", 0);
    put_consumer(&mut bed, "all", json!({}));
    (0..ROUNDS / 2).for_each(|_| publish_round(&mut bed));
    for device in 0..DURABLES {
        put_consumer(
            &mut bed,
            &device.to_string(),
            json!({"filter_subject": format!("S.{device:032}"), "deliver_policy": "new"}),
        );
    }
    (0..ROUNDS / 2).for_each(|_| publish_round(&mut bed));
    bed.run_for(120 * SECOND);
    bed
}

fn bytes_read(bed: &mut Testbed, work: impl FnOnce(&mut Testbed)) -> u64 {
    let total =
        |bed: &Testbed| bed.cluster.servers.iter().map(|server| server.disk.bytes_read()).sum::<u64>();
    let before = total(bed);
    work(bed);
    total(bed) - before
}

fn change_leader(bed: &mut Testbed) {
    bed.api(0, ACCOUNT, "STREAM.LEADER.STEPDOWN.S", "");
    for device in 0..DURABLES {
        assert_eq!(bed.api(0, ACCOUNT, &format!("CONSUMER.INFO.S.{device}"), "")["num_pending"], ROUNDS / 2);
    }
}

fn delete_new_consumer(bed: &mut Testbed) {
    put_consumer(bed, "brief", json!({"deliver_policy": "new"}));
    assert_eq!(bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.brief", "")["success"], true);
}

fn purge_half(bed: &mut Testbed) {
    let half = DEVICES * ROUNDS / 2;
    assert_eq!(bed.api(0, ACCOUNT, "STREAM.PURGE.S", json!({"seq": half + 1}))["purged"], half);
}

#[test]
fn a_finalized_cluster_reads_a_fraction_for_the_same_answers() {
    let mut beds = [ClusterVersion(Feature::SubjectRuns.since().0 - 1), ClusterVersion::LATEST].map(filled);
    let has_runs = |bed: &Testbed| {
        bed.cluster.servers[1]
            .disk
            .files()
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "run"))
    };
    assert_eq!(beds.each_ref().map(has_runs), [false, true]);
    for (number, operation) in [change_leader, delete_new_consumer, purge_half].into_iter().enumerate() {
        let [before, after] = beds.each_mut().map(|bed| bytes_read(bed, operation));
        assert!(
            3 * after < before,
            "operation {number} reads {after} bytes, and {before} before the finalization"
        );
    }
    for bed in &mut beds {
        bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.all", "");
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["messages"], DURABLES * ROUNDS / 2);
    }
}
