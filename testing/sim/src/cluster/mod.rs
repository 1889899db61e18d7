//! Simulated servers that run the production engine, and the event loop that drives them.

mod all_servers;
mod backups;
mod bucket;
mod footprint;
mod hardware;
mod host;
mod image;
mod keys;
mod link;
mod network;
mod process;
mod server;
mod shard_syncs;
mod sites;
mod subscribers;
mod timed_disk;
mod turn_reads;
mod wal_thread;
mod world;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::plant::Planted;
use crate::random::Random;
use crate::rule::{Checked, ensure, violation};
use crate::time::Clock;
pub(crate) use backups::{Backups, State};
pub(crate) use bucket::{BucketConditions, LATE_EFFECT_MAX, ObjectStore};
pub(crate) use footprint::Footprint;
pub(crate) use hardware::{CpuCost, DiskSpeed};
pub(crate) use image::{Contents, Image};
pub(crate) use keys::Keys;
pub(crate) use link::LinkSpeed;
pub(crate) use network::Outage;
pub(crate) use server::Server;
pub(crate) use sites::{LEAF, is_super_cluster};
pub(crate) use turn_reads::turn_work;
pub(crate) use world::{Conditions, World, server_name};

/// A run with more events than this is in a busy loop.
const EVENTS_MAX: u64 = 2_000_000;

pub(crate) struct Cluster {
    pub(crate) world: Arc<Mutex<World>>,
    pub(crate) servers: Vec<Server>,
    pub(crate) events: u64,
    /// The servers that are added from now on back up with these settings.
    pub(crate) backups: Option<Backups>,
}

impl Cluster {
    pub(crate) fn new(random: Random, planted: Planted) -> Self {
        crate::marks::start_log(None);
        Self {
            world: Arc::new(Mutex::new(World::new(random, planted))),
            servers: Vec::new(),
            events: 0,
            backups: None,
        }
    }

    /// Adds a stopped server with an empty disk.
    pub(crate) fn add_server(&mut self, syncs_lazily: bool) {
        self.servers.push(Server::new(Arc::clone(&self.world), syncs_lazily, self.backups.clone()));
    }

    pub(crate) fn clock(&self) -> Clock {
        self.world.lock().clock
    }

    /// The memory of the processes that were killed since the last call.
    pub(crate) fn take_footprints(&mut self) -> Checked<Vec<Footprint>> {
        let ended = self.servers.iter_mut().flat_map(|server| std::mem::take(&mut server.footprints));
        let all = Vec::from_iter(ended).into_iter().collect::<Option<_>>();
        all.ok_or_else(|| {
            violation!(Uncharged, "a process was not freed when it ended, so its memory is unknown")
        })
    }

    /// The time until all work in progress has ended. It keeps the cost that it had when it began.
    pub(crate) fn busy_for(&self) -> u64 {
        let world = self.world.lock();
        let processes = self.servers.iter().filter_map(|server| server.process.as_ref());
        processes.map(|process| process.busy_until(&world).saturating_sub(world.clock.now)).max().unwrap_or(0)
    }

    /// The time until all shards have ended their present turns, which may wait for the disk.
    pub(crate) fn shards_busy_for(&self) -> u64 {
        let processes = self.servers.iter().filter_map(|server| server.process.as_ref());
        processes
            .map(|process| process.shards_busy_until())
            .max()
            .unwrap_or(0)
            .saturating_sub(self.clock().now)
    }

    /// Runs until `deadline`. Returns true if it stopped early because the clients have received a message.
    pub(crate) fn run_until(&mut self, deadline: u64) -> Checked<bool> {
        loop {
            let mut world = self.world.lock();
            if !world.client_inbox.is_empty() {
                return Ok(true);
            }
            let due = self
                .servers
                .iter_mut()
                .filter_map(|server| Some((server.process.as_mut()?.next_due(&mut world), server)));
            let next = due.min_by_key(|((time, _), _)| *time).filter(|((time, _), _)| *time <= deadline);
            let horizon = next.as_ref().map_or(deadline, |((time, _), _)| *time).max(world.clock.now);
            if let Some((time, link)) = world.network.next_departure().filter(|(time, _)| *time <= horizon) {
                world.clock.now = world.clock.now.max(time);
                world.depart(link);
                continue;
            }
            let Some(((time, task), server)) = next else {
                world.clock.now = world.clock.now.max(deadline);
                return Ok(false);
            };
            world.clock.now = world.clock.now.max(time);
            let _span = tracing::info_span!("at", us = world.clock.now / 1000, n = server.index).entered();
            drop(world);
            self.events += 1;
            ensure!(self.events < EVENTS_MAX, Stuck, "n{} never rests: {task:?}", server.index);
            server.run(task);
            let long_turn = server.process.as_mut().and_then(|process| process.long_turn.take());
            if let Some(bytes) = long_turn {
                return Err(violation!(
                    Interference,
                    "a shard of n{} read {bytes} bytes of indexes in one turn",
                    server.index
                ));
            }
            let synced = self.world.lock().shard_syncs.take_forbidden();
            ensure!(
                synced.is_none(),
                Interference,
                "a shard of n{} waited for a sync of {synced:?}",
                server.index
            );
        }
    }
}
