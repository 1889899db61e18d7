//! End-to-end tests in a real Kubernetes, driven by Helm, kubectl and the nats CLI.
//!
//! All scenarios share one Kubernetes, which must be stopped after the last, so this binary is its own
//! harness. Arguments select scenarios by part of their name; `--ignored` selects the long ones.

mod bucket;
mod client;
mod cluster;
mod command;
mod document;
mod guide;
mod kubernetes;
mod load;
mod mqtt;
mod node_pool;
mod refusals;
mod scenarios;
mod session;
mod status_watch;
mod stream_load;
mod wait;
mod worker;

use std::io::{Write, stdout};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow};

use kubernetes::{Kubernetes, Programs};
use scenarios::{INSTALL, LANES, SERIAL, Scenario, World};
use status_watch::StatusWatch;

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the chosen scenarios. False when one of them failed.
fn run() -> Result<bool> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [mode, address, user, password] = &arguments[..]
        && mode == worker::Worker::Mqtt.mode()
    {
        worker::run_mqtt(address, user, password);
    }
    let parts: Vec<&String> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    let long = arguments.iter().any(|argument| argument == "--ignored");
    let is_chosen = |scenario: &&Scenario| {
        scenario.name.starts_with("long_") == long
            && (parts.is_empty() || parts.iter().any(|part| scenario.name.contains(part.as_str())))
    };
    let all = || LANES.iter().copied().flatten().chain(SERIAL);
    let chosen: Vec<&Scenario> = all().filter(is_chosen).collect();
    if arguments.iter().any(|argument| argument == "--list") {
        for scenario in chosen {
            writeln!(stdout(), "{}: test", scenario.name)?;
        }
        return Ok(true);
    }
    if chosen.is_empty() {
        writeln!(stdout(), "no scenario matches {parts:?}")?;
        return Ok(true);
    }

    let started = Instant::now();
    let programs = Programs::find()?;
    writeln!(stdout(), "\nstarting a local Kubernetes")?;
    let world = World { kubernetes: Kubernetes::start(programs)?, before: OnceLock::new() };
    let run_lane = |lane: &[Scenario]| -> Result<Vec<bool>> {
        lane.iter().filter(is_chosen).map(|scenario| passes(scenario, &world)).collect()
    };
    let mut results = vec![passes(&INSTALL, &world)?];
    if results[0] {
        let lanes =
            thread::scope(|scope| LANES.map(|lane| scope.spawn(|| run_lane(lane))).map(|lane| lane.join()));
        for lane in lanes {
            results.extend(lane.map_err(|_| anyhow!("a lane panicked"))??);
        }
        results.extend(run_lane(SERIAL)?);
    }
    let passed = results.iter().filter(|passed| **passed).count();
    let failed = results.len() - passed;
    world.kubernetes.stop()?;
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    let left_out = all().count() + 1 - passed - failed;
    writeln!(
        stdout(),
        "\ntest result: {verdict}. {passed} passed; {failed} failed; 0 ignored; 0 measured; {left_out} filtered out; \
         finished in {:.2}s\n",
        started.elapsed().as_secs_f64()
    )?;
    Ok(failed == 0)
}

/// Runs one scenario and prints how it went.
fn passes(scenario: &Scenario, world: &World) -> Result<bool> {
    let started = Instant::now();
    let _timeout = testkit::Timeout::start(scenario.name);
    // Before the installation there is no CRD to watch.
    let mut watch =
        (scenario.name != INSTALL.name).then(|| StatusWatch::start(&world.kubernetes)).transpose()?;
    let result = catch_unwind(AssertUnwindSafe(|| (scenario.run)(world)))
        .unwrap_or_else(|_| Err(anyhow!("it panicked")))
        .and_then(|()| watch.as_mut().map_or(Ok(()), StatusWatch::check));
    let seconds = started.elapsed().as_secs_f64();
    let Err(error) = result else {
        writeln!(stdout(), "test {} ... ok ({seconds:.1} s)", scenario.name)?;
        return Ok(true);
    };
    writeln!(stdout(), "test {} ... FAILED ({seconds:.1} s)", scenario.name)?;
    eprintln!("--- {} failed: {error:#}", scenario.name);
    world.kubernetes.explain();
    Ok(false)
}
