//! The state of a run, and the exchange between clients and servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use api::jetstream::stream::Storage;
use jetstream::ClusterVersion;
use jetstream::limits::TierLimits;
use store::disk::fault::FaultDisk;

use super::injector::Injector;
use super::setting::Setting;
use crate::cluster::{Cluster, Image, Keys};
use crate::history::RestorePoints;
use crate::message::{ACCOUNT, NEIGHBOUR};
use crate::plant::{Plant, Planted};
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::workload::{Clients, Outgoing};

/// The buffers and tables of an engine with 16 shards, and its work in progress.
const UNCHARGED_MAX: u64 = 4 << 20;

/// Far more than a run writes.
const VOLUME_BYTES: u64 = 1 << 30;

/// A disk, and the keys that open it.
pub(super) type Store = (FaultDisk, Option<Keys>);

/// The faults since the last audit.
#[derive(Default)]
pub(super) struct Round {
    /// No step has followed the audit.
    pub(super) is_quiet: bool,
    /// No data has been destroyed since the audit, so the cluster can survive that.
    pub(super) allows_loss: bool,
    /// Servers that have lost their memory.
    pub(super) restarted: BTreeSet<usize>,
    /// A server of a cluster has lost data on disk.
    pub(super) has_data_loss: bool,
    /// Streams that had no replica on that server.
    pub(super) spared: BTreeSet<String>,
    /// A server whose removal was requested. It is wiped at the end of the round.
    pub(super) removed: Option<usize>,
    /// Most servers have lost their ephemeral stores.
    pub(super) has_lost_majority: bool,
    /// Copies of the servers' stores.
    pub(super) copies: BTreeMap<usize, Store>,
    /// The stores that are missing from their servers.
    pub(super) detached: BTreeMap<usize, Store>,
}

pub(super) struct Run {
    /// For the details of a step.
    pub(super) random: Random,
    /// For choices whose number depends on the timing.
    pub(super) timing: Random,
    pub(super) settings: BTreeSet<Setting>,
    /// The number of servers once the cluster has grown.
    pub(super) final_size: usize,
    pub(super) cluster: Cluster,
    pub(super) clients: Clients,
    pub(super) round: Round,
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// The limits of the account while no fault tightens them.
    pub(super) limits: TierLimits,
    /// Servers whose files have been tampered with.
    pub(super) damaged_servers: BTreeSet<usize>,
    /// A single server's WAL or catalogue has been tampered with.
    pub(super) is_catalogue_damaged: bool,
    /// Servers whose evacuation was requested. Placement may avoid them.
    pub(super) evacuated: BTreeSet<usize>,
    /// The last operation that a single server may leave unanswered.
    pub(super) last_excused: u64,
    /// The cluster version at the start, which is all that the checks may count on.
    pub(super) version: ClusterVersion,
    /// The finalization of the upgrade was requested.
    pub(super) may_be_finalized: bool,
    /// Set if the servers have rebalancing enabled.
    pub(super) rebalance_interval: Option<Duration>,
    /// Set if the servers back up continuously.
    pub(super) restore_points: Option<RestorePoints>,
    samples: (Sender<Image>, Receiver<Image>),
}

impl Run {
    pub(super) fn new(seed: u64, plant: Option<Plant>) -> Self {
        let mut random = Random::new(seed);
        Self {
            cluster: Cluster::new(Random::new(random.next_u64()), Planted::new(plant)),
            clients: Clients::new(Random::new(random.next_u64())),
            round: Round::default(),
            counts: BTreeMap::new(),
            timing: Random::new(random.next_u64()),
            settings: BTreeSet::new(),
            final_size: 0,
            may_be_finalized: false,
            limits: TierLimits::default(),
            damaged_servers: BTreeSet::new(),
            is_catalogue_damaged: false,
            evacuated: BTreeSet::new(),
            version: ClusterVersion::LATEST,
            last_excused: 0,
            rebalance_interval: None,
            restore_points: None,
            samples: channel(),
            random,
        }
    }

    pub(super) fn has(&self, setting: Setting) -> bool {
        self.settings.contains(&setting)
    }

