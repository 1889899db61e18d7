//! The course of a run, and the exchange between clients and servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use api::jetstream::stream::Storage;
use jetstream::ClusterVersion;
use jetstream::limits::TierLimits;

use crate::cluster::{Cluster, Image};
use crate::history::RestorePoints;
use crate::plant::{Plant, Planted};
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::time::MILLISECOND;
use crate::workload::{Clients, Outgoing};

const ROUNDS: usize = 3;
/// Far more than a run writes.
const VOLUME_BYTES: u64 = 1 << 30;

/// The faults since the last audit.
#[derive(Default)]
pub(super) struct Round {
    /// Servers that have lost their memory.
    pub(super) restarted: BTreeSet<usize>,
    /// A server of a cluster has lost data on disk.
    pub(super) has_data_loss: bool,
    /// Streams that had no replica on that server.
    pub(super) spared: BTreeSet<String>,
    /// A server whose removal was requested. It is wiped at the end of the round.
    pub(super) removed: Option<usize>,
}

pub(super) struct Run {
    pub(super) random: Random,
    pub(super) cluster: Cluster,
    pub(super) clients: Clients,
    pub(super) round: Round,
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// Whether the servers use `sync_interval`.
    pub(super) syncs_lazily: bool,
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
    /// The cluster version of the whole run.
    pub(super) version: ClusterVersion,
    /// Set if the servers have rebalancing enabled.
    pub(super) rebalance_interval: Option<Duration>,
    /// Set if replicas are moved between shards at random.
    pub(super) shard_moves: Option<Random>,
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
            syncs_lazily: random.one_in(8),
            limits: TierLimits::default(),
            damaged_servers: BTreeSet::new(),
            is_catalogue_damaged: false,
            evacuated: BTreeSet::new(),
            version: ClusterVersion::LATEST,
            last_excused: 0,
            rebalance_interval: None,
            shard_moves: None,
            restore_points: None,
            samples: channel(),
            random,
        }
    }

    pub(super) fn execute(&mut self, servers: usize) -> Checked {
        if self.random.one_in(6) {
            (self.limits.streams_max, self.limits.consumers_max) = (3, 3);
        }
        if servers > 1 && !self.syncs_lazily && self.random.one_in(6) {
            self.grow_to(1)?;
            self.work(40, 20)?;
            self.recover_and_audit()?;
            self.note("growth from one server", 0);
        }
        self.grow_to(servers)?;
        for _ in 0..ROUNDS {
            if self.rebalance_interval.is_some() {
                self.begin_rebalancing()?;
            }
            self.clients.create_streams();
            self.play_round()?;
            self.recover_and_audit()?;
            if self.restore_points.is_some() {
                self.use_backups()?;
            }
            match self.random.below(12) {
                0 | 1 => self.restore_a_stream()?,
                2 if servers > 1 && self.clients.sites.is_empty() => self.rescue_from_a_minority()?,
                3 if servers > 1 => self.keep_leaders_on_slow_links()?,
                4 if servers > 1 => self.serve_without_one_server()?,
                _ => {}
            }
        }
        if self.rebalance_interval.is_some() {
            self.finish_rebalancing()?;
        }
        self.end_with_power_loss()
    }

    /// Everything that the last audit saw must be durable, and so must a message acknowledged just now.
    fn end_with_power_loss(&mut self) -> Checked {
        self.cluster.world.lock().planted.is_ending.store(true, Relaxed);
        self.check_progress()?;
        self.cluster.servers.iter_mut().for_each(|server| server.cut_power());
        if self.random.one_in(2) {
            // The clients are back before the audit.
            self.start_all()?;
            self.advance(20 * MILLISECOND)?;
            for name in self.writable_streams() {
                self.clients.probe(&name);
            }
        }
        self.recover_and_audit()
    }

    pub(super) fn grow_to(&mut self, servers: usize) -> Checked {
        self.cluster.servers.iter_mut().for_each(|server| server.kill());
        for index in self.size()..servers {
            self.cluster.add_server(self.syncs_lazily);
            self.cluster.servers[index].supported_version = self.version;
            self.cluster.servers[index].set_account_limits(&self.limits);
            if self.random.one_in(2) {
                self.cluster.servers[index].set_capacity(VOLUME_BYTES);
            }
        }
        // In a cluster with `sync_interval`, only replicated streams survive a power loss.
        let fewest = if self.syncs_lazily { 3 } else { 1 };
        let world = self.cluster.world.lock();
        self.clients.sites =
            (0..servers).map(|server| world.site(server)).filter(|_| world.is_super_cluster()).collect();
        let most = (0..servers).filter(|server| world.site(*server) == world.site(0)).count();
        drop(world);
        self.clients.replica_counts = [fewest, fewest, fewest.max(2), 3, 3, 3, 3, 3, 4, 5, 5, 5]
            .map(|count: i64| count.min(most as i64))
            .into();
        self.start_all()?;
        if self.random.one_in(4) {
            self.work(15, 4)?;
        }
        self.recover_and_audit()
    }

    pub(super) fn size(&self) -> usize {
        self.cluster.servers.len()
    }

    /// Counts and logs a fault.
    pub(super) fn note(&mut self, what: &'static str, server: usize) {
        tracing::info!("at {} us: {what} (n{server})", self.cluster.clock().now / 1000);
        *self.counts.entry(what).or_default() += 1;
    }

    /// Runs the workload, with a fault about every `fault_interval` steps, or none if that is 0.
    pub(super) fn work(&mut self, steps: u64, fault_interval: u64) -> Checked {
        for _ in 0..steps {
            if fault_interval > 0 && self.random.one_in(fault_interval) {
                self.inject_fault()?;
            }
            if self.random.one_in(if self.size() == 1 { 2 } else { 12 }) {
                self.start_all()?;
            }
            self.clients.act();
            if self.random.one_in(if self.size() == 1 { 2 } else { 6 }) {
                self.request_images(false, &self.samples.0);
            }
            let longest = if self.random.one_in(40) { 2500 } else { self.random.choose([1, 1, 5, 30, 150]) };
            let pause = self.random.below(longest * MILLISECOND);
            self.advance(pause)?;
        }
        Ok(())
    }

    pub(super) fn request_images(&self, with_contents: bool, results: &Sender<Image>) {
        for server in &self.cluster.servers {
            if let Some(engine) = server.engine() {
                Image::request(engine, server.index, with_contents, results.clone());
            }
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
            self.check_restore_points(false)?;
            self.permit_losses();
            while let Ok(image) = self.samples.1.try_recv() {
                self.check_digest(&image)?;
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
        let server = self.random.pick(serving.map(|server| server.index));
        for Outgoing { account, message } in self.clients.outbox.drain(..) {
            if !server.is_some_and(|server| self.cluster.world.lock().publish(server, account, message)) {
                self.last_excused = self.clients.last_operation;
            }
        }
    }

    pub(super) fn check_digest(&mut self, image: &Image) -> Checked {
        let stream = self.clients.streams.get_mut(&image.config.name);
        stream
            .filter(|stream| !stream.may_lose_data && !stream.is_damaged)
            .map_or(Ok(()), |stream| stream.digests.check(image))
    }

    /// Marks the streams that this round's faults may legitimately harm.
    fn permit_losses(&mut self) {
        let usable = self.size().saturating_sub(self.evacuated.len()).max(2);
        for stream in self.clients.streams.values_mut() {
            let tolerated = stream.fewest_replicas().min(usable) / 2;
            stream.may_lose_data |=
                stream.config.storage == Storage::Memory && self.round.restarted.len() > tolerated;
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
