//! What all backup work shares.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use api::jetstream::staging;
use api::jetstream::stream::Storage;
use backup::{Claim, Cluster, ClusterId, Hold, Policy, Repository, StreamId};
use budget::{Backoff, Semaphore};
use futures::future::{self, LocalBoxFuture};
use multiraft::NodeId;

use super::timers::Timers;
use crate::base::backup_status::BackupStatus;
use crate::base::host::{Lane, Now, Outgoing};
use crate::base::settings::BackupSettings;
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, StreamEntry};
use crate::peer::frame::{BackupFrame, Body};
use crate::runtime::frames;
use crate::runtime::shared::Shared;

pub(super) type SharedOutgoing = Rc<RefCell<Box<Outgoing>>>;
pub(super) type ClaimListing = future::Shared<LocalBoxFuture<'static, Result<Rc<[Claim]>, String>>>;

/// The first delay after a failure, which is the shortest backup interval. The delay doubles at most six times, and
/// never exceeds the configured interval.
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) status: Arc<BackupStatus>,
    pub(super) outgoing: SharedOutgoing,
    pub(super) settings: Arc<BackupSettings>,
    pub(super) cluster: Cluster,
    pub(super) budget: Arc<Semaphore>,
    pub(super) timers: Timers,
    /// The cluster's id, which names its directory until it has moved.
    pub(super) own_id: u64,
    /// The latest listing of the claims, which all streams share, and its monotonic start.
    pub(super) claim_listing: RefCell<Option<(Duration, ClaimListing)>>,
    /// The directory was this cluster's alone at some time since this work began.
    pub(super) was_uncontested: Cell<bool>,
    /// The named backups, with the monotonic time of their listing.
    holds: RefCell<Option<(Duration, Vec<Hold>)>>,
    losses: Cell<u64>,
}

impl Context {
    pub(super) fn new(
        shared: Arc<Shared>,
        status: Arc<BackupStatus>,
        outgoing: SharedOutgoing,
        settings: Arc<BackupSettings>,
        own_id: u64,
    ) -> Self {
        let id = directory_id(&shared, own_id);
        let (bucket, keys) = (Arc::clone(&settings.bucket), Arc::clone(&settings.keys));
        let repository = Repository::new(bucket, keys, Arc::clone(&status.stats));
        let memory = (shared.settings.load().working_memory / 4).min(8 * settings.segment_bytes);
        Self {
            cluster: Cluster { repository, id },
            budget: Semaphore::new(memory as usize),
            timers: Timers::default(),
            own_id,
            claim_listing: RefCell::default(),
            was_uncontested: Cell::new(false),
            holds: RefCell::default(),
            losses: Cell::new(0),
            shared,
            status,
            outgoing,
            settings,
        }
    }

    pub(super) fn now(&self) -> Now {
        self.shared.now()
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        self.timers.until(self.now().monotonic + duration).await;
    }

    /// How often new streams and leaderships are looked for.
    pub(super) fn scan_period(&self) -> Duration {
        (self.settings.interval / 10).min(Duration::from_secs(5))
    }

    /// The shortest time between two runs of the retention for one stream.
    pub(super) fn prune_period(&self) -> Duration {
        (self.settings.retention / 8).min(Duration::from_secs(3600))
    }

    /// The longest time for which an unchanged stream or list is trusted to be readable. Lifecycle rules act daily.
    pub(super) fn idle_period(&self) -> Duration {
        self.settings.retention.saturating_mul(8).min(Duration::from_secs(24 * 3600))
    }

    pub(super) fn retry_delay(&self, failures: u32) -> Duration {
        Backoff::new(RETRY_DELAY, self.settings.interval.min(64 * RETRY_DELAY)).after(failures)
    }

    /// See [`backup::Bucket::generation`].
    pub(super) fn generation(&self) -> u64 {
        self.settings.bucket.generation()
    }

