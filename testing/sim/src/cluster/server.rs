//! A simulated machine: its disk, its configuration, and the process that may be running on it.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::{AccountSettings, Config, Engine, RebalanceSettings, Report, Settings, StartError, SyncPolicy};
use jetstream::ClusterVersion;
use jetstream::limits::{AccountLimits, ServerLimits, TierLimits};
use parking_lot::Mutex;
use store::crypt::{Cipher, SeededEntropy};
use store::disk::Disk;
use store::disk::fault::{FaultDisk, Loss};
use store::disk::reserve::ReserveDisk;
use store::stream::Meter;
use store::wal;

use super::backups::Backups;
use super::footprint::Footprint;
use super::hardware::Hardware;
use super::host::SimHost;
use super::keys::Keys;
use super::process::{Process, Task};
use super::timed_disk::Timed;
use super::world::{Endpoint, Event, World, server_name};
use crate::marks;
use crate::message::{ACCOUNT, NEIGHBOUR, SYSTEM_ACCOUNT};
use crate::plant::Plant;
use crate::time::DAY;

/// Small, so that a short run recycles segments.
const SEGMENT_BYTES: u64 = wal::SEGMENT_BYTES_MIN;
/// A server with this tag gets no new replicas.
const EXCLUDE_TAG: &str = "!jetstream";

/// Changes the configuration of each start.
pub(crate) type Configure = Arc<dyn Fn(&mut Config, &mut Settings)>;

pub(crate) struct Server {
    pub(crate) index: usize,
    pub(crate) disk: FaultDisk,
    pub(crate) keys: Option<Keys>,
    pub(crate) process: Option<Process>,
    /// Disk operations may fail until the process ends.
    pub(crate) has_disk_errors: bool,
    /// The test causes panics in streams. Otherwise a quarantine is a bug.
    pub(crate) expects_quarantines: bool,
    /// The size of the volume. A server that starts with one keeps a reserve, and watches its free space.
    capacity: Option<u64>,
    pub(crate) configure: Option<Configure>,
    /// The highest cluster version that its next start offers.
    pub(crate) supported_version: ClusterVersion,
    pub(crate) is_ephemeral: bool,
    /// If set, the power fails this many changes of the disk after the next mark.
    pub(crate) writes_after_mark: Option<u64>,
    account_limits: TierLimits,
    rebalance: Option<RebalanceSettings>,
    pub(crate) backups: Option<Backups>,
    /// The reports of ended processes, for [`Self::take_reports`].
    reports: Vec<(Report, bool)>,
    /// The memory of killed processes. `None` for one that could not be measured.
    pub(super) footprints: Vec<Option<Footprint>>,
    syncs_lazily: bool,
    world: Arc<Mutex<World>>,
}

impl Server {
    pub(super) fn new(world: Arc<Mutex<World>>, syncs_lazily: bool, backups: Option<Backups>) -> Self {
        let mut state = world.lock();
        let index = state.endpoints.len();
        state.endpoints.push(Endpoint::default());
        state.hardware.push(Hardware::default());
        if state.planted.is(Plant::ClocksAhead) {
            state.hardware[index].clock_offset = DAY.cast_signed();
        }
        let needs_keys = state.planted.is(Plant::KeysKept);
        let random = &mut state.random;
        let cipher = random.choose([Cipher::ChaCha20Poly1305, Cipher::Aes256Gcm]);
        let keys =
            (index == 0 && random.one_in(6) || needs_keys).then(|| Keys::new(cipher, random.next_u64()));
        let disk = FaultDisk::new(random.next_u64());
        drop(state);
        Self {
            index,
            disk,
            keys,
            process: None,
            has_disk_errors: false,
            expects_quarantines: false,
            capacity: None,
            configure: None,
            supported_version: ClusterVersion::LATEST,
            is_ephemeral: false,
            writes_after_mark: None,
            account_limits: TierLimits::default(),
            rebalance: None,
            backups,
            reports: Vec::new(),
            footprints: Vec::new(),
            syncs_lazily,
            world,
        }
    }

    /// The engine, if it serves clients.
    pub(crate) fn engine(&self) -> Option<&Engine> {
        self.process.as_ref().filter(|process| process.is_serving()).map(|process| &process.engine)
    }

    /// Sets the size of the volume, which outlasts restarts.
    pub(crate) fn set_capacity(&mut self, bytes: u64) {
        self.capacity = Some(bytes);
        self.disk.set_capacity(self.capacity);
    }

    /// Reloads a serving engine. One that still recovers keeps the old limits until the next call.
    pub(crate) fn set_account_limits(&mut self, limits: &TierLimits) {
        if self.world.lock().planted.is(Plant::LimitsIgnored) {
            return;
        }
        self.account_limits = limits.clone();
        let Some(engine) = self.engine() else { return };
        let settings = Settings { accounts: self.accounts(), ..Settings::clone(&engine.settings()) };
        if settings.accounts[0].limits != engine.settings().accounts[0].limits {
            engine.reload(settings);
        }
    }