    pub(super) fn injector(&mut self) -> Injector<'_> {
        let has_lazy_syncs = self.has(Setting::LazySyncs);
        Injector { cluster: &mut self.cluster, random: &mut self.random, has_lazy_syncs }
    }

    pub(super) fn grow_to(&mut self, servers: usize) -> Checked {
        self.cluster.servers.iter_mut().for_each(|server| server.kill());
        let version = self.cluster.servers.first().map_or(self.version, |first| first.supported_version);
        for index in self.size()..servers {
            self.cluster.add_server(self.has(Setting::LazySyncs));
            self.cluster.servers[index].supported_version = version;
            self.cluster.servers[index].is_ephemeral = self.has(Setting::Ephemeral);
            self.cluster.servers[index].set_account_limits(&self.limits);
            if self.random.one_in(2) {
                self.cluster.servers[index].set_capacity(VOLUME_BYTES);
            }
        }
        // In a cluster with `sync_interval`, only replicated streams survive a power loss.
        let fewest = if self.has(Setting::LazySyncs) { 3 } else { 1 };
        let world = self.cluster.world.lock();
        self.clients.sites =
            (0..servers).map(|server| world.site(server)).filter(|_| world.is_super_cluster()).collect();
        let most = (0..servers).filter(|server| world.site(*server) == world.site(0)).count();
        drop(world);
        self.clients.replica_counts = [fewest, fewest, fewest.max(2), 3, 3, 3, 3, 3, 4, 5, 5, 5]
            .map(|count: i64| count.min(most as i64))
            .into();
        self.start_all()
    }

    pub(super) fn size(&self) -> usize {
        self.cluster.servers.len()
    }

    /// Counts and logs a fault.
    pub(super) fn note(&mut self, what: &'static str, server: usize) {
        tracing::info!("at {} us: {what} (n{server})", self.cluster.clock().now / 1000);
        *self.counts.entry(what).or_default() += 1;
    }

    /// Asks for the replicas' digests, which are compared when they arrive.
    pub(super) fn sample_digests(&self) {
        self.cluster.request_images(ACCOUNT, false, &self.samples.0);
        if self.clients.neighbour.is_some() || self.clients.tenants.is_some() {
            self.cluster.request_images(NEIGHBOUR, false, &self.samples.0);
        }
    }

    /// Lets time pass, while the clients send their queued messages and receive answers.
    pub(super) fn advance(&mut self, duration: u64) -> Checked {
        let deadline = self.cluster.clock().now + duration;
        loop {
            self.send_queued();
            self.move_between_shards();
            let has_messages = self.cluster.run_until(deadline)?;
            self.clients.clock = self.cluster.clock();
            self.check_reports()?;
            for footprint in self.cluster.take_footprints()? {
                ensure!(
                    footprint.uncharged() <= UNCHARGED_MAX,
                    Uncharged,
                    "a process has ended with {footprint}"
                );
            }
            self.check_restore_points(false)?;
            self.permit_losses();
            while let Ok(image) = self.samples.1.try_recv() {
                self.check_image(&image)?;
            }
            if !has_messages {
                return Ok(());
            }
            let inbox = std::mem::take(&mut self.cluster.world.lock().client_inbox);
            inbox.into_iter().try_for_each(|message| self.clients.receive(message))?;
        }
    }

    fn send_queued(&mut self) {
        let serving = self.cluster.servers.iter().filter(|server| server.engine().is_some());
        let server = self.timing.pick(serving.map(|server| server.index));
        for Outgoing { account, message } in self.clients.outbox.drain(..) {
            if !server.is_some_and(|server| self.cluster.world.lock().publish(server, account, message)) {
                self.last_excused = self.clients.last_operation;
            }
        }
    }

    pub(super) fn check_image(&mut self, image: &Image) -> Checked {
        if &*image.status.account == NEIGHBOUR {
            let digests = self.clients.neighbour.as_mut().map(|own| &mut own.digests);
            let digests = digests.or_else(|| self.clients.tenants.as_mut().map(|own| &mut own.digests));
            return digests.filter(|_| !self.round.has_lost_majority).map_or(Ok(()), |own| own.check(image));
        }
        let stream = self.clients.streams.get_mut(&image.config.name);
        let Some(stream) = stream.filter(|stream| !stream.may_lose_data && !stream.is_damaged) else {
            return Ok(());
        };
        // A read skips a damaged message before the counters do.
        let is_intact = image.digest.is_some() && !self.damaged_servers.contains(&image.server);
        image.contents.iter().filter(|_| is_intact).try_for_each(|own| own.check_counters(&stream.name))?;
        stream.digests.check(image)
    }

    /// Marks the streams that this round's faults may legitimately harm.
    fn permit_losses(&mut self) {
        self.clients.tenants.iter_mut().for_each(|own| own.may_lose_data |= self.round.has_lost_majority);
        let usable = self.size().saturating_sub(self.evacuated.len()).max(2);
        for stream in self.clients.streams.values_mut() {
            let tolerated = stream.fewest_replicas().min(usable) / 2;
            stream.may_lose_data |=
                stream.config.storage == Storage::Memory && self.round.restarted.len() > tolerated;
            stream.may_lose_data |= self.round.has_lost_majority;
            if self.round.has_data_loss && tolerated == 0 && !self.round.spared.contains(&stream.name) {
                (stream.may_lose_data, stream.is_damaged) = (true, true);
            }
        }
    }

    pub(super) fn check_reports(&mut self) -> Checked {
        let is_single = self.size() == 1;
        for server in &mut self.cluster.servers {
            for (report, has_disk_errors) in server.take_reports() {
                let mut is_explained = has_disk_errors || self.is_catalogue_damaged;
                is_explained |= self.damaged_servers.contains(&server.index)
                    && (!is_single || !self.clients.streams.contains_key(&*report.stream));
                for stream in self.clients.streams.values_mut() {
                    if stream.is_damaged && (report.stream.is_empty() || *report.stream == stream.name) {
                        (stream.may_lose_data, is_explained) = (true, true);
                    }
                }
                ensure!(is_explained, UncausedDamage, "n{}: {report}", server.index);
            }
        }
        Ok(())
    }
}
