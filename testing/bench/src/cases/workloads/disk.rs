//! Workloads whose speed depends on the disk's bandwidth and latency.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;

use super::interactive::{PACED_RATE, beside_publishers};
use super::rig::Rig;
use crate::cases::Settings;
use crate::measure::{Measure, Unit};
use crate::store::{evict, flush_device};

/// A publisher has at most this many messages in flight, as the Go client by default, and this many bytes.
const WINDOW: (u64, u64) = (4000, 8 << 20);
const MESSAGE_BYTES: u64 = 8 << 10;
const SPREAD_RATE: u64 = 1000;

/// Pipelined publishes, until every replica has them on its device.
pub(super) fn write(rig: &Rig<'_>, settings: &Settings, size: u64, subjects: u64) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "S"}), 0)?;
    let before = flush(rig)?;
    let (count, window) = ((settings.sizes.disk_mebibytes << 20) / size, WINDOW.0.min(WINDOW.1 / size));
    let shape = if subjects > 1 { format!("-shape event -entities {subjects}") } else { String::new() };
    let mut outcome =
        rig.run(&format!("publish -stream S -count {count} -size {size} -window {window} {shape}"))?;
    let acknowledged = Instant::now();
    let amplification = device_bytes_per_byte(rig, before, outcome.bytes)?;
    outcome.elapsed += acknowledged.elapsed();
    let [rate, cpu] = outcome.per_byte("rate", "CPU per MiB");
    Ok(vec![rate, cpu, amplification])
}

/// Syncs the servers' devices, and returns the bytes that they have been sent so far.
fn flush(rig: &Rig<'_>) -> Result<u64> {
    rig.servers.iter().map(|server| flush_device(&server.store())).sum()
}

fn device_bytes_per_byte(rig: &Rig<'_>, before: u64, payload_bytes: u64) -> Result<Measure> {
    let value = (flush(rig)? - before) as f64 / (payload_bytes * rig.servers.len() as u64) as f64;
    Ok(Measure { name: "device bytes per byte", unit: Unit::Factor, value })
}

/// Their leaders are wherever the servers put them.
fn create_streams(rig: &Rig<'_>, count: u64) -> Result<()> {
    let mut session = rig.session()?;
    for name in (0..count).map(|number| format!("S{number}")) {
        let config =
            json!({"name": name, "subjects": [format!("{name}.>")], "num_replicas": rig.servers.len()});
        session.request(&format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string())?;
    }
    Ok(())
}

/// Messages of 500 bytes go to 48 streams in turn.
pub(super) fn many_streams(rig: &Rig<'_>, settings: &Settings, is_paced: bool) -> Result<Vec<Measure>> {
    create_streams(rig, 48)?;
    let (flags, sizes) = ("-stream S -streams 48 -size 500", &settings.sizes);
    if is_paced {
        return rig
            .run(&format!("publish-paced {flags} -rate 2000 -count {}", sizes.paced_messages))?
            .latencies();
    }
    Ok(rig.run(&format!("publish {flags} -window 200 -count {}", sizes.disk_mebibytes * 512))?.costs())
}

/// A steady load on many streams.
pub(super) fn spread(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let streams = settings.replicated_streams.div_ceil(5);
    create_streams(rig, streams)?;
    let count = (settings.sizes.disk_mebibytes << 20) / MESSAGE_BYTES;
    let flags =
        format!("-stream S -streams {streams} -count {count} -size {MESSAGE_BYTES} -rate {SPREAD_RATE}");
    let before = flush(rig)?;
    let mut measures = rig.run(&format!("publish-paced {flags}"))?.latencies()?;
    measures.push(device_bytes_per_byte(rig, before, count * MESSAGE_BYTES)?);
    Ok(measures)
}

/// A step that reads messages which are not cached, and the ack latency of other streams meanwhile.
pub(super) fn cold(rig: &Rig<'_>, settings: &Settings, step: &str) -> Result<Vec<Measure>> {
    rig.create_stream(json!({"name": "OLD", "allow_direct": true}), 0)?;
    let count = (settings.sizes.large_mebibytes << 20) / MESSAGE_BYTES;
    let flags = format!("-stream OLD -count {count} -size {MESSAGE_BYTES}");
    rig.store(settings, &format!("publish {flags} -window 1024"))?;
    evict(&rig.servers[0].store())?;
    let step = format!("{step} {flags} -clients 32 -duration {}ms", settings.duration.as_millis());
    let (read, others) = beside_publishers(rig, [(128, PACED_RATE as f64 / 5.0); _], &step)?;
    // The stream that shares a thread with the reads is the slower one.
    let [first, second] = [others[0].latencies()?, others[1].latencies()?];
    let worse = first.into_iter().zip(second).map(|(a, b)| if a.value > b.value { a } else { b });
    Ok(read.per_operation("read rate", "read CPU each").into_iter().chain(worse).collect())
}
