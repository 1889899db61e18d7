//! Faults that destroy no synced data, in any number and combination, and administrative changes.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use store::disk::fault::{EIO, ENOSPC, Effect, Operation, Rule as DiskFault};

use super::state::Run;
use crate::cluster::{BucketConditions, Conditions, Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::rule::{Checked, violation};
use crate::time::{MILLISECOND, SECOND};

impl Run {
    pub(super) fn inject_fault(&mut self) -> Checked {
        let index = self.random.index(self.size());
        let choice = self.random.below(if self.size() == 1 { 12 } else { 24 });
        let what = match choice {
            _ if self.restore_points.is_some() && self.random.one_in(4) => self.change_bucket_conditions(),
            _ if self.random.one_in(6) => self.limit_a_resource(index),
            0..=5 => self.stop_server(index),
            6 | 7 => self.break_disk(index),
            8 => self.pause(index),
            9 => {
                let step = self.random.choose([50, -50, 1500, -1500, 20_000, -20_000]) * MILLISECOND as i64;
                self.cluster.world.lock().step_clock(index, step);
                "clock steps"
            }
            10 | 11 => self.change_conditions(),
            12 if self.random.one_in(2) => self.block_shards(index),
            12 => self.pause(index),
            13 | 14 if !self.clients.sites.is_empty() => {
                let link = self.random.choose([Outage::Silent, Outage::Closed]);
                self.cut_site(index, link)
            }
            13..=16 => self.partition(index),
            17..=19 => {
                self.cluster.world.lock().repair_links();
                "network repairs"
            }
            _ => self.reconfigure(index),
        };
        self.note(what, index);
        if self.random.one_in(3) { self.start_all() } else { Ok(()) }
    }

    /// Asks some servers to move a replica to another shard, often enough to meet every other event.
    pub(super) fn move_between_shards(&mut self) {
        let Some(random) = &mut self.shard_moves else { return };
        for engine in self.cluster.servers.iter().filter_map(|server| server.engine()) {
            let Some(account) = engine.directory().account(ACCOUNT).filter(|_| random.one_in(4)) else {
                continue;
            };
            if let Some(stream) = random.pick(account.sorted()) {
                engine.move_to_shard(&stream, random.index(engine.config().shards));
            }
            *self.counts.entry("moves between shards").or_default() +=
                engine.counters().shard_moves.swap(0, Relaxed);
        }
    }

    fn stop_server(&mut self, index: usize) -> &'static str {
        let server = &mut self.cluster.servers[index];
        match self.random.below(9) {
            0 | 1 => {
                self.cluster.world.lock().linger(index, self.random.below(3) * SECOND);
                server.cut_power();
                if self.random.one_in(3) {
                    server.disk.crash_at(1 + self.random.below(40));
                }
                "power losses"
            }
            2..=4 => {
                server.disk.crash_at(1 + self.random.below(25));
                "power losses during a write"
            }
            5 => {
                self.cluster.servers.iter_mut().for_each(|server| server.cut_power());
                "power losses on all servers"
            }
            6 => {
                server.kill();
                "kills"
            }
            _ => {
                server.process.iter_mut().for_each(|process| process.shut_down());
                "shutdowns"
            }
        }
    }

    fn pause(&mut self, index: usize) -> &'static str {
        let until = self.cluster.clock().now + self.random.below(4 * SECOND);
        self.cluster.servers[index].process.iter_mut().for_each(|process| process.paused_until = until);
        "pauses"
    }

    fn block_shards(&mut self, index: usize) -> &'static str {
        let until = self.cluster.clock().now + self.random.below(6 * SECOND);
        self.cluster.servers[index]
            .process
            .iter_mut()
            .for_each(|process| process.shards_blocked_until = until);
        "blocked shards"
    }

    fn break_disk(&mut self, index: usize) -> &'static str {
        use Operation::{Create, Remove, Rename, Sync, SyncDirectory, Write};
        let operation = self.random.choose([Write, Write, Sync, Sync, Create, Rename, Remove, SyncDirectory]);
        // With `sync_interval`, a failed sync may lose acknowledged messages.
        let is_unsafe = operation == Sync && self.syncs_lazily && self.size() == 1;
        let server = &mut self.cluster.servers[index];
        server.has_disk_errors = true;
        if is_unsafe || self.random.one_in(4) {
            server.disk.set_capacity(Some(server.disk.used() + self.random.below(20_000)));
            return "full disks";
        }
        let is_partial = operation == Write && self.random.one_in(3);
        let effect =
            if is_partial { Effect::Partial } else { Effect::Fail(self.random.choose([EIO, EIO, ENOSPC])) };
        let fault = DiskFault::new(operation, effect)
            .at(self.random.choose(["", "/log/", "/streams/"]))
            .after(self.random.below(12));
        tracing::info!("{fault:?}");
        server.disk.inject(if self.random.one_in(2) { fault.once() } else { fault });
        "disk errors"
    }

    pub(super) fn change_conditions(&mut self) -> &'static str {
        let random = &mut self.random;
        self.cluster.world.lock().conditions = Conditions {
            network_delay: random.choose([1, 1, 5, 40]) * MILLISECOND,
            wal_delay: random.choose([1, 5, 20, 150]) * MILLISECOND,
            job_delay: random.choose([2, 50, 800]) * MILLISECOND,
            thread_delay: random.choose([1, 1, 10, 100]) * MILLISECOND / 10,
            loss: random.choose([0, 0, 1, 10]),
            reordering: random.choose([0, 2, 20]),
        };
        "changes of delay and loss"
    }

    /// Separates one or two servers from some or all of the others.
    fn partition(&mut self, index: usize) -> &'static str {
        let side = [index, if self.size() > 3 { self.random.index(self.size()) } else { index }];
        let (outbound, inbound) =
            self.random.choose([(true, true), (true, true), (true, false), (false, true)]);
        let link = if outbound && inbound {
            self.random.choose([Outage::Silent, Outage::Closed])
        } else {
            Outage::Silent
        };
        let spared = self.random.index(2 * self.size());
        let mut world = self.cluster.world.lock();
        for other in (0..self.size()).filter(|other| !side.contains(other) && *other != spared) {
            for own in side {
                if outbound {
                    world.break_link(own, other, link);
                }
                if inbound {
                    world.break_link(other, own, link);
                }
            }
        }
        if outbound && inbound { "partitions" } else { "one-way partitions" }
    }

    /// Separates a server's cluster from the other clusters.
    pub(super) fn cut_site(&mut self, index: usize, link: Outage) -> &'static str {
        let mut world = self.cluster.world.lock();
        let (inside, outside): (Vec<_>, Vec<_>) =
            (0..self.size()).partition(|server| world.site(*server) == world.site(index));
        for (own, other) in inside.iter().flat_map(|own| outside.iter().map(move |other| (*own, *other))) {
            world.break_link(own, other, link);
            world.break_link(other, own, link);
        }
        "cut clusters"
    }

    fn reconfigure(&mut self, index: usize) -> &'static str {
        let Some(stream) = self.clients.some_stream().filter(|_| !self.random.one_in(6)) else {
            let preferred = json!({"placement": {"preferred": server_name(index)}}).to_string();
            let body = if self.clients.sites.is_empty() { "" } else { &preferred };
            self.clients.administer(SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", body);
            return "stepdowns";
        };
        let name = server_name(index);
        match self.random.below(8) {
            0 | 1 => {
                self.clients.administer(ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{stream}"), "");
                return "stepdowns";
            }
            2 => self.clients.administer(
                ACCOUNT,
                &format!("STREAM.PEER.EVACUATE.{stream}"),
                json!({"peer": name}),
            ),
            3 => self.clients.administer(
                SYSTEM_ACCOUNT,
                &format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.{stream}"),
                json!({"server": name}),
            ),
            4 => {
                self.evacuated.insert(index);
                self.clients.administer(SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": name}))
            }
            _ => {
                self.clients.update_stream(&stream);
                return "scale requests";
            }
        };
        "move requests"
    }

    /// Starts the stopped servers, and sometimes restarts one whose disk has failed.
    pub(super) fn start_all(&mut self) -> Checked {
        for index in 0..self.size() {
            if self.cluster.servers[index].has_disk_errors && self.random.one_in(8) {
                self.cluster.servers[index].kill();
            }
            self.start(index)?;
        }
        Ok(())
    }

    pub(super) fn start(&mut self, index: usize) -> Checked {
        while self.cluster.servers[index].process.is_none() {
            self.note("starts", index);
            self.round.restarted.insert(index);
            self.last_excused = self.clients.last_operation;
            let server = &mut self.cluster.servers[index];
            match server.start() {
                Err(_) if server.has_disk_errors => server.kill(),
                result => {
                    result.map_err(|error| violation!(UncausedDamage, "n{index} does not start: {error}"))?
                }
            }
        }
        Ok(())
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) -> Checked {
        tracing::info!("at {} us: the faults end", self.cluster.clock().now / 1000);
        let mut world = self.cluster.world.lock();
        world.repair_links();
        world.conditions = Conditions::CALM;
        drop(world);
        self.set_bucket_conditions(BucketConditions::CALM);
        self.lift_resource_limits();
        for server in &mut self.cluster.servers {
            // This postpones a planned power loss beyond the run.
            server.disk.crash_at(u64::from(u32::MAX));
            server
                .process
                .iter_mut()
                .for_each(|process| (process.paused_until, process.shards_blocked_until) = (0, 0));
            if server.has_disk_errors {
                server.kill();
            }
        }
        self.start_all()
    }
}