    /// Like [`Self::set_account_limits`].
    pub(crate) fn set_rebalance(&mut self, rebalance: Option<RebalanceSettings>) {
        self.rebalance = rebalance;
        if let Some(engine) = self.engine().filter(|engine| engine.settings().rebalance != rebalance) {
            engine.reload(Settings { rebalance, ..Settings::clone(&engine.settings()) });
        }
    }

    /// Keeps new replicas off a serving engine, until it restarts.
    pub(crate) fn set_excluded(&self, is_excluded: bool) {
        let Some(engine) = self.engine() else { return };
        let mut settings = Settings::clone(&engine.settings());
        settings.tags.retain(|tag| tag != EXCLUDE_TAG);
        settings.tags.extend(is_excluded.then(|| EXCLUDE_TAG.to_owned()));
        engine.reload(settings);
    }

    fn accounts(&self) -> Vec<AccountSettings> {
        let account =
            |name: &str, limits| AccountSettings { name: name.to_owned(), limits, is_silent: false };
        vec![
            account(ACCOUNT, Some(AccountLimits::Flat(self.account_limits.clone()))),
            account(NEIGHBOUR, Some(AccountLimits::Flat(TierLimits::default()))),
            account(SYSTEM_ACCOUNT, None),
        ]
    }

    /// Each start has its own number of shards, checkpoint interval and limit on bytes in flight.
    fn config(&mut self) -> Config {
        let world = &mut *self.world.lock();
        let (name, boot, is_linked) = (server_name(self.index), world.next_id(), world.is_super_cluster());
        let random = &mut world.random;
        self.keys.iter_mut().for_each(|keys| keys.rotate(random));
        let wal = wal::Options {
            segment_bytes: SEGMENT_BYTES,
            crypt: self.keys.as_ref().map(Keys::ring),
            ..wal::Options::new(Arc::new(SeededEntropy::new(random.next_u64())))
        };
        let inner = world.planted.wrap_disk(self.disk.clone());
        let disk = Arc::new(Timed {
            inner,
            world: Arc::clone(&self.world),
            server: self.index,
            path: PathBuf::new(),
        });
        Config {
            server_id: format!("{name}-{boot}"),
            clustered: world.endpoints.len() > 1,
            is_linked,
            system_account: Some(SYSTEM_ACCOUNT.to_owned()),
            sync: if self.syncs_lazily {
                SyncPolicy::Every(Duration::from_secs(1))
            } else {
                SyncPolicy::BeforeAck
            },
            shards: 1 + random.index(world.shards_max),
            checkpoint_bytes: 500 << random.below(7),
            inflight_bytes_max: random.choose([2 << 10, 16 << 10, 64 << 20, 64 << 20]),
            append_backlog_bytes: 0,
            supported_version: self.supported_version,
            block_bytes: store::stream::BLOCK_BYTES_MIN,
            open_bytes_max: [u64::MAX, u64::MAX, 2 << 10][self.index % 3],
            // With the small values, most commits log stubs. A restart changes it.
            busy_bytes: [64, 512, 64, 256 << 10][boot as usize % 4],
            // Every other start serves as soon as one stream is open.
            recovery_patience: Duration::from_secs(2 * (boot % 2)),
            ..Config::new(&name, disk, "/store".into(), wal)
        }
    }

    /// Starts the process. It stays stopped, without an error, if the power fails meanwhile.
    pub(crate) fn start(&mut self) -> Result<(), StartError> {
        let _span = tracing::info_span!("start", n = self.index).entered();
        let mut config = self.config();
        let mut settings = Settings {
            accounts: self.accounts(),
            limits: ServerLimits {
                clustered: config.clustered,
                memory_bytes_max: 1 << 30,
                storage_bytes_max: 1 << 30,
                // Replicas pause their removals at different points, and must still agree.
                turn_work: [Meter::ITEM, 32 * Meter::ITEM, Meter::TURN][self.index % 3],
                ..ServerLimits::default()
            },
            rebalance: self.rebalance,
            is_ephemeral: self.is_ephemeral,
            backup: self.backups.as_ref().map(|own| own.settings(&self.world, self.index, &self.disk).into()),
            ..Settings::default()
        };
        self.configure.iter().for_each(|configure| configure(&mut config, &mut settings));
        if self.configure.is_none() {
            self.world.lock().hardware[self.index].read_latency =
                [2, 0, 1][self.index % 3] * crate::time::MILLISECOND;
        }
        self.disk.set_capacity(self.capacity);
        let host = SimHost {
            world: Arc::clone(&self.world),
            server: self.index,
            disk: self.disk.clone(),
            wal: Weak::new(),
            leaked: Arc::default(),
        };
        // The driver makes the store directory durable.
        let created = self.disk.create_dir_all(&config.dir).and_then(|()| self.disk.sync_dir(Path::new("/")));
        let marks_before = marks::count();
        let started = created
            .and_then(|()| self.capacity.map_or(Ok(()), |_| add_reserve(&mut config)))
            .map_err(StartError::from)
            .and_then(|()| Process::start(host, config, settings))
            .map(|process| self.process = Some(process));
        if self.disk.is_down() {
            self.cut_power();
            return Ok(());
        }
        self.plan_power_loss(marks_before);
        started
    }

