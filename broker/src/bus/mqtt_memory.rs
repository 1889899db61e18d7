//! The memory that all MQTT connections hold outside their socket buffers: messages that wait for JetStream, and
//! deliveries that wait for their client or for SUBACK. Its limits follow from `max_pending_total`.

use std::sync::Arc;

use budget::{Counter, Permit};

use crate::transport::chunks::ChunkPool;

/// The total of one account, within that of the server.
#[derive(Debug)]
pub struct Memory {
    counters: [Counter; 2],
    outbound: Arc<ChunkPool>,
}

impl Memory {
    /// An empty total, whose limits follow the budget of `outbound`.
    pub fn new(server: &Counter, outbound: &Arc<ChunkPool>) -> Self {
        Self { counters: [server.clone(), Counter::default()], outbound: Arc::clone(outbound) }
    }

    /// An empty share.
    pub fn share(&self) -> Share {
        Share { permit: Permit::new(self.counters.each_ref(), 0), outbound: Arc::clone(&self.outbound) }
    }
}

/// A part of the total. Dropping it returns its bytes.
#[derive(Debug)]
pub struct Share {
    permit: Permit,
    outbound: Arc<ChunkPool>,
}

impl Share {
    /// The size.
    pub fn get(&self) -> usize {
        self.permit.get() as usize
    }

    /// Changes the size.
    pub fn set(&self, bytes: usize) {
        self.permit.set(bytes as u64);
    }

    /// Whether the server uses more than this many quarters of the budget. Modest accounts go on up to three.
    fn exceeds(&self, quarters: u64) -> bool {
        let (limit, [used, held]) = (self.outbound.budget() as u64, self.permit.totals());
        used > limit / 4 * if budget::reserve(limit, held) == 0 { 3 } else { quarters }
    }

    /// Whether a connection that holds any memory should take no more.
    pub fn is_scarce(&self) -> bool {
        self.exceeds(1)
    }

    /// Whether a connection with a backlog must drop new deliveries, which JetStream redelivers.
    pub fn is_exhausted(&self) -> bool {
        self.exceeds(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_return_their_bytes() {
        let memory = Memory::new(&Counter::default(), &Arc::new(ChunkPool::new(400)));
        let (first, second) = (memory.share(), memory.share());
        first.set(100);
        assert!(!second.is_scarce());
        second.set(101);
        assert!(first.is_exhausted());
        second.set(1);
        assert!(first.is_scarce() && !first.is_exhausted());
        drop(first);
        assert_eq!(second.permit.totals(), [1, 1]);
    }

    #[test]
    fn the_backlog_of_one_account_does_not_limit_a_modest_one() {
        let (server, outbound) = (Counter::default(), Arc::new(ChunkPool::new(640)));
        let [large, modest] = [(); 2].map(|()| Memory::new(&server, &outbound).share());
        for (sizes, is_limited) in [([470, 10], false), ([400, 11], true), ([471, 10], true)] {
            large.set(sizes[0]);
            modest.set(sizes[1]);
            assert_eq!(
                [large.is_exhausted(), modest.is_scarce(), modest.is_exhausted()],
                [true, is_limited, is_limited]
            );
        }
    }
}
