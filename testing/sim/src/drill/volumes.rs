//! Volumes go missing, return and are set back, beside rebalancing, backups, a source and unequal disks.
//!
//! No stream has limits, so Myelin may erase no acknowledged message. At the end each one is in its stream, in a copy
//! that was set aside, or on a disk that the drill has taken away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::RebalanceSettings;
use parking_lot::Mutex;
use serde_json::json;
use store::disk::fault::FaultDisk;

use super::ledger::{Ledger, Survival};
use super::probes::Target;
use crate::cluster::{Backups, ObjectStore, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::{MIB, Testbed};
use crate::time::SECOND;

/// Names and replica counts.
const STREAMS: [(&str, usize); 6] = [("A", 1), ("B", 1), ("C", 1), ("D", 2), ("E", 3), ("F", 3)];
const REBALANCING: RebalanceSettings =
    RebalanceSettings { is_paused: false, interval: Duration::from_millis(100), rate_max: 1 << 30 };
const RECOVERY_TIME: u64 = 40 * SECOND;

struct Volumes<'a> {
    bed: Testbed,
    random: &'a mut Random,
    ledger: Ledger,
    /// The volumes of the servers that run without them.
    missing: BTreeMap<usize, FaultDisk>,
    /// The streams for which a request or a rollback may have chosen a history that lacks messages.
    given_up: BTreeSet<&'static str>,
}

/// Any number of servers start without their volumes, and get them back later.
pub(super) fn missing_volumes(random: &mut Random, plant: Option<Plant>) -> Checked {
    let servers = random.choose([3, 3, 4, 5]);
    let mut drill = Volumes::new(servers, random, plant);
    let is_impatient = drill.random.one_in(2);
    for _ in 0..=drill.random.below(2) {
        let behind = drill.random.index(servers);
        drill.halt(behind);
        drill.work();
        // One store remains, or the empty servers would form a new cluster.
        let mut victims = Vec::from_iter((0..servers).filter(|server| *server != behind));
        victims.retain(|_| !drill.random.one_in(3));
        for server in &victims {
            drill.halt(*server);
            drill.missing.insert(*server, drill.bed.wipe(*server));
        }
        victims.iter().chain([&behind]).for_each(|server| drill.bed.start(*server));
        drill.work();
        if is_impatient {
            drill.rescue(behind);
            drill.move_streams(behind);
            drill.work();
        }
        while let Some(server) = drill.random.pick(drill.missing.keys().copied()) {
            drill.attach(server);
            drill.work();
        }
        drill.recover()?;
    }
    drill.audit()
}

