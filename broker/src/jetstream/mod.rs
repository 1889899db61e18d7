//! Runs the JetStream engine: its threads, its disk, and its connection to the message bus.

mod backup;
mod cached_read;
mod capacity;
mod host;
mod linger;
mod peers;
mod pod_storage;
mod settings;
mod shell_requests;
mod start;
mod store_dir;
mod threads;
mod tunnel;
mod wal_thread;
mod workers;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use config::options::Options;
use engine::Engine;
use parking_lot::Mutex;

use crate::base::clock;
use crate::bus::extension;
pub use backup::Backup;
use capacity::Capacity;
use host::BrokerHost;
pub(crate) use start::open_set_aside;
pub use start::{StartError, start};

/// Time for the shards to tell clients that the server is shutting down.
const LEAVE_MAX: Duration = Duration::from_millis(500);
/// Time for transferring leaderships. Groups that are left elect a new leader themselves.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
const HAND_OVER_POLL: Duration = Duration::from_millis(5);

/// A running JetStream.
pub struct JetStream {
    engine: Arc<Engine>,
    host: Arc<BrokerHost>,
    capacity: Capacity,
    backup: Mutex<Backup>,
    store_dir: store_dir::StoreDir,
    machines: Mutex<Vec<JoinHandle<()>>>,
}

impl JetStream {
    /// The engine, for monitoring.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Records the size of the process in the memory budget.
    pub fn measure_memory(&self, options: &Options, process_bytes: u64) {
        let bursts = self.capacity.uncharged_min(&options.jetstream, extension::is_clustered(options));
        self.engine.usage().memory.measure(process_bytes, bursts);
    }

    /// The active backup, from which a reload prepares the next.
    pub fn backup(&self) -> Backup {
        self.backup.lock().clone()
    }

    /// Applies reloaded limits, tags, accounts and backup settings.
    pub fn reload(&self, options: &Options, backup: Backup) {
        backup.commit();
        self.engine.reload(settings::from_options(
            &self.host.bus,
            options,
            self.capacity,
            &self.store_dir,
            &backup,
        ));
        *self.backup.lock() = backup;
    }

    /// Transfers this server's leaderships to other servers. Blocks.
    pub fn hand_over(&self) {
        self.engine.hand_over();
        let until = clock::now() + HAND_OVER_MAX;
        while !self.engine.is_handed_over() && clock::now() < until {
            std::thread::sleep(HAND_OVER_POLL);
        }
    }

    /// Tells waiting clients that the server is shutting down, while they are still connected. Blocks.
    pub fn take_leave(&self) {
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        self.engine.take_leave(move || drop(sender));
        // This returns when the last shard has dropped its sender.
        let _ = receiver.recv_timeout(LEAVE_MAX);
    }

    /// Uploads the last restore points, makes everything durable and ends all threads. Blocks.
    pub fn stop(&self) {
        let (guard, dropped) = std::sync::mpsc::channel::<()>();
        self.engine.back_up(guard);
        let _ = dropped.recv_timeout(engine::LAST_BACKUP_MAX);
        self.host.workers.hurry();
        self.engine.stop();
        self.machines.lock().drain(..).for_each(threads::join);
        self.host.tunnel.iter().for_each(|tunnel| tunnel.close());
        self.host.workers.stop();
        self.host.openers.stop();
        self.host.readers.stop();
        self.host.background_readers.stop();
        self.host.syncers.stop();
        self.host.wal.stop();
    }
}

impl std::fmt::Debug for JetStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.engine.fmt(f)
    }
}
