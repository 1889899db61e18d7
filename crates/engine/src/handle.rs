//! The driver's handle to the engine.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use api::ApiError;
use bytes::Bytes;
use jetstream::limits::ServerUsage;
use jetstream::{Request, Response};
use parking_lot::Mutex;
use store::stream::Cache;

use crate::base::backup_status::BackupStatus;
use crate::base::health::Health;
use crate::base::host::{Host, Machine};
use crate::base::settings::{AccountSettings, Config, Settings};
use crate::base::wal_batch::WalStats;
use crate::directory::{AccountEntry, Directory, StreamEntry};
use crate::machines::api::Api;
use crate::machines::backups::Backups;
use crate::machines::link_driver::LinkDriver;
use crate::machines::meta::Meta;
use crate::machines::shard::{Resources, Shard};
use crate::machines::wal_writer::WalWriter;
use crate::peer::cluster::ClusterView;
use crate::runtime::accounts::{self, Accounts};
use crate::runtime::advisory;
use crate::runtime::cluster_state::ClusterWriter;
use crate::runtime::counters::Counters;
use crate::runtime::frames;
use crate::runtime::input::{
    ApiInput, BackupInput, ClientInput, ControlInput, LinkInput, MetaInput, ShardInput, ShardView,
};
use crate::runtime::kept_copies::KeptCopies;
use crate::runtime::reply_audit::Audited;
use crate::runtime::shared::Shared;
use crate::storage::final_logs::FinalLogs;
use crate::storage::recovery::{self, Recovered, StartError};
use crate::storage::set_aside::{self, SetAsideCopy};

/// Creates a machine on the thread that will run it.
pub type MachineBuilder = Box<dyn FnOnce() -> Box<dyn Machine> + Send>;

/// The result of [`Engine::open`].
pub struct Opened {
    /// The handle.
    pub engine: Engine,
    /// The WAL writer.
    pub wal: WalWriter,
    /// The machines, with their names.
    pub machines: Vec<(String, MachineBuilder)>,
}

/// One server's JetStream.
pub struct Engine {
    shared: Arc<Shared>,
    cluster: ClusterWriter,
    kept_copies: Arc<KeptCopies>,
    backup_status: Arc<BackupStatus>,
    accounts: Mutex<Accounts>,
}

impl Engine {
    /// Reads the WAL and the catalogue, waiting for the disk. The machines then open the streams; call
    /// [`Self::serve`] once [`Self::may_serve`].
    pub fn open(
        host: Arc<dyn Host>,
        config: Config,
        settings: Settings,
        health: Arc<Health>,
    ) -> Result<Opened, StartError> {
        let cluster = ClusterWriter::new(host.now());
        let shared = Arc::new(Shared::new(host, config, settings, health, cluster.reader()));
        let (wal, recovered) =
            recovery::recover(&shared.config, &shared.storage, &*shared.host, &shared.health)?;
        let kept_copies = Arc::new(KeptCopies::new(Arc::clone(&shared.storage), Arc::clone(&shared.usage)));
        for copy in set_aside::list(&shared.storage)? {
            kept_copies.add(copy);
        }
        cluster.set_version(recovered.catalogue.cluster_version());
        let accounts = Accounts::default();
        accounts.configure(&shared);
        let accounts = Mutex::new(accounts);
        let engine = Self { shared, cluster, kept_copies, backup_status: Arc::default(), accounts };
        Ok(Opened { machines: engine.machines(recovered), wal: WalWriter::new(wal, &engine.shared), engine })
    }

