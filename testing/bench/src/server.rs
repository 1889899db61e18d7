//! A server process of our own: started on a free port, asked until it answers, ended in every case.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tempfile::TempDir;

use crate::cgroup::Cgroup;
use crate::client::{Client, PATIENCE, STORE_PATIENCE};
use crate::measure::Target;
use crate::mqtt::Version;
use crate::pod::{MEMORY_BYTES, Pod};
use crate::ports::free_addresses;
use crate::store::evict;
use crate::volume::Order;

/// Between two looks at a process that starts or stops.
const POLL: Duration = Duration::from_millis(2);
/// The end of the log that an error shows.
const LOG_TAIL_BYTES: usize = 2000;

/// The share of a volume that the operator gives to `max_file_store`.
pub(crate) const FILE_STORE_PERCENT: u64 = 85;

/// The storage of all JetStream servers of this run.
pub(crate) static STORAGE: OnceLock<Storage> = OnceLock::new();

#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// Each server gets the emptiest one. Without any, stores are in the temporary directory.
    pub(crate) volumes: Vec<PathBuf>,
    /// Every server gets `sync_interval: always`.
    pub(crate) always_syncs: bool,
    /// Every server starts as many threads as it would on this many cores.
    pub(crate) cores: Option<u64>,
}

/// Which core runs what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pinning {
    pub(crate) server: usize,
    pub(crate) generator: usize,
}

impl Pinning {
    /// The first two cores this process may use.
    pub(crate) fn choose() -> Result<Self> {
        let allowed = sched_getaffinity(None).context("cannot read the allowed cores")?;
        let mut cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        match (cores.next(), cores.next()) {
            (Some(server), Some(generator)) => Ok(Self { server, generator }),
            _ => bail!("pinning needs two cores, {} allowed", allowed.count()),
        }
    }

    /// Binds the calling thread, and with it all threads and processes that it starts from now on.
    pub(crate) fn bind(core: usize) -> Result<()> {
        let mut set = CpuSet::new();
        set.set(core);
        sched_setaffinity(None, &set).with_context(|| format!("cannot bind to core {core}"))
    }
}

/// What the configuration says besides the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    /// Nothing.
    Plain,
    /// JetStream in a fresh directory, with the server's own default of when a message is acknowledged.
    JetStream,
    /// The same, and a message is acknowledged once it is on stable storage, whatever the default is.
    Synced,
    /// Like `JetStream`, with an encrypted store.
    Encrypted,
    /// Like `JetStream`, with the limits that the operator sets for its default pod, and for a volume of this size.
    Operator { volume_mebibytes: Option<u64> },
}

impl Setup {
    /// Its own lines in the `jetstream` block.
    fn options(self) -> String {
        match self {
            Self::Plain | Self::JetStream | Self::Synced => String::new(),
            Self::Encrypted => "key: bench".to_owned(),
            Self::Operator { volume_mebibytes } => {
                let files = volume_mebibytes.map(|size| (size << 20) / 100 * FILE_STORE_PERCENT);
                let files = files.map(|bytes| format!(", max_file_store: {bytes}")).unwrap_or_default();
                format!("max_memory_store: {}{files}", MEMORY_BYTES / 4)
            }
        }
    }
}

/// How a process is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// It is asked to end.
    Clean,
    /// It has no say.
    Kill,
}

/// The program and its cores, for a case that starts its own servers.
#[derive(Clone, Copy)]
pub(crate) struct Launcher<'a> {
    pub(crate) program: &'a Path,
    pub(crate) pinning: Option<Pinning>,
}

impl Launcher<'_> {
    /// Starts a server without JetStream on `address`, with `config` appended to its configuration.
    pub(crate) fn start_at(self, address: SocketAddr, config: &str) -> Result<Server> {
        Server::start_at(self.program, Setup::Plain, self.pinning, address, config)
    }
}

/// A running server. Dropping it ends the process.
pub(crate) struct Server {
    child: Child,
    address: SocketAddr,
    program: PathBuf,
    pinning: Option<Pinning>,
    /// Holds configuration, log and store as long as the process runs.
    directory: TempDir,
    /// Dropped after the directory, which may be on its volume.
    pod: Option<Pod>,
}

impl Server {
    /// Starts the program and waits until it answers PING.
    pub(crate) fn start(program: &Path, setup: Setup, pinning: Option<Pinning>) -> Result<Self> {
        Self::start_at(program, setup, pinning, free_addresses(1)?[0], "")
            .with_context(|| format!("cannot start {}", program.display()))
    }

