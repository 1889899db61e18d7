//! Faults that destroy no synced data, in any number and combination, and administrative changes.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use store::disk::fault::{EIO, ENOSPC, Effect, Operation, Rule as DiskFault};

use super::setting::Setting;
use super::state::Run;
use crate::cluster::{BucketConditions, Conditions, Outage, server_name};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::rule::{Checked, violation};
use crate::time::{MILLISECOND, SECOND};

impl Run {
    /// Asks some servers to move a replica to another shard, often enough to meet every other event.
    pub(super) fn move_between_shards(&mut self) {
        if !self.has(Setting::ShardMoves) {
            return;
        }
        let random = &mut self.timing;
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

    pub(super) fn kill(&mut self, index: usize) -> &'static str {
        self.cluster.servers[index].kill();
        "kills"
    }

    pub(super) fn shut_down(&mut self, index: usize) -> &'static str {
        self.cluster.servers[index].process.iter_mut().for_each(|process| process.shut_down());
        "shutdowns"
    }

    pub(super) fn cut_power(&mut self, index: usize) -> &'static str {
        self.cluster.world.lock().linger(index, self.random.below(3) * SECOND);
        let server = &mut self.cluster.servers[index];
        server.cut_power();
        if self.random.one_in(3) {
            server.disk.crash_at(1 + self.random.below(40));
        }
        "power losses"
    }

    pub(super) fn cut_power_in_write(&mut self, index: usize) -> &'static str {
        self.cluster.servers[index].disk.crash_at(1 + self.random.below(25));
        "power losses during a write"
    }

    /// Each server loses power soon after its next rare branch, which another fault causes.
    pub(super) fn cut_power_at_mark(&mut self, _: usize) -> &'static str {
        for server in &mut self.cluster.servers {
            server.writes_after_mark = Some(self.random.below(12));
        }
        "power losses at a mark"
    }

    pub(super) fn cut_all_power(&mut self, _: usize) -> &'static str {
        self.cluster.servers.iter_mut().for_each(|server| server.cut_power());
        "power losses on all servers"
    }

    pub(super) fn step_clock(&mut self, index: usize) -> &'static str {
        let step = self.random.choose([50, -50, 1500, -1500, 20_000, -20_000]) * MILLISECOND as i64;
        self.cluster.world.lock().step_clock(index, step);
        "clock steps"
    }

    pub(super) fn pause(&mut self, index: usize) -> &'static str {
        let until = self.cluster.clock().now + self.random.below(4 * SECOND);
        self.cluster.servers[index].process.iter_mut().for_each(|process| process.paused_until = until);
        "pauses"
    }

    pub(super) fn block_shards(&mut self, index: usize) -> &'static str {
        let until = self.cluster.clock().now + self.random.below(6 * SECOND);
        self.cluster.servers[index]
            .process
            .iter_mut()
            .for_each(|process| process.shards_blocked_until = until);
        "blocked shards"
    }

    pub(super) fn break_disk(&mut self, index: usize) -> &'static str {
        use Operation::{Create, Remove, Rename, Sync, SyncDirectory, Write};
        let operation = self.random.choose([Write, Write, Sync, Sync, Create, Rename, Remove, SyncDirectory]);
        // With `sync_interval`, a failed sync may lose acknowledged messages.
        let is_unsafe = operation == Sync && self.has(Setting::LazySyncs) && self.size() == 1;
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
    pub(super) fn partition(&mut self, index: usize) -> &'static str {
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

    pub(super) fn repair_links(&mut self, _: usize) -> &'static str {
        self.cluster.world.lock().repair_links();
        "network repairs"
    }

    pub(super) fn cut_some_site(&mut self, index: usize) -> &'static str {
        let link = self.random.choose([Outage::Silent, Outage::Closed]);
        self.cut_site(index, link)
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

    pub(super) fn step_down_meta_leader(&mut self, successor: usize) -> &'static str {
        let preferred = json!({"placement": {"preferred": server_name(successor)}}).to_string();
        let body = if self.clients.sites.is_empty() { "" } else { &preferred };
        self.clients.administer(SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", body);
        "stepdowns"
    }

    pub(super) fn step_down(&mut self, _: usize) -> &'static str {
        if let Some(stream) = self.clients.some_stream() {
            self.clients.administer(ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{stream}"), "");
        }
        "stepdowns"
    }

    pub(super) fn move_replica(&mut self, from: usize) -> &'static str {
        let name = server_name(from);
        if let Some(stream) = self.clients.some_stream() {
            let (account, path, body) = if self.random.one_in(2) {
                (ACCOUNT, format!("STREAM.PEER.EVACUATE.{stream}"), json!({"peer": name}))
            } else {
                (SYSTEM_ACCOUNT, format!("ACCOUNT.STREAM.MOVE.{ACCOUNT}.{stream}"), json!({"server": name}))
            };
            self.clients.administer(account, &path, body);
        }
        "move requests"
    }

    pub(super) fn evacuate(&mut self, index: usize) -> &'static str {
        self.evacuated.insert(index);
        self.clients.administer(SYSTEM_ACCOUNT, "SERVER.EVACUATE", json!({"peer": server_name(index)}));
        "move requests"
    }

    pub(super) fn scale(&mut self, _: usize) -> &'static str {
        if let Some(stream) = self.clients.some_stream() {
            self.clients.update_stream(&stream);
        }
        "scale requests"
    }

    /// Starts the stopped servers, and sometimes restarts one whose disk has failed.
    pub(super) fn start_all(&mut self) -> Checked {
        for index in 0..self.size() {
            if self.cluster.servers[index].has_disk_errors && self.timing.one_in(8) {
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
        self.attach_volumes()?;
        for server in &mut self.cluster.servers {
            server.writes_after_mark = None;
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
