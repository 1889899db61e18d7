//! Starts JetStream. Recovery is local and never waits for other servers.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use config::options::{Cipher, Options, SyncMode};
use engine::{Config, Engine, Health, Opened, Progress, SyncPolicy};
use store::crypt::{self, Keyring, MasterKey};
use store::disk::reserve::ReserveDisk;
use store::wal;

use super::backup::Backup;
use super::capacity::{Capacity, buffered_messages, route_window};
use super::host::{BrokerHost, Frames, Streams};
use super::store_dir::{DIRECTORY, StoreDir, StoreDirError, WAL_DIR, os_disk};
use super::tunnel::TunnelDriver;
use super::workers::Workers;
use super::{JetStream, settings, shell_requests, threads};
use crate::base::entropy::SystemEntropy;
use crate::base::{COMPATIBLE_VERSION, clock, descriptors};
use crate::bus::{Bus, extension};
use crate::object_storage::OpenError;

/// There is one shard per core, up to this number.
const SHARDS_MAX: usize = 16;
/// Enough to keep the disk busy while one thread waits for it.
const WORKERS_MIN: usize = 2;
/// A cloud volume reaches its request rate with this many reads at a time.
const READERS_MIN: usize = 4;
const PROGRESS_POLL: Duration = Duration::from_millis(2);
const PROGRESS_LOG: Duration = Duration::from_secs(2);