/// A store is set back while the only witness of its later writes is down, so that the history forks.
pub(super) fn forked_volumes(random: &mut Random, plant: Option<Plant>) -> Checked {
    let mut drill = Volumes::new(3, random, plant);
    drill.given_up.extend(STREAMS.map(|(name, _)| name));
    [2, 0].into_iter().for_each(|server| drill.halt(server));
    let copy = drill.bed.cluster.servers[0].disk.fork(drill.random.next_u64());
    drill.bed.start(0);
    (0..2).for_each(|_| drill.work());
    [1, 0].into_iter().for_each(|server| drill.halt(server));
    let lost = std::mem::replace(&mut drill.bed.cluster.servers[0].disk, copy);
    drill.ledger.destroy(&lost, &drill.bed);
    [0, 2].into_iter().for_each(|server| drill.bed.start(server));
    drill.bed.run_for(5 * SECOND);
    (0..drill.random.below(4)).for_each(|_| drill.work());
    if drill.random.one_in(3) {
        drill.bed.api(2, SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": server_name(1)}));
        drill.bed.api(
            2,
            ACCOUNT,
            "STREAM.UPDATE.E",
            json!({"name": "E", "subjects": ["E.>"], "num_replicas": 1}),
        );
        drill.work();
    }
    drill.bed.start(1);
    if drill.random.one_in(2) {
        drill.bed.run_for(drill.random.below(4 * SECOND));
        let server = drill.random.index(3);
        drill.halt(server);
        drill.bed.start(server);
    }
    drill.recover()?;
    drill.audit()
}

impl<'a> Volumes<'a> {
    fn new(servers: usize, random: &'a mut Random, plant: Option<Plant>) -> Self {
        let backups = Backups {
            store: Arc::new(Mutex::new(ObjectStore::new(Random::new(random.next_u64()), None))),
            states: None,
            interval: Duration::from_secs(20),
            retention: Duration::from_secs(3600),
            segment_bytes: MIB as u64,
            is_encrypted: false,
        };
        let mut bed = Testbed::with_backups(servers, random.next_u64(), &backups).planted(plant);
        // The last server starts without streams, which gives rebalancing some work.
        bed.cluster.servers[servers - 1].set_excluded(servers > 3);
        bed.run_for(SECOND);
        for (name, replicas) in STREAMS {
            bed.create_stream(name, replicas, json!({}));
        }
        bed.create_stream("SOURCING", 3, json!({"sources": [{"name": "A"}, {"name": "E"}]}));
        let rebalancing = random.one_in(2).then_some(REBALANCING);
        for server in &mut bed.cluster.servers {
            server.set_excluded(false);
            server.set_rebalance(rebalancing);
            server.set_capacity(random.choose([96, 256, 4096]) * MIB as u64);
        }
        let (ledger, missing, given_up) = Default::default();
        let mut drill = Self { bed, random, ledger, missing, given_up };
        drill.work();
        drill
    }

    fn halt(&mut self, server: usize) {
        if self.random.one_in(2) {
            self.bed.stop(server)
        } else {
            self.bed.cluster.servers[server].cut_power()
        }
    }

    /// Gives a server its volume back.
    fn attach(&mut self, server: usize) {
        self.halt(server);
        let Some(volume) = self.missing.remove(&server) else { unreachable!("n{server} has its volume") };
        let temporary = std::mem::replace(&mut self.bed.cluster.servers[server].disk, volume);
        self.ledger.take_away(&temporary);
        self.bed.start(server);
    }

    /// Lets the cluster react for a while, and then publishes to every stream.
    fn work(&mut self) {
        self.bed.run_for(self.random.choose([2, 4, 14]) * SECOND);
        let running = self.bed.cluster.servers.iter().filter(|server| server.engine().is_some());
        let Some(via) = self.random.pick(running.map(|server| server.index)) else { return };
        let survival = if self.missing.is_empty() { Survival::InStream } else { Survival::OnAnyDisk };
        for (name, _) in STREAMS {
            (0..self.random.below(6)).for_each(|_| self.ledger.publish(&mut self.bed, via, name, survival));
        }
        self.bed.run_for(2 * SECOND);
    }

    /// The administrator takes the missing volumes for lost.
    fn rescue(&mut self, via: usize) {
        self.given_up.extend(STREAMS.map(|(name, _)| name));
        self.bed.api(via, SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
        self.bed.run_for(5 * SECOND);
        for (name, _) in STREAMS {
            self.bed.api(via, ACCOUNT, &format!("STREAM.RESCUE.{name}"), "");
        }
    }

    fn move_streams(&mut self, via: usize) {
        if let Some(server) = self.random.pick(self.missing.keys().copied()).filter(|_| self.random.one_in(2))
        {
            self.bed.run_for(3 * SECOND);
            self.bed.api(via, SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": server_name(server)}));
        }
    }

    /// Waits until every stream works. One that does not has to ask for a rescue, and gets it.
    fn recover(&mut self) -> Checked {
        self.bed.run_for(10 * SECOND);
        for (name, _) in STREAMS {
            let target = Target::new(name, 0);
            if self.bed.accepts_within(&target, RECOVERY_TIME) {
                continue;
            }
            let request = format!("STREAM.RESCUE.{name}");
            let problems = self.bed.problems();
            let is_asked = problems.iter().any(|problem| problem.contains(&request));
            ensure!(is_asked, Stuck, "{name} is down, and the servers report {problems:?}");
            self.bed.api(0, ACCOUNT, &request, "");
            ensure!(self.bed.accepts_within(&target, RECOVERY_TIME), Stuck, "{name} is down after a rescue");
        }
        self.bed.run_for(5 * SECOND);
        Ok(())
    }

    fn audit(mut self) -> Checked {
        self.ledger.audit(&mut self.bed, &self.given_up)
    }
}
