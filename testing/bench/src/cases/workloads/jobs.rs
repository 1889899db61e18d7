//! Workers that fetch one job at a time from a work queue, and acknowledge it.

use anyhow::Result;
use serde_json::json;

use super::rig::Rig;
use crate::cases::Settings;
use crate::measure::{Measure, Unit, written_bytes};

/// The backlog has this many jobs for each second of a case.
const BACKLOG_PER_SECOND: f64 = 10_000.0;
/// Jobs per second of a quiet queue.
const QUIET_RATE: f64 = 100.0;
const JOB_BYTES: u64 = 256;

/// The driver's flags for `count` jobs.
fn flags(count: u64) -> String {
    format!("-stream JOBS -size {JOB_BYTES} -clients 32 -count {count}")
}

fn create_queue(rig: &Rig<'_>) -> Result<()> {
    rig.create_stream(json!({"name": "JOBS", "retention": "workqueue"}), 0)?;
    // No job may be redelivered during a stall.
    let config = json!({"durable_name": "JOBS", "ack_policy": "explicit", "ack_wait": 600_000_000_000_u64});
    let request = json!({"stream_name": "JOBS", "config": config});
    rig.session()?.request("$JS.API.CONSUMER.CREATE.JOBS.JOBS", &request.to_string())?;
    rig.lead_on(0, "CONSUMER", "JOBS.JOBS")
}

/// The workers drain a backlog. If `is_confirmed`, each waits for the answer to its ack.
pub(super) fn backlog(rig: &Rig<'_>, settings: &Settings, is_confirmed: bool) -> Result<Vec<Measure>> {
    create_queue(rig)?;
    let flags = flags((settings.duration.as_secs_f64() * BACKLOG_PER_SECOND).ceil() as u64);
    rig.run(&format!("publish {flags} -window 1000"))?;
    Ok(rig.run(&format!("drain {flags} -confirm={is_confirmed}"))?.costs())
}

/// The workers take from a backlog of `--limit-mib` for the time of the case.
pub(super) fn large_backlog(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    create_queue(rig)?;
    let flags = flags((settings.sizes.limit_mebibytes << 20) / JOB_BYTES);
    rig.run(&format!("publish {flags} -window 1000"))?;
    Ok(rig.run(&format!("drain-for {flags} -duration {}ms", settings.duration.as_millis()))?.costs())
}

/// Jobs arrive so slowly that none shares a wake-up or a sync with another.
pub(super) fn quiet(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    create_queue(rig)?;
    let count = (settings.duration.as_secs_f64() * QUIET_RATE).ceil();
    let before = written_bytes(rig.processes())?;
    let outcome = rig.run(&format!("jobs {} -rate {QUIET_RATE}", flags(count as u64)))?;
    let value = (written_bytes(rig.processes())? - before) as f64 / count / rig.servers.len() as f64;
    Ok([outcome.costs(), vec![Measure { name: "written per job and server", unit: Unit::Bytes, value }]]
        .concat())
}