    fn plan_power_loss(&mut self, marks_before: usize) {
        if let Some(writes) = self.writes_after_mark.take_if(|_| marks::count() > marks_before) {
            self.disk.crash_at(1 + writes);
        }
    }

    pub(super) fn run(&mut self, task: Task) {
        let is_backup_turn = self.process.as_ref().is_some_and(|process| process.is_backup_turn(task));
        let marks_before = marks::count();
        let is_running = self.process.as_mut().is_some_and(|process| process.run(task));
        if let Some(Process { engine, .. }) = self.process.as_ref().filter(|_| !self.expects_quarantines) {
            let quarantines = engine.counters().quarantines.load(Relaxed);
            assert!(quarantines == 0, "n{} has panicked: {:?}", self.index, engine.health().faults());
        }
        if let Some(Process { engine, .. }) = &self.process {
            let dropped = engine.counters().dropped_replies.load(Relaxed);
            assert!(
                dropped == 0,
                "n{} has dropped a request; with RUST_BACKTRACE=1 its log says where",
                self.index
            );
        }
        if let Some((backups, process)) =
            self.backups.as_ref().zip(self.process.as_ref()).filter(|_| is_backup_turn)
        {
            backups.record_states(&process.engine);
        }
        if self.disk.is_down() {
            self.cut_power();
        } else if !is_running {
            self.kill();
        }
        self.plan_power_loss(marks_before);
    }

    /// Ends the process. Its unsynced writes stay in the page cache, and the disk works again.
    pub(crate) fn kill(&mut self) {
        tracing::info!("n{} ends", self.index);
        self.reports = self.take_reports();
        // Destructors do not run in a killed process, so they must not reach the disk.
        self.disk = self.disk.fork(self.world.lock().random.next_u64());
        self.disk.clear_rules();
        self.disk.set_capacity(None);
        self.has_disk_errors = false;
        self.release_process();
        self.world.lock().announce_routes();
    }

    fn release_process(&mut self) {
        // Its jobs and handlers are dropped after the lock.
        let mut endpoint = std::mem::take(&mut self.world.lock().endpoints[self.index]);
        endpoint.events.retain(|_, event| !matches!(event, Event::Arrival(_) | Event::Output(_)));
        // A process that stops has returned its charges, and dropped its streams.
        if let Some(process) = self.process.take().filter(|process| !process.is_stopping()) {
            let (disk, charges) = (Arc::clone(&process.engine.config().disk), Footprint::of(&process.engine));
            self.footprints.push(charges.release((process, endpoint), &disk));
        }
        self.world.lock().network.disconnect(self.index);
    }

    pub(crate) fn cut_power(&mut self) {
        self.kill();
        let mut world = self.world.lock();
        // A single server with `sync_interval` promises nothing about a power loss.
        let loss = if self.syncs_lazily && world.endpoints.len() == 1 {
            Loss::Nothing
        } else {
            world.random.choose([Loss::Nothing, Loss::Everything, Loss::Random, Loss::Random])
        };
        tracing::info!("n{} loses power: {loss:?}", self.index);
        self.disk.crash(loss);
    }

    /// The current fault reports and those of ended processes, each with whether disk errors can explain it.
    pub(crate) fn take_reports(&mut self) -> Vec<(Report, bool)> {
        let mut reports = std::mem::take(&mut self.reports);
        if let Some(process) =
            self.process.as_ref().filter(|_| !self.world.lock().planted.is(Plant::DamageUnreported))
        {
            let is_explained = self.has_disk_errors || self.disk.is_down();
            reports.extend(process.engine.health().faults().into_iter().map(|report| (report, is_explained)));
        }
        reports
    }
}

/// Sets the space of two WAL segments aside.
fn add_reserve(config: &mut Config) -> store::disk::Result<()> {
    let (path, wal_dir) = (config.dir.join("reserve"), config.dir.join("log"));
    let disk = ReserveDisk::new(Arc::clone(&config.disk), path, wal_dir, 2 * config.wal.segment_bytes)?;
    (config.reserve, config.disk) = (Some(disk.clone()), Arc::new(disk));
    Ok(())
}

impl Drop for Server {
    /// The endpoint and the engine refer to each other.
    fn drop(&mut self) {
        self.release_process();
    }
}