/// Why JetStream cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store directory cannot be prepared.
    #[error(transparent)]
    StoreDir(#[from] StoreDirError),
    /// The store cannot be recovered.
    #[error(transparent)]
    Engine(#[from] engine::StartError),
    /// The backup's files cannot be used.
    #[error(transparent)]
    Backup(#[from] OpenError),
    /// A thread cannot be started.
    #[error("JetStream thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Starts JetStream if it is enabled, and returns once the local streams are open, apart from slow ones.
pub async fn start(bus: &Arc<Bus>, health: Arc<Health>) -> Result<Option<JetStream>, StartError> {
    let options = bus.options();
    if !options.jetstream.enabled {
        return Ok(None);
    }
    let began = clock::now();
    let backup = Backup::default().prepare(&options)?;
    let store_dir = StoreDir::open(options.store_dir.as_deref().map(Path::new))?;
    let dir = store_dir.path.clone();
    let capacity =
        tokio::task::spawn_blocking(move || Capacity::measure(&dir)).await.map_err(std::io::Error::from)?;
    descriptors::reserve();
    let config = engine_config(bus, &options, &store_dir.path, capacity)?;
    let settings = settings::from_options(bus, &options, capacity, &store_dir, &backup);
    bus.buffers.route_window.get_or_init(|| route_window(config.buffered_bytes_max));
    announce(&config, &options, capacity);
    if config.clustered && settings.is_ephemeral {
        tracing::info!(
            "  Store Lifetime:  ends with this pod or machine; the cluster does not wait for it to return"
        );
    }
    let tunnel = TunnelDriver::new(bus, &config);
    let host = Arc::new(BrokerHost {
        bus: Arc::clone(bus),
        wal: Arc::default(),
        workers: Workers::start("checkpoint", WORKERS_MIN.max(config.shards / 2))?,
        openers: Workers::start("open", READERS_MIN.max(config.shards))?,
        syncers: Workers::start("sync", READERS_MIN.max(config.shards))?,
        readers: Workers::start("read", READERS_MIN.max(config.shards))?,
        background_readers: Workers::start("scan", WORKERS_MIN.max(config.shards / 4))?,
        tunnel,
    });
    let for_engine = Arc::clone(&host);
    // Monitoring keeps answering while the WAL is read.
    let opened =
        tokio::task::spawn_blocking(move || Engine::open(for_engine, config, settings, health)).await;
    let Opened { engine, wal, machines } = opened.map_err(std::io::Error::from)??;
    let engine = Arc::new(engine);
    host.wal.start(wal)?;
    let spawned = machines.into_iter().map(|(name, build)| {
        let runtime = tokio::runtime::Handle::current();
        threads::spawn_vital(name, move || {
            // A flush leaves blocked sockets to tasks.
            let _runtime = runtime.enter();
            threads::run(build());
        })
    });
    let machines = spawned.collect::<Result<Vec<_>, _>>()?;
    bus.links.set_frame_handler(Arc::new(Frames(Arc::clone(&engine))));
    bus.stream_subjects.get_or_init(|| Box::new(Streams(Arc::clone(&engine))));
    let recovery = tokio::spawn(log_recovery(Arc::downgrade(&engine), began));
    while !engine.may_serve() {
        tokio::time::sleep(PROGRESS_POLL).await;
    }
    engine.serve();
    host.tunnel.iter().for_each(|tunnel| tunnel.open(&engine));
    bus.accounts.observe(Arc::new(settings::ResolvedAccounts(Arc::clone(&engine))));
    if engine.health().progress() == Progress::Done {
        let _ = recovery.await;
    }
    shell_requests::start(bus, &store_dir.path);
    let (backup, machines) = (backup.into(), machines.into());
    Ok(Some(JetStream { engine, host, capacity, backup, store_dir, machines }))
}

/// Logs the progress of the recovery, and its end.
async fn log_recovery(engine: Weak<Engine>, began: Instant) {
    let mut logged = began;
    while let Some(engine) = engine.upgrade() {
        let (health, progress) = (engine.health(), engine.health().progress());
        if progress == Progress::Done {
            return tracing::info!(
                "  JetStream recovered {} streams in {:?}",
                health.streams(),
                began.elapsed()
            );
        }
        if logged.elapsed() >= PROGRESS_LOG
            && let Some((account, stream)) = health.find_recovering(|_, _| true)
        {
            logged = clock::now();
            tracing::info!("{progress}; waiting for '{account} > {stream}'");
        }
        tokio::time::sleep(PROGRESS_POLL).await;
    }
}

fn engine_config(
    bus: &Bus,
    options: &Options,
    dir: &Path,
    capacity: Capacity,
) -> Result<Config, StoreDirError> {
    let jetstream = &options.jetstream;
    let disk = ReserveDisk::new(
        Arc::new(os_disk()),
        dir.join("reserve"),
        dir.join(WAL_DIR),
        capacity.reserve_bytes(),
    )?;
    let segment_bytes = capacity.segment_bytes(jetstream);
    let wal = wal::Options {
        segment_bytes,
        crypt: keyring(options).map(Arc::new),
        entropy: Arc::new(SystemEntropy),
    };
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let shards = jetstream.shards.map_or_else(cores, |count| count as usize);
    let shards = shards.min(SHARDS_MAX).min(capacity.shards_max());
    let buffered_bytes = |shards| {
        let bytes = capacity.buffered_bytes(jetstream, shards, options.limits.max_payload.into());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    };
    let interval = match jetstream.sync {
        SyncMode::Always => None,
        SyncMode::Interval(interval) => Some(interval),
    };
    Ok(Config {
        server_id: bus.identity.id.clone(),
        version: COMPATIBLE_VERSION,
        domain: jetstream.domain.clone(),
        clustered: extension::is_clustered(options),
        is_linked: extension::is_linked(options),
        system_account: bus.accounts.system().map(|account| account.name().to_owned()),
        sync: interval.map_or(SyncPolicy::BeforeAck, SyncPolicy::Every),
        sync_interval_text: interval.map(api::duration::short_text),
        shards,
        buffered_messages_max: buffered_messages(jetstream, shards),
        buffered_bytes_max: buffered_bytes(shards.min(engine::HOME_SHARDS)),
        buffered_bytes_total: buffered_bytes(shards).saturating_mul(shards),
        requests_max: jetstream.request_queue_limit.max(1) as usize,
        inflight_bytes_max: capacity.inflight_bytes(jetstream, shards),
        home_inflight_bytes_max: capacity.inflight_bytes(jetstream, shards.min(2 * engine::HOME_SHARDS)),
        checkpoint_bytes: segment_bytes / 2,
        block_bytes: capacity.block_bytes(jetstream),
        reserve: Some(disk.clone()),
        ..Config::new(&bus.identity.name, Arc::new(disk), dir.to_owned(), wal)
    })
}

/// As nats-server prints a size.
fn size_text(bytes: u64) -> String {
    match bytes.max(1).ilog(1024) {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.2} {}B",
            bytes as f64 / 1024_u64.pow(power) as f64,
            char::from(b"KMGTPE"[power as usize - 1])
        ),
    }
}

/// Logs the limits and the durability mode.
fn announce(config: &Config, options: &Options, capacity: Capacity) {
    tracing::info!("Starting JetStream");
    tracing::info!("  Max Memory:      {}", size_text(capacity.memory_store(&options.jetstream)));
    tracing::info!("  Max Storage:     {}", size_text(capacity.file_store(&options.jetstream)));
    tracing::info!("  Store Directory: {:?}", config.dir.display().to_string());
    if let Some(domain) = &config.domain {
        tracing::info!("  Domain:          {domain}");
    }
    if let Some(backup) = &options.jetstream.backup {
        tracing::info!("  Backup:          {}", backup.storage.url);
    }
    if config.wal.crypt.is_some() {
        tracing::info!("  Encryption:      {:?}", options.jetstream.cipher);
        if options.cluster.as_ref().is_some_and(|cluster| cluster.tls.is_none()) {
            tracing::warn!(
                "the store is encrypted, but replication uses routes without TLS; add `tls` to `cluster`"
            );
        }
    }
    if config.clustered && options.gateway.is_some() && config.system_account.is_none() {
        tracing::warn!("JetStream cannot span gateways without a system account; remove no_system_account");
    }
    match config.sync {
        SyncPolicy::BeforeAck => tracing::info!("  Publish Acks:    after the disk sync"),
        SyncPolicy::Every(interval) => tracing::warn!(
            "  Publish Acks:    before the disk sync (every {interval:?}); R1 streams can lose acknowledged messages on power loss"
        ),
    }
    for name in settings::without_effect(options).into_iter().filter(|_| !config.clustered) {
        tracing::warn!("jetstream option {name:?} has no effect on a server without a cluster");
    }
}

/// The copies that were set aside in a store. This does not lock the store, because its server only lists them.
pub(crate) fn open_set_aside(store_dir: &Path, options: &Options) -> engine::SetAside {
    let crypt = keyring(options).map(Arc::new);
    // The WAL is not opened.
    let wal = wal::Options { segment_bytes: 0, crypt, entropy: Arc::new(SystemEntropy) };
    engine::SetAside::new(&Config::new("", Arc::new(os_disk()), store_dir.join(DIRECTORY), wal))
}

fn keyring(options: &Options) -> Option<Keyring> {
    let configured = &options.jetstream;
    let key = configured.encryption_key.as_ref()?;
    let cipher = match configured.cipher {
        Cipher::ChaCha => crypt::Cipher::ChaCha20Poly1305,
        Cipher::Aes => crypt::Cipher::Aes256Gcm,
    };
    let previous = configured.previous_encryption_key.as_ref();
    let previous = previous.map(|key| MasterKey::new(key.expose().as_bytes()));
    Some(Keyring::new(cipher, MasterKey::new(key.expose().as_bytes()), previous, Arc::new(SystemEntropy)))
}
