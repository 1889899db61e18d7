//! Watchers start on a large bucket, one after the other. Each reads its first value, and then stays connected.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{Rig, ask_for_consumer, fill_bucket, process, scattered_key};
use crate::cases::probe;
use crate::cases::readings::stream_state;
use crate::cases::table::nanoseconds;
use crate::measure::{Unit, peak_rss};
use crate::progress;
use crate::session::Session;

const HEARTBEAT: Duration = Duration::from_secs(5);

pub(super) fn run(rig: &mut Rig<'_>, history: u64) -> Result<()> {
    let (keys, count) = (rig.settings.shapes.watched_keys, rig.settings.shapes.watchers);
    rig.row("fill", Unit::Bytes, |server, session, _| {
        fill_bucket(session, keys, history)?;
        Ok(peak_rss(process(server))? as f64)
    })?;
    rig.row("longest put", Unit::Nanoseconds, |server, session, row| {
        let (address, mut served, mut refused) = (server.target().address, Vec::new(), Vec::new());
        let (result, waits) = probe::latencies(address, &|put| scattered_key(put.into(), keys), || {
            for number in 0..count {
                match watch(address, session, number)? {
                    Ok(watcher) => served.push(watcher),
                    Err(refusal) => refused.push(refusal),
                }
            }
            stream_state(session, "B")
        });
        row.add("served", Unit::Count, served.len() as f64);
        row.add("refused", Unit::Count, refused.len() as f64);
        if let Some(first) = refused.first() {
            progress(&format!("  the first refusal: {first}"))?;
        }
        let state = result?;
        ensure!(state["consumer_count"] == served.len(), "{} watchers were served: {state}", served.len());
        row.add_bytes("peak RSS", peak_rss(process(server))?);
        Ok(nanoseconds(waits?.into_iter().max().unwrap_or_default()))
    })
}

/// Connects a client with the push consumer of a watch, and waits for a value. The inner error is the API's refusal.
fn watch(address: SocketAddr, control: &mut Session, number: u64) -> Result<Result<Session, Value>> {
    let mut session = Session::connect(address)?;
    let config = json!({
        "deliver_policy": "last_per_subject", "filter_subject": "B.>", "deliver_subject": session.subscribe("watch")?,
        "max_deliver": 1, "flow_control": true, "idle_heartbeat": HEARTBEAT.as_nanos() as u64,
    });
    let refusal = ask_for_consumer(control, "B", &format!("w{number}"), config)?["error"].take();
    if refusal.is_object() {
        return Ok(Err(refusal));
    }
    let mut has_value = false;
    // Heartbeats would prolong a wait without end.
    for _ in 0..10 {
        session.read(|frame| {
            has_value |= frame.status().is_none();
            Ok(())
        })?;
        if has_value {
            return Ok(Ok(session));
        }
    }
    anyhow::bail!("watcher {number} gets only heartbeats")
}
