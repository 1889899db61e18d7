//! Moves of replicas, starts of servers, and the end of all faults.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use super::setting::Setting;
use super::state::Run;
use crate::cluster::{BucketConditions, Conditions, server_name};
use crate::message::{ACCOUNT, NEIGHBOUR, SYSTEM_ACCOUNT};
use crate::rule::{Checked, violation};

impl Run {
    /// Asks some servers to move a replica to another shard, often enough to meet every other event.
    pub(super) fn move_between_shards(&mut self) {
        if !self.has(Setting::ShardMoves) {
            return;
        }
        let random = &mut self.timing;
        for engine in self.cluster.servers.iter().filter_map(|server| server.engine()) {
            let name = if self.clients.tenants.is_some() && random.one_in(2) { NEIGHBOUR } else { ACCOUNT };
            let Some(account) = engine.directory().account(name).filter(|_| random.one_in(4)) else {
                continue;
            };
            if let Some(stream) = random.pick(account.sorted()) {
                engine.move_to_shard(&stream, random.index(engine.config().shards));
            }
            *self.counts.entry("moves between shards").or_default() +=
                engine.counters().shard_moves.swap(0, Relaxed);
        }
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
        self.cluster.set_bucket_conditions(BucketConditions::CALM);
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
