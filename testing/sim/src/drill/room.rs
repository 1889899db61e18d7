//! Streams are scaled and evacuated on servers that have no room for all of them.

use serde_json::{Value, json};

use super::probes::{Target, placed_on};
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::{KIB, MIB, Testbed};
use crate::time::SECOND;

const STREAMS: [&str; 3] = ["A", "B", "C"];
const LIMIT: usize = 2 * MIB;
const MESSAGE_BYTES: usize = 64 * KIB;

/// Runs for so many seconds, in which no server may exceed its limit.
fn watch_limits(bed: &mut Testbed, seconds: u64) -> Checked {
    for _ in 0..4 * seconds {
        bed.run_for(SECOND / 4);
        let mut bytes = [0; STREAMS.len()];
        bed.images(false)
            .iter()
            .for_each(|image| bytes[image.server] += image.messages as usize * MESSAGE_BYTES);
        ensure!(
            bytes.iter().all(|own| *own <= LIMIT),
            OverLimit,
            "the servers store {bytes:?} of {LIMIT} bytes"
        );
    }
    Ok(())
}

pub(super) fn tight_servers(random: &mut Random, plant: Option<Plant>) -> Checked {
    let mut bed = Testbed::with(STREAMS.len(), random.next_u64(), |_, settings| {
        (settings.limits.storage_bytes_max, settings.limits.memory_bytes_max) = (LIMIT as u64, LIMIT as u64);
    })
    .planted(plant);
    let (storage, mut streams) = (random.choose(["file", "memory"]), Vec::new());
    for (server, name) in STREAMS.into_iter().enumerate() {
        let (mut fields, count) = (placed_on(server), 9 + random.index(12));
        fields["storage"] = storage.into();
        let mut config = bed.create_stream(name, 1, fields);
        bed.fill(&Target::new(name, server), count, MESSAGE_BYTES)?;
        config["placement"].take();
        bed.api(0, ACCOUNT, &format!("STREAM.UPDATE.{name}"), &config);
        streams.push((name, config, count));
    }
    for (server, (name, config, _)) in streams.iter().enumerate() {
        watch_limits(&mut bed, random.choose([0, 0, 4]))?;
        if random.one_in(4) {
            let body = json!({"peer": server_name(server), "temporary": true});
            bed.send_api(0, SYSTEM_ACCOUNT, "SERVER.EVACUATE", body);
        } else {
            let mut scaled = config.clone();
            scaled["num_replicas"] = random.choose([2, 3]).into();
            bed.send_api(0, ACCOUNT, &format!("STREAM.UPDATE.{name}"), scaled);
        }
    }
    watch_limits(&mut bed, 10)?;
    for (name, config, _) in &streams {
        let error = bed.api(0, ACCOUNT, &format!("STREAM.UPDATE.{name}"), config)["error"].take();
        ensure!(error == Value::Null, Stuck, "the change of {name} cannot be undone: {error}");
    }
    watch_limits(&mut bed, 10)?;
    for (name, _, count) in streams {
        let held = bed.api(0, ACCOUNT, &format!("STREAM.INFO.{name}"), "")["state"]["messages"].take();
        ensure!(held == count, AckedLost, "{name} has {held} of {count} messages");
        ensure!(bed.accepts_within(&Target::new(name, 0), SECOND), NoProgress, "{name} takes no message");
    }
    Ok(())
}