    /// Starts the program on a given address, with `extra` appended to its configuration.
    pub(crate) fn start_at(
        program: &Path,
        setup: Setup,
        pinning: Option<Pinning>,
        address: SocketAddr,
        extra: &str,
    ) -> Result<Self> {
        Self::start_in(None, Launcher { program, pinning }, setup, address, extra)
    }

    /// The same in a pod, in which the server stays when it restarts.
    pub(crate) fn start_in(
        pod: Option<Pod>,
        launcher: Launcher<'_>,
        setup: Setup,
        address: SocketAddr,
        extra: &str,
    ) -> Result<Self> {
        let storage = STORAGE.get_or_init(Storage::default);
        let volume = storage.volumes.iter().min_by_key(|path| fs::read_dir(path).map_or(0, Iterator::count));
        let own = pod.as_ref().and_then(|pod| pod.volume.as_ref()).map(|volume| &volume.path);
        let parent = own.or(volume).cloned().unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(parent)?;
        let mut config = format!("host: \"{}\"\nport: {}\n{extra}", address.ip(), address.port());
        if setup != Setup::Plain {
            let store = directory.path().join("store");
            let sync =
                if setup == Setup::Synced || storage.always_syncs { "sync_interval: always" } else { "" };
            let is_myelin = !launcher.program.ends_with("nats-server");
            let shards = storage.cores.filter(|_| is_myelin).map(|cores| format!("\n  shards: {cores}"));
            let options = setup.options() + &shards.unwrap_or_default();
            config.push_str(&format!("jetstream {{\n  store_dir: {store:?}\n  {sync}\n  {options}\n}}\n"));
        }
        Self::launch(launcher, pod, directory, address, &config)
    }

    /// Starts Mosquitto with Myelin's window and without a limit on queues. It keeps messages only in memory, since it
    /// cannot sync them before it acknowledges.
    pub(crate) fn start_mosquitto(launcher: Launcher<'_>, address: SocketAddr) -> Result<Self> {
        // A change of user would undo `ending_with_us`. The setting has no effect unless root starts it.
        let config = format!(
            "listener {} {}\nallow_anonymous true\nuser root\nconnection_messages false\nset_tcp_nodelay true\n\
             max_inflight_messages 1024\nmax_queued_messages 0\n",
            address.port(),
            address.ip()
        );
        Self::launch(launcher, None, tempfile::Builder::new().prefix("bench-").tempdir()?, address, &config)
    }

    fn launch(
        Launcher { program, pinning }: Launcher<'_>,
        pod: Option<Pod>,
        directory: TempDir,
        address: SocketAddr,
        config: &str,
    ) -> Result<Self> {
        fs::write(directory.path().join("server.conf"), config)?;
        let child = spawn(command(program, pod.as_ref().map(|pod| &pod.cgroup)), directory.path(), pinning)?;
        let mut server = Self { child, address, program: program.to_owned(), pinning, directory, pod };
        server.await_answer()?;
        Ok(server)
    }

    /// Ends the process and starts another on the same configuration and store. Returns when that was started; it need not
    /// answer yet.
    pub(crate) fn restart(&mut self, stop: Stop) -> Result<Instant> {
        self.stop(stop, STORE_PATIENCE)?;
        self.start_again(None)
    }

    /// Ends the process, and waits at most `patience` for a clean stop.
    pub(crate) fn stop(&mut self, stop: Stop, patience: Duration) -> Result<()> {
        if stop == Stop::Clean { self.end(patience) } else { self.kill() }
    }

    /// Starts the stopped server in this cgroup, or else in its pod's. Returns when that was; it need not answer yet.
    pub(crate) fn start_again(&mut self, cgroup: Option<&Cgroup>) -> Result<Instant> {
        let command = command(&self.program, cgroup.or_else(|| self.pod.as_ref().map(|pod| &pod.cgroup)));
        let started = Instant::now();
        self.child = spawn(command, self.directory.path(), self.pinning)?;
        Ok(started)
    }

    /// Passes an order to the volume of the server's pod, if it has one.
    pub(crate) fn order_volume(&mut self, order: Order) -> Result<()> {
        self.pod.iter_mut().flat_map(|pod| &mut pod.volume).try_for_each(|volume| volume.order(order))
    }

