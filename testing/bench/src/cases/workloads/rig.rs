//! The servers of one workload: a single one, or a cluster in which every stream has three replicas.

use std::net::SocketAddr;
use std::thread;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::cases::Settings;
use crate::cluster::{Cluster, lead_on};
use crate::driver::{Driver, Outcome};
use crate::measure::{Measure, Processes, Unit, cpu_time, peak_rss, written_bytes};
use crate::server::{Launcher, Server, Setup};
use crate::session::Session;
use crate::store::disk_space;

/// Running JetStream servers.
pub(super) struct Rig<'a> {
    pub(super) servers: &'a [Server],
}

impl Rig<'_> {
    /// Runs a workload on one or three fresh servers, and adds their peak RSS to its figures.
    pub(super) fn with(
        launcher: Launcher<'_>,
        servers: usize,
        workload: impl FnOnce(&Rig<'_>) -> Result<Vec<Measure>>,
    ) -> Result<Vec<Measure>> {
        Self::with_setup(launcher, servers, Setup::JetStream, workload)
    }

    pub(super) fn with_setup(
        launcher: Launcher<'_>,
        servers: usize,
        setup: Setup,
        workload: impl FnOnce(&Rig<'_>) -> Result<Vec<Measure>>,
    ) -> Result<Vec<Measure>> {
        let run = |servers: &[Server]| -> Result<_> {
            let rig = Rig { servers };
            let mut measures = workload(&rig)?;
            measures.push(rig.peak_rss("peak RSS")?);
            Ok(measures)
        };
        if servers == 1 {
            let server = [Server::start(launcher.program, setup, launcher.pinning)?];
            return run(&server).with_context(|| format!("server log: {}", server[0].log_tail()));
        }
        let cluster = Cluster::start(launcher.program, setup, launcher.pinning)?;
        run(&cluster.servers).with_context(|| cluster.log_tails())
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.target().address).collect()
    }

    pub(super) fn processes(&self) -> Processes {
        Processes::of(self.servers.iter().map(Server::process_id))
    }

    pub(super) fn session(&self) -> Result<Session> {
        Session::connect(self.servers[0].target().address)
    }

    /// Runs a step of the driver. Its time ends when all replicas are current.
    pub(super) fn run(&self, step: &str) -> Result<Outcome> {
        let mut driver = Driver::start(&self.addresses(), step)?;
        let mut outcome = driver.measure(self.processes())?;
        let before = cpu_time(self.processes())?;
        outcome.elapsed += self.session()?.await_replicas()?;
        outcome.server_cpu += cpu_time(self.processes())?.saturating_sub(before);
        driver.finish().map(|()| outcome)
    }

    /// Creates a stream for the subjects below its name, led by the server with this index.
    pub(super) fn create_stream(&self, mut config: Value, leader: usize) -> Result<()> {
        let name = config["name"].as_str().context("a stream without a name")?.to_owned();
        config["subjects"] = json!([format!("{name}.>")]);
        config["num_replicas"] = self.servers.len().into();
        self.session()?.request(&format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string())?;
        self.lead_on(leader, "STREAM", &name)
    }

    /// Moves the leader of a `STREAM` or `CONSUMER` to the server with this index.
    pub(super) fn lead_on(&self, leader: usize, kind: &str, name: &str) -> Result<()> {
        if self.servers.len() == 1 { Ok(()) } else { lead_on(&mut self.session()?, leader, kind, name) }
    }

    /// The sum of each server's highest RSS so far.
    pub(super) fn peak_rss(&self, name: &'static str) -> Result<Measure> {
        Ok(Measure { name, unit: Unit::Bytes, value: peak_rss(self.processes())? as f64 })
    }

    /// Runs a step that stores data. The disk figures follow an idle time, so that they include deferred writes
    /// and cleanup.
    pub(super) fn store(&self, settings: &Settings, step: &str) -> Result<(Outcome, [Measure; 2])> {
        let before = written_bytes(self.processes())?;
        let outcome = self.run(step)?;
        thread::sleep(2 * settings.duration);
        let written = written_bytes(self.processes())? - before;
        let amplification = written as f64 / (outcome.bytes * self.servers.len() as u64) as f64;
        let space = self.servers.iter().map(|server| disk_space(&server.store())).sum::<Result<u64>>()?;
        let disk = [
            Measure { name: "written per byte", unit: Unit::Factor, value: amplification },
            Measure { name: "disk space", unit: Unit::Bytes, value: space as f64 },
        ];
        Ok((outcome, disk))
    }
}
