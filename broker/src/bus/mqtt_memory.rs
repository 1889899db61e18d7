//! The memory that all MQTT connections hold outside their socket buffers: messages that wait for JetStream, and
//! deliveries that wait for their client or for SUBACK. Its limits follow from `max_pending_total`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::transport::chunks::ChunkPool;

/// The total of one account, within that of the server.
#[derive(Debug)]
pub struct Memory {
    held: AtomicUsize,
    server: Arc<AtomicUsize>,
    outbound: Arc<ChunkPool>,
}

impl Memory {
    /// An empty total, whose limits follow the budget of `outbound`.
    pub fn new(server: &Arc<AtomicUsize>, outbound: &Arc<ChunkPool>) -> Arc<Self> {
        Arc::new(Self {
            held: AtomicUsize::new(0),
            server: Arc::clone(server),
            outbound: Arc::clone(outbound),
        })
    }

    /// Whether the server uses more than this many quarters of the budget. Modest accounts go on up to three.
    fn exceeds(&self, quarters: usize) -> bool {
        let limit = self.outbound.budget();
        let is_modest = budget::reserve(limit as u64, self.held.load(Relaxed) as u64) == 0;
        self.server.load(Relaxed) > limit / 4 * if is_modest { 3 } else { quarters }
    }

    /// An empty share.
    pub fn share(self: &Arc<Self>) -> Share {
        Share { memory: Arc::clone(self), bytes: AtomicUsize::new(0) }
    }
}

/// A part of the total. Dropping it returns its bytes.
#[derive(Debug)]
pub struct Share {
    memory: Arc<Memory>,
    bytes: AtomicUsize,
}

impl Share {
    /// The size.
    pub fn get(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Changes the size. Calls on one share must not overlap.
    pub fn set(&self, bytes: usize) {
        let before = self.get();
        if bytes != before {
            self.bytes.store(bytes, Relaxed);
            for total in [&self.memory.held, &self.memory.server] {
                total.fetch_add(bytes.wrapping_sub(before), Relaxed);
            }
        }
    }

    /// Whether a connection that holds any memory should take no more.
    pub fn is_scarce(&self) -> bool {
        self.memory.exceeds(1)
    }

    /// Whether a connection with a backlog must drop new deliveries, which JetStream redelivers.
    pub fn is_exhausted(&self) -> bool {
        self.memory.exceeds(2)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_return_their_bytes() {
        let memory = Memory::new(&Arc::default(), &Arc::new(ChunkPool::new(400)));
        let (first, second) = (memory.share(), memory.share());
        first.set(100);
        assert!(!second.is_scarce());
        second.set(101);
        assert!(first.is_exhausted());
        second.set(1);
        assert!(first.is_scarce() && !first.is_exhausted());
        drop(first);
        assert_eq!([memory.held.load(Relaxed), memory.server.load(Relaxed)], [1, 1]);
    }

    #[test]
    fn the_backlog_of_one_account_does_not_limit_a_modest_one() {
        let (server, outbound) = (Arc::default(), Arc::new(ChunkPool::new(640)));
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
