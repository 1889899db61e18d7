//! Faults of machines and links. They destroy no synced data, so the clients' history need not know of them.

use store::disk::fault::{EIO, ENOSPC, Effect, Operation, Rule as DiskFault};

use crate::cluster::{BucketConditions, Cluster, Conditions, CpuCost, DiskSpeed, LinkSpeed, Outage};
use crate::random::Random;
use crate::time::{MICROSECOND, MILLISECOND, SECOND};

/// Each method takes a server's index, and returns the name to count its fault under.
pub(super) struct Injector<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) random: &'a mut Random,
    pub(super) has_lazy_syncs: bool,
}

impl Injector<'_> {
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
        let is_unsafe = operation == Sync && self.has_lazy_syncs && self.cluster.servers.len() == 1;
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

    pub(super) fn change_conditions(&mut self, _: usize) -> &'static str {
        let random = &mut *self.random;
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
        let side = [
            index,
            if self.cluster.servers.len() > 3 {
                self.random.index(self.cluster.servers.len())
            } else {
                index
            },
        ];
        let (outbound, inbound) =
            self.random.choose([(true, true), (true, true), (true, false), (false, true)]);
        let link = if outbound && inbound {
            self.random.choose([Outage::Silent, Outage::Closed])
        } else {
            Outage::Silent
        };
        let spared = self.random.index(2 * self.cluster.servers.len());
        let mut world = self.cluster.world.lock();
        for other in (0..self.cluster.servers.len()).filter(|other| !side.contains(other) && *other != spared)
        {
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
            (0..self.cluster.servers.len()).partition(|server| world.site(*server) == world.site(index));
        for (own, other) in inside.iter().flat_map(|own| outside.iter().map(move |other| (*own, *other))) {
            world.break_link(own, other, link);
            world.break_link(other, own, link);
        }
        "cut clusters"
    }

    pub(super) fn slow_disk(&mut self, index: usize) -> &'static str {
        self.cluster.world.lock().hardware[index].disk = DiskSpeed {
            sync_latency: self.random.choose([2, 30, 200, 900]) * MILLISECOND,
            bytes_per_second: self.random.choose([200_000, 10_000_000]),
        };
        "slow disks"
    }

    pub(super) fn slow_processor(&mut self, index: usize) -> &'static str {
        let operation = self.random.choose([10, 300]) * MICROSECOND;
        let cpu = CpuCost { turn: 5 * operation, operation, kibibyte: operation };
        self.cluster.world.lock().hardware[index].cpu = cpu;
        "slow processors"
    }

    /// Slows the links of one server, or all links. Heartbeats take a few KB a second.
    pub(super) fn slow_links(&mut self, index: usize) -> &'static str {
        let speed = LinkSpeed {
            bytes_per_second: self.random.choose([5_000, 20_000, 200_000]),
            latency: self.random.choose([0, 20, 300]) * MILLISECOND,
        };
        let mut world = self.cluster.world.lock();
        if self.random.one_in(2) {
            world.set_links(speed);
        } else {
            (0..self.cluster.servers.len()).for_each(|other| world.set_link(index, other, speed));
        }
        "slow links"
    }

    pub(super) fn change_bucket_conditions(&mut self, _: usize) -> &'static str {
        let random = &mut *self.random;
        let conditions = BucketConditions {
            delay: random.choose([2, 20, 100, 500]) * MILLISECOND,
            failures: random.choose([0, 5, 30, 100]),
            repetitions: random.choose([0, 30]),
        };
        self.cluster.set_bucket_conditions(conditions);
        "bucket faults"
    }
}
