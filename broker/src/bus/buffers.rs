//! The limits of the clients' buffers, which shrink as the rest of the server fills the memory.
//!
//! `max_pending_total` does not count read buffers, routes, the first 16 KiB of a batch, or idle pooled
//! chunks, which are freed within 20 seconds.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use budget::{Counter, Semaphore};
use config::options::Options;

use crate::base::memory_limit;
use crate::transport::chunks::ChunkPool;

/// The default `max_pending_total` is one part in this many of the memory limit.
pub const OUTBOUND_PART: u64 = 4;
/// Incoming large messages may take one part in this many.
const INBOUND_PART: u64 = 8;
/// A limit never shrinks below its full size divided by this.
const SMALLEST_PART: u64 = 8;
/// The subscriptions that a client may have when the last eighth of the memory begins, and once half of that is used.
const SUBSCRIPTIONS_SCARCE: [u64; 2] = [1000, 8];

/// The memory of all clients' buffers.
#[derive(Debug)]
pub struct Buffers {
    /// Outbound buffers.
    pub outbound: Arc<ChunkPool>,
    /// Read buffers that hold a large message. `None` without a memory limit.
    pub inbound: Option<Arc<Semaphore>>,
    /// The total of [`super::mqtt_memory`].
    pub mqtt: Counter,
    /// The message bytes that may be in transit to this server on one route connection. JetStream sets it.
    pub route_window: OnceLock<usize>,
    /// The subscriptions that the memory allows each client, or zero for no limit.
    subscriptions_max: AtomicU32,
}

impl Buffers {
    pub(super) fn new(options: &Options) -> Self {
        let buffers = Self {
            outbound: Arc::new(ChunkPool::new(0)),
            inbound: memory_limit::detect().map(|_| Semaphore::new(0)),
            mqtt: Counter::default(),
            route_window: OnceLock::new(),
            subscriptions_max: 0.into(),
        };
        buffers.resize(options, 0);
        buffers
    }

    /// The bytes of read buffers that hold a large message.
    pub fn inbound_bytes(&self) -> usize {
        self.inbound.as_ref().map_or(0, |inbound| inbound.used())
    }

    /// The subscriptions that a client may have, if the memory limits them now.
    pub fn subscriptions_max(&self) -> Option<u32> {
        Some(self.subscriptions_max.load(Relaxed)).filter(|max| *max > 0)
    }

    /// Sets the limits for a process of this size.
    pub fn resize(&self, options: &Options, process_bytes: u64) {
        let rest = process_bytes.saturating_sub((self.outbound.used() + self.inbound_bytes()) as u64);
        let memory = memory_limit::detect();
        self.subscriptions_max.store(memory.map_or(0, |memory| subscriptions_max(memory, rest)), Relaxed);
        let fit = |limit: u64| {
            let floor = limit.min(4 * u64::from(options.limits.max_payload));
            let bytes = memory.map_or(limit, |memory| shrink(limit, memory, rest).max(floor));
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        let outbound =
            options.limits.max_pending_total.or_else(|| memory.map(|memory| memory / OUTBOUND_PART));
        self.outbound.set_budget(outbound.map_or(usize::MAX, fit));
        if let (Some(inbound), Some(memory)) = (&self.inbound, memory) {
            inbound.resize(fit(memory / INBOUND_PART));
        }
    }
}

/// The default limits add up to three eighths of the memory. They shrink so that the buffers and the `rest` of the
/// process leave a quarter free.
fn shrink(limit: u64, memory: u64, rest: u64) -> u64 {
    let (room, full_room) = ((memory / 4 * 3).saturating_sub(rest), (memory / 8 * 3).max(1));
    let shrunk = u128::from(limit) * u128::from(room.min(full_room)) / u128::from(full_room);
    (shrunk as u64).max(limit / SMALLEST_PART)
}

/// The subscriptions that a client may have if `used` bytes of the memory are taken, or zero for no limit.
fn subscriptions_max(memory: u64, used: u64) -> u32 {
    let ([most, least], part) = (SUBSCRIPTIONS_SCARCE, (memory / 16).max(1));
    let left = (memory - part).saturating_sub(used);
    if left >= part { 0 } else { (most * left / part).max(least) as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_shrink_as_the_process_grows() {
        let limits = [0, 96, 144, 180, 256, 999].map(|rest| shrink(64, 256, rest));
        assert_eq!(limits, [64, 64, 32, 8, 8, 8]);
        let subscriptions = [0, 224, 225, 232, 240, 999].map(|used| subscriptions_max(256, used));
        assert_eq!(subscriptions, [0, 0, 937, 500, 8, 8]);
    }
}
