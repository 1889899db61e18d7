//! Load generator: measures a server, or ours and the reference alternately in one run on the same cores.
//!
//! It shares the machine with the server, so it does as little as possible: plain blocking threads, frames built
//! beforehand, large writes and reads. Only the workloads use a client library, through [`driver`].

mod cases;
mod cgroup;
mod client;
mod cluster;
mod driver;
mod frames;
mod kernel_work;
mod measure;
mod mqtt;
mod options;
mod pod;
mod ports;
mod report;
mod script;
mod server;
mod session;
mod store;
mod stream;
mod sync;
mod volume;

use std::io::{Write, stderr, stdout};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::json;

use crate::cases::Case;
use crate::measure::{Measure, Target};
use crate::options::{Command, Options};
use crate::report::Comparison;
use crate::server::{Pinning, Storage};
use crate::volume::Volume;

/// Descriptors besides those of the idle connections; a server needs some more than we do.
const DESCRIPTORS_SPARE: u64 = 256;

fn main() -> Result<()> {
    let options = options::parse(std::env::args().skip(1))?;
    kernel_work::COUNTS_SYSTEM_CALLS.store(options.counts_system_calls, Relaxed);
    cluster::STOPS_CLEANLY.store(options.stops_cleanly, Relaxed);
    let output = match &options.command {
        Command::Help => options::HELP.to_owned(),
        Command::Version => concat!("bench ", env!("CARGO_PKG_VERSION"), "\n").to_owned(),
        Command::Compare { programs, rounds } => compare(&options, programs, *rounds)?,
        Command::Measure { program } => measure(&options, program)?,
        Command::Sync { directory } => {
            report::markdown_single(&[("sync", sync::run(directory, options.settings.duration)?)])
        }
        Command::Volume { mebibytes } => return volume::serve(*mebibytes, options.volume_backing),
        Command::Run { server, process } => run(&options, Target::single(*server, *process))?,
    };
    Ok(stdout().write_all(output.as_bytes())?)
}

fn compare(options: &Options, programs: &[PathBuf; 2], rounds: usize) -> Result<String> {
    prepare(options)?;
    let pinning = options.pin.then(Pinning::choose).transpose()?;
    let setup = setup(options, pinning);
    let _volumes = provide_storage(options)?;
    let versions = [server::version(&programs[0])?, server::version(&programs[1])?];
    let peer = if server::is_mosquitto(&programs[1]) { "Mosquitto" } else { "nats-server" };
    let mut comparisons =
        Vec::from_iter(options.cases.iter().map(|(case, _)| Comparison { case, rounds: Vec::new() }));
    // Each round runs all cases. The speed of a shared disk drifts over minutes, and would otherwise favour some.
    for round in 0..rounds {
        for ((name, case), comparison) in options.cases.iter().zip(&mut comparisons) {
            progress(&format!("{name}, round {} of {rounds}", round + 1))?;
            comparison.rounds.push(one_round(options, programs, pinning, (name, *case), round)?);
            // Shown at once, so that a later case that fails does not cost these results.
            progress(&format!("{name}\n{}", report::markdown(&comparison.rows(), peer)))?;
        }
    }
    let rows = Vec::from_iter(comparisons.iter().flat_map(Comparison::rows));
    if options.json {
        let document = json!({
            "ours": versions[0], "reference": versions[1], "setup": setup, "rounds": rounds,
            "results": report::json(&rows),
        });
        return Ok(format!("{document:#}\n"));
    }
    let table = report::markdown(&rows, peer);
    let [ours, reference] = versions;
    Ok(format!("Myelin: {ours}. {peer}: {reference}.\n{setup}, {rounds} rounds.\n\n{table}"))
}