    /// Fails if the process has ended.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        if let Some(status) = self.child.try_wait()? {
            bail!("ended with {status}; its log: {}", self.log_tail());
        }
        Ok(())
    }

    /// Like a clean `restart`, but the store leaves the page cache, and the new process starts in the cgroup.
    pub(crate) fn restart_cold(&mut self, cgroup: Option<&Cgroup>) -> Result<Instant> {
        self.end(STORE_PATIENCE)?;
        evict(&self.store())?;
        self.start_again(cgroup)
    }

    /// The JetStream store directory.
    pub(crate) fn store(&self) -> PathBuf {
        self.directory.path().join("store")
    }

    /// Kills the process and starts another with an empty store. It need not answer yet.
    pub(crate) fn restart_empty(&mut self) -> Result<()> {
        self.kill()?;
        fs::remove_dir_all(self.store())?;
        self.start_again(None).map(drop)
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGSTOP.
    pub(crate) fn pause(&self) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), Signal::STOP)?)
    }

    /// The id of the current process.
    pub(crate) fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the process answers PING.
    pub(crate) fn await_answer(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            self.check_running()?;
            let connected = if is_mosquitto(&self.program) {
                Client::mqtt(self.address, Version::V311, "probe")
            } else {
                Client::connect(self.address)
            };
            let Err(error) = connected else { return Ok(()) };
            // A refused login is an answer too.
            if format!("{error:#}").contains("Authorization Violation") {
                return Ok(());
            }
            if started.elapsed() > STORE_PATIENCE {
                return Err(error).with_context(|| format!("no answer; its log: {}", self.log_tail()));
            }
            thread::sleep(POLL);
        }
    }

    /// Where it listens and which process it is.
    pub(crate) fn target(&self) -> Target {
        Target::single(self.address, Some(self.process_id()))
    }

    /// The last lines it wrote.
    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read(self.directory.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
    }

    /// Asks the process to end, and insists when it does not.
    fn end(&mut self, patience: Duration) -> Result<()> {
        // The id of a process that has been waited for may belong to another by now.
        self.check_running()?;
        if let Some(process) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            kill_process(process, Signal::TERM)?;
        }
        let started = Instant::now();
        while started.elapsed() < patience {
            if self.child.try_wait()?.is_some() {
                return Ok(());
            }
            thread::sleep(POLL);
        }
        bail!("process {} ignores the request to end", self.child.id())
    }
}

/// Starts the program with the configuration in a directory. Its words go to the log there, after those of its predecessors.
fn spawn(mut command: Command, directory: &Path, pinning: Option<Pinning>) -> Result<Child> {
    let log = File::options().create(true).append(true).open(directory.join("log"))?;
    command.arg("-c").arg(directory.join("server.conf"));
    if let Some(cores) = STORAGE.get().and_then(|storage| storage.cores) {
        command.envs(["GOMAXPROCS", "TOKIO_WORKER_THREADS"].map(|name| (name, cores.to_string())));
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    if let Some(pinning) = pinning {
        Pinning::bind(pinning.server)?;
    }
    let spawned = command.spawn();
    if let Some(pinning) = pinning {
        Pinning::bind(pinning.generator)?;
    }
    Ok(spawned?)
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|status| status.is_some()) || self.end(PATIENCE).is_ok() {
            return;
        }
        // Nothing is left to do when even this fails.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A command whose process the kernel ends when we die, where util-linux is there to arrange it.
fn ending_with_us(program: &Path) -> Command {
    let wrapper = ["--pdeathsig", "KILL", "--"];
    let works = Command::new("setpriv").args(wrapper).arg("true").stderr(Stdio::null()).status();
    if !works.is_ok_and(|status| status.success()) {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(wrapper).arg(program);
    command
}

/// A server's command. It joins the cgroup before the program starts, because a server reads its memory limit once.
fn command(program: &Path, cgroup: Option<&Cgroup>) -> Command {
    let Some(cgroup) = cgroup else { return ending_with_us(program) };
    let mut command = ending_with_us(Path::new("sh"));
    command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(cgroup.members_file()).arg(program);
    // Go's garbage collector does not read the cgroup's limit.
    command.env("GOMEMLIMIT", (cgroup.limit_bytes / 10 * 9).to_string());
    command
}

/// Whether the program is Mosquitto, which has another configuration and speaks only MQTT.
pub(crate) fn is_mosquitto(program: &Path) -> bool {
    program.file_name().is_some_and(|name| name == "mosquitto")
}

/// The first line of what the program says about its version.
pub(crate) fn version(program: &Path) -> Result<String> {
    let output = Command::new(program)
        .arg(if is_mosquitto(program) { "-h" } else { "--version" })
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().next().map(str::to_owned).with_context(|| format!("{} prints no version", program.display()))
}
