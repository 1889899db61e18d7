//! Many streams of small messages, none of which fills a block.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::{BATCH, Rig, create_stream, fill, process};
use crate::cases::readings::stream_state;
use crate::cases::table::nanoseconds;
use crate::client::STORE_PATIENCE;
use crate::cluster::poll;
use crate::measure::{Unit, call_read_bytes, memory, peak_rss};
use crate::server::Stop;
use crate::session::Session;

const PAYLOAD_BYTES: usize = 60;
/// As a stream counts it: subject, payload and 30 bytes.
const MESSAGE_BYTES: u64 = 103;
/// At a start, nats-server reads the messages of this window.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(100);

fn name(number: u64) -> String {
    format!("M{number:07}")
}

pub(super) fn run(rig: &mut Rig<'_>) -> Result<()> {
    let streams = rig.settings.shapes.streams;
    let each = (rig.settings.shapes.streams_mebibytes << 20).div_ceil(streams * MESSAGE_BYTES);
    rig.row("fill", Unit::Bytes, |server, session, _| {
        for number in 0..streams {
            create_stream(
                session,
                &name(number),
                json!({"duplicate_window": DUPLICATE_WINDOW.as_nanos() as u64}),
            )?;
        }
        // All streams grow together.
        for first in (0..each).step_by(BATCH as usize) {
            for subject in (0..streams).map(|number| format!("{}.data", name(number))) {
                fill(session, first..each.min(first + BATCH), PAYLOAD_BYTES, |_| subject.clone())?;
            }
        }
        Ok(peak_rss(process(server))? as f64)
    })?;
    rig.row("idle", Unit::Bytes, |server, _, _| Ok(memory(process(server))?.rss as f64))?;
    rig.row("start, clean", Unit::Nanoseconds, |server, _, row| {
        server.stop(Stop::Clean, STORE_PATIENCE)?;
        let started = server.start_again(None)?;
        server.await_answer()?;
        let mut session = Session::connect(server.target().address)?;
        for name in (0..streams).map(name) {
            let state = poll(STORE_PATIENCE.saturating_sub(started.elapsed()), || {
                // The end of the server is no reason to try again.
                server
                    .check_running()
                    .map_or_else(|ended| Ok(Err(ended)), |()| stream_state(&mut session, &name).map(Ok))
            })??;
            ensure!(state["messages"] == each, "{name} had {each} messages: {state}");
        }
        let (elapsed, read) = (started.elapsed(), call_read_bytes(process(server))?);
        row.add_bytes("read calls", read);
        row.add(
            "percent of the messages",
            Unit::Factor,
            100.0 * read as f64 / (streams * each * MESSAGE_BYTES) as f64,
        );
        row.add_bytes("peak RSS", peak_rss(process(server))?);
        Ok(nanoseconds(elapsed))
    })
}
