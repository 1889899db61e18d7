//! Keys of a large bucket are overwritten, while another stream fills the volume to the operator's limit.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::{Rig, VALUE_BYTES, create_stream, fill_bucket, process, scattered_key};
use crate::cases::jetstream::stored;
use crate::cases::readings::stream_state;
use crate::cases::table::nanoseconds;
use crate::frames::payload;
use crate::measure::{Unit, call_read_bytes, cpu_time};
use crate::script::{Goal, Script};
use crate::server::FILE_STORE_PERCENT;
use crate::session::Session;

const KEYS_PER_MEBIBYTE: u64 = 1000;
/// A key's value with its subject and both servers' indexes takes less than this.
const KEY_BYTES_MAX: u64 = 280;
const FILE_BYTES: u64 = 256 << 10;
/// So many files are removed after the first refusal, to leave room for the puts.
const SPARE_FILES: u64 = 8;
const PUTS_MAX: u64 = 2000;
const WARM_UP_PUTS: u64 = 200;

pub(super) fn run(rig: &mut Rig<'_>) -> Result<()> {
    let (mebibytes, time) = (rig.settings.shapes.volume_mebibytes, rig.settings.duration);
    let (keys, limit) = (mebibytes * KEYS_PER_MEBIBYTE, (mebibytes << 20) / 100 * FILE_STORE_PERCENT);
    rig.row("fill", Unit::Bytes, |server, session, row| {
        create_stream(session, "FILES", json!({}))?;
        // The bucket is written and indexed when the volume is nearly full.
        let files = (limit - keys * KEY_BYTES_MAX) / FILE_BYTES;
        ensure!(store_files(session, files)? == files, "the volume is full before the bucket is written");
        fill_bucket(session, keys, 1)?;
        ensure!(store_files(session, limit / FILE_BYTES)? < limit / FILE_BYTES, "the limit has no effect");
        session.request("$JS.API.STREAM.PURGE.FILES", &json!({"seq": SPARE_FILES + 1}).to_string())?;
        let volume = rustix::fs::statvfs(server.store())?;
        row.add_bytes("free space", volume.f_bavail * volume.f_frsize);
        session.request("$JS.API.INFO", "")?["storage"].as_f64().context("an account without storage")
    })?;
    rig.row("put", Unit::Bytes, |server, session, row| {
        let (mut script, value) = (Script::default(), payload(VALUE_BYTES));
        for put in PUTS_MAX..PUTS_MAX + WARM_UP_PUTS {
            ensure!(
                session.ask(&scattered_key(put, keys), &"x".repeat(VALUE_BYTES))?["error"].is_null(),
                "a put is refused"
            );
        }
        (0..PUTS_MAX).for_each(|put| script.push(session.inbox(), &scattered_key(put, keys), &value));
        let (cpu, bytes) = (cpu_time(process(server))?, call_read_bytes(process(server))?);
        let count = script.run(session, 1, Goal::Time(2 * time, PUTS_MAX), stored)?.count;
        let (cpu, bytes) = (cpu_time(process(server))? - cpu, call_read_bytes(process(server))? - bytes);
        let state = stream_state(session, "B")?;
        ensure!(
            state["messages"] == keys && state["last_seq"] == keys + WARM_UP_PUTS + count,
            "after {count} puts: {state}"
        );
        row.add("CPU each", Unit::Nanoseconds, nanoseconds(cpu) / count as f64);
        Ok(bytes as f64 / count as f64)
    })
}

/// Stores up to so many files, and returns how many came before the first refusal.
fn store_files(session: &mut Session, count: u64) -> Result<u64> {
    let file = "x".repeat(FILE_BYTES as usize);
    for number in 0..count {
        if session.ask("FILES.data", &file)?["error"].is_object() {
            return Ok(number);
        }
    }
    Ok(count)
}