    /// Gives each machine the handles that it uses.
    fn machines(&self, recovered: Recovered) -> Vec<(String, MachineBuilder)> {
        fn named<M: Machine + 'static>(
            name: impl Into<String>,
            build: impl FnOnce() -> M + Send + 'static,
        ) -> (String, MachineBuilder) {
            (name.into(), Box::new(|| Box::new(build())))
        }
        let (shared, cluster, kept_copies) =
            (Arc::clone(&self.shared), self.cluster.clone(), Arc::clone(&self.kept_copies));
        let mut machines = vec![named("meta", || Meta::new(shared, cluster, kept_copies, recovered))];
        let shared = Arc::clone(&self.shared);
        machines.push(named("api", || Api::new(shared)));
        let final_logs = FinalLogs::load(&self.shared.storage);
        let resources = Arc::new(Resources::new(Arc::clone(&self.kept_copies), final_logs));
        for number in 0..self.shared.mailboxes.shards.len() {
            let (shared, resources) = (Arc::clone(&self.shared), Arc::clone(&resources));
            machines.push(named(format!("shard-{number}"), move || Shard::new(number, shared, resources)));
        }
        if self.shared.config.clustered {
            let transport = Arc::clone(&self.shared.transport);
            machines.push(named("links", || LinkDriver::new(transport)));
        }
        let (shared, status) = (Arc::clone(&self.shared), Arc::clone(&self.backup_status));
        machines.push(named("backup", || Backups::new(shared, status)));
        let audited = |(name, build): (String, MachineBuilder)| -> (String, MachineBuilder) {
            let shared = Arc::clone(&self.shared);
            (name, Box::new(|| Audited::wrap(build(), shared)))
        };
        machines.into_iter().map(audited).collect()
    }

    /// Whether all local streams are open, or only slow ones are left. This never depends on other servers.
    pub fn may_serve(&self) -> bool {
        self.shared.health.may_serve(self.shared.host.now().monotonic, self.shared.config.recovery_patience)
    }

    /// Subscribes to the API, and publishes advisories for the faults that recovery found.
    pub fn serve(&self) {
        let mut outgoing = self.shared.host.publisher();
        self.accounts.lock().subscribe(&self.shared, &mut *outgoing);
        self.shared.health.started();
        advisory::new_faults(&self.shared, &mut *outgoing);
        outgoing.flush();
    }

    /// Applies new settings to a serving engine.
    pub fn reload(&self, settings: Settings) {
        self.shared.settings.store(Arc::new(settings));
        self.accounts.lock().configure(&self.shared);
        self.shared.mailboxes.meta.push(MetaInput::SettingsChanged);
        self.shared.mailboxes.backups.push(BackupInput::Wake);
        self.serve();
    }

    /// Adds, updates or removes accounts of a serving engine, apart from those of [`Settings::accounts`]. A
    /// removed account keeps its streams, unused.
    pub fn change_accounts(&self, changes: Vec<(&str, Option<AccountSettings>)>) {
        let mut outgoing = self.shared.host.publisher();
        self.accounts.lock().change(&self.shared, &mut *outgoing, changes);
        outgoing.flush();
    }

    /// Takes a frame from another server.
    pub fn receive_frame(&self, server_id: &str, frame: Bytes) {
        frames::receive(&self.shared, server_id, frame, |name| drop(accounts::entry(&self.shared, name)));
    }

    /// Reports that [`Host::routes`] has changed.
    pub fn routes_changed(&self) {
        self.shared.mailboxes.meta.push(MetaInput::RoutesChanged);
    }

    /// Starts to transfer all leaderships, and accepts no new ones.
    pub fn hand_over(&self) {
        self.cluster.leave();
        self.shared.mailboxes.meta.push(MetaInput::HandOver);
        self.shared.mailboxes.post_to_shards(|| ShardInput::HandOver);
    }

    /// Whether this server leads no replicated group and has passed on their clients, or has no peer to hand over to.
    /// It also waits until the catalogue has the last changes of durables, if that has a leader.
    pub fn is_handed_over(&self) -> bool {
        let view = self.cluster();
        let mut others = view.servers.iter().filter(|(node, _)| **node != view.node);
        let leads_meta = view.meta_leader == Some(view.node) && view.quorum > 1;
        let counters = &self.shared.counters;
        if view.meta_leader.is_some() && self.streams_with_unrecorded_durables() > 0 {
            return false;
        }
        !others.any(|(_, server)| server.is_online && !server.is_leaving)
            || !leads_meta && counters.leaders.load(Relaxed) == 0 && counters.handovers.load(Relaxed) == 0
    }

    /// The streams led here whose last changes of durables would be undone if they restarted empty now.
    pub fn streams_with_unrecorded_durables(&self) -> usize {
        Arc::strong_count(&self.shared.counters.unreported_durables) - 1
    }

    /// Whether the stream has this consumer, and its info names this server. Without a leader, any replica counts.
    pub fn hosts_consumer(&self, stream: &StreamEntry, name: &str) -> bool {
        let Some(consumer) = stream.consumers.read().get(name).cloned() else { return false };
        let view = self.cluster();
        stream.leader().filter(|leader| *leader != view.node).is_none_or(|leader| {
            let servers = view.consumer_servers(&stream.asset.load(), leader, &consumer.config);
            servers.contains(&view.server_name(view.node))
        })
    }

    /// Tells waiting clients that the server is shutting down. Each shard then calls `done`.
    pub fn take_leave(&self, done: impl FnOnce() + Clone + Send + 'static) {
        self.shared.mailboxes.post_to_shards(|| ShardInput::TakeLeave(Box::new(done.clone())));
    }

    /// Has every server bring its continuous backup up to date, because this one's stop may end their quorums. `guard`
    /// is dropped afterwards, at the latest after [`crate::LAST_BACKUP_MAX`].
    pub fn back_up(&self, guard: impl Send + 'static) {
        self.shared.mailboxes.backups.push(BackupInput::SaveAll(Box::new(guard)));
    }

    /// Makes the machines checkpoint and finish. Afterwards, write their last batches and close the WAL.
    pub fn stop(&self) {
        self.shared.wal.is_stopping.store(true, Relaxed);
        self.shared.mailboxes.api.push(ApiInput::Stop);
        self.shared.mailboxes.meta.push(MetaInput::Stop);
        self.shared.mailboxes.link_driver.push(LinkInput::Stop);
        self.shared.mailboxes.backups.push(BackupInput::Stop);
        self.shared.mailboxes.post_to_shards(|| ShardInput::Stop);
    }

    /// Runs `inspect` on every shard.
    pub fn inspect(&self, inspect: impl FnOnce(&dyn ShardView) + Clone + Send + 'static) {
        self.shared.mailboxes.post_to_shards(|| ShardInput::Inspect(Box::new(inspect.clone())));
    }

    /// Reads stream or consumer information from the local replica, whether it leads or not.
    pub fn glance(
        &self,
        stream: &StreamEntry,
        request: Request,
        respond: impl FnOnce(Result<Response, ApiError>) + Send + 'static,
    ) {
        let input = ClientInput::Glance(Box::new(request), Box::new(|_, result| respond(result)));
        self.shared.mailboxes.post(stream.group, input);
    }

    /// Asks for the stream's replica to move to a shard, whatever the load. The move may not take place.
    pub fn move_to_shard(&self, stream: &StreamEntry, shard: usize) {
        self.shared
            .mailboxes
            .post(stream.group, ControlInput::MoveTo(shard % self.shared.mailboxes.shards.len()));
    }

    /// The fixed configuration.
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// The current settings.
    pub fn settings(&self) -> Arc<Settings> {
        self.shared.settings.load_full()
    }

    /// Accounts and streams.
    pub fn directory(&self) -> &Directory {
        &self.shared.directory
    }

    /// The state of the cluster, at most one tick old.
    pub fn cluster(&self) -> Arc<ClusterView> {
        self.shared.cluster.load_full()
    }

    /// Faults and recovery progress.
    pub fn health(&self) -> &Health {
        &self.shared.health
    }

    /// Whether the stream's local replica knows no leader, or too few of its servers are online to elect one. No
    /// replica serves as the leader for a removed account.
    pub fn is_leaderless(&self, account: &AccountEntry, stream: &StreamEntry) -> bool {
        account.is_enabled() && stream.is_running.load(SeqCst) && stream.leader().is_none()
            || self.cluster().lacks_majority_here(&stream.asset.load().assignment)
    }

    /// The copies that this server has set aside.
    pub fn set_aside(&self) -> Vec<SetAsideCopy> {
        self.kept_copies.all()
    }

    /// What the local replicas use.
    pub fn usage(&self) -> &ServerUsage {
        &self.shared.usage
    }

    /// WAL counters.
    pub fn wal_stats(&self) -> &WalStats {
        &self.shared.wal
    }

    /// Other counters.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// The block cache.
    pub fn cache(&self) -> &Cache {
        &self.shared.storage.cache
    }

    /// Number and bytes of the client messages queued at each shard.
    pub fn backlog(&self) -> Vec<(usize, usize)> {
        self.shared.mailboxes.shards.iter().map(|shard| shard.backlog()).collect()
    }

    /// The time that each shard has spent working.
    pub fn shard_times(&self) -> Vec<std::time::Duration> {
        let nanos = self.shared.mailboxes.shards.loads.iter().map(|load| load.busy_nanos.load(Relaxed));
        nanos.map(std::time::Duration::from_nanos).collect()
    }

    /// Number of queued API requests.
    pub fn queued_requests(&self) -> usize {
        self.shared.mailboxes.api.backlog().0
    }

    /// Whether WAL syncs have repeatedly been slow of late.
    pub fn is_disk_slow(&self) -> bool {
        self.shared.wal.slow.is_repeating(self.shared.host.now().monotonic)
    }

    /// Whether the store's file system is nearly full.
    pub fn is_volume_low(&self) -> bool {
        self.shared.usage.is_disk_low.load(Relaxed)
    }

    /// Whether the store's file system is full, so that file streams refuse messages.
    pub fn is_volume_full(&self) -> bool {
        self.shared.usage.is_disk_full.load(Relaxed)
    }

    /// This server's part of the continuous backup, if that is configured and has started.
    pub fn backup_status(&self) -> Option<api::jetstream::backup::ServerStatus> {
        self.backup_status.read(self.shared.host.now().monotonic)
    }

    /// The blocks that are missing from subject indexes because the volume is short of space.
    pub fn unindexed_blocks(&self) -> u64 {
        self.shared.storage.space.unindexed_blocks()
    }

    /// How the working memory is used.
    pub fn working_memory(&self) -> api::monitor::WorkingMemory {
        let waiting = &self.shared.usage.waiting;
        api::monitor::WorkingMemory {
            max: self.shared.settings.load().working_memory,
            caches: self.cache().bytes() as u64,
            waiting: self.shared.usage.memory.charged.get(budget::Purpose::Clients),
            pull_requests: waiting.pulls(),
            ack_pending: waiting.acks(),
            refused: waiting.refused.load(Relaxed),
            held: waiting.held.load(Relaxed),
        }
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("dir", &self.shared.config.dir).finish_non_exhaustive()
    }
}

impl Drop for Engine {
    /// Queued requests refer to the shared state and would keep it alive.
    fn drop(&mut self) {
        self.shared.mailboxes.api.clear();
        self.shared.mailboxes.meta.clear();
        self.shared.mailboxes.backups.clear();
        self.shared.mailboxes.shards.iter().for_each(|shard| shard.clear());
    }
}
