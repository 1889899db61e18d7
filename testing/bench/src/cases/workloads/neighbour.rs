//! The ack latency of a quiet stream, while another stream on the same volumes does bulk work.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::rig::Rig;
use crate::cases::Settings;
use crate::cluster::poll;
use crate::driver::Driver;
use crate::measure::{Measure, Unit};
use crate::store::{block_space, evict, flush_device};

const BULK_MESSAGE_BYTES: u64 = 64 << 10;
const DELETION_TIME_MAX: Duration = Duration::from_secs(120);

/// What the other stream does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Neighbour {
    Idle,
    /// It takes large messages, with 16 MiB in flight.
    Import,
    /// It holds those messages outside the page cache, and goes from one number of replicas to another.
    Rescale([usize; 2]),
}

pub(super) fn quiet_stream(rig: &Rig<'_>, settings: &Settings, neighbour: Neighbour) -> Result<Vec<Measure>> {
    let bytes = (2 * settings.sizes.disk_mebibytes) << 20;
    let import = format!(
        "publish -stream BULK -size {BULK_MESSAGE_BYTES} -window 256 -count {}",
        bytes / BULK_MESSAGE_BYTES
    );
    rig.create_stream(json!({"name": "BULK"}), 0)?;
    rig.create_stream(json!({"name": "QUIET"}), 1)?;
    if let Neighbour::Rescale([from, _]) = neighbour {
        rescale(rig, from)?;
        rig.run(&import)?;
        for server in rig.servers {
            flush_device(&server.store())?;
            evict(&server.store())?;
        }
    }
    let mut quiet = Driver::start(&[rig.addresses()[1]], "background -stream QUIET -size 128 -rate 200")?;
    quiet.proceed()?;
    let (began, mut rate) = (Instant::now(), None);
    match neighbour {
        Neighbour::Idle => {}
        Neighbour::Import => rate = Some(rig.run(&import)?.bytes_per_second()),
        Neighbour::Rescale([from, to]) => {
            rescale(rig, to)?;
            if to > from {
                rate = Some(bytes as f64 / began.elapsed().as_secs_f64());
            } else {
                await_deletion(rig, to, bytes)?;
            }
        }
    }
    thread::sleep(settings.duration.saturating_sub(began.elapsed()));
    quiet.proceed()?;
    let mut measures = quiet.outcome()?.latencies()?;
    measures.extend(rate.map(|value| Measure { name: "bulk rate", unit: Unit::BytesPerSecond, value }));
    quiet.finish().map(|()| measures)
}

/// Waits until only so many servers have the bulk stream's blocks, and the volumes have recorded that.
fn await_deletion(rig: &Rig<'_>, copies: usize, bytes: u64) -> Result<()> {
    poll(DELETION_TIME_MAX, || {
        let blocks = rig.servers.iter().map(|server| block_space(&server.store()));
        let holders = blocks.collect::<Result<Vec<_>>>()?.into_iter().filter(|own| *own > bytes / 10).count();
        ensure!(holders <= copies, "{holders} servers still have the bulk stream's files");
        Ok(())
    })?;
    rig.servers.iter().try_for_each(|server| flush_device(&server.store()).map(drop))
}

/// Changes the bulk stream's replicas, and waits until they are all current.
fn rescale(rig: &Rig<'_>, replicas: usize) -> Result<()> {
    let mut session = rig.session()?;
    let config = json!({"name": "BULK", "subjects": ["BULK.>"], "num_replicas": replicas});
    session.request("$JS.API.STREAM.UPDATE.BULK", &config.to_string())?;
    let is_done = |info: &Value| {
        let followers = info["cluster"]["replicas"].as_array().map_or(&[][..], Vec::as_slice);
        let is_current =
            |own: &Value| own["current"] == true && own["lag"].as_u64().is_none_or(|lag| lag == 0);
        info["state"].is_object() && followers.len() + 1 == replicas && followers.iter().all(is_current)
    };
    session.await_answer("$JS.API.STREAM.INFO.BULK", is_done).map(drop)
}
