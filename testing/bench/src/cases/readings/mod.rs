//! Operations on a stream of readings that is much larger than the server's memory, with cold files on a cloud volume.
//!
//! Filling takes most of the time, so a case fills once, with the volume's limits lifted, and runs all its rows on that
//! store. A row that fails is reported as such, and the next one runs.

mod bucket;
mod failover;
mod fleet;
mod single;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::Settings;
use crate::measure::{Measure, Processes, cpu_time, disk_read_bytes, written_bytes};
use crate::pod::Pod;
use crate::server::{Launcher, Server};
use crate::session::Session;
use crate::store::evict;

/// Space besides that for the readings: enough for the servers to choose the block and WAL sizes of a large volume.
const VOLUME_SPARE_MEBIBYTES: u64 = 3 * 1024;
/// At a start, nats-server reads the messages of this window. The default would cover most of a store that was just filled.
const DUPLICATE_WINDOW_NANOSECONDS: u64 = 100_000_000;
/// A server is idle while it uses less than this share of a core, and less of its disk than twice a scrub's rate.
const IDLE_CPU_SHARE: f64 = 0.1;
const IDLE_BYTES_PER_SECOND: f64 = (8 << 20) as f64;

/// One case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readings {
    /// Starts, queries, puts and purges on one server.
    Single,
    /// The leader of an R3 stream with lagging durables gets SIGKILL.
    Failover,
}

impl Readings {
    /// Runs the case on fresh servers.
    pub(crate) fn run(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
        match self {
            Self::Single => single::run(launcher, settings),
            Self::Failover => failover::run(launcher, settings),
        }
    }
}

/// The pod of a server that stores so many bytes of readings. The limits of its volume are lifted.
fn pod(settings: &Settings, bytes: u64) -> Result<Option<Pod>> {
    if !settings.is_confined {
        return Ok(None);
    }
    // By default, streams may use three quarters of a volume.
    let pod = Pod::create(Some((bytes >> 20) * 3 / 2 + VOLUME_SPARE_MEBIBYTES));
    pod.map(Some).context("--unconfined runs this case without a cgroup and a volume")
}

fn row_time_max(settings: &Settings) -> Duration {
    Duration::from_secs(settings.row_seconds)
}

/// A session that waits as long as a row may take.
pub(super) fn connect(server: &Server, settings: &Settings) -> Result<Session> {
    let mut session = Session::connect(server.target().address)?;
    session.set_timeout(row_time_max(settings))?;
    Ok(session)
}

fn processes(servers: &[Server]) -> Processes {
    Processes::of(servers.iter().map(Server::process_id))
}

/// Creates a file stream for the subjects below its name.
fn create_stream(session: &mut Session, name: &str, replicas: usize) -> Result<()> {
    let config = json!({
        "name": name, "subjects": [format!("{name}.>")], "num_replicas": replicas,
        "duplicate_window": DUPLICATE_WINDOW_NANOSECONDS,
    });
    session.request(&format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string()).map(drop)
}

pub(super) fn stream_state(session: &mut Session, name: &str) -> Result<Value> {
    Ok(session.request(&format!("$JS.API.STREAM.INFO.{name}"), "")?["state"].take())
}

/// Waits until the servers have finished their background work, or for `patience`. Returns the time that took.
pub(super) fn settle(servers: &[Server], settings: &Settings, patience: Duration) -> Result<Duration> {
    let (started, window, processes) = (Instant::now(), settings.duration / 6, processes(servers));
    let used = || -> Result<_> {
        Ok((cpu_time(processes)?.as_secs_f64(), disk_read_bytes(processes)? + written_bytes(processes)?))
    };
    let seconds = window.as_secs_f64() * servers.len() as f64;
    let mut waited = Duration::ZERO;
    loop {
        let before = used()?;
        thread::sleep(window);
        let after = used()?;
        let is_idle = after.0 - before.0 <= IDLE_CPU_SHARE * seconds
            && (after.1 - before.1) as f64 <= IDLE_BYTES_PER_SECOND * seconds;
        if is_idle || waited >= patience {
            return Ok(waited);
        }
        waited = started.elapsed();
    }
}

/// Lets running servers settle, and drops their files from the page cache.
fn cool(servers: &[Server], settings: &Settings) -> Result<()> {
    settle(servers, settings, 5 * settings.duration)?;
    servers.iter().try_for_each(|server| evict(&server.store()))
}
