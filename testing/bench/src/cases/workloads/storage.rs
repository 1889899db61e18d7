//! Workloads that store much data and read it back.

use anyhow::{Result, ensure};
use serde_json::json;

use super::rig::Rig;
use crate::cases::Settings;
use crate::measure::Measure;

/// The mean size of the driver's JSON documents.
const JSON_BYTES: u64 = 500;

pub(super) fn large(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let size = settings.sizes.message_kibibytes << 10;
    let count = (settings.sizes.large_mebibytes << 20) / size;
    rig.create_stream(json!({"name": "LARGE"}), 0)?;
    publish_and_read(rig, settings, &format!("-stream LARGE -count {count} -size {size} -window 128"))
}

pub(super) fn compressed(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let count = (settings.sizes.json_mebibytes << 20) / JSON_BYTES;
    rig.create_stream(json!({"name": "ORDERS", "compression": "s2"}), 0)?;
    publish_and_read(rig, settings, &format!("-stream ORDERS -shape json -count {count} -window 1024"))
}

fn publish_and_read(rig: &Rig<'_>, settings: &Settings, flags: &str) -> Result<Vec<Measure>> {
    let (published, disk) = rig.store(settings, &format!("publish {flags}"))?;
    let mut measures = [published.per_byte("rate", "CPU per MiB"), disk].concat();
    measures.push(rig.peak_rss("peak RSS before reading")?);
    measures.extend(rig.run(&format!("read {flags}"))?.per_byte("read rate", "read CPU per MiB"));
    Ok(measures)
}

pub(super) fn object(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let flags = format!("-stream FILES -size {}", settings.sizes.object_mebibytes << 20);
    rig.run(&format!("object-store {flags} -replicas {}", rig.servers.len()))?;
    rig.lead_on(0, "STREAM", "OBJ_FILES")?;
    let (put, disk) = rig.store(settings, &format!("object-put {flags}"))?;
    let mut measures = [put.per_byte("put rate", "put CPU per MiB"), disk].concat();
    measures.push(rig.peak_rss("peak RSS before reading")?);
    measures.extend(rig.run(&format!("object-get {flags}"))?.per_byte("get rate", "get CPU per MiB"));
    Ok(measures)
}

pub(super) fn overwrite(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    rig.run("bucket -stream STATE")?;
    let keys = settings.sizes.overwritten_keys;
    let step = format!("kv-overwrite -stream STATE -count {keys} -size 256 -window 128");
    let (outcome, disk) = rig.store(settings, &step)?;
    Ok([outcome.per_operation("rate", "CPU each"), disk].concat())
}

pub(super) fn events(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let (events, entities) = (settings.sizes.events, settings.sizes.entities);
    ensure!(entities <= events, "--entities {entities} exceeds --events {events}");
    event_store(rig, settings, &format!("-count {events} -entities {entities} -types 5"))
}

/// Publishes events, reads them by entity and by a rare type, and purges entities.
pub(super) fn event_store(rig: &Rig<'_>, settings: &Settings, sizes: &str) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "E"}), 0)?;
    let flags = format!("-stream E -shape event {sizes} -duration {}ms", settings.duration.as_millis());
    let (published, disk) = rig.store(settings, &format!("publish {flags} -window 1024"))?;
    let mut measures = [published.per_operation("publish rate", "publish CPU each"), disk].concat();
    for (step, rate, cpu) in [
        ("read-entities", "entity read rate", "entity read CPU each"),
        ("read-rare", "rare read rate", "rare read CPU each"),
        ("purge", "purge rate", "purge CPU each"),
    ] {
        measures.extend(rig.run(&format!("{step} {flags}"))?.per_operation(rate, cpu));
    }
    Ok(measures)
}