/// Sets the storage of this run's servers. The volumes must outlive them.
fn provide_storage(options: &Options) -> Result<Vec<Volume>> {
    let create = |mebibytes| Volume::create(mebibytes, options.volume_backing);
    let volumes = cluster::NAMES.iter().filter_map(|_| options.volume_mebibytes.map(create));
    let volumes = volumes.collect::<Result<Vec<_>>>()?;
    let paths = volumes.iter().map(|volume| volume.path.clone()).collect();
    server::STORAGE.get_or_init(|| Storage {
        volumes: paths,
        always_syncs: options.always_syncs,
        cores: options.cores,
    });
    Ok(volumes)
}

/// Both servers once. Who is first changes from round to round, so that a drift of the machine favours neither.
fn one_round(
    options: &Options,
    programs: &[PathBuf; 2],
    pinning: Option<Pinning>,
    (name, case): (&str, Case),
    round: usize,
) -> Result<[Vec<Measure>; 2]> {
    let mut figures = [Vec::new(), Vec::new()];
    for turn in 0..2 {
        let side = (round + turn) % 2;
        let program = &programs[side];
        figures[side] = case
            .run_own(program, pinning, &options.settings)
            .with_context(|| format!("case {name} with {}", program.display()))?;
    }
    Ok(figures)
}

/// One round of one program.
fn measure(options: &Options, program: &Path) -> Result<String> {
    prepare(options)?;
    let pinning = options.pin.then(Pinning::choose).transpose()?;
    let _volumes = provide_storage(options)?;
    each_case(options, |case| case.run_own(program, pinning, &options.settings))
}

fn run(options: &Options, target: Target) -> Result<String> {
    prepare(options)?;
    let pinning = options.pin.then(Pinning::choose).transpose()?;
    if let Some(pinning) = pinning {
        Pinning::bind(pinning.generator)?;
    }
    each_case(options, |case| case.run(target, &options.settings))
}

/// The figures of one server.
fn each_case(options: &Options, run: impl Fn(Case) -> Result<Vec<Measure>>) -> Result<String> {
    let mut results = Vec::new();
    for (name, case) in &options.cases {
        progress(name)?;
        results.push((*name, run(*case).with_context(|| format!("case {name}"))?));
    }
    Ok(if options.json {
        format!("{:#}\n", report::json_single(&results))
    } else {
        report::markdown_single(&results)
    })
}

/// Servers inherit the limit of open files, so it is raised before the first is started.
fn prepare(options: &Options) -> Result<()> {
    if options.cases.iter().any(|(_, case)| case.holds_connections()) {
        raise_descriptors(options.settings.connections as u64 + DESCRIPTORS_SPARE)?;
    }
    if options.cases.iter().any(|(_, case)| matches!(case, Case::Shape(_))) {
        raise_descriptors(2 * options.settings.shapes.watchers + DESCRIPTORS_SPARE)?;
    }
    Ok(())
}

/// Raises the soft limit of open descriptors to the hard one; fails when that is not enough.
fn raise_descriptors(needed: u64) -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < needed) {
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).context("cannot raise the limit of open files")?;
    }
    let current = limit.current.unwrap_or(u64::MAX);
    ensure!(current >= needed, "{needed} open files needed, the hard limit is {current} (ulimit -Hn)");
    Ok(())
}

fn progress(text: &str) -> Result<()> {
    Ok(writeln!(stderr(), "bench: {text}")?)
}

/// How the figures are taken, in one line. To be asked before the first binding, which hides the other cores.
fn setup(options: &Options, pinning: Option<Pinning>) -> String {
    let cpu_info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpu_info.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or("unknown processor");
    let model = model.trim_start_matches([' ', '\t', ':']);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let pinned = pinning.map_or_else(
        || "not pinned".to_owned(),
        |pinning| format!("server on core {}, generator on core {}", pinning.server, pinning.generator),
    );
    let volumes = if options.volume_mebibytes.is_some() { ", cloud volumes" } else { "" };
    let sync = if options.always_syncs { ", sync_interval: always" } else { "" };
    format!(
        "{model}, {cores} cores, {pinned}{volumes}{sync}, {} s per case",
        options.settings.duration.as_secs_f64()
    )
}
