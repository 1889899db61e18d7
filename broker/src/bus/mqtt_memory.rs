//! The memory that all MQTT connections hold outside their socket buffers: messages that wait for JetStream, and
//! deliveries that wait for their client or for SUBACK. Its limits follow from `max_pending_total`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::transport::chunks::ChunkPool;

/// The total of a server.
#[derive(Debug)]
pub struct Memory {
    used: AtomicUsize,
    outbound: Arc<ChunkPool>,
}

impl Memory {
    /// An empty total, whose limits follow the budget of `outbound`.
    pub fn new(outbound: &Arc<ChunkPool>) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), outbound: Arc::clone(outbound) })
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
            self.memory.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    /// Whether a connection that holds any memory should take no more.
    pub fn is_scarce(&self) -> bool {
        self.memory.used.load(Relaxed) > self.memory.outbound.budget() / 4
    }

    /// Whether a connection with a backlog must drop new deliveries, which JetStream redelivers.
    pub fn is_exhausted(&self) -> bool {
        self.memory.used.load(Relaxed) > self.memory.outbound.budget() / 2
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
        let memory = Memory::new(&Arc::new(ChunkPool::new(400)));
        let (first, second) = (memory.share(), memory.share());
        first.set(100);
        assert!(!second.is_scarce());
        second.set(101);
        assert!(first.is_exhausted());
        second.set(1);
        assert!(first.is_scarce() && !first.is_exhausted());
        drop(first);
        assert_eq!(memory.used.load(Relaxed), 1);
    }
}
