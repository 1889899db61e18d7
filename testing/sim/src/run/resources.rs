//! An exhausted account, a wrong clock, and the end of all limits on resources.

use jetstream::limits::TierLimits;

use super::state::Run;
use crate::cluster::{CpuCost, DiskSpeed, LinkSpeed};
use crate::rule::Checked;
use crate::time::DAY;

impl Run {
    pub(super) fn limit_account(&mut self, _: usize) -> &'static str {
        let bytes = self.random.below(30_000).cast_signed();
        self.cluster.set_limits(&TierLimits {
            memory_bytes_max: bytes,
            storage_bytes_max: bytes,
            ..self.limits.clone()
        });
        "account limits"
    }

    pub(super) fn lift_resource_limits(&mut self) {
        self.cluster.set_limits(&self.limits.clone());
        let mut world = self.cluster.world.lock();
        world.set_links(LinkSpeed::UNLIMITED);
        for hardware in &mut world.hardware {
            (hardware.disk, hardware.cpu) = (DiskSpeed::UNLIMITED, CpuCost::FREE);
        }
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
