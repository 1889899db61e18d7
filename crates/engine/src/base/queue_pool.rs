//! The byte limit that the client lanes of all shards share.
//!
//! A lane may use what the others leave, and always an equal part. It reports its size in coarse steps, so that small
//! messages write to no shared memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const STEP_BYTES: usize = 64 << 10;

pub(crate) struct QueuePool {
    bytes_max: usize,
    equal_part: usize,
    bytes: AtomicUsize,
}

impl QueuePool {
    pub(crate) fn new(bytes_max: usize, lanes: usize) -> Self {
        Self { bytes_max, equal_part: bytes_max / lanes, bytes: AtomicUsize::new(0) }
    }
}

/// One lane's part of the pool.
pub(crate) struct PoolShare {
    pool: Arc<QueuePool>,
    reported: AtomicUsize,
}

impl PoolShare {
    pub(crate) fn new(pool: &Arc<QueuePool>) -> Self {
        Self { pool: Arc::clone(pool), reported: AtomicUsize::new(0) }
    }

    /// Records the lane's size. The caller holds the lane's lock.
    #[inline]
    pub(crate) fn report(&self, bytes: usize) {
        let (old, new) = (self.reported.load(Relaxed), bytes - bytes % STEP_BYTES);
        if new != old {
            self.reported.store(new, Relaxed);
            self.pool.bytes.fetch_add(new.wrapping_sub(old), Relaxed);
        }
    }

    /// The lane's limit, if all limits were divided by `divisor`.
    #[inline]
    pub(crate) fn limit(&self, divisor: usize) -> usize {
        let others = self.pool.bytes.load(Relaxed).saturating_sub(self.reported.load(Relaxed));
        (self.pool.bytes_max / divisor).saturating_sub(others).max(self.pool.equal_part / divisor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_lane_gets_what_the_others_leave_and_at_least_an_equal_part() {
        let pool = Arc::new(QueuePool::new(64 * MIB, 16));
        let (own, other) = (PoolShare::new(&pool), PoolShare::new(&pool));
        own.report(10 * MIB);
        let limits = [0, 8, 63, 0].map(|size| {
            other.report(size * MIB);
            [own.limit(1) / MIB, own.limit(4) / MIB]
        });
        assert_eq!(limits, [[64, 16], [56, 8], [4, 1], [64, 16]]);
    }
}
