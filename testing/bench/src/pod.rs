//! The resources of a server as the operator provides them: a memory limit, and a cloud volume of its own.

use anyhow::Result;

use crate::cgroup::Cgroup;
use crate::volume::{Backing, Order, Volume};

/// The operator's default.
pub(crate) const MEMORY_BYTES: u64 = 1 << 30;

/// A cgroup and a volume. Dropping it removes both, so its server must end first.
pub(crate) struct Pod {
    pub(crate) cgroup: Cgroup,
    /// Without one, the store is where those of other cases are.
    pub(crate) volume: Option<Volume>,
}

impl Pod {
    /// The limits of the volume's speed are lifted at first.
    pub(crate) fn create(volume_mebibytes: Option<u64>) -> Result<Self> {
        let cgroup = Cgroup::create(MEMORY_BYTES)?;
        let mut volume = volume_mebibytes.map(|size| Volume::create(size, Backing::File)).transpose()?;
        volume.iter_mut().try_for_each(|volume| volume.order(Order::Lift))?;
        Ok(Self { cgroup, volume })
    }
}
