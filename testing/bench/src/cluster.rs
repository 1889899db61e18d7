//! Three server processes that form one JetStream cluster on a loopback address.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::client::{PATIENCE, STORE_PATIENCE};
use crate::measure::{Processes, Target};
use crate::pod::Pod;
use crate::ports::free_addresses;
use crate::server::{Launcher, Pinning, Server, Setup};
use crate::session::Session;

/// Server names. The load generator connects to the first.
pub(crate) const NAMES: [&str; 3] = ["n0", "n1", "n2"];
/// Upper bound for forming the cluster or electing a leader.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(20);

/// Set by `--clean-stop`: the servers of a dropped cluster get SIGTERM instead of SIGKILL.
pub(crate) static STOPS_CLEANLY: AtomicBool = AtomicBool::new(false);

/// A running cluster. Dropping it ends the processes.
pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    monitors: Vec<SocketAddr>,
}

impl Cluster {
    /// Starts the servers and waits until they can host an R3 stream.
    pub(crate) fn start(program: &Path, setup: Setup, pinning: Option<Pinning>) -> Result<Self> {
        Self::start_with(program, setup, pinning, |_| String::new())
    }

    /// The same, with further configuration for the server of each index.
    pub(crate) fn start_with(
        program: &Path,
        setup: Setup,
        pinning: Option<Pinning>,
        extra: impl Fn(usize) -> String,
    ) -> Result<Self> {
        Self::start_in(|| Ok(None), Launcher { program, pinning }, setup, extra)
    }

    /// The same, with each server in the pod that `pod` creates for it.
    pub(crate) fn start_in(
        pod: impl Fn() -> Result<Option<Pod>>,
        launcher: Launcher<'_>,
        setup: Setup,
        extra: impl Fn(usize) -> String,
    ) -> Result<Self> {
        // Formatting large volumes may take longer than the ports stay reserved.
        let pods = NAMES.iter().map(|_| pod()).collect::<Result<Vec<_>>>()?;
        let addresses = free_addresses(3 * NAMES.len())?;
        let (addresses, _) = addresses.as_chunks::<3>();
        let routes: Vec<_> = addresses.iter().map(|[_, route, _]| format!("nats://{route}")).collect();
        let mut cluster = Self { servers: Vec::new(), monitors: Vec::new() };
        for ((name, pod), [client, route, monitor]) in NAMES.iter().zip(pods).zip(addresses) {
            let config = format!(
                "server_name: {name}\nhttp: \"{monitor}\"\n\
                 cluster {{ name: bench, listen: \"{route}\", routes: {routes:?} }}\n{}",
                extra(cluster.servers.len())
            );
            cluster.servers.push(Server::start_in(pod, launcher, setup, *client, &config)?);
            cluster.monitors.push(*monitor);
        }
        poll(ELECTION_TIMEOUT, || cluster.check_ready())
            .with_context(|| format!("the cluster did not form{}", cluster.log_tails()))?;
        Ok(cluster)
    }

    fn check_ready(&self) -> Result<()> {
        for (index, name) in NAMES.iter().enumerate() {
            let health = self.monitor(index, "/healthz")?;
            ensure!(health["status"] == "ok", "{name}: {health}");
        }
        let mut session = Session::connect(self.target().address)?;
        // nats-server reports itself healthy shortly before its meta leader takes requests, and drops those in between.
        session.set_timeout(PATIENCE)?;
        let config = json!({"name": "PROBE", "num_replicas": NAMES.len()});
        session.request("$JS.API.STREAM.CREATE.PROBE", &config.to_string())?;
        session.request("$JS.API.STREAM.DELETE.PROBE", "").map(drop)
    }

    /// The first server's address, with CPU and memory summed over all servers.
    pub(crate) fn target(&self) -> Target {
        Target {
            address: self.servers[0].target().address,
            process: Some(Processes::of(self.servers.iter().map(Server::process_id))),
            replicas: NAMES.len(),
        }
    }

    /// Fetches a monitoring endpoint of one server.
    pub(crate) fn monitor(&self, index: usize, path: &str) -> Result<Value> {
        let mut stream = TcpStream::connect_timeout(&self.monitors[index], PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (_, body) = response.split_once("\r\n\r\n").context("HTTP response without a body")?;
        serde_json::from_str(body).with_context(|| format!("{path}: {body}"))
    }

    /// The end of each server's log, for error messages.
    pub(crate) fn log_tails(&self) -> String {
        let logs = NAMES.iter().zip(&self.servers);
        logs.map(|(name, server)| format!("\nlog of {name}:\n{}", server.log_tail())).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if STOPS_CLEANLY.load(Relaxed) {
            return;
        }
        // A clean stop would wait for leadership handovers, and a paused server cannot stop at all.
        for server in &mut self.servers {
            let _ = server.kill();
        }
    }
}

/// Repeats `check` until it succeeds. Returns its last error after `timeout`.
pub(crate) fn poll<T>(timeout: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match check() {
            Err(_) if started.elapsed() < timeout => thread::sleep(POLL),
            result => return result,
        }
    }
}

/// Moves the leader of a replicated `STREAM` or `CONSUMER` to the first server. Otherwise the election would
/// decide whether a round pays for an extra route hop.
pub(crate) fn lead_on_first(session: &mut Session, kind: &str, name: &str) -> Result<()> {
    lead_on(session, 0, kind, name)
}

/// Moves the leader of a replicated `STREAM` or `CONSUMER` to the server with this index.
pub(crate) fn lead_on(session: &mut Session, server: usize, kind: &str, name: &str) -> Result<()> {
    let placement = json!({"placement": {"preferred": NAMES[server]}}).to_string();
    // A request that arrives during a leadership transfer may go unanswered.
    session.set_timeout(Duration::from_secs(1))?;
    poll(ELECTION_TIMEOUT, || {
        let group = session.request(&format!("$JS.API.{kind}.INFO.{name}"), "")?["cluster"].take();
        let followers = group["replicas"].as_array().into_iter().flatten();
        let current = followers.filter(|follower| follower["current"] == true).count();
        ensure!(current + 1 == NAMES.len(), "replicas of {name} are not current: {group}");
        if group["leader"] != NAMES[server] {
            session.request(&format!("$JS.API.{kind}.LEADER.STEPDOWN.{name}"), &placement)?;
            anyhow::bail!("{name} is not led by {}: {group}", NAMES[server]);
        }
        Ok(())
    })?;
    session.set_timeout(STORE_PATIENCE)
}
