//! Faults between healthy and dead: slow links, disks and processors, an exhausted account, and a wrong clock.

use jetstream::limits::TierLimits;

use super::state::Run;
use crate::cluster::{CpuCost, DiskSpeed, LinkSpeed};
use crate::rule::Checked;
use crate::time::{DAY, MICROSECOND, MILLISECOND};

impl Run {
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

    pub(super) fn limit_account(&mut self, _: usize) -> &'static str {
        let bytes = self.random.below(30_000).cast_signed();
        self.set_limits(&TierLimits {
            memory_bytes_max: bytes,
            storage_bytes_max: bytes,
            ..self.limits.clone()
        });
        "account limits"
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
            (0..self.size()).for_each(|other| world.set_link(index, other, speed));
        }
        "slow links"
    }

    pub(super) fn lift_resource_limits(&mut self) {
        self.set_limits(&self.limits.clone());
        let mut world = self.cluster.world.lock();
        world.set_links(LinkSpeed::UNLIMITED);
        for hardware in &mut world.hardware {
            (hardware.disk, hardware.cpu) = (DiskSpeed::UNLIMITED, CpuCost::FREE);
        }
    }

    fn set_limits(&mut self, limits: &TierLimits) {
        self.cluster.servers.iter_mut().for_each(|server| server.set_account_limits(limits));
    }

    /// One clock is wrong by days, which excuses nothing. A server can only tell that from its peers, so no other fault
    /// happens meanwhile.
    pub(super) fn work_with_a_wrong_clock(&mut self, index: usize) -> Checked {
        self.heal()?;
        self.await_convergence()?;
        self.note("wrong clocks", index);
        let step = self.random.choose([2, 2, -2]) * DAY.cast_signed();
        self.cluster.world.lock().hardware[index].clock_offset += step;
        self.work(15)?;
        self.cluster.world.lock().hardware[index].clock_offset -= step;
        self.work(5)
    }
}
