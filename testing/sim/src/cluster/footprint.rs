//! Compares the memory of a process with what the engine has charged for it.
//!
//! All servers share one heap with the simulator. So a process is measured when it ends: the allocator counts the bytes
//! that dropping it frees, while its disk and the messages on the network stay.

use std::fmt;
use std::sync::Arc;

use engine::Engine;

/// Streams and consumers are not charged. The server refuses more of them when its measured memory is short.
const STREAM_BYTES: u64 = 16 << 10;
const CONSUMER_BYTES: u64 = 8 << 10;
/// Charges leave out the unused capacity of containers, so they may be too low by one part in this many.
const ESTIMATE_PART: u64 = 8;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    allocated: u64,
    /// The permits of the memory budget.
    charged: u64,
    /// The contents of the cache, up to its limit.
    evictable: u64,
    /// The limit of the open blocks' buffers and indexes together. The engine does not report their size.
    open_max: u64,
    streams: u64,
    consumers: u64,
}

impl Footprint {
    /// Reads the charges. [`Self::release`] completes it.
    pub(super) fn of(engine: &Engine) -> Self {
        let (cache, charged) = (engine.cache(), &engine.usage().memory.charged);
        // The weight of an open file stands for its descriptor.
        let contents = cache.bytes_by_part().into_iter().filter(|(part, _)| *part != "files");
        let streams =
            Vec::from_iter(engine.directory().entries().iter().flat_map(|account| account.sorted()));
        Self {
            allocated: 0,
            charged: budget::Purpose::ALL.iter().map(|(purpose, _)| charged.get(*purpose)).sum(),
            evictable: contents.map(|(_, bytes)| bytes).sum::<usize>().min(cache.bytes_max()) as u64,
            open_max: engine.config().open_bytes_max.saturating_mul(2),
            streams: streams.len() as u64,
            consumers: streams.iter().map(|stream| stream.consumers.read().len() as u64).sum(),
        }
    }

    /// Drops the parts of a process, which all share `disk`. `None` if something else keeps one of them alive.
    pub(super) fn release<T: ?Sized>(self, parts: impl Sized, disk: &Arc<T>) -> Option<Self> {
        let freed = -allocation_counter::measure(|| drop(parts)).bytes_current;
        (Arc::strong_count(disk) == 1 && freed > 0).then_some(Self { allocated: freed as u64, ..self })
    }

    /// The same process when it had allocated the most. The budget reserves half of the charges again for such moments.
    pub(crate) fn at_peak(self, bytes: u64) -> Self {
        Self { allocated: bytes.max(self.allocated), charged: self.charged + self.charged / 2, ..self }
    }

    /// The bytes that are neither charged nor evictable.
    pub(crate) fn uncharged(&self) -> u64 {
        let configured = self.streams * STREAM_BYTES + self.consumers * CONSUMER_BYTES;
        self.allocated
            .saturating_sub(self.charged + self.charged / ESTIMATE_PART + self.evictable + configured)
    }

    /// The allocated bytes without the cache, and the charged ones.
    #[cfg(test)]
    pub(crate) fn allocated_and_charged(&self) -> [u64; 2] {
        [self.allocated - self.evictable, self.charged]
    }

    /// How much more is uncharged than in a smaller process. Further streams may fill the limit of the open blocks.
    pub(crate) fn growth_from(&self, smaller: &Self) -> u64 {
        let open = if self.streams > smaller.streams { self.open_max } else { 0 };
        self.uncharged().saturating_sub(smaller.uncharged()).saturating_sub(open)
    }
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { allocated, charged, evictable, streams, consumers, .. } = self;
        write!(f, "{allocated} allocated, {charged} charged, {evictable} evictable, ")?;
        write!(f, "{streams} streams, {consumers} consumers")
    }
}
