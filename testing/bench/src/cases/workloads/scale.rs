//! Workloads at ten times the size of the other cases.

use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::json;

use super::interactive::{PACED_RATE, beside_publishers};
use super::rig::Rig;
use super::storage::event_store;
use crate::cases::Settings;
use crate::cgroup::Cgroup;
use crate::client::STORE_PATIENCE;
use crate::cluster::poll;
use crate::driver::Driver;
use crate::measure::{Measure, Processes, Unit, cpu_time, memory};
use crate::ports::free_addresses;
use crate::server::{Launcher, Server, Setup};

/// File descriptors that a process needs besides those of the measured connections.
const DESCRIPTORS_SPARE: u64 = 256;
const SUBJECTS_PER_ENTITY: u64 = 10;

pub(super) fn subjects(rig: &Rig<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let entities = settings.sizes.scale_subjects.div_ceil(SUBJECTS_PER_ENTITY);
    let count = entities * SUBJECTS_PER_ENTITY;
    event_store(rig, settings, &format!("-count {count} -entities {entities} -types {SUBJECTS_PER_ENTITY}"))
}

pub(super) fn replay(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    // The cgroup comes first: a missing privilege shows before the stream is filled, and the server ends before it.
    let limit = settings.sizes.replay_memory_mebibytes << 20;
    let cgroup = (limit > 0).then(|| Cgroup::create(limit)).transpose();
    let cgroup = cgroup.context("--replay-memory-mib 0 runs this case without a memory limit")?;
    let mut server = Server::start(launcher.program, Setup::JetStream, launcher.pinning)?;
    fill_and_replay(&mut server, cgroup.as_ref(), settings)
        .with_context(|| format!("server log: {}", server.log_tail()))
}

fn fill_and_replay(
    server: &mut Server,
    cgroup: Option<&Cgroup>,
    settings: &Settings,
) -> Result<Vec<Measure>> {
    let size = settings.sizes.message_kibibytes << 10;
    let flags =
        format!("-stream ARCHIVE -count {} -size {size}", (settings.sizes.replay_mebibytes << 20) / size);
    let rig = Rig { servers: slice::from_ref(server) };
    rig.create_stream(json!({"name": "ARCHIVE"}), 0)?;
    let filled = rig.run(&format!("publish {flags} -window 128"))?;
    let mut measures = filled.per_byte("fill rate", "fill CPU per MiB").to_vec();

    let started = server.restart_cold(cgroup)?;
    server.await_answer()?;
    let rig = Rig { servers: slice::from_ref(server) };
    poll(STORE_PATIENCE, || rig.session()?.request("$JS.API.STREAM.INFO.ARCHIVE", ""))?;
    measures.push(Measure {
        name: "start",
        unit: Unit::Nanoseconds,
        value: started.elapsed().as_nanos() as f64,
    });

    let loads = [(128, PACED_RATE as f64), (size, (2 << 20) as f64 / size as f64)];
    let (replayed, others) = beside_publishers(&rig, loads, &format!("read {flags}"))?;
    measures.extend(replayed.per_byte("replay rate", "replay CPU per MiB"));
    measures.extend(others[0].latencies()?);
    measures.push(rig.peak_rss("peak RSS")?);
    Ok(measures)
}

/// Uses one server if the limit of open files allows it, and otherwise a cluster of as few as are needed. Each
/// server has a driver process of its own.
pub(super) fn connections(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let total = settings.sizes.scale_connections;
    let servers = start_mesh(launcher, total.div_ceil(connections_per_process()?) as usize)?;
    let logs =
        || servers.iter().map(|server| format!("\nserver log: {}", server.log_tail())).collect::<String>();
    open_and_call(&servers, settings).with_context(logs)
}

fn open_and_call(servers: &[Server], settings: &Settings) -> Result<Vec<Measure>> {
    let total = settings.sizes.scale_connections;
    let processes = || servers.iter().map(|server| Processes::of([server.process_id()]));
    let rss = || processes().map(|process| Ok(memory(process)?.rss)).sum::<Result<u64>>();
    let cpu = || processes().map(cpu_time).sum::<Result<Duration>>();
    let first = |index: usize| total * index as u64 / servers.len() as u64;
    let mut drivers = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let step = format!(
            "connections -first {} -count {} -window 8",
            first(index),
            first(index + 1) - first(index)
        );
        drivers.push(Driver::start(&[server.target().address, servers[0].target().address], &step)?);
    }
    let phase = |drivers: &mut [Driver], rate, each| -> Result<_> {
        let (before, started) = (cpu()?, Instant::now());
        drivers.iter_mut().try_for_each(Driver::proceed)?;
        drivers.iter_mut().try_for_each(|driver| driver.outcome().map(drop))?;
        let (elapsed, spent) = (started.elapsed(), cpu()?.saturating_sub(before));
        Ok(vec![
            Measure { name: rate, unit: Unit::PerSecond, value: total as f64 / elapsed.as_secs_f64() },
            Measure { name: each, unit: Unit::Nanoseconds, value: spent.as_nanos() as f64 / total as f64 },
        ])
    };
    let before = rss()?;
    let mut measures = phase(&mut drivers, "connect rate", "connect CPU each")?;
    thread::sleep(settings.duration);
    let value = rss()?.saturating_sub(before) as f64 / total as f64;
    measures.push(Measure { name: "RSS per connection", unit: Unit::Bytes, value });
    drivers.iter_mut().try_for_each(Driver::proceed)?;
    drivers.iter_mut().try_for_each(Driver::await_ready)?;
    measures.extend(phase(&mut drivers, "request rate", "request CPU each")?);
    measures.push(Measure { name: "RSS", unit: Unit::Bytes, value: rss()? as f64 });
    measures.push(Measure { name: "servers", unit: Unit::Count, value: servers.len() as f64 });
    drivers.into_iter().try_for_each(Driver::finish)?;
    Ok(measures)
}

/// Raises the limit of open files, which the servers inherit, as far as possible.
fn connections_per_process() -> Result<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("cannot raise the limit of open files")?;
    let files = limit.current.unwrap_or(u64::MAX);
    let connections = files.checked_sub(DESCRIPTORS_SPARE).filter(|count| *count > 0);
    connections.with_context(|| format!("the hard limit of open files is only {files} (ulimit -Hn)"))
}

fn start_mesh(launcher: Launcher<'_>, count: usize) -> Result<Vec<Server>> {
    let addresses = free_addresses(2 * count)?;
    let (clients, listeners) = addresses.split_at(count);
    let routes: Vec<_> = listeners.iter().map(|route| format!("nats://{route}")).collect();
    let start = |(client, listener)| {
        let mut config = "max_connections: 100000000\n".to_owned();
        if count > 1 {
            config += &format!("cluster {{ name: bench, listen: \"{listener}\", routes: {routes:?} }}\n");
        }
        launcher.start_at(client, &config)
    };
    clients.iter().copied().zip(listeners).map(start).collect()
}
