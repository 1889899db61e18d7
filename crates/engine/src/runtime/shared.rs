//! The handles that the shards and the meta, API and backup machines all use.
//!
//! State that only one kind of machine changes is not here: that machine gets it when it is created. The WAL writer
//! and the link driver keep only some of these handles.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arc_swap::ArcSwap;
use budget::Purpose;
use codec::base62;
use jetstream::ClusterVersion;
use jetstream::limits::ServerUsage;

use crate::base::disk_state::DiskState;
use crate::base::health::Health;
use crate::base::host::{Host, Now};
use crate::base::memory::cache_max;
use crate::base::settings::{Config, Settings};
use crate::base::wal_batch::WalStats;
use crate::directory::{AccountEntry, Directory};
use crate::peer::request::{ApiRequest, Stage};
use crate::runtime::cluster_state::ClusterState;
use crate::runtime::counters::Counters;
use crate::runtime::input::ApiInput;
use crate::runtime::mailboxes::Mailboxes;
use crate::runtime::transport::Transport;
use crate::storage::draft::Isolated;
use crate::storage::layout::Storage;
use crate::storage::pace::Pace;

pub(crate) struct Shared {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) config: Config,
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) pace: Arc<Pace>,
    pub(crate) directory: Directory,
    pub(crate) cluster: Arc<ClusterState>,
    pub(crate) health: Arc<Health>,
    pub(crate) usage: Arc<ServerUsage>,
    pub(crate) wal: Arc<WalStats>,
    pub(crate) counters: Counters,
    pub(crate) mailboxes: Arc<Mailboxes>,
    pub(crate) transport: Arc<Transport>,
}

impl Shared {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        config: Config,
        settings: Settings,
        health: Arc<Health>,
        cluster: Arc<ClusterState>,
    ) -> Self {
        let timekeeper = Arc::clone(&host);
        let pace = Arc::new(Pace::new(Box::new(move || timekeeper.now().monotonic)));
        let storage = Arc::new(Storage::new(&config, cache_max(settings.working_memory, 0)).with_pace(&pace));
        let (settings, wal) = (Arc::new(ArcSwap::from_pointee(settings)), Arc::<WalStats>::default());
        let mailboxes = Arc::new(Mailboxes::new(&config));
        let transport = Transport {
            host: Arc::clone(&host),
            settings: Arc::clone(&settings),
            cluster: Arc::clone(&cluster),
            wal: Arc::clone(&wal),
            mailboxes: Arc::clone(&mailboxes),
            links: Default::default(),
        };
        Self {
            host,
            config,
            settings,
            storage,
            pace,
            directory: Directory::default(),
            cluster,
            health,
            usage: Arc::default(),
            wal,
            counters: Counters::default(),
            mailboxes,
            transport: Arc::new(transport),
        }
    }

    /// The time, with a steady wall clock.
    pub(crate) fn now(&self) -> Now {
        self.cluster.time(self.host.now())
    }

    /// The surroundings for a draft of this account.
    pub(crate) fn isolated(self: &Arc<Self>, account: &AccountEntry) -> Isolated {
        let timekeeper = Arc::clone(self);
        let clock = Box::new(move || timekeeper.now().wall);
        Isolated { host: Arc::clone(&self.host), clock, limits: account.limits.load_full() }
    }

    /// The active cluster version. No command, option or file format of a later one may be used.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.cluster.version().get()
    }

    pub(crate) fn disk_state(&self) -> DiskState {
        let is_full = self.usage.is_disk_full.load(Relaxed)
            || self.wal.stall.lock().is_some()
            || self.health.has_shortage();
        DiskState::new(is_full, &self.wal.sync_times)
    }

    pub(crate) fn domain(&self) -> String {
        self.config.domain.clone().unwrap_or_default()
    }

    /// A random token of 22 letters and digits.
    pub(crate) fn unique_id(&self) -> String {
        let number = u128::from(self.host.random()) << 64 | u128::from(self.host.random());
        base62::text((0..22).map(|place| (number / 62u128.pow(place) % 62) as u64))
    }

    /// Queues an API request, or drops it if too many are unanswered.
    pub(crate) fn submit(&self, mut request: ApiRequest) {
        let api = &self.mailboxes.api;
        let (limits, own) = (&self.settings.load().limits, &request.account.requests);
        let is_new = matches!(request.itinerary.stage, Stage::New);
        let has_room = !is_new || own.may_queue(limits, api.backlog().0, self.config.requests_max);
        let memory = self.usage.memory.counters(&request.account.usage.memory, Purpose::Requests);
        request.permit =
            has_room.then(|| own.admit(memory, limits, (&request.itinerary.path, request.size()))).flatten();
        let mailbox = api.lock();
        if request.permit.is_some() && !(is_new && mailbox.is_full()) {
            return mailbox.push_in_order(ApiInput::Request(Box::new(request)));
        }
        self.counters.dropped_requests.fetch_add(1, Relaxed);
        mailbox.push_optional(ApiInput::Wake);
        request.message.reply.abandon("too many API requests are waiting");
    }
}
