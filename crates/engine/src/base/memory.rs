//! `max_working_memory`: one budget for caches and for state held on behalf of clients.
//!
//! Client state takes memory from the caches, down to their minimum share. When it has used the rest,
//! consumers accept no more work. The caches and the open blocks also shrink when the server's memory budget is short.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use budget::Purpose;
use jetstream::limits::ServerUsage;
use store::Timestamp;
use store::stream::{Cache, OpenPart};

use super::settings::Settings;

/// The caches get at most one part in this many.
const CACHE_PART_MOST: u64 = 4;
/// The caches keep at least one part in this many.
const CACHE_PART_LEAST: u64 = 8;
/// Caches are resized in steps of one part in this many.
const STEP_PART: u64 = 64;
/// Besides that, the open blocks' buffers and indexes may take one part in this many, by [`OpenPart`].
const OPEN_PARTS: [u64; 2] = [4, 2];
/// They keep one part in this many of that when the server's memory is short.
const OPEN_SHORT_PART: u64 = 4;
/// A shortage ends when client state falls below this share of its limit.
const RELIEF_PERCENT: u64 = 90;

/// Length of a cache generation. Entries unused for five generations are dropped.
const AGE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct WorkingMemory {
    is_short: AtomicBool,
    /// When the next cache generation begins.
    age_at: AtomicI64,
}

/// The part of the working memory that client state may use.
pub fn waiting_max(bytes_max: u64) -> u64 {
    bytes_max - bytes_max / CACHE_PART_LEAST
}

/// The cache limit, given the size of the working memory and the bytes of client state.
pub(crate) fn cache_max(bytes_max: u64, waiting: u64) -> usize {
    let free =
        bytes_max.saturating_sub(waiting).clamp(bytes_max / CACHE_PART_LEAST, bytes_max / CACHE_PART_MOST);
    let step = (bytes_max / STEP_PART).max(1);
    usize::try_from(free / step * step).unwrap_or(usize::MAX)
}

/// The limit for one part of the open blocks of all streams.
pub(crate) fn open_blocks_max(settings: &Settings, usage: &ServerUsage, part: OpenPart) -> u64 {
    let bytes = settings.working_memory / OPEN_PARTS[part as usize];
    if usage.memory.is_short(settings.limits.memory_budget) { bytes / OPEN_SHORT_PART } else { bytes }
}

impl WorkingMemory {
    /// Returns true for exactly one caller per generation.
    fn begin_age(&self, now: Timestamp) -> bool {
        let at = self.age_at.load(Relaxed);
        let next = now.saturating_add(AGE).0;
        at <= now.0 && self.age_at.compare_exchange(at, next, Relaxed, Relaxed).is_ok()
    }

    /// Returns `Some` when a shortage begins or ends.
    fn note(&self, bytes_max: u64, waiting: u64) -> Option<bool> {
        let (max, was_short) = (waiting_max(bytes_max), self.is_short.load(Relaxed));
        let is_short = if was_short { waiting > max / 100 * RELIEF_PERCENT } else { waiting >= max };
        let changed = is_short != was_short && self.is_short.swap(is_short, Relaxed) == was_short;
        changed.then_some(is_short)
    }

    /// Ages and resizes the cache. Called in every turn of a shard.
    pub(crate) fn balance(&self, settings: &Settings, cache: &Cache, usage: &ServerUsage, now: Timestamp) {
        if self.begin_age(now) {
            cache.age();
        }
        let (bytes, waiting) = (usage.memory.charged.get(Purpose::Clients), &usage.waiting);
        let is_server_short = usage.memory.is_short(settings.limits.memory_budget);
        let cache_max = cache_max(settings.working_memory, if is_server_short { u64::MAX } else { bytes });
        if cache_max != cache.bytes_max() {
            cache.resize(cache_max);
        }
        match self.note(settings.working_memory, bytes) {
            None => {}
            Some(false) => tracing::info!("JetStream is below max_working_memory again"),
            Some(true) => tracing::warn!(
                "JetStream: {} pull requests, {} unacknowledged messages and open batches use {bytes} bytes \
                 of max_working_memory ({}); consumers now wait for acks, and new pull requests and large \
                 batches are refused",
                waiting.pulls(),
                waiting.acks(),
                settings.working_memory
            ),
        }
    }

    /// When `balance` has to run even if the shard is idle.
    pub(crate) fn deadline(&self, cache: &Cache) -> Option<Timestamp> {
        cache.needs_aging().then(|| Timestamp(self.age_at.load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_have_what_is_left_within_their_shares() {
        assert_eq!(waiting_max(6400), 5600);
        for (waiting, expected) in
            [(0, 1600), (4800, 1600), (4900, 1500), (5000, 1400), (5600, 800), (9999, 800)]
        {
            assert_eq!(cache_max(6400, waiting), expected, "{waiting}");
        }
        assert_eq!(cache_max(3, 0), 0);
    }

    #[test]
    fn an_age_begins_once_a_second_whoever_asks() {
        let memory = WorkingMemory::default();
        let at = |millis: i64| Timestamp(1_000_000_000 + millis * 1_000_000);
        let began = [0, 0, 999, 1000, 1000, 9000, 9999].map(|millis| memory.begin_age(at(millis)));
        assert_eq!(began, [true, false, false, true, false, true, false]);
    }

    #[test]
    fn a_shortage_is_told_when_it_begins_and_when_it_is_over() {
        let memory = WorkingMemory::default();
        let told = [5599, 5600, 5599, 5041, 5040, 5599, 5600].map(|waiting| memory.note(6400, waiting));
        assert_eq!(told, [None, Some(true), None, None, Some(false), None, Some(true)]);
    }
}