    /// Waits for the [`Self::retry_delay`], or until a reload has brought new credentials.
    pub(super) async fn back_off(&self, failures: u32) {
        let (generation, end) = (self.generation(), self.now().monotonic + self.retry_delay(failures));
        while self.now().monotonic < end && self.generation() == generation {
            self.timers.until(end.min(self.now().monotonic + self.scan_period())).await;
        }
    }

    /// Whether the server may act for its streams. With a doubtful clock, retention could delete too much.
    pub(super) fn is_serving(&self) -> bool {
        self.shared.cluster.is_serving()
            && !self.shared.cluster.is_time_doubtful()
            && !self.shared.cluster.load().is_fenced
    }

    pub(super) fn is_meta_leader(&self) -> bool {
        let view = self.shared.cluster.load();
        self.is_serving() && (!self.shared.config.clustered || view.meta_leader == Some(view.node))
    }

    /// The cluster's streams that are backed up, by group.
    pub(super) fn streams(&self) -> Vec<Arc<StreamEntry>> {
        self.streams_of(|_| true)
    }

    /// Those that get new restore points. The streams of a removed account keep the ones that they have.
    pub(super) fn active_streams(&self) -> Vec<Arc<StreamEntry>> {
        self.streams_of(|account| account.is_enabled() || account.is_unresolved.load(SeqCst))
    }

    fn streams_of(&self, is_selected: fn(&AccountEntry) -> bool) -> Vec<Arc<StreamEntry>> {
        let mut streams = Vec::new();
        for account in self.shared.directory.entries().iter().filter(|account| is_selected(account)) {
            let is_included = |entry: &&Arc<StreamEntry>| {
                let config = entry.config();
                config.storage == Storage::File
                    && !staging::is_staged(&config)
                    && !self.settings.excludes(&account.name, &config.name)
            };
            streams.extend(account.streams.read().values().filter(is_included).cloned());
        }
        streams.sort_unstable_by_key(|entry| entry.group);
        streams
    }

    pub(super) async fn policy(&self) -> Result<Policy, backup::Error> {
        let now = self.now();
        let is_fresh = |(listed, _): &(Duration, _)| now.monotonic < *listed + self.prune_period();
        let cached = self.holds.borrow().clone().filter(is_fresh);
        let (listed, holds) = match cached {
            Some(cached) => cached,
            None => (now.monotonic, self.cluster.holds().await?),
        };
        let policy = Policy::new(now.wall, self.settings.retention, &holds);
        *self.holds.borrow_mut() = Some((listed, holds));
        Ok(policy)
    }

    /// How often a server has reported lost objects. After each time, all streams and the list are checked.
    pub(super) fn losses(&self) -> u64 {
        self.losses.get()
    }

    pub(super) fn count_loss(&self) {
        self.losses.update(|count| count + 1);
    }

    /// Sends a frame to this server and the others that are online, and returns their number.
    pub(super) fn broadcast(&self, frame: impl Fn() -> BackupFrame) -> usize {
        let view = self.shared.cluster.load_full();
        let others = view.servers.keys().copied().filter(|node| *node != view.node && view.is_online(*node));
        let nodes: Vec<_> = others.chain([view.node]).collect();
        for node in &nodes {
            self.send(*node, frame());
        }
        nodes.len()
    }

    pub(super) fn send(&self, to: NodeId, frame: BackupFrame) {
        // A report can be large, so it stays off the heartbeats' lane.
        let lane = Lane::Account(self.shared.config.system_account.as_deref().unwrap_or_default());
        frames::send(
            &self.shared,
            &mut **self.outgoing.borrow_mut(),
            to,
            lane,
            Body::Backup(Box::new(frame)),
            &[],
        );
    }
}

/// The directory of the cluster or standalone server with this id.
pub(super) fn directory_id(shared: &Shared, own_id: u64) -> ClusterId {
    ClusterId(shared.cluster.load().backup.moved.map_or(own_id, |moved| moved.to))
}

pub(super) fn stream_id(asset: &Asset) -> StreamId {
    StreamId {
        account: asset.account.to_string(),
        name: asset.config.name.clone(),
        created: asset.created,
        group: asset.group.0,
    }
}
